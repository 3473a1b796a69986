"""The countdown agrees with what retention then does."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.base.contract.unread import RetentionFacts
from sprawl.broker.groups.health.arrivals import HOUR, ExpectedArrivals, HourlyEnds
from sprawl.broker.groups.health.countdown import countdowns, retention_facts
from sprawl.storage.cleanup.log_retention import RetentionHold, expired

RECORD_BYTES = 10_000
MIB = 2**20
WAITING = {"retention.ms": "600000", "segment.ms": "60000", "sprawl.retention.wait.groups": "billing"}


@dataclass
class GrowingSegment:
    began_ms: int
    size: int = 0
    newest_ms: int = 0
    next_offset: int = 0


@pytest.mark.parametrize("asked_at", [101, 150, 400])
@pytest.mark.parametrize(
    ("settings", "setting"),
    [
        ({"retention.ms": "600000", "segment.ms": "60000"}, "retention.ms"),
        ({"retention.ms": "600000", "segment.ms": "900000"}, "retention.ms"),
        ({"retention.ms": "600000", "segment.bytes": str(2 * MIB)}, "retention.ms"),
        ({"retention.bytes": str(5 * MIB), "segment.bytes": str(2 * MIB)}, "retention.bytes"),
        ({"retention.bytes": str(5 * MIB), "retention.ms": "-1", "segment.ms": "30000"}, "retention.bytes"),
        ({**WAITING, "sprawl.retention.wait.bytes": str(10 * MIB)}, "sprawl.retention.wait.bytes"),
        ({**WAITING, "sprawl.retention.wait.bytes": str(MIB)}, "retention.ms"),
    ],
)
def test_a_record_is_deleted_when_its_countdown_ends(settings: dict[str, str], setting: str, asked_at: int) -> None:
    config, segments, offset = TopicConfig.of(settings), [GrowingSegment(0)], 100
    wait = RetentionHold(offset, config.sprawl_retention_wait_bytes) if config.sprawl_retention_wait_groups else None
    for second in range(3000):
        now_ms = second * 1000
        if now_ms - segments[-1].began_ms > config.roll_ms or segments[-1].size + RECORD_BYTES > config.segment_bytes:
            segments.append(GrowingSegment(now_ms))
        active = segments[-1]
        active.size, active.newest_ms, active.next_offset = active.size + RECORD_BYTES, now_ms, second + 1
        if second == asked_at:
            facts = retention_facts(segments, 0, offset, config, active.began_ms + config.roll_ms, wait)
            (foreseen,) = countdowns(facts, now_ms, ExpectedArrivals((1.0,)), "billing")
        limits = {"retention_ms": config.retention_ms, "retention_bytes": config.retention_bytes}
        count = expired(segments, **limits, now_ms=now_ms, high_watermark=second + 1, log_start_offset=0, wait=wait)
        if count and segments[count - 1].next_offset > offset:
            break
    could_stop_now = setting == "retention.ms" and facts.closes_ms is not None
    soonest = config.retention_ms / 1000 if could_stop_now else second - asked_at
    assert (foreseen.setting, foreseen.seconds) == (setting, pytest.approx(soonest, abs=2))
    assert foreseen.seconds <= second - asked_at + 2


@pytest.mark.parametrize(("retention_bytes", "is_near"), [(100 * MIB, True), (10_000 * MIB, False)])
def test_a_burst_counts_at_once_and_warns_only_of_a_near_loss(retention_bytes: int, is_near: bool) -> None:
    facts = RetentionFacts(100, 0, retention_bytes * 6 // 10, MIB, RECORD_BYTES, -1, retention_bytes)
    steady, burst = countdowns(facts, 0, ExpectedArrivals((1.0,), latest=300.0), "billing")
    assert (burst.seconds, burst.is_near, steady.is_near) == (pytest.approx(steady.seconds / 300), is_near, False)


@pytest.mark.parametrize("settings", [{"cleanup.policy": "compact"}, {"retention.ms": "-1"}])
def test_a_topic_that_keeps_its_records_has_no_countdown(settings: dict[str, str]) -> None:
    assert retention_facts([GrowingSegment(0, 10, 1, 5)], 0, 0, TopicConfig.of(settings), 0) is None


def office_hours(now: float) -> int:
    """Returns the end of a partition that gets ten records per second from 8 to 16 o'clock."""
    days, seconds = divmod(now, 24 * HOUR)
    return int(10 * (days * 8 * HOUR + min(max(seconds - 8 * HOUR, 0), 8 * HOUR)))


@pytest.mark.parametrize(("recent_rate", "hours"), [(10, 18), (100, 0.2)], ids=["as yesterday", "a flood"])
def test_arrivals_follow_the_daily_cycle_while_it_holds(recent_rate: float, hours: float) -> None:
    history, now = HourlyEnds(), (24 + 15.5) * HOUR
    for at in range(0, int(now) + 1, 600):
        history.observe(at, office_hours(at))
    arrivals = history.arrivals(now, recent_rate)
    assert arrivals.seconds_for(20 * HOUR) == pytest.approx(hours * HOUR)
    assert arrivals.records_in(hours * HOUR) == pytest.approx(20 * HOUR)
