"""The files and directories of a simulated process.

Reads return the page cache's contents, and after a power failure whatever `Inode.lose_power` kept. Every operation of a
dead process raises `OSError`.
"""

from __future__ import annotations

import asyncio
import errno
import os
import posixpath
import zlib
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from sprawl.base.runtime.interface import Buffer
from sprawl.base.runtime.sync_meter import SyncMeter
from tools.simulated_runtime.disk import Inode, normal
from tools.simulated_runtime.scheduler import Event

if TYPE_CHECKING:
    from tools.simulated_runtime.disk import SimulatedDisk
    from tools.simulated_runtime.node import Process


_SECONDS_PER_APPEND: Final = 3e-6
_SECONDS_PER_BYTE: Final = 3e-10


class SimulatedFile:
    __slots__ = ("_closed", "_inode", "_path", "_process", "_size")

    def __init__(self, process: Process, path: str, inode: Inode) -> None:
        self._process = process
        self._path = path
        self._inode = inode
        self._closed = False
        self._size = len(inode.data)
        """Like a real file, it does not notice that another program has changed the size."""

    @property
    def path(self) -> str:
        return self._path

    @property
    def size(self) -> int:
        return self._size

    def append(self, buffers: Sequence[Buffer]) -> int:
        self._check()
        disk = self._process.node.disk
        data = b"".join(buffers)
        disk.fail_append(self._path)
        if disk.within_quota(self._inode, self.size + len(data)) < self.size + len(data):
            raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT), self._path)
        self._write(self._size, data)
        if self.append_may_block():
            disk.evicted.remove(self._path)
            self._process.loop.charge(disk.read_time(1))
        return len(data)

    def append_may_block(self) -> bool:
        return not self._closed and self._path in self._process.node.disk.evicted

    def load_end(self) -> asyncio.Future[object]:
        self._check()
        disk = self._process.node.disk
        return self._process.later(disk.read_time(1), lambda: disk.evicted.discard(self._path))

    def write_at(self, offset: int, data: Buffer) -> None:
        self._check()
        assert offset <= self.size, "files have no holes"
        disk = self._process.node.disk
        disk.fail_append(self._path)
        wanted = len(data)
        data = data[: disk.within_quota(self._inode, offset + wanted) - offset]
        self._write(offset, bytes(data))
        if len(data) < wanted:
            raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT), self._path)

    def read_now(self, offset: int, size: int) -> bytes | bytearray | None:
        self._check()
        size = min(size, self.size - offset)
        if size <= 0:
            return b""
        if self._process.node.disk.is_cold(self._path) or offset + size > len(self._inode.data):
            return None
        self._process.node.disk.fail_read(self._path)
        self._inode.check_readable(self._path, offset, size)
        return self._inode.data[offset : offset + size]

    def part(self, offset: int, size: int) -> None:
        return None

    async def read(self, offset: int, size: int) -> bytes | bytearray:
        ready = self.read_now(offset, size)
        if ready is not None:
            return ready
        inode, disk = self._inode, self._process.node.disk
        size = min(size, self._size - offset)

        def fetch() -> bytes:
            disk.fail_read(self._path)
            inode.check_readable(self._path, offset, size)
            return bytes(inode.data[offset : offset + size])

        queue_seconds = disk.enqueue(size, self._process.loop.time())
        return await self._process.later(queue_seconds + disk.read_time(size), fetch)

    async def sync(self) -> None:
        self._check()
        inode, disk = self._inode, self._process.node.disk
        size, overwrites = len(inode.data), inode.overwrites

        def finish() -> None:
            error = disk.sync_error(self._path)
            if error is not None:
                inode.mark_sync_failed(size)
                raise error
            inode.synced(size, overwrites)
            self._process.trace(Event.SYNC, inode.stable, 0)

        queue_seconds = disk.enqueue(max(size - inode.submitted, 0), self._process.loop.time())
        inode.submitted = size
        seconds = queue_seconds + disk.sync_time(size - inode.stable)
        await self._process.runtime.files.syncs.timed(self._process.later(seconds, finish))

    async def rewrite(self, offset: int) -> None:
        self._check()
        disk, inode = self._process.node.disk, self._inode

        def mark_dirty() -> None:
            disk.fail_append(self._path)
            inode.check_readable(self._path, offset, self.size - offset)
            inode.rewrite(offset)

        await self._process.later(disk.read_time(self.size - offset), mark_dirty)

    def truncate(self, size: int) -> None:
        self._check()
        if size > self.size:
            raise ValueError(f"{self._path} has {self.size} bytes, and cannot be truncated to {size}")
        self._fill_hole(size)
        self._size = size
        self._process.node.disk.give_space(len(self._inode.data) - size)
        self._inode.truncate(size)

    def begin_truncation(self, size: int) -> Callable[[], None]:
        self._check()
        return lambda: self.truncate(size)

    def close(self) -> None:
        self._closed = True

    def _write(self, offset: int, data: bytes) -> None:
        """Changes nothing if the disk is full."""
        end = offset + len(data)
        if (growth := end - max(offset, len(self._inode.data))) > 0:
            self._process.node.disk.take_space(growth, self._path)
        self._fill_hole(offset)
        self._inode.write_at(offset, data)
        self._size = max(self._size, end)
        self._inode.modified_ms = self._process.clock.wall_ms()
        self._process.loop.charge(_SECONDS_PER_APPEND + len(data) * _SECONDS_PER_BYTE)
        self._process.trace(Event.APPEND, len(data), zlib.crc32(data))

    def _fill_hole(self, end: int) -> None:
        """Extends the file with zeros if another program has truncated it to less than `end`."""
        if (missing := end - len(self._inode.data)) > 0:
            self._process.node.disk.used += missing
            self._inode.data += bytes(missing)

    def _check(self) -> None:
        self._process.check()
        if self._closed:
            raise ValueError(f"{self._path} is closed")


