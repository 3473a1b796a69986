"""The calls by which a damaged replica reads the segment files of other replicas, whatever their state."""

from __future__ import annotations

from typing import Final
from uuid import UUID

from msgspec import Struct

from sprawl.base.contract.calls import NodeCall


class SegmentVersion(Struct, frozen=True):
    base: int
    size: int
    identity: str
    """Changes when the file does."""


class CopyListing(Struct, frozen=True):
    """One directory of segments on a broker. Only the replica's own directory has more than `segments`."""

    name: str = ""
    """Its path within the partition's directory; empty for that directory itself."""
    segments: tuple[SegmentVersion, ...] = ()
    epochs: tuple[tuple[int, int], ...] = ()
    """Each leader epoch with its start offset, also for damaged records if the index or the log bounds have it."""
    high_watermark: int = 0
    end: int = 0
    """The offset up to which `epochs` is complete."""
    is_end_known: bool = False
    """True if the log has no records after `end`."""
    was_compacted: bool = False


class CopiesQuery(Struct):
    topic_id: UUID
    partition: int


class SegmentQuery(Struct):
    topic_id: UUID
    partition: int
    name: str
    """The `CopyListing` that has the segment."""
    segment: SegmentVersion
    position: int


class OutcomesQuery(Struct):
    topic_id: UUID
    partition: int
    offsets: list[tuple[int, int]]
    """Start and exclusive end of each range of missing offsets."""


class ReplicaOutcomes(Struct, frozen=True):
    """The outcomes of the transactions with records from `start` up to `end` that reach into one of the `offsets`.

    Those that are neither aborted nor open were committed.
    """

    start: int
    end: int
    offsets: list[tuple[int, int]]
    aborted: list[tuple[int, int, int]]
    """Producer ID, first offset and offset of the marker."""
    open: dict[int, int]
    """First offsets of the transactions that were open at `end`, by producer ID."""


LIST_COPIES: Final = NodeCall[CopiesQuery, list[CopyListing]]("list-copies", seconds=5.0, channel="mending")
READ_COPY: Final = NodeCall[SegmentQuery, bytes]("read-copy", seconds=30.0, channel="collecting")
"""Returns the next bytes of a segment file, with zeros for unreadable pages. Fails if the file has changed."""
TRANSACTION_OUTCOMES: Final = NodeCall[OutcomesQuery, ReplicaOutcomes | None](
    "transaction-outcomes", seconds=5.0, channel="mending"
)
"""Returns what a replica's index has recorded about markers that may no longer exist in any file."""
