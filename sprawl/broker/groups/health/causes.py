"""Builds the verdict on one topic, with every cause that applies. Those from `known_causes.py` come first.

    cause               evidence
    open transaction    the group's offset is just before a transaction that has been open for minutes
    slow poll           members leave after `max.poll.interval.ms`, and rejoin
    session expired     the coordinator removes members whose processes are still running
    crash loop          members keep joining and leaving, and the offsets do not advance
    retrying            a consumer, or its commits, keep returning to the same offset
    stalled partition   one partition makes no progress while its member or the others keep up elsewhere,
                        or it is assigned to no subscriber of its topic
    stopped, paused     no progress, without or with members
    growing lag         a hot key or partition, and a slow member, too few consumers or slow consumers

Causes do not determine the level. A delay above its limit is a warning, and a cause within the limit is advice.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Sequence
from math import ceil
from typing import Final

from sprawl.base.config.groups import MAX_DELAY
from sprawl.base.contract.cures import Cure, CureKind
from sprawl.base.contract.diagnosis import Level, Subject, brokers_named, counted, some_names
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.verdicts import MemberChangeKind, SuspectOffsets, Verdict, VerdictCause, VerdictKind
from sprawl.base.runtime.durations import duration_text
from sprawl.broker.groups.health.departures import failed_at, is_console_tool
from sprawl.broker.groups.health.facts import BEHIND_SECONDS, NEAR_OFFSETS, GroupFacts, MemberFacts, PartitionLag
from sprawl.broker.groups.health.known_causes import KnownCauses
from sprawl.broker.groups.health.member_stays import MemberStays, slow_window
from sprawl.broker.groups.health.progress import (
    STALL_SECONDS,
    TARGET_UTILIZATION,
    PartitionProgress,
    ReadingRates,
    TopicProgress,
    members_for,
)
from sprawl.broker.groups.health.symptom import FAULTS, TopicSymptom
from sprawl.broker.groups.one_off_ids import has_generated_id

_POLL_SECONDS: Final = 15.0
"""Maximum delay between a commit and the poll that detects it."""
MIN_REPEATS: Final = 3
RESTART_SECONDS: Final = 600.0
"""Longest pause between two starts of a crash loop. Kubernetes waits up to five minutes."""
_START_SECONDS: Final = 200.0
"""Time that a member may take until its first commit."""
_RESTORE_SECONDS: Final = 1800.0
"""Time that a task of Kafka Streams may take to restore its state."""
_GRACE_SECONDS: Final = 60.0
_CATCH_UP_RATIO: Final = 1.05
"""Minimum ratio of consumed to produced records at which lag counts as shrinking."""
_HOT_KEY_SHARE: Final = 0.5
_SUSPECT_RECORDS: Final = 500
"""Records that a consumer handles between two commits, if it commits after each poll of Java's default size."""
_MAX_SUSPECTS: Final = 20
_FAULT_KINDS: Final = frozenset(
    {VerdictKind.DENIED, VerdictKind.FENCED, VerdictKind.SLOW_POLL, VerdictKind.SESSION_EXPIRED, VerdictKind.CRASH_LOOP}
)
_DEPARTURES: Final = {
    MemberChangeKind.LEFT: "closed cleanly",
    MemberChangeKind.TIMED_OUT: "stopped sending heartbeats",
    MemberChangeKind.STOPPED_POLLING: "left after max.poll.interval.ms without progress",
}


