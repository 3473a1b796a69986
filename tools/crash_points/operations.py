"""The operations that change files, as scripts. Each tells the model what a crash in its middle may leave."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any, Final
from uuid import UUID

from sprawl.broker.partitions.segment_repair import SegmentRepair
from sprawl.storage.cleanup.cleaner import Cleaner, CleanerSettings, due
from sprawl.storage.files.log_copies import create_former_copy
from sprawl.storage.files.segment import file_name
from sprawl.storage.log.writing import LARGE_RUN
from sprawl_protocol.errors import ApiError
from sprawl_protocol.records import HEADER_SIZE, headers
from tools.crash_points.model import LogModel, read_all
from tools.crash_points.stage import ORDERS, ROOT, WAL_SEGMENT_BYTES, StorageStage
from tools.simulated_runtime.disk import SimulatedDisk

_CLEANING: Final = CleanerSettings(enabled=True, backoff=0.0, memory_bytes=1 << 20, bytes_per_second=1e12)
_NAMESAKE: Final = UUID(int=3)


async def _nothing(stage: StorageStage, disk: SimulatedDisk) -> None:
    pass


Script = Callable[[StorageStage, SimulatedDisk], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class FileOperation:
    run: Script
    prepare: Script = _nothing
    """Runs before the first crash point."""
    settings: dict[str, str] = field(default_factory=dict)
    """Settings of the topic."""


async def _append(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Writes small batches, large ones that go straight to their segment, and waits until the segments have all."""
    await stage.write(2)
    await stage.write(1, value_bytes=4 * LARGE_RUN)
    await stage.write(2)
    await asyncio.sleep(1.1)


