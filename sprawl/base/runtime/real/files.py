"""An open file, with vectored appends, reads that do not block the event loop, and asynchronous fsync.

A partial append is truncated away. The file descriptor stays open until the last fsync or threaded read has returned,
so no operation can use a descriptor that `close` has released.
"""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, Final

from sprawl.base.runtime.interface import Buffer
from sprawl.base.runtime.real import libc
from sprawl.base.runtime.real.file_parts import RealFilePart
from sprawl.base.runtime.real.freeing import FileFreer
from sprawl.base.runtime.real.kernel_syncs import KernelSyncs
from sprawl.base.runtime.real.threads import WorkThreads
from sprawl.base.runtime.sync_meter import SyncMeter

_REWRITE_CHUNK: Final = 4 * 1024 * 1024
_MAX_INLINE_READ_BYTES: Final = 4 * 1024 * 1024
"""Reads beyond this size are copied in a thread, even if the page cache has the data."""
_EVICTION_NANOSECONDS: Final = 15 * 10**9
"""The idle time after which a file's last block may have been evicted. Busy logs write more often than this."""
_IOV_MAX: Final = os.sysconf("SC_IOV_MAX") if hasattr(os, "sysconf") else 1024
_ONE_BYTE: Final = bytearray(1)
_NOWAIT_UNSUPPORTED: Final = frozenset({errno.EOPNOTSUPP, errno.ENOTSUP, errno.EINVAL, errno.ENOSYS})


