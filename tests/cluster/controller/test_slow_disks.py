"""The controller moves leadership away from brokers with slow disks."""

from __future__ import annotations

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller import elections, leadership
from sprawl.cluster.controller.demotion import demotion_records, mark_slow
from sprawl.cluster.controller.elections import leadership_rules
from sprawl.cluster.controller.isr_changes import alter_partition
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.settings import ClusterSettings
from tests.cluster.controller.placed import at, first, isr_change, then, with_slow


def rules_of(image: MetadataImage, min_isr: int = 2) -> leadership.RulesOf:
    return leadership_rules(ClusterSettings(BrokerConfig.of({"min.insync.replicas": str(min_isr)}), 1), image)


@pytest.mark.parametrize(
    ("slow", "isr", "min_isr", "leader", "in_sync"),
    [
        pytest.param({1}, [1, 2, 3], 2, 2, {2, 3}, id="leader"),
        pytest.param({3}, [1, 2, 3], 2, 1, {1, 2}, id="follower"),
        pytest.param({1}, [1, 2, 3], 3, 2, {1, 2, 3}, id="all are needed"),
        pytest.param({1}, [1, 3], 2, 3, {1, 3}, id="another replica is missing"),
        pytest.param({1, 2}, [1, 2, 3], 2, 3, {1, 3}, id="one of two is needed"),
        pytest.param({1}, [1, 3], 1, 3, {1, 3}, id="two stay, although one would suffice"),
        pytest.param({1}, [1], 1, 1, {1}, id="the last one"),
        pytest.param({1, 2, 3}, [1, 2, 3], 1, 1, {1, 2, 3}, id="all are slow"),
    ],
)
def test_slow_broker_leaves_leadership_and_isr_where_others_can_replace_it(slow, isr, min_isr, leader, in_sync):
    image = with_slow(slow, at([1, 2, 3], 1, isr))
    image = then(image, demotion_records(image, rules_of(image, min_isr), 10))
    assert (first(image).leader, set(first(image).isr), first(image).replicas) == (leader, in_sync, (1, 2, 3))
    assert not demotion_records(image, rules_of(image, min_isr), 10)


def test_failover_elects_a_slow_broker_only_as_a_last_resort():
    image = with_slow({2}, at([1, 2, 3], 1, [1, 2, 3]), at([1, 2], 1, [1, 2]))
    after = then(image, leadership.handle_broker_inactive(image, 1, rules_of(image)))
    assert [partition.leader for partition in after.topics["t"].partitions] == [3, 2]


def test_no_periodic_task_gives_a_leadership_to_a_slow_broker():
    image = with_slow({1}, at([1, 2], 2, [1, 2]))
    assert not elections.elect_preferred_leaders(image, rules_of(image))
    assert not elections.move_leaders_off(image, {2})
    well = then(image, mark_slow(image, set(), {}))
    assert first(then(well, elections.elect_preferred_leaders(well, rules_of(well)))).leader == 1


@pytest.mark.parametrize("min_isr", [1, 2])
def test_move_waits_for_a_slow_broker_that_is_one_of_its_two_replicas(min_isr):
    image = with_slow({3}, at([1, 2, 3], 1, [1, 2]))
    image = then(image, elections.reassign(image, elections.Reassignment("t", 0, [1, 3]), rules_of(image, min_isr)))
    assert first(image).isr == (1, 2)

    image = then(image, alter_partition(image, 1, isr_change(image, [1, 2, 3]), rules_of(image, min_isr)))
    assert (first(image).replicas, first(image).isr) == ((1, 3), (1, 3))


@pytest.mark.parametrize(
    ("target", "in_sync"), [([3, 4], {1, 2, 3}), ([1, 3, 4], {1, 2})], ids=["needed", "not needed"]
)
def test_slow_broker_stays_in_sync_if_the_target_of_a_move_needs_it(target, in_sync):
    image = with_slow({3}, at([1, 2, 3], 1, [1, 2, 3]))
    image = then(image, elections.reassign(image, elections.Reassignment("t", 0, target), rules_of(image)))
    image = then(image, demotion_records(image, rules_of(image), 10))
    assert set(first(image).isr) == in_sync


def test_slow_broker_stays_in_sync_if_the_cancellation_of_a_move_needs_it():
    image = with_slow({3}, at([1, 3], 1, [1, 3]))
    image = then(image, elections.reassign(image, elections.Reassignment("t", 0, [2, 4]), rules_of(image)))
    image = then(image, alter_partition(image, 1, isr_change(image, [1, 3, 2]), rules_of(image)))
    image = then(image, demotion_records(image, rules_of(image), 10))
    image = then(image, elections.reassign(image, elections.Reassignment("t", 0, None), rules_of(image)))
    assert first(image).isr == (1, 3)
