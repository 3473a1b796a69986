"""The partition directories in a data directory, and the topics that own them.

As in Kafka, a directory is named `topic-0` and contains `partition.metadata` with the topic ID, which distinguishes a
recreated topic from its deleted namesake. A directory is renamed before it is deleted.

Functions that create or rename a directory block on the disk, so call them in a thread.
"""

from __future__ import annotations

import itertools
import logging
import operator
import posixpath
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from sprawl.base.runtime import FileSystem
from sprawl.base.runtime.interface import is_damage
from sprawl_protocol.identifiers import text_of, uuid_of

log = logging.getLogger(__name__)

METADATA_FILE: Final = "partition.metadata"
DELETED: Final = "-delete"
STRAY: Final = "-stray"
DAMAGED_COPY: Final = "damaged-copy"
"""Subdirectory with a log's former segments, while a repair fetches the whole log again."""
_MAX_PREFIX_LENGTH: Final = 200
"""Characters of the topic name in a renamed directory. File systems allow 255 bytes, and a topic may have 249."""


@dataclass(frozen=True, slots=True)
class PartitionDirectory:
    topic_id: UUID
    topic: str
    partition: int
    path: str


def directory_name(topic: str, partition: int) -> str:
    return f"{topic}-{partition}"


def write_metadata(files: FileSystem, path: str, topic_id: UUID) -> None:
    files.write_atomic(f"{path}/{METADATA_FILE}", f"version: 0\ntopic_id: {text_of(topic_id)}\n".encode())


def read_metadata(files: FileSystem, path: str) -> UUID | None:
    """Returns the topic ID, or None if the file is missing or unreadable."""
    try:
        lines = files.read_bytes(f"{path}/{METADATA_FILE}").decode().splitlines()
        fields = dict(line.split(": ", 1) for line in lines if line)
        return uuid_of(fields["topic_id"])
    except ValueError, KeyError:
        return None
    except OSError as error:
        if not is_damage(error):
            raise
        return None


def repair_metadata(files: FileSystem, path: str, topic_id: UUID) -> bool:
    """Rewrites the metadata of a directory that is known to belong to the topic. Returns True if it was damaged.

    Topic IDs are random, so one that differs in a single character is damaged, whereas others belong to other topics.
    """
    owner = read_metadata(files, path)
    if owner == topic_id or not files.exists(path):
        return False
    if owner is not None and sum(map(operator.ne, text_of(owner), text_of(topic_id), strict=False)) > 1:
        return False
    write_metadata(files, path, topic_id)
    return True


def claim(files: FileSystem, path: str, topic_id: UUID) -> None:
    """Durably assigns the directory to the topic, and sets aside anything left by another topic of the same name.

    The metadata is written last, so a directory that has it needs no further work, and starting with thousands of them
    does not wait for the disk.
    """
    owner = read_metadata(files, path)
    if owner == topic_id:
        return

    if owner is not None:
        new_path = set_aside(files, path, owner, STRAY)
        log.warning("%s belongs to a deleted topic of the same name; renamed to %s", path, new_path)

    files.make_dirs(path)
    files.sync_dir(posixpath.dirname(path))
    write_metadata(files, path, topic_id)


def set_aside(files: FileSystem, path: str, topic_id: UUID, suffix: str) -> str:
    """Durably renames a directory to a unique name, and returns that name.

    It must be unique because a replica may be added and removed again before its old directory is deleted. It keeps the
    partition number, because other threads rename the topic's other partitions concurrently.
    """
    parent, own_name = posixpath.split(path)
    topic, dash, number = own_name.rpartition("-")
    name = posixpath.join(parent, f"{topic[:_MAX_PREFIX_LENGTH]}{dash}{number}.{text_of(topic_id)}")
    names = itertools.chain([name + suffix], (f"{name}.{count}{suffix}" for count in itertools.count(1)))
    new_path = next(candidate for candidate in names if not files.exists(candidate))

    files.rename(path, new_path)
    files.sync_dir(posixpath.dirname(path))
    return new_path


def partition_directories(files: FileSystem, root: str) -> list[PartitionDirectory]:
    directories = []
    for name in files.list(root):
        topic, dash, number = name.rpartition("-")
        if not dash or not topic or not number.isdigit():
            continue
        path = f"{root}/{name}"
        topic_id = read_metadata(files, path)
        if topic_id is not None:
            directories.append(PartitionDirectory(topic_id, topic, int(number), path))
    return directories
