"""Finds the segments that the cluster's backup in a bucket still names.

In: a partition, and segments of it that are due for deletion. Out: those whose objects must stay for now, because a
restore would need them. A section is written some time after the tier's records have changed, sometimes long after the
grace time. Once a section does not name a segment that is being deleted, it never names it again.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.metadata.image import TopicIdPartition
from sprawl.objects.contract import Content
from sprawl.objects.errors import NotFound
from sprawl.objects.store import ObjectStore
from sprawl.runtime import Clock
from sprawl.tiers.backup import TIER, section_key
from sprawl.tiers.topic import TierTopic

_FRESH: Final = 5.0
"""Seconds for which a section is remembered, because many partitions share one."""


class BackupReferences:
    def __init__(
        self, cluster_id: str, store: ObjectStore, topic: TierTopic, clock: Clock, delete_grace_ms: int
    ) -> None:
        self._cluster_id = cluster_id
        self._store = store
        self._topic = topic
        self._clock = clock
        self._fresh = min(_FRESH, delete_grace_ms / 2000)
        """Shorter than the grace time: a section that was read before a deletion began must not count."""
        self._read: dict[str, tuple[float, Content]] = {}

    async def of(self, key: TopicIdPartition, segment_ids: Sequence[str]) -> frozenset[str]:
        """Raises `StoreError`, and `ApiError` if the tier's topic is gone."""
        if not segment_ids:
            return frozenset()
        raw = await self._section(section_key(self._cluster_id, f"{TIER}{self._topic.index_of(*key)}"))
        return frozenset(each for each in segment_ids if each.encode() in raw)

    async def _section(self, name: str) -> Content:
        now = self._clock.monotonic()
        self._read = {other: each for other, each in self._read.items() if now - each[0] < self._fresh}
        if name not in self._read:
            try:
                raw = await self._store.get(name)
            except NotFound:
                raw = b""  # the next one will name only segments that exist then
            self._read[name] = (now, raw)
        return self._read[name][1]
