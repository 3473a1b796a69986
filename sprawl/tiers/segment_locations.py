"""Lists a partition's segments with their locations: this node's disk, the cloud, or both.

In: the log's segments, the tier's chain. Out: one list in the order of offsets. Segments in the cloud may have other
bounds, because replicas close their segments at different offsets and compaction merges some. A segment on disk counts
as being in the cloud, too, if all its offsets are there.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from sprawl.storage.segment import Segment
from sprawl.tiers.catalog import Entry


class Tier(enum.StrEnum):
    DISK = "disk"
    CLOUD = "cloud"
    BOTH = "both"


@dataclass(frozen=True, slots=True)
class SegmentLocations:
    base_offset: int
    end_offset: int
    """Exclusive."""
    size: int
    """Bytes; on disk if it is there, else in the cloud."""
    newest_ms: int
    """The largest timestamp of its records; -1 if they have none."""
    tier: Tier
    active: bool
    """New records are appended to it."""


def locate_segments(segments: Iterable[Segment], chain: Sequence[Entry]) -> list[SegmentLocations]:
    """`segments`: all segments of the log, the active one last. `chain`: empty without a tier."""
    here = list(segments)
    begins = here[0].base_offset
    found = [
        SegmentLocations(
            each.segment.base_offset, each.end_offset, each.segment.size, each.segment.max_timestamp, Tier.CLOUD, False
        )
        for each in chain
        if each.segment.base_offset < begins
    ]
    cloud_end = chain[-1].end_offset if chain else -1
    for each in here:
        active = each is here[-1]
        tier = Tier.BOTH if not active and each.next_offset <= cloud_end else Tier.DISK
        found.append(SegmentLocations(each.base_offset, each.next_offset, each.size, each.max_timestamp, tier, active))
    return found
