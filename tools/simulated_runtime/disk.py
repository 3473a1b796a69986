"""The disk of a simulated host, which outlives its processes.

Faults are attributes that a test may change at any time. Synced data is lost only through such a fault.
"""

from __future__ import annotations

import errno
import os
import posixpath
import random
from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass, field
from enum import Enum
from errno import EEXIST, EISDIR, ENOENT, ENOTDIR, ENOTEMPTY
from functools import lru_cache
from os import strerror
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from tools.simulated_runtime.keyvalue import StoreContents

SECTOR: Final = 512
_MAX_TORN_SECTORS: Final = 8


class Inode:
    """A file's contents in the page cache, and the part of them that survives a power failure.

    After `lose_power`, synced bytes remain, whereas unsynced ones are kept, truncated or garbled at random. Only a
    failed fsync (`mark_sync_failed`) or injected damage (`flip`) loses synced bytes.

    `data[:stable]` is on the disk. After an unsynced truncation, the disk may still have `_truncated_tail` instead of
    `data[stable:]`. Each sector with an unsynced overwrite has its old or its new contents.
    """

    __slots__ = (
        "_lost_ranges",
        "_overwritten",
        "_stable",
        "_truncated_tail",
        "damaged",
        "data",
        "modified_ms",
        "number",
        "overwrites",
        "state",
        "store",
        "submitted",
        "unreadable",
    )

    def __init__(self, number: int) -> None:
        self.number = number
        self.data = bytearray()
        self.modified_ms = 0
        self.damaged = False
        self.store: StoreContents | None = None  # a key-value store that lives here instead of bytes
        self.state: dict[str, str] | None = None  # or small state
        self._stable = 0
        self._truncated_tail = b""
        self._lost_ranges: list[tuple[int, int]] = []
        self._overwritten: dict[int, tuple[int, bytes]] = {}
        """Position and former bytes of each overwrite that is not synced, by its number."""
        self.overwrites = 0
        self.submitted = 0
        """The file's size at the start of its latest fsync, so that overlapping fsyncs transfer each byte once."""
        self.unreadable: list[tuple[int, int]] = []
        """The byte ranges whose reads fail with EIO."""

    @property
    def stable(self) -> int:
        return self._stable

    @property
    def intact(self) -> int:
        """Returns the length of the durable prefix, which ends at the first byte that a failed fsync has lost."""
        return min([self._stable, *(start for start, _ in self._lost_ranges)])

    def synced_data(self) -> bytes:
        """Returns the bytes that are certain to survive a power failure, without unsynced overwrites."""
        data = bytearray(self.data)
        for offset, old in reversed(self._overwritten.values()):
            data[offset : offset + len(old)] = old
        return bytes(data[: self._stable])

    def truncate(self, size: int) -> None:
        if size < self._stable:
            self._truncated_tail = bytes(self.data[size : self._stable]) + self._truncated_tail
            self._stable = size
        del self.data[size:]
        self.submitted = min(self.submitted, size)
        self._lost_ranges = [(start, min(end, size)) for start, end in self._lost_ranges if start < size]
        self.unreadable = [(start, min(end, size)) for start, end in self.unreadable if start < size]

    def cut(self, size: int) -> None:
        """Truncates the file durably, as another program would."""
        self.truncate(size)
        self._truncated_tail = b""
        self._overwritten = {
            number: (offset, old[: size - offset])
            for number, (offset, old) in self._overwritten.items()
            if offset < size
        }

    def check_readable(self, path: str, offset: int, size: int) -> None:
        for start, end in self.unreadable:
            if offset < end and start < offset + size:
                raise OSError(errno.EIO, strerror(errno.EIO), path)

    def rewrite(self, offset: int) -> None:
        """Marks the bytes from `offset` as dirty, so that the next fsync also writes those that a failed one lost."""
        lost_starts = [max(start, offset) for start, end in self._lost_ranges if end > offset]
        self._lost_ranges = [(start, min(end, offset)) for start, end in self._lost_ranges if start < offset]
        if lost_starts and not self._truncated_tail:
            self._stable = min(self._stable, *lost_starts)

    def write_at(self, offset: int, data: bytes) -> None:
        end = offset + len(data)
        if offset < len(self.data):
            self.overwrites += 1
            self._overwritten[self.overwrites] = (offset, bytes(self.data[offset:end]))
        self.data[offset:end] = data
        self._lost_ranges = _without(self._lost_ranges, offset, end)
        if self.unreadable:
            self.unreadable = _without(self.unreadable, offset, end)

    def synced(self, size: int, overwrites: int = 0) -> None:
        """Records the success of an fsync, given the file's size and number of overwrites at its start."""
        self._overwritten = {number: old for number, old in self._overwritten.items() if number > overwrites}
        self._stable = max(self._stable, min(size, len(self.data)))
        self._truncated_tail = b""

    def mark_sync_failed(self, size: int) -> None:
        """Records a failed fsync. The kernel marks the pages as clean, so no later fsync writes them."""
        if size > self._stable:
            self._lost_ranges.append((self._stable, size))

    def replace(self, data: bytes) -> None:
        """Replaces the contents durably."""
        self.data[:] = data
        self._stable = len(data)
        self._truncated_tail = b""
        self._lost_ranges.clear()
        self._overwritten.clear()
        self.unreadable.clear()

    def flip(self, offset: int, mask: int) -> None:
        self.data[offset] ^= mask

    def lose_power(self, rng: random.Random, tearing: float) -> None:
        if self._overwritten:
            self._undo_overwrites(rng)
        unsynced = len(self.data) - self._stable
        if self._truncated_tail and rng.random() < 0.5:
            self.data[self._stable :] = self._truncated_tail
        elif unsynced:
            chance = rng.random()
            kept = 0 if chance < 0.3 else unsynced if chance < 0.5 else rng.randrange(unsynced + 1)
            del self.data[self._stable + kept :]
            if kept and rng.random() < tearing:
                self._tear(rng)
        for start, end in self._lost_ranges:
            self._garble(start, min(end, len(self.data)), rng)
        self._lost_ranges.clear()
        self._stable = len(self.data)
        self._truncated_tail = b""
        self.unreadable = [(start, min(end, self._stable)) for start, end in self.unreadable if start < self._stable]

    def _undo_overwrites(self, rng: random.Random) -> None:
        """Reverts a random number of the latest unsynced writes in each sector."""
        share = rng.choice((0.0, 0.1, 0.5, 1.0))
        kept: set[int] = set()
        for offset, old in reversed(self._overwritten.values()):
            end = min(offset + len(old), len(self.data))
            for sector in range(offset // SECTOR, (end + SECTOR - 1) // SECTOR):
                if sector in kept or rng.random() >= share:
                    kept.add(sector)
                    continue
                low, high = max(offset, sector * SECTOR), min(end, (sector + 1) * SECTOR)
                self.data[low:high] = old[low - offset : max(high - offset, 0)]
        self._overwritten.clear()

    def _tear(self, rng: random.Random) -> None:
        """Garbles some unsynced sectors, because sectors reach the disk in any order."""
        first, last = self._stable // SECTOR, (len(self.data) - 1) // SECTOR
        for _ in range(rng.randrange(1, _MAX_TORN_SECTORS + 1)):
            sector = rng.randrange(first, last + 1)
            start = max(sector * SECTOR, self._stable)
            self._garble(start, min((sector + 1) * SECTOR, len(self.data)), rng)

    def _garble(self, start: int, end: int, rng: random.Random) -> None:
        if end > start:
            size = end - start
            self.data[start:end] = bytes(size) if rng.random() < 0.5 else rng.randbytes(size)


def _without(ranges: list[tuple[int, int]], start: int, end: int) -> list[tuple[int, int]]:
    parts = [part for low, high in ranges for part in ((low, min(high, start)), (max(low, end), high))]
    return [(low, high) for low, high in parts if low < high]


_SECONDS_PER_BYTE: Final = 1e-9


class SimulatedDisk:
    def __init__(self, rng: random.Random) -> None:
        self.capacity = 1 << 40
        self.used = 0
        self.quota_shortfall = 0
        """Bytes by which each write that extends a file exceeds the quota; 0 leaves that to `quota_block`."""
        self.quota_block: int | None = None
        """If set, a quota keeps each file within its last block of this size. The free space does not show that."""
        self.sync_seconds = (0.0003, 0.004)
        self.read_seconds = (0.00005, 0.001)
        self.slowness = 1.0
        """A factor on all latencies."""
        self.bytes_per_second: float | None = None
        """If set, the fsyncs and cold reads of files share one queue with this throughput, as on a network volume."""
        self._queue_ends_at = 0.0
        self.limp: Callable[[], float] = lambda: 0.0
        """Returns the extra latency of an fsync that starts now."""
        self.thread_sync_delays: list[float] | None = None
        """Collects the extra fsync latencies while a thread runs, because they must not block the event loop."""
        self.evicted: set[str] = set()
        """Files whose last block is not in the page cache, so that an append blocks the event loop for a read."""
        self.cold_prefix = ""
        """Files whose path has another prefix are always in the page cache."""
        self.cold_reads = 0.05
        """The fraction of reads that miss the page cache."""
        self.tearing = 0.5
        """The probability that a power failure garbles some of the unsynced sectors that it keeps."""
        self.failing_syncs = 0
        """The number of upcoming fsyncs that fail with EIO, and lose their data."""
        self.failing_suffix = ""
        """Restricts `failing_syncs` to paths with this suffix."""
        self.failing_reads = 0
        self.failing_appends = 0
        self.names = Names()
        self.locks: dict[str, object] = {}
        self._rng = rng
        self._inodes = 0

    def corrupt(self, path: str, offset: int, mask: int = 0x01) -> None:
        """Flips bits of one byte in a file, or damages a key-value store or state file so that it cannot be opened."""
        files = self.names.below(path)
        for inode in files:
            if inode.store is not None or inode.state is not None:
                inode.damaged = True
        if len(files) == 1 and files[0].store is None and files[0].state is None:
            files[0].flip(offset, mask)

    def make_unreadable(self, path: str, offset: int) -> None:
        """Makes reads of the sector at `offset` fail with EIO, until its bytes are overwritten or truncated."""
        inode = self.names.get(path)
        assert 0 <= offset < len(inode.data), f"{path} has no byte {offset}"
        start = offset - offset % SECTOR
        inode.unreadable.append((start, min(start + SECTOR, len(inode.data))))

    def fail_store_reads(self, path: str) -> None:
        """Makes all reads of a key-value store fail with EBADMSG, until it is deleted. It still opens and writes."""
        store = self.names.get(f"{path}/CURRENT").store
        assert store is not None, f"{path} is not a key-value store"
        store.fails_reads = True

    def truncate(self, path: str, size: int) -> None:
        """Truncates a file durably. Open files keep their `size`, so reads are short and appends leave a hole."""
        inode = self.names.get(path)
        assert 0 <= size <= len(inode.data), f"{path} is shorter than {size} bytes"
        self.give_space(len(inode.data) - size)
        inode.cut(size)

    def delete(self, path: str) -> None:
        """Deletes a file or a folder durably. Open files and stores remain usable, as on Linux."""
        self.give_space(sum(len(inode.data) for inode in self.names.below(path)))
        if self.names.is_directory(path):
            self.names.remove_tree(path)
        else:
            self.names.remove(path)
        self.names.sync_entry(path)

    def wipe(self) -> None:
        """Replaces the disk with an empty one."""
        self.names = Names()
        self.used = 0

    def copy(self) -> SimulatedDisk:
        """Returns a disk in the same state, unsynced data included. Both draw from the same random numbers."""
        return deepcopy(self, {id(self._rng): self._rng})

    def heal(self) -> None:
        self.slowness = 1.0
        self.quota_block = None
        self.quota_shortfall = 0
        self.failing_syncs = self.failing_reads = self.failing_appends = 0

    def lose_power(self) -> None:
        self.names.lose_power(self._rng)
        self.locks.clear()
        for inode in self.names.inodes():
            inode.lose_power(self._rng, self.tearing)
        self.used = sum(len(inode.data) for inode in self.names.inodes())

    def sync_time(self, size: int) -> float:
        minimum, maximum = self.sync_seconds
        limp = self.limp()
        if self.thread_sync_delays is not None:
            self.thread_sync_delays.append(limp)
            limp = 0.0
        return limp + self.slowness * (minimum + self._rng.random() * (maximum - minimum) + size * _SECONDS_PER_BYTE)

    def read_time(self, size: int) -> float:
        minimum, maximum = self.read_seconds
        return self.slowness * (minimum + self._rng.random() * (maximum - minimum) + size * _SECONDS_PER_BYTE)

    def enqueue(self, size: int, now: float) -> float:
        """Queues a transfer, and returns the seconds until it completes. Returns 0 if the throughput is unlimited."""
        if self.bytes_per_second is None:
            return 0.0

        self._queue_ends_at = max(self._queue_ends_at, now) + size / self.bytes_per_second
        return self._queue_ends_at - now

    def is_cold(self, path: str) -> bool:
        return self._rng.random() < self.cold_reads and path.startswith(self.cold_prefix)

    def take_space(self, size: int, path: str) -> None:
        if self.used + size > self.capacity:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), path)
        self.used += size

    def within_quota(self, inode: Inode, end: int) -> int:
        """Returns the offset up to which the quota allows a write that would end at `end`."""
        if self.quota_shortfall:
            return min(end, max(len(inode.data), end - self.quota_shortfall))
        return end if self.quota_block is None else min(end, -(-len(inode.data) // self.quota_block) * self.quota_block)

    def give_space(self, size: int) -> None:
        self.used = max(0, self.used - size)

    def fail_append(self, path: str) -> None:
        if self.failing_appends:
            self.failing_appends -= 1
            raise OSError(errno.EIO, os.strerror(errno.EIO), path)

    def fail_read(self, path: str) -> None:
        if self.failing_reads:
            self.failing_reads -= 1
            raise OSError(errno.EIO, os.strerror(errno.EIO), path)

    def sync_error(self, path: str) -> OSError | None:
        if self.failing_syncs and path.endswith(self.failing_suffix):
            self.failing_syncs -= 1
            return OSError(errno.EIO, os.strerror(errno.EIO), path)
        return None

    def new_inode(self, path: str, modified_ms: int) -> Inode:
        self._inodes += 1
        inode = Inode(self._inodes)
        inode.modified_ms = modified_ms
        self.names.create(path, inode)
        return inode


Tree = dict[str, Inode | None]
"""Inodes by absolute path; None is a directory."""


@lru_cache(1 << 14)
def normal(path: str) -> str:
    """Returns the canonical absolute path. A relative path starts at the root."""
    return posixpath.normpath("/" + path).replace("//", "/")


class _NameChange(Enum):
    PUT = "put"
    DROP = "drop"
    MOVE = "move"


@dataclass(slots=True)
class _Change:
    kind: _NameChange
    path: str
    inode: Inode | None = None
    target: str = ""
    directories: tuple[str, str] = field(init=False)
    """The source and target directories, an fsync of either of which makes the change durable."""

    def __post_init__(self) -> None:
        self._update_directories()

    def _update_directories(self) -> None:
        self.directories = posixpath.dirname(self.path), posixpath.dirname(self.target)

    def apply(self, tree: Tree) -> None:
        if self.kind is _NameChange.PUT:
            tree[self.path] = self.inode
        elif self.kind is _NameChange.DROP:
            tree.pop(self.path, None)
        else:
            # The content of a directory moves with it. Files that were missing stay missing.
            tree.setdefault(self.path, self.inode)
            for name in [name for name in tree if _within(name, self.path)]:
                tree[self.target + name[len(self.path) :]] = tree.pop(name)

    def follow(self, old: str, new: str) -> None:
        """Updates the paths after a parent directory was renamed."""
        if _within(self.path, old):
            self.path = new + self.path[len(old) :]
            self._update_directories()
        if self.kind is _NameChange.MOVE and _within(self.target, old):
            self.target = new + self.target[len(old) :]
            self._update_directories()


def _within(path: str, directory: str) -> bool:
    return path == directory or path.startswith(directory + "/")


class Names:
    """The directory tree of a simulated disk, and the part of it that survives a power failure.

    Like a journaling file system, it keeps all synced changes and a random prefix of the others. A file is lost with
    its directory if that was never made durable.
    """

    __slots__ = ("_durable", "_pending", "_tree")

    def __init__(self) -> None:
        self._tree: Tree = {"/": None}
        self._durable: Tree = {"/": None}
        self._pending: list[_Change] = []

    def get(self, path: str) -> Inode:
        path = normal(path)
        inode = self._tree.get(path)
        if inode is None:
            if path in self._tree:
                raise IsADirectoryError(EISDIR, strerror(EISDIR), path)
            raise FileNotFoundError(ENOENT, strerror(ENOENT), path)
        return inode

    def exists(self, path: str) -> bool:
        return normal(path) in self._tree

    def is_directory(self, path: str) -> bool:
        return self.exists(path) and self._tree[normal(path)] is None

    def inodes(self) -> list[Inode]:
        return [inode for inode in self._tree.values() if inode is not None]

    def entries(self, path: str) -> list[str]:
        path = normal(path)
        self._check_directory(path)
        return sorted(posixpath.basename(name) for name in self._children(path))

    def below(self, path: str) -> list[Inode]:
        """Returns all files at or under `path`."""
        path = normal(path)
        prefix = "" if path == "/" else path
        return [inode for name, inode in self._tree.items() if inode is not None and _within(name, prefix)]

    def create(self, path: str, inode: Inode) -> None:
        path = normal(path)
        self._check_directory(posixpath.dirname(path))
        self._change(_Change(_NameChange.PUT, path, inode))

    def make_dirs(self, path: str) -> None:
        path = normal(path)
        if path in self._tree:
            if self._tree[path] is not None:
                raise FileExistsError(EEXIST, strerror(EEXIST), path)
            return
        self.make_dirs(posixpath.dirname(path))
        self._change(_Change(_NameChange.PUT, path))

    def rename(self, old: str, new: str) -> None:
        old, new = normal(old), normal(new)
        if old not in self._tree:
            raise FileNotFoundError(ENOENT, strerror(ENOENT), old)
        self._check_directory(posixpath.dirname(new))
        if new in self._tree and old != new:
            self._check_replaceable(old, new)
        if old == new:
            return
        change = _Change(_NameChange.MOVE, old, self._tree[old], new)
        change.apply(self._tree)
        if self._tree[new] is None:
            for earlier in self._pending:
                earlier.follow(old, new)
        self._pending.append(change)

    def remove(self, path: str) -> None:
        self.get(path)
        path = normal(path)
        self._change(_Change(_NameChange.DROP, path))

    def remove_tree(self, path: str) -> None:
        path = normal(path)
        self._check_directory(path)
        for name in sorted((name for name in self._tree if _within(name, path)), reverse=True):
            self._change(_Change(_NameChange.DROP, name))

    def sync(self, directory: str) -> None:
        directory = normal(directory)
        self._check_directory(directory)
        left: list[_Change] = []
        for change in self._pending:
            if directory not in change.directories:
                left.append(change)
                continue
            if change.kind is _NameChange.DROP and self._durable.get(change.path) is None:
                left = self._apply_within(change.path, left)
            change.apply(self._durable)
        self._pending = left

    def _apply_within(self, removed: str, changes: list[_Change]) -> list[_Change]:
        """Makes the changes inside a removed directory durable, and returns the others.

        Otherwise they would affect a later directory with the same name.
        """
        for change in changes:
            if _within(change.path, removed):
                change.apply(self._durable)
        return [change for change in changes if not _within(change.path, removed)]

    def sync_entry(self, path: str) -> None:
        """Syncs the parent directory of `path`, as SQLite and RocksDB do for their files."""
        self.sync(posixpath.dirname(normal(path)))

    def lose_power(self, rng: random.Random) -> None:
        kept = rng.randrange(len(self._pending) + 1)
        for change in self._pending[:kept]:
            change.apply(self._durable)
        self._pending.clear()
        # Files in a missing directory cannot be reached.
        found: Tree = {}
        for name in sorted(self._durable, key=lambda name: (name.count("/"), name)):
            parent = posixpath.dirname(name)
            if name == "/" or (parent in found and found[parent] is None):
                found[name] = self._durable[name]
        self._tree = found
        self._durable = dict(found)

    def _change(self, change: _Change) -> None:
        change.apply(self._tree)
        self._pending.append(change)

    def _children(self, path: str) -> list[str]:
        inside = path if path == "/" else path + "/"
        begin = len(inside)
        return [name for name in self._tree if name.startswith(inside) and name.find("/", begin) < 0 and name != "/"]

    def _check_directory(self, path: str) -> None:
        if path not in self._tree:
            raise FileNotFoundError(ENOENT, strerror(ENOENT), path)
        if self._tree[path] is not None:
            raise NotADirectoryError(ENOTDIR, strerror(ENOTDIR), path)

    def _check_replaceable(self, old: str, new: str) -> None:
        if self._tree[new] is None:
            if self._tree[old] is not None:
                raise IsADirectoryError(EISDIR, strerror(EISDIR), new)
            if self._children(new):
                raise OSError(ENOTEMPTY, strerror(ENOTEMPTY), new)
        elif self._tree[old] is None:
            raise NotADirectoryError(ENOTDIR, strerror(ENOTDIR), new)
