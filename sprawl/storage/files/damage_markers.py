"""Marker files in a damaged log's directory, which persist its damaged state across restarts.

    records-lost       WAL replay could not restore records, although the segments may look intact
    damage-found       invalid bytes are corruption, and must not be mistaken for a write torn by a power failure
    no-other-replica   no replica can repair the log, so an operator may accept the loss (`storage/salvage.py`)

The functions raise `OSError`. Only `mark_lost_records` fsyncs.
"""

from __future__ import annotations

from contextlib import closing
from typing import Final

from sprawl.base.runtime import FileSystem

RECORDS_LOST: Final = "records-lost"
_DAMAGE_FOUND: Final = "damage-found"
_NO_OTHER_REPLICA: Final = "no-other-replica"


def mark_lost_records(files: FileSystem, directory: str, reason: str) -> None:
    files.write_atomic(f"{directory}/{RECORDS_LOST}", f"{reason}\n".encode())


def lost_records(files: FileSystem, directory: str) -> str | None:
    """Returns the reason given to `mark_lost_records`, or None."""
    path = f"{directory}/{RECORDS_LOST}"
    return files.read_bytes(path).decode(errors="replace").strip() if files.exists(path) else None


def mark_damage_found(files: FileSystem, directory: str) -> None:
    files.open(f"{directory}/{_DAMAGE_FOUND}", create=True).close()


def was_damage_found(files: FileSystem, directory: str) -> bool:
    return files.exists(f"{directory}/{_DAMAGE_FOUND}")


def mark_no_other_replica(files: FileSystem, directory: str, leader_epoch: int) -> None:
    if sole_replica_epoch(files, directory) != leader_epoch:
        with closing(files.open(f"{directory}/{_NO_OTHER_REPLICA}", create=True)) as file:
            file.truncate(0)
            file.append([f"{leader_epoch}\n".encode()])


def sole_replica_epoch(files: FileSystem, directory: str) -> int | None:
    """Returns the partition's leader epoch if the log is damaged and has no other replica, and otherwise None."""
    try:
        return int(files.read_bytes(f"{directory}/{_NO_OTHER_REPLICA}"))
    except (FileNotFoundError, ValueError):
        return None


def forget_damage(files: FileSystem, directory: str) -> None:
    for name in (RECORDS_LOST, _NO_OTHER_REPLICA, _DAMAGE_FOUND):
        if files.exists(f"{directory}/{name}"):
            files.remove(f"{directory}/{name}")
