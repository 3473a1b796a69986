"""Masks the fields of records before they are searched or shown.

If a key or value has no identifiable fields, because it is not JSON and has no known schema, all of it is masked.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from sprawl.base.config.http_settings import MaskedField
from sprawl.records.reading.loaded_codecs import LoadedCodecs
from sprawl.records.reading.mask_rules import HIDDEN
from sprawl.records.reading.record_fields import FieldsOfRecord
from sprawl.records.schemas.exact_json import write_json
from sprawl.records.schemas.framing import RecordPart
from sprawl_protocol.records import Record

_ROWS: Final = ("before", "after")


@dataclass(slots=True)
class MaskedRecord(Record):
    """A copy without the fields that its reader may not see."""

    problems: Mapping[RecordPart, str] = field(default_factory=dict)
    """Parts that are hidden as a whole only because they could not be decoded, with the reasons."""


class FieldMask:
    def __init__(self, fields: Sequence[MaskedField]) -> None:
        self._by_part = {part: [each.steps for each in fields if each.part == part] for part in RecordPart}
        self._headers = [each.steps for each in fields if each.part == "headers"]
        self.hides_key: Final = bool(self._by_part[RecordPart.KEY])

    def masked(self, record: Record, codecs: LoadedCodecs | None) -> Record:
        """Returns a copy without the fields. `codecs`: None without a schema registry. Raises `SchemaNeeded`."""
        fields = FieldsOfRecord(record, codecs=codecs)
        parts: dict[str, Any] = {"key": record.key, "value": record.value}
        headers = [(name, HIDDEN.encode() if self._hides_header(name) else value) for name, value in record.headers]
        for part, hidden in self._by_part.items():
            if hidden and parts[part] is not None:
                text = HIDDEN if () in hidden else _text(fields.field(part), hidden)
                parts[part] = text.encode(errors="replace")
                headers = [header for header in headers if header[0] != part.header]
        return MaskedRecord(record.offset, record.timestamp, parts["key"], parts["value"], headers, fields.problems)

    def _hides_header(self, name: str) -> bool:
        return any(not steps or ".".join(steps) == name for steps in self._headers)


def _text(value: Any, hidden: Sequence[Sequence[str]]) -> str:
    is_bytes = isinstance(value, dict) and set(value) == {"base64"}
    if not isinstance(value, (dict, list)) or is_bytes:
        return HIDDEN
    try:
        for view in list(_views(value)):
            for steps in hidden:
                for path in _in_both_rows(steps) if _is_change_event(view) else (steps,):
                    _hide(view, path)
        return write_json(value)
    except RecursionError:
        return HIDDEN


def _views(value: Any) -> Iterator[Any]:
    """Yields the objects at which a path may start: the value, the payload that the console shows for Connect's
    envelope, and the rows of a change event, which `latest()` shows."""
    yield value
    if isinstance(value, dict) and value.keys() == {"schema", "payload"}:
        value = value["payload"]
        yield value
    if _is_change_event(value):
        yield from map(value.get, _ROWS)


def _is_change_event(value: Any) -> bool:
    return isinstance(value, dict) and "op" in value


def _in_both_rows(steps: Sequence[str]) -> list[Sequence[str]]:
    """Extends a path into one row of a change event to the other row, which has the same data one change later."""
    inner = steps[1:] if steps[0] == "payload" else steps
    return [(row, *inner[1:]) for row in _ROWS] if inner and inner[0] in _ROWS else [steps]


def _hide(value: Any, steps: Sequence[str]) -> None:
    """Masks a field in place. A path that passes through a list applies to all its items.

    Avro unions wrap a value in its type name, as in `{"Card": {"number": "41"}}`. A path may omit such a sole key.
    """
    if isinstance(value, list):
        for each in value:
            _hide(each, steps)
    elif isinstance(value, dict) and steps[0] in value:
        if len(steps) == 1:
            value[steps[0]] = HIDDEN
        else:
            _hide(value[steps[0]], steps[1:])
    elif isinstance(value, dict) and len(value) == 1:
        _hide(next(iter(value.values())), steps)
