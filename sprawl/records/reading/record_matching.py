"""Matches records against a search text or a filter.

A filter needs a record's fields. Plain JSON is parsed here, while Avro, Protobuf and JSON Schema need a codec. If that
is not loaded, `match` raises `SchemaNeeded`, and the caller loads it and retries.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from sprawl.records.reading.connect_payloads import connect_payloads
from sprawl.records.reading.field_mask import MaskedRecord
from sprawl.records.reading.left_out import LeftOut, LeftOutCause
from sprawl.records.reading.loaded_codecs import LoadedCodecs
from sprawl.records.reading.record_fields import FieldsOfRecord
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.exact_json import COMPACT, write_json
from sprawl.records.schemas.framing import PARTS, may_have_schema
from sprawl.records.schemas.record_filter import RecordFilter
from sprawl.records.schemas.text_search import TextSearch
from sprawl_protocol.records import Record


class RecordMatcher:
    def __init__(
        self,
        codecs: LoadedCodecs | None,
        contains: str = "",
        wanted: RecordFilter | None = None,
        *,
        words: Sequence[str] = (),
    ) -> None:
        """Matches records that pass the filter, and contain `contains` and all `words` in their key, value or headers.

        A word that starts with `!` must be absent. `codecs` is None without a registry.
        """
        self._searches = [(TextSearch(contains), True)] if contains else []
        for word in words:
            is_excluded = len(word) > 1 and word.startswith("!")
            self._searches.append((TextSearch(word[1:] if is_excluded else word), not is_excluded))
        self._spans_fields = any(separator in text for text in (contains, *words) for separator in COMPACT)
        """If set, spaces matter: the console displays JSON with them, and the terminal without."""
        self._wanted = wanted
        self._codecs = codecs

    @property
    def takes_all(self) -> bool:
        return not self._searches and self._wanted is None

    @property
    def key(self) -> bytes:
        """Returns `RecordFilter.key`."""
        return b"" if self._wanted is None else self._wanted.key

    def match(self, record: Record, partition: int = 0) -> Record | LeftOut | None:
        """Returns the record if it is wanted, and a `LeftOut` if that is not known. Raises `SchemaNeeded`."""
        problems = dict(record.problems) if isinstance(record, MaskedRecord) else {}
        if not self._searches or self._matches_text(record):
            if self._wanted is None:
                return record
            needle = self._wanted.needle
            value = bytes(record.value or b"") if needle else b""
            if not needle or value[:1] != b"{" or needle in value or b"\\" in value:
                fields = FieldsOfRecord(record, partition, codecs=self._codecs)
                if self._wanted.matches(fields) and not fields.problems:
                    return record
                problems |= fields.problems
        if not problems:
            return None
        reasons = "; ".join(f"its {part} was not searched: {problem}" for part, problem in problems.items())
        return LeftOut(record.offset, record.offset + 1, record.timestamp, LeftOutCause.UNDECODED, reasons)

    def _matches_text(self, record: Record) -> bool:
        parts = [record.value or b"", record.key or b""]
        for name, value in record.headers:
            parts += (name.encode(errors="replace"), value or b"")
        text = b"\0".join(parts)

        displayed: list[Any] = []
        if self._codecs is not None and may_have_schema(record):
            displayed += _decoded_values(record, self._codecs)
        if displayed or b'"payload"' in text:
            displayed += connect_payloads(record, self._codecs).values()
            texts = list(map(write_json, displayed))
            if self._spans_fields:
                texts += (write_json(content, COMPACT) for content in displayed)
            text += "\0".join(["", *texts]).encode(errors="replace")

        for search, is_required in self._searches:  # noqa: SIM110 - a generator would cost as much as the search
            if search.is_in(text) != is_required:
                return False
        return True


def _decoded_values(record: Record, codecs: LoadedCodecs) -> Iterator[Any]:
    """Yields the parts that have a schema, because their bytes contain numbers and enums only in binary."""
    for part in PARTS:
        if getattr(record, part):
            with suppress(SchemaError):  # such a part is also displayed as its bytes, which are searched
                yield codecs.decode(record, part).value
