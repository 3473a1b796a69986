"""Segments in an in-memory bucket, and a reader for them."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from crc32c import crc32c

from sprawl.base.runtime.real import RealRuntime
from sprawl.broker.partitions.unified_log import RemoteLog
from sprawl.storage.files.volume import Volume
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.counters import TierCounters
from sprawl.tiers.catalog.manifest import Manifest
from sprawl.tiers.catalog.segments import LOG, MANIFEST, TierSegment, object_name
from sprawl.tiers.objects.store import ObjectStore, Policy
from sprawl.tiers.read.cache import ChunkCache
from sprawl.tiers.read.fetching import TierFetching
from sprawl.tiers.read.reading import ReadTimeouts, SequentialReads, TieredRecords
from tests.tiers.catalog.manifests import batches, built
from tests.tiers.catalog.segments import TOPIC, record
from tools.simulate.objects import Bucket, Faulty, InMemory, StoreFaults

KEY = (TOPIC, 0)


class Tier:
    """One uploaded segment of twenty batches of some 500 bytes, in chunks of 1000."""

    def __init__(self, path: Path) -> None:
        self.runtime = RealRuntime()
        self.bucket, self.faults = Bucket(), StoreFaults(latency=(0.0, 0.0))
        backend = Faulty(InMemory(self.bucket, self.runtime), self.faults, self.runtime)
        self.store = ObjectStore(backend, self.runtime, Policy(deadline=10.0, attempt=5.0, min_pause=0.001))
        self.cache = ChunkCache(
            self.runtime, Volume(self.runtime.clock.monotonic), str(path / "cache"), 1 << 20, in_memory=0
        )
        self.counters = TierCounters()
        self.fetching = TierFetching(self.store, self.cache, self.runtime, self.counters)
        self.catalogs = Catalogs()
        self.parts = batches([500 + n for n in range(20)])
        self.data = b"".join(self.parts)
        self.manifest: Manifest = built(self.data, 100, 120)
        self.name = object_name(*KEY, self.manifest.segment)

    async def start(self) -> None:
        await self.cache.start()
        await self.store.put(self.name + LOG, self.data)
        await self.store.put(self.name + MANIFEST, self.manifest.pack())
        for kind in ("copy-started", "copy-finished"):
            self.catalogs.apply(record(kind, self.finished))

    @property
    def finished(self) -> TierSegment:
        return replace(self.manifest.segment, manifest_crc32c=crc32c(self.manifest.pack()))

    def records(self, timeout: float = 5.0) -> RemoteLog:
        return TieredRecords(
            KEY,
            self.catalogs,
            self.fetching,
            SequentialReads(),
            lambda: ReadTimeouts(timeout, 5.0),
            lambda _: True,
            lambda: True,
        )
