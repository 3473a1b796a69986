"""Schedule of the checks of segments in the tier."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import suppress
from unittest import mock

import pytest

import sprawl.tiers.audit.auditor
from sprawl.base.contract.tiers import TierFinding
from sprawl.base.runtime import Runtime
from sprawl.tiers.audit.auditor import BucketAuditor
from sprawl.tiers.bucket.former_objects import FormerObjects
from sprawl.tiers.catalog.catalog import Catalog, Entry, SegmentState
from sprawl.tiers.catalog.counters import TierCounters
from sprawl.tiers.catalog.segments import is_due
from sprawl.tiers.objects.errors import StoreUnavailable
from sprawl.tiers.upload.segment_repair import DamagedSegments
from tests import unguarded
from tests.tiers.catalog.segments import TOPIC, segment
from tools.simulated_runtime import Simulation


def test_each_segment_is_looked_at_once_in_an_interval_however_often_it_is_asked() -> None:
    for id_ in ("a", "b", "c0ffee"):
        for step in (1, 7, 100, 1000):
            polls = [now for now in range(5000, 15_000, step) if is_due(id_, now, now + step, 1000)]
            assert len(polls) == 10
    moments = {next(now for now in range(1000) if is_due(str(id_), now, now + 1, 1000)) for id_ in range(100)}
    assert len(moments) > 80, "not all at once"


def test_a_segment_is_looked_at_again_if_the_store_did_not_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    tries, segment_ = [], segment(0, 10)
    catalog = Catalog.of(1, [Entry(segment_, SegmentState.COPY_FINISHED, 1, 0, 10)])

    async def read(*_: object, **__: object) -> list[TierFinding]:
        tries.append(1)
        if len(tries) < 4:
            raise StoreUnavailable("away")
        return []

    async def story(runtime: Runtime) -> None:
        bucket = unguarded.tier_bucket(
            "cluster",
            1,
            mock.Mock(),
            None,
            {(TOPIC, 0): catalog},
            runtime,
            TierCounters(),
            0,
            FormerObjects(None, None, str),
        )
        config = mock.Mock(sprawl_tier_verify_interval_ms=600_000, sprawl_tier_verify_bytes_per_second=1e6)
        follower = mock.Mock(until_leading=asyncio.Event().wait)
        auditor = BucketAuditor(config, bucket, follower, None, lambda: [(TOPIC, 0)], lambda *_: None)
        with suppress(TimeoutError):
            async with asyncio.timeout(1190):  # the segment is due once in ten minutes
                await auditor.run()
        assert 4 <= len(tries) <= 5

    monkeypatch.setattr(sprawl.tiers.audit.auditor, "check_content", read)
    with Simulation(1) as world:
        world.run(story(world.driver.runtime))


def test_repair_of_damaged_tier_segment_backs_off() -> None:
    damages, key = DamagedSegments(), (TOPIC, 0)
    assert damages.add(key, "one", 0, "missing")
    assert not damages.add(key, "one", 0, "missing")
    now, tried = 0.0, []
    while len(tried) < 12:
        for each in damages.due(key, now):
            damages.schedule_retry(each, now)
            tried.append(now)
        now += 5.0
    pauses = [later - earlier for earlier, later in itertools.pairwise(tried)]
    assert pauses == sorted(pauses)
    assert pauses[0] == 10
    assert pauses[-1] == 3600
    damages.keep([])
    assert not len(damages)
