"""Decides the verdict on each topic of one group, from successive samples.

A delay above the limit is a warning, whatever its causes. Records that are lost or about to be lost (`losses.py`) take
precedence over it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from math import inf
from typing import Final

from sprawl.base.contract.client_facts import ClientName
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.verdicts import GroupMemberChange, MarkerRange, MemberChangeKind, Verdict
from sprawl.broker.groups.health.causes import MIN_REPEATS, RESTART_SECONDS, TopicCase
from sprawl.broker.groups.health.demand import ConsumerDemand
from sprawl.broker.groups.health.departures import failed_at
from sprawl.broker.groups.health.facts import (
    BEHIND_SECONDS,
    GroupFacts,
    MemberJoined,
    OffsetsReset,
    PartitionLag,
    UnreadLoss,
)
from sprawl.broker.groups.health.known_causes import KnownCauses
from sprawl.broker.groups.health.losses import LossCase, LossMemory
from sprawl.broker.groups.health.member_stays import MemberStays
from sprawl.broker.groups.health.positions import ReadPositions
from sprawl.broker.groups.health.progress import TopicProgress
from sprawl.broker.groups.health.symptom import SETTLING_SECONDS, TopicSymptom
from sprawl.broker.groups.history import GroupHistory, TopicHistory

_MAX_CLIENTS: Final = 128
_MAX_TOPICS: Final = 500
"""Limits of the stored history."""
_TWO_POLLS_SECONDS: Final = 20.0
_MIN_HANG_SECONDS: Final = 5.0


@dataclass(slots=True)
class Judgement:
    verdicts: list[Verdict] = field(default_factory=list)
    losses: list[UnreadLoss] = field(default_factory=list)
    """Losses that were not reported before."""
    wanted_keys: list[tuple[str, int]] = field(default_factory=list)
    """Hot partitions, whose keys the next poll should sample."""


@dataclass(slots=True)
class _TopicMemory:
    symptom: TopicSymptom
    positions: ReadPositions
    seen_at: float
    progress: TopicProgress = field(default_factory=TopicProgress)
    losses: LossMemory = field(default_factory=LossMemory)


class GroupJudge:
    def __init__(self, group: str, history: GroupHistory | None = None) -> None:
        """Resumes from the previous coordinator's `history`, if any."""
        self._group = group
        self.history = history or GroupHistory()
        self.demand = ConsumerDemand(self.history.pace, self.history.consumers_wanted)
        self.stays = MemberStays()
        self.clients = dict.fromkeys(self.history.clients)
        """The present consumers and some earlier ones, the latest last."""
        self._topics: dict[str, _TopicMemory] = {}
        self._began_at = inf
        self._polled_at = -inf
        self._was_reset = False
        self._has_commit_without_member = False

    def wants_positions(self, topic: str, lags: Sequence[PartitionLag]) -> bool:
        """Returns True if the next poll needs the fetch positions of `clients`."""
        history = self.history.topics.get(topic)
        may_fetch = history is None or history.departure is None
        return may_fetch and any(lag.seconds is None or lag.seconds >= BEHIND_SECONDS for lag in lags)

    def judge(self, facts: GroupFacts) -> Judgement:
        self._began_at = min(self._began_at, facts.now)
        self.stays.observe(facts)
        self._observe_clients(facts)
        self._observe_resets(facts)
        judgement = Judgement()
        cases = []
        for name in sorted({*facts.partitions, *facts.unanswered}):
            memory = self._memory_of(name, facts)
            case = self._case(name, memory, facts)
            cases.append(case)
            loss_case = LossCase(case, memory.losses)
            verdict = loss_case.verdict(case.verdict())
            cause = f"group {self._group} {verdict.cause}"
            markers = tuple(_markers(facts.partitions.get(name, ())))
            judgement.verdicts.append(with_fields(verdict, cause=cause, markers=markers))
            judgement.losses += loss_case.losses
            judgement.wanted_keys += case.wanted_keys
        # The field must match the number in the steps' text. A new estimate appears at the next poll.
        judgement.verdicts = [
            self.demand.added_to(verdict, facts, is_measuring=case.is_measuring)
            for case, verdict in zip(cases, judgement.verdicts, strict=True)
        ]
        self.demand.observe(facts, cases, judgement.verdicts)
        # A group without commits has no topics between two of its members.
        self._topics = {
            name: memory for name, memory in self._topics.items() if facts.now - memory.seen_at < RESTART_SECONDS
        }
        if self._topics:
            topics = {name: memory.symptom.history for name, memory in islice(self._topics.items(), _MAX_TOPICS)}
            clients = tuple(self.clients)[-_MAX_CLIENTS:]
            self.history = GroupHistory(topics, clients, self.demand.pace, self.demand.wanted)
        self._polled_at = facts.now
        return judgement

    def _observe_resets(self, facts: GroupFacts) -> None:
        """Restarts the rates after an offset reset, because skipped offsets are not progress.

        An unknown tool commits like a consumer with `assign()`, so its commit counts as a reset once members appear.
        """
        is_reset = any(isinstance(event, OffsetsReset) for event in facts.events)
        self._has_commit_without_member |= bool(facts.committers)
        if facts.members and self._has_commit_without_member:
            is_reset = True
            self._has_commit_without_member = False

        if is_reset or self._was_reset:  # the poll that gets the event may have read the offsets before it
            for memory in self._topics.values():
                memory.progress.forget_rates()
        self._was_reset = is_reset

    def _observe_clients(self, facts: GroupFacts) -> None:
        if not facts.events and not facts.committers and facts.now > self._began_at:
            return
        members = [*(event.member for event in facts.events if isinstance(event, MemberJoined)), *facts.members]
        current = dict.fromkeys([*facts.committers, *(ClientName.of(member.client, member.host) for member in members)])
        if not current.keys() <= self.clients.keys():
            earlier = [] if members else [client for client in self.clients if client not in current]
            self.clients = dict.fromkeys(earlier[-_MAX_CLIENTS:]) | current

    def _memory_of(self, topic: str, facts: GroupFacts) -> _TopicMemory:
        memory = self._topics.get(topic)
        if memory is None:
            history = self.history.topics.get(topic) or TopicHistory(facts.wall_ms, commits=facts.is_share)
            memory = self._topics[topic] = _TopicMemory(TopicSymptom(history), ReadPositions(facts.now), facts.now)
        memory.seen_at = facts.now
        return memory

    def _case(self, topic: str, memory: _TopicMemory, facts: GroupFacts) -> TopicCase:
        is_settling = facts.now - self._began_at < SETTLING_SECONDS
        lags = facts.partitions.get(topic, ())
        if not memory.symptom.history.commits:
            lags = self._lags_by_position(topic, memory, facts)
            if is_settling and memory.symptom.history.fetches_ahead:  # its commits would look like a delay, or a loss
                known = [lag for lag in lags if lag.is_fetched or (lag.seconds or 0.0) < BEHIND_SECONDS]
                unknown = facts.unanswered.get(topic, 0) + len(lags) - len(known)
                facts = replace(facts, partitions={topic: known}, unanswered={topic: unknown})
                lags = known
        memory.progress.observe(lags, facts.now)
        if facts.uses_manual_assignment:
            self._record_run_without_members(memory, facts)
        else:
            self._record_run(topic, memory, facts)
        if memory.symptom.is_retired(facts) and failed_at(self._group, memory.symptom.history, lags):
            memory.symptom.record_failure()
        case = TopicCase(self._group, topic, facts, memory.progress, self.stays, memory.symptom, self.demand.wanted)
        lacks_ages = is_settling and any(lag.records and not (lag.unread and lag.unread.next_record) for lag in lags)
        memory.symptom.observe_age(case.age, facts, is_certain=not lacks_ages and not facts.unanswered.get(topic))
        return case

    def _lags_by_position(self, topic: str, memory: _TopicMemory, facts: GroupFacts) -> Sequence[PartitionLag]:
        """Returns the lags of a group that is not known to commit."""
        positions, symptom, lags = memory.positions, memory.symptom, facts.partitions.get(topic, ())
        positions.observe(lags, facts)
        if positions.commits_promptly:
            symptom.history = with_fields(symptom.history, commits=True, fetches_ahead=False)
            return lags
        if self._consumers_are_failing(topic, facts, positions.committed_at):
            return [positions.without_fetches(lag, facts) for lag in lags]
        lags = [positions.by_fetches(lag, facts) for lag in lags]
        if positions.fetches_ahead and not symptom.history.fetches_ahead:
            symptom.history = with_fields(symptom.history, fetches_ahead=True)
        return lags

    def _consumers_are_failing(self, topic: str, facts: GroupFacts, committed_at: float) -> bool:
        """Returns True if the consumers lack commits because they fail. Tools that never commit close cleanly."""
        if facts.counters and any(KnownCauses(self._group, topic, facts, SETTLING_SECONDS).rejections()):
            return True
        latest = self.stays.latest
        if latest is None or facts.now - latest.ended > RESTART_SECONDS:
            return False
        since = max(committed_at - _TWO_POLLS_SECONDS, facts.now - MIN_REPEATS * RESTART_SECONDS)
        has_commit = any(lag.committed is not None for lag in facts.partitions.get(topic, ()))
        failures = [stay for stay in self.stays.restarts(since) if has_commit or not stay.has_left]
        failures += [stay for stay in self.stays.slow(facts.now) if stay.is_proven_slow and stay.ended >= since]
        return len(failures) + len(self.stays.lost_sessions(since)) >= MIN_REPEATS

    def _record_run(self, topic: str, memory: _TopicMemory, facts: GroupFacts) -> None:
        symptom = memory.symptom
        if facts.members and topic in facts.subscribed:
            symptom.observe_reading(facts)
            return
        if facts.members and not facts.subscribed:  # the members have not reported their topics yet
            return
        has_joins = any(isinstance(event, MemberJoined) for event in facts.events)
        if has_joins and not facts.members and not symptom.history.has_moved:  # a whole run between two polls
            symptom.observe_reading(facts)
        if symptom.is_running:
            symptom.record_departure(self._departure(memory, facts))
        if facts.members:
            symptom.observe_other_topics(self._newest_topic_ms(facts.subscribed))

    def _departure(self, memory: _TopicMemory, facts: GroupFacts) -> GroupMemberChange:
        stay = self.stays.latest
        if stay is None or (facts.members and stay.ended < self._polled_at - SETTLING_SECONDS):
            return GroupMemberChange(MemberChangeKind.UNKNOWN, facts.wall_ms)
        if stay.has_left and 0 < 0.9 * stay.member.poll_seconds <= stay.ended - stay.began:
            stay.exceeded_poll_interval |= _has_hung(memory, stay.member.poll_seconds, facts.now)
        return stay.departure(facts.now, facts.wall_ms)

    def _record_run_without_members(self, memory: _TopicMemory, facts: GroupFacts) -> None:
        """Records a run of consumers with `assign()`, which do not report when they stop.

        A single offset change may be an operator's seek.
        """
        symptom, parts = memory.symptom, memory.progress.partitions.values()
        if any(part.moves[-1] == facts.now and part.moves[-2] > -inf for part in parts):
            symptom.observe_reading(facts, is_established=True)
        elif len(facts.partitions) > 1 and symptom.is_running and symptom.history.waits_since_ms is not None:
            symptom.observe_successor(self._newest_topic_ms(facts.partitions), facts)

    def _newest_topic_ms(self, topics: Iterable[str]) -> int:
        return max((self._topics[name].symptom.history.began_ms for name in topics if name in self._topics), default=0)


def _has_hung(memory: _TopicMemory, poll_seconds: float, now: float) -> bool:
    """Returns True if a member seems to have left by `max.poll.interval.ms`. librdkafka does not report this reason,
    and keeps fetching until it leaves."""
    minimum = max(poll_seconds - _TWO_POLLS_SECONDS, _MIN_HANG_SECONDS)
    parts = memory.progress.partitions.values()
    if any(part.lag.is_fetched for part in parts):
        return minimum <= now - memory.positions.committed_at <= poll_seconds + _TWO_POLLS_SECONDS
    return min((part.stalled_for(now) for part in parts if part.lag.records), default=0.0) >= minimum


def _markers(lags: Iterable[PartitionLag]) -> Iterator[MarkerRange]:
    for lag in lags:
        record = None if lag.unread is None else lag.unread.next_record
        if record is not None and lag.committed is not None and record.markers_until > max(lag.committed, lag.start):
            yield MarkerRange(lag.partition, lag.committed, record.markers_until)
