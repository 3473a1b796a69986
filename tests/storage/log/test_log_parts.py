"""Recently written batches are served to consumers as regions of the segment file."""

from __future__ import annotations

import os
import time

import pytest

from sprawl.storage.log.log import Log
from sprawl.storage.log.reading import LogRegion
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import Record, build_batch, headers
from tests.storage.conftest import Disk

END = 1 << 40
NOW = 1_000_000
SIZE = 100_000


def append(log: Log, batches: int) -> None:
    for _ in range(batches):
        batch = memoryview(build_batch([Record(0, NOW, None, bytes(SIZE))]))
        log.append(batch, headers(batch), 0, NOW)
        log.write_pending()


def read(log: Log, offset: int, until: int = END) -> bytes | None:
    found = log.reader.file_region_now(offset, 1 << 20, until, log.segments.active.modified_ms, minimum_one=True)
    if found is None:
        return None
    return b"".join(each.read() for each in found.buffers) if isinstance(found, LogRegion) else b"".join(found.buffers)


def damage(path: str) -> None:
    with open(path, "r+b") as file:
        file.seek(SIZE // 2)
        file.write(b"damage")
    os.utime(path, (time.time() + 1, time.time() + 1))  # clocks of file systems are coarse


async def test_file_regions_contain_whole_batches(disk: Disk) -> None:
    async with disk.log() as log:
        append(log, 40)
        offset = 0
        while offset < 40:
            data = read(log, offset)
            if data is None:
                pytest.skip("this file system does not tell what is in memory")
            found = [header.base_offset for _, header in headers(data)]
            assert found == list(range(offset, found[-1] + 1))
            offset = found[-1] + 1
        data = read(log, 1)
        assert data is not None
        assert [header.base_offset for _, header in headers(data)] == [1, 2], "up to the next part"


async def test_files_that_another_process_changed_are_verified(disk: Disk) -> None:
    async with disk.log() as log:
        append(log, 20)
        if read(log, 0) is None:
            pytest.skip("this file system does not tell what is in memory")
        segment = log.segments.active
        log.tail.clear()
        damage(segment.file.path)
        with pytest.raises(ApiError) as refused:
            read(log, 0)
        assert refused.value.code is ErrorCode.KAFKA_STORAGE_ERROR


async def test_file_regions_exclude_truncated_and_deleted_records(disk: Disk) -> None:
    async with disk.log() as log:
        append(log, 20)
        await log.make_stable()
        await log.truncation.truncate_to(10)
        assert read(log, 0) is None
        append(log, 20)
        log.start.advance(5)
        with pytest.raises(ApiError) as refused:
            read(log, 0)
        assert refused.value.code is ErrorCode.OFFSET_OUT_OF_RANGE
