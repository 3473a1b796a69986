from __future__ import annotations

from uuid import UUID

from hypothesis import given, settings
from hypothesis import strategies as st

from sprawl.broker.groups.consumer.assignors import AssignorMember
from sprawl.broker.groups.consumer.members import Partitions
from sprawl.broker.groups.share.assignor import assign_shared

TOPICS = [UUID(int=1000 + number) for number in range(3)]


def partitions(*counts: int) -> Partitions:
    return frozenset((TOPICS[topic], index) for topic, count in enumerate(counts) for index in range(count))


@settings(max_examples=100, deadline=None)
@given(st.integers(1, 12), st.integers(1, 12), st.integers(0, 12), st.integers(0, 3))
def test_partitions_are_shared_evenly_and_members_keep_what_they_have(
    members: int, left: int, right: int, joining: int
) -> None:
    found = partitions(left, right)
    subscribed = frozenset(TOPICS[:2])
    targets: dict[str, Partitions] = {f"m{number}": frozenset() for number in range(members)}
    for added in (0, joining):
        targets.update({f"n{number}": frozenset() for number in range(added)})
        targets = assign_shared({name: AssignorMember(None, subscribed, had) for name, had in targets.items()}, found)
        sizes = [len(each) for each in targets.values()]
        assert min(sizes) >= 1
        assert max(sizes) - min(sizes) <= 1
        readers = [sum(each in target for target in targets.values()) for each in found]
        assert min(readers) >= 1
    again = assign_shared({name: AssignorMember(None, subscribed, had) for name, had in targets.items()}, found)
    assert again == targets


def test_members_with_other_subscriptions_share_each_topic_by_itself() -> None:
    members = {
        "a": AssignorMember(None, frozenset(TOPICS[:1])),
        "b": AssignorMember(None, frozenset(TOPICS[:2])),
        "c": AssignorMember(None, frozenset(TOPICS[2:])),
    }

    found = assign_shared(members, partitions(2, 2))

    assert found["b"] >= partitions(0, 2)
    assert found["a"] | found["b"] == partitions(2, 2)
    assert found["c"] == frozenset()


def test_workers_over_http_take_no_partition_from_consumers() -> None:
    orders, other = UUID(int=1), UUID(int=2)
    of_orders = frozenset((orders, index) for index in range(3))
    member = AssignorMember(None, frozenset({orders}), frozenset())
    partitions = of_orders | {(other, 0)}
    assert assign_shared({"http-1": member}, partitions) == {"http-1": of_orders}
    assert assign_shared({"http-1": member, "java": member}, partitions) == {"http-1": of_orders, "java": of_orders}


def test_every_member_of_a_queue_gets_all_partitions() -> None:
    readable = partitions(3)
    member = AssignorMember(None, frozenset(topic for topic, _ in readable), frozenset())
    assert assign_shared(dict.fromkeys("abc", member), readable, is_queue=True) == dict.fromkeys("abc", readable)
