"""Recognizes the files that compaction never reaches, by their paths within a data directory."""

from __future__ import annotations

from sprawl.storage.files.directories import DAMAGED_COPY, DELETED, STRAY
from sprawl.storage.files.kept_logs import KEPT


def is_set_aside(file: str) -> bool:
    return file.partition("/")[0].endswith(STRAY)


def is_kept_by_repair(file: str) -> bool:
    return file.split("/")[1:2] == [DAMAGED_COPY] and not is_set_aside(file)


def awaits_deletion(file: str) -> bool:
    """Returns True for a file that retention or a reassignment has discarded, until `file.delete.delay.ms` is over."""
    directory = file.partition("/")[0]
    is_discarded = file.endswith(".deleted") or directory.endswith(DELETED)
    return is_discarded and not directory.endswith((STRAY, KEPT))


def listed_separately(file: str) -> str:
    """Returns the file's name if it needs its own row in a result, and an empty string otherwise."""
    return file if is_set_aside(file) or is_kept_by_repair(file) else ""
