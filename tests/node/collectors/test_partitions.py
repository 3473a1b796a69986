"""Partitions that are as they should be cause no alarm."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest

from sprawl.base.reporting.metrics import Registry
from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION, finish, finish_cooperatively
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage, TopicImage
from sprawl.node.collectors.partitions import PartitionMetrics
from sprawl.node.collectors.tiers import TierMetrics
from sprawl.tiers.catalog.counters import TierCounters

TOPIC = UUID(int=7)
SOUND = SimpleNamespace(damaged=None)
FOLLOWING = SimpleNamespace(insync=None, disputed=None, is_sole_replica=False, is_awaited=False)


@pytest.mark.parametrize(("isr", "adding", "expected"), [((1, 2), (3,), False), ((1,), (3,), True), ((1, 2), (), True)])
def test_a_replica_that_is_copied_for_a_move_is_not_missing(
    isr: tuple[int, ...], adding: tuple[int, ...], expected: bool
) -> None:
    kept = PartitionImage(0, 1, 0, 0, (1, 2, 3), isr, adding_replicas=adding)
    topic = TopicImage("orders", TOPIC, (kept,), False)
    image = MetadataImage("cluster", topics={"orders": topic}, topics_by_id={TOPIC: topic})
    replica = SimpleNamespace(insync=SimpleNamespace(isr=isr, is_complete=False), min_isr=2, disputed=None)
    config = SimpleNamespace(diskless_enable=False)
    led: Any = SimpleNamespace(topic_id=TOPIC, index=0, replica=replica, config=config, log=SOUND)
    found = finish(PartitionMetrics(Registry(), lambda: [led], list, lambda: image).counting_ailments())
    assert (found.under_replicated, found.under_min_isr) == (expected, len(isr) < 2)


@pytest.mark.parametrize(("disabled", "lag"), [(False, 100), (True, 0)])
def test_nothing_waits_for_the_cloud_tier_once_copies_to_it_are_disabled(disabled: bool, lag: int) -> None:
    closed, active = SimpleNamespace(size=100, next_offset=10), SimpleNamespace(size=5, next_offset=11)
    led: Any = SimpleNamespace(
        leading=True,
        topic="orders",
        topic_id=TOPIC,
        index=0,
        config=SimpleNamespace(remote_storage_enable=True, remote_log_copy_disable=disabled),
        log=SimpleNamespace(segments=SimpleNamespace(all=[closed, active])),
    )
    tiering: Any = SimpleNamespace(counters=TierCounters(), catalogs={(TOPIC, 0): SimpleNamespace(end_offset=0)})
    assert TierMetrics(Registry(), tiering, lambda: [led]).lag_bytes() == lag


def test_replicas_are_offline_if_damaged_or_unopenable_but_not_while_they_are_opened() -> None:
    kept = tuple(PartitionImage(index, 1, 0, 0, (1, 2), (1, 2)) for index in range(4))
    topic = TopicImage("orders", TOPIC, kept, False)
    image = MetadataImage("cluster", topics={"orders": topic}, topics_by_id={TOPIC: topic})
    config = SimpleNamespace(diskless_enable=False)
    opened: list[Any] = [
        SimpleNamespace(config=config, replica=FOLLOWING, log=each) for each in (SOUND, SimpleNamespace(damaged="torn"))
    ]
    metrics = PartitionMetrics(Registry(), lambda: opened, lambda: [(TOPIC, 2)], lambda: image)
    assert finish(metrics.counting_ailments()).offline == 2


async def test_replicas_may_fail_to_open_while_they_are_counted() -> None:
    image = MetadataImage("cluster", topics={}, topics_by_id={})
    unopenable = dict.fromkeys((TOPIC, index) for index in range(3 * ITEMS_PER_ITERATION))
    opened: list[Any] = [SimpleNamespace(replica=FOLLOWING, log=SOUND)] * 3 * ITEMS_PER_ITERATION
    metrics = PartitionMetrics(Registry(), lambda: opened, unopenable.keys, lambda: image)
    counting = asyncio.create_task(finish_cooperatively(metrics.counting_ailments()))
    await asyncio.sleep(0)
    unopenable.popitem()
    assert (await counting).offline in (3 * ITEMS_PER_ITERATION, 3 * ITEMS_PER_ITERATION - 1)
