"""Sets aside the records that leave a log although no retention rule has expired them.

They go to `cut.<topic ID>.<partition>.<offset>.<time>-stray/<topic>-<partition>`, in files that `sprawl-admin topic
import` can read. Only an operator or a purge removes such a directory, and an erasure rewrites it.
"""

from __future__ import annotations

import itertools
import logging
import posixpath
import re
from collections.abc import Iterable
from typing import Final, NamedTuple
from uuid import UUID

from sprawl.base.runtime import FileSystem
from sprawl.storage.files.directories import STRAY, PartitionDirectory
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.intact_runs import IntactRun, copy_run, end_of_intact_batches, scan_segment
from sprawl.storage.files.segment import base_offsets_in, file_name

log = logging.getLogger(__name__)

_DAMAGED: Final = ".damaged"
"""Suffix of a damaged segment, which `topic import` ignores. Its intact batches are in files of their own."""


def stray_path(directory: PartitionDirectory, offset: int, now_ms: int) -> str:
    """Returns the directory for a log's records from `offset` onward."""
    root, name = posixpath.split(directory.path)
    return f"{root}/cut.{directory.topic_id.hex}.{directory.partition}.{offset}.{now_ms}{STRAY}/{name}"


class StrayCopies:
    """Sets aside files of one log, in the order of their offsets. The methods are durable, and raise `OSError`.

    It starts another directory where files overlap, and where a gap may hide the marker of a transaction, because the
    import would otherwise give those records the outcome of their producer's next transaction.
    """

    def __init__(self, files: FileSystem, disk: DiskWork, directory: PartitionDirectory, now_ms: int) -> None:
        self._files = files
        self._disk = disk
        self._directory = directory
        self._now_ms = now_ms
        self.paths: list[str] = []
        """The directories that it has created."""
        self._end = 0
        self._has_transactions = False

    async def move(self, path: str) -> None:
        """Sets a segment file aside, or removes it if it is empty."""
        segment = await scan_segment(self._files, path)
        if not segment.size:
            self._files.remove(path)
        elif segment.is_intact:
            self._files.rename(path, f"{await self._directory_for(segment.runs)}/{file_name(segment.base)}")
        else:
            await self.copy(segment.all_runs)
            directory = self.paths[-1] if self.paths else await self._create(segment.base)
            self._files.rename(path, f"{directory}/{file_name(segment.base)}{_DAMAGED}")
        for changed in (*self.paths[-1:], posixpath.dirname(path)):
            await self._disk.run(self._files.sync_dir, changed)

    async def copy(self, runs: Iterable[IntactRun]) -> None:
        for run in runs:
            directory = await self._directory_for([run])
            await copy_run(self._files, run, f"{directory}/{file_name(run.start)}")
            await self._disk.run(self._files.sync_dir, directory)

    async def _directory_for(self, runs: list[IntactRun]) -> str:
        start = runs[0].start
        if not self.paths or start < self._end or (start > self._end and self._has_transactions):
            await self._create(start)
        self._end = runs[-1].end
        self._has_transactions |= any(run.has_transactions for run in runs)
        return self.paths[-1]

    async def _create(self, offset: int) -> str:
        names = (stray_path(self._directory, offset, time) for time in itertools.count(self._now_ms))
        path = next(name for name in names if not self._files.exists(name))
        await self._disk.run(self._files.make_dirs, path)
        for parent in (posixpath.dirname(path), posixpath.dirname(self._directory.path)):
            await self._disk.run(self._files.sync_dir, parent)

        log.warning(
            "%s: records from offset %d onward are set aside for `sprawl-admin topic import` in %s",
            posixpath.basename(path),
            offset,
            path,
        )
        self.paths.append(path)
        self._end = offset
        self._has_transactions = False
        return path


class StrayCopy(NamedTuple):
    """A `cut.*-stray` directory. Sorting puts the oldest first."""

    time_ms: int
    topic_id: UUID
    partition: int
    start: int
    path: str


def stray_directories(files: FileSystem, root: str) -> list[str]:
    """Returns all set-aside directories, including whole replicas. It blocks on the disk, and raises `OSError`."""
    return sorted(f"{root}/{name}" for name in files.list(root) if name.endswith(STRAY))


def find_stray_copies(files: FileSystem, root: str) -> list[StrayCopy]:
    """Returns the copies in a data directory, oldest first. It blocks on the disk, and raises `OSError`."""
    pattern = re.compile(rf"cut\.([0-9a-f]{{32}})\.([0-9]+)\.([0-9]+)\.([0-9]+){STRAY}")
    matches = filter(None, map(pattern.fullmatch, files.list(root)))
    return sorted(
        StrayCopy(int(match[4]), UUID(match[1]), int(match[2]), int(match[3]), f"{root}/{match[0]}")
        for match in matches
    )


async def remove_stray_copy(files: FileSystem, disk: DiskWork, copy: StrayCopy) -> range:
    """Removes a copy without needing free space, and returns the offsets of its intact batches. Raises `OSError`.

    The newest segment goes first, so that an interrupted removal leaves no gap that hides a transaction marker.
    """

    def newest_first() -> list[str]:
        directories = [f"{copy.path}/{name}" for name in files.list(copy.path)]
        return [f"{path}/{file_name(base)}" for path in directories for base in reversed(base_offsets_in(files, path))]

    segments = await disk.run(newest_first)
    end = await end_of_intact_batches(files, segments[0]) if segments else copy.start
    for segment in segments:
        await disk.run(files.remove, segment)
    await disk.run(files.remove_tree, copy.path)
    await disk.run(files.sync_dir, posixpath.dirname(copy.path))
    return range(copy.start, end)
