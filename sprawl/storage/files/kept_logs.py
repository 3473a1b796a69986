"""The retained directories of deleted topics, which can still be undeleted.

A retained directory is complete and fsynced, has a name that no log uses, and contains a file that describes its log.
That file is written before the directory is renamed, and removed before any other file, so a directory that has it is
complete.

These functions block on the disk, so call them in a thread. They raise `OSError`.
"""

from __future__ import annotations

import posixpath
from typing import Final
from uuid import UUID

import msgspec

from sprawl.base.contract.deleted_topics import KeptLog
from sprawl.base.runtime import FileSystem
from sprawl.storage.files.directories import DELETED, STRAY, read_metadata, set_aside

KEPT: Final = f"-kept{DELETED}"
"""Suffix of a retained directory. Earlier releases cannot restore one, so they correctly remove it at startup."""
_MARKER: Final = "kept.json"


def write_marker(files: FileSystem, path: str, kept: KeptLog) -> None:
    files.write_atomic(f"{path}/{_MARKER}", msgspec.json.encode(kept))


def find_kept_logs(files: FileSystem, root: str) -> dict[str, KeptLog]:
    """Returns the retained logs by path, and finishes removing partially removed directories."""
    logs = {}
    for name in files.list(root):
        if name.endswith(KEPT):
            path = f"{root}/{name}"
            try:
                logs[path] = msgspec.json.decode(files.read_bytes(f"{path}/{_MARKER}"), type=KeptLog)
            except (FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError):
                files.remove_tree(path)
    return logs


def restore_kept(files: FileSystem, kept_path: str, path: str, topic_id: UUID) -> None:
    """Renames a retained directory back to a log directory. It is safe to retry after an error."""
    if files.exists(kept_path):
        if files.exists(path):
            set_aside(files, path, read_metadata(files, path) or topic_id, STRAY)
        files.rename(kept_path, path)
    files.sync_dir(posixpath.dirname(path))
    if is_complete(files, path):
        files.remove(f"{path}/{_MARKER}")


def is_complete(files: FileSystem, path: str) -> bool:
    return files.exists(f"{path}/{_MARKER}")


def remove_kept(files: FileSystem, path: str) -> None:
    """Removes a retained directory, without needing free disk space."""
    if is_complete(files, path):
        files.remove(f"{path}/{_MARKER}")
        files.sync_dir(path)
    if files.exists(path):
        files.remove_tree(path)
