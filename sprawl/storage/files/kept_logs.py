"""The directories of deleted topics that may come back.

A kept directory is complete and synced, has a name that no log uses, and holds a note that describes its log. The note
is written before the directory is renamed, and removed before any other file. So a directory with a note is whole.

Call these functions in a thread, because they wait for the disk. They raise `OSError`.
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
"""Earlier versions remove directories with this ending at their start, as they should: they cannot bring them back."""
_NOTE: Final = "kept.json"


def write_note(files: FileSystem, path: str, kept: KeptLog) -> None:
    files.write_atomic(f"{path}/{_NOTE}", msgspec.json.encode(kept))


def find_kept_logs(files: FileSystem, root: str) -> dict[str, KeptLog]:
    """Returns the kept logs by path. Removes directories whose removal had begun."""
    logs = {}
    for name in files.list(root):
        if name.endswith(KEPT):
            path = f"{root}/{name}"
            try:
                logs[path] = msgspec.json.decode(files.read_bytes(f"{path}/{_NOTE}"), type=KeptLog)
            except (FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError):
                files.remove_tree(path)
    return logs


def bring_back(files: FileSystem, kept_path: str, path: str, topic_id: UUID) -> None:
    """Renames a kept directory to that of a log. Can be repeated after an error."""
    if files.exists(kept_path):
        if files.exists(path):
            set_aside(files, path, read_metadata(files, path) or topic_id, STRAY)
        files.rename(kept_path, path)
    files.sync_dir(posixpath.dirname(path))
    if is_whole(files, path):
        files.remove(f"{path}/{_NOTE}")


def is_whole(files: FileSystem, path: str) -> bool:
    return files.exists(f"{path}/{_NOTE}")


def remove_kept(files: FileSystem, path: str) -> None:
    """Needs no room on the disk."""
    if is_whole(files, path):
        files.remove(f"{path}/{_NOTE}")
        files.sync_dir(path)
    if files.exists(path):
        files.remove_tree(path)
