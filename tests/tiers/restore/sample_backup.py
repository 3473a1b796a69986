"""Builds the backup of one tiered partition."""

from __future__ import annotations

from dataclasses import replace
from uuid import UUID

from sprawl.tiers.backup.backup import BackedPartition, BackedSegment, BackedTopic, ClusterBody, LogExtent
from sprawl.tiers.backup.backup_reading import Backup
from sprawl.tiers.catalog.segments import TierSegment

TOPIC = UUID(int=7)
KEY = (TOPIC, 0)


def backup(chain: list[TierSegment], extent: LogExtent | None, *, end: int | None = None) -> Backup:
    backed = [BackedSegment(each, each.end_offset) for each in chain]
    if end is not None:
        backed[-1] = replace(backed[-1], end_offset=end)
    topics = (BackedTopic("orders", TOPIC, (3,), 1, {}), BackedTopic("__sprawl_events", UUID(int=9), (1,), 1, {}))
    tier = {KEY: BackedPartition(KEY, 4, tuple(backed))} if chain else {}
    extents = {} if extent is None else {KEY: extent}
    return Backup("c", 0, ClusterBody(topics, {}, 0), tier, extents, {})
