"""Decisions about replicas that lost their data, or that do not open: they are not in sync and do not lead."""

from __future__ import annotations

from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.cluster.controller import isr_changes
from sprawl.cluster.controller.brokers import fence
from sprawl.cluster.controller.elections import elect
from sprawl.cluster.controller.isr_changes import IsrChange, alter_partition
from sprawl.cluster.controller.leadership import LeadershipRules, handle_disk_replaced, partition_change
from sprawl.cluster.metadata.image import LOST, OFFLINE, MetadataImage, PartitionImage
from sprawl.cluster.metadata.records import PartitionRecord, TopicRecord, decode, encode
from sprawl.cluster.metadata.snapshots import partition_record
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code
from tests.cluster.controller.images import FIRST, IMAGE, alive, then
from tests.cluster.controller.placed import unclean_request

TOPIC = UUID(int=7)
HOMES = {1: UUID(int=200), 2: UUID(int=201), 3: UUID(int=202)}


def rules(_: object) -> LeadershipRules:
    return LeadershipRules(2, unclean_elections=False)


def cluster(isr: tuple[int, ...] = (1, 2, 3)) -> MetadataImage:
    image = alive(
        IMAGE,
        *(
            replace(FIRST, id=each, incarnation=UUID(int=100 + each), directories=(home,))
            for each, home in HOMES.items()
        ),
    )
    record = PartitionRecord(
        partition_id=0,
        topic_id=TOPIC,
        replicas=[1, 2, 3],
        isr=list(isr),
        leader=isr[0],
        leader_epoch=4,
        partition_epoch=8,
        directories=list(HOMES.values()),
    )
    return then(image, [TopicRecord(name="orders", topic_id=TOPIC), record])


def assign(image: MetadataImage, broker: int, directory: UUID) -> MetadataImage:
    return then(image, isr_changes.assign_directory(image, broker, directory, TOPIC, 0, rules))


def lose(image: MetadataImage, broker: int) -> MetadataImage:
    return assign(image, broker, LOST)


def partition(image: MetadataImage) -> PartitionImage:
    return image.topics["orders"].partitions[0]


def asked(image: MetadataImage, isr: tuple[int, ...]) -> MetadataImage:
    now = partition(image)
    members = tuple((each, image.brokers[each].epoch) for each in isr)
    isr_change = IsrChange(TOPIC, 0, now.leader_epoch, now.partition_epoch, members)
    return then(image, alter_partition(image, now.leader, isr_change, rules))


def test_damaged_leader_loses_leadership() -> None:
    after = partition(lose(cluster(), 1))
    assert (after.leader, after.leader_epoch, after.isr, after.lost) == (2, 5, (2, 3), (1,))


def test_damaged_follower_leaves_the_isr_without_a_leader_change() -> None:
    after = partition(lose(cluster(), 3))
    assert (after.leader, after.leader_epoch, after.isr, after.lost) == (1, 4, (1, 2), (3,))
    assert after.partition_epoch == 9, "what the leader asks for on older grounds is refused"


def test_damaged_last_isr_member_is_not_an_eligible_leader() -> None:
    before = cluster((1,))
    after = partition(lose(before, 1))
    assert (after.leader, after.isr, after.eligible_leader_replicas) == (-1, (), ())


def test_rejoining_the_isr_clears_the_lost_flag() -> None:
    after = partition(asked(lose(cluster(), 3), (1, 2, 3)))
    assert (after.isr, after.lost, after.directories) == ((1, 2, 3), (), tuple(HOMES.values()))


def test_unrelated_isr_change_keeps_the_lost_flag() -> None:
    image = lose(cluster(), 3)
    after = partition(asked(image, (1,)))
    assert (after.isr, after.lost) == ((1,), (3,))
    assert after.eligible_leader_replicas == (2,)


def test_repeated_report_of_lost_directory_changes_nothing() -> None:
    image = lose(cluster(), 3)
    assert isr_changes.assign_directory(image, 3, LOST, TOPIC, 0, rules) == []


def test_directory_assignment_does_not_clear_the_lost_flag() -> None:
    image = lose(cluster(), 3)
    assert isr_changes.assign_directory(image, 3, HOMES[3], TOPIC, 0, rules) == []


def test_a_replica_that_opens_again_leads_after_the_other_disk_is_lost() -> None:
    image = assign(cluster((1, 3)), 1, OFFLINE)
    alone = partition(image)
    assert (alone.leader, alone.isr, alone.eligible_leader_replicas, alone.offline) == (3, (3,), (1,), (1,))
    image = then(image, handle_disk_replaced(image, 3, rules))
    assert (partition(image).leader, partition(image).eligible_leader_replicas) == (-1, (1,))
    after = partition(assign(image, 1, HOMES[1]))
    assert (after.leader, after.isr, after.offline, after.directories) == (1, (1,), (), tuple(HOMES.values()))


