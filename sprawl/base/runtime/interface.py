"""The protocols of the `Runtime`. Wall time is in milliseconds, and monotonic time in seconds."""

from __future__ import annotations

import asyncio
import errno
import random
import ssl
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Iterator, MutableMapping, Sequence
from typing import Any, Final, Protocol, TypeVar

from sprawl.base.runtime.clock import Clock
from sprawl.base.runtime.sync_meter import SyncMeter

Buffer = bytes | bytearray | memoryview
P = TypeVar("P", bound=asyncio.BaseProtocol)
R = TypeVar("R")

LONG_REQUEST_THREADS: Final = 2


class ListeningSocket(Protocol):
    @property
    def port(self) -> int: ...

    def close(self) -> None:
        """Stop accepting; open connections stay."""

    async def wait_closed(self) -> None: ...


class AcceptedSocket(Protocol):
    """A connection before TLS, and before it has a protocol."""

    @property
    def peer(self) -> tuple[str, int]: ...

    async def peek(self, size: int) -> bytes:
        """Waits for one to `size` bytes, and leaves them unread. Raises `OSError`, also at the end of the stream."""

    def skip(self, size: int) -> None:
        """Drops bytes that `peek` has returned. Raises `OSError`."""


ProtocolFactory = Callable[[], asyncio.BaseProtocol]
Preamble = Callable[[AcceptedSocket], Awaitable[ProtocolFactory]]
"""Reads the first bytes of a connection, and returns its factory in place of the listener's. `OSError` closes it."""


class Datagram(Protocol):
    """An UDP endpoint."""

    @property
    def port(self) -> int: ...

    async def send(self, payload: bytes, host: str, port: int) -> None:
        """Best effort: datagrams that cannot be sent are lost without an error. Not for empty payloads: asyncio drops
        those.

        `host` is an address. Raises `ConnectionError` once closed.
        """

    async def receive(self) -> tuple[bytes, tuple[str, int]]:
        """Payload and (host, port) of the sender. Raises `ConnectionError` once closed."""

    def close(self) -> None: ...


class FilePart(Protocol):
    """Bytes of a file, for a transport that sends them without reading them (`Network.with_files`)."""

    def __len__(self) -> int:
        """Returns the number of bytes that are left."""

    def read(self) -> bytes:
        """Raises `OSError`."""

    def take(self, size: int) -> bytes | None:
        """Returns the next bytes, at most `size`, and forgets them; None if they must be loaded first. Raises
        `OSError`."""

    async def load(self) -> None:
        """Lets the system read the next bytes. Raises `OSError`."""


class FileTransport(Protocol):
    """An `asyncio.Transport` whose `writelines` takes parts of files, too."""

    def lost(self) -> None:
        """Must be called when the connection has ended."""


class Network(Protocol):
    @property
    def encrypts(self) -> bool:
        """True if TLS is carried out. Simulated networks do not."""

    def with_files(self, transport: asyncio.Transport, connection: asyncio.BaseProtocol) -> FileTransport | None:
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

    async def connect(
        self, factory: Callable[[], P], host: str, port: int, *, tls: ssl.SSLContext | None = None
    ) -> tuple[asyncio.Transport, P]:
        """Connects. Raises `OSError` if nothing listens at that address."""

    async def addresses(self, host: str) -> frozenset[str]:
        """Returns the IP addresses of a host name. Raises `OSError` if it has none."""

    async def datagram(self, host: str, port: int) -> Datagram: ...


