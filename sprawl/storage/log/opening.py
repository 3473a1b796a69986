"""Recovers a log's directory, and checks it against the log's recorded bounds (`files/log_bounds.py`).

The recorded bounds decide where the log starts. The small files in its directory have no checksums, so they count only
for a log without recorded bounds, and are otherwise corrected.
"""

from __future__ import annotations

import errno
import logging
import posixpath
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from sprawl.base.config.topics import Durability, TopicConfig
from sprawl.base.reporting.repairs import FileRepairs
from sprawl.base.runtime import FileSystem
from sprawl.base.runtime.interface import is_full
from sprawl.storage.files.damage_markers import (
    forget_lost_records,
    lost_records,
    mark_lost_records,
    missing_writes,
    was_damage_found,
)
from sprawl.storage.files.directories import PartitionDirectory
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.index import LogIndex
from sprawl.storage.files.log_bounds import BoundsFile, LogBounds
from sprawl.storage.files.log_start_file import DamagedStartError, reset_files, rewrite_start, start_in_files
from sprawl.storage.files.stray_copies import StrayCopies
from sprawl.storage.log.rebuild import finish_rebuild
from sprawl.storage.log.recovery import Recovered, recover
from sprawl.storage.wal.write_ahead_replay import has_write

log = logging.getLogger(__name__)

_METADATA_TOPIC: Final = "__cluster_metadata"


def has_recorded_bounds(topic: str, config: TopicConfig) -> bool:
    """Returns False for the metadata log, which the quorum verifies, and for logs that only cache the object store."""
    return topic != _METADATA_TOPIC and config.durability is not Durability.STORE


