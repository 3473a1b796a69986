"""The retained directories of deleted topics, which can still be undeleted.

A retained directory is complete and fsynced, has a name that no log uses, and contains two copies of a marker that
describes its log. They are written before the directory is renamed, and removed before any other file, so a directory
that has either one is complete.

These functions block on the disk, so call them in a thread. They raise `OSError`.
"""

from __future__ import annotations

import logging
import posixpath
from typing import Final
from uuid import UUID

import msgspec

from sprawl.base.contract.deleted_topics import KeptLog
from sprawl.base.reporting.repairs import FileRepairs
from sprawl.base.runtime import FileSystem
from sprawl.base.runtime.checksums import checksummed_json, read_if_readable, verified_json
from sprawl.storage.files.directories import DELETED, STRAY, read_metadata, set_aside

log = logging.getLogger(__name__)

KEPT: Final = f"-kept{DELETED}"
"""Suffix of a retained directory. Earlier releases cannot restore one, so they correctly remove it at startup."""
_MARKERS: Final = ("kept.json", "kept-copy.json")
"""Releases up to 0.8.0 use only the first."""


def write_marker(files: FileSystem, path: str, kept: KeptLog) -> None:
    for marker in _MARKERS:
        files.write_atomic(f"{path}/{marker}", checksummed_json(msgspec.json.encode(kept)))


def find_kept_logs(files: FileSystem, root: str, repairs: FileRepairs | None = None) -> dict[str, KeptLog]:
    """Returns the retained logs by path, repairs their markers, and finishes any interrupted removal."""
    logs = {}
    for path in (f"{root}/{name}" for name in files.list(root) if name.endswith(KEPT)):
        if not is_complete(files, path):
            files.remove_tree(path)
            continue

        first, copy = (_read_marker(files, f"{path}/{marker}") for marker in _MARKERS)
        kept = first or copy
        if kept is None:
            log.error("%s has no intact marker, so it cannot be undeleted; renamed to %s", path, path + STRAY)
            files.rename(path, path + STRAY)
            continue

        logs[path] = kept
        if first is None or (copy is None and files.exists(f"{path}/{_MARKERS[1]}")):
            _repair_markers(files, path, kept, repairs or FileRepairs())
    return logs


def _read_marker(files: FileSystem, path: str) -> KeptLog | None:
    try:
        return msgspec.json.decode(verified_json(read_if_readable(files, path)), type=KeptLog)
    except ValueError, msgspec.DecodeError:
        return None


def _repair_markers(files: FileSystem, path: str, kept: KeptLog, repairs: FileRepairs) -> None:
    try:
        write_marker(files, path, kept)
    except OSError as error:
        log.warning("%s: cannot repair a damaged marker, retrying at the next start: %s", path, error)
    else:
        reason = "a marker was damaged or missing; restored from the other copy"
        log.warning("%s: %s", path, reason)
        repairs.record(posixpath.basename(path), reason)


def _remove_markers(files: FileSystem, path: str) -> None:
    for marker in reversed(_MARKERS):
        if files.exists(f"{path}/{marker}"):
            files.remove(f"{path}/{marker}")


def restore_kept(files: FileSystem, kept_path: str, path: str, topic_id: UUID) -> None:
    """Renames a retained directory back to a log directory. It is safe to retry after an error."""
    if files.exists(kept_path):
        if files.exists(path):
            set_aside(files, path, read_metadata(files, path) or topic_id, STRAY)
        files.rename(kept_path, path)
    files.sync_dir(posixpath.dirname(path))
    _remove_markers(files, path)


def is_complete(files: FileSystem, path: str) -> bool:
    return any(files.exists(f"{path}/{marker}") for marker in _MARKERS)


def remove_kept(files: FileSystem, path: str) -> None:
    """Removes a retained directory, without needing free disk space."""
    if is_complete(files, path):
        _remove_markers(files, path)
        files.sync_dir(path)
    if files.exists(path):
        files.remove_tree(path)
