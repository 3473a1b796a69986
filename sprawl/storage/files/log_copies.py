"""The further copies of a log's records that a repair keeps in the log's directory, until the replica is in sync.

    damaged-copy/                the log's former segments, while a repair fetches them again
    damaged-copy/former-1/       the same for a further repair, and records that only memory or the WAL had
    damaged-copy/broker-2-…/     segments of another replica, each directory from one `CopyListing`
    damaged-copy/bucket-…/       one segment from the cloud tier
    damaged-copy/sources.json    `CopySources`

The functions block on the disk, and raise `OSError`.
"""

from __future__ import annotations

import itertools
import posixpath
from typing import Final

import msgspec
from crc32c import crc32c

from sprawl.base.contract.replica_copies import CopyListing, ReplicaOutcomes, SegmentVersion
from sprawl.base.runtime import FileSystem
from sprawl.base.runtime.checksums import checksummed, read_if_readable, verified
from sprawl.storage.files.directories import DAMAGED_COPY
from sprawl.storage.files.segment import base_offsets_in

_BUCKET: Final = f"{DAMAGED_COPY}/bucket-"
_FORMER: Final = f"{DAMAGED_COPY}/former-"
_BROKER: Final = f"{DAMAGED_COPY}/broker-"
_SOURCES: Final = f"{DAMAGED_COPY}/sources.json"


class CopySources(msgspec.Struct, frozen=True):
    """What the running broker has learned about a damaged log, for `sprawl accept-loss`."""

    own: CopyListing = CopyListing()
    replicas: dict[int, list[CopyListing] | None] = {}
    """The latest listings of each other registered replica, or None if its broker has never responded."""
    unclean_epoch: int = 0
    """The latest leader epoch whose leader was allowed to lack committed records."""
    tier_end: int = 0
    """The end of the records in the cloud tier, all of which were committed."""
    outcomes: dict[int, ReplicaOutcomes] = {}
    """What each replica's index knows about the transactions that reach into missing offsets."""
    is_bucket_read: bool = False
    """True if the cloud tier has no further lost records."""


def load_sources(files: FileSystem, directory: str) -> CopySources | None:
    """Returns None if the file is missing or damaged."""
    body = verified(read_if_readable(files, f"{directory}/{_SOURCES}"))
    return msgspec.json.decode(body, type=CopySources) if body else None


def store_sources(files: FileSystem, directory: str, sources: CopySources) -> None:
    create_copy(files, directory, DAMAGED_COPY)
    files.write_atomic(f"{directory}/{_SOURCES}", checksummed(msgspec.json.encode(sources)))


def create_copy(files: FileSystem, directory: str, name: str) -> str:
    """Durably creates the directory of a copy, and returns its path."""
    path = f"{directory}/{name}"
    if not files.exists(path):
        files.make_dirs(path)
        for parent in dict.fromkeys((posixpath.dirname(path), directory)):
            files.sync_dir(parent)
    return path


def create_former_copy(files: FileSystem, directory: str) -> str:
    """Returns the path of a directory without segments, for those that the log is about to give up."""
    used = former_copies(files, directory)
    names = itertools.chain([DAMAGED_COPY], (f"{_FORMER}{number}" for number in itertools.count(1)))
    return create_copy(files, directory, next(name for name in names if name not in used))


def broker_copy(broker: int, listing: CopyListing) -> str:
    """Returns the name of the copy for a listing. Changed files get a new one, because compaction may have run."""
    return f"{_BROKER}{broker}-{crc32c(msgspec.json.encode((listing.name, listing.segments))):08x}"


def bucket_copy(segment: SegmentVersion) -> str:
    """Returns the name of the copy for an object. Each has its own, because objects may overlap."""
    return f"{_BUCKET}{crc32c(segment.identity.encode()):08x}"


def is_bucket_copy(name: str) -> bool:
    return name.startswith(_BUCKET)


def former_copies(files: FileSystem, directory: str) -> list[str]:
    """Returns the names of the copies with this replica's own former records."""
    return [name for name in _copies(files, directory) if name == DAMAGED_COPY or name.startswith(_FORMER)]


def collected_copies(files: FileSystem, directory: str) -> list[str]:
    """Returns the names of the copies from other replicas and the cloud tier."""
    return [name for name in _copies(files, directory) if name.startswith((_BUCKET, _BROKER))]


def _copies(files: FileSystem, directory: str) -> list[str]:
    if not files.exists(f"{directory}/{DAMAGED_COPY}"):
        return []
    nested = (f"{DAMAGED_COPY}/{name}" for name in files.list(f"{directory}/{DAMAGED_COPY}") if "." not in name)
    return [name for name in (DAMAGED_COPY, *nested) if base_offsets_in(files, f"{directory}/{name}")]
