"""A contract for import-linter: only their owners read stored settings as text, or make the records that change them.

A second parser will disagree with the first, and a second writer passes the gate of topics by. In the same way,
one module deletes objects, because a second one would not ask the bucket first.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatch
from pathlib import Path
from typing import Any, Final

from importlinter import Contract, ContractCheck, fields, output

_RULES: Final = {
    "readers": (
        re.compile(
            r"\.(config\(|configs\.get\(|configs\[)\s*ConfigKind\.(TOPIC|GROUP|LINK|BROKER_LOGGER)|\.stored_text"
        ),
        "reads settings as text: use topic_settings, group_settings, link_settings or Notes",
    ),
    "record_makers": (re.compile(r"(?<!class )\bConfigRecord\("), "makes a ConfigRecord: use setting_records or Notes"),
    "topic_writers": (
        re.compile(r"setting_records\(\s*ConfigKind\.(TOPIC|BROKER_LOGGER)"),
        "writes settings past the gate: use admit or Notes",
    ),
    "object_deleters": (
        re.compile(r"\.delete_many\b|(store|backend|first|second)\.delete(_version)?\b"),
        "deletes objects without the bucket's confirmation: use delete_objects",
    ),
}


def trespasses(path: str, source: str, owners: Mapping[str, Sequence[str]]) -> Iterator[str]:
    """`owners` has the patterns of the files that each rule exempts."""
    for role, (pattern, advice) in _RULES.items():
        if not any(fnmatch(path, owner) for owner in owners[role]):
            for match in pattern.finditer(source):
                line = source.count("\n", 0, match.start()) + 1
                yield f"{path}:{line} {advice}"


class SettingsHaveOwners(Contract):
    readers = fields.ListField(subfield=fields.StringField())
    record_makers = fields.ListField(subfield=fields.StringField())
    topic_writers = fields.ListField(subfield=fields.StringField())
    object_deleters = fields.ListField(subfield=fields.StringField())

    def check(self, graph: Any, verbose: bool) -> ContractCheck:
        owners = {role: getattr(self, role) for role in _RULES}
        paths = sorted(Path("sprawl").rglob("*.py"))
        lines = [line for path in paths for line in trespasses(path.as_posix(), path.read_text("utf-8"), owners)]
        return ContractCheck(kept=not lines, metadata={"lines": lines})

    def render_broken_contract(self, check: ContractCheck) -> None:
        for line in check.metadata["lines"]:
            output.print_error(line)
