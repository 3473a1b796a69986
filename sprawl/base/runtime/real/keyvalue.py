"""A node's databases: the key-value store over RocksDB (rocksdict), and small state over SQLite (sqlitedict)."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any, Final

import rocksdict
import sqlitedict

from sprawl.base.runtime.interface import SmallState, as_os_error

CACHE_BYTES: Final = 8 << 20
WRITE_BUFFER_BYTES: Final = 8 << 20
_BUFFERS_BEHIND: Final = 4
_MAX_BUFFERS: Final = 32
"""Write buffers of 2 MiB that wait for their flush: from the first number on a store is behind, and at the second it
refuses writes."""
_FILES_BEHIND: Final = 20
"""Flushed files that wait for their compaction. Each makes reads slower."""
_NEVER: Final = 1 << 30
_SCAN_FIRST: Final = 4
_SCAN_MORE: Final = 256
_FEW: Final = 64


class StoreMemory:
    """Memory that all stores of one node share: a block cache, and a budget for unflushed writes."""

    __slots__ = ("cache", "write_buffers")

    def __init__(self) -> None:
        self.cache = rocksdict.Cache(CACHE_BYTES)
        self.write_buffers = rocksdict.WriteBufferManager(WRITE_BUFFER_BYTES, False)


class RocksStore:
    """A store in raw mode: bytes in, bytes out, nothing pickled.

    The write-ahead log is never synced. So `kill -9` loses nothing. A power failure may lose the newest writes since
    the last flush.

    RocksDB would make writers wait for a slow disk, and rocksdict holds the interpreter's lock meanwhile. So these
    waits are turned off. Unflushed writes exceed `StoreMemory` only while the store `is_behind`.
    """

    __slots__ = ("_db", "_path")

    def __init__(self, path: str, memory: StoreMemory) -> None:
        self._path = path
        with self._errors("open"):
            self._db = rocksdict.Rdict(path, _options(memory))
            self._db.set_write_options(_never_waiting())

    @property
    def is_behind(self) -> bool:
        with self._errors("read"):
            buffers = self._db.property_int_value("rocksdb.num-immutable-mem-table") or 0
            files = int(self._db.property_value("rocksdb.num-files-at-level0") or 0)
        return buffers >= _BUFFERS_BEHIND or files >= _FILES_BEHIND

    def get(self, key: bytes) -> bytes | None:
        with self._errors("read"):
            found: bytes | None = self._db.get(key)
            return found

    def write(self, changes: Sequence[tuple[bytes, bytes | None]]) -> None:
        batch = rocksdict.WriteBatch(raw_mode=True)
        for key, value in changes:
            if value is None:
                batch.delete(key)
            else:
                batch.put(key, value)
        with self._errors("write"):
            self._db.write(batch)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Scans in chunks, each with its own iterator, because an open iterator would keep the store from closing."""
        limit = _SCAN_FIRST
        while start < end:
            chunk = self._chunk(start, end, limit)
            yield from chunk
            if len(chunk) < limit:
                return
            start = chunk[-1][0] + b"\0"
            limit = _SCAN_MORE

    def scan_back(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        limit = _SCAN_FIRST
        while start < end:
            chunk = self._chunk_back(start, end, limit)
            yield from chunk
            if len(chunk) < limit:
                return
            end = chunk[-1][0]
            limit = _SCAN_MORE

    def delete_range(self, start: bytes, end: bytes) -> None:
        """Key by key where there are few: every range deleted makes every later scan slower until it is compacted away,
        and a node that starts with thousands of logs deletes thousands of ranges that are mostly empty."""
        if start >= end:
            return
        found = self._chunk(start, end, _FEW)
        if len(found) < _FEW:
            if found:
                self.write([(key, None) for key, _ in found])
            return
        with self._errors("delete"):
            self._db.delete_range(start, end)

    def flush(self) -> None:
        with self._errors("flush"):
            self._db.flush(True)

    def close(self) -> None:
        with self._errors("close"):
            self._db.close()

    def _chunk(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        bounds = rocksdict.ReadOptions()
        bounds.set_iterate_upper_bound(end)
        pairs: list[tuple[bytes, bytes]] = []
        with self._errors("read"):
            at = self._db.iter(bounds)
            at.seek(start)
            while len(pairs) < limit and at.valid():
                pairs.append((at.key(), at.value()))
                at.next()
            at.status()
        return pairs

    def _chunk_back(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        bounds = rocksdict.ReadOptions()
        # Not set_iterate_lower_bound: in rocksdict 0.3.29 that sets the upper bound.
        bounds.set_iterate_upper_bound(end)
        pairs: list[tuple[bytes, bytes]] = []
        with self._errors("read"):
            at = self._db.iter(bounds)
            at.seek_to_last()
            while len(pairs) < limit and at.valid() and (key := at.key()) >= start:
                pairs.append((key, at.value()))
                at.prev()
            at.status()
        return pairs

    @contextmanager
    def _errors(self, doing: str) -> Iterator[None]:
        try:
            yield
        except OSError:
            raise
        except Exception as error:  # rocksdict raises bare Exception
            raise as_os_error(f"cannot {doing} the key-value store {self._path}", error) from error


def _never_waiting() -> rocksdict.WriteOptions:
    options = rocksdict.WriteOptions()
    options.no_slowdown = True
    return options


def _options(memory: StoreMemory) -> rocksdict.Options:
    """Small and bounded: measured at 8 MB resident over an empty interpreter, 2 M keys written."""
    table = rocksdict.BlockBasedOptions()
    table.set_block_cache(memory.cache)
    table.set_cache_index_and_filter_blocks(True)
    table.set_pin_l0_filter_and_index_blocks_in_cache(True)
    table.set_bloom_filter(10, False)
    table.set_checksum_type(rocksdict.ChecksumType.crc32c())
    options = rocksdict.Options(raw_mode=True)
    options.create_if_missing(True)
    options.set_block_based_table_factory(table)
    options.set_write_buffer_manager(memory.write_buffers)
    options.set_write_buffer_size(2 << 20)
    options.set_max_write_buffer_number(_MAX_BUFFERS)
    options.set_level_zero_slowdown_writes_trigger(_NEVER)
    options.set_level_zero_stop_writes_trigger(_NEVER)
    options.set_soft_pending_compaction_bytes_limit(0)
    options.set_hard_pending_compaction_bytes_limit(0)
    options.set_target_file_size_base(8 << 20)
    options.set_max_bytes_for_level_base(32 << 20)
    options.set_max_open_files(128)
    options.set_max_background_jobs(2)
    options.set_compression_type(rocksdict.DBCompressionType.lz4())
    options.set_paranoid_checks(True)
    options.set_wal_recovery_mode(rocksdict.DBRecoveryMode.point_in_time())
    options.set_keep_log_file_num(2)
    options.set_max_log_file_size(1 << 20)
    options.set_max_manifest_file_size(4 << 20)
    options.set_stats_dump_period_sec(0)
    options.set_stats_persist_period_sec(0)
    return options


_TABLE: Final = "state"


class SqliteState(SmallState):
    """Small state over SQLite (sqlitedict): JSON by name, durable when set, readable with any SQLite tool.

    It uses neither pickle nor sqlitedict's `synchronous=OFF`, which could lose writes in a power failure. Opening and
    setting block on an fsync, so use it only on cold paths.

    What is there can be set again on a disk without any room: both the pages and SQLite's journal, which stays, are
    written over in place. A voter on a full disk can so keep its vote.
    """

    __slots__ = ("_path", "_table")

    def __init__(self, path: str) -> None:
        self._path = path
        with self._errors("open"):
            _check(path)
            # Without autocommit its thread would die of a failing commit, and every later call wait for it in vain.
            self._table = sqlitedict.SqliteDict(
                path, tablename=_TABLE, autocommit=True, journal_mode="PERSIST", encode=_encode, decode=json.loads,
                outer_stack=False,
            )  # fmt: skip
            self._table.conn.select_one("PRAGMA synchronous=FULL")

    def __getitem__(self, name: str) -> Any:
        with self._errors("read"):
            return self._table[name]

    def __setitem__(self, name: str, value: Any) -> None:
        with self._errors("write"):
            self._table[name] = value
            self._table.conn.check_raise_error()

    def __delitem__(self, name: str) -> None:
        with self._errors("write"):
            del self._table[name]
            self._table.conn.check_raise_error()

    def __iter__(self) -> Iterator[str]:
        with self._errors("read"):
            names: list[str] = list(self._table.keys())
        return iter(names)

    def __len__(self) -> int:
        with self._errors("read"):
            return len(self._table)

    def close(self) -> None:
        with self._errors("close"):
            self._table.close()

    @contextmanager
    def _errors(self, doing: str) -> Iterator[None]:
        try:
            yield
        except (sqlite3.Error, RuntimeError) as error:
            raise as_os_error(f"cannot {doing} the state file {self._path}", error) from error


def _check(path: str) -> None:
    """Ask SQLite itself first: sqlitedict meets a damaged file in a thread of its own, which dies loudly."""
    with closing(sqlite3.connect(path)) as connection:
        (verdict,) = connection.execute("PRAGMA quick_check(1)").fetchone()
    if verdict != "ok":
        raise sqlite3.DatabaseError(verdict)


def _encode(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))
