"""Expiry of committed offsets."""

from __future__ import annotations

from dataclasses import replace
from uuid import UUID

from sprawl.base.contract.fields import with_fields
from sprawl.broker.groups.classic.classic import ClassicGroup
from sprawl.broker.groups.offsets import CommittedOffset, GroupOffsets, TopicNamePartition
from sprawl.broker.groups.requests import Instant
from tests.broker.groups.script import Driver
from tests.broker.groups.settings import LIMITS

RETENTION = 1_000_000
OLD = CommittedOffset(5, -1, "", committed_ms=0)
RECENT = CommittedOffset(5, -1, "", committed_ms=1_500_000)


def offsets_of(**topics: CommittedOffset) -> GroupOffsets:
    offsets = GroupOffsets()
    for topic, committed in topics.items():
        offsets.put(topic, 0, committed)
    return offsets


def group_after(*commands: str) -> ClassicGroup:
    """The time is 1,000,000 ms at first."""
    driver = Driver()
    for line in ("limits initial-delay=0s", *commands):
        driver.run(line)
    return driver.group


def expired(offsets: GroupOffsets, group: ClassicGroup, now_ms: int) -> set[str]:
    return {where.topic for where, at_ms in offsets.expiries(group, RETENTION) if at_ms <= now_ms}


def test_standalone_consumer_offsets_expire_by_commit_time() -> None:
    simple = ClassicGroup("g", LIMITS, Instant(0.0, 0))
    assert expired(offsets_of(old=OLD, recent=RECENT), simple, 2_000_000) == {"old"}


def test_offset_retention_starts_when_the_group_becomes_empty() -> None:
    group = group_after("join a v=3", "advance 0s", "sync a", "leave a")
    offsets = offsets_of(old=OLD)
    assert expired(offsets, group, 1_999_999) == set()
    assert expired(offsets, group, 2_000_000) == {"old"}


def test_offsets_of_an_empty_group_without_a_state_timestamp_expire_by_commit_time() -> None:
    stored = group_after("join a v=3", "advance 0s", "sync a", "leave a").stored
    assert stored is not None
    group = ClassicGroup.restore("g", LIMITS, replace(stored, since_ms=-1), Instant(0.0, 0))
    assert expired(offsets_of(old=OLD, recent=RECENT), group, 2_000_000) == {"old"}


def test_offsets_of_subscribed_topics_do_not_expire() -> None:
    group = group_after("join a v=3 offers=range:t1+t2", "advance 0s", "sync a")
    assert expired(offsets_of(t1=OLD, t2=OLD, t3=OLD, t4=RECENT), group, 2_000_000) == {"t3"}


def test_nothing_expires_while_a_group_rebalances() -> None:
    group = group_after("join a v=3", "advance 0s")
    assert expired(offsets_of(t3=OLD), group, 9_000_000) == set()


def test_offsets_do_not_expire_while_subscriptions_are_unknown() -> None:
    group = group_after("join a v=3 type=connect", "advance 0s", "sync a")
    assert expired(offsets_of(t3=OLD), group, 9_000_000) == set()


def test_client_retention_time_overrides_the_default() -> None:
    simple = ClassicGroup("g", LIMITS, Instant(0.0, 0))
    offsets = offsets_of(soon=with_fields(RECENT, expires_ms=1_600_000), late=with_fields(OLD, expires_ms=9_000_000))
    assert expired(offsets, simple, 1_599_999) == set()
    assert expired(offsets, simple, 1_600_000) == {"soon"}


def test_offset_does_not_apply_to_a_recreated_topic() -> None:
    former, successor = UUID(int=1), UUID(int=2)
    offsets = offsets_of(t=with_fields(OLD, topic_id=former))
    assert offsets.get("t", 0, former) is not None
    assert offsets.get("t", 0) is not None
    assert offsets.get("t", 0, successor) is None


def test_offset_without_a_topic_id_matches_any_topic_id() -> None:
    assert offsets_of(t=OLD).get("t", 0, UUID(int=2)) is OLD


def test_removing_the_last_offset_of_a_topic_removes_the_topic() -> None:
    offsets = offsets_of(t=OLD)
    offsets.put("t", 1, OLD)
    assert len(offsets) == 2
    offsets.remove("t", 0)
    offsets.remove("t", 7)
    assert list(offsets) == [(TopicNamePartition("t", 1), OLD)]
    offsets.remove("t", 1)
    assert offsets.topics() == () and len(offsets) == 0
