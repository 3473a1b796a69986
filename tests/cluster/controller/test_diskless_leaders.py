"""Leaders of diskless topics: any live broker can take a partition over."""

from __future__ import annotations

from sprawl.cluster.controller.leadership import (
    LeadershipRules,
    handle_broker_inactive,
    handle_broker_unfenced,
    handle_disk_replaced,
)
from sprawl.cluster.metadata.image import TopicImage
from tests.cluster.controller.placed import at, first, placed, then


def diskless(_: TopicImage) -> LeadershipRules:
    return LeadershipRules(2, unclean_elections=False, diskless_hosts=(1, 2, 3, 4))


def test_out_of_sync_replica_can_lead_a_diskless_partition() -> None:
    image = placed(at([1, 2], 1, [1]))
    now = first(then(image, handle_broker_inactive(image, 1, diskless)))
    assert (now.leader, now.leader_epoch, now.isr, now.replicas, now.recovering) == (2, 5, (2,), (1, 2), False)


def test_any_capable_broker_replaces_the_last_failed_replica() -> None:
    image = placed(at([1, 2], 1, [1]), fenced=[2, 3, 5])
    now = first(then(image, handle_broker_inactive(image, 1, diskless)))
    assert (now.leader, now.isr, now.replicas) == (4, (4,), (4, 2)), "5 and 6 cannot lead diskless topics"


def test_offline_partition_is_assigned_to_the_first_broker_that_rejoins() -> None:
    image = placed(at([1], 1, [1]), fenced=[2, 3, 4])
    left = then(image, handle_broker_inactive(image, 1, diskless))
    assert (first(left).leader, first(left).replicas) == (-1, (1,))
    returned = placed(at([1], -1, []), fenced=[1, 2, 4])
    now = first(then(returned, handle_broker_unfenced(returned, returned.brokers[3], diskless)))
    assert (now.leader, now.replicas) == (3, (3,))


def test_disk_loss_leaves_a_diskless_partition_online() -> None:
    image = placed(at([1, 2], 2, [1, 2]))
    now = first(then(image, handle_disk_replaced(image, 2, diskless)))
    assert now.leader in (1, 2)
    assert not now.lost
