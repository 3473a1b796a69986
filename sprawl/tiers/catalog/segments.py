"""Describes an uploaded segment, and derives its object keys.

A segment has two objects: its batches, exactly as in the log, and a manifest (`manifest.py`), which is written last and
deleted first. Keys are never reused, because a second upload of the same records gets a new ID.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, Self
from uuid import UUID

from crc32c import crc32c

ROOT: Final = "topics/"
LOG: Final = ".log"
MANIFEST: Final = ".manifest"
PAGES: Final = "pages/"
_PAGE: Final = ".json"


@dataclass(frozen=True, slots=True)
class TierSegment:
    id: str
    """A random ID, which is the last part of the segment's object keys."""
    base_offset: int
    end_offset: int
    """The offset after the last record."""
    size: int
    """The total size of the batches in bytes."""
    max_timestamp: int
    """The largest record timestamp, or -1 if no record has one."""
    epochs: tuple[tuple[int, int], ...]
    """(leader epoch, first offset in the segment), ascending."""
    manifest_crc32c: int = -1
    """The manifest's checksum, or -1 until the upload has finished."""
    paged: int = 0
    """If positive, the number of segments in this page (`pages.py`). A page has no batches or manifest of its own."""

    @property
    def count(self) -> int:
        """Number of segments."""
        return self.paged or 1

    def to_json(self) -> dict[str, Any]:
        return {
            "id": self.id,
            "base_offset": self.base_offset,
            "end_offset": self.end_offset,
            "size": self.size,
            "max_timestamp": self.max_timestamp,
            "epochs": [list(entry) for entry in self.epochs],
            "manifest_crc32c": self.manifest_crc32c,
        } | ({"paged": self.paged} if self.paged else {})

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> Self:
        """Builds a segment from its JSON fields. Raises the exceptions of `MALFORMED_JSON`."""
        return cls(
            str(fields["id"]),
            int(fields["base_offset"]),
            int(fields["end_offset"]),
            int(fields["size"]),
            int(fields["max_timestamp"]),
            tuple((int(epoch), int(start)) for epoch, start in fields["epochs"]),
            int(fields["manifest_crc32c"]),
            int(fields.get("paged", 0)),
        )


def epochs_of(segments: Iterable[TierSegment]) -> tuple[tuple[int, int], ...]:
    """Merges the leader epochs of consecutive segments, keeping each epoch's first offset."""
    epochs: list[tuple[int, int]] = []
    for segment in segments:
        epochs += [(epoch, start) for epoch, start in segment.epochs if not epochs or epoch > epochs[-1][0]]
    return tuple(epochs)


def is_due(segment_id: str, since_ms: int, now_ms: int, interval_ms: int) -> bool:
    """Returns True if a periodic check of the segment became due after `since_ms`, and at or before `now_ms`.

    A hash of the segment's ID determines its time within each interval.
    """
    slot_ms = crc32c(segment_id.encode()) % interval_ms
    return (now_ms - slot_ms) // interval_ms > (since_ms - slot_ms) // interval_ms


def partition_prefix(topic_id: UUID, partition: int) -> str:
    return f"{ROOT}{topic_id}/{partition}/"


def offset_prefix(topic_id: UUID, partition: int, offset: int) -> str:
    return f"{partition_prefix(topic_id, partition)}{offset:020d}"


def pages_prefix(topic_id: UUID, partition: int) -> str:
    return f"{PAGES}{topic_id}/{partition}/"


def page_name(topic_id: UUID, partition: int, page: TierSegment) -> str:
    return f"{pages_prefix(topic_id, partition)}{page.base_offset:020d}-{page.id}{_PAGE}"


def object_name(topic_id: UUID, partition: int, segment: TierSegment) -> str:
    """Returns the name without its suffix. Names sort in the order of offsets."""
    assert not segment.paged, "`CatalogReader.walk` yields the segments of a page"
    return f"{offset_prefix(topic_id, partition, segment.base_offset)}-{segment.id}"


def objects_of(key: tuple[UUID, int], segment: TierSegment) -> tuple[str, ...]:
    """Returns the object keys of a segment (batches and manifest), or the key of a page."""
    if segment.paged:
        return (page_name(*key, segment),)
    name = object_name(*key, segment)
    return name + LOG, name + MANIFEST


def parse_object_name(key: str) -> tuple[UUID, int, str] | None:
    """Returns the topic, partition and segment ID of an object; None if it does not belong to a segment."""
    parts = key.removeprefix(ROOT).split("/")
    if not key.startswith(ROOT) or len(parts) != 3:
        return None
    stem, dot, suffix = parts[2].rpartition(".")
    base, dash, id_ = stem.partition("-")
    if f"{dot}{suffix}" not in (LOG, MANIFEST) or not dash or not base.isdecimal() or not parts[1].isdigit():
        return None
    try:
        return UUID(parts[0]), int(parts[1]), id_
    except ValueError:
        return None


class SegmentName(NamedTuple):
    """Identifies a segment or a page. The base offset locates the page that may list the segment."""

    key: tuple[UUID, int]
    base_offset: int
    id: str

    @classmethod
    def of(cls, key: tuple[UUID, int], segment: TierSegment) -> Self:
        return cls(key, segment.base_offset, segment.id)

    @classmethod
    def parse(cls, object_key: str) -> Self | None:
        """Parses an object key, or returns None if it does not belong to a segment."""
        parsed = parse_object_name(object_key)
        if parsed is None:
            return None
        return cls(parsed[:2], int(object_key.rpartition("/")[2].partition("-")[0]), parsed[2])

    @classmethod
    def of_page(cls, object_key: str) -> Self | None:
        """Parses a page's object key, or returns None for any other key."""
        is_page = object_key.startswith(PAGES) and object_key.endswith(_PAGE)
        return cls.parse(ROOT + object_key.removeprefix(PAGES).removesuffix(_PAGE) + LOG) if is_page else None
