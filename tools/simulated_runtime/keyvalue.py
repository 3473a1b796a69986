"""Simulated versions of the RocksDB store and the SQLite state file, which keep their data on a simulated disk."""

from __future__ import annotations

import errno
import json
import os
import random
from bisect import bisect_left, insort
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

from sprawl.base.runtime.interface import SmallState
from tools.simulated_runtime.disk import Inode

if TYPE_CHECKING:
    from tools.simulated_runtime.node import Process


Change = tuple[bytes, bytes | None]


class StoreContents:
    """An ordered map on the disk, with atomic batches. A power failure loses a suffix of the unflushed batches."""

    __slots__ = ("_flushed", "_unflushed", "fails_reads", "keys", "opened", "values")

    def __init__(self) -> None:
        self.values: dict[bytes, bytes] = {}
        self.keys: list[bytes] = []
        self.opened = False
        self.fails_reads = False
        self._flushed: dict[bytes, bytes] = {}
        self._unflushed: list[Sequence[Change]] = []

    def write(self, changes: Sequence[Change]) -> None:
        for key, value in changes:
            if value is None:
                if self.values.pop(key, None) is not None:
                    del self.keys[bisect_left(self.keys, key)]
            else:
                if key not in self.values:
                    insort(self.keys, key)
                self.values[key] = value
        self._unflushed.append(changes)

    def flush(self) -> None:
        self._make_durable(len(self._unflushed))

    def process_died(self, rng: random.Random, *, power_lost: bool) -> None:
        """Applies a crash. RocksDB's log is in the page cache, so only a power failure loses batches."""
        self.opened = False
        if power_lost:
            self._make_durable(0 if rng.random() < 0.5 else rng.randrange(len(self._unflushed) + 1))
            self.values = dict(self._flushed)
            self.keys = sorted(self.values)

    def _make_durable(self, count: int) -> None:
        for changes in self._unflushed[:count]:
            for key, value in changes:
                if value is None:
                    self._flushed.pop(key, None)
                else:
                    self._flushed[key] = value
        self._unflushed.clear()


class SimulatedStore:
    __slots__ = ("_closed", "_contents", "_path", "_process")

    def __init__(self, process: Process, path: str, contents: StoreContents) -> None:
        self._process = process
        self._path = path
        self._contents = contents
        self._closed = False

    @property
    def is_behind(self) -> bool:
        return False

    def get(self, key: bytes) -> bytes | None:
        self._check_readable()
        return self._contents.values.get(key)

    def write(self, changes: Sequence[Change]) -> None:
        self._check()
        self._contents.write([(bytes(key), None if value is None else bytes(value)) for key, value in changes])

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        contents = self._contents
        while True:
            self._check_readable()
            at = bisect_left(contents.keys, start)
            if at == len(contents.keys) or contents.keys[at] >= end:
                return
            key = contents.keys[at]
            yield key, contents.values[key]
            start = key + b"\0"

    def scan_back(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        contents = self._contents
        while True:
            self._check_readable()
            at = bisect_left(contents.keys, end) - 1
            if at < 0 or contents.keys[at] < start:
                return
            end = contents.keys[at]
            yield end, contents.values[end]

    def delete_range(self, start: bytes, end: bytes) -> None:
        self._check()
        keys = self._contents.keys
        deleted = keys[bisect_left(keys, start) : bisect_left(keys, end)]
        if deleted:
            self._contents.write([(key, None) for key in deleted])

    def flush(self) -> None:
        self._check()
        disk = self._process.node.disk
        self._process.loop.charge(disk.sync_time(0))
        error = disk.sync_error(self._path)
        if error is not None:
            raise error
        if disk.used >= disk.capacity:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), self._path)
        self._contents.flush()

    def close(self) -> None:
        """Closes the store, and flushes it as RocksDB does."""
        if not self._closed and self._process.alive:
            self._closed = True
            self._contents.flush()
            self._contents.opened = False

    def _check_readable(self) -> None:
        self._check()
        if self._contents.fails_reads:
            raise OSError(errno.EBADMSG, f"cannot read the key-value store {self._path}: Corruption: checksum mismatch")

    def _check(self) -> None:
        self._process.check()
        if self._closed:
            raise OSError(errno.EBADF, f"the key-value store {self._path} is closed")


def open_store(process: Process, path: str) -> SimulatedStore:
    names = process.node.disk.names
    place = f"{path}/CURRENT"
    if names.exists(place):
        inode = names.get(place)
    else:
        names.make_dirs(path)
        inode = process.node.disk.new_inode(place, process.clock.wall_ms())
        names.sync_entry(place)
        names.sync_entry(path)
    contents = _contents_of(inode)
    if contents is None or inode.damaged:
        raise OSError(errno.EIO, f"cannot open the key-value store {path}: Corruption: CURRENT file is damaged")
    if contents.opened:
        raise OSError(errno.EAGAIN, f"cannot open the key-value store {path}: it is open already")
    contents.opened = True
    process.stores.append(contents)
    return SimulatedStore(process, path, contents)


def _contents_of(inode: Inode) -> StoreContents | None:
    if inode.store is None and not inode.data:
        inode.store = StoreContents()
    return inode.store if isinstance(inode.store, StoreContents) else None


class SimulatedState(SmallState):
    """JSON values by name, each durable as soon as it is set. A damaged file cannot be opened."""

    __slots__ = ("_closed", "_path", "_process", "_values")

    def __init__(self, process: Process, path: str) -> None:
        process.check()
        self._process = process
        self._path = path
        self._closed = False
        names = process.node.disk.names
        if names.exists(path):
            inode = names.get(path)
        else:
            inode = process.node.disk.new_inode(path, process.clock.wall_ms())
            names.sync_entry(path)
        if inode.state is None and not inode.data:
            inode.state = {}
        if inode.state is None or inode.damaged:
            raise OSError(errno.EIO, f"cannot open the state file {path}: file is not a database")
        self._values = inode.state

    def __getitem__(self, name: str) -> Any:
        self._check()
        return json.loads(self._values[name])

    def __setitem__(self, name: str, value: Any) -> None:
        encoded = json.dumps(value)
        self._check_writable(needs_room=name not in self._values)
        self._values.pop(name, None)  # SQLite gives a replaced row a new place, at the end
        self._values[name] = encoded

    def __delitem__(self, name: str) -> None:
        self._check_writable()
        del self._values[name]

    def __iter__(self) -> Iterator[str]:
        self._check()
        return iter(list(self._values))

    def __len__(self) -> int:
        self._check()
        return len(self._values)

    def close(self) -> None:
        self._closed = True

    def _check(self) -> None:
        self._process.check()
        if self._closed:
            raise OSError(errno.EBADF, f"the state file {self._path} is closed")

    def _check_writable(self, *, needs_room: bool = False) -> None:
        """Checks that the disk accepts writes. Like on a real disk, overwriting needs no free space."""
        self._check()
        disk = self._process.node.disk
        self._process.loop.charge(disk.sync_time(0))
        error = disk.sync_error(self._path)
        if error is not None:
            raise error
        if needs_room and disk.used >= disk.capacity:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), self._path)
