"""Produces to and consumes `__sprawl_tier`, which tiered partitions' leaders write and every broker reads in full.

All records about one user partition go to the same partition of the topic, so all brokers read them in the same order.
It is an ordinary replicated topic, accessed with ordinary requests.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from crc32c import crc32c

from sprawl.base.client.topic_client import LATEST, TopicClient
from sprawl.base.contract.buckets import Region
from sprawl.base.runtime.tasks import cancel_all
from sprawl.base.wire.client import ClientError
from sprawl.broker.internal_topics.common_topic import NodeChannel, TopicDependencies
from sprawl.cluster.metadata.buckets import bucket_binding
from sprawl.cluster.metadata.image import TIER_TOPIC, PartitionImage, TopicIdPartition, TopicImage
from sprawl.storage.log.log import Log
from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.records import TierRecord
from sprawl.tiers.catalog.snapshot import KEY as SNAPSHOT
from sprawl.tiers.catalog.snapshot import SnapshotPart, entries_in, join
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.records import Record, build_batch, check_crc, headers, records_of

log = logging.getLogger(__name__)

PARTITIONS: Final = 8
"""Never changed once the topic exists, because a partition's records must stay in one partition of the topic."""
_REPLICAS: Final = 3
CONFIGS: Final = {
    "cleanup.policy": "delete",  # only `condensing.py` deletes records
    "retention.ms": "-1",
    "retention.bytes": "-1",
    "segment.bytes": str(16 * 1024 * 1024),
}
_TIMEOUT: Final = 10.0
_WAIT_MS: Final = 5000
_RETRY_BACKOFF: Final = 0.5
_READER_RESTART_DELAY: Final = 5.0
_READ_CHANNEL: Final = "tier reading"
_ALTERNATE_READ_CHANNEL: Final = "tier reading 2"
_OFFLINE_READ_BYTES: Final = 1024 * 1024