class SimulatedFileSystem:
    """A process's file system. An operation that blocks in the real runtime delays the next event loop iteration."""

    __slots__ = ("_process", "syncs")

    def __init__(self, process: Process) -> None:
        self._process = process
        self.syncs = SyncMeter(process.clock.monotonic)

    def open(self, path: str, *, create: bool = False) -> SimulatedFile:
        disk = self._disk()
        if create and not disk.names.exists(path):
            inode = disk.new_inode(path, self._process.clock.wall_ms())
            self._changed(path)
        else:
            inode = disk.names.get(path)
        return SimulatedFile(self._process, path, inode)

    def exists(self, path: str) -> bool:
        return self._disk().names.exists(path)

    def list(self, directory: str) -> list[str]:
        return self._disk().names.entries(directory)

    def make_dirs(self, path: str) -> None:
        self._disk().names.make_dirs(path)
        self._changed(path)

    def rename(self, old: str, new: str) -> None:
        disk = self._disk()
        replaced = disk.names.below(new) if normal(old) != normal(new) else []
        disk.names.rename(old, new)
        disk.give_space(sum(len(inode.data) for inode in replaced))
        self._changed(new)

    def remove(self, path: str) -> None:
        disk = self._disk()
        inode = disk.names.get(path)
        disk.names.remove(path)
        disk.give_space(len(inode.data))
        self._changed(path)

    def remove_tree(self, path: str) -> None:
        disk = self._disk()
        removed = disk.names.below(path)
        disk.names.remove_tree(path)
        disk.give_space(sum(len(inode.data) for inode in removed))
        self._changed(path)

    def sync_dir(self, path: str) -> None:
        disk = self._disk()
        self._process.loop.charge(disk.sync_time(0))
        error = disk.sync_error(path)
        if error is not None:
            raise error
        disk.names.sync(path)

    def read_bytes(self, path: str) -> bytes:
        disk = self._disk()
        inode = disk.names.get(path)
        disk.fail_read(path)
        inode.check_readable(path, 0, len(inode.data))
        return bytes(inode.data)

    def write_atomic(self, path: str, data: Buffer) -> None:
        disk = self._disk()
        self._process.loop.charge(disk.sync_time(len(data)))
        error = disk.sync_error(path)
        if error is not None:
            raise error
        disk.take_space(len(data), path)
        old = disk.names.get(path) if disk.names.exists(path) else None
        inode = disk.new_inode(path, self._process.clock.wall_ms())
        inode.replace(bytes(data))
        disk.names.sync(posixpath.dirname(normal(path)))
        disk.give_space(len(old.data) if old is not None else 0)
        self._process.trace(Event.APPEND, len(data), zlib.crc32(data))

    def absolute(self, path: str) -> str:
        return posixpath.join("/", path)

    def has_spare_descriptors(self) -> bool:
        return True

    def free_bytes(self, path: str) -> int:
        disk = self._disk()
        if not disk.names.exists(path):
            raise FileNotFoundError(path)
        return max(0, disk.capacity - disk.used)

    def total_bytes(self, path: str) -> int:
        return self._disk().capacity

    def used_bytes(self, path: str) -> int:
        return self.total_bytes(path) - self.free_bytes(path)

    def modified_ms(self, path: str) -> int:
        return self._disk().names.get(path).modified_ms

    def identity(self, path: str) -> str:
        return str(self._disk().names.get(path).number)

    def lock(self, path: str) -> Callable[[], None]:
        disk = self._disk()
        self.open(path, create=True)
        key = normal(path)
        if key in disk.locks:
            raise BlockingIOError(f"{path} is locked by another process")
        owner = object()
        disk.locks[key] = owner
        self._process.locks.append(key)

        def release() -> None:
            if disk.locks.get(key) is owner:
                del disk.locks[key]

        return release

    def _disk(self) -> SimulatedDisk:
        self._process.check()
        return self._process.node.disk

    def _changed(self, path: str) -> None:
        self._process.trace(Event.NAMES, zlib.crc32(path.encode()), 0)
