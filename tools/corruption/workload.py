"""Fills a cluster with every kind of topic, offsets and schemas, and checks that all of them are still there."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from sprawl.broker.groups.records import TOPIC as OFFSETS_TOPIC
from sprawl.broker.transactions.coordinator import TOPIC as TRANSACTIONS_TOPIC
from sprawl.cluster.metadata.image import EVENTS_TOPIC, SCHEMAS_TOPIC
from sprawl.tiers.bucket.trash import TRASH
from sprawl.tiers.catalog.segments import LOG, MANIFEST, partition_prefix
from sprawl_protocol import messages
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import Record, build_batch
from tools.corruption.client import (
    MatrixClient,
    NotHealedError,
    Records,
    WrongDataError,
    require_success,
    retried,
    split_name,
)
from tools.corruption.ledger import PartitionLedger, segments_in, stored_records
from tools.corruption.site import VICTIM, DamageSite

PLAIN: Final = "plain"
TRIMMED: Final = "trimmed"
"""DeleteRecords has moved its start."""
COMPACTED: Final = "compacted"
TIERED: Final = "tiered"
EXPIRING: Final = "expiring"
"""Its retention deletes segments from the disks and from the bucket."""
DELETED: Final = "deleted"
"""Is deleted before the damage, and undeleted after it."""
DELAYED: Final = "delayed"
DELIVERED: Final = "delivered"

_COMMON_SETTINGS: Final = {"internal.segment.bytes": "2600", "segment.ms": "86400000", "retention.ms": "-1"}
_TOPICS: Final = {
    PLAIN: {},
    TRIMMED: {"file.delete.delay.ms": "3600000"},
    COMPACTED: {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"},
    TIERED: {"remote.storage.enable": "true", "local.retention.bytes": "5000"},
    EXPIRING: {"remote.storage.enable": "true", "retention.bytes": "5000"},
    DELETED: {},
    DELIVERED: {},
    DELAYED: {"sprawl.deliver.to": DELIVERED, "sprawl.deliver.after.ms": "86400000"},
}
_TRANSACTIONAL: Final = (PLAIN, TRIMMED, COMPACTED, TIERED)
_LARGE_VALUE: Final = 450
"""Two batches of such values fill a segment."""
_TOPIC_RESOURCE: Final = 2
_SHARE_GROUP: Final = "workers"
_SHARE_OFFSET: Final = 3
SHARE_STATE_TOPIC: Final = "__share_group_state"
_SNAPSHOT_COMMITS: Final = 70
"""With the largest metadata, this number of commits makes the group coordinator write a snapshot."""


@dataclass(slots=True)
class _MatrixProducer:
    transactional_id: str | None
    producer_id: int = -1
    epoch: int = -1
    sequences: Counter[str] = field(default_factory=Counter)
    pending: dict[str, Records] = field(default_factory=dict)


class MatrixWorkload:
    def __init__(self, site: DamageSite, client: MatrixClient) -> None:
        self._site = site
        self._client = client
        self.ledgers = {topic: PartitionLedger(f"{topic}-0", is_compacted=topic == COMPACTED) for topic in _TOPICS}
        self.ledgers_by_partition = {ledger.name: ledger for ledger in self.ledgers.values()}
        """Also has the partitions of internal topics."""
        self.bucket_folders: dict[str, str] = {}
        self._idempotent = _MatrixProducer(None)
        self._committing = _MatrixProducer("committed")
        self._aborting = _MatrixProducer("aborted")
        self._batches = 0
        self._group_offsets: dict[str, int] = {}
        self._schemas: dict[int, str] = {}
        self._has_share_group = False
        self._trimmed: set[str] = set()

    # Writing

    async def create(self) -> None:
        for topic in _TOPICS:
            await retried(partial(self._create_topic, topic))
        for key_type in (0, 1):
            await retried(partial(self._create_coordinator, key_type))
        await self.start_producers()

        for topic in (await self._client.send(self._client.witness, messages.MetadataRequest(topics=None), 12)).topics:
            if topic.name in (TIERED, EXPIRING):
                self.bucket_folders[topic.name] = partition_prefix(topic.topic_id, 0).rstrip("/")

        for _ in range(5):
            await self.begin_transactions(_LARGE_VALUE)
            await self.end_transactions()
            await self.write_undeleted()
        await self._start_share_group()
        await retried(partial(self._limit_internal_segments, 1000))  # for closed segments

    async def start_producers(self) -> None:
        for producer in (self._idempotent, self._committing, self._aborting):
            request = messages.InitProducerIdRequest(
                transactional_id=producer.transactional_id, transaction_timeout_ms=900_000
            )
            response = await self._client.ask_leader(TRANSACTIONS_TOPIC, request, 5, lambda reply: reply)
            producer.producer_id = response.producer_id
            producer.epoch = response.producer_epoch
            producer.sequences.clear()

    async def _create_topic(self, name: str) -> None:
        settings = _COMMON_SETTINGS | _TOPICS[name]
        topic = messages.CreatableTopic(
            name=name,
            num_partitions=-1,
            replication_factor=-1,
            assignments=[
                messages.CreatableReplicaAssignment(partition_index=0, broker_ids=list(self._site.shape.replicas))
            ],
            configs=[messages.CreatableTopicConfig(name=key, value=value) for key, value in settings.items()],
        )
        (result,) = (
            await self._client.send(self._client.witness, messages.CreateTopicsRequest(topics=[topic], timeout_ms=5000))
        ).topics
        if result.error_code != ErrorCode.TOPIC_ALREADY_EXISTS:
            require_success(f"creating {name}: {result.error_message}", result.error_code)

    async def _create_coordinator(self, key_type: int) -> None:
        response = await self._client.send(
            self._client.witness, messages.FindCoordinatorRequest(key="any", key_type=key_type), 3
        )
        require_success("FindCoordinator", response.error_code)

    async def _start_share_group(self) -> None:
        partition = messages.AlterShareGroupOffsetsRequestPartition(partition_index=0, start_offset=_SHARE_OFFSET)
        topics = [messages.AlterShareGroupOffsetsRequestTopic(topic_name=PLAIN, partitions=[partition])]
        request = messages.AlterShareGroupOffsetsRequest(group_id=_SHARE_GROUP, topics=topics)
        await self._client.ask_leader(OFFSETS_TOPIC, request, 0, lambda reply: reply.responses[0].partitions[0])
        self._has_share_group = True

    async def _limit_internal_segments(self, size: int) -> None:
        topics = {split_name(name)[0] for name in await self._client.partitions()} - _TOPICS.keys()
        setting = messages.IncrementalAlterConfigsRequestAlterableConfig(name="internal.segment.bytes", value=str(size))
        resources = [
            messages.IncrementalAlterConfigsRequestAlterConfigsResource(
                resource_type=_TOPIC_RESOURCE, resource_name=topic, configs=[setting]
            )
            for topic in sorted(topics)
        ]
        for result in (
            await self._client.send(self._client.witness, messages.IncrementalAlterConfigsRequest(resources=resources))
        ).responses:
            require_success(f"{result.resource_name}: {result.error_message}", result.error_code)

    async def force_offsets_snapshot(self) -> None:
        """Commits offsets until the coordinator writes a snapshot, which begins inside a segment."""
        await self._limit_internal_segments(1 << 20)  # they still roll by time
        for _ in range(_SNAPSHOT_COMMITS):
            await self._commit_offset("busy", "." * 4000)
        await self._commit_offset("busy")

    async def trim(self, offset: int, topic: str = TRIMMED) -> None:
        partition = messages.DeleteRecordsPartition(partition_index=0, offset=offset)
        topics = [messages.DeleteRecordsTopic(name=topic, partitions=[partition])]
        request = messages.DeleteRecordsRequest(topics=topics, timeout_ms=5000)
        await self._client.ask_leader(topic, request, 2, lambda reply: reply.topics[0].partitions[0])
        self.ledgers[topic].retained_from = offset
        self._trimmed.add(topic)

    async def _write(self, producer: _MatrixProducer, topics: Iterable[str], value_bytes: int = 0) -> None:
        """Writes two records to each topic. Compaction keeps the first, and removes the second."""
        now_ms = self._site.runtime.clock.wall_ms()
        for topic in topics:
            self._batches += 1
            value = f"{producer.transactional_id or 'idempotent'}-{self._batches}".encode().ljust(value_bytes, b".")
            keys = (b"%d" % self._batches, b"overwritten")
            batch = build_batch(
                [Record(index, now_ms, key, value) for index, key in enumerate(keys)],
                producer_id=producer.producer_id,
                producer_epoch=producer.epoch,
                base_sequence=producer.sequences[topic],
                transactional=producer.transactional_id is not None,
            )
            offset = await self._client.produce(topic, bytes(batch), producer.transactional_id)
            producer.sequences[topic] += len(keys)

            ledger = self.ledgers[topic]
            if offset <= max(ledger.committed, default=-1):
                raise WrongDataError(f"{topic}-0 has assigned offset {offset} again")
            records = producer.pending.setdefault(topic, {}) if producer.transactional_id else ledger.committed
            records.update({offset + index: (key, value) for index, key in enumerate(keys)})
            if topic == EXPIRING:
                ledger.retained_from = offset - 3 * len(keys)  # four batches are smaller than `retention.bytes`

    async def begin_transactions(self, value_bytes: int = 0) -> None:
        for producer in (self._committing, self._aborting):
            await self._write(producer, _TRANSACTIONAL, value_bytes)

    def records_to_commit(self, topic: str) -> Records:
        """Returns the records that `end_transactions` will commit."""
        return self._committing.pending.get(topic, {})

    async def end_transactions(self) -> None:
        for producer in (self._committing, self._aborting):
            request = messages.EndTxnRequest(
                transactional_id=producer.transactional_id,
                producer_id=producer.producer_id,
                producer_epoch=producer.epoch,
                committed=producer is self._committing,
            )
            response = await self._client.ask_leader(TRANSACTIONS_TOPIC, request, 5, lambda reply: reply)
            producer.epoch = response.producer_epoch
            if request.committed:
                for topic, records in producer.pending.items():
                    self.ledgers[topic].committed |= records
            producer.sequences.clear()
            producer.pending.clear()

    async def write_everywhere(self) -> None:
        """Adds small records, a committed offset and a schema."""
        await self._write(self._idempotent, (*_TRANSACTIONAL, DELAYED))
        name = f"name{self._batches}"
        await self._commit_offset(name)

        schema = json.dumps({"type": "fixed", "name": name, "size": 1})
        schema_id = (await self._client.http("POST", f"/subjects/{name}/versions", {"schema": schema}))["id"]
        if self._schemas.setdefault(schema_id, name) != name:
            raise WrongDataError(f"_schemas-0: schema ID {schema_id} was assigned again")

    async def _commit_offset(self, group: str, metadata: str = "") -> None:
        partition = messages.OffsetCommitRequestPartition(
            partition_index=0, committed_offset=self._batches, committed_metadata=metadata
        )
        topics = [messages.OffsetCommitRequestTopic(name=PLAIN, partitions=[partition])]
        request = messages.OffsetCommitRequest(group_id=group, topics=topics)
        await self._client.ask_leader(OFFSETS_TOPIC, request, 8, lambda reply: reply.topics[0].partitions[0])
        self._group_offsets[group] = self._batches

    async def write_undeleted(self) -> None:
        """Writes to the topics that `write_everywhere` and `deliver` omit."""
        await self._write(self._idempotent, (EXPIRING, DELETED), _LARGE_VALUE)

    async def recreate_topic(self) -> None:
        """Replaces a topic with a new one of the same name, which has fewer segments."""
        await self.delete_topic()
        await retried(partial(self._create_topic, DELETED))
        self.ledgers[DELETED].committed.clear()
        self._idempotent.sequences[DELETED] = 0
        await self.write_undeleted()

    async def delete_topic(self) -> None:
        response = await self._client.send(
            self._client.witness, messages.DeleteTopicsRequest(topic_names=[DELETED], timeout_ms=9000), 5
        )
        require_success(f"deleting {DELETED}", response.responses[0].error_code)

    async def undelete_topic(self) -> None:
        await self._client.http("POST", f"/v1/deleted-topics/{DELETED}/undelete", {})

    # Accepting a loss

    def forget(self, name: str, lost: Records, offsets: range) -> None:
        """Stops expecting a partition's lost records, and the state in them. Its log now has these `offsets`."""
        ledger = self.ledgers_by_partition[name]
        ledger.abandon(lost, offsets)
        topic, _ = split_name(name)
        if topic in self._trimmed:
            ledger.retained_from = offsets.start

        contents = b" ".join(key + value for key, value in lost.values())

        def is_lost(subject: str) -> bool:
            return re.search(subject.encode() + b"(?![0-9])" * subject[-1].isdigit(), contents) is not None

        if topic == OFFSETS_TOPIC:
            self._group_offsets = {group: offset for group, offset in self._group_offsets.items() if not is_lost(group)}
        if topic == TRANSACTIONS_TOPIC and lost:  # the coordinator may give out epochs that the partitions have fenced
            self._committing = _MatrixProducer(f"{self._committing.transactional_id}-new")
            self._aborting = _MatrixProducer(f"{self._aborting.transactional_id}-new")
        if topic == SCHEMAS_TOPIC:
            self._schemas = {number: subject for number, subject in self._schemas.items() if not is_lost(subject)}
        if topic in (OFFSETS_TOPIC, SHARE_STATE_TOPIC) and is_lost(_SHARE_GROUP):
            self._has_share_group = False

    # Checking

    async def check_served(self) -> None:
        await self.check_records()
        await self.check_offsets()
        await self.check_schemas()

    async def expire(self) -> None:
        """Writes until retention must delete all present records of one topic, and waits for the trash to expire."""
        end = await self._client.end_offset(EXPIRING)
        for _ in range(8):
            await self._write(self._idempotent, [EXPIRING], _LARGE_VALUE)
        for _ in range(3):  # more than a segment, so that all earlier records are uploaded or compacted
            await self._write(self._idempotent, (TIERED, COMPACTED), _LARGE_VALUE)

        async def check_expired() -> None:
            if (start := await self._client.start_offset(EXPIRING)) < end:
                raise NotHealedError(f"{EXPIRING}-0: retention has stopped at offset {start}")
            bucket = self._site.bucket_listing()
            expired = [key for key in segments_in(bucket, self.bucket_folders[EXPIRING]) if base_offset_of(key) < end]
            expired += [key for key in bucket if key.startswith(TRASH) and key.endswith(".json")]
            if expired:
                raise NotHealedError(f"{EXPIRING}-0: {expired[0]} does not expire")

        await retried(check_expired)

    async def deliver(self) -> None:
        """Delivers all waiting records of the delay topic, and checks that each arrives once."""
        ledger = self.ledgers[DELAYED]
        ledger.retained_from = max(ledger.committed) + 1
        expected = Counter(ledger.committed.values())

        async def check_delivered() -> None:
            delivered = Counter((await self._client.read(DELIVERED)).values())
            if duplicates := delivered - expected:
                raise WrongDataError(f"{DELAYED}-0 has delivered {duplicates.total()} records twice")
            if missing := expected - delivered:
                await self._client.http("POST", f"/v1/topics/{DELAYED}/due")
                raise NotHealedError(f"{DELAYED}-0 has not delivered {missing.total()} records")

        await retried(check_delivered)

    async def check_records(self) -> None:
        """Reads every topic to its end, including the internal ones. No transaction may be open."""
        for name in await retried(self._client.partitions):
            is_compacted = not name.startswith(EVENTS_TOPIC)
            self.ledgers_by_partition.setdefault(name, PartitionLedger(name, is_compacted))

        for name, ledger in self.ledgers_by_partition.items():
            records = await self._client.read(*split_name(name))
            ledger.check_consumed(records, has_other_writers=has_other_writers(name))

        for topic in sorted(self._trimmed):
            start = await self._client.start_offset(topic)
            if start != self.ledgers[topic].retained_from:
                raise WrongDataError(f"{topic}-0 starts at offset {start}, not {self.ledgers[topic].retained_from}")

    async def check_offsets(self) -> None:
        topics = [messages.OffsetFetchRequestTopics(name=PLAIN, partition_indexes=[0])]
        for group, offset in self._group_offsets.items():
            request = messages.OffsetFetchRequest(
                groups=[messages.OffsetFetchRequestGroup(group_id=group, topics=topics)]
            )
            result = await self._client.ask_leader(OFFSETS_TOPIC, request, 8, _group_partition)
            if result.committed_offset != offset:
                raise WrongDataError(f"{OFFSETS_TOPIC}-0: {group} has offset {result.committed_offset}, not {offset}")
        if self._has_share_group:
            await self._check_share_group()

    async def _check_share_group(self) -> None:
        topics = [messages.DescribeShareGroupOffsetsRequestTopic(topic_name=PLAIN, partitions=[0])]
        groups = [messages.DescribeShareGroupOffsetsRequestGroup(group_id=_SHARE_GROUP, topics=topics)]
        request = messages.DescribeShareGroupOffsetsRequest(groups=groups)
        result = await self._client.ask_leader(OFFSETS_TOPIC, request, 0, _group_partition)
        if result.start_offset != _SHARE_OFFSET:
            raise WrongDataError(f"the share group starts at offset {result.start_offset}, not {_SHARE_OFFSET}")

    async def check_schemas(self) -> None:
        for schema_id, name in self._schemas.items():
            schema = (await self._client.http("GET", f"/schemas/ids/{schema_id}", broker=VICTIM))["schema"]
            if json.loads(schema)["name"] != name:
                raise WrongDataError(f"_schemas-0: schema {schema_id} has changed to {schema}")

    def uploaded_records(self, topic: str) -> Records:
        bucket = self._site.bucket_listing()
        segments = segments_in(bucket, self.bucket_folders[topic])
        return stored_records(bucket, [key for key in segments if key.removesuffix(LOG) + MANIFEST in bucket])

    async def check_bucket(self, end: int) -> None:
        """Checks that the bucket alone has all records of the tiered topic before `end`."""
        if missing := [
            offset for offset in self.ledgers[TIERED].missing_in(self.uploaded_records(TIERED)) if offset < end
        ]:
            raise NotHealedError(f"{TIERED}-0: the bucket lacks the offsets {missing}")

    def check_disk(self) -> None:
        """Checks that the segments of the stopped victim are intact, and have all records that it has not evicted."""
        listing = self._site.listing(VICTIM)
        for name, ledger in self.ledgers_by_partition.items():
            topic, _ = split_name(name)
            records = stored_records(listing, segments_in(listing, name))
            if topic in self.bucket_folders:
                local_start = min(records, default=float("inf"))
                records |= {
                    offset: record for offset, record in self.uploaded_records(topic).items() if offset < local_start
                }
            if missing := ledger.missing_in(records):
                raise NotHealedError(f"{name}: the disk of broker {VICTIM} lacks the offsets {missing}")


def has_other_writers(name: str) -> bool:
    """Returns True if brokers write to a partition, so that its ledger learns records by reading them."""
    topic, _ = split_name(name)
    return topic not in _TOPICS or topic in (DELAYED, DELIVERED)


def base_offset_of(segment_path: str) -> int:
    return int(segment_path.rpartition("/")[2][:20])


def _group_partition(response: Any) -> Any:
    return response.groups[0].topics[0].partitions[0]