class RealFile:
    __slots__ = (
        "_closed",
        "_fd",
        "_freer",
        "_has_cached_reads",
        "_kernel",
        "_lock",
        "_meter",
        "_needs_rollback",
        "_readers",
        "_references",
        "_size",
        "_syncers",
        "_written_ns",
        "path",
        "truncations",
    )

    def __init__(
        self,
        path: str,
        *,
        create: bool,
        readers: WorkThreads,
        syncers: WorkThreads,
        kernel: KernelSyncs,
        meter: SyncMeter,
        freer: FileFreer,
    ) -> None:
        self._closed = True  # until it is open, also for __del__
        self._lock = threading.Lock()  # guards _closed and _references, because threads also call release()
        self._references = 0

        self.path = path
        self._readers = readers
        self._syncers = syncers
        self._kernel = kernel
        self._meter = meter
        self._freer = freer
        self._has_cached_reads = libc.HAS_CACHED_READS
        self._needs_rollback = False  # an append failed, and its bytes could not be truncated yet
        self.truncations = 0

        self._fd = os.open(path, os.O_RDWR | os.O_CLOEXEC | (os.O_CREAT if create else 0), 0o644)
        self._closed = False
        self._size = os.fstat(self._fd).st_size
        self._written_ns = time.time_ns()
        """The time just after this process last wrote. A later modification time means that another process wrote."""

    @property
    def size(self) -> int:
        return self._size

    def append(self, buffers: Sequence[Buffer]) -> int:
        if self._closed:
            self._check_open()
        if self._needs_rollback:
            os.ftruncate(self._fd, self._size)
            self._needs_rollback = False

        total = sum(map(len, buffers))
        try:
            if len(buffers) > _IOV_MAX or os.pwritev(self._fd, buffers, self._size) != total:
                self._write_all(buffers)
        except OSError:
            self._roll_back()
            raise

        self._written_ns = time.time_ns()
        self._size += total
        return total

    def append_may_block(self) -> bool:
        """Estimates from the time since the last write whether the last block has left the page cache.

        It does not probe, because even a read with RWF_NOWAIT can block while ext4 loads the file's extent tree.
        """
        return not self._closed and self._size > 0 and time.time_ns() - self._written_ns > _EVICTION_NANOSECONDS

    def load_end(self) -> asyncio.Future[object]:
        self._check_open()
        last = self._size - 1
        return self._in_thread(self._readers, lambda: _read_all(self._fd, last, 1))

    def write_at(self, offset: int, data: Buffer) -> None:
        self._check_open()
        while data:
            written = os.pwrite(self._fd, data, offset)
            if written == 0:
                raise OSError(errno.EIO, "the file accepts no more bytes", self.path)
            data = data[written:]
            offset += written
            self._size = max(self._size, offset)
        self._written_ns = time.time_ns()

    def read_now(self, offset: int, size: int) -> bytes | bytearray | None:
        self._check_open()
        size = min(size, self._size - offset)
        if size <= 0:
            return b""
        if not self._has_cached_reads:
            return None

        buffer = bytearray(size)
        try:
            bytes_read = libc.read_cached(self._fd, buffer, offset)
        except BlockingIOError:
            return None
        except OSError as error:
            if error.errno not in _NOWAIT_UNSUPPORTED:
                raise
            self._has_cached_reads = False  # not on this file system
            return None
        return buffer if bytes_read == size else None

    def part(self, offset: int, size: int) -> RealFilePart | None:
        self._check_open()
        if not self._has_cached_reads or not hasattr(os, "sendfile"):
            return None
        if not (0 < size <= self._size - offset and self.is_cached(offset) and self.is_cached(offset + size - 1)):
            return None
        if os.fstat(self._fd).st_mtime_ns > self._written_ns:
            return None  # another process wrote to the file, so its bytes must be verified
        return RealFilePart(self, offset, size)

    async def read(self, offset: int, size: int) -> bytes | bytearray:
        self._check_open()
        size = min(size, self._size - offset)
        cached = self.read_now(offset, size) if size <= _MAX_INLINE_READ_BYTES else None
        if cached is not None:
            return cached
        return await self._in_thread(self._readers, lambda: _read_all(self._fd, offset, size))

    def sync(self) -> asyncio.Future[None]:
        self._check_open()
        return self._meter.timed(self._kernel.start(self._fd) or self._in_thread(self._syncers, self._sync_data))

    def _sync_data(self) -> None:
        sync_data(self._fd)

    async def rewrite(self, offset: int) -> None:
        self._check_open()
        end = self._size
        await self._in_thread(self._syncers, lambda: _rewrite(self._fd, offset, end))

    def truncate(self, size: int) -> None:
        self._check_truncation(size)
        self._truncate_on_disk(size)
        self.truncations += 1
        self._size = size

    def begin_truncation(self, size: int) -> Callable[[], None]:
        self._check_truncation(size)
        self.truncations += 1
        self._size = size
        return partial(self._truncate_on_disk, size)

    def _check_truncation(self, size: int) -> None:
        self._check_open()
        if size > self._size:
            raise ValueError(f"{self.path} has {self._size} bytes, and cannot be truncated to {size}")

    def _truncate_on_disk(self, size: int) -> None:
        with self._lock:
            self._check_open()
            self._references += 1
        try:
            os.ftruncate(self._fd, size)
        finally:
            self.release()
        self._written_ns = time.time_ns()
        self._needs_rollback = False

    def close(self) -> None:
        with self._lock:
            if self._closed:
                return
            self._closed = True
            if self._references:
                return
        self._freer.close(self._fd)

    def __del__(self) -> None:
        self.close()

    # File ranges and threaded operations hold a reference, which keeps the descriptor open.

    def hold(self) -> None:
        with self._lock:
            self._references += 1

    def release(self) -> None:
        with self._lock:
            self._references -= 1
            if self._references or not self._closed:
                return
        self._freer.close(self._fd)

    def is_cached(self, offset: int) -> bool:
        """Returns True if the page cache has the byte at `offset`."""
        assert self._has_cached_reads, "the file system can say so"
        try:
            return libc.read_cached(self._fd, _ONE_BYTE, offset) == 1
        except OSError:
            return False

    def send_held(self, socket_fd: int, offset: int, size: int) -> int:
        return os.sendfile(socket_fd, self._fd, offset, size)

    def read_held(self, offset: int, size: int) -> bytes:
        return _read_all(self._fd, offset, size)

    async def load_held(self, offset: int, size: int) -> None:
        await self._in_thread(self._readers, lambda: _read_all(self._fd, offset, size))

    def _check_open(self) -> None:
        if self._closed:
            raise ValueError(f"{self.path} is closed")

    def _write_all(self, buffers: Sequence[Buffer]) -> None:
        """Writes the buffers from the start in several calls, after a short write or if they exceed `_IOV_MAX`."""
        position = self._size
        views = [memoryview(buffer).cast("B") for buffer in buffers if len(buffer)]
        index = 0
        while index < len(views):
            written = os.pwritev(self._fd, list(islice(views, index, index + _IOV_MAX)), position)
            if written == 0:
                raise OSError(errno.EIO, "the file accepts no more bytes", self.path)

            position += written
            while written:
                length = len(views[index])
                if written < length:
                    views[index] = views[index][written:]
                    break
                written -= length
                index += 1

    def _roll_back(self) -> None:
        try:
            os.ftruncate(self._fd, self._size)
        except OSError:
            self._needs_rollback = True  # tried again before the next append

    def _in_thread[R](self, threads: WorkThreads, work: Callable[[], R]) -> asyncio.Future[R]:
        self.hold()
        try:
            return threads.run(work, self.release)
        except RuntimeError:
            self.release()
            raise


