"""Reports the formats of a topic's keys and values with their evidence, from a sample of its newest records."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from sprawl.base.config.formats import VALUE_FORMAT, KeyFormat, ValueFormat
from sprawl.base.config.topics import TopicConfig
from sprawl.base.contract.formats import ResolvedFormat, TopicFormats
from sprawl.base.wire.client import ClientError
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import ClusterRefusedError, must_succeed
from sprawl.operations.offsets import EARLIEST, LATEST, known_offsets, leaders_of
from sprawl.records.reading.key_format import KeyEvidence, schema_header
from sprawl.records.reading.quota import QuotaUsedUp
from sprawl.records.reading.reader import RecordReader, resting
from sprawl.records.reading.record_fields import FieldsOfRecord
from sprawl.records.reading.value_format import event_of
from sprawl.records.schemas.connect import read_envelope
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import Record

_PARTITIONS: Final = 4
_RECORDS: Final = 50
_BYTES: Final = 256 * 1024
"""The limits of the sample. The last two apply to each partition."""


async def topic_formats(cluster: ClusterQueries, reader: RecordReader, config: TopicConfig) -> TopicFormats:
    """Returns a format as unknown, with the reason, if it depends on records that cannot be read."""
    records: list[Record] = []
    problem = "the topic has no records"
    try:
        records = await _newest_records(cluster, reader)
    except (ClusterRefusedError, ClientError, ProtocolError, QuotaUsedUp) as error:
        problem = f"the records cannot be read: {error}"
    unknown = ResolvedFormat(None, problem)

    evidence = KeyEvidence(config.key_settings)
    for record in records:
        if record.key is not None:
            evidence.observe([bytes(record.key)], schema_header(record.headers))
    await reader.run(partial(evidence.resolve, reader.codecs))
    key = evidence.described() if records or config.key_settings.format is not KeyFormat.AUTO else unknown

    if config.sprawl_value_format != ValueFormat.AUTO:
        value = ResolvedFormat(config.sprawl_value_format, f"{VALUE_FORMAT} is set")
    else:
        value = await reader.run(partial(_value_format, reader, records)) if records else unknown
    return TopicFormats(key, value)


async def _newest_records(cluster: ClusterQueries, reader: RecordReader) -> list[Record]:
    leaders = await leaders_of(cluster, [reader.topic])
    starts = await known_offsets(cluster, leaders, EARLIEST)
    ends = await known_offsets(cluster, leaders, LATEST, committed=True)
    if not ends:
        raise ClusterRefusedError("no leader responds")
    records: list[Record] = []
    for part in [part for part in sorted(starts) if ends.get(part, 0) > starts[part]][:_PARTITIONS]:
        offset = max(starts[part], ends[part] - _RECORDS)
        data = await reader.fetch(cluster, part[1], leaders[part], offset, max_bytes=_BYTES)
        must_succeed(f"{part[0]}-{part[1]}", data)
        page = await reader.page(reader.batches(data, offset), _BYTES, _RECORDS)
        records += (record for record in page if isinstance(record, Record))
    return records


def _value_format(reader: RecordReader, records: Sequence[Record]) -> ResolvedFormat:
    """Runs in `RecordReader.run`."""
    values = [record for record in records if record.value is not None]
    events = 0
    for record in resting(values):
        envelope = read_envelope(bytes(record.value or b""))
        value: Any = envelope.payload if envelope else FieldsOfRecord(record, codecs=reader.codecs).field("value")
        if isinstance(value, dict) and event_of(value, ValueFormat.AUTO, has_key=record.key is not None):
            events += 1
    formats = {ValueFormat.DEBEZIUM: events, ValueFormat.ROW: len(values) - events}
    evidence = f"{events} of the newest {len(values)} values are complete or flattened change events"
    return ResolvedFormat(", ".join(name for name, count in formats.items() if count) or None, evidence)
