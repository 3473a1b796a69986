"""Matches records against a search text or a filter.

A filter needs a record's fields. Plain JSON is parsed here, while Avro, Protobuf and JSON Schema need a codec. If that
is not loaded, `match` raises `SchemaNeeded`, and the caller loads it and retries.
"""

from __future__ import annotations

from sprawl.base.schemas.record_filter import RecordFilter
from sprawl.base.schemas.text_search import TextSearch
from sprawl.broker.reading.field_mask import MaskedRecord
from sprawl.broker.reading.left_out import LeftOut, LeftOutCause
from sprawl.broker.reading.loaded_codecs import LoadedCodecs
from sprawl.broker.reading.record_fields import FieldsOfRecord
from sprawl_protocol.records import Record


class RecordMatcher:
    def __init__(self, codecs: LoadedCodecs | None, contains: str = "", wanted: RecordFilter | None = None) -> None:
        """`codecs`: None without a registry. `contains`: a text in a key, value or header, in any case and spelling."""
        self._search = TextSearch(contains) if contains else None
        self._wanted = wanted
        self._codecs = codecs

    @property
    def takes_all(self) -> bool:
        return self._search is None and self._wanted is None

    @property
    def key(self) -> bytes:
        """Returns `RecordFilter.key`."""
        return b"" if self._wanted is None else self._wanted.key

    def match(self, record: Record, partition: int = 0) -> Record | LeftOut | None:
        """Returns the record if it is wanted, and a `LeftOut` if that is not known. Raises `SchemaNeeded`."""
        problems = dict(record.problems) if isinstance(record, MaskedRecord) else {}
        if self._search is None or _contains(record, self._search):
            if self._wanted is None:
                return record
            value = bytes(record.value or b"")
            needle = self._wanted.needle
            if not needle or value[:1] != b"{" or needle in value or b"\\" in value:
                fields = FieldsOfRecord(record, partition, codecs=self._codecs)
                if self._wanted.matches(fields) and not fields.problems:
                    return record
                problems |= fields.problems
        if not problems:
            return None
        reasons = "; ".join(f"its {part} was not searched: {problem}" for part, problem in problems.items())
        return LeftOut(record.offset, record.offset + 1, record.timestamp, LeftOutCause.UNDECODED, reasons)


def _contains(record: Record, search: TextSearch) -> bool:
    parts = (record.value, record.key, *(value for _, value in record.headers))
    return any(part is not None and search.is_in(bytes(part)) for part in parts)
