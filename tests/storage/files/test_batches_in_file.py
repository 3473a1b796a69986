"""Table writers find old records in files, so that another process can read them."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from sprawl.storage.files import batches_in_file
from sprawl.storage.files.batches_in_file import BatchesInFile
from sprawl.storage.log.log import Log
from sprawl_protocol.batches import headers
from tests.storage.conftest import Disk, append, written

BYTES = 1000
RECORDS = 80


@asynccontextmanager
async def old_log(disk: Disk, **config: str) -> AsyncIterator[Log]:
    """Reopened, because the index learns of new records a little later."""
    async with disk.log(index_interval_bytes="300", **config) as log:
        for number in range(RECORDS // 2):
            append(log, 2, epoch=number // 10)
        await written(log)
    async with disk.log(index_interval_bytes="300", **config) as log:
        yield log


def change_byte(path: Path, position: int) -> None:
    data = bytearray(path.read_bytes())
    data[position] ^= 1
    path.write_bytes(data)


def found_by(log: Log, offset: int, until: int = RECORDS) -> BatchesInFile | None:
    return log.reader.batches_in_file(offset, BYTES, until)


@pytest.mark.parametrize("segment_bytes", ["3000", "1000000"])
async def test_file_range_contains_batches_of_one_leader_epoch(disk: Disk, segment_bytes: str) -> None:
    async with old_log(disk, internal_segment_bytes=segment_bytes) as log:
        places = [(offset, found_by(log, offset)) for offset in range(RECORDS)]
        found = [(offset, place, b"".join(place.read())) for offset, place in places if place is not None]
        assert len(found) > RECORDS // 4
        for offset, place, data in found:
            assert place.begin <= offset < place.end
            assert len(data) == place.size
            assert {header.partition_leader_epoch for _, header in headers(data)} == {place.epoch}
            assert len(data) <= 2 * BYTES


async def test_file_range_ends_at_the_read_limit(disk: Disk) -> None:
    async with old_log(disk) as log:
        places = [(until, found_by(log, 0, until)) for until in range(RECORDS)]
        ends = [(until, place.end) for until, place in places if place is not None]
        assert ends
        assert all(end <= until for until, end in ends)


@pytest.mark.parametrize("at_once", [100, 300, 10_000])
async def test_reading_ends_before_damaged_batches(disk: Disk, at_once: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also if some are larger than what is read at once."""
    monkeypatch.setattr(batches_in_file, "_CHUNK_BYTES", at_once)
    async with old_log(disk) as log:
        place = found_by(log, 0)
        assert place is not None
        whole = b"".join(place.read())
        assert len(whole) == place.size
        ends = [at + header.size for at, header in headers(whole)]
        change_byte(Path(place.path), place.position + ends[1] + 70)
        assert b"".join(place.read()) == whole[: ends[1]]
        assert not list(place._replace(path="gone").read())


async def test_deleted_records_have_no_file_range(disk: Disk) -> None:
    async with old_log(disk) as log:
        log.start.advance(10)
        assert found_by(log, 9) is None
        assert found_by(log, 10) is not None
