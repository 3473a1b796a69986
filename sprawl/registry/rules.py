"""Validates the metadata and rules that accompany a schema, and merges them with a subject's defaults."""

from __future__ import annotations

import re
from typing import Any, Final

from sprawl.registry.refusals import RegistryRefusal
from sprawl.registry.stored_records import JsonObject

VERSION: Final = "confluent:version"
"""A property of metadata that has the number of the version."""
_WHEN_USED: Final = ("WRITE", "READ", "WRITEREAD")
_MODES: Final = {
    "migrationRules": ("UPGRADE", "DOWNGRADE", "UPDOWN"),
    "domainRules": _WHEN_USED,
    "encodingRules": _WHEN_USED,
}
_NAME: Final = re.compile(r"[^\W\d][\w-]{0,255}")
_TWO_ACTIONS: Final = ("WRITEREAD", "UPDOWN")


def check_rules(rules: JsonObject | None) -> None:
    """Rejects rules that no client could apply. Raises `RegistryRefusal`."""
    names: set[str] = set()
    for group, modes in _MODES.items():
        for rule in (rules or {}).get(group) or ():
            name, mode = rule.get("name"), rule.get("mode") or "WRITEREAD"
            if not name or not _NAME.fullmatch(name):
                raise _invalid(f"a rule name must have at most 256 letters, digits, _ and -, not {name!r:.80}")
            if name in names:
                raise _invalid(f"Found rule with duplicate name '{name}'")
            names.add(name)
            if not rule.get("type"):
                raise _invalid(f"rule {name}: Missing rule type")
            if mode not in modes:
                raise _invalid(f"rule {name}: {group} can only be {', '.join(modes)}")
            if mode not in _TWO_ACTIONS and any(
                "," in (rule.get(action) or "") for action in ("onSuccess", "onFailure")
            ):
                raise _invalid(f"rule {name}: Multiple actions only valid with {' and '.join(_TWO_ACTIONS)}")


def _invalid(message: str) -> RegistryRefusal:
    return RegistryRefusal(42210, f"Invalid rule set: {message}")


def merged_rules(*parts: JsonObject | None) -> JsonObject | None:
    """Combines rules; a later one replaces an earlier one of its name."""
    merged: JsonObject | None = None
    for part in parts:
        if part is None or merged is None:
            merged = merged if part is None else part
            continue
        for group, rules in part.items():
            if isinstance(rules, list):
                replaced = {rule["name"] for rule in rules}
                rules = [rule for rule in merged.get(group) or () if rule["name"] not in replaced] + rules
            merged = merged | {group: rules}
    return merged


def without_rules(rules: JsonObject | None, names: list[str]) -> JsonObject | None:
    return rules and {
        group: [rule for rule in some if rule["name"] not in names] if isinstance(some, list) else some
        for group, some in rules.items()
    }


def merged_metadata(*parts: JsonObject | None) -> JsonObject | None:
    """Merges metadata. Later parts take precedence."""
    merged: JsonObject | None = None
    for part in parts:
        if part is None or merged is None:
            merged = merged if part is None else part
            continue
        for name, value in part.items():
            old = merged.get(name)
            if isinstance(value, dict):
                merged = merged | {name: (old or {}) | value}
            elif value or not old:  # names of sensitive properties
                merged = merged | {name: sorted({*(old or ()), *(value or ())})}
    return merged


def rule_types(rules: JsonObject | None) -> set[str]:
    return {rule["type"] for some in (rules or {}).values() if isinstance(some, list) for rule in some}


def property_of(metadata: JsonObject | None, name: str) -> Any:
    return ((metadata or {}).get("properties") or {}).get(name)


def with_version(metadata: JsonObject | None, version: int) -> JsonObject | None:
    return merged_metadata(metadata, {"properties": {VERSION: str(version)}})


def same_metadata(given: JsonObject | None, registered: JsonObject | None, version: int) -> bool:
    """Compares metadata, which clients may send with or without the version that the registry adds."""
    sent, known = property_of(given, VERSION), property_of(registered, VERSION)
    if sent is not None and known is None and sent != str(version):
        return False
    if sent is not None and known is not None:
        return given == registered
    return _without_version(given) == _without_version(registered)


def reserved_fields(metadata: JsonObject | None) -> set[str]:
    return {name.strip() for name in (property_of(metadata, "confluent:reserved") or "").split(",")} - {""}


def _without_version(metadata: JsonObject | None) -> JsonObject | None:
    if metadata is None or property_of(metadata, VERSION) is None:
        return metadata or None
    properties = {name: value for name, value in metadata["properties"].items() if name != VERSION}
    return {name: value for name, value in (metadata | {"properties": properties}).items() if value} or None
