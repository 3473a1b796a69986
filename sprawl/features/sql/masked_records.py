"""Masks record fields before a query receives them, so that no filter, sort, join or error can reveal them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

import pyarrow as pa

from sprawl.features.sql.messages import MaskTopic
from sprawl.features.sql.newest_records import HIDDEN_KEYS
from sprawl.features.tables.conversion import TakeRecords
from sprawl.records.reading.batches import BatchPiece, StoredBatches
from sprawl.records.reading.budget import ReadBudget, detached, size_of
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.reading.loaded_codecs import LoadedCodecs
from sprawl.records.reading.topic_mask import TopicMask
from sprawl.records.schemas.errors import NotFramed
from sprawl.records.schemas.framing import RecordPart, SchemaId, headers_of, unframe
from sprawl_protocol.records import Record, build_batch

_CHUNK_BYTES: Final = 8 * 1024 * 1024
_CHUNK_RECORDS: Final = 50_000


class MaskedRecords:
    def __init__(self, request: MaskTopic, codecs: LoadedCodecs, *, keeps_keys: bool = False) -> None:
        """Builds the topic's mask. With `keeps_keys`, it also collects `hidden_keys`."""
        self._may_alter = dict(request.may_alter)
        self._codecs = codecs
        self._keeps_keys = keeps_keys
        self._mask = TopicMask(request.topic, request.rules, self._may_alter.__getitem__)
        self.has_hidden = False
        self.schemas: set[SchemaId] = set()
        """Schemas of the values that have become JSON without some fields."""
        self.hidden_keys: list[pa.RecordBatch] = []
        """The unmasked keys, which are needed to group records by key. Queries must never access them."""
        self.hidden_bytes = 0
        self._unreadable: set[tuple[int, int]] = set()
        """Partitions and offsets of records and batches that cannot be read."""

    @property
    def unreadable(self) -> int:
        return len(self._unreadable)

    def learn(self, may_alter: dict[str, bool]) -> None:
        self._may_alter.update(may_alter)
        self._mask.judge(frozenset(may_alter))

    def masked(self, take: TakeRecords) -> TakeRecords:
        """Returns the first committed records with their fields masked, and their `end`; `take` itself if it has none.

        Raises `ProtocolError`, `SchemaNeeded`, `OriginNeeded`.
        """
        batches = take.stored(take.batches)
        if not self._mask.hides_own_fields and not _may_have_dead_letters(batches):
            return take
        budget = ReadBudget(_CHUNK_BYTES, _CHUNK_RECORDS)
        records = []
        keys = []
        end = batches.next_offset
        for record in batches.records():
            if isinstance(record, LeftOut):
                self._unreadable.add((take.partition, record.offset))
                continue
            visible = self._mask.masked(record, self._codecs)
            if not budget.take(size_of(visible)):
                end = record.offset
                break
            self.has_hidden = self.has_hidden or visible is not record
            if visible.value is not record.value:
                with suppress(NotFramed):
                    self.schemas.add(unframe(RecordPart.VALUE, bytes(record.value or b""), headers_of(record)).schema)
            if self._keeps_keys and visible.key is not record.key:
                named = [value for name, value in headers_of(record) if name == RecordPart.KEY.header and value]
                key = bytes(record.key or b"")
                keys.append({"p": take.partition, "o": record.offset, "k": key, "h": named[-1] if named else None})
            records.append(detached(visible))
        if keys:
            self.hidden_keys.append(pa.RecordBatch.from_pylist(keys, HIDDEN_KEYS))
            self.hidden_bytes += self.hidden_keys[-1].nbytes
        return replace(take, aborted=[], end=end, batches=b"".join(_batches(records)))


def _batches(records: Sequence[Record]) -> Iterator[bytearray]:
    """Yields a batch for each run of offsets."""
    first = 0
    for at, record in enumerate(records, 1):
        if at == len(records) or records[at].offset != record.offset + 1:
            yield build_batch(records[first:at], base_offset=records[first].offset)
            first = at


def _may_have_dead_letters(batches: StoredBatches) -> bool:
    return any(isinstance(piece, BatchPiece) and piece.may_have_dead_letters() for piece in batches.pieces())
