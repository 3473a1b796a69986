"""The ordered segments of one log: lookup by offset, the active segment, and when to roll."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import Final

from sprawl.base.config.append_rules import AppendRules
from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import FileSystem
from sprawl.storage.files.segment import DELETED, Segment, base_offsets_in, file_name

_BASE_OFFSET: Final = attrgetter("base_offset")
MAX_OFFSET_DELTA = 2**31 - 1
"""Largest offset range of a segment, because Kafka's offset index stores 32-bit relative offsets."""


class Segments:
    def __init__(self, files: FileSystem, directory: str, segments: list[Segment]) -> None:
        self._files = files
        self._directory = directory
        self.all = segments

    def __iter__(self) -> Iterator[Segment]:
        return iter(self.all)

    def __len__(self) -> int:
        return len(self.all)

    def __getitem__(self, index: int) -> Segment:
        return self.all[index]

    @property
    def active(self) -> Segment:
        return self.all[-1]

    @property
    def size_bytes(self) -> int:
        return sum(segment.size for segment in self.all)

    def index_for_offset(self, offset: int) -> int:
        """Returns the index of the segment that contains `offset`, or would contain it."""
        return max(bisect_right(self.all, offset, key=_BASE_OFFSET) - 1, 0)

    def has(self, run: Sequence[Segment]) -> bool:
        """Returns True if exactly these segment objects are consecutive in the log."""
        index = self.index_for_offset(run[0].base_offset)
        current = self.all[index : index + len(run)]
        return len(current) == len(run) and all(one is other for one, other in zip(current, run, strict=True))

    def after(self, segment: Segment) -> Segment | None:
        index = self.index_for_offset(segment.base_offset) + 1
        return self.all[index] if index < len(self.all) else None

    def add(self, base_offset: int, now_ms: int) -> Segment:
        """Rolls a new active segment. The caller fsyncs the directory. Raises `OSError`."""
        file = self._files.open(f"{self._directory}/{file_name(base_offset)}", create=True)
        segment = Segment(base_offset, file, file.size, base_offset, created_ms=now_ms, modified_ms=now_ms)
        assert file.size == 0, "a new segment's file is new"
        self.all.append(segment)
        return segment

    def is_full(self, rules: AppendRules, jitter_ms: int, size: int, last_offset: int, timestamp: int) -> bool:
        """Returns True if a batch of `size` bytes, whose largest timestamp is `timestamp`, needs a new segment.

        As in Kafka, segment.ms compares record timestamps, so old records that are produced today use their own time.
        """
        active = self.all[-1]
        if not active.size:
            return False
        return (
            active.size + size > rules.max_segment_bytes
            or last_offset - active.base_offset > MAX_OFFSET_DELTA
            or (active.first_timestamp >= 0 and timestamp - active.first_timestamp > rules.roll_ms - jitter_ms)
        )

    def is_old(self, config: TopicConfig, jitter_ms: int, now_ms: int) -> bool:
        """Returns True if the active segment is old enough to be rolled without a new record."""
        active = self.all[-1]
        return now_ms - active.created_ms > config.closing_ms - jitter_ms and not active.is_empty

    def take_first(self, count: int) -> list[Segment]:
        """Removes the oldest segments from the log. Their files are marked as deleted, and the caller removes them.

        They must have been fsynced. Otherwise a power failure could bring one back torn, and recovery would discard all
        later segments.
        """
        removed = self.all[:count]
        self.all[:count] = []
        for segment in removed:
            if self._files.exists(segment.file.path):  # another program may have removed it
                self._files.rename(segment.file.path, segment.file.path + DELETED)
        return removed

    def replace(self, run: Sequence[Segment], new: Segment) -> None:
        """Replaces several segments with one that spans their offsets, and closes their files."""
        index = self.index_for_offset(run[0].base_offset)
        self.all[index : index + len(run)] = [new]
        for segment in run:
            segment.file.close()

    def remove_files_after(self, segment: Segment) -> None:
        """Durably removes the files after `segment`, newest first so that no gap appears. Blocks, and raises `OSError`.

        This includes unlisted files, which a damaged log has past the damage.
        """
        later_bases = [base for base in base_offsets_in(self._files, self._directory) if base > segment.base_offset]
        for base in reversed(later_bases):
            self._files.remove(f"{self._directory}/{file_name(base)}")
        if later_bases:
            self._files.sync_dir(self._directory)

    def move_files_to(self, directory: str, first_base: int = 0) -> None:
        """Durably moves the segment files from `first_base` onward, newest first. Blocks, and raises `OSError`."""
        for base in reversed(base_offsets_in(self._files, self._directory)):
            if base >= first_base:
                self._files.rename(f"{self._directory}/{file_name(base)}", f"{directory}/{file_name(base)}")
        for changed in (directory, self._directory):
            self._files.sync_dir(changed)

    def end_with(self, segment: Segment) -> None:
        """Closes the segments after `segment`, whose files have been removed."""
        while self.active is not segment:
            self.all.pop().file.close()

    def reset(self, base_offset: int, now_ms: int) -> None:
        """Replaces all segments with one empty segment at `base_offset`. Raises `OSError`."""
        file = self._files.open(f"{self._directory}/{file_name(base_offset)}")
        self.close()
        self.all[:] = [Segment(base_offset, file, file.size, base_offset, created_ms=now_ms, modified_ms=now_ms)]

    def close(self) -> None:
        for segment in self.all:
            segment.file.close()
