"""A node's databases: the key-value store over RocksDB (rocksdict), and small state over SQLite (sqlitedict)."""

from __future__ import annotations

import errno
import json
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final

import rocksdict
import sqlitedict

from sprawl.base.runtime.interface import SmallState, as_os_error
from sprawl.base.runtime.real.store_history import flushed_sequence, nonempty_wal_files, record_flushed, truncate_at_gap

CACHE_BYTES: Final = 8 << 20
WRITE_BUFFER_BYTES: Final = 8 << 20
_BACKLOG_BUFFERS: Final = 4
"""The number of unflushed 2 MiB write buffers from which a store `is_behind`."""
_MAX_BUFFERS: Final = 32
"""The number of unflushed write buffers at which a store rejects writes."""
_BACKLOG_LEVEL0_FILES: Final = 20
"""The number of uncompacted files from which a store `is_behind`. Each of them slows down reads."""
_UNLIMITED: Final = 1 << 30
_FIRST_CHUNK_KEYS: Final = 4
_CHUNK_KEYS: Final = 256
_MIN_RANGE_DELETE_KEYS: Final = 64
_MAX_VERIFIED_BYTES: Final = 256 << 10
"""A store up to this size is read completely when it opens. Damage to a larger one fails the reads that reach it."""


class StoreMemory:
    """Memory that all stores of one node share: a block cache, and a budget for unflushed writes."""

    __slots__ = ("cache", "write_buffers")

    def __init__(self) -> None:
        self.cache = rocksdict.Cache(CACHE_BYTES)
        self.write_buffers = rocksdict.WriteBufferManager(WRITE_BUFFER_BYTES, False)


