"""The protocols of the `Runtime`. Wall time is in milliseconds, and monotonic time in seconds."""

from __future__ import annotations

import asyncio
import errno
import random
import ssl
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Iterator, MutableMapping, Sequence
from typing import Any, Final, Protocol

from sprawl.base.runtime.clock import Clock
from sprawl.base.runtime.resolver import HostResolver
from sprawl.base.runtime.sync_meter import SyncMeter

Buffer = bytes | bytearray | memoryview

LONG_REQUEST_THREADS: Final = 2


class ListeningSocket(Protocol):
    @property
    def port(self) -> int: ...

    def close(self) -> None:
        """Stops accepting connections. Established connections stay open."""

    async def wait_closed(self) -> None: ...


class AcceptedSocket(Protocol):
    """An accepted connection, before the TLS handshake and before a protocol is attached."""

    @property
    def peer(self) -> tuple[str, int]: ...

    async def peek(self, size: int) -> bytes:
        """Waits for one to `size` bytes, and leaves them unread. Raises `OSError`, also at the end of the stream."""

    def skip(self, size: int) -> None:
        """Drops bytes that `peek` has returned. Raises `OSError`."""


ProtocolFactory = Callable[[], asyncio.BaseProtocol]
Preamble = Callable[[AcceptedSocket], Awaitable[ProtocolFactory]]
"""Reads a connection's first bytes, and returns the protocol factory to use for it. `OSError` closes the connection."""


class Datagram(Protocol):
    """A UDP endpoint."""

    @property
    def port(self) -> int: ...

    async def send(self, payload: bytes, host: str, port: int) -> None:
        """Sends a datagram, or silently drops it if it cannot be sent.

        `host` must be an IP address. The payload must not be empty, because asyncio drops empty datagrams. Raises
        `ConnectionError` once closed.
        """

    async def receive(self) -> tuple[bytes, tuple[str, int]]:
        """Returns the next payload, and its sender's host and port. Raises `ConnectionError` once closed."""

    def close(self) -> None: ...


class FilePart(Protocol):
    """A byte range of a file, for zero-copy transfer (`Network.zero_copy_transport`)."""

    def __len__(self) -> int:
        """Returns the number of bytes that are left."""

    def read(self) -> bytes:
        """Returns all remaining bytes. Raises `OSError`."""

    def take(self, size: int) -> bytes | None:
        """Consumes up to `size` bytes, or returns None if `load` must be called first. Raises `OSError`."""

    async def load(self) -> None:
        """Loads the next bytes into the page cache. Raises `OSError`."""


class FileTransport(Protocol):
    """An `asyncio.Transport` whose `writelines` also accepts a `FilePart`."""

    def on_connection_lost(self) -> None:
        """Releases the transport's resources. It must be called when the connection is lost."""


class Network(Protocol):
    @property
    def encrypts(self) -> bool:
        """True if this network implements TLS, which simulated networks do not."""

    def zero_copy_transport(
        self, transport: asyncio.Transport, connection: asyncio.BaseProtocol
    ) -> FileTransport | None:
        """Returns a transport for the same connection that also sends parts of files; None if it cannot."""

    async def listen(
        self,
        factory: Callable[[], asyncio.BaseProtocol],
        host: str,
        port: int,
        *,
        backlog: int = 1024,
        tls: ssl.SSLContext | None = None,
        preamble: Preamble | None = None,
    ) -> ListeningSocket:
        """Serves TCP. An empty host means all addresses of IPv4 and IPv6, and port 0 a free port. Raises `OSError`."""

    async def connect[P: asyncio.BaseProtocol](
        self, factory: Callable[[], P], host: str, port: int, *, tls: ssl.SSLContext | None = None
    ) -> tuple[asyncio.Transport, P]:
        """Connects. Raises `OSError`, or `ConnectionRefusedError` if nothing listens at that address."""

    @property
    def resolver(self) -> HostResolver:
        """Resolves the host names that `connect` is given."""

    async def datagram(self, host: str, port: int) -> Datagram: ...