def read_part(path: str, offset: int, size: int) -> bytes:
    """Reads a file of another process. Raises `OSError`."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return _read_all(fd, offset, size)
    finally:
        os.close(fd)


def _read_all(fd: int, offset: int, size: int) -> bytes:
    data = os.pread(fd, size, offset)
    while len(data) < size and (more := os.pread(fd, size - len(data), offset + len(data))):
        data += more
    return data


def _rewrite(fd: int, offset: int, end: int) -> None:
    while offset < end:
        data = _read_all(fd, offset, min(_REWRITE_CHUNK, end - offset))
        if not data:
            return
        index = 0
        while index < len(data):
            index += os.pwrite(fd, memoryview(data)[index:], offset + index)
        offset += len(data)


_FULLFSYNC_UNSUPPORTED: Final = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL})


def durable_sync_functions(system: Any, control: Any) -> tuple[Callable[[int], object], Callable[[int], object]]:
    """Returns the platform's most durable equivalents of fdatasync and fsync.

    On macOS, only F_FULLFSYNC reaches stable storage, but some file systems, such as network shares, lack it. Platforms
    without fdatasync use fsync, which does more.

    `system` and `control` are the modules `os` and `fcntl`.
    """
    command = getattr(control, "F_FULLFSYNC", None)
    if command is not None:

        def full(fd: int) -> object:
            try:
                return control.fcntl(fd, command)
            except OSError as error:
                if error.errno not in _FULLFSYNC_UNSUPPORTED:
                    raise  # a second sync could report success for data that the first one has lost
                return system.fsync(fd)

        return full, full
    return getattr(system, "fdatasync", system.fsync), system.fsync


sync_data, sync_file = durable_sync_functions(os, fcntl)


@contextmanager
def readable_path(content: bytes) -> Iterator[str]:
    """Exposes in-memory bytes as a path, for libraries that only read files, so that secrets do not reach a disk.

    The path exists only within the block. Systems without memfd get a temporary file that only its owner can read.
    """
    if libc.HAS_MEMORY_FILES:
        descriptor = libc.create_memory_file()
        path = f"/proc/self/fd/{descriptor}"
    else:
        descriptor, path = tempfile.mkstemp(prefix="sprawl-")

    try:
        with open(descriptor, "wb", closefd=False) as file:
            file.write(content)
        yield path
    finally:
        os.close(descriptor)
        if not path.startswith("/proc/"):
            Path(path).unlink()
