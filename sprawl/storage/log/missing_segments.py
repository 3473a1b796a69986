"""Compares a log's segment files with its recorded bounds and its index, before recovery reads them.

An empty file replaces each missing segment, so that the rest of the broker sees only one kind of damage: a segment
that is shorter than it should be. The functions raise `OSError`.
"""

from __future__ import annotations

from itertools import pairwise

from sprawl.base.runtime import FileSystem
from sprawl.storage.files.index import LogIndex
from sprawl.storage.files.segment import file_name


def finish_deletions(files: FileSystem, directory: str, bases: list[int], local_start: int) -> list[int]:
    """Removes the segments whose deletion is recorded, and returns the base offsets of the others."""
    deleted = [base for base, next_base in pairwise(bases) if next_base <= local_start]
    for base in deleted:
        files.remove(f"{directory}/{file_name(base)}")
    return bases[len(deleted) :]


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
