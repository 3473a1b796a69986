"""A mirror's progress proves that it has missed no tombstone."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl.features.links.staleness import MirrorFreshness, why_stale
from sprawl_protocol.batches import empty_batch
from tests.broker.partitions.building import partition, send

DAY_MS = 86_400_000


@pytest.mark.parametrize(("lag_days", "is_stale"), [(1, False), (5, True)])
async def test_mirror_that_never_catches_up_is_stale_only_if_it_lags_far(tmp_path: Path, lag_days, is_stale) -> None:
    """The source gets one record per day."""
    async with partition(tmp_path, cleanup_policy="compact", delete_retention_ms=str(3 * DAY_MS)) as mirror:
        progress = MirrorFreshness(mirror.log)
        for day in range(1, 21):
            send(mirror)
            now_ms = progress.inherited_ms + day * DAY_MS
            progress.observe(day, day + lag_days, now_ms)
        reason = await why_stale(mirror, memoryview(empty_batch(20, 21, 3)), progress, now_ms)
        assert (reason is not None) is is_stale
