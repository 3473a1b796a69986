"""A partition that this node leads alone, with a cloud tier in memory, and without a cluster around it.

Records of `__sprawl_tier` take effect at once. What the archiver does in its rounds, a test does step by step.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import cast
from uuid import UUID

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Runtime
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.unified_log import ResumePoint
from sprawl.cluster.metadata.image import PartitionImage
from sprawl.storage.cleanup.cleaner import CleanerSettings, due
from sprawl.storage.files.volume import Volume
from sprawl.storage.manager import LogManager, StorageSettings
from sprawl.tiers.bucket.former_objects import FormerObjects
from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.counters import TierCounters
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.catalog.topic import TierTopic
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.read.cache import ChunkCache
from sprawl.tiers.read.fetching import TierFetching
from sprawl.tiers.read.reading import ReadTimeouts, SequentialReads, TieredRecords
from sprawl.tiers.upload.uploads import Uploads
from sprawl_protocol.records import headers
from tests import unguarded
from tests.storage.transaction_model import ConsumedRecord, visible
from tools.simulate.objects import Bucket, InMemory

TOPIC = UUID(int=42)
KEY = (TOPIC, 0)
EPOCH = 3
SETTINGS = StorageSettings(
    memory_bytes=0, disk_reserve_bytes=0, retention_check_ms=300_000, producer_expiration_ms=86_400_000
)
CLEANING = CleanerSettings(enabled=True, backoff=0.0, memory_bytes=1 << 20, bytes_per_second=1e12)


class TopicAtOnce:
    """Stands in for `TierTopic`."""

    def __init__(self, catalogs: Catalogs) -> None:
        self._catalogs = catalogs

    async def write(self, record: TierRecord) -> str | None:
        waiting = self._catalogs.expect(record.token)
        self._catalogs.apply(record)
        return await waiting

    def index_of(self, topic_id: UUID, partition: int) -> int:
        return 0


class TieredPartition:
    def __init__(self, runtime: Runtime, partition: Partition, bucket: Bucket) -> None:
        self.partition, self.log = partition, partition.log
        self.catalogs = Catalogs()
        self.store = ObjectStore(InMemory(bucket, runtime), runtime)
        self.topic = cast(TierTopic, TopicAtOnce(self.catalogs))
        counters = TierCounters()
        self.in_tier = unguarded.tier_bucket(
            "cluster",
            1,
            self.store,
            self.topic,
            self.catalogs,
            runtime,
            counters,
            60_000,
            FormerObjects(self.store, self.store, str),
        )
        self.uploads = Uploads(self.in_tier, lambda _: (1, {}), 700)
        self.cache = ChunkCache(runtime, Volume(runtime.clock.monotonic), "/cache", 1 << 20)
        self.fetching = TierFetching(self.store, self.cache, runtime, counters)
        self.compaction = unguarded.tier_compaction(lambda: CLEANING, self.store, self.uploads, runtime)
        self.written: list[bytes] = []
        self._runtime = runtime
        timeouts = ReadTimeouts(5.0, 5.0)
        partition.unified_log.remote_log = TieredRecords(
            (TOPIC, 0), self.catalogs, self.fetching, SequentialReads(), lambda: timeouts, lambda _: True, lambda: True
        )

    @property
    def catalog(self) -> Catalog:
        return self.catalogs[(TOPIC, 0)]

    def append(self, batch: bytearray) -> int:
        """Appends a batch for `History`."""
        view = memoryview(batch)
        offset = self.log.append(view, headers(view), EPOCH, self._runtime.clock.wall_ms()).base_offset
        self.written.append(bytes(view))
        self.log.write_pending()
        return offset

    async def upload(self) -> None:
        """All closed segments that may be uploaded."""

        async def at_once() -> None: ...

        while True:
            start = max(self.catalog.end_offset, self.log.log_start_offset)
            part = await self.log.reader.closed_part(start, self.partition.last_stable_offset)
            if part is None:
                return
            assert await self.uploads.copy(self.partition, part, EPOCH, at_once)

    async def leave_disk(self, keep: int) -> None:
        """Drop what the tier has, but for so many segments."""
        tiered = [each for each in self.log.segments if each.next_offset <= self.catalog.end_offset]
        await self.log.start.drop_segments(max(len(tiered) - keep, 0), tiered=True)

    async def beginning(self) -> ResumePoint:
        """Returns the beginning for an empty replica."""
        assert self.partition.unified_log.remote_log is not None
        while (found := self.partition.unified_log.remote_log.resume_point_now()) is None:
            await asyncio.sleep(0.01)
        return found

    async def compact_tier(self) -> None:
        while self.compaction.due(self.partition, self.catalog):
            done = await self.compaction.step(self.partition, self.catalog, EPOCH)
            if done is not None:
                offsets = {"offset": done.until, "dated": done.dated_until}
                assert await self.in_tier.write(RecordKind.COMPACTED, KEY, EPOCH, **offsets) is None
                return

    async def compact_disk(self) -> None:
        cleaner = unguarded.cleaner(
            lambda: CLEANING, self._runtime, lambda: [self.log], lambda _: self.partition.high_watermark
        )
        work = due(self.log, self.partition.last_stable_offset, self._runtime.clock.wall_ms())
        assert work is None or await cleaner.clean(work)

    async def read_committed(self, reads: int = 3, max_bytes: int = 900) -> list[ConsumedRecord]:
        """Returns all records as an application gets them. Each fetch answer has the results of `reads` reads."""
        seen: list[ConsumedRecord] = []
        offset, until = self.log.log_start_offset, self.partition.last_stable_offset
        while offset < until:
            begin, buffers, aborted = offset, [], {}
            for _ in range(reads):
                read = await self.partition.read(offset, max_bytes, until, minimum_one=True, with_aborted=True)
                buffers += read.buffers
                aborted.update({each.last_offset: each for each in read.aborted})
                offset = read.next_offset
                if offset >= until:
                    break
            seen += [each for each in visible(buffers, aborted.values()) if each[0] >= begin]
        return seen


@asynccontextmanager
async def tiered(runtime: Runtime, bucket: Bucket, **configs: str) -> AsyncIterator[TieredPartition]:
    runtime.files.make_dirs("/data")
    manager = LogManager(runtime, "/data", SETTINGS)
    await manager.start()
    named = {name.replace("_", "."): value for name, value in configs.items()}
    asked = {"remote.storage.enable": "true", "sprawl.durability": "disk", "internal.segment.bytes": "1500", **named}
    log = await manager.open(TOPIC, "orders", 0, TopicConfig.of(asked))
    partition = Partition(unguarded.replica(log, node_id=1, clock=runtime.clock), runtime.clock)
    partition.lead(PartitionImage(0, 1, EPOCH, 0, (1,), (1,)))
    found = TieredPartition(runtime, partition, bucket)
    await found.cache.start()
    try:
        yield found
    finally:
        await found.fetching.stop()
        await manager.close()
