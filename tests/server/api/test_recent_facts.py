"""Requests for the doctor's findings do not add up on a large cluster."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from sprawl.base.security.access import ANONYMOUS
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.http.asking import RecentFacts
from sprawl.operations.http.declarations import Caller
from tests.admin.healthy_cluster import WELL

HERE = Caller(ANONYMOUS, "127.0.0.1")


async def test_doctor_facts_are_cached_for_ten_times_their_collection_time() -> None:
    now, collected = 0.0, 0
    recent = RecentFacts(lambda: now)

    async def collect() -> Facts:
        nonlocal now, collected
        await asyncio.sleep(0)
        now += 2.0
        collected += 1
        return replace(WELL, skew_ms=collected)

    found = await asyncio.gather(*(recent.of(HERE, collect) for _ in range(5)))
    assert [each.skew_ms for each in found] == [1] * 5, "requests at the same time share one examination"
    now = 21.9
    assert (await recent.of(HERE, collect)).skew_ms == 1
    assert (await recent.of(Caller(ANONYMOUS, "10.0.0.7"), collect)).skew_ms == 2, "rights depend on the host"
    now = 30.0
    assert (await recent.of(HERE, collect)).skew_ms == 3
