"""Tells which records a search wants: those with a text, and those that fit a filter.

A filter needs the fields of a record. Plain JSON is read here. A value in Avro, Protobuf or JSON Schema needs the codec
of its schema: `matches` raises `SchemaNeeded`, and the caller loads the codec and goes through the records again.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Any, Final

from sprawl.schemas.compiled import SchemaCodec
from sprawl.schemas.errors import SchemaError
from sprawl.schemas.exact_json import bytes_to_json, exact_number
from sprawl.schemas.framing import RecordPart, SchemaId, headers_of, unframe
from sprawl.schemas.record_filter import RecordFilter
from sprawl.schemas.text_search import TextSearch
from sprawl_protocol.records import Record

_JSON: Final = (b"{", b"[", b'"')
_read_json: Final = json.JSONDecoder(parse_float=exact_number).decode
"""`json.loads` would make a new decoder for each record, which takes longer than most records."""


class SchemaNeeded(Exception):
    def __init__(self, schema: SchemaId, subject: str) -> None:
        super().__init__(f"the codec of schema {schema} is not loaded")
        self.schema = schema
        self.subject = subject


@dataclass(slots=True)
class LoadedCodecs:
    """Subjects may have different schemas with the same id, because each context of a registry has its own ids."""

    topic_of: Callable[[Record], str]
    """Returns the topic whose subjects have the record's schemas."""
    by_subject: dict[tuple[str, SchemaId], SchemaCodec | None] = field(default_factory=dict)
    """None for a schema that cannot be had: its records are searched as they are."""

    def codec(self, record: Record, part: RecordPart, schema: SchemaId) -> SchemaCodec | None:
        """Raises `SchemaNeeded`."""
        subject = f"{self.topic_of(record)}-{part}"
        if (subject, schema) not in self.by_subject:
            raise SchemaNeeded(schema, subject)
        return self.by_subject[subject, schema]


class RecordMatcher:
    def __init__(self, codecs: LoadedCodecs, contains: str = "", wanted: RecordFilter | None = None) -> None:
        """`contains`: a text in a key, value or header, in any case and spelling."""
        self._search = TextSearch(contains) if contains else None
        self._wanted = wanted
        self.codecs: Final = codecs

    @property
    def takes_all(self) -> bool:
        return self._search is None and self._wanted is None

    @property
    def key(self) -> bytes:
        """Returns `RecordFilter.key`."""
        return b"" if self._wanted is None else self._wanted.key

    def matches(self, record: Record, partition: int = 0) -> bool:
        """Raises `SchemaNeeded`."""
        if self._search is not None and not _contains(record, self._search):
            return False
        if self._wanted is None:
            return True
        value, needle = bytes(record.value or b""), self._wanted.needle
        if needle and value[:1] == b"{" and needle not in value and b"\\" not in value:
            return False
        return self._wanted.matches(FieldsOfRecord(record, partition, codecs=self.codecs))


class FieldsOfRecord:
    """A record as a filter sees it."""

    def __init__(
        self,
        record: Record,
        partition: int = 0,
        decoded: Mapping[str, Any] = MappingProxyType({}),
        codecs: LoadedCodecs | None = None,
    ) -> None:
        """`decoded`: `key` and `value` as far as they are decoded already."""
        self._record = record
        self._codecs = codecs
        self._known: dict[str, Any] = {"partition": partition, **decoded}

    def field(self, name: str) -> Any:
        if name not in self._known:
            match name:
                case "key" | "value":
                    self._known[name] = self._decoded(RecordPart(name))
                case "headers":
                    self._known[name] = {each: bytes_to_json(value) for each, value in self._record.headers}
                case _:
                    self._known[name] = getattr(self._record, name)
        return self._known[name]

    def _decoded(self, part: RecordPart) -> Any:
        """Raises `SchemaNeeded`."""
        stored = self._record.key if part is RecordPart.KEY else self._record.value
        if stored is None:
            return None
        data = bytes(stored)
        if self._codecs is not None:
            try:
                framed = unframe(part, data, headers_of(self._record))
                codec = self._codecs.codec(self._record, part, framed.schema)
                if codec is not None:
                    return codec.decode(framed)[0]
            except SchemaError:
                pass  # searched as it is
        if data.lstrip()[:1] in _JSON:
            try:
                return _read_json(data.decode())
            except (ValueError, RecursionError):
                pass  # text that only begins like JSON
        return bytes_to_json(data)


def _contains(record: Record, search: TextSearch) -> bool:
    parts = (record.value, record.key, *(value for _, value in record.headers))
    return any(part is not None and search.is_in(bytes(part)) for part in parts)
