"""Describes an uploaded part of a log, and names its objects.

A segment has two objects: its batches, as they lie in the log, and a manifest (`manifest.py`), which is put last and
deleted first. Names are never used twice: a second upload of the same records has another id.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final, Self
from uuid import UUID

ROOT: Final = "topics/"
LOG: Final = ".log"
MANIFEST: Final = ".manifest"


@dataclass(frozen=True, slots=True)
class TierSegment:
    id: str
    """Random; the last part of its objects' names."""
    base_offset: int
    end_offset: int
    """Exclusive."""
    size: int
    """Bytes of batches."""
    max_timestamp: int
    """Milliseconds; -1 if no record has a time."""
    epochs: tuple[tuple[int, int], ...]
    """(leader epoch, first offset in the segment), ascending."""
    manifest_crc32c: int = -1
    """Known when the upload is finished."""

    def to_json(self) -> dict[str, Any]:
        return {
            "id": self.id,
            "base_offset": self.base_offset,
            "end_offset": self.end_offset,
            "size": self.size,
            "max_timestamp": self.max_timestamp,
            "epochs": [list(entry) for entry in self.epochs],
            "manifest_crc32c": self.manifest_crc32c,
        }

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> Self:
        """Raises the exceptions of `MALFORMED_JSON`."""
        return cls(
            str(fields["id"]),
            int(fields["base_offset"]),
            int(fields["end_offset"]),
            int(fields["size"]),
            int(fields["max_timestamp"]),
            tuple((int(epoch), int(start)) for epoch, start in fields["epochs"]),
            int(fields["manifest_crc32c"]),
        )


def epochs_of(segments: Iterable[TierSegment]) -> tuple[tuple[int, int], ...]:
    """Returns the leader epochs of consecutive segments, as one segment with all their records has them."""
    found: list[tuple[int, int]] = []
    for segment in segments:
        found += [(epoch, start) for epoch, start in segment.epochs if not found or epoch > found[-1][0]]
    return tuple(found)


def partition_prefix(topic_id: UUID, partition: int) -> str:
    return f"{ROOT}{topic_id}/{partition}/"


def object_name(topic_id: UUID, partition: int, segment: TierSegment) -> str:
    """Returns the name without its ending. Names sort in the order of offsets."""
    return f"{partition_prefix(topic_id, partition)}{segment.base_offset:020d}-{segment.id}"


def parse_object_name(key: str) -> tuple[UUID, int, str] | None:
    """Returns the topic, partition and segment id of an object; None if it is no segment's."""
    parts = key.removeprefix(ROOT).split("/")
    if not key.startswith(ROOT) or len(parts) != 3:
        return None
    stem, dot, ending = parts[2].rpartition(".")
    base, dash, id_ = stem.partition("-")
    if f"{dot}{ending}" not in (LOG, MANIFEST) or not dash or not base.isdigit() or not parts[1].isdigit():
        return None
    try:
        return UUID(parts[0]), int(parts[1]), id_
    except ValueError:
        return None