class TierTopic:
    catch_up_seconds: Final = 2 * _WAIT_MS / 1000
    """Time within which every broker of a healthy cluster reaches the end of the topic again."""

    def __init__(self, dependencies: TopicDependencies, catalogs: Catalogs, holds_lease: Callable[[], bool]) -> None:
        """Creates the topic's reader and writer.

        `holds_lease` (see `Replica`) guards against a deposed leader, which would read its own stale log to the end,
        treat all newer segments and journals as orphans, and delete them.
        """
        self._holds_lease = holds_lease
        self._dependencies = dependencies
        self._writer = TopicClient(NodeChannel(dependencies, "tier writing", _TIMEOUT), TIER_TOPIC)
        """The client for writes. It has its own connection, because writes would otherwise queue behind a pending
        fetch."""
        self._quorum = dependencies.quorum
        self._clock = dependencies.clock
        self._catalogs = catalogs
        self._positions: dict[int, int] = {}
        """The next offset to read, by partition of the topic."""
        self._read_to_end: dict[int, float] = {}
        """Monotonic time at which the end was last reached, by partition of the topic."""
        self._confirmed_epochs: dict[int, int] = {}
        """The leader epoch whose high watermark is confirmed to be current, by partition of the topic."""
        self._start_offsets: dict[int, int] = {}
        """First offset, by partition of the topic."""
        self._snapshot_entries: dict[int, dict[int, int]] = {}
        """Entries in each part of a snapshot, by partition of the topic and offset."""
        self._snapshot_loaders: dict[int, SnapshotLoader] = {}
        """Partitions whose first records were deleted before this broker read them."""
        self._problems: dict[int, str] = {}
        """Reasons why partitions of the topic cannot be read."""
        self._loaded: set[int] = set()
        """Partitions of the topic that this broker has read as far as it can since its start."""
        self._changed = asyncio.Event()

    # -- writing --------------------------------------------------------------------------------------------

    @property
    def is_writable(self) -> bool:
        """False until the cluster has a bucket. Brokers take the topic as proof of one, and then claim no other."""
        image = self._quorum.image
        return TIER_TOPIC in image.topics or bucket_binding(image, Region.FIRST) is not None

    async def write(self, record: TierRecord) -> str | None:
        """Writes a record, and waits until it is read back. Returns None if it took effect, or else why it is void.

        Raises `ApiError`, `ClientError`, `TimeoutError`: then the record may still take effect.
        """
        topic = await self._ensure_topic()
        index = partition_of(topic, record.topic_id, record.partition)
        batch = build_batch([Record(0, self._clock.agreed_ms(), record.key(), record.pack())])
        waiting = self._catalogs.expect(record.token)
        try:
            async with asyncio.timeout(_TIMEOUT * 2):
                await self._writer.find()
                await self._writer.write(index, batch)
                return await waiting
        finally:
            waiting.cancel()

    async def _ensure_topic(self) -> TopicImage:
        """Creates the topic if it is missing. Raises `ApiError`."""
        if not self.is_writable:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "the cluster has not reached its bucket yet")
        image = self._quorum.image
        if TIER_TOPIC not in image.topics:
            active_brokers = sum(broker.active for broker in image.brokers.values())
            if active_brokers < min(len(image.brokers), 2):
                raise ApiError(
                    ErrorCode.INVALID_REPLICATION_FACTOR,
                    "the tier's catalog topic cannot be created until at least two brokers are active",
                )
            try:
                replicas = min(_REPLICAS, max(active_brokers, 1))
                await self._dependencies.any_controller.make_topic(TIER_TOPIC, PARTITIONS, replicas, CONFIGS)
            except ApiError as error:
                if error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:  # another node was first
                    raise
            image = await self._quorum.until(lambda image: TIER_TOPIC in image.topics)
            self._changed.set()
        return image.topics[TIER_TOPIC]

    # -- reading --------------------------------------------------------------------------------------------

    @property
    def is_loading(self) -> bool:
        """Returns True while this broker is still reading records from before its startup.

        Offline partitions do not count, because waiting would not help.
        """
        return any(partition.leader >= 0 and partition.index not in self._loaded for partition in self._partitions())

    def up_to_date(self, topic_id: UUID, partition: int, since: float) -> bool:
        """Returns True if this broker's catalog of the partition was current after the monotonic time `since`."""
        topic = self._quorum.image.topics.get(TIER_TOPIC)
        return topic is not None and self.read_since(partition_of(topic, topic_id, partition), since)

    def has_loaded(self, topic_id: UUID, partition: int) -> bool:
        """Returns True if this broker has read the partition's catalog since its start, or there is none to read."""
        return TIER_TOPIC not in self._quorum.image.topics or self.up_to_date(topic_id, partition, 0.0)

    def read_since(self, index: int, since: float) -> bool:
        """Returns True if this broker reached a `__sprawl_tier` partition's end after the monotonic time `since`."""
        return self._read_to_end.get(index, -1.0) > since

    def position(self, index: int) -> int:
        """Returns the offset up to which this broker has read a partition of the topic."""
        return self._positions.get(index, 0)

    def length(self, index: int) -> int:
        """Returns the number of records in a partition of the topic, and of entries in its snapshots."""
        return (
            self.position(index)
            - self._start_offsets.get(index, 0)
            + sum(self._snapshot_entries.get(index, {}).values())
        )

    def index_of(self, topic_id: UUID, partition: int) -> int:
        """Returns the `__sprawl_tier` partition that stores a user partition's catalog. Raises `ApiError`."""
        topic = self._quorum.image.topics.get(TIER_TOPIC)
        if topic is None:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"there is no {TIER_TOPIC}")
        return partition_of(topic, topic_id, partition)

    def owns_catalog(self, topic_id: UUID, partition: int) -> bool:
        """Returns True if this broker is the confirmed leader of the `__sprawl_tier` partition that covers this one."""
        topic = self._quorum.image.topics.get(TIER_TOPIC)
        return topic is not None and self.leads(partition_of(topic, topic_id, partition))

    def leads(self, index: int) -> bool:
        """Returns True if this broker is the confirmed leader of a `__sprawl_tier` partition."""
        topic = self._quorum.image.topics.get(TIER_TOPIC)
        return topic is not None and topic.partitions[index].leader == self._quorum.node_id and self._holds_lease()

    def image_changed(self) -> None:
        self._changed.set()

    async def run(self) -> None:
        """Reads the topic. Runs until the broker stops."""
        readers: dict[int, tuple[list[int], asyncio.Task[None]]] = {}
        channels: dict[int, str] = {}
        try:
            while True:
                self._changed.clear()
                if not self._partitions():
                    self._loaded.update(range(PARTITIONS))  # a new topic has nothing to load
                for leader in {partition.leader for partition in self._partitions()} - {-1}:
                    led = [partition.index for partition in self._partitions() if partition.leader == leader]
                    before, reader = readers.get(leader, ([], None))
                    if reader is None or reader.done() or before != led:
                        if reader is not None:
                            # The pending fetch lacks the new partitions, and may block the connection for seconds.
                            reader.cancel()
                        channel = channels[leader] = (
                            _READ_CHANNEL
                            if channels.get(leader) == _ALTERNATE_READ_CHANNEL
                            else _ALTERNATE_READ_CHANNEL
                        )
                        reader = asyncio.create_task(self._follow(leader, channel), name=f"tier topic {leader}")
                        reader.add_done_callback(self._reader_ended)
                        readers[leader] = led, reader
                await self._changed.wait()
        finally:
            await cancel_all(reader for _, reader in readers.values())

    def _reader_ended(self, reader: asyncio.Task[None]) -> None:
        if not reader.cancelled() and reader.exception() is not None:
            log.critical("%s: reader failed; this is a bug, please report it", TIER_TOPIC, exc_info=reader.exception())
            asyncio.get_running_loop().call_later(_READER_RESTART_DELAY, self._changed.set)

    def _partitions(self) -> tuple[PartitionImage, ...]:
        topic = self._quorum.image.topics.get(TIER_TOPIC)
        return () if topic is None else topic.partitions

    async def _follow(self, leader: int, channel: str) -> None:
        """Fetches from one broker for as long as it leads a partition of the topic."""
        client = TopicClient(NodeChannel(self._dependencies, channel, _TIMEOUT), TIER_TOPIC)
        while led := [partition.index for partition in self._partitions() if partition.leader == leader]:
            try:
                await client.find()
                await self._confirm_high_watermarks(client, led)
                fetched = await client.fetch(
                    {index: self.position(index) for index in led},
                    committed=False,
                    wait_ms=_WAIT_MS if self._loaded.issuperset(led) else 0,
                )
                applied = [
                    self._try_apply_fetched(data, client.leaders[data.partition_index].epoch) for data in fetched
                ]
                if not all(applied):
                    await sleep(_RETRY_BACKOFF)
            except (ApiError, ClientError, ProtocolError) as problem:
                log.debug("cannot read %s from broker %d, retrying: %s", TIER_TOPIC, leader, problem)
                await sleep(_RETRY_BACKOFF)

    async def _confirm_high_watermarks(self, client: TopicClient, led: list[int]) -> None:
        """Determines which leaders have a current high watermark.

        A new leader's may lag far behind its predecessor's while replicas are missing. ListOffsets reveals that
        (KIP-207), but Fetch does not.
        """
        for index in led:
            epoch = client.leaders[index].epoch
            if self._confirmed_epochs.get(index) != epoch:
                with suppress(ApiError):
                    await client.offsets(LATEST, [index])
                    self._confirmed_epochs[index] = epoch

    def _try_apply_fetched(self, data: PartitionData, leader_epoch: int) -> bool:
        """Applies one fetched partition. Returns False if it must be fetched again, which does not block the others."""
        index = data.partition_index
        try:
            self._apply_fetched(data, leader_epoch)
        except (ApiError, ProtocolError) as problem:
            retriable = isinstance(problem, ApiError) and problem.code.retriable  # as while the leader changes
            if not retriable or data.error_code == ErrorCode.KAFKA_STORAGE_ERROR:
                # Otherwise corruption would make all brokers unavailable, even for other topics.
                self._loaded.add(index)
            is_repeated = self._problems.get(index) == str(problem)
            log.log(logging.DEBUG if retriable or is_repeated else logging.ERROR, "%s; retrying", problem)
            self._problems[index] = str(problem)
            return False
        self._problems.pop(index, None)
        return True

    def _apply_fetched(self, data: PartitionData, leader_epoch: int) -> None:
        """Applies one partition of a Fetch response to the catalogs. Raises `ApiError`, `ProtocolError`."""
        index, error = data.partition_index, ErrorCode(data.error_code)
        if error is ErrorCode.OFFSET_OUT_OF_RANGE and data.log_start_offset > self.position(index):
            self._positions[index] = data.log_start_offset
            self._snapshot_loaders[index] = SnapshotLoader(data.log_start_offset)
            self._read_to_end.pop(index, None)
            return
        if error is not ErrorCode.NONE:
            raise ApiError(error, f"{TIER_TOPIC}-{index} cannot be read: {error.name}")
        if self._start_offsets.get(index) != (start := data.log_start_offset):
            self._start_offsets[index] = start
            parts = self._snapshot_entries.get(index, {})
            self._snapshot_entries[index] = {offset: count for offset, count in parts.items() if offset >= start}
        records = data.records
        if records is not None and len(records):
            assert isinstance(records, bytes | bytearray | memoryview)
            for position, header in headers(records):
                if not check_crc(records, position, header):
                    raise ProtocolError(f"{TIER_TOPIC}-{index}: a wrong checksum at offset {header.base_offset}")
                if header.next_offset <= self.position(index):
                    continue
                for record in records_of(records, position):
                    if record.offset >= self.position(index) and record.value is not None and not header.is_control:
                        self._apply(index, record.offset, bytes(record.key or b""), bytes(record.value))
                self._positions[index] = header.next_offset
        if self.position(index) >= data.high_watermark:
            self._loaded.add(index)
            if index in self._snapshot_loaders:
                log.warning(
                    "%s-%d: waiting for a snapshot of the tier's catalog, because older catalog entries were trimmed",
                    TIER_TOPIC,
                    index,
                )
            elif self._confirmed_epochs.get(index) == leader_epoch and self._holds_lease():
                self._read_to_end[index] = self._clock.monotonic()

    def _apply(self, index: int, offset: int, key: bytes, value: bytes) -> None:
        loader = self._snapshot_loaders.get(index)
        try:
            if key == SNAPSHOT:
                self._snapshot_entries[index][offset] = entries_in(value)
                if loader is not None:
                    self._install_snapshot(index, loader.take(SnapshotPart.parse(value)))
            elif loader is not None:
                loader.observe(offset, TierRecord.parse(value))
            else:
                self._catalogs.apply(TierRecord.parse(value))
        except ValueError as problem:
            log.error("%s-%d: skipped an unreadable record at offset %d: %s", TIER_TOPIC, index, offset, problem)

    def _install_snapshot(self, index: int, snapshot: LoadedSnapshot | None) -> None:
        topic = self._quorum.image.topics.get(TIER_TOPIC)
        if snapshot is None or topic is None:
            return
        del self._snapshot_loaders[index]
        former = [key for key in self._catalogs.keys() if partition_of(topic, *key) == index]  # noqa: SIM118
        self._catalogs.load_snapshot(former, snapshot.catalogs)
        for record in snapshot.records:
            self._catalogs.apply(record)


