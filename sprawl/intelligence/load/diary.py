"""Stores the last week of a single broker's load reports in its data directory.

They are reloaded after a restart, and moved to the load topic once other brokers join. Each start and each day has its
own file of record batches. The files are not fsynced, so a power failure loses the last few minutes. A torn batch marks
the end of its file.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Iterator
from functools import partial
from typing import Final

from sprawl.base.runtime import File, Runtime
from sprawl.intelligence.load.report import HOUR
from sprawl_protocol.batches import check_crc, headers, read_header
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import Record, build_batch, records_of

log = logging.getLogger(__name__)

DIRECTORY: Final = "loads"
_SUFFIX: Final = ".reports"
_DAY_MS: Final = 86_400_000
_RETENTION_MS: Final = 8 * _DAY_MS
"""Measured from a file's first report, so that its last one is retained for a week."""

_BATCH_BYTES: Final = 900_000


class LocalReports:
    def __init__(self, runtime: Runtime, directory: str) -> None:
        self._runtime = runtime
        self._files = runtime.files
        self._data_dir = directory
        self._directory = f"{directory}/{DIRECTORY}"
        self._file: File | None = None
        self._file_start_ms = 0

    @property
    def exists(self) -> bool:
        return self._files.exists(self._directory)

    def add(self, report: bytes, now_ms: int) -> bytes:
        """Appends a report and returns it as a record batch. Raises `OSError`."""
        batch = bytes(build_batch([Record(0, now_ms, None, report, [])], compression=Codec.ZSTD))
        if self._file is None or now_ms - self._file_start_ms >= _DAY_MS:
            self._roll(now_ms)
        assert self._file is not None, "the file has been opened"
        self._file.append([batch])
        return batch

    async def read(self, since_ms: int) -> AsyncIterator[bytes]:
        """Yields the whole batches of each file, oldest file first. Some may be older than `since_ms`."""
        for start_ms in self._file_start_times():
            if start_ms + _DAY_MS < since_ms:
                continue
            path = self._path(start_ms)
            try:
                data = await self._runtime.in_thread(partial(self._files.read_bytes, path))
            except OSError as problem:
                log.warning("load reports in %s skipped: %s", path, problem)
            else:
                yield _valid_prefix(data)

    def remove(self) -> None:
        """Deletes all files, after the load topic has taken over. Raises `OSError`."""
        self.close()
        self._files.remove_tree(self._directory)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def _roll(self, now_ms: int) -> None:
        self.close()
        self._files.make_dirs(self._directory)
        for start_ms in self._file_start_times():
            if start_ms < now_ms - _RETENTION_MS:
                self._files.remove(self._path(start_ms))
        self._file, self._file_start_ms = self._files.open(self._path(now_ms), create=True), now_ms

    def _file_start_times(self) -> list[int]:
        """Returns the start times of all files, oldest first."""
        names = self._files.list(self._directory) if self.exists else []
        return sorted(int(stem) for name in names if (stem := name.removesuffix(_SUFFIX)).isdigit())

    def _path(self, start_ms: int) -> str:
        return f"{self._data_dir}/{file_name(start_ms)}"


def file_name(start_ms: int) -> str:
    """Returns the path of a file of reports, below the data directory."""
    return f"{DIRECTORY}/{start_ms}{_SUFFIX}"


def hourly_groups(data: bytes) -> Iterator[tuple[int, list[bytes]]]:
    """Yields reports in groups of at most an hour and one batch, with the time of the last one."""
    reports: list[bytes] = []
    size = at_ms = 0
    for position, header in headers(data):
        for record in records_of(data, position):
            report = bytes(record.value or b"")
            if reports and (size + len(report) > _BATCH_BYTES or len(reports) == HOUR):
                yield at_ms, reports
                reports, size = [], 0
            reports.append(report)
            size, at_ms = size + len(report), header.max_timestamp
    if reports:
        yield at_ms, reports


def _valid_prefix(data: bytes) -> bytes:
    """Returns the data before the first torn or damaged batch."""
    end = 0
    while end < len(data):
        try:
            header = read_header(data, end)
        except ProtocolError:
            break
        if not check_crc(data, end, header):
            break
        end += header.size
    return data[:end]