class File(Protocol):
    """A file with appends and positioned reads. Tasks must not append concurrently."""

    @property
    def path(self) -> str: ...

    @property
    def size(self) -> int:
        """Bytes written so far, synced or not."""

    def append(self, buffers: Sequence[Buffer]) -> int:
        """Appends all buffers to the page cache with one `writev`, and returns the number of bytes written.

        The append is atomic: on `OSError`, including ENOSPC, the file is truncated to its previous size.
        """

    def append_may_block(self) -> bool:
        """Returns True if `append` may block, because the file's last block may have left the page cache."""

    def load_end(self) -> asyncio.Future[object]:
        """Reads the last block into the page cache, off the event loop. The future fails with `OSError`."""

    def write_at(self, offset: int, data: Buffer) -> None:
        """Overwrites bytes, or adds them at the end. `offset` is at most `size`. On `OSError` a part may be written."""

    def read_now(self, offset: int, size: int) -> bytes | bytearray | None:
        """Reads up to `size` bytes, or returns None if that would block on the disk. The result is empty at EOF."""

    def part(self, offset: int, size: int) -> FilePart | None:
        """Returns a range for a `FileTransport`, or None if it exceeds the file or is not in the page cache."""

    async def read(self, offset: int, size: int) -> bytes | bytearray:
        """Reads `size` bytes, or fewer at the end of the file. A page cache miss is served off the event loop."""

    def sync(self) -> Awaitable[None]:
        """Runs fdatasync off the event loop, which makes everything appended before the call durable.

        Raises `OSError`, after which the state of the unsynced bytes is unknown.
        """

    async def rewrite(self, offset: int) -> None:
        """Rewrites the bytes from `offset` onward in place, off the event loop.

        After a failed fsync, their pages may be marked clean without being on disk, so that no later fsync would write
        them. Nothing is durable before the next `sync`. Raises `OSError`.
        """

    def truncate(self, size: int) -> None:
        """Truncates the file.

        Raises `ValueError` if `size` exceeds its size or, like all operations, if it is closed.
        """

    def begin_truncation(self, size: int) -> Callable[[], None]:
        """Truncates the file for its readers, and returns the blocking step that truncates it on the disk.

        Use it where the kernel may have much to free. Call the step once, in a thread, before any other change.
        """

    def close(self) -> None:
        """Closes the file. Reads and syncs in progress still complete normally."""


class FileSystem(Protocol):
    syncs: SyncMeter
    """The latency counters of all `File.sync` calls."""

    def open(self, path: str, *, create: bool = False) -> File:
        """Opens a file for appending and reading. A missing file raises `FileNotFoundError`, unless `create` is set."""

    def exists(self, path: str) -> bool: ...

    def list(self, directory: str) -> list[str]:
        """Returns the sorted names, not paths, of a directory's entries. Raises `FileNotFoundError`."""

    def make_dirs(self, path: str) -> None:
        """Creates a directory and its parents, unless they exist."""

    def rename(self, old: str, new: str) -> None:
        """Renames atomically within one file system, replacing `new`. It is durable after `sync_dir` of the parent."""

    def remove(self, path: str) -> None:
        """Removes a file. On the event loop, its space may become free a moment later. Raises `FileNotFoundError`."""

    def remove_tree(self, path: str) -> None:
        """Removes a directory recursively. It blocks, so use a thread. Raises `FileNotFoundError`."""

    def sync_dir(self, path: str) -> None:
        """Fsyncs a directory, which makes creations, renames and removals in it durable. It blocks, so use a thread.

        File contents need `File.sync`. A file whose directory entry was never synced is lost in a crash.
        """

    def read_bytes(self, path: str) -> bytes:
        """Returns the whole content of a small file."""

    def write_atomic(self, path: str, data: Buffer) -> None:
        """Replaces a small file, so that a crash leaves the old or the new content. It blocks until that is durable."""

    def absolute(self, path: str) -> str:
        """Returns the absolute path."""

    def has_spare_descriptors(self) -> bool:
        """Returns True if at least an eighth of the file descriptor limit is free."""

    def free_bytes(self, path: str) -> int: ...

    def total_bytes(self, path: str) -> int:
        """The size of the volume that `path` is on."""

    def used_bytes(self, path: str) -> int:
        """Returns the used space of the volume as `df` does. Reserved blocks are neither used nor free."""

    def modified_ms(self, path: str) -> int: ...

    def identity(self, path: str) -> str:
        """Returns an ID that distinguishes this file from all others, including copies under the same name.

        It changes when the file is written, renamed or given a new owner.
        """

    def lock(self, path: str) -> Callable[[], None]:
        """Locks `path` exclusively, and returns a function that unlocks it.

        Raises `BlockingIOError` if it is locked.
        """


class KeyValueStore(Protocol):
    """An ordered map of bytes to bytes (RocksDB).

    `kill -9` loses nothing. A power failure may lose a suffix of the writes since the last flush.
    """

    @property
    def is_behind(self) -> bool:
        """True while writes accumulate in memory because the disk is slow. Writers must then throttle themselves."""

    def get(self, key: bytes) -> bytes | None: ...

    def write(self, changes: Sequence[tuple[bytes, bytes | None]]) -> None:
        """Applies puts and deletes (a value of None) as one atomic batch.

        It never waits for an fsync, and raises `OSError` if the write buffers are full.
        """

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yields the pairs with start <= key < end in ascending order. Concurrent writes may or may not be visible."""

    def scan_back(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Like `scan`, but in descending order."""

    def delete_range(self, start: bytes, end: bytes) -> None: ...

    def flush(self) -> None:
        """Makes all earlier writes durable. It blocks, so use it only on cold paths."""

    def close(self) -> None: ...