class RocksStore:
    """A RocksDB store in raw mode, which stores bytes without pickling.

    The write-ahead log is never synced, so `kill -9` loses nothing, but a power failure may lose the latest writes
    since the last flush.

    Write stalls are disabled, because rocksdict would hold the GIL while it waits for a slow disk. Unflushed writes
    exceed `StoreMemory` only while the store `is_behind`.
    """

    __slots__ = ("_db", "_flushed", "_path")

    def __init__(self, path: str, memory: StoreMemory) -> None:
        self._path = path
        with self._as_os_errors("open"):
            self._flushed = flushed_sequence(path)
            if wal_files := nonempty_wal_files(path):
                truncate_at_gap(wal_files, _last_sequence_in_tables(path, memory))
            self._db = rocksdict.Rdict(path, _options(memory))
            self._db.set_write_options(_non_blocking_options())
            try:
                self._verify()
            except Exception:
                self._db.close()
                raise

    def _verify(self) -> None:
        if (last := self._db.latest_sequence_number()) < self._flushed:
            reason = f"the key-value store {self._path} has only {last} of {self._flushed} flushed writes"
            raise OSError(errno.EBADMSG, reason)

        if (self._db.property_int_value("rocksdb.live-sst-files-size") or 0) <= _MAX_VERIFIED_BYTES:
            for _ in self.scan(b"", b"\xff" * 32):
                pass

    @property
    def is_behind(self) -> bool:
        with self._as_os_errors("read"):
            buffers = self._db.property_int_value("rocksdb.num-immutable-mem-table") or 0
            files = int(self._db.property_value("rocksdb.num-files-at-level0") or 0)
        return buffers >= _BACKLOG_BUFFERS or files >= _BACKLOG_LEVEL0_FILES

    def get(self, key: bytes) -> bytes | None:
        with self._as_os_errors("read"):
            value: bytes | None = self._db.get(key)
            return value

    def write(self, changes: Sequence[tuple[bytes, bytes | None]]) -> None:
        batch = rocksdict.WriteBatch(raw_mode=True)
        for key, value in changes:
            if value is None:
                batch.delete(key)
            else:
                batch.put(key, value)
        with self._as_os_errors("write"):
            self._db.write(batch)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Scans in chunks, each with its own iterator, because an open iterator would keep the store from closing."""
        limit = _FIRST_CHUNK_KEYS
        while start < end:
            chunk = self._chunk(start, end, limit)
            yield from chunk
            if len(chunk) < limit:
                return
            start = chunk[-1][0] + b"\0"
            limit = _CHUNK_KEYS

    def scan_back(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        limit = _FIRST_CHUNK_KEYS
        while start < end:
            chunk = self._chunk_back(start, end, limit)
            yield from chunk
            if len(chunk) < limit:
                return
            end = chunk[-1][0]
            limit = _CHUNK_KEYS

    def delete_range(self, start: bytes, end: bytes) -> None:
        """Deletes a range, key by key if it is small.

        Each range tombstone slows down all scans until it is compacted away, and a broker that starts with thousands of
        logs deletes thousands of mostly empty ranges.
        """
        if start >= end:
            return

        pairs = self._chunk(start, end, _MIN_RANGE_DELETE_KEYS)
        if len(pairs) < _MIN_RANGE_DELETE_KEYS:
            if pairs:
                self.write([(key, None) for key, _ in pairs])
            return

        with self._as_os_errors("delete"):
            self._db.delete_range(start, end)

    def flush(self) -> None:
        with self._as_os_errors("flush"):
            sequence = self._db.latest_sequence_number()
            self._db.flush(True)
            self._record_flushed(sequence)

    def close(self) -> None:
        with self._as_os_errors("close"):
            sequence = self._db.latest_sequence_number()
            self._db.close()  # which flushes
            self._record_flushed(sequence)

    def _record_flushed(self, sequence: int) -> None:
        if sequence > self._flushed:
            record_flushed(self._path, sequence)
            self._flushed = sequence

    def _chunk(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        bounds = rocksdict.ReadOptions()
        bounds.set_iterate_upper_bound(end)
        pairs: list[tuple[bytes, bytes]] = []
        with self._as_os_errors("read"):
            cursor = self._db.iter(bounds)
            try:
                cursor.seek(start)
                while len(pairs) < limit and cursor.valid():
                    pairs.append((cursor.key(), cursor.value()))
                    cursor.next()
                cursor.status()
            finally:
                del cursor  # or an error's traceback would keep the store open and locked
        return pairs

    def _chunk_back(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        bounds = rocksdict.ReadOptions()
        # Not set_iterate_lower_bound: in rocksdict 0.3.29 that sets the upper bound.
        bounds.set_iterate_upper_bound(end)
        pairs: list[tuple[bytes, bytes]] = []
        with self._as_os_errors("read"):
            cursor = self._db.iter(bounds)
            try:
                cursor.seek_to_last()
                while len(pairs) < limit and cursor.valid() and (key := cursor.key()) >= start:
                    pairs.append((key, cursor.value()))
                    cursor.prev()
                cursor.status()
            finally:
                del cursor
        return pairs

    @contextmanager
    def _as_os_errors(self, action: str) -> Iterator[None]:
        try:
            yield
        except OSError:
            raise
        except Exception as error:  # rocksdict raises bare Exception
            raise as_os_error(f"cannot {action} the key-value store {self._path}", error) from error


def _last_sequence_in_tables(path: str, memory: StoreMemory) -> int:
    """Returns the sequence number of the last write in the tables that the MANIFEST lists."""
    no_wal = Path(path, "empty")
    no_wal.mkdir(exist_ok=True)
    options = _options(memory)
    options.set_wal_dir(str(no_wal))
    try:
        with closing(rocksdict.Rdict(path, options, access_type=rocksdict.AccessType.read_only())) as tables:
            return tables.latest_sequence_number()
    finally:
        no_wal.rmdir()


def _non_blocking_options() -> rocksdict.WriteOptions:
    options = rocksdict.WriteOptions()
    options.no_slowdown = True
    return options


def _options(memory: StoreMemory) -> rocksdict.Options:
    """Returns options that bound memory use, measured at 8 MB above an empty interpreter after 2 million keys."""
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

    options.set_level_zero_slowdown_writes_trigger(_UNLIMITED)
    options.set_level_zero_stop_writes_trigger(_UNLIMITED)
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
_TRANSIENT_SQLITE_ERRORS: Final = frozenset({sqlite3.SQLITE_BUSY, sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_IOERR_WRITE})
"""Errors that a lock, or a lack of file descriptors or disk quota, can cause."""


class SqliteState(SmallState):
    """Small state over SQLite (sqlitedict): JSON by name, durable when set, readable with any SQLite tool.

    It uses neither pickle nor sqlitedict's `synchronous=OFF`, which could lose writes in a power failure. Opening and
    setting block on an fsync, so use it only on cold paths.

    Existing values can be updated on a full disk, because the pages and SQLite's persistent journal are overwritten in
    place. A voter can therefore still store its vote.

    All rows are read when the file opens, without sqlitedict, because a damaged row would kill its thread.
    """

    __slots__ = ("_path", "_rows", "_table")

    def __init__(self, path: str) -> None:
        self._path = path
        with self._as_os_errors("open"):
            self._rows = _read_rows(path)
            # Without autocommit, a failed commit would kill sqlitedict's thread, and all later calls would hang.
            self._table = sqlitedict.SqliteDict(
                path, tablename=_TABLE, autocommit=True, journal_mode="PERSIST", encode=_encode, decode=json.loads,
                outer_stack=False,
            )  # fmt: skip
            self._table.conn.select_one("PRAGMA synchronous=FULL")

    def __getitem__(self, name: str) -> Any:
        return json.loads(self._rows[name])

    def __setitem__(self, name: str, value: Any) -> None:
        with self._as_os_errors("write"):
            self._table[name] = value
            self._table.conn.check_raise_error()
        self._rows[name] = _encode(value)

    def __delitem__(self, name: str) -> None:
        with self._as_os_errors("write"):
            del self._table[name]
            self._table.conn.check_raise_error()
        del self._rows[name]

    def __iter__(self) -> Iterator[str]:
        return iter(list(self._rows))

    def __len__(self) -> int:
        return len(self._rows)

    def close(self) -> None:
        with self._as_os_errors("close"):
            self._table.close()

    @contextmanager
    def _as_os_errors(self, action: str) -> Iterator[None]:
        try:
            yield
        except (sqlite3.Error, RuntimeError, ValueError) as error:
            failure = as_os_error(f"cannot {action} the state file {self._path}", error)
            if failure.errno is None and getattr(error, "sqlite_errorcode", None) not in _TRANSIENT_SQLITE_ERRORS:
                failure.errno = errno.EBADMSG
            raise failure from error


def _read_rows(path: str) -> dict[str, str]:
    """Validates the file, and returns its JSON values by name. Raises `sqlite3.Error`, `ValueError`."""
    with closing(sqlite3.connect(path)) as connection:
        (result,) = connection.execute("PRAGMA integrity_check(1)").fetchone()
        if result != "ok":
            raise sqlite3.DatabaseError(result)
        if connection.execute("SELECT 1 FROM sqlite_master").fetchone() is None:
            return {}
        rows: dict[str, str] = dict(connection.execute("SELECT key, value FROM state ORDER BY rowid"))

    for name, value in rows.items():
        if not isinstance(name, str) or not isinstance(value, str):
            raise sqlite3.DataError(f"the entry {name!r} is not text")
        json.loads(value)
    return rows


def _encode(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))
