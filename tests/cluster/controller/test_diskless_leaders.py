"""Leaders of diskless topics: any live broker can take a partition over."""

from __future__ import annotations

from sprawl.cluster.controller.leadership import LeadershipRules, broker_back, broker_gone, disk_lost
from sprawl.cluster.metadata.image import TopicImage
from tests.cluster.controller.placed import at, first, placed, then


def diskless(_: TopicImage) -> LeadershipRules:
    return LeadershipRules(2, unclean_elections=False, diskless_hosts=(1, 2, 3, 4))


def test_another_replica_leads_though_it_was_not_in_sync() -> None:
    image = placed(at([1, 2], 1, [1]))
    now = first(then(image, broker_gone(image, 1, diskless)))
    assert (now.leader, now.leader_epoch, now.isr, now.replicas, now.recovering) == (2, 5, (2,), (1, 2), False)


def test_a_broker_that_is_no_replica_takes_the_place_of_the_last_one() -> None:
    image = placed(at([1, 2], 1, [1]), fenced=[2, 3, 5])
    now = first(then(image, broker_gone(image, 1, diskless)))
    assert (now.leader, now.isr, now.replicas) == (4, (4,), (4, 2)), "5 and 6 cannot lead diskless topics"


def test_without_a_live_broker_the_partition_waits_for_any() -> None:
    image = placed(at([1], 1, [1]), fenced=[2, 3, 4])
    left = then(image, broker_gone(image, 1, diskless))
    assert (first(left).leader, first(left).replicas) == (-1, (1,))
    returned = placed(at([1], -1, []), fenced=[1, 2, 4])
    now = first(then(returned, broker_back(returned, returned.brokers[3], diskless)))
    assert (now.leader, now.replicas) == (3, (3,))


def test_a_lost_disk_costs_nothing_but_a_new_epoch() -> None:
    image = placed(at([1, 2], 2, [1, 2]))
    now = first(then(image, disk_lost(image, 2, diskless)))
    assert now.leader in (1, 2)
    assert not now.lost