def test_the_last_in_sync_replica_leads_again_once_it_opens() -> None:
    image = assign(cluster((1,)), 1, OFFLINE)
    assert partition(image).leader == -1
    assert partition(assign(image, 1, HOMES[1])).leader == 1


def test_a_replica_that_opens_again_and_is_damaged_does_not_lead() -> None:
    image = lose(assign(cluster((1,)), 1, OFFLINE), 1)
    after = partition(image)
    assert (after.leader, after.eligible_leader_replicas, after.lost) == (-1, (), (1,))


def all_damaged() -> MetadataImage:
    return lose(lose(lose(cluster(), 1), 3), 2)


def elect_unclean(image):
    return then(image, elect(image, unclean_request(image), rules))


def test_only_the_last_complete_replica_leads_again_after_its_repair():
    image = all_damaged()
    assert (partition(image).leader, partition(image).last_known_elr) == (-1, (2,))
    assert partition(assign(image, 1, HOMES[1])) == partition(image)

    after = partition(assign(image, 2, HOMES[2]))
    assert (after.leader, after.isr, after.lost, after.last_known_elr) == (2, (2,), (1, 3), ())
    assert after.unclean_epoch == after.leader_epoch


def test_repaired_replica_on_a_fenced_broker_becomes_eligible():
    image = all_damaged()
    after = partition(assign(then(image, fence(image, 2, rules)), 2, HOMES[2]))
    assert (after.leader, after.eligible_leader_replicas, after.last_known_elr) == (-1, (2,), ())
    assert after.unclean_epoch == after.leader_epoch + 1


def test_new_disk_does_not_count_as_a_repair():
    image = all_damaged()
    image = then(image, handle_disk_replaced(image, 2, rules))
    assert partition(assign(image, 2, HOMES[2])).leader == -1
    assert partition(elect_unclean(image)).leader == 1


def test_unclean_election_among_damaged_replicas_refers_to_accept_loss():
    with raises_code(ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, "broker 2", "accept-loss"):
        elect_unclean(all_damaged())


def test_only_an_unclean_election_permits_the_loss_of_committed_records():
    assert partition(lose(lose(cluster(), 1), 2)).unclean_epoch == partition(cluster()).unclean_epoch

    image = elect_unclean(lose(cluster((1,)), 1))
    assert (partition(image).unclean_epoch, partition(image).last_known_elr) == (6, ())

    later = lose(asked(image, (2, 3)), 2)
    snapshot = [TopicRecord(name="orders", topic_id=TOPIC), partition_record(later.topics["orders"], partition(later))]
    loaded = partition(then(IMAGE, [decode(encode(record)) for record in snapshot]))
    assert (loaded.leader_epoch, loaded.unclean_epoch) == (7, 6)


def test_rejoining_the_isr_clears_the_offline_flag() -> None:
    after = partition(asked(assign(cluster(), 3, OFFLINE), (1, 2, 3)))
    assert (after.isr, after.offline, after.directories) == ((1, 2, 3), (), tuple(HOMES.values()))


@pytest.mark.parametrize(
    ("broker", "directory", "topic", "index", "code"),
    [
        (1, LOST, UUID(int=8), 0, ErrorCode.UNKNOWN_TOPIC_ID),
        (1, LOST, TOPIC, 1, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (9, LOST, TOPIC, 0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (1, UUID(int=999), TOPIC, 0, ErrorCode.LOG_DIR_NOT_FOUND),
    ],
)
def test_assign_directory_rejects_unknown_replicas_and_directories(
    broker: int, directory: UUID, topic: UUID, index: int, code: ErrorCode
) -> None:
    with pytest.raises(ApiError) as refusal:
        isr_changes.assign_directory(cluster(), broker, directory, topic, index, rules)
    assert refusal.value.code is code


@pytest.mark.parametrize(
    ("name", "goes_on"), [("__sprawl_events", True), ("__sprawl_load", True), ("__consumer_offsets", False)]
)
def test_only_event_and_load_topics_elect_uncleanly_after_losing_the_last_isr_disk(name, goes_on):
    topic = replace(cluster(isr=(1,)).topics["orders"], name=name)
    away = partition_change(topic, topic.partitions[0], rules(topic), lambda broker: broker != 1)
    wiped = partition_change(topic, topic.partitions[0], rules(topic), lambda broker: True, without=[1])
    assert (away.leader, wiped.leader) == (-1, 2 if goes_on else -1)
