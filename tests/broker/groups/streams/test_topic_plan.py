"""Numbers of tasks and of partitions, for applications with repartition topics, changelogs and joins."""

from __future__ import annotations

import pytest

from sprawl.broker.groups.streams.topic_plan import StreamsStatus, TopicPlan, check_topology, plan_topics
from sprawl.broker.groups.streams.topology import (
    InternalTopic,
    StreamsSubtopology,
    StreamsTopology,
    read_topology,
    topology_message,
)
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code
from tests.broker.groups.consumer.members import image_of

REGROUPING = StreamsTopology(
    3,
    (
        StreamsSubtopology("0", ("orders", "returns"), repartition_sinks=("by-customer",)),
        StreamsSubtopology(
            "1",
            ("customers",),
            repartition_sources=(InternalTopic("by-customer", configs=(("retention.ms", "-1"),)),),
            changelogs=(InternalTopic("sums-changelog"),),
            copartitioned=(frozenset({"customers", "by-customer"}),),
        ),
    ),
)
"""Reads two topics, groups their records anew, and joins them with a table."""


def planned(topology: StreamsTopology, **topics: int) -> TopicPlan:
    check_topology(topology)
    return plan_topics(topology, image_of({name.replace("_", "-"): count for name, count in topics.items()}))


def problem_of(plan: TopicPlan) -> tuple[StreamsStatus, str]:
    assert plan.problem is not None
    return plan.problem.status, plan.problem.detail


def test_repartition_topics_get_the_partitions_of_their_sources() -> None:
    chain = StreamsTopology(
        0,
        (
            StreamsSubtopology("0", repartition_sources=(InternalTopic("second"),), repartition_sinks=("third",)),
            StreamsSubtopology("1", repartition_sources=(InternalTopic("first"),), repartition_sinks=("second",)),
            StreamsSubtopology("2", ("a", "b"), repartition_sinks=("first",)),
            StreamsSubtopology("3", repartition_sources=(InternalTopic("third"),)),
        ),
    )
    plan = planned(chain, a=3, b=5)
    assert {each.name: each.partitions for each in plan.missing} == {"first": 5, "second": 5, "third": 5}
    assert planned(chain, a=3, b=5, first=5, second=5, third=5).tasks == {"0": 5, "1": 5, "2": 5, "3": 5}


def test_copartitioned_repartition_topics_follow_the_source_topic() -> None:
    plan = planned(REGROUPING, orders=2, returns=3, customers=6)
    assert {each.name: each.partitions for each in plan.missing} == {"by-customer": 6, "sums-changelog": 6}
    assert dict(plan.missing[0].configs) == {"retention.ms": "-1"}
    ready = planned(REGROUPING, orders=2, returns=3, customers=6, by_customer=6, sums_changelog=6)
    assert (ready.problem, ready.tasks) == (None, {"0": 3, "1": 6})


def test_copartitioning_holds_for_plain_source_topics() -> None:
    joined = StreamsTopology(0, (StreamsSubtopology("0", ("a", "b"), copartitioned=(frozenset({"a", "b"}),)),))
    assert planned(joined, a=2, b=2).tasks == {"0": 2}
    status, detail = problem_of(planned(joined, a=2, b=3))
    assert status is StreamsStatus.INCORRECTLY_PARTITIONED_TOPICS
    assert "a (2), b (3)" in detail


def test_topics_that_are_missing_or_wrong_are_named() -> None:
    status, detail = problem_of(planned(REGROUPING, orders=2))
    assert (status, detail) == (StreamsStatus.MISSING_SOURCE_TOPICS, "Source topics customers, returns are missing.")
    status, detail = problem_of(planned(REGROUPING, orders=2, returns=2, customers=2, by_customer=7))
    assert status is StreamsStatus.INCORRECTLY_PARTITIONED_TOPICS
    assert "by-customer" in detail
    status, detail = problem_of(planned(REGROUPING, orders=2, returns=2, customers=2, by_customer=2))
    assert (status, detail) == (StreamsStatus.MISSING_INTERNAL_TOPICS, "Internal topics are missing: sums-changelog")


@pytest.mark.parametrize(
    "subtopology",
    [
        StreamsSubtopology("0"),
        StreamsSubtopology("0", ("a",), repartition_sources=(InternalTopic("never-written"),)),
        StreamsSubtopology("0", repartition_sources=(InternalTopic("loop"),), repartition_sinks=("loop",)),
        StreamsSubtopology("0", ("a",), changelogs=(InternalTopic("fixed", 3),)),
    ],
)
def test_a_topology_that_can_never_run_is_refused(subtopology: StreamsSubtopology) -> None:
    with pytest.raises(ApiError) as refused:
        check_topology(StreamsTopology(0, (subtopology,)))
    assert refused.value.code is ErrorCode.STREAMS_INVALID_TOPOLOGY


def test_a_topology_is_the_same_after_its_way_through_a_message() -> None:
    assert read_topology(topology_message(REGROUPING)) == REGROUPING
    broken = topology_message(REGROUPING)
    broken.subtopologies[1].copartition_groups[0].source_topics = [9]
    with raises_code(ErrorCode.STREAMS_INVALID_TOPOLOGY, "copartition", "[9]", "1"):
        read_topology(broken)
