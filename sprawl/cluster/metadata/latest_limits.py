"""Caps on `latest` for the members of resumed groups, which partition leaders apply to ListOffsets (decision 68).

They are stored in the metadata, so that every later leader has them. `sprawl/node/wiring/pause_starts.py` writes them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import Final
from uuid import UUID

from sprawl.base.contract.pauses import LatestLimit, ResettingClient, StartOffset
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.metadata_map import MetadataMap, all_map_entries

LATEST_LIMITS: Final = MetadataMap("latest limits", key_type=UUID, value_type=LatestLimit)
"""Each entry has a random key that is never reused, so that a delayed removal cannot affect a later entry."""


class LatestLimits:
    """One broker's index of the entries."""

    def __init__(self, image: Callable[[], MetadataImage]) -> None:
        self._image = image
        self._stored: object = None
        self._limits: Mapping[UUID, LatestLimit] = {}
        self._by_partition: Mapping[TopicIdPartition, list[tuple[UUID, StartOffset]]] = {}
        self._applied: set[tuple[UUID, TopicIdPartition]] = set()
        """The limits that this broker has applied to a request from the member's own address."""

    def notes(self) -> Mapping[UUID, LatestLimit]:
        image = self._image()
        stored = all_map_entries(image).get(LATEST_LIMITS.name)
        if stored is not self._stored:
            self._stored = stored
            self._limits = LATEST_LIMITS.read(image)
            self._applied = {applied for applied in self._applied if applied[0] in self._limits}
            by_partition = self._by_partition = defaultdict(list)
            for key, limit in self._limits.items():
                for start in limit.starts:
                    by_partition[start.topic_id, start.partition].append((key, start))
        return self._limits

    def claim(self, client: ResettingClient, partition: TopicIdPartition) -> list[StartOffset]:
        """Returns the limits for a client's request.

        ListOffsets has no group ID, so a limit applies to all clients with the member's client ID and principal. Behind
        NAT, a leader sees another address than the coordinator. Other addresses are therefore excluded only after a
        request from the member's own.
        """
        limits = self.notes()
        starts = []
        for key, start in self._by_partition.get(partition, ()):
            member = limits[key].client
            if member == client:
                self._applied.add((key, partition))
                starts.append(start)
            elif (member.id, member.principal) == (client.id, client.principal) and (
                (key, partition) not in self._applied
            ):
                starts.append(start)
        return starts
