"""Derives events and their causes from the metadata log."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.broker.events.metadata_events import MetadataEvent, events_of
from sprawl.cluster.controller import brokers, elections, isr_changes
from sprawl.cluster.controller.brokers import BrokerRegistration
from sprawl.cluster.controller.elections import Reassignment
from sprawl.cluster.controller.isr_changes import alter_partition
from sprawl.cluster.controller.leadership import LeadershipRules
from sprawl.cluster.metadata.addresses import HOST_LABEL
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import LOST, OFFLINE, ConfigKind, ListenerImage, MetadataImage
from sprawl.cluster.metadata.records import ConfigRecord, MetadataBatch, MetadataRecord
from sprawl.cluster.metadata.voters import ReplicaKey, Voters
from sprawl.cluster.raft.history import MetadataHistory, Step
from tests.cluster.controller.placed import TOPIC, at, directory, first, isr_change, placed, rules


def rules_of(_: object) -> LeadershipRules:
    return rules(2)


def step(image: MetadataImage, records: Sequence[MetadataRecord]) -> Step:
    after = apply(image, records, offset=image.offset + len(records))
    batch = MetadataBatch(image.offset + 1, after.offset, 0, 1000, list(records), [])
    nobody = Voters({})
    return Step(batch, image, after, nobody, nobody)


def told(image: MetadataImage, records: Sequence[MetadataRecord]) -> tuple[list[MetadataEvent], MetadataImage]:
    taken = step(image, records)
    return list(events_of(taken)), taken.after


def whole() -> MetadataImage:
    return placed(at([1, 2, 3], 1, [1, 2, 3]), at([1, 3, 2], 1, [1, 2, 3]), at([2, 1, 3], 2, [1, 2, 3]))


def kinds(found: Sequence[MetadataEvent]) -> list[tuple[str, str]]:
    return [(each.kind, each.subject) for each in found]


def test_a_death_is_told_with_the_leaders_that_it_made() -> None:
    image = placed(*[at([1, 2, 3], 1, [1, 2, 3])] * 2, at([1, 3, 2], 1, [1, 2, 3]), at([2, 1, 3], 2, [1, 2, 3]))
    found, _ = told(image, brokers.fence(image, 1, rules_of))
    assert kinds(found) == [("fenced", "node 1"), ("leader", "2 partitions"), ("leader", "t-2")]
    assert found[0].reason == "its process exited, or its session expired"
    assert found[1].reason == "leader broker 1: fenced"
    assert dict(found[1].more) == {"before": 1, "after": 2, "partitions": {"t": [0, 1]}}
    assert (found[2].more["before"], found[2].more["after"]) == (1, 3)


def test_a_leader_without_successor_is_told_and_so_is_its_return() -> None:
    image = placed(at([1], 1, [1]))
    found, image = told(image, brokers.fence(image, 1, rules_of))
    assert found[1].reason == "leader broker 1: fenced; no other replica can lead"
    assert found[1].more["after"] == -1
    found, _ = told(image, brokers.unfence(image, 1, image.brokers[1].epoch, rules_of))
    assert kinds(found) == [("unfenced", "node 1"), ("leader", "t-0")]
    assert found[1].reason == "broker 1 rejoined, and its replica was eligible to lead"


def test_controlled_shutdown_logs_leaving_and_fenced_events() -> None:
    image = whole()
    found, image = told(image, brokers.begin_shutdown(image, 1, 1, rules_of))
    assert [each.kind for each in found] == ["leaving", "leader", "leader"]
    assert found[1].reason == "leader broker 1: shutting down"
    found, _ = told(image, brokers.fence(image, 1, rules_of))
    assert [(each.kind, each.reason) for each in found] == [("fenced", "controlled shutdown")]


@pytest.mark.parametrize(("disk", "reason"), [(1, "restarted"), (9, "restarted with another disk")])
def test_registration_of_unfenced_broker_logs_restarted_event(disk: int, reason: str) -> None:
    image = whole()
    if disk == 9:  # whoever is alive keeps its number
        image = replace(image, brokers={**image.brokers, 1: replace(image.brokers[1], shutting_down=True)})
    again = BrokerRegistration(1, "cluster", UUID(int=999), (), (directory(disk),))
    found, _ = told(image, brokers.register(image, again, rules_of))
    assert (found[0].kind, found[0].reason) == ("restarted", reason)
    assert found[1].reason == f"leader broker 1: {reason}"


def test_registration_of_new_or_fenced_broker_logs_no_event() -> None:
    image = whole()
    new = BrokerRegistration(9, "cluster", UUID(int=999), (), (directory(9),))
    assert told(image, brokers.register(image, new, rules_of))[0] == []
    _, image = told(image, brokers.fence(image, 1, rules_of))
    again = replace(new, id=1, directories=(directory(1),))
    assert told(image, brokers.register(image, again, rules_of))[0] == []


def test_a_node_is_unregistered() -> None:
    image = whole()
    found, _ = told(image, brokers.unregister(image, 1, rules_of))
    assert kinds(found)[0] == ("unregistered", "node 1")
    assert found[1].reason == "leader broker 1: no longer registered"


def test_the_preferred_leader_returns() -> None:
    image = placed(at([1, 2, 3], 2, [1, 2, 3]))
    (found,), _ = told(image, elections.elect_preferred_leaders(image, rules_of))
    assert (found.kind, found.reason) == ("leader", "preferred leader election")


def test_an_unclean_election_says_what_it_may_cost() -> None:
    image = placed(at([1, 2], 1, [1]))
    found, _ = told(image, brokers.fence(image, 1, lambda _: rules(unclean=True)))
    assert "records may be lost" in found[1].reason


def test_a_move_says_that_it_was_one() -> None:
    image = placed(at([1, 2], 1, [1, 2]))
    _, image = told(image, elections.reassign(image, Reassignment("t", 0, (3, 4)), rules_of))
    found, _ = told(image, alter_partition(image, 1, isr_change(image, [1, 2, 3, 4]), rules_of))
    assert [(each.kind, each.reason) for each in found] == [("leader", "partition moved")]


def test_a_damaged_replica_is_told_and_its_repair_too() -> None:
    image = whole()
    found, image = told(image, isr_changes.assign_directory(image, 1, LOST, TOPIC, 0, rules_of))
    assert kinds(found) == [("leader", "t-0"), ("damaged", "t-0")]
    assert found[0].reason == "leader broker 1: replica damaged"
    assert found[1].more["broker"] == 1
    leader = first(image).leader
    found, _ = told(image, alter_partition(image, leader, isr_change(image, [1, 2, 3]), rules_of))
    assert [(each.kind, each.more["broker"]) for each in found] == [("repaired", 1)]


def test_a_replica_that_does_not_open_is_told_and_its_opening_too() -> None:
    image = whole()
    found, image = told(image, isr_changes.assign_directory(image, 1, OFFLINE, TOPIC, 0, rules_of))
    assert [each.reason for each in found] == [
        "leader broker 1: replica cannot be opened",
        "broker 1 cannot open its replica",
    ]
    found, _ = told(image, isr_changes.assign_directory(image, 1, directory(1), TOPIC, 0, rules_of))
    assert [(each.kind, each.more["broker"]) for each in found] == [("repaired", 1)]


def weigh(node: int, value: str | None) -> list[MetadataRecord]:
    return [ConfigRecord(resource_type=ConfigKind.BROKER, resource_name=str(node), name="sprawl.weight", value=value)]


def test_a_drain_has_a_beginning_and_an_end() -> None:
    image = placed(at([1, 2], 1, [1, 2]), at([2, 1], 2, [1, 2]))
    found, image = told(image, weigh(2, "0"))
    assert kinds(found) == [("drain-begun", "node 2")]
    assert told(image, weigh(3, "0"))[0][1:] == [
        MetadataEvent("drained", "node 3", "all its replicas are on other brokers", {"broker": 3})
    ]
    for index in (0, 1):
        found, image = told(image, elections.reassign(image, Reassignment("t", index, (1, 3)), rules_of))
        assert found == []
        part = image.topics["t"].partitions[index]
        asked = replace(
            isr_change(image, [1, 2, 3]),
            partition=index,
            leader_epoch=part.leader_epoch,
            partition_epoch=part.partition_epoch,
        )
        found, image = told(image, alter_partition(image, part.leader, asked, rules_of))
        assert ("drained" in [each.kind for each in found]) is (index == 1)
    assert kinds(told(image, weigh(2, None))[0]) == [("drain-ended", "node 2")]


def test_voter_change_events_name_reason_for_replacement() -> None:
    keys = {each: ReplicaKey(each, directory(each)) for each in range(1, 5)}
    three = Voters.of(keys[each] for each in (1, 2, 3))
    image = placed(fenced={3})

    def change(before: Voters, after: Voters, image: MetadataImage = image) -> list[MetadataEvent]:
        return list(events_of(Step(MetadataBatch(11, 11, 0, 0, [], []), image, image, before, after)))

    (added,) = change(three, four := three.with_voter(keys[4], None))
    assert (added.kind, added.subject) == ("voter-added", "node 4")
    assert added.reason == "replaces broker 3: fenced"
    (removed,) = change(four, four.without(keys[3]))
    assert (removed.kind, removed.reason, removed.more["voters"]) == ("voter-removed", "fenced", [1, 2, 4])
    (spare,) = change(four, four.without(keys[3]), placed())
    assert spare.reason == "more voters than needed"
    for machines, shared in (("abac", "a host"), ("abcd", "a rack")):
        nodes = {
            node: replace(placed().brokers[1], id=node, rack=rack, directories=(), listeners=(label,))
            for node, machine, rack in zip(keys, machines, "xyxz", strict=True)
            for label in [ListenerImage(HOST_LABEL, machine, 0, 0)]
        }
        (crowded,) = change(four, four.without(keys[3]), replace(placed(), brokers=nodes))
        assert crowded.reason == f"shares {shared} with another voter"
    assert change(Voters({}), three) == [], "a cluster is founded"
    other_disk = Voters.of([keys[1], keys[2], ReplicaKey(3, directory(9))])
    (removed,) = change(other_disk, other_disk.without(ReplicaKey(3, directory(9))), placed())
    assert removed.reason == "rejoined with a different disk"


def test_a_history_tells_batch_by_batch_however_many_are_committed_at_once() -> None:
    image = whole()
    fence = brokers.fence(image, 1, rules_of)
    fenced = apply(image, fence, offset=10 + len(fence))
    unfence = brokers.unfence(fenced, 1, 1, rules_of)
    batches = [
        MetadataBatch(11, 10 + len(fence), 0, 5, fence, []),
        MetadataBatch(11 + len(fence), 10 + len(fence) + len(unfence), 0, 6, unfence, []),
    ]
    steps: list[Step] = []
    history = MetadataHistory("cluster")
    history.restore(image, Voters({}))
    for batch in batches:
        history.take(batch)
    history.commit(batches[-1].last_offset + 1, steps.append)
    assert [each.batch for each in steps] == batches
    assert steps[0].before is image
    assert steps[0].after is steps[1].before
    assert steps[1].after is history.image
    assert [each.kind for one in steps for each in events_of(one)] == ["fenced", "leader", "leader", "unfenced"]
