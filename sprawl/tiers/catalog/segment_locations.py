"""Lists a partition's segments in offset order, with their location: local disk, cloud tier, or both.

Tiered segments may have different boundaries, because replicas roll at different offsets and compaction merges
segments. A local segment also counts as tiered if all its offsets are.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from sprawl.base.contract.topics import LocatedSegment, Tier
from sprawl.storage.files.segment import Segment
from sprawl.tiers.catalog.catalog import Entry


def locate_segments(segments: Iterable[Segment], chain: Sequence[Entry]) -> list[LocatedSegment]:
    """Merges the log's `segments`, the active one last, with the tier's `chain`, which is empty without a tier."""
    local_segments = list(segments)
    located = []
    for entry in chain:
        if (remote := entry.segment).base_offset < local_segments[0].base_offset:
            max_timestamp = None if remote.max_timestamp < 0 else remote.max_timestamp
            located.append(
                LocatedSegment(remote.base_offset, entry.end_offset, remote.size, max_timestamp, Tier.CLOUD, False)
            )
    cloud_end = chain[-1].end_offset if chain else -1
    for segment in local_segments:
        active = segment is local_segments[-1]
        tier = Tier.BOTH if not active and segment.next_offset <= cloud_end else Tier.DISK
        max_timestamp = None if segment.max_timestamp < 0 else segment.max_timestamp
        located.append(
            LocatedSegment(segment.base_offset, segment.next_offset, segment.size, max_timestamp, tier, active)
        )
    return located
