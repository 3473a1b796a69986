"""Keeps the segments that a repair removes from an open log or collects for it, until the replica is in sync.

Until then, the leader may fail, and these may be the only copy of a record. `files/log_copies.py` has the layout.
The methods raise `ApiError` and `OSError`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from sprawl.base.runtime import FileSystem
from sprawl.storage.files.directories import DAMAGED_COPY
from sprawl.storage.files.intact_runs import IntactRun, ScannedSegment, copy_run, scan_segment
from sprawl.storage.files.log_copies import CopySources, create_copy, create_former_copy, former_copies, store_sources
from sprawl.storage.files.segment import base_offsets_in, file_name
from sprawl.storage.files.stray_copies import StrayCopies
from sprawl.storage.log.flusher import LogFlusher
from sprawl.storage.log.log_core import LogCore
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.missing_segments import discard_segment


class RepairCopies:
    __slots__ = ("_flusher", "_log", "_path", "_state", "exist")

    def __init__(self, log: LogCore, state: LogState, flusher: LogFlusher) -> None:
        self._log = log
        self._flusher = flusher
        self._state = state
        self._path = f"{state.directory}/{DAMAGED_COPY}"
        self.exist = state.files.exists(self._path)

    async def begin(self) -> str:
        """Returns a directory for segments that a repair is about to remove."""
        return await self._add(create_former_copy)

    async def create(self, name: str) -> str:
        """Returns the directory of a copy from another replica or the cloud tier."""
        return await self._add(partial(create_copy, name=name))

    async def store_sources(self, sources: CopySources) -> None:
        await self._add(partial(store_sources, sources=sources))

    async def _add[T](self, write: Callable[[FileSystem, str], T]) -> T:
        """Raises `ApiError` once the log is closed, because its directory may then belong to a new topic."""
        self._log.check_usable()
        self.exist = True
        return await self._state.disk.run(write, self._state.files, self._state.directory)

    async def keep_from(self, offset: int) -> None:
        """Keeps the intact batches from `offset` onward, before a repair truncates them."""
        log = self._log
        self._flusher.write_pending()
        copy = await self.begin()
        boundary = log.segments[log.segments.index_for_offset(offset)]
        for run in (await self._scan(boundary.file.path)).runs:
            if run.end > offset:
                await copy_run(self._state.files, run, f"{copy}/{file_name(max(run.start, offset))}", offset)
        await log.generation.void()
        await self._state.disk.run(log.segments.move_files_to, copy, boundary.base_offset + 1)

    async def set_aside(self) -> None:
        """Sets aside the former segments with records that the log lacks now, and removes all other copies."""
        state = self._state
        self._flusher.write_pending()
        for name in await state.disk.run(former_copies, state.files, state.directory):
            strays = StrayCopies(state.files, state.disk, self._log.location, state.clock.wall_ms())
            may_have_markers = False
            for base in base_offsets_in(state.files, f"{state.directory}/{name}"):
                former = await self._scan(f"{state.directory}/{name}/{file_name(base)}")
                is_needed = not await self._has_all(former.runs)
                if is_needed or may_have_markers:
                    await discard_segment(state.files, former.path, strays)
                may_have_markers = is_needed and any(run.has_transactions for run in former.runs)
        await self.remove()

    async def _has_all(self, former_runs: list[IntactRun]) -> bool:
        """Returns True if the log has these records from its start onward, in batches that nothing has emptied."""
        log = self._log
        wanted = [run for run in former_runs if run.end > log.log_start_offset]
        if not wanted:
            return True
        first, last = (log.segments.index_for_offset(offset) for offset in (wanted[0].start, wanted[-1].end - 1))
        paths = [segment.file.path for segment in log.segments.all[first : last + 1]]
        present = [run for path in paths for run in (await self._scan(path)).runs]

        for run in wanted:
            offset = max(run.start, log.log_start_offset)
            for other in present:
                if other.epoch == run.epoch and other.compacted_until <= offset < other.end:
                    offset = other.end
            if offset < run.end:
                return False
        return True

    async def _scan(self, path: str) -> ScannedSegment:
        return await scan_segment(self._state.files, path, None, self._log.volume)

    async def remove(self) -> None:
        if self._state.files.exists(self._path):
            await self._state.disk.run(self._state.files.remove_tree, self._path)
        self.exist = False
