"""Hides fields of records before a query gets them. So no condition, order, join or error can tell what they were."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from uuid import UUID

from sprawl.config.http_settings import MaskedField
from sprawl.operations.dead_letters import origins_of, schema_topic
from sprawl.operations.topic_mask import OriginNeeded, TopicMask
from sprawl.schemas.compiled import compiled
from sprawl.schemas.errors import SchemaError
from sprawl.schemas.framing import SchemaId
from sprawl.schemas.record_matching import LoadedCodecs, SchemaNeeded
from sprawl.schemas.registry import Schema
from sprawl.sql.messages import MaskFacts, MaskNeeds, MaskTopic
from sprawl.tables.conversion import KnownSchema, TakeRecords
from sprawl.tables.record_columns import RecordColumns, committed_records
from sprawl.tables.schema_values import framed_value
from sprawl_protocol.batches import headers
from sprawl_protocol.messages import AbortedTransaction
from sprawl_protocol.records import Record, build_batch
from sprawl_protocol.transaction_markers import ReadCommitted


class MaskedRecords:
    def __init__(self, request: MaskTopic) -> None:
        self._may_alter = dict(request.may_alter)
        self._codecs = LoadedCodecs(partial(schema_topic, request.topic))
        self._mask = TopicMask(request.topic, list(map(MaskedField.parse, request.rules)), self._may_alter.__getitem__)
        self.has_hidden = False
        self.schemas: set[SchemaId] = set()
        """Schemas of the values that have become JSON without some fields."""
        self._unreadable: set[tuple[int, int]] = set()
        """Partitions and offsets of batches that cannot be read."""

    @property
    def unreadable(self) -> int:
        return len(self._unreadable)

    def learn(self, facts: MaskFacts) -> None:
        if facts.may_alter:
            self._may_alter.update(facts.may_alter)
            self._mask.judge(frozenset(facts.may_alter))
        if facts.schema:
            known = KnownSchema(**facts.schema)
            codec = compiled(Schema(known.kind, known.text, (), None), known.references) if known.kind else None
            named = int(known.name) if known.name.isdecimal() else UUID(known.name)
            self._codecs.by_subject[facts.subject, named] = None if isinstance(codec, SchemaError) else codec

    def masked(self, take: TakeRecords) -> TakeRecords | MaskNeeds:
        """Returns the committed records without the hidden fields; `take` itself if it has none.

        Raises `ProtocolError`."""
        aborted = [AbortedTransaction(producer_id=producer, first_offset=first) for first, producer in take.aborted]
        pieces = list(committed_records(take.batches, ReadCommitted(aborted), take.start))
        if not self._mask.hides_own_fields and not any(map(_has_dead_letters, pieces)):
            return take
        self._unreadable.update((take.partition, piece.offsets[0]) for piece in pieces if piece.problem)
        try:
            return replace(take, aborted=[], batches=b"".join(self._batches(pieces)))
        except OriginNeeded as needed:
            return MaskNeeds(sorted(needed.origins))
        except SchemaNeeded as needed:
            return MaskNeeds(schema=(needed.subject, str(needed.schema)))

    def _batches(self, pieces: Sequence[RecordColumns]) -> Iterator[bytearray]:
        """Leaves out batches that cannot be read."""
        run: list[Record] = []
        for piece in pieces:
            places = (
                () if piece.problem else zip(piece.offsets, piece.timestamps, piece.keys, piece.values, strict=True)
            )
            for at, (offset, timestamp, key, value) in enumerate(places):
                if run and offset != run[-1].offset + 1:
                    yield build_batch(run, base_offset=run[0].offset)
                    run = []
                record = Record(offset, timestamp, key, value, [*piece.headers.get(at, ())])
                run.append(self._mask.masked(record, self._codecs))
                self.has_hidden = self.has_hidden or run[-1] is not record
                if run[-1].value is not value and (framed := framed_value(piece, at)):
                    self.schemas.add(framed.schema)
        if run:
            yield build_batch(run, base_offset=run[0].offset)

    @staticmethod
    def end_of(take: TakeRecords) -> int:
        """Returns the offset behind the batches, also if their last records are not committed."""
        return max((header.next_offset for _, header in headers(take.batches)), default=take.start)


def _has_dead_letters(piece: RecordColumns) -> bool:
    return any(origins_of(Record(0, 0, None, None, list(headers))) for headers in piece.headers.values())
