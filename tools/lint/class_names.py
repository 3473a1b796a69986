"""A contract for import-linter: a class name occurs once, so that a search for it finds one thing.

`make lint` checks it together with the rules for imports, because both concern how the code is laid out.
"""

from __future__ import annotations

import re
from collections import defaultdict
from pathlib import Path
from typing import Any, Final

from importlinter import Contract, ContractCheck, fields, output

_DECLARED: Final = re.compile(r"^ *class (\w+)", re.MULTILINE)
_GENERATED: Final = re.compile(r"^Generated from the declarations", re.MULTILINE)
_DOCSTRING: Final = re.compile(r'""".*?"""', re.DOTALL)


def repeated(folders: list[Path]) -> dict[str, list[str]]:
    """Returns the files of each class name that occurs more than once."""
    found: defaultdict[str, list[str]] = defaultdict(list)
    for path in sorted(path for folder in folders for path in folder.rglob("*.py")):
        text = path.read_text("utf-8")
        if _GENERATED.search(text):  # its classes stand in for the declared ones
            continue
        for name in _DECLARED.findall(_DOCSTRING.sub("", text)):
            found[name].append(str(path))
    return {name: files for name, files in found.items() if len(files) > 1}


class UniqueClassNames(Contract):
    folders = fields.ListField(subfield=fields.StringField())

    def check(self, graph: Any, verbose: bool) -> ContractCheck:
        found = repeated([Path(each) for each in self.folders])
        return ContractCheck(kept=not found, metadata={"repeated": found})

    def render_broken_contract(self, check: ContractCheck) -> None:
        for name, files in check.metadata["repeated"].items():
            output.print_error(f"{name} is declared in {' and in '.join(files)}: put its subject in front of one")
