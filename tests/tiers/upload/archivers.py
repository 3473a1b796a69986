"""Builds the archiver of a tiered partition."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import cast

from sprawl.base.runtime import Runtime
from sprawl.tiers.backup.backup_age import BackupAges
from sprawl.tiers.catalog.counters import TierCounters
from sprawl.tiers.catalog.topic import TierTopic
from sprawl.tiers.upload.archiver import Archiver
from sprawl.tiers.upload.gap_repair import GapRepair
from sprawl.tiers.upload.segment_repair import TierSegmentRepair
from sprawl.tiers.upload.uploads import Uploads
from tests import unguarded
from tests.tiers.tiered_partition import TieredPartition


def archiver_of(
    tier: TieredPartition,
    topic: TierTopic,
    runtime: Runtime,
    counters: TierCounters,
    grace_ms: int = 60_000,
    backup_seconds: float | None = None,
) -> Archiver:
    bucket = unguarded.tier_bucket(
        "cluster", 1, tier.store, topic, tier.catalogs, runtime, counters, grace_ms, tier.in_tier.former
    )
    dependencies = unguarded.archiver_dependencies(
        bucket,
        Uploads(bucket, lambda _: (1, {}), 700),
        cast(TierSegmentRepair, SimpleNamespace(due=lambda key: False)),
        cast(GapRepair, SimpleNamespace(due=lambda partition: False, gaps_of=lambda partition: [])),
        tier.compaction,
        asyncio.Semaphore(1),
        retention_seconds=1.0,
        upload_seconds=10.0,
        ages=BackupAges(lambda: [tier.partition], tier.catalogs, runtime.clock, 1.0, backup_seconds, str),
    )
    return Archiver(tier.partition, dependencies)