@dataclass(frozen=True, slots=True)
class LogOpening:
    """See `recover` for `power_failed`, `clean_end` and `page_cache_id`. The methods raise `OSError`."""

    files: FileSystem
    disk: DiskWork
    bounds_file: BoundsFile
    repairs: FileRepairs
    directory: PartitionDirectory
    index: LogIndex
    config: TopicConfig
    power_failed: bool | None
    clean_end: int | None
    page_cache_id: str | None
    strays: StrayCopies
    was_sealed: bool
    """True if the log's bounds were sealed at startup. A damaged log gets that seal back."""

    async def run(self) -> tuple[Recovered, LogBounds]:
        """Returns the recovered state, and the bounds that the log must have."""
        recorded = self.bounds_file.get(self.directory.topic_id, self.directory.partition)
        if recorded is not None and self.was_sealed:
            recorded = replace(recorded, is_sealed=True)
        if recorded is not None and recorded.is_resetting:
            recorded = await self._reset(recorded)
        if recorded is not None and recorded.is_rebuilding:
            recorded = await self._finish_rebuild(recorded)

        was_compacted = recorded is None and self.index.compacted_until() > 0
        recovered = await self._recover(recorded)
        bounds = await self._check_start(recovered, recorded, was_compacted=was_compacted)
        if recovered.damaged is not None:
            return recovered, bounds

        bounds = replace(bounds, is_sealed=False)
        if not recovered.segments:
            return recovered, bounds

        end = recovered.segments[-1].next_offset
        if bounds.start <= end:
            return recovered, bounds
        if self.config.durability is Durability.FSYNC and recorded is None:
            recovered.damaged = f"its log start offset is {bounds.start}, but its segment files end at offset {end}"
            return recovered, replace(bounds, start=end)

        # Records below the start may be missing, because they were deleted before they were written or synced.
        recovered.close()
        bounds = await self._reset(replace(bounds, first_segment=bounds.start, end=bounds.start, epochs=()))
        return await self._recover(bounds), bounds

    async def _finish_rebuild(self, bounds: LogBounds) -> LogBounds:
        self.index.forget()
        await self.index.flush()
        if self.index.broken:
            raise OSError(errno.EIO, "a repair cannot be completed, because writing the log index failed")
        return await finish_rebuild(self.files, self.disk, self.bounds_file, self.directory.path, bounds, self.strays)

    async def _reset(self, bounds: LogBounds) -> LogBounds:
        """Replaces the segments with an empty one, in the steps of `Truncation.reset_to`."""
        await self._record(replace(bounds, is_resetting=True))
        await self.disk.run(reset_files, self.files, self.directory.path, bounds.first_segment, bounds.start)
        return await self._record(replace(bounds, is_resetting=False))

    async def _record(self, bounds: LogBounds) -> LogBounds:
        if has_recorded_bounds(self.directory.topic, self.config):
            self.bounds_file.put(bounds)
            await self.bounds_file.store()
        return bounds

    async def _lost_records(self) -> str | None:
        """Returns why records are missing, unless an operator has put back the segments that had them."""
        path = self.directory.path
        lost = lost_records(self.files, path)
        writes = [] if lost is None else missing_writes(self.files, path)
        if not writes or not all([await has_write(self.files, path, write) for write in writes]):
            return lost
        await self.disk.run(forget_lost_records, self.files, path)
        return None

    async def _recover(self, recorded: LogBounds | None) -> Recovered:
        path = self.directory.path
        was_killed = self.power_failed is False and self.clean_end is None
        trusts_page_cache = was_killed and self.config.durability is not Durability.FSYNC
        lost = await self._lost_records()
        is_damaged = lost is not None or was_damage_found(self.files, path)

        recovered = await recover(
            self.files,
            self.disk,
            path,
            self.index,
            self.config.index_interval_bytes,
            bounds=recorded,
            lost=lost,
            power_failed=False if is_damaged else self.power_failed,  # damage must not be cut off as a torn end
            clean_end=self.clean_end,
            page_cache_id=self.page_cache_id if trusts_page_cache else None,
            strays=self.strays if has_recorded_bounds(self.directory.topic, self.config) else None,
        )

        if recorded is not None and not recovered.segments and lost is None:
            if self.clean_end == recorded.local_start == recorded.end:
                recovered.damaged = None  # the log was empty
                self.index.forget()
            else:
                lost = f"all segment files are missing, with the records from offset {recorded.local_start} onward"
                recovered.damaged = lost
                if recorded.end <= recorded.local_start:  # the next start would accept its new, empty segment
                    await self.disk.run(mark_lost_records, self.files, path, lost)

        if recovered.damaged:
            log.error(
                "%s: %s; serving any earlier records, and rejecting new ones until it is repaired",
                path,
                recovered.damaged,
            )
        return recovered

    async def _check_start(self, recovered: Recovered, recorded: LogBounds | None, *, was_compacted: bool) -> LogBounds:
        """Returns the recorded bounds after correcting the start files, or derives new bounds from those files."""
        directory = self.directory
        first_segment = recovered.segments[0].base_offset if recovered.segments else None
        try:
            start = start_in_files(self.files, directory.path, first_segment)
        except DamagedStartError:
            if recorded is None and directory.topic != _METADATA_TOPIC:
                raise
            start = None

        if recorded is not None:
            bounds = replace(recorded, topic=directory.topic)
        else:
            known_start = (first_segment or 0) if start is None else start
            bounds = LogBounds(
                topic_id=directory.topic_id,
                partition=directory.partition,
                topic=directory.topic,
                start=known_start,
                first_segment=known_start if first_segment is None else first_segment,
                end=recovered.stable_end,
                was_compacted=was_compacted,
            )

        if start != bounds.start:
            await self._rewrite_start(bounds, is_repair=start is None or self.clean_end is not None)
        return bounds

    async def _rewrite_start(self, bounds: LogBounds, *, is_repair: bool) -> None:
        """Corrects the start files. After a crash they may differ from the bounds without being damaged."""
        path = self.directory.path
        try:
            await self.disk.run(rewrite_start, self.files, path, bounds.start, bounds.first_segment)
        except OSError as error:
            if not is_full(error):
                raise
            log.warning("%s: cannot correct the file with its log start offset until the next start: %s", path, error)
            return

        if is_repair:
            reason = f"the file with the log start offset was damaged or missing; restored offset {bounds.start}"
            log.warning("%s: %s", path, reason)
            self.repairs.record(posixpath.basename(path), reason)
