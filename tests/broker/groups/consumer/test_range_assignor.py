"""The server-side range assignor."""

from uuid import UUID

from sprawl.broker.groups.consumer.assignors import AssignorMember, assign_ranges


def test_range_assignor_copartitions_topics_and_orders_static_members_by_instance_id():
    topics = frozenset({UUID(int=1), UUID(int=2)})
    members = {"a": AssignorMember(None, topics), "b": AssignorMember("y", topics), "c": AssignorMember("x", topics)}
    expected = {"c": (0, 1, 2), "b": (3, 4), "a": (5, 6)}

    assert assign_ranges(members, dict.fromkeys(topics, 7)) == {
        member_id: {(topic, index) for topic in topics for index in indexes} for member_id, indexes in expected.items()
    }