class File(Protocol):
    """A file with appends and positioned reads. Not for concurrent appends from several tasks at one await."""

    @property
    def path(self) -> str: ...

    @property
    def size(self) -> int:
        """Bytes written so far, synced or not."""

    def append(self, buffers: Sequence[Buffer]) -> int:
        """Write all buffers at the end (one `writev`), into the page cache; return the bytes written.

        All or nothing: on `OSError` (ENOSPC among them) the file is cut back to its former size.
        """

    def is_end_cold(self) -> bool:
        """Returns True if `append` may block, to read the partly filled last block back into the page cache."""

    def load_end(self) -> asyncio.Future[object]:
        """Reads the last block into the page cache, off the event loop. The future fails with `OSError`."""

    def write_at(self, offset: int, data: Buffer) -> None:
        """Overwrites bytes, or adds them at the end. `offset` is at most `size`. On `OSError` a part may be written."""

    def read_now(self, offset: int, size: int) -> bytes | bytearray | None:
        """Up to `size` bytes if they can be had without blocking on the disk, else None. Empty at end of file."""

    def part(self, offset: int, size: int) -> FilePart | None:
        """Bytes that exist and can be had without blocking on the disk, for a `FileTransport`; None otherwise."""

    async def read(self, offset: int, size: int) -> bytes | bytearray:
        """Up to `size` bytes, off the event loop if the disk must be asked; short only at end of file."""

    def sync(self) -> Awaitable[None]:
        """fdatasync, off the event loop: everything appended before the call is on stable storage after it.

        Raises `OSError`; after that nothing about the file's unsynced part may be believed.
        """

    async def rewrite(self, offset: int) -> None:
        """Write the bytes from `offset` on once more, in place, off the event loop.

        After a sync that failed they may be in the page cache only, and clean there, so that no later sync would write
        them. Nothing is durable before the next `sync`. Raises `OSError`.
        """

    def truncate(self, size: int) -> None:
        """Cut the end off. `size` beyond the present size is a `ValueError`, as is anything done to a closed file."""

    def close(self) -> None:
        """Reads and syncs under way still end well."""


class FileSystem(Protocol):
    syncs: SyncMeter
    """Times each `File.sync`."""

    def open(self, path: str, *, create: bool = False) -> File:
        """Open for appending and reading. Raises `FileNotFoundError` unless `create`."""

    def exists(self, path: str) -> bool: ...

    def list(self, directory: str) -> list[str]:
        """Names (not paths) in `directory`, sorted. Raises `FileNotFoundError`."""

    def make_dirs(self, path: str) -> None:
        """Creates a directory with all parents. An existing one is no error."""

    def rename(self, old: str, new: str) -> None:
        """Atomic within one file system; replaces `new`. Durable once `sync_dir` of the parent has returned."""

    def remove(self, path: str) -> None:
        """A file. Raises `FileNotFoundError`."""

    def remove_tree(self, path: str) -> None:
        """A directory with all that is in it. Raises `FileNotFoundError`."""

    def sync_dir(self, path: str) -> None:
        """Make creations, renames and removals in `path` durable (fsync of the directory). Blocks: use a thread.

        A file's own bytes are `File.sync`'s business; a file whose name was never made durable is gone after a crash.
        """

    def read_bytes(self, path: str) -> bytes:
        """A small file, whole."""

    def write_atomic(self, path: str, data: Buffer) -> None:
        """Replace a small file so that a crash leaves the old or the new content, durable on return. Blocks."""

    def absolute(self, path: str) -> str:
        """The path from the root on."""

    def may_open_many(self) -> bool:
        """Returns False if less than an eighth of the allowed open files is left."""

    def free_bytes(self, path: str) -> int: ...

    def total_bytes(self, path: str) -> int:
        """The size of the volume that `path` is on."""

    def used_bytes(self, path: str) -> int:
        """Returns the used space of the volume as `df` does. Reserved blocks are neither used nor free."""

    def modified_ms(self, path: str) -> int: ...

    def identity(self, path: str) -> str:
        """Tells this very file from all others, and from its copies under the same name. Changes when the file is
        written to, renamed, or gets another owner."""

    def lock(self, path: str) -> Callable[[], None]:
        """Take an exclusive lock on `path`; return what releases it. Raises `BlockingIOError` if it is held."""


