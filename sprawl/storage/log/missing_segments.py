"""Compares a log's segment files with its recorded bounds and its index, before recovery reads them.

An empty file replaces each missing segment, so that the rest of the broker sees only one kind of damage: a segment
that is shorter than it should be. Extra files are as ordinary as missing ones, because an operator may have put them
back, or copied the directory over an earlier copy. The functions raise `OSError`.
"""

from __future__ import annotations

from contextlib import closing
from itertools import pairwise

from sprawl.base.runtime import FileSystem
from sprawl.storage.files.directories import PartitionDirectory, read_metadata
from sprawl.storage.files.index import LogIndex
from sprawl.storage.files.intact_runs import end_of_intact_batches
from sprawl.storage.files.log_bounds import LogBounds
from sprawl.storage.files.segment import base_offsets_in, file_name
from sprawl.storage.files.stray_copies import StrayCopies


async def finish_deletions(
    files: FileSystem, directory: str, bases: list[int], bounds: LogBounds, strays: StrayCopies | None
) -> list[int]:
    """Removes the segments whose records are all below the recorded start, and returns the other base offsets.

    The name of the next file is no proof of that, because it may be the placeholder for a segment that is back.
    """
    candidates = [base for base, next_base in pairwise(bases) if next_base <= bounds.local_start]
    kept = []
    for base in candidates:
        path = f"{directory}/{file_name(base)}"
        end = await end_of_intact_batches(files, path)
        if end <= bounds.local_start:
            was_lost = bounds.lost_from is not None and bounds.lost_from < end and base < bounds.start
            await discard_segment(files, path, strays if was_lost else None)
        elif base < bounds.first_segment and _is_in_place(files, directory, bounds):
            await discard_segment(files, path, strays)
        else:
            kept.append(base)
    return kept + bases[len(candidates) :]


def _is_in_place(files: FileSystem, directory: str, bounds: LogBounds) -> bool:
    """Returns True if the recorded first segment exists, and is not a placeholder."""
    path = f"{directory}/{file_name(bounds.first_segment)}"
    if not files.exists(path):
        return False
    with closing(files.open(path)) as file:
        return file.size > 0 or bounds.end <= bounds.first_segment


async def discard_after_end(files: FileSystem, directory: PartitionDirectory, end: int, strays: StrayCopies) -> None:
    """Durably discards the files that follow the `end` of a cleanly closed log."""
    if not files.exists(directory.path):
        return
    for base in base_offsets_in(files, directory.path):
        path = f"{directory.path}/{file_name(base)}"
        is_extra = base > end or (base == end and await end_of_intact_batches(files, path) > end)
        if is_extra and read_metadata(files, directory.path) == directory.topic_id:
            await discard_segment(files, path, strays)


async def discard_segment(files: FileSystem, path: str, strays: StrayCopies | None) -> None:
    """Sets a file aside, or removes it without `strays`. Raises `OSError`, for example on a full disk."""
    if strays is None:
        files.remove(path)
    else:
        await strays.move(path)


def replace_missing(
    files: FileSystem, directory: str, index: LogIndex, bases: list[int], local_start: int
) -> list[int]:
    """Creates an empty file for each missing closed segment from `local_start` onward. Returns all base offsets."""
    expected = _indexed_chain(index, local_start, bases[-1])
    if not set(bases) <= set(expected):  # the index is lost or outdated, so only the start is known
        expected = [local_start, *bases] if bases[0] > local_start else bases

    for base in sorted(set(expected) - set(bases)):
        files.open(f"{directory}/{file_name(base)}", create=True).close()
    return expected


def _indexed_chain(index: LogIndex, start: int, last_base: int) -> list[int]:
    """Returns the base offsets of the contiguous segments from the one that contains `start` up to `last_base`."""
    if last_base <= start:
        return [last_base]

    summaries = index.summaries_before(last_base)
    chain = [base for base, summary in summaries.items() if base <= start < summary.next_offset][:1]
    while chain and (summary := summaries.pop(chain[-1], None)) is not None:
        chain.append(summary.next_offset)
    return chain