def partition_of(topic: TopicImage, topic_id: UUID, partition: int) -> int:
    """Returns the `__sprawl_tier` partition that stores a user partition's catalog."""
    return catalog_partition_for(topic_id, partition, len(topic.partitions))


def catalog_partition_for(topic_id: UUID, partition: int, partitions: int = PARTITIONS) -> int:
    """Maps a user partition to a partition of `__sprawl_tier`, which need not exist yet."""
    return crc32c(topic_id.bytes + partition.to_bytes(4, "big")) % partitions


async def catalogs_in(replica: Log) -> dict[TopicIdPartition, Catalog]:
    """Reads a partition of the tier's topic from the disk of a stopped broker. Raises `ApiError`, `ValueError`."""
    catalogs, offset = Catalogs(), replica.log_start_offset
    loader = SnapshotLoader(offset) if offset else None
    while offset < replica.log_end_offset:
        read = await replica.reader.read(offset, _OFFLINE_READ_BYTES, replica.log_end_offset)
        batches = b"".join(read.buffers)
        for record in (record for position, _ in headers(batches) for record in records_of(batches, position)):
            if record.offset < offset or record.value is None:
                continue
            value = bytes(record.value)
            if record.key != SNAPSHOT and loader is None:
                catalogs.apply(TierRecord.parse(value))
            elif record.key != SNAPSHOT and loader is not None:
                loader.observe(record.offset, TierRecord.parse(value))
            elif loader is not None and (snapshot := loader.take(SnapshotPart.parse(value))) is not None:
                loader = None
                catalogs.load_snapshot((), snapshot.catalogs)
                for later in snapshot.records:
                    catalogs.apply(later)
        offset = read.next_offset
    return {key: catalogs[key] for key in catalogs.keys()}  # noqa: SIM118


