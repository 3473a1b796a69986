"""The index store fails on a full disk and can be reopened once there is space."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Callable, Iterator, Sequence
from unittest.mock import Mock

import pytest

from sprawl.storage.files.index import Change, IndexStore, LogIndex


class Store:
    """Fails as RocksDB does: a failed flush is reported once more when the store is closed, and then it is closed."""

    def __init__(self) -> None:
        self.full = False
        self.open = True
        self.is_behind = False

    def get(self, key: bytes) -> bytes | None:
        return None

    def write(self, changes: Sequence[Change]) -> None:
        """Takes anything."""

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        return iter(())

    def scan_back(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        return iter(())

    def delete_range(self, start: bytes, end: bytes) -> None:
        """Takes anything."""

    def flush(self) -> None:
        if self.full:
            raise OSError("no space left")

    def close(self) -> None:
        if not self.open:
            raise OSError("already closed")
        self.open = False
        self.flush()


class Disk:
    def __init__(self) -> None:
        self.stores: list[Store] = []
        self.full = False

    def open(self) -> Store:
        if self.full:
            raise OSError("no space left to open")
        self.stores.append(Store())
        return self.stores[-1]


async def here(work: Callable[[], None]) -> None:
    work()


def test_index_store_can_be_reopened_after_a_failed_flush() -> None:
    disk = Disk()

    async def story() -> None:
        index = IndexStore(disk.open, here)
        disk.stores[0].full = True
        await index.flush()
        assert index.broken
        index.reopen()
        assert not index.broken
        assert len(disk.stores) == 2
        await index.close()

    asyncio.run(story())
    assert not any(store.open for store in disk.stores)


def test_index_store_that_failed_to_open_can_be_reopened() -> None:
    disk = Disk()

    async def story() -> None:
        index = IndexStore(disk.open, here)
        disk.stores[0].full = True
        await index.flush()
        disk.full = True
        with pytest.raises(OSError, match="to open"):
            index.reopen()
        assert index.broken
        disk.full = False
        index.reopen()
        assert not index.broken

    asyncio.run(story())


def test_a_broken_store_does_not_keep_a_node_from_stopping() -> None:
    disk = Disk()

    async def story() -> None:
        index = IndexStore(disk.open, here)
        disk.stores[0].full = True
        await index.flush()
        await index.close()

    asyncio.run(story())
    assert not disk.stores[0].open


def test_lagging_index_store_gets_one_entry_per_mebibyte() -> None:
    disk = Disk()
    index = LogIndex(IndexStore(disk.open, here), b"log")

    def noted_of(positions: range) -> int:
        index.write([])
        return sum(bool(index.position_changes(0, position, position, 5)) for position in positions)

    disk.stores[0].is_behind = True
    assert noted_of(range(0, 3 << 20, 4096)) == 3
    disk.stores[0].is_behind = False
    assert noted_of(range(3 << 20, 4 << 20, 4096)) == 256


def test_transient_read_error_is_not_reported_as_a_missing_key() -> None:
    store = IndexStore(lambda: Mock(get=Mock(side_effect=OSError(errno.EMFILE, "too many files"))), Mock())
    with pytest.raises(OSError, match="too many files"):
        store.get(b"key")
    assert not store.damaged


def test_failed_range_deletion_marks_the_store_broken() -> None:
    store = IndexStore(lambda: Mock(delete_range=Mock(side_effect=OSError(errno.ENOSPC, "no space"))), Mock())
    store.delete_range(b"a", b"b")
    assert store.broken is not None