class SmallState(MutableMapping[str, Any]):
    """JSON values by name, which are durable once set. Operators can read them with any SQLite tool.

    Access blocks, so a running broker uses a `DeferredState`. Raises `OSError` if the file is damaged or the disk
    fails.
    """

    __slots__ = ()

    async def until_stored(self) -> None:
        """Waits until all values are durable, if the implementation defers its writes. Raises `OSError`."""

    @abstractmethod
    def close(self) -> None: ...


class Worker(Protocol):
    """A worker process, which responds to requests. Both requests and responses are bytes."""

    async def ask(self, *message: Buffer) -> bytes:
        """Sends the buffers as one request, and returns the response.

        Requests run in order. Raises `OSError` if the process has exited.
        """

    def check(self) -> None:
        """Checks that the process is running. Raises `OSError` if it has exited."""

    async def stop(self) -> None:
        """Terminates the process immediately, even during a request."""


class Runtime(Protocol):
    @property
    def clock(self) -> Clock: ...

    @property
    def rng(self) -> random.Random:
        """Random numbers for jitter and choices. Never use them for secrets."""

    @property
    def network(self) -> Network: ...

    @property
    def files(self) -> FileSystem: ...

    @property
    def boot_id(self) -> str:
        """The ID of the host's current boot, or an empty string if the system reports none.

        A changed ID means that the host has rebooted, so unsynced writes may be lost. With the same ID, only processes
        have died, and all writes are intact.
        """

    def token_bytes(self, size: int) -> bytes:
        """Returns random bytes, which are cryptographically strong in production and seeded in simulations."""

    def open_kv(self, path: str) -> KeyValueStore:
        """Opens a key-value store.

        Raises `OSError` if it is too damaged to open, in which case the caller removes and rebuilds it.
        """

    def open_state(self, path: str) -> SmallState: ...

    async def in_thread[R](self, work: Callable[[], R]) -> R:
        """Runs blocking or CPU-heavy work off the event loop."""

    async def in_disk_thread[R](self, work: Callable[[], R]) -> R:
        """Runs work that mostly waits for the disk.

        It uses a large separate pool, because a disk serves many syncs with one flush, and a slow disk must not delay
        `in_thread`.
        """

    async def in_long_request_thread[R](self, work: Callable[[], R]) -> R:
        """Runs a step of a long request, on threads that Produce and Fetch never wait for. Only `LongRequestBudget`
        calls this, because it divides the threads among users."""

    async def run_command(self, arguments: Sequence[str], stdin: bytes, timeout: float) -> int:
        """Runs a program without a shell, with `stdin` as its standard input, and returns its exit code.

        Raises `OSError` if it cannot be started, or `TimeoutError` if it had to be killed.
        """

    async def start_worker(self, function: str, memory_bytes: int, resident_bytes: int | None = None) -> Worker:
        """Starts a worker process, for long computations or for libraries that a broker should not load.

        `function` is the `module:name` of a factory that takes no arguments and returns the request handler. The
        process has a low priority, may reserve `memory_bytes`, and exits with this one. On Linux, it is killed if it
        uses more than `resident_bytes` during a request. Raises `OSError`.
        """


_DISK_FULL_ERRNOS: Final = frozenset({errno.ENOSPC, errno.EDQUOT})
_DAMAGE_ERRNOS: Final = frozenset({errno.EIO, errno.EBADMSG, errno.ENOENT, getattr(errno, "EUCLEAN", errno.EIO)})
_ERRNO_BY_MESSAGE: Final = {
    "No space left on device": errno.ENOSPC,
    "disk is full": errno.ENOSPC,
    "Disk quota exceeded": errno.ENOSPC,
    "Too many open files": errno.EMFILE,
    "Corruption": errno.EBADMSG,
    "Input/output error": errno.EIO,
    "No such file or directory": errno.ENOENT,
}


def is_directory(files: FileSystem, path: str) -> bool:
    try:
        files.list(path)
    except NotADirectoryError, FileNotFoundError:
        return False
    return True


def is_full(problem: OSError) -> bool:
    return problem.errno in _DISK_FULL_ERRNOS


def is_damage(problem: Exception) -> bool:
    """Returns True if stored data is corrupt, unreadable or missing, as opposed to a shortage that can pass."""
    return isinstance(problem, OSError) and problem.errno in _DAMAGE_ERRNOS


def is_out_of_files(problem: Exception) -> bool:
    return isinstance(problem, OSError) and problem.errno in (errno.EMFILE, errno.ENFILE)


def as_os_error(action: str, problem: Exception) -> OSError:
    """Converts a library's exception to an `OSError`, and derives the errno from its message."""
    error = OSError(f"{action}: {problem}")
    error.errno = next((number for message, number in _ERRNO_BY_MESSAGE.items() if message in str(problem)), None)
    return error
