"""Predicts the earliest time at which retention can delete a record, by age or by size.

Retention deletes whole segments (`sprawl.storage.cleanup.log_retention`), so a record remains until the newest record
of its segment has expired, or until the later segments are large enough.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from math import inf
from typing import Final

from sprawl.base.config.topics import TopicConfig
from sprawl.base.contract.unread import RetentionFacts
from sprawl.broker.groups.health.arrivals import ExpectedArrivals
from sprawl.storage.cleanup.log_retention import Extent, RetentionHold

OFFSETS_EXPIRY: Final = "offsets.retention.minutes"
TOMBSTONES_EXPIRY: Final = "delete.retention.ms"
_BURST_FACTOR: Final = 1.25
"""Multiple of the expected rate above which the latest rate gets its own countdown."""
_BURST_WARNING_SECONDS: Final = 900.0
"""Maximum advance warning during a burst, because most bursts end soon."""


@dataclass(frozen=True, slots=True)
class Countdown:
    seconds: float
    notice: float
    """Remaining seconds at which the countdown becomes a warning."""
    setting: str

    @property
    def is_near(self) -> bool:
        return self.seconds <= self.notice


def notice_for(span: float) -> float:
    """Returns the advance warning time for data that is retained for `span` seconds."""
    return min(span / 4, 86_400.0) if span > 3600 else span / 2


def retention_facts(
    segments: Sequence[Extent],
    start: int,
    offset: int,
    config: TopicConfig,
    closes_ms: int,
    wait: RetentionHold | None = None,
) -> RetentionFacts | None:
    """Collects the inputs of a retention countdown, or returns None if the record at `offset` is never deleted.

    `segments` are those of the cloud tier and the disk, from the offset `start` on. The last one is the active one,
    which closes at `closes_ms`."""
    index = next((index for index, segment in enumerate(segments) if segment.next_offset > offset), None)
    if index is None or not config.deletes or (config.retention_ms < 0 and config.retention_bytes < 0):
        return None
    segment, is_active = segments[index], index == len(segments) - 1
    newest_from = segments[-3].next_offset if len(segments) > 2 else start
    return RetentionFacts(
        segment_end=segment.next_offset,
        newest_ms=segment.newest_ms,
        later_bytes=sum(later.size for later in segments[index + 1 :]),
        segment_bytes=segment.size,
        record_bytes=sum(newest.size for newest in segments[-2:]) / max(segments[-1].next_offset - newest_from, 1),
        retention_ms=config.retention_ms,
        retention_bytes=config.retention_bytes,
        closes_ms=closes_ms if is_active else None,
        room_bytes=max(config.max_segment_bytes - segment.size, 0) if is_active else 0,
        waits_for=config.sprawl_retention_wait_groups,
        wait_bytes=None if wait is None else wait.max_bytes,
    )


def estimate_for_later_offset(facts: RetentionFacts, offset: int, arrived_ms: int, candidate: int) -> RetentionFacts:
    """Estimates the retention facts of a later offset than the queried one, assuming that it ends its segment."""
    if offset < facts.segment_end or facts.closes_ms is not None:
        return facts
    later_bytes = int((candidate - offset) * facts.record_bytes)
    return replace(facts, segment_end=offset + 1, newest_ms=arrived_ms, later_bytes=later_bytes, segment_bytes=0)


def countdowns(facts: RetentionFacts, now_ms: int, arrivals: ExpectedArrivals, group: str) -> Iterator[Countdown]:
    """Yields the countdown at the expected traffic, and another as if a present burst went on."""
    if expected := _countdown(facts, now_ms, arrivals, group):
        yield expected
    is_burst = arrivals.latest > _BURST_FACTOR * arrivals.rates[0]
    if is_burst and (sooner := _countdown(facts, now_ms, ExpectedArrivals((arrivals.latest,)), group)):
        yield replace(sooner, notice=min(sooner.notice, _BURST_WARNING_SECONDS))


def _countdown(facts: RetentionFacts, now_ms: int, arrivals: ExpectedArrivals, group: str) -> Countdown | None:
    """Returns the earlier of the time and size countdowns, if any. The former assumes that producers stop now."""

    def until_arrived(size: float) -> float:
        return arrivals.seconds_for(size / facts.record_bytes) if facts.record_bytes else inf

    closing, newest = 0.0, (facts.newest_ms - now_ms) / 1000
    if facts.closes_ms is not None and any(arrivals.rates):
        closing = max(min((facts.closes_ms - now_ms) / 1000, until_arrived(facts.room_bytes)), 0.0)
    in_segment = min(arrivals.records_in(closing) * facts.record_bytes, facts.room_bytes)
    candidates = []
    if facts.retention_ms >= 0:
        span = facts.retention_ms / 1000
        candidates.append(Countdown(max(newest + span, 0.0), notice_for(span), "retention.ms"))
    if facts.retention_bytes >= 0:
        seconds = max(closing, until_arrived(in_segment + facts.retention_bytes - facts.later_bytes))
        candidates.append(Countdown(seconds, notice_for(until_arrived(facts.retention_bytes)), "retention.bytes"))
    if group in facts.waits_for and facts.wait_bytes is not None:
        seconds = until_arrived(facts.wait_bytes - facts.later_bytes - facts.segment_bytes)
        if any(seconds > candidate.seconds for candidate in candidates):
            candidates = [
                Countdown(seconds, notice_for(until_arrived(facts.wait_bytes)), "sprawl.retention.wait.bytes")
            ]
    return min(
        (candidate for candidate in candidates if candidate.seconds < inf),
        key=lambda candidate: candidate.seconds,
        default=None,
    )
