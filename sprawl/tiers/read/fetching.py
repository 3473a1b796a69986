"""Downloads and verifies catalog pages, manifests and chunks, sharing each download among all readers.

Chunks come from the cache, or from one ranged request per consecutive run. Bytes with a wrong checksum are downloaded
again, and rejected if they are still wrong. Concurrency is limited, and a request continues even if its caller stops
waiting.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final

from crc32c import crc32c

from sprawl.base.runtime import Runtime
from sprawl.base.runtime.tasks import cancel_all, shielded
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.catalog.counters import TierCounters
from sprawl.tiers.catalog.manifest import BadSegment, Manifest
from sprawl.tiers.catalog.pages import read_page
from sprawl.tiers.catalog.segments import LOG, MANIFEST, TierSegment, object_name
from sprawl.tiers.objects.contract import Content
from sprawl.tiers.objects.errors import Corrupt, NotFound, StoreError
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.read.cache import ChunkCache, ChunkKey

log = logging.getLogger(__name__)

_MAX_CONCURRENT_REQUESTS: Final = 8
_CACHED_MANIFESTS: Final = 64
_CACHED_PAGES: Final = 64
"""Number of catalog pages in the cache. A full page takes 0.2 MB."""
_CHECKSUM_ATTEMPTS: Final = 3
_DAMAGE_ERRORS: Final = (Corrupt, NotFound, BadSegment)


class TierFetching:
    def __init__(
        self,
        store: ObjectStore,
        cache: ChunkCache,
        runtime: Runtime,
        counters: TierCounters,
        on_damage: Callable[[TopicIdPartition, TierSegment, str], None] = lambda *_: None,
    ) -> None:
        """Reads from `store` through `cache`.

        `on_damage` is called with a segment that is missing or damaged in the store, and the reason.
        """
        self.store = store
        self._cache = cache
        self._runtime = runtime
        self.in_thread = runtime.in_thread
        self.spill_to_disk = cache.spill_to_disk
        self._counters = counters
        self._read_callbacks: list[Callable[[TopicIdPartition, TierSegment, int], None]] = []
        self._on_damage = on_damage
        self._slots = asyncio.Semaphore(_MAX_CONCURRENT_REQUESTS)
        self._manifests: OrderedDict[str, Manifest] = OrderedDict()
        self._loading: dict[str, asyncio.Task[Manifest]] = {}
        self._pages: OrderedDict[str, asyncio.Task[tuple[TierSegment, ...]]] = OrderedDict()
        self._downloads: dict[ChunkKey, asyncio.Future[Content]] = {}
        self._tasks: set[asyncio.Task[Any]] = set()

    def on_read(self, callback: Callable[[TopicIdPartition, TierSegment, int], None]) -> None:
        """Calls back with the segment and the number of bytes each time that records are read for clients."""
        self._read_callbacks.append(callback)

    def record_read(self, key: TopicIdPartition, segment: TierSegment, size: int) -> None:
        for callback in self._read_callbacks:
            callback(key, segment, size)

    async def stop(self) -> None:
        await cancel_all(self._tasks)

    # -- pages ----------------------------------------------------------------------------------------------

    def page_now(self, key: TopicIdPartition, page: TierSegment) -> Sequence[TierSegment] | None:
        """Returns a cached page, or starts downloading it and returns None."""
        loading = self._load_page(key, page)
        return loading.result() if loading.done() else None

    async def page(self, key: TopicIdPartition, page: TierSegment) -> Sequence[TierSegment]:
        """Returns the segments of a catalog page. Raises `StoreError`."""
        return await shielded(self._load_page(key, page))

    def _load_page(self, key: TopicIdPartition, page: TierSegment) -> asyncio.Task[tuple[TierSegment, ...]]:
        loading = self._pages.pop(page.id, None)
        if loading is None or (loading.done() and (loading.cancelled() or loading.exception() is not None)):
            loading = self._spawn(self._fetch_page(key, page))
        self._pages[page.id] = loading
        while len(self._pages) > _CACHED_PAGES and next(iter(self._pages.values())).done():
            self._pages.popitem(last=False)
        return loading

    async def _fetch_page(self, key: TopicIdPartition, page: TierSegment) -> tuple[TierSegment, ...]:
        async with self._slots:
            self._counters.fetch_requests += 1
            return await read_page(self.store, key, page)

    # -- manifests ------------------------------------------------------------------------------------------

    def manifest_now(self, key: TopicIdPartition, segment: TierSegment) -> Manifest | None:
        """Returns a cached manifest, or starts downloading it and returns None."""
        cached = self._manifests.get(segment.id)
        if cached is None:
            self._load_manifest(key, segment)
        else:
            self._manifests.move_to_end(segment.id)
        return cached

    async def manifest(self, key: TopicIdPartition, segment: TierSegment) -> Manifest:
        """Returns a segment's manifest, downloading it unless it is cached. Raises `StoreError`, `BadSegment`."""
        cached = self.manifest_now(key, segment)
        return cached if cached is not None else await shielded(self._load_manifest(key, segment))

    def _load_manifest(self, key: TopicIdPartition, segment: TierSegment) -> asyncio.Task[Manifest]:
        loading = self._loading.get(segment.id)
        if loading is None:
            loading = self._loading[segment.id] = self._spawn(self._fetch_manifest(key, segment))
            loading.add_done_callback(lambda _: self._loading.pop(segment.id, None))
        return loading

    async def _fetch_manifest(self, key: TopicIdPartition, segment: TierSegment) -> Manifest:
        try:
            return await self._get_manifest(key, segment)
        except _DAMAGE_ERRORS as problem:
            self._on_damage(key, segment, str(problem))
            raise

    async def _get_manifest(self, key: TopicIdPartition, segment: TierSegment) -> Manifest:
        name = object_name(*key, segment) + MANIFEST
        async with self._slots:
            self._counters.fetch_requests += 1
            raw = await self.store.get(name, crc32c=segment.manifest_crc32c)
        manifest = await self._runtime.in_thread(lambda: Manifest.parse(raw))
        if manifest.segment.id != segment.id:
            raise BadSegment(f"{name} is the manifest of segment {manifest.segment.id}")
        self._manifests[segment.id] = manifest
        while len(self._manifests) > _CACHED_MANIFESTS:
            self._manifests.popitem(last=False)
        return manifest

    # -- chunks ---------------------------------------------------------------------------------------------

    def has(self, segment: TierSegment, number: int) -> bool:
        """Returns True if the chunk is in the cache, or being fetched."""
        name = (segment.id, number)
        return name in self._downloads or self._cache.holds(name)

    def chunk_now(self, manifest: Manifest, number: int) -> Content | None:
        """Returns the chunk if it is in memory."""
        cached = self._cache.get_now((manifest.segment.id, number))
        self._counters.cache_hits += cached is not None
        return cached

    async def chunk(self, key: TopicIdPartition, manifest: Manifest, number: int, ahead: int = 0) -> Content:
        """Returns a chunk. A download also prefetches `ahead` more in the same request. Raises `StoreError`."""
        name = (manifest.segment.id, number)
        download = self._downloads.get(name)
        if download is not None:
            return await shielded(download)
        cached = self._cache.get_now(name)
        if cached is None:
            cached = await self._cache.get(name)
            if cached is not None and crc32c(cached) != manifest.chunks[number].crc32c:
                log.warning("cached chunk %d of segment %s is damaged; fetching it again", number, manifest.segment.id)
                await self._cache.drop(name)
                cached = None
        if cached is not None:
            self._counters.cache_hits += 1
            return cached
        self._counters.cache_misses += 1
        self.prefetch(key, manifest, number, 1 + ahead)
        return await shielded(self._downloads[name])

    @property
    def busy(self) -> bool:
        """True if the maximum number of requests is in flight."""
        return self._slots.locked()

    async def download_to_cache(self, key: TopicIdPartition, manifest: Manifest, number: int) -> None:
        """Fetches a chunk into the cache, for later. Raises `StoreError`."""
        name = (manifest.segment.id, number)
        if not self._cache.on_disk(name) and name not in self._downloads:
            self.prefetch(key, manifest, number, 1)
        if name in self._downloads:
            await shielded(self._downloads[name])

    def prefetch(self, key: TopicIdPartition, manifest: Manifest, first: int, count: int) -> None:
        """Starts one request for the next consecutive chunks that are neither cached nor being downloaded."""
        wanted: list[int] = []
        for number in range(first, min(first + count, len(manifest.chunks))):
            if (manifest.segment.id, number) in self._downloads or (wanted and self.has(manifest.segment, number)):
                break
            wanted.append(number)
        if not wanted:
            return
        for number in wanted:
            download: asyncio.Future[Content] = asyncio.get_running_loop().create_future()
            download.add_done_callback(_retrieve_error)
            self._downloads[(manifest.segment.id, number)] = download
        self._spawn(self._fetch(key, manifest, wanted))

    async def _fetch(self, key: TopicIdPartition, manifest: Manifest, numbers: Sequence[int]) -> None:
        names = [(manifest.segment.id, number) for number in numbers]
        futures = [self._downloads[name] for name in names]
        try:
            async with self._slots:
                pieces = await self._download_range(key, manifest, numbers)
            for future, piece in zip(futures, pieces, strict=True):
                if not future.done():
                    future.set_result(piece)
            for name, piece in zip(names, pieces, strict=True):
                await self._cache.put(name, piece, key[0])
        except Exception as problem:  # noqa: BLE001 - waiting readers must get every error
            self._counters.fetch_errors += 1
            if isinstance(problem, _DAMAGE_ERRORS):
                self._on_damage(key, manifest.segment, str(problem))
            for future in futures:
                if not future.done():
                    future.set_exception(problem)
        finally:
            for name, future in zip(names, futures, strict=True):
                future.cancel()
                self._downloads.pop(name, None)

    async def _download_range(self, key: TopicIdPartition, manifest: Manifest, numbers: Sequence[int]) -> list[Content]:
        """Downloads consecutive chunks, and retries on a checksum mismatch. Raises `StoreError`."""
        name, size = object_name(*key, manifest.segment) + LOG, manifest.chunk_bytes
        start = numbers[0] * size
        end = min(start + len(numbers) * size, manifest.segment.size)
        for _ in range(_CHECKSUM_ATTEMPTS):
            self._counters.fetch_requests += 1
            data = await self.store.get(name, start, end - start)
            self._counters.fetched_bytes += len(data)
            pieces = await self._runtime.in_thread(partial(_split_into_chunks, data, size))
            checksums = [crc for _, crc in pieces]
            if checksums == [manifest.chunks[number].crc32c for number in numbers]:
                return [piece for piece, _ in pieces]
            self._counters.damaged_chunks += 1
            log.error("%s, bytes %d to %d: wrong checksum; fetching them again", name, start, end)
        raise Corrupt(
            f"{name} in {self.store.url} is damaged between byte {start} and {end}",
            "Reads of its records fail until the partition's leader has uploaded them again from a replica",
        )

    def _spawn[R](self, work: Coroutine[Any, Any, R]) -> asyncio.Task[R]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(_retrieve_error)
        return task


def _split_into_chunks(data: Content, size: int) -> list[tuple[Content, int]]:
    """Returns the pieces, each with its checksum."""
    return [(piece := data[position : position + size], crc32c(piece)) for position in range(0, len(data), size)]


def _retrieve_error(done: asyncio.Future[Any]) -> None:
    """Marks the error as seen, because all readers may have stopped waiting."""
    if not done.cancelled():
        problem = done.exception()
        if problem is not None and not isinstance(problem, StoreError | BadSegment):
            log.error("fetching from the tier: %r", problem)
