"""Stores the log start offset next to the segments, in `log-start-offset` and, during a reset, in `reset-to`.

A log whose older records exist only in the cloud tier starts before its first segment, at the offset in
`log-start-in-tier`. These files have no checksums, so the recorded bounds (`log_bounds.py`) take precedence. Earlier
releases read only these files.

A reset is atomic. Once `reset-to` is durable, the old segments are void, and `finish_reset` removes them, either
immediately or at the next startup. Each of its steps is idempotent.

Functions that write block on the disk, so call them in a thread.
"""

from __future__ import annotations

from typing import Final

from sprawl.base.runtime import FileSystem
from sprawl.base.runtime.interface import is_damage
from sprawl.storage.files.segment import base_offset_of, file_name

_START_FILE: Final = "log-start-offset"
"""File with the log start offset, if DeleteRecords has moved it past the first offset in the segments."""
_TIER_FILE: Final = "log-start-in-tier"
"""File with the log start offset at the time when segments first moved to the tier. It may have advanced since."""
_RESET_FILE: Final = "reset-to"


class DamagedStartError(OSError):
    """A file that should contain an offset is corrupt or unreadable."""


def start_in_files(files: FileSystem, directory: str, first_segment: int | None) -> int:
    """Returns the log start offset according to the directory alone. Raises `OSError`."""
    stored = saved_start(files, directory)
    if first_segment is None:
        return stored
    tiered = saved_tier_start(files, directory)
    return max(stored, first_segment if tiered is None else min(tiered, first_segment))


def rewrite_start(files: FileSystem, directory: str, start: int, first_segment: int) -> None:
    """Replaces the files that `start_in_files` reads. Raises `OSError`."""
    record_start(files, directory, start)
    if start < first_segment:
        save_tier_start(files, directory, start)
    else:
        forget_tier_start(files, directory)


def saved_start(files: FileSystem, directory: str) -> int:
    """Returns the stored log start offset, or 0. Raises `OSError`."""
    return _read_offset(files, f"{directory}/{_START_FILE}", "remove it to make all records visible again") or 0


def record_start(files: FileSystem, directory: str, offset: int) -> None:
    """Durably stores the log start offset. Raises `OSError`."""
    files.write_atomic(f"{directory}/{_START_FILE}", f"{offset}\n".encode())


def saved_tier_start(files: FileSystem, directory: str) -> int | None:
    """Returns the start offset in the tier, or None if the log starts at its first segment. Raises `OSError`."""
    return _read_offset(files, f"{directory}/{_TIER_FILE}", "write 0 into it to keep all records in the cloud tier")


def save_tier_start(files: FileSystem, directory: str, offset: int) -> None:
    """Durably stores the log's start offset in the cloud tier. Raises `OSError`."""
    files.write_atomic(f"{directory}/{_TIER_FILE}", f"{offset}\n".encode())


def forget_tier_start(files: FileSystem, directory: str) -> None:
    """Records that the tier has no records that belong to this log. Raises `OSError`."""
    if files.exists(f"{directory}/{_TIER_FILE}"):
        files.remove(f"{directory}/{_TIER_FILE}")
        files.sync_dir(directory)


def reset_files(files: FileSystem, directory: str, offset: int, start: int) -> None:
    """Leaves one empty segment at `offset`. A lower `start` needs `save_tier_start` first. Raises `OSError`."""
    begin_reset(files, directory, offset)
    finish_reset(files, directory)
    if start >= offset:
        forget_tier_start(files, directory)


def begin_reset(files: FileSystem, directory: str, offset: int) -> None:
    """Durably discards the log, which then starts at `offset`. On `OSError`, the log is unchanged."""
    files.write_atomic(f"{directory}/{_RESET_FILE}", f"{offset}\n".encode())


def has_reset(files: FileSystem, directory: str) -> bool:
    """Returns True if `finish_reset` has work to do."""
    return files.exists(f"{directory}/{_RESET_FILE}")


def finish_reset(files: FileSystem, directory: str) -> None:
    """Completes any pending reset, leaving one empty segment. Raises `OSError`."""
    offset = _read_offset(files, f"{directory}/{_RESET_FILE}", "remove it to open the log in its previous state")
    if offset is None:
        return

    for name in files.list(directory):
        if base_offset_of(name) is not None:
            files.remove(f"{directory}/{name}")
    if not _starts_by(files, directory, offset):
        files.remove(f"{directory}/{_START_FILE}")
    files.sync_dir(directory)

    files.open(f"{directory}/{file_name(offset)}", create=True).close()
    files.sync_dir(directory)

    files.remove(f"{directory}/{_RESET_FILE}")
    files.sync_dir(directory)


def _starts_by(files: FileSystem, directory: str, offset: int) -> bool:
    try:
        return saved_start(files, directory) <= offset
    except DamagedStartError:
        return False


def _read_offset(files: FileSystem, path: str, remedy: str) -> int | None:
    try:
        return int(files.read_bytes(path))
    except FileNotFoundError:
        return None
    except (ValueError, OSError) as error:
        if isinstance(error, OSError) and not is_damage(error):
            raise
        raise DamagedStartError(f"{path} is damaged: {error}; {remedy}") from None
