"""Hides fields of records before a query gets them. So no condition, order, join or error can tell what they were."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from uuid import UUID

from sprawl.config.http_settings import MaskedField
from sprawl.operations.dead_letters import schema_topic
from sprawl.operations.topic_mask import OriginNeeded, TopicMask
from sprawl.schemas.compiled import compiled
from sprawl.schemas.errors import SchemaError
from sprawl.schemas.record_matching import LoadedCodecs, SchemaNeeded
from sprawl.schemas.registry import Schema
from sprawl.sql.messages import MaskFacts, MaskNeeds, MaskTopic
from sprawl.tables.conversion import KnownSchema, TakeRecords
from sprawl.tables.record_columns import committed_records
from sprawl_protocol.batches import headers
from sprawl_protocol.messages import AbortedTransaction
from sprawl_protocol.records import Record, build_batch
from sprawl_protocol.transaction_markers import ReadCommitted


class MaskedRecords:
    def __init__(self, asked: MaskTopic) -> None:
        self._may_alter = dict(asked.may_alter)
        self._codecs = LoadedCodecs(partial(schema_topic, asked.topic))
        self._mask = TopicMask(asked.topic, list(map(MaskedField.parse, asked.rules)), self._may_alter.__getitem__)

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
        """Returns the committed records without the hidden fields. Raises `ProtocolError`."""
        try:
            return replace(take, aborted=[], batches=b"".join(self._batches(take)))
        except OriginNeeded as needed:
            return MaskNeeds(sorted(needed.origins))
        except SchemaNeeded as needed:
            return MaskNeeds(schema=(needed.subject, str(needed.schema)))

    def _batches(self, take: TakeRecords) -> Iterator[bytearray]:
        """Leaves out batches that cannot be read, as tables do."""
        aborted = [AbortedTransaction(producer_id=producer, first_offset=first) for first, producer in take.aborted]
        found: list[Record] = []
        for records in committed_records(take.batches, ReadCommitted(aborted), take.start):
            if records.problem:
                continue
            places = zip(records.offsets, records.timestamps, records.keys, records.values, strict=True)
            for at, (offset, timestamp, key, value) in enumerate(places):
                if found and offset != found[-1].offset + 1:
                    yield build_batch(found, base_offset=found[0].offset)
                    found = []
                record = Record(offset, timestamp, key, value, [*records.headers.get(at, ())])
                found.append(self._mask.masked(record, self._codecs))
        if found:
            yield build_batch(found, base_offset=found[0].offset)

    @staticmethod
    def end_of(take: TakeRecords) -> int:
        """Returns the offset behind the batches, also if their last records are not committed."""
        return max((header.next_offset for _, header in headers(take.batches)), default=take.start)