@dataclass(frozen=True, slots=True)
class LoadedSnapshot:
    catalogs: dict[TopicIdPartition, Catalog]
    records: Sequence[TierRecord]
    """Records since the snapshot."""


class SnapshotLoader:
    """Loads the catalogs of a `__sprawl_tier` partition whose first records were deleted before this broker read them.

    It waits for a snapshot that covers all missed records, and returns its catalogs and the records after it:

        (gone)  r5  r6 | r7  part 0  r8  part 1          as of r7: catalogs, then r7, r8
                start    as of
    """

    def __init__(self, start: int) -> None:
        """Starts collecting records at `start`, the partition's log start offset."""
        self._start = start
        self._records: list[tuple[int, TierRecord]] = []
        self._parts: dict[str, dict[int, SnapshotPart]] = {}

    def observe(self, offset: int, record: TierRecord) -> None:
        self._records.append((offset, record))

    def take(self, part: SnapshotPart) -> LoadedSnapshot | None:
        if part.as_of < self._start:
            return None  # records between the snapshot and `start` are gone
        parts = self._parts.setdefault(part.token, {})
        parts[part.number] = part
        if len(parts) < part.count:
            return None
        later_records = [record for offset, record in self._records if offset >= part.as_of]
        return LoadedSnapshot(join(parts[number] for number in sorted(parts)), later_records)
