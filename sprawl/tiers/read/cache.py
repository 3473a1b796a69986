"""Caches chunks of tiered segments within a budget, the most recent in memory and the rest on disk.

The caller verifies the bytes that it gets back. The cache is empty after a restart, skips chunks that cannot be
written, and does disk I/O in threads. Unread chunks are evicted within an hour, so that deleted records do not linger.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from asyncio.tasks import sleep
from collections import Counter, OrderedDict
from collections.abc import Sequence
from typing import Final
from uuid import UUID

from sprawl.base.runtime import Buffer, FilePart, Runtime
from sprawl.storage.files.volume import Volume
from sprawl.tiers.objects.contract import Content
from sprawl_protocol.primitives import NO_ID

log = logging.getLogger(__name__)

ChunkKey = tuple[str, int]
"""A segment's ID, and the number of the chunk."""
_MEMORY_BYTES: Final = 16 * 1024 * 1024
_MAX_PENDING_WRITES: Final = 16
"""Maximum number of chunks waiting for a disk write. Further chunks are not written, because downloads can outpace the
disk, and each waiting chunk holds its memory."""
_UNREAD_SECONDS: Final = 1800.0
"""Interval between scans for chunks that were not read since the previous scan."""


class ChunkCache:
    def __init__(
        self, runtime: Runtime, volume: Volume, directory: str, budget: int, in_memory: int = _MEMORY_BYTES
    ) -> None:
        """Creates a cache of `budget` bytes on disk. It removes all other files from its directory."""
        self._runtime = runtime
        self._files = runtime.files
        self._volume = volume
        self._pending_writes = 0
        self._directory = directory
        self._budget = budget
        self._memory_budget = min(in_memory, budget)
        self._memory: OrderedDict[ChunkKey, Content] = OrderedDict()
        self._memory_bytes = 0
        self._disk: OrderedDict[ChunkKey, int] = OrderedDict()
        self._pinned: set[str] = set()
        self._unread: set[ChunkKey] = set()
        self.disk_bytes = 0
        self.bytes_by_topic = Counter[UUID]()
        self._topics: dict[ChunkKey, UUID] = {}
        self._spill_count = 0
        self._directory_lock = asyncio.Lock()
        """Allows one change of the directory at a time, so that a file is written before it is removed."""

    async def start(self) -> None:
        """Creates or empties the cache directory. Raises `OSError`."""

        def clear() -> None:
            with contextlib.suppress(FileNotFoundError):
                self._files.remove_tree(self._directory)
            self._files.make_dirs(self._directory)

        await self._runtime.in_thread(clear)

    async def run(self) -> None:
        """Removes chunks without readers. Runs until the broker stops."""
        while True:
            self._unread = {*self._memory, *self._disk}
            await sleep(_UNREAD_SECONDS)
            for name in sorted(self._unread):
                if name in self._unread:
                    await self.drop(name)

    def pin(self, segment_id: str) -> None:
        """Makes the segment's chunks the last to be evicted. The caller limits the number of pinned bytes."""
        self._pinned.add(segment_id)

    def unpin(self, segment_id: str) -> None:
        self._pinned.discard(segment_id)

    def holds(self, name: ChunkKey) -> bool:
        return name in self._memory or name in self._disk

    def on_disk(self, name: ChunkKey) -> bool:
        return name in self._disk

    def get_now(self, name: ChunkKey) -> Content | None:
        """Returns the chunk if it is in memory."""
        self._unread.discard(name)
        cached = self._memory.get(name)
        if cached is not None:
            self._memory.move_to_end(name)
            if name in self._disk:
                self._disk.move_to_end(name)
        return cached

    async def get(self, name: ChunkKey) -> Content | None:
        cached = self.get_now(name)
        size = self._disk.get(name)
        if cached is not None or size is None:
            return cached
        self._disk.move_to_end(name)
        data = await self._read(name, size)
        if data is None:
            self._untrack_file(name)
        else:
            self._keep_in_memory(name, data)
        return data

    async def _read(self, name: ChunkKey, size: int) -> Content | None:
        """Reads on the event loop if the page cache has the file, which is usual, and faster than a thread."""
        try:
            with contextlib.closing(self._files.open(self._path(name))) as file:
                return await file.read(0, size)
        except OSError:
            return None

    async def put(self, name: ChunkKey, data: Content, topic_id: UUID = NO_ID) -> None:
        self._keep_in_memory(name, data)
        if name in self._disk or len(data) > self._budget or self._pending_writes >= _MAX_PENDING_WRITES:
            return
        self._disk[name] = len(data)
        self._topics[name] = topic_id
        self.bytes_by_topic[topic_id] += len(data)
        self.disk_bytes += len(data)
        evicted = []
        while self.disk_bytes > self._budget:
            oldest = next((cached for cached in self._disk if cached[0] not in self._pinned), None) or next(
                iter(self._disk)
            )
            self._untrack_file(oldest)
            evicted.append(oldest)

        def write() -> None:
            self._remove_files(evicted)
            self._files.make_dirs(self._directory)  # an operator may have deleted it to free space
            with contextlib.closing(self._files.open(self._path(name), create=True)) as file:
                file.truncate(0)
                file.append([data])

        self._pending_writes += 1
        try:
            async with self._directory_lock:
                await self._runtime.in_thread(write)
                if self._volume.has_producers and name in self._disk:
                    await self._sync(name, len(data))
        except OSError as problem:
            log.warning("cannot cache chunk %d of segment %s: %s", name[1], name[0], problem)
            self._untrack_file(name)
        finally:
            self._pending_writes -= 1

    async def _sync(self, name: ChunkKey, size: int) -> None:
        """Fsyncs a chunk, because the kernel would otherwise flush hundreds at once and stall acknowledgments."""
        with contextlib.closing(self._files.open(self._path(name))) as file:
            async with self._volume.background(size, is_urgent=True):
                await file.sync()

    async def spill_to_disk(self, buffers: Sequence[Buffer]) -> FilePart | None:
        """Spools records for a slow client to an unlinked file, which lives as long as the returned part.

        Returns None if the disk has too little room beside the cache.
        """
        self._spill_count += 1
        path = f"{self._directory}/aside.{self._spill_count}"

        def write() -> FilePart | None:
            if self._files.free_bytes(self._directory) < self._budget:
                return None
            with contextlib.closing(self._files.open(path, create=True)) as file:
                self._files.remove(path)
                return file.part(0, file.append(buffers))

        try:
            return await self._runtime.in_thread(write)
        except OSError as problem:
            log.warning("cannot spill the records for a slow client to disk, so they stay in memory: %s", problem)
            return None

    async def drop(self, name: ChunkKey) -> None:
        self._memory_bytes -= len(self._memory.pop(name, b""))
        if name in self._disk:
            self._untrack_file(name)
            async with self._directory_lock:
                await self._runtime.in_thread(lambda: self._remove_files([name]))

    async def drop_topic(self, topic_id: UUID) -> None:
        """Drops a topic's chunks, and all memory-only chunks, because their topic is unknown."""
        for name in [*self._memory, *self._disk]:
            if self._topics.get(name) in (topic_id, None):
                await self.drop(name)

    def _keep_in_memory(self, name: ChunkKey, data: Content) -> None:
        if name not in self._memory:
            self._memory[name] = data
            self._memory_bytes += len(data)
            while self._memory_bytes > self._memory_budget:
                self._memory_bytes -= len(self._memory.popitem(last=False)[1])

    def _untrack_file(self, name: ChunkKey) -> None:
        size, topic_id = self._disk.pop(name, 0), self._topics.pop(name, NO_ID)
        self.disk_bytes -= size
        self.bytes_by_topic[topic_id] -= size
        if not self.bytes_by_topic[topic_id]:
            del self.bytes_by_topic[topic_id]

    def _remove_files(self, names: list[ChunkKey]) -> None:
        for name in names:
            with contextlib.suppress(OSError):
                self._files.remove(self._path(name))

    def _path(self, name: ChunkKey) -> str:
        return f"{self._directory}/{name[0]}.{name[1]}"