class TopicCase:
    """Finds the causes for one topic at one poll."""

    def __init__(
        self,
        group: str,
        topic: str,
        facts: GroupFacts,
        progress: TopicProgress,
        stays: MemberStays,
        symptom: TopicSymptom,
        consumers_wanted: int | None,
    ) -> None:
        self.group = group
        self.topic = topic
        self.facts = facts
        self.now = facts.now
        self._progress = progress
        self._stays = stays
        self._symptom = symptom
        self._consumers_wanted = consumers_wanted
        self._causes: tuple[VerdictCause, ...] = ()
        self._cures: tuple[Cure, ...] = ()
        self._key: str | None = None
        self._transactional_id: str | None = None
        self.wanted_keys: list[tuple[str, int]] = []
        """Hot partitions, whose keys the next poll should sample."""
        self.partitions = [progress.partitions[lag.partition] for lag in facts.partitions.get(topic, ())]
        self.behind = sorted(filter(self._is_behind, self.partitions), key=lambda part: -(part.lag.seconds or 0.0))
        """The lagging partitions, the one with the oldest unread record first."""
        self.members = facts.members if topic in facts.subscribed else ()
        may_read = bool(self.members) or facts.uses_manual_assignment or self.now - stays.changed_at < BEHIND_SECONDS
        self.is_moving = may_read and any(part.is_moving(self.now) for part in self.partitions)
        self.rates = progress.rates() if self.behind and self.is_moving else None
        self.is_measuring = bool(self.behind) and self.is_moving and progress.is_measuring
        self._records = sum(part.lag.records for part in self.partitions)
        self.age = (self.behind[0].lag.seconds or 0.0) if self.behind else 0.0
        self._known = KnownCauses(group, topic, facts, self._stalled_seconds()) if facts.counters else None
        self._rejections: list[VerdictCause] = []
        # After a switch of topics, a group-level rejection applies only to the current ones.
        if self._known and self.behind and (not symptom.history.has_moved or self._known.is_topic_denied):
            self._rejections = list(self._known.rejections())
        self.has_moved = symptom.history.has_moved and not self._rejections
        self.is_retired = symptom.is_retired(facts) and not self._rejections
        """True if no consumer is expected. A consumer that is rejected often closes cleanly, too."""
        self._limit = None if self.is_retired else symptom.limit(facts)

    def _is_behind(self, part: PartitionProgress) -> bool:
        """Returns whether a partition is lagging.

        A lag of one may be a marker, or come from the common habit of committing the last record's own offset.
        """
        lag = part.lag
        if not lag.records or (lag.seconds or 0.0) < BEHIND_SECONDS or _has_only_aborted(lag):
            return False
        position = self.facts.positions.get((self.topic, lag.partition))
        is_fetched = position is not None and position.offset >= lag.end and position.idle_seconds < _GRACE_SECONDS
        return lag.records > 1 or (lag.unread is not None and not is_fetched)

    def _stalled_seconds(self) -> float:
        """Returns the longest time without progress in a partition, also before this coordinator's first poll."""
        since_move = max((self.now - part.moves[-1] for part in self.behind), default=0.0)
        return min(since_move, self.age + RESTART_SECONDS)

    def build_verdict(
        self, kind: VerdictKind, level: Level, cause: str, step: str | None = None, command: str | None = None
    ) -> Verdict:
        """Builds a verdict. `cause` begins with a verb, because the group's name is prepended to it."""
        return Verdict(
            kind=kind,
            level=level,
            subjects=(Subject.group(self.group, self.topic),),
            cause=cause,
            step=step,
            command=command,
            group=self.group,
            topic=self.topic,
            key=self._key,
            transactional_id=self._transactional_id,
            behind_seconds=self.age,
            causes=self._causes,
            cures=self._cures,
            delay_seconds=self._symptom.delay,
            limit_seconds=self._limit,
            by_fetches=not self._symptom.history.commits and any(part.lag.is_fetched for part in self.partitions),
            last_departure=self._symptom.history.departure,
        )

    def command(self, verb: str, *more: str) -> str:
        return shlex.join(["sprawl-admin", "share" if self.facts.is_share else "group", verb, self.group, *more])

    def verdict(self) -> Verdict:
        if self.facts.pause is not None:
            cause = f"is {self.facts.pause}" + (f": {self._backlog_text()}" if self.behind else "")
            step = "resume the group when its consumers can continue"
            return self.build_verdict(VerdictKind.PAUSED_BY_OPERATOR, Level.ADVICE, cause, step, self.command("resume"))
        is_late = self._limit is not None and self._symptom.delay > self._limit
        causes = self._all_causes(is_late) if self.behind else self._causes_without_commits()
        is_loss = False
        if self._known is not None and (dropped := self._known.dropped_records()):
            causes.insert(0, dropped[0])
            is_loss = dropped[1] and self.facts.limit_seconds is not None
        if causes:
            self._causes = tuple(causes)
            self._symptom.had_fault |= any(cause.kind in _FAULT_KINDS for cause in causes)
            verdict = self._verdict_with_causes(Level.WARNING if is_loss else Level.ADVICE)
        else:
            verdict = self._verdict_without_causes(is_late)
        if is_late:
            limit = duration_text(self._limit or 0.0)
            origin = (
                MAX_DELAY
                if self._limit == self.facts.limit_seconds
                else "raised automatically, because the group lags regularly"
            )
            step = (
                verdict.step or f"check the consumers' logs, or raise the group's {MAX_DELAY} if the delay is intended"
            )
            return with_fields(
                verdict, level=Level.WARNING, cause=f"{verdict.cause}. Its limit is {limit} ({origin})", step=step
            )
        unanswered = self.facts.unanswered.get(self.topic)
        if unanswered and verdict.level is not Level.WARNING:
            cause = (
                f"has an unknown lag in {counted(unanswered, 'partition')} of {self.topic}: "
                "their leaders do not respond"
            )
            return self.build_verdict(
                VerdictKind.UNKNOWN, Level.UNKNOWN, cause, "check the brokers", "sprawl-admin cluster doctor"
            )
        return verdict

    def _verdict_with_causes(self, level: Level) -> Verdict:
        """Combines the causes into a verdict. The step with a command comes last, because the command follows it."""
        causes = self._causes
        text = ". It also ".join(cause.cause for cause in causes) + (f". {self._backlog_text()}" if self.behind else "")
        leading = next((cause for cause in causes if cause.command), causes[-1])
        steps = [*(cause.step for cause in causes if cause is not leading), leading.step]
        return self.build_verdict(causes[0].kind, level, text, ". Also ".join(filter(None, steps)), leading.command)

    def _verdict_without_causes(self, is_late: bool) -> Verdict:
        if not self.behind and not self.is_retired and self._symptom.history.waits_since_ms is not None:
            return self.build_verdict(
                VerdictKind.UNKNOWN, Level.OK, f"was lagging on {self.topic}, and its delay is not known yet"
            )
        if not self.members and not self.is_moving and not is_late:
            return self._idle_verdict()
        is_absent = not self.members and not self.facts.uses_manual_assignment
        kept_up = f"kept up with {self.topic} at its latest commit"
        if is_absent:
            kept_up += ", but has no consumer there now"
        if not self.behind:
            if self._has_no_position():
                cause = f"has committed no offset in {self.topic}, and no fetch was seen: its progress is unknown"
                return self.build_verdict(VerdictKind.UNKNOWN, Level.OK, cause)
            return self.build_verdict(
                VerdictKind.WELL, Level.OK, kept_up if is_absent else f"is keeping up with {self.topic}"
            )
        if not is_late and self.is_moving and all(self._waits_for_commit(part) for part in self.behind):
            return self.build_verdict(VerdictKind.WELL, Level.OK, kept_up)
        if self.rates is not None and self._is_catching_up():
            seconds = self._records / (self.rates.total_read - self.rates.total_arrived)
            cause = f"is catching up on {self.topic} (about {duration_text(seconds)} left): {self._backlog_text()}"
            return with_fields(self.build_verdict(VerdictKind.CATCHING_UP, Level.OK, cause), done_in_seconds=seconds)
        cause = f"is lagging on {self.topic} for an unknown reason"
        if self.is_measuring:
            cause = f"is lagging on {self.topic}, and the cause is still being measured (about two minutes)"
        elif self.rates is not None and self.rates.total_read > self.rates.total_arrived:
            cause = f"consumes {self.topic} barely faster than producers write"
        return self.build_verdict(VerdictKind.UNKNOWN, Level.OK, f"{cause}: {self._backlog_text()}")

    def _idle_verdict(self) -> Verdict:
        cause = f"has moved from {self.topic} to other topics" if self.has_moved else f"is not consuming {self.topic}"
        if not self.behind:
            return self.build_verdict(VerdictKind.IDLE, Level.OK, cause)
        cause += f": {self._backlog_text()}"
        limit = self._symptom.limit(self.facts)
        if limit is None or self._symptom.delay <= limit or is_console_tool(self.group, self._symptom.history):
            return self.build_verdict(VerdictKind.IDLE, Level.OK, cause)
        cause += f". This exceeds the limit of {duration_text(limit)}, but raises no warning because "
        if self.has_moved:
            cause += "the group reads other topics"
        else:
            cause += f"the group has only run briefly, and does not set {MAX_DELAY}"
        if not any(part.lag.arrivals is not None and part.lag.arrivals.rates[0] for part in self.behind):
            return self.build_verdict(VerdictKind.IDLE, Level.OK, cause)
        step = f"start a consumer of {self.topic}, which still receives records, or delete the group if it is unused"
        level = Level.OK if self.has_moved or has_generated_id(self.group) else Level.ADVICE
        return self.build_verdict(VerdictKind.IDLE, level, cause, step)

    def _has_no_position(self) -> bool:
        return bool(self.members and self._records) and all(part.done is None for part in self.partitions)

    def _causes_without_commits(self) -> list[VerdictCause]:
        if not self._has_no_position():
            return []
        for part in self.partitions:
            unread = part.lag.unread
            if unread and unread.transaction and unread.transaction.age_seconds >= STALL_SECONDS:
                return [self._blocked_by_transaction(part)]
        starts = self._stays.restarts(self.now - MIN_REPEATS * RESTART_SECONDS)
        waiting = [part for part in self.partitions if part.lag.records]
        return [self._crash_loop_cause(len(starts), waiting)] if len(starts) >= MIN_REPEATS else []

    def _all_causes(self, is_late: bool) -> list[VerdictCause]:
        """Collects the causes, omitting a guess where a known cause explains the same partitions."""
        if self.has_moved:
            return []
        slowdowns = list(self._known.slowdowns()) if self._known else []
        faults = [*filter(None, (self._slow_poll(), self._lost_sessions())), *self._rejections]
        held = [part for part in self.behind if self._waits_for_transaction(part)]
        retried = [part for part in self.behind if self._repeated_offset(part) is not None]
        misassigned = self._without_subscriber()
        stuck = {part.lag.partition for part in (*held, *retried, *misassigned)}
        rest = [part for part in self.behind if part.lag.partition not in stuck]
        if not faults and (loop := self._crash_loop(rest) or self._rewinding(rest)):
            faults.append(loop)
        stalled = [] if faults or slowdowns else self._stalled(rest)
        causes = [*faults, *slowdowns]
        if held:
            causes.append(self._blocked_by_transaction(held[0]))
        if retried and not faults:
            causes.append(self._retrying(retried))
        if misassigned:
            causes.append(self._misassigned(misassigned))
        if stalled:
            causes.append(self._stalled_at(stalled))
        stuck.update(part.lag.partition for part in stalled)
        if not faults:
            causes += self._growing_lag_causes(stuck, is_slowed=bool(slowdowns))
        is_long_empty = not self.members and self.now - self._stays.changed_at > RESTART_SECONDS / 2
        if (not causes or (is_long_empty and not self.facts.uses_manual_assignment)) and (
            standstill := self._no_progress_cause(is_late)
        ):
            causes.append(standstill)
        if (brokers := self.facts.overloaded.get(self.topic)) and self.is_moving:
            cause = f"reads {self.topic} from overloaded {brokers_named(brokers)}"
            step = "fix the causes of the overload"
            causes.append(VerdictCause(VerdictKind.BROKER_OVERLOADED, cause, step, "sprawl-admin hotspots"))
        return causes

    def _waits_for_commit(self, part: PartitionProgress) -> bool:
        return part.age_at_move < BEHIND_SECONDS and part.is_moving(self.now)

    def _backlog_text(self) -> str:
        return f"{counted(self._records, 'record')} of lag, up to {duration_text(self.age)} old"

    def _name(self, part: PartitionProgress) -> str:
        return f"{self.topic}-{part.lag.partition}"

    def _owners(self) -> dict[int, MemberFacts]:
        return {index: member for member in self.members for index in member.assigned.get(self.topic, ())}

    # Groups that are stuck

    def _no_progress_cause(self, is_late: bool) -> VerdictCause | None:
        if self.is_moving or self.is_retired:
            return None
        if not self.members:
            return self._stopped(is_late) if self.now - self._stays.changed_at >= BEHIND_SECONDS else None
        has_just_begun = self.now - self._stays.changed_at < _GRACE_SECONDS
        if has_just_begun or not any(part.is_stalled(self.now) for part in self.behind):
            return None
        suspects = self._suspects(VerdictKind.PAUSED, self.behind)
        cause = (
            f"has members, but makes no progress in {self.topic}. Possible causes: the consumers are paused, "
            f"wait for another system, no longer commit, or hang at a record among {self._ranges(suspects)}"
        )
        step = f"check the consumers' logs, or raise the group's {MAX_DELAY} if the pause is intended"
        return VerdictCause(VerdictKind.PAUSED, cause, step, self.command("describe", "--members"), True, suspects)

    def _stopped(self, is_late: bool) -> VerdictCause | None:
        """Diagnoses a stopped group. Returns None if it closed cleanly, and may still return in time."""
        departure = self._symptom.history.departure
        if not is_late and (departure is None or departure.kind not in FAULTS):
            return None
        cause = f"has no consumer that makes progress in {self.topic}"
        if departure is not None and departure.kind in _DEPARTURES:
            ago = duration_text(max(self.facts.wall_ms - departure.at, 0) / 1000)
            cause = f"has no consumer of {self.topic}: the last one, client {departure.client} on {departure.host}, "
            cause += f"{_DEPARTURES[departure.kind]} {ago} ago"
        step = f"restart its consumers. If the stop is intended, raise the group's {MAX_DELAY}, or delete the group"
        lag = failed_at(self.group, self._symptom.history, [part.lag for part in self.partitions])
        if lag is None:
            return VerdictCause(VerdictKind.STOPPED, cause, step)
        cause += f". It has probably failed, because it left without committing offset {lag.next_offset} of "
        cause += f"{self.topic}-{lag.partition}, which was available before it left"
        return VerdictCause(VerdictKind.STOPPED, cause, f"check that consumer's log, and {step}", is_guess=True)

    def _suspects(self, kind: VerdictKind, parts: Sequence[PartitionProgress]) -> tuple[SuspectOffsets, ...]:
        """Returns the records past the commits. A broker cannot see which of them the consumer has handled."""
        suspects = []
        for part in parts[:_MAX_SUSPECTS]:
            first = self._repeated_offset(part) or part.lag.next_offset
            last = max(min(first + _SUSPECT_RECORDS, part.end_at_failure(kind, first)) - 1, first)
            suspects.append(SuspectOffsets(part.lag.partition, first, last))
        return tuple(sorted(suspects, key=lambda offsets: offsets.partition))

    def _ranges(self, suspects: Sequence[SuspectOffsets]) -> str:
        return "offsets " + some_names(
            [f"{span.first} to {span.last} of {self.topic}-{span.partition}" for span in suspects]
        )

    def _suspect_records_cause(
        self, kind: VerdictKind, evidence: str, parts: Sequence[PartitionProgress]
    ) -> VerdictCause:
        suspects = self._suspects(kind, parts)
        stuck_at = self.now - min(part.stalled_for(self.now) for part in parts)
        others_advance = any(
            part.is_moving(self.now) and part.moves[-1] > stuck_at + _POLL_SECONDS for part in self.partitions
        )
        cause = f"{evidence}. Probable cause: "
        cause += "" if others_advance else "a system that the consumer depends on is down, or "
        cause += f"the consumer fails at a record among {self._ranges(suspects)}"
        step = "check the consumer's log for the error"
        if len(suspects) > 1:
            return VerdictCause(kind, cause, step, None, True, suspects)
        (span,) = suspects
        words = ["--partition", span.partition, "--from", span.first, "--count", span.last + 1 - span.first]
        command = shlex.join(["sprawl-admin", "topic", "consume", self.topic, *map(str, words)])
        return VerdictCause(kind, cause, f"{step}, and inspect the records", command, True, suspects)

    def _repeated_offset(self, part: PartitionProgress) -> int | None:
        position = self.facts.positions.get((self.topic, part.lag.partition))
        if position is None or not position.is_repeated or part.stalled_for(self.now) < BEHIND_SECONDS:
            return None
        return position.offset

    def _retrying(self, parts: Sequence[PartitionProgress]) -> VerdictCause:
        places = some_names([f"offset {self._repeated_offset(part)} of {self._name(part)}" for part in parts])
        return self._suspect_records_cause(VerdictKind.RETRYING, f"repeatedly fetches {places}", parts)

    def _rewinding(self, parts: Sequence[PartitionProgress]) -> VerdictCause | None:
        for part in parts:
            rewinds = part.rewinds
            if rewinds is None or rewinds.count < MIN_REPEATS or self.now - rewinds.at > RESTART_SECONDS:
                continue
            if self._is_catching_up() and part.lag.next_offset > rewinds.reached:
                continue
            cause = f"reprocesses records: its offset in {self._name(part)} was rewound {rewinds.count} times, "
            cause += f"to before offset {rewinds.reached}"
            step = "check for a seek() after each restart, or for another application that commits with this group.id"
            return VerdictCause(VerdictKind.RETRYING, cause, step)
        return None

    def _waits_for_transaction(self, part: PartitionProgress) -> bool:
        unread, offset = part.lag.unread, part.lag.next_offset
        if unread is None or unread.open_producer is None or not 0 <= unread.stable - offset <= NEAR_OFFSETS:
            return False
        if not self.members and not (self.facts.uses_manual_assignment and self.idle_seconds() < 3600):
            return False
        has_readable = unread.next_record is not None and unread.next_record.offset < unread.stable
        return not has_readable and part.stalled_for(self.now) >= BEHIND_SECONDS

    def _blocked_by_transaction(self, part: PartitionProgress) -> VerdictCause:
        assert part.lag.unread is not None
        kind, transaction = VerdictKind.OPEN_TRANSACTION, part.lag.unread.transaction
        place = f"cannot read committed records of {self._name(part)} from offset {part.lag.unread.stable} on"
        if transaction is None:
            cause = f"{place}: producer {part.lag.unread.open_producer} has a transaction open there"
            return VerdictCause(kind, cause, "abort the transaction if it hangs", "sprawl-admin txn hanging")
        client = f" of client {transaction.client}" if transaction.client else ""
        left = duration_text(max(transaction.timeout_seconds - transaction.age_seconds, 0.0))
        cause = f"{place}: a transaction{client} has been open for {duration_text(transaction.age_seconds)}, "
        cause += f"and times out in {left}"
        step = "if the transaction's producer hangs, restart the producer to abort the transaction"
        command = shlex.join(["sprawl-admin", "txn", "describe", transaction.transactional_id])
        self._transactional_id = transaction.transactional_id
        return VerdictCause(kind, cause, step, command)

    def _lost_sessions(self) -> VerdictCause | None:
        stays = self._stays.lost_sessions(self.now - RESTART_SECONDS)
        if len(stays) < 2 or (self._is_catching_up() and self.now - stays[-1].ended > _GRACE_SECONDS):
            return None
        cause = f"has lost {len(stays)} sessions in {duration_text(RESTART_SECONDS)}: {stays[-1].member} "
        cause += "missed its heartbeats or a rebalance, although its process was still running"
        step = "check for blocking calls and pauses in the consumer, or raise session.timeout.ms"
        return VerdictCause(VerdictKind.SESSION_EXPIRED, cause, step)

    def _slow_poll(self) -> VerdictCause | None:
        stays = self._stays.slow(self.now)
        if not stays or self.facts.is_share:
            return None
        latest = stays[-1]
        limit = latest.member.poll_seconds
        if self._is_catching_up() and self.now - latest.ended > 2 * limit:
            return None
        by_process = Counter(stay.connection for stay in stays if stay.is_proven_slow)
        repeats = len(stays) >= MIN_REPEATS and max(by_process.values(), default=0) > 1
        is_evident = len(stays) > 1 or (latest.is_proven_slow and latest.has_left)
        is_stalled = any(part.stalled_for(self.now) >= max(STALL_SECONDS, 0.9 * limit) for part in self.behind)
        if not repeats and not (is_evident and is_stalled):
            return None
        count = "1 rebalance" if len(stays) == 1 else f"{len(stays)} rebalances"
        cause = (
            f"had {count} in {duration_text(slow_window(latest))} because members exceed max.poll.interval.ms: "
            f"{latest.member} left after {duration_text(limit)} without a poll"
        )
        step = "restart the consumer if it hangs. Otherwise halve max.poll.records, "
        step += f"or raise max.poll.interval.ms to {2000 * limit:.0f}"
        return VerdictCause(VerdictKind.SLOW_POLL, cause, step, self.command("describe", "--members"))

    def _crash_loop(self, parts: Sequence[PartitionProgress]) -> VerdictCause | None:
        if self.facts.is_share or self._is_catching_up():
            return None
        counts = {}
        for part in parts:
            starts = (
                self._restart_times(part)
                if part.stalled_for(self.now) >= _GRACE_SECONDS and _has_record(part.lag)
                else []
            )
            is_repeated = (
                len(starts) >= MIN_REPEATS and self.now - starts[-MIN_REPEATS] <= MIN_REPEATS * RESTART_SECONDS
            )
            if is_repeated and self.now - starts[-1] <= RESTART_SECONDS:
                counts[part] = len(starts)
        return self._crash_loop_cause(max(counts.values()), list(counts)) if counts else None

    def _crash_loop_cause(self, count: int, parts: Sequence[PartitionProgress]) -> VerdictCause:
        place = self.topic if len(parts) == len(self.partitions) else some_names([self._name(part) for part in parts])
        evidence = f"has started {count} times without progress in {place}"
        return self._suspect_records_cause(VerdictKind.CRASH_LOOP, evidence, parts)

    def _restart_times(self, part: PartitionProgress) -> list[float]:
        """Returns the times at which consumers have come and gone without progress in a partition.

        Monitoring tools ask for offsets as `assign()` does. They do not fetch, so the leader must have seen it too."""
        since = self.now - part.stalled_for(self.now) - _POLL_SECONDS
        if not self.facts.uses_manual_assignment:
            return [stay.ended for stay in self._stays.restarts(since)]
        fetches = 0 if part.lag.unread is None else part.lag.unread.starts
        return self._stays.offset_fetch_times(since) if fetches >= MIN_REPEATS else []

    def _stalled(self, parts: Sequence[PartitionProgress]) -> list[PartitionProgress]:
        stalled = [part for part in parts if part.is_stalled(self.now) and _has_record(part.lag)]
        if not stalled or not self.is_moving or not (self.members or self.facts.uses_manual_assignment):
            return []
        owners = self._owners()
        third_last_move = max(part.moves[0] for part in self.partitions)
        # A member with a backlog reads one partition after the other, each for minutes.
        working = [part for part in self.behind if part.is_moving(self.now) and not self._waits_for_commit(part)]
        busy = {getattr(owners.get(part.lag.partition), "id", None) for part in working}
        return [
            part
            for part in stalled
            if third_last_move > self.now - part.stalled_for(self.now)
            and getattr(owners.get(part.lag.partition), "id", None) not in busy
        ]

    def _without_subscriber(self) -> list[PartitionProgress]:
        """Returns the partitions that no subscriber has. Some clients assign as if all members had the same topics."""
        others = {
            member.id
            for member in self.members
            if member.subscribed is not None and self.topic not in member.subscribed
        }
        if not others or self.now - self._stays.changed_at < _GRACE_SECONDS:
            return []
        served = {index for index, owner in self._owners().items() if owner.id not in others}
        return [part for part in self.behind if part.lag.partition not in served and part.is_stalled(self.now)]

    def _misassigned(self, parts: Sequence[PartitionProgress]) -> VerdictCause:
        cause = f"has not assigned {some_names([self._name(part) for part in parts])} to a member that subscribes to "
        cause += f"{self.topic}, because its members have different subscriptions"
        step = "give each application its own group.id, or subscribe all members to the same topics"
        return VerdictCause(VerdictKind.STALLED_PARTITION, cause, step, self.command("describe", "--members"))

    def _is_starting(self, part: PartitionProgress) -> bool:
        """Returns True if the partition may have a new owner that is still starting."""
        allowed = _RESTORE_SECONDS if self.facts.is_streams else _START_SECONDS
        changed_at = self._stays.changed_at
        return changed_at >= part.moved_at - _POLL_SECONDS and self.now - changed_at < allowed

    def _stalled_at(self, parts: Sequence[PartitionProgress]) -> VerdictCause:
        lag, kind = parts[0].lag, VerdictKind.STALLED_PARTITION
        owner = self._owners().get(lag.partition)
        cause = (
            f"makes no progress in {some_names([self._name(part) for part in parts])}, while other partitions advance: "
            f"offset {lag.next_offset} has waited for {duration_text(lag.seconds or 0.0)}"
        )
        if not self.members:
            step = (
                "restart the consumer of this partition. If there is none, add the partition to a consumer's assign(), "
            )
            step += "which does not pick up new partitions"
            return VerdictCause(kind, cause, step)
        if owner is None:
            rebalance = None if self.facts.is_share else self._offer_rejoin(lag.partition)
            return VerdictCause(kind, f"{cause}, and the partition is unassigned", "trigger a rebalance", rebalance)
        if owner.is_silent:
            step = "start that member, or wait for its session.timeout.ms"
            return VerdictCause(kind, f"{cause} at {owner}, which sends no heartbeats", step)
        cause += f" at {owner}" + (", which may still be starting" if self._is_starting(parts[0]) else "")
        step = "check for a pause(), a retry loop or a stuck thread in that member, then restart it"
        if self.facts.is_share:
            return VerdictCause(kind, cause, step)
        return VerdictCause(kind, cause, f"{step} or make it rejoin", self._offer_rejoin(lag.partition))

    def _offer_rejoin(self, partition: int) -> str:
        self._cures = (Cure(CureKind.REJOIN, self.topic, partition),)
        return self._cures[0].command(self.group)

    # Groups that read

    def _is_catching_up(self) -> bool:
        return self.rates is not None and _CATCH_UP_RATIO * self.rates.total_arrived < self.rates.total_read

    def _growing_lag_causes(self, stuck: set[int], *, is_slowed: bool) -> list[VerdictCause]:
        """Explains growing lag in the partitions that are not `stuck`. Blames no consumers if the group `is_slowed`."""
        behind = [part for part in self.behind if part.lag.partition not in stuck]
        if self.rates is None or len(self.rates.arrived) < len(self.partitions):
            return []  # the rates lack the partitions of a leader that has not responded
        if not any(part.is_moving(self.now) and not self._waits_for_commit(part) for part in behind):
            return []
        rates = ReadingRates(
            {index: rate for index, rate in self.rates.read.items() if index not in stuck},
            {index: rate for index, rate in self.rates.arrived.items() if index not in stuck},
        )
        if rates.total_read >= rates.total_arrived:
            return []
        hottest = max(behind, key=lambda part: rates.arrived.get(part.lag.partition, 0.0))
        arrived, total = rates.arrived.get(hottest.lag.partition, 0.0), self.rates.total_arrived
        is_hot = (
            not self.facts.is_share and arrived > 0 and arrived * (len(self.partitions) - 1) >= 2 * (total - arrived)
        )
        if is_hot:
            self.wanted_keys.append((self.topic, hottest.lag.partition))
        if self._progress.growing_since is None or is_slowed:
            return []
        causes = self._skew_causes(hottest, behind, rates, arrived / total) if is_hot else []
        first, *others = causes or [self._too_slow(behind, rates)]
        evidence = (
            f"is lagging on {self.topic}: it consumes {_rate_text(rates.total_read)} records/s, "
            f"and producers write {_rate_text(rates.total_arrived)}"
        )
        return [with_fields(first, cause=f"{evidence}. It {first.cause}"), *others]

    def _skew_causes(
        self, hottest: PartitionProgress, behind: Sequence[PartitionProgress], rates: ReadingRates, share: float
    ) -> list[VerdictCause]:
        """Returns skew and consumer capacity as causes, ordered by the lag that each adds.

        Skew accounts only for the records that a dedicated consumer could not read, and capacity for the rest.
        """
        index = hottest.lag.partition
        owner = self._owners().get(index)
        pace = sum(rates.read.get(owned, 0.0) for owned in (owner.assigned[self.topic] if owner else [index]))
        others = [part for part in behind if part is not hottest]
        capacity = None
        if others and owner is not None and len(self.members) < len(self.partitions):
            if self._consumers_needed(rates, pace) > len(self.members):
                capacity = self._too_few_consumers(rates, pace, is_skewed=True)
        elif others:
            capacity = self._too_slow(others, rates)
        arrived = rates.arrived[index]
        if capacity is not None and arrived <= TARGET_UTILIZATION * pace:
            return [capacity]
        average_rate = (rates.total_arrived - arrived) / max(len(rates.arrived) - 1, 1)
        spare_rate = max(TARGET_UTILIZATION * pace - average_rate, pace / 4)
        is_only_cause = not others and (self._consumers_wanted or 0) <= len(self.members)
        skew = self._skew(
            hottest, share, ceil((arrived - average_rate) / spare_rate) if spare_rate else 2, is_only_cause
        )
        is_skew_larger = arrived - pace >= (rates.total_arrived - rates.total_read) / 2
        return list(filter(None, (skew, capacity) if is_skew_larger else (capacity, skew)))

    def _skew(self, part: PartitionProgress, share: float, parts: int, is_only_cause: bool) -> VerdictCause | None:
        """Diagnoses a hot key or a hot partition.

        `parts` is the number of consumers that the partition's records would need.
        """
        keys, parts = None if part.lag.unread is None else part.lag.unread.keys, max(parts, 2)
        if keys is not None and keys.key is not None and keys.share >= _HOT_KEY_SHARE:
            cause = f"has a hot key in {self._name(part)}, with {keys.share * share:.0%} of the topic's records"
            step = f"split the key in the producers, so that it spreads over at least {counted(parts, 'partition')}"
            if is_only_cause:
                step += ". More consumers or partitions alone will not help"
            self._key = keys.key
            return VerdictCause(VerdictKind.HOT_KEY, cause, step)
        if len(self.partitions) == 1:
            return None
        cause = f"has a hot partition, {self._name(part)}, with {share:.0%} of the topic's records"
        step = f"make the producers spread its records over at least {counted(parts, 'partition')}, "
        step += "because only one consumer can read a partition"
        return VerdictCause(VerdictKind.HOT_PARTITION, cause, step)

    def _too_slow(self, behind: Sequence[PartitionProgress], rates: ReadingRates) -> VerdictCause:
        owners, count = self._owners(), len(self.partitions)
        busy = {owner.id: owner for part in behind if (owner := owners.get(part.lag.partition))}
        if not self.facts.is_share and busy and busy.keys() < {owner.id for owner in owners.values()}:
            slow = next(iter(busy.values()))
            others = f"and at {len(busy) - 1} more, " if len(busy) > 1 else ""
            cause = (
                f"is lagging at {slow}, which is assigned {len(slow.assigned[self.topic])} of {count} partitions, "
                f"{others}while other members keep up"
            )
            step = "check that member's host, and assign the same number of partitions to all members"
            return VerdictCause(VerdictKind.SLOW_MEMBER, cause, step, self.command("describe", "--members"))
        if self.members and (self.facts.is_share or len(self.members) < min(count, len(behind))):
            return self._too_few_consumers(rates, rates.total_read / len(self.members), is_skewed=False)
        step = f"speed up the consumers to more than {_rate_text(rates.total_arrived)} records/s in total"
        return VerdictCause(VerdictKind.TOO_SLOW, "processes records too slowly", step)

    def _too_few_consumers(self, rates: ReadingRates, pace: float, *, is_skewed: bool) -> VerdictCause:
        """Diagnoses a shortage of consumers. `pace` is the rate of one busy member."""
        members, count = len(self.members), len(self.partitions)
        needed = self._consumers_needed(rates, pace)
        cause = f"has only {counted(members, 'consumer')}" + (
            "" if self.facts.is_share else f" for {counted(count, 'partition')}"
        )
        step = f"scale to {needed} consumers"
        if needed <= members:
            step = "check whether the consumers share a bottleneck, such as a database, before you add more"
        # The pace in one topic is too low an estimate for members that read several.
        is_measured = not self.facts.is_share and len(self.facts.subscribed) == 1
        if is_measured and not is_skewed and pace * count < rates.total_arrived:
            step += (
                f", and process records faster: even {count} consumers would read only {_rate_text(pace * count)} "
                "records/s"
            )
        return VerdictCause(VerdictKind.TOO_FEW_CONSUMERS, cause, step)

    def _consumers_needed(self, rates: ReadingRates, pace: float) -> int:
        """Returns `consumers_wanted`, or an estimate until that has been measured."""
        if self._consumers_wanted is not None:
            return self._consumers_wanted
        arrivals, members = [rate / TARGET_UTILIZATION for rate in rates.arrived.values()], len(self.members)
        if not pace:
            return members + 1
        needed = (
            ceil(sum(arrivals) / pace) if self.facts.is_share else members_for(arrivals, pace, len(self.partitions))
        )
        return max(needed, members + 1)

    def idle_seconds(self) -> float:
        """Returns the time since the latest commit, or since the first poll for a share group, which has none."""
        times = [part.lag.committed_ms for part in self.partitions if part.lag.committed_ms is not None]
        if times:
            return (self.facts.wall_ms - max(times)) / 1000
        return self.now - max((part.moved_at for part in self.partitions), default=self.now)


def _has_record(lag: PartitionLag) -> bool:
    """Returns True if the leader has found a record to read, and not only markers or aborted ones."""
    record = None if lag.unread is None else lag.unread.next_record
    return lag.is_fetched or (record is not None and record.time_ms is not None)


def _has_only_aborted(lag: PartitionLag) -> bool:
    record = None if lag.unread is None else lag.unread.next_record
    return record is not None and record.offset >= lag.end


def _rate_text(rate: float) -> str:
    return f"{rate:,.0f}" if rate >= 10 else f"{rate:.2g}"
