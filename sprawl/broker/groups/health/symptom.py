"""Compares a group's delay in one topic with its limit, which decides whether an alert fires.

    delay      the age of the oldest unread record, but at most the time for which the group has been lagging
    limit      the group's own setting, or else the broker's, raised by a recurring delay
    recurring  a delay from which the group has recently recovered twice, without a fault
    retired    no consumer is expected, because the group ran briefly and closed cleanly, or moved to other topics

`history` holds everything that the next coordinator needs.
"""

from __future__ import annotations

from typing import Final

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.verdicts import GroupMemberChange, MemberChangeKind
from sprawl.broker.groups.health.facts import GroupFacts
from sprawl.broker.groups.history import DelayPeak, TopicHistory

SETTLING_SECONDS: Final = 90.0
"""Time in which a new coordinator learns the ages of records, and consumers find their new leaders."""
_MIN_DELAY_SECONDS: Final = 60.0
_MIN_SERVICE_RUN_MS: Final = 3_600_000
_RECURRING_RUNS: Final = 3
_SWITCH_OVERLAP_MS: Final = 300_000
"""Time for which the consumers of a former and of a new topic may run concurrently."""
_SAME_START_MS: Final = 30_000
_MARGIN: Final = 1.25
_MAX_PEAKS: Final = 4
_PEAK_RETENTION_SECONDS: Final = 3 * 86_400
_PEAK_RETENTION_FACTOR: Final = 8
"""A peak is retained for this multiple of its duration, so a weekend pause still counts two weeks later."""
FAULTS: Final = (MemberChangeKind.TIMED_OUT, MemberChangeKind.STOPPED_POLLING)


def is_service(history: TopicHistory, last_used_ms: int) -> bool:
    """Returns True if the group has read the topic for at least an hour, or in several runs."""
    has_lived_long = last_used_ms - history.began_ms >= _MIN_SERVICE_RUN_MS
    return history.is_established and (has_lived_long or history.runs >= _RECURRING_RUNS)


def expects_consumers(history: TopicHistory) -> bool:
    """Returns True if the group's consumers are running, have failed, or usually return."""
    if history.has_moved:
        return False
    if history.departure is None:
        return history.is_established or history.runs > 0
    return history.is_established or history.departure.kind in FAULTS


class TopicSymptom:
    def __init__(self, history: TopicHistory) -> None:
        self.history = history
        self._run_began_ms = history.began_ms
        self.delay = 0.0
        self.had_fault = False
        """True if the present delay has a cause that must not raise the limit, such as a crash loop."""
        self._peak = 0.0

    # Runs

    def observe_reading(self, facts: GroupFacts, *, is_established: bool = False) -> None:
        history = self.history
        if history.departure is not None or not history.runs:
            if self.is_retired(facts) and self._may_raise_limit(self.delay, facts):
                history = with_fields(history, waits_since_ms=facts.wall_ms)  # its backlog gets the whole limit
            began_ms = history.began_ms if history.runs else facts.wall_ms
            runs = history.runs + (not history.is_established)
            history = with_fields(history, began_ms=began_ms, runs=runs, departure=None, has_moved=False)
            self._run_began_ms = facts.wall_ms
        has_run_long = facts.wall_ms - self._run_began_ms >= _MIN_SERVICE_RUN_MS
        if not history.is_established and (is_established or has_run_long or history.runs >= _RECURRING_RUNS):
            history = with_fields(history, is_established=True)
        self.history = history

    @property
    def is_running(self) -> bool:
        return self.history.runs > 0 and self.history.departure is None

    def record_departure(self, departure: GroupMemberChange) -> None:
        self.history = with_fields(self.history, departure=departure)

    def record_failure(self) -> None:
        """Records that the last consumer has failed at a record. So it is a service, however briefly it ran."""
        self.had_fault = True
        self.history = with_fields(self.history, is_established=True)

    def observe_other_topics(self, began_ms: int) -> None:
        """Records that the group reads only other topics, the newest one since `began_ms`.

        After a crash they must be new, because two services may share a group.
        """
        history, departure = self.history, self.history.departure
        if departure is not None and (departure.kind not in FAULTS or self._is_successor(began_ms, departure.at)):
            self.history = with_fields(history, has_moved=True)

    def observe_successor(self, began_ms: int, facts: GroupFacts) -> None:
        """Records an empty group's newest topic. The group has switched if that topic began when this one stopped."""
        stopped_ms = self.history.waits_since_ms or facts.wall_ms
        if self._is_successor(began_ms, stopped_ms):
            self.record_departure(GroupMemberChange(MemberChangeKind.UNKNOWN, stopped_ms))
            self.observe_other_topics(began_ms)

    def _is_successor(self, began_ms: int, stopped_ms: int) -> bool:
        return began_ms > max(stopped_ms - _SWITCH_OVERLAP_MS, self.history.began_ms + _SAME_START_MS)

    def is_retired(self, facts: GroupFacts) -> bool:
        has_own_limit = facts.has_own_limit and facts.limit_seconds is not None
        return self.history.has_moved or not (has_own_limit or expects_consumers(self.history))

    # Delay and limit

    def observe_age(self, age: float, facts: GroupFacts, *, is_certain: bool) -> None:
        """Records the age of the oldest unread record, which is only a lower bound unless `is_certain`."""
        if facts.pause is not None:  # the backlog of a pause gets the whole limit, and does not raise it
            self.history = with_fields(self.history, waits_since_ms=None)
            self.delay = 0.0
            self.had_fault = True
            return
        since_ms = self.history.waits_since_ms
        if since_ms is None and age >= _MIN_DELAY_SECONDS:
            # A jump in age is not yet a delay: the group is new or was rewound, or its records have old timestamps.
            since_ms = facts.wall_ms - int(min(age, SETTLING_SECONDS) * 1000)
            self.history = with_fields(self.history, waits_since_ms=since_ms)
        self.delay = age if since_ms is None else min(age, max(facts.wall_ms - since_ms, 0) / 1000)
        self._peak = max(self._peak, self.delay)
        if age < _MIN_DELAY_SECONDS and is_certain:
            if since_ms is not None:
                self._recovered(facts)
            self._peak = 0.0
            self.had_fault = False

    def _recovered(self, facts: GroupFacts) -> None:
        peaks = self._recent_peaks(facts)
        if self._may_raise_limit(self._peak, facts) and not self.had_fault:
            largest = sorted(peaks[:-1])[-_MAX_PEAKS:]
            peaks = [*largest, *peaks[-1:], DelayPeak(round(self._peak), facts.wall_ms)]
        self.history = with_fields(self.history, waits_since_ms=None, peaks=tuple(peaks))

    def _may_raise_limit(self, delay: float, facts: GroupFacts) -> bool:
        return facts.limit_seconds is not None and delay * _MARGIN > facts.limit_seconds

    def _recent_peaks(self, facts: GroupFacts) -> list[DelayPeak]:
        return [
            peak
            for peak in self.history.peaks
            if (facts.wall_ms - peak.ended_ms) / 1000
            < max(_PEAK_RETENTION_SECONDS, _PEAK_RETENTION_FACTOR * peak.seconds)
        ]

    def limit(self, facts: GroupFacts) -> float | None:
        """Returns the delay limit, or None if there is none.

        The second largest peak applies, because a single peak was an outage.
        """
        if facts.limit_seconds is None or facts.has_own_limit or not self.history.peaks:
            return facts.limit_seconds
        peaks = sorted(self._recent_peaks(facts))
        return max(facts.limit_seconds, _MARGIN * peaks[-2].seconds if len(peaks) > 1 else 0.0)