class KeyValueStore(Protocol):
    """An ordered map of bytes to bytes (RocksDB). `kill -9` takes nothing from it. A power failure may take writes
    since the last flush, always from the end."""

    @property
    def is_behind(self) -> bool:
        """True while writes pile up in memory, because the disk is slow. Writers must then write little."""

    def get(self, key: bytes) -> bytes | None: ...

    def write(self, changes: Sequence[tuple[bytes, bytes | None]]) -> None:
        """Apply puts and deletes (None) as one batch, atomically. Never waits for a sync: raises `OSError` if the
        memory for unflushed writes is full."""

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with start <= key < end, ascending. Not a snapshot: writes during the scan may be seen or not."""

    def scan_back(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The same pairs, descending."""

    def delete_range(self, start: bytes, end: bytes) -> None: ...

    def flush(self) -> None:
        """Everything written so far survives a power failure once this has returned. Blocks; cold path only."""

    def close(self) -> None: ...


class SmallState(MutableMapping[str, Any]):
    """JSON values by name, durable when set (SQLite). For what an operator may want to read with any SQLite tool.

    Blocks, so a serving node uses a `DeferredState`. Raises `OSError` if the file is damaged or the disk fails.
    """

    __slots__ = ()

    async def until_stored(self) -> None:
        """Waits until all values are durable, for a state that stores them later. Raises `OSError`."""

    @abstractmethod
    def close(self) -> None: ...


class Worker(Protocol):
    """A function from bytes to bytes in a process of its own."""

    async def ask(self, *message: Buffer) -> bytes:
        """Asks a question, after those before it. `message`: its parts. Raises `OSError` once the process is gone."""

    def check(self) -> None:
        """Raises `OSError` if the process is gone."""

    async def stop(self) -> None:
        """Ends the process at once, also in the middle of its work."""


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
        """Id of the machine's present run. A changed id means that the machine was down, and that unsynced writes
        may be lost. With the same id only processes died, and every write is still there. Empty if the system
        reports none."""

    def token_bytes(self, size: int) -> bytes:
        """Cryptographically strong under the real runtime; seeded under simulation."""

    def open_kv(self, path: str) -> KeyValueStore:
        """Raises `OSError` if the store is damaged beyond opening; the caller removes and rebuilds it."""

    def open_state(self, path: str) -> SmallState: ...

    async def in_thread(self, work: Callable[[], R]) -> R:
        """Run blocking or CPU-heavy work off the event loop."""

    async def in_disk_thread(self, work: Callable[[], R]) -> R:
        """Runs work that mostly waits for the disk. It has many threads of its own, because a disk serves many syncs
        with one flush, and a slow one must not hold up `in_thread`."""

    async def in_long_request_thread(self, work: Callable[[], R]) -> R:
        """Runs a step of a long request, on threads that Produce and Fetch never wait for. Only `LongRequestBudget`
        calls this, because it divides the threads among users."""

    async def run_command(self, arguments: Sequence[str], given: bytes, timeout: float) -> int:
        """A program, without a shell; `given` is its standard input. Its exit code. Raises
        `OSError` if it cannot be started, `TimeoutError` if it had to be killed."""

    async def start_worker(self, function: str, memory_bytes: int, resident_bytes: int | None = None) -> Worker:
        """`function`: `module:name` of what, called without arguments, gives the function.

        For work that takes long, or libraries that a node should not have to load. The process has a low priority,
        may reserve `memory_bytes`, and ends with this one. On Linux, it is killed if it uses more than `resident_bytes`
        for an answer. Raises `OSError`.
        """


_FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT})
_IN_WORDS: Final = {
    "No space left on device": errno.ENOSPC,
    "disk is full": errno.ENOSPC,
    "Disk quota exceeded": errno.ENOSPC,
    "Too many open files": errno.EMFILE,
}


def is_directory(files: FileSystem, path: str) -> bool:
    try:
        files.list(path)
    except (NotADirectoryError, FileNotFoundError):
        return False
    return True


def is_full(problem: OSError) -> bool:
    return problem.errno in _FULL


def is_out_of_files(problem: Exception) -> bool:
    return isinstance(problem, OSError) and problem.errno in (errno.EMFILE, errno.ENFILE)


def as_os_error(doing: str, problem: Exception) -> OSError:
    """Converts an error of a library that reports the system's error only as text."""
    error = OSError(f"{doing}: {problem}")
    error.errno = next((number for words, number in _IN_WORDS.items() if words in str(problem)), None)
    return error
