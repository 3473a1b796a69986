"""Recognizes the files that compaction never reaches, by their paths within a data directory."""

from __future__ import annotations

from sprawl.storage.files.directories import DAMAGED_COPY, STRAY


def is_set_aside(file: str) -> bool:
    return file.partition("/")[0].endswith(STRAY)


def is_kept_by_repair(file: str) -> bool:
    return file.split("/")[1:2] == [DAMAGED_COPY] and not is_set_aside(file)


def listed_separately(file: str) -> str:
    """Returns the file's name if it needs its own row in a result, and an empty string otherwise."""
    return file if is_set_aside(file) or is_kept_by_repair(file) else ""