async def _append_under_quota(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Lets a quota cut a frame short, and writes other records to the offsets of the refused ones."""
    disk.quota_block = stage.rng.choice((256, 512))
    disk.quota_shortfall = stage.rng.choice((0, 1))  # one byte leaves all entries of the frame intact
    while not any(log.full for log in stage.logs.values()):
        await stage.write(1, everywhere=True)
    await asyncio.sleep(0.05)
    disk.quota_block, disk.quota_shortfall = None, 0
    while any(log.full for log in stage.logs.values()):
        await asyncio.sleep(0.1)


async def _roll(stage: StorageStage, disk: SimulatedDisk) -> None:
    stage.log.roll()


async def _compact(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Runs three times, because an aborted transaction leaves in three steps."""
    log, runtime = stage.log, stage.runtime
    cleaner = Cleaner(
        lambda: _CLEANING,
        runtime,
        lambda: [log],
        lambda _: log.durable_offset,
        lambda _: None,
        lambda _: log.log_end_offset,
    )
    for _ in range(3):
        log.transactions_replicated(log.durable_offset)
        work = due(log, log.last_stable_offset(log.durable_offset), runtime.clock.wall_ms())
        if work is not None:
            await cleaner.clean(work)
        await stage.write(1)
        log.roll()


async def _close_segment(stage: StorageStage, disk: SimulatedDisk) -> None:
    stage.log.roll()
    await stage.log.make_stable()
    stage.model.promise(stage.model.end, is_synced=True)


async def _expire(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Retention by size. Its segments may come back after a power failure."""
    stage.model.starts = range(stage.log.segments.active.base_offset + 1)
    await stage.manager.retention.apply(stage.log, stage.runtime.clock.wall_ms())
    await asyncio.sleep(0.05)


async def _delete_records(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Moves the log's start into the middle, and then to the end."""
    log, model = stage.log, stage.model
    for start in (model.end // 2, model.end):
        model.starts = range(model.starts[0], start + 1)
        log.start.advance(start)
        await log.start.until_stored()
        model.starts = range(start, start + 1)
        await stage.manager.retention.apply(log, stage.runtime.clock.wall_ms())
        await asyncio.sleep(0.05)


async def _truncate(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Cuts off the last batches, and then whole segments."""
    for count in (2, 12):
        offset = stage.model.batches[-count].header.base_offset
        stage.model.may_end_at(offset)
        await stage.log.truncation.truncate_to(offset)
        stage.model.cut(offset)
        await stage.write(1)


async def _reset(stage: StorageStage, disk: SimulatedDisk) -> None:
    offset = stage.model.may_restart_at = stage.rng.choice((0, stage.model.end // 2, stage.model.end + 100))
    await stage.log.truncation.reset_to(offset)
    stage.model.restart_at(offset)


async def _wal_segment(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Fills both files of the write-ahead log, so that the first one is overwritten."""
    await stage.write(10, value_bytes=WAL_SEGMENT_BYTES // 6)


async def _wipe(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Lets a short WAL segment follow a full one in the same file, whose older frames are then wiped."""
    await _wal_segment(stage, disk)
    for _ in range(3):
        await stage.write(1)
        await asyncio.sleep(32)


async def _checkpoint(stage: StorageStage, disk: SimulatedDisk) -> None:
    await stage.checkpoint()


async def _stop(stage: StorageStage, disk: SimulatedDisk) -> None:
    await stage.stop()


async def _delete(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Deletes a replica that has moved away, and takes it back with other records."""
    stage.model.may_restart_at = 0
    await stage.manager.delete(stage.log, may_return=True)
    stage.model.restart_at(0)
    await stage.open(stage.model)


async def _keep(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Deletes the topic so that it can come back."""
    await stage.manager.keep(stage.log)
    stage.model.promise(stage.model.end, is_synced=True)
    stage.model.is_kept = True


async def _undelete(stage: StorageStage, disk: SimulatedDisk) -> None:
    await stage.undelete(stage.model)


async def _undelete_beside_namesake(stage: StorageStage, disk: SimulatedDisk) -> None:
    stage.models[_NAMESAKE] = LogModel(_NAMESAKE, stage.model.topic, stage.model.config)
    await stage.open(stage.models[_NAMESAKE])
    await stage.write(2)
    await stage.undelete(stage.model)


async def _damage(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Flips a bit in the last record of the first segment, and lets a reader find it."""
    await _close_segment(stage, disk)
    segment = stage.log.segments[0]
    disk.corrupt(segment.file.path, segment.size - 2)
    stage.model.may_be_damaged = True
    stage.log.tail.clear()
    try:
        await read_all(stage.log)
    except ApiError:
        await stage.log.make_stable()  # until its note is synced, damage behind the checkpoint passes for a torn write
        return
    raise AssertionError("a flipped bit is not noticed")


async def _patch(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Repairs the segment with a batch from another replica."""

    async def read(partition: Any, offset: int, size: int) -> Any:
        batch = next(batch for batch in stage.models[ORDERS].batches if batch.header.next_offset > offset)
        return SimpleNamespace(buffers=[batch.data])

    assert await SegmentRepair(SimpleNamespace(read=read)).patch(SimpleNamespace(log=stage.log)), "not repaired"
    stage.model.may_be_damaged = False


async def _fetch_anew(stage: StorageStage, disk: SimulatedDisk) -> None:
    await stage.fetch_anew(stage.log, stage.model)
    stage.model.may_be_damaged = False


async def _restore_segment(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Runs the broker once without the newest segment, and then puts that file back, as an operator might."""
    files, path = stage.runtime.files, stage.log.segments.active.file.path
    await stage.stop()
    files.rename(path, f"{ROOT}/segment")
    await stage.start_again()
    assert stage.log.damaged is not None, "a missing segment is not noticed"

    await stage.stop()
    files.rename(f"{ROOT}/segment", path)
    disk.names.sync_entry(path)


async def _scatter(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Leaves the first segment only in a copy, and damages the last one differently in the log and the copy."""
    await _close_segment(stage, disk)
    files, directory = stage.runtime.files, stage.log.directory
    first, *_, last, active = (segment.file.path for segment in stage.log.segments)
    await stage.stop()
    copy = create_former_copy(files, directory)
    for path in (first, last):
        files.write_atomic(path.replace(directory, copy), files.read_bytes(path))
    if len(headers(data := files.read_bytes(last))) > 1:
        disk.corrupt(last.replace(directory, copy), len(data) - 1)
    disk.corrupt(last, HEADER_SIZE)
    disk.delete(first)
    disk.delete(active)

    stage.model.has_copies = True
    await stage.start_again()
    assert stage.log.damaged is not None, "a missing segment is not noticed"


async def _rebuild(stage: StorageStage, disk: SimulatedDisk) -> None:
    await stage.rebuild()


async def _leave_files(stage: StorageStage, disk: SimulatedDisk) -> None:
    """Adds files as from an earlier copy of the directory: one overlaps the first segment, and one follows the end."""
    files, directory = stage.runtime.files, stage.log.directory
    await stage.stop()
    batch = stage.model.batches[1]
    for base in (batch.header.base_offset, stage.model.end + 5):
        files.write_atomic(f"{directory}/{file_name(base)}", base.to_bytes(8, "big") + batch.data[8:])


async def _start(stage: StorageStage, disk: SimulatedDisk) -> None:
    await stage.start_again()


OPERATIONS: Final = {
    "append": FileOperation(_append),
    "quota": FileOperation(_append_under_quota),
    "roll": FileOperation(_roll),
    "compaction": FileOperation(_compact, _close_segment, {"cleanup.policy": "compact", "delete.retention.ms": "0"}),
    "retention": FileOperation(_expire, settings={"retention.bytes": "1000"}),
    "delete-records": FileOperation(_delete_records),
    "truncation": FileOperation(_truncate),
    "reset": FileOperation(_reset),
    "lap": FileOperation(_wal_segment),
    "checkpoint": FileOperation(_checkpoint),
    "stop": FileOperation(_stop),
    "delete": FileOperation(_delete),
    "keep": FileOperation(_keep),
    "undelete": FileOperation(_undelete, _keep),
    "undelete-as": FileOperation(_undelete_beside_namesake, _keep),
    "repair": FileOperation(_patch, _damage),
    "repair-by-truncation": FileOperation(_fetch_anew, _damage),
    "wipe": FileOperation(_wipe),
    "restored-segment": FileOperation(_start, _restore_segment),
    "rebuild": FileOperation(_rebuild, _scatter),
    "leftover-files": FileOperation(_start, _leave_files),
}
"""The replay of the write-ahead log is part of each recovery."""
