"""Marker files in a damaged log's directory, which persist its damaged state across restarts.

    records-lost       records are missing, although the segments may look intact. The first line has the reason.
                       If short segments are the only cause, further lines identify the last write that each lacks
    damage-found       invalid bytes are corruption, and must not be mistaken for a write torn by a power failure.
                       It lists the damaged segments, which the next start verifies
    no-other-replica   no replica can repair the log, so an operator may accept the loss (`storage/salvage.py`)

The functions raise `OSError`. Only `mark_lost_records` and `forget_lost_records` fsync.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import closing
from typing import Final, NamedTuple

from sprawl.base.runtime import FileSystem
from sprawl.base.runtime.checksums import read_if_readable

RECORDS_LOST: Final = "records-lost"
_DAMAGE_FOUND: Final = "damage-found"
_NO_OTHER_REPLICA: Final = "no-other-replica"


class MissingWrite(NamedTuple):
    """The last write to a segment that the write-ahead log had. A file with these bytes is that segment."""

    segment: int
    position: int
    size: int
    checksum: int


def mark_lost_records(files: FileSystem, directory: str, reason: str, write: MissingWrite | None = None) -> None:
    """Records a loss. It ends when the segments have all missing writes again, unless any call has had no `write`."""
    earlier = missing_writes(files, directory)
    is_final = not earlier and lost_records(files, directory) is not None
    writes = [] if write is None or is_final else sorted({*earlier, write})
    lines = [reason, *(" ".join(map(str, numbers)) for numbers in writes)]
    files.write_atomic(f"{directory}/{RECORDS_LOST}", "".join(f"{line}\n" for line in lines).encode())


def lost_records(files: FileSystem, directory: str) -> str | None:
    """Returns the reason given to `mark_lost_records`, or None."""
    path = f"{directory}/{RECORDS_LOST}"
    if not files.exists(path):
        return None
    return _read_text(files, path).partition("\n")[0] or "acknowledged records may be missing"


def missing_writes(files: FileSystem, directory: str) -> list[MissingWrite]:
    """Returns the writes that would end the recorded loss, or an empty list if nothing does."""
    rows = [line.split() for line in _read_text(files, f"{directory}/{RECORDS_LOST}").split("\n")[1:]]
    is_valid = all(len(row) == len(MissingWrite._fields) and "".join(row).isdecimal() for row in rows)
    return [MissingWrite(*map(int, row)) for row in rows] if is_valid else []


def forget_lost_records(files: FileSystem, directory: str) -> None:
    files.remove(f"{directory}/{RECORDS_LOST}")
    files.sync_dir(directory)


def mark_damage_found(files: FileSystem, directory: str, segments: Collection[int] = ()) -> None:
    listed = suspect_segments(files, directory)
    with closing(files.open(f"{directory}/{_DAMAGE_FOUND}", create=True)) as file:
        if new := sorted(set(segments) - listed):
            file.append([f"{base}\n".encode() for base in new])


def suspect_segments(files: FileSystem, directory: str) -> set[int]:
    """Returns the base offsets given to `mark_damage_found`."""
    return {int(word) for word in _read_text(files, f"{directory}/{_DAMAGE_FOUND}").split() if word.isdecimal()}


def was_damage_found(files: FileSystem, directory: str) -> bool:
    return files.exists(f"{directory}/{_DAMAGE_FOUND}")


def mark_no_other_replica(files: FileSystem, directory: str, leader_epoch: int) -> None:
    if sole_replica_epoch(files, directory) != leader_epoch:
        with closing(files.open(f"{directory}/{_NO_OTHER_REPLICA}", create=True)) as file:
            file.truncate(0)
            file.append([f"{leader_epoch}\n".encode()])


def sole_replica_epoch(files: FileSystem, directory: str) -> int | None:
    """Returns the partition's leader epoch if the log is damaged and has no other replica, and otherwise None."""
    text = _read_text(files, f"{directory}/{_NO_OTHER_REPLICA}")
    return int(text) if text.isdecimal() else None


def forget_no_other_replica(files: FileSystem, directory: str) -> None:
    if files.exists(f"{directory}/{_NO_OTHER_REPLICA}"):
        files.remove(f"{directory}/{_NO_OTHER_REPLICA}")


def forget_damage(files: FileSystem, directory: str) -> None:
    for name in (RECORDS_LOST, _NO_OTHER_REPLICA, _DAMAGE_FOUND):
        if files.exists(f"{directory}/{name}"):
            files.remove(f"{directory}/{name}")


def _read_text(files: FileSystem, path: str) -> str:
    """Returns an empty string for a missing or unreadable marker."""
    return read_if_readable(files, path).decode(errors="replace").strip()
