"""Finds the cause for which a group is behind in one topic. The first cause that fits is the verdict.

    cause               evidence
    open transaction    the group stands right before a transaction that has been open for minutes
    slow poll           members leave after `max.poll.interval.ms`, and return
    crash loop          members come and go, and the offset stays
    stalled partition   one partition stands still, while its member or the others keep up elsewhere
    idle, paused        nothing moves: without members, with members
    growing lag         a hot key, a hot partition, a slow member, too few consumers, or slow ones
    catching up         the lag shrinks

A paused consumer and one that hangs look alike, so neither is a warning. The one that hangs soon leaves its group.
"""

from __future__ import annotations

import shlex
from collections import Counter
from math import inf
from typing import Final

from sprawl.contract.diagnosis import Level, Subject
from sprawl.contract.fields import with_fields
from sprawl.contract.verdicts import Verdict, VerdictKind
from sprawl.groups.health.facts import BEHIND_SECONDS, NEAR_OFFSETS, GroupFacts, MemberFacts, PartitionLag
from sprawl.groups.health.member_stays import MemberStays, slow_window
from sprawl.groups.health.progress import STILL_SECONDS, PartitionProgress, ReadingRates, TopicProgress
from sprawl.runtime.durations import duration_text

_WARNING, _ADVICE, _OK = Level.WARNING, Level.ADVICE, Level.OK
_DAY: Final = 86_400.0
_LOOK_SECONDS: Final = 15.0
"""Time by which a look may notice a commit later than it happened."""
_REPEATED: Final = 3
_RESTART_SECONDS: Final = 600.0
"""Longest pause between two starts of a crash loop. Kubernetes waits up to five minutes."""
_START_SECONDS: Final = 200.0
"""Time that a member may take until its first commit."""
_RESTORE_SECONDS: Final = 1800.0
"""Time that a task of Kafka Streams may take to restore its state."""
_UNASSIGNED_SECONDS: Final = 600.0
"""Time in which consumers learn of added partitions: twice their default."""
_FAR_SECONDS: Final = 60.0
_GROWING_SECONDS: Final = 300.0
"""Time for which a burst may let the lag grow without a warning."""
_CATCHES_UP: Final = 1.05
"""Times the arriving records that a group must read, so that its lag counts as shrinking."""
_HOT_KEY_SECONDS: Final = 180.0
_HOT_KEY_SHARE: Final = 0.5


class TopicCase:
    """Finds the cause for one topic at one look."""

    def __init__(self, group: str, topic: str, facts: GroupFacts, progress: TopicProgress, stays: MemberStays) -> None:
        self.group = group
        self.topic = topic
        self.facts = facts
        self.now = facts.now
        self._progress = progress
        self._stays = stays
        self.wanted_keys: list[tuple[str, int]] = []
        """Partitions that stand out. The next look should have a sample of their keys."""
        self.partitions = [progress.partitions[lag.partition] for lag in facts.partitions.get(topic, ())]
        self.behind = sorted(filter(_is_behind, self.partitions), key=lambda part: -(part.lag.seconds or 0.0))
        """The partition with the oldest unread record comes first."""
        self.members = facts.members if topic in facts.subscribed else ()
        may_read = bool(self.members) or facts.chooses_partitions or self.now - stays.changed_at < BEHIND_SECONDS
        self.is_moving = may_read and any(part.is_moving(self.now) for part in self.partitions)
        self.rates = progress.rates() if self.behind and self.is_moving else None
        self._records = sum(part.lag.records for part in self.partitions)

    def says(
        self, kind: VerdictKind, level: Level, cause: str, step: str | None = None, command: str | None = None
    ) -> Verdict:
        """Builds a verdict. `cause` begins with its verb, and the judge puts the group before it."""
        seconds = (self.behind[0].lag.seconds or 0.0) if self.behind else 0.0
        return Verdict(
            kind=kind,
            level=level,
            subjects=(Subject.group(self.group, self.topic),),
            cause=cause,
            step=step,
            command=command,
            group=self.group,
            topic=self.topic,
            behind_seconds=seconds,
        )

    def command(self, verb: str, *more: str) -> str:
        return shlex.join(["sprawl-admin", "share" if self.facts.is_share else "group", verb, self.group, *more])

    def verdict(self) -> Verdict:
        verdict = self._cause() if self.behind else self._not_behind()
        unanswered = self.facts.unanswered.get(self.topic)
        if unanswered and verdict.level is not _WARNING:
            cause = f"has an unknown lag in {unanswered} partitions of {self.topic}: their leaders do not answer"
            return self.says(VerdictKind.UNKNOWN, Level.UNKNOWN, cause, "check the brokers")
        return verdict

    def _not_behind(self) -> Verdict:
        if self.members and self._records and all(part.done is None for part in self.partitions):
            return self._without_commits()
        if self.members or self.is_moving:
            return self.says(VerdictKind.WELL, _OK, f"keeps up with {self.topic}")
        return self._idle()

    def _without_commits(self) -> Verdict:
        for part in self.partitions:
            unread = part.lag.unread
            if unread and unread.transaction and unread.transaction.age_seconds >= STILL_SECONDS:
                return self._behind_transaction(part, _WARNING if unread.stable <= part.lag.start else _ADVICE)
        starts = self._stays.restarts(self.now - _REPEATED * _RESTART_SECONDS)
        if len(starts) >= _REPEATED:
            # Tools that read without commits come and go, too, but they leave their group.
            level = _ADVICE if all(stay.has_left for stay in starts) else _WARNING
            cause = f"has started {len(starts)} times without a first commit in {self.topic}: "
            cause += "its consumer may fail at one of the first records"
            step = "read the consumer's log, or pass over the record with `group skip`. This shows the first records"
            command = shlex.join(["sprawl-admin", "topic", "consume", self.topic, "--count", "10"])
            return self.says(VerdictKind.CRASH_LOOP, level, cause, step, command)
        return self.says(VerdictKind.UNKNOWN, _OK, f"has committed no offset in {self.topic}: its progress is unknown")

    def _cause(self) -> Verdict:
        stuck = self._open_transaction() or self._slow_poll() or self._crash_loop() or self._stalled()
        if stuck is not None:
            return stuck
        if not self.is_moving and not self.members:
            return self._idle()
        has_just_begun = self.now - self._stays.changed_at < _FAR_SECONDS
        if not self.is_moving and not has_just_begun and any(part.is_still(self.now) for part in self.behind):
            cause = f"has members, but has committed no progress in {self.topic}: {self._backlog()}"
            step = "unless the consumers are paused on purpose, read their logs"
            return self.says(VerdictKind.PAUSED, _ADVICE, cause, step, self.command("describe", "--members"))
        if self.is_moving and all(self._waits_for_commit(part) for part in self.behind):
            return self.says(VerdictKind.WELL, _OK, f"kept up with {self.topic} at its latest commit")
        if self.rates is None or not any(part.is_moving(self.now) for part in self.behind):
            return self.says(
                VerdictKind.UNKNOWN, _OK, f"is behind in {self.topic}, at no known pace: {self._backlog()}"
            )
        return self._by_rates(self.rates)

    def _waits_for_commit(self, part: PartitionProgress) -> bool:
        return part.age_at_move < BEHIND_SECONDS and part.is_moving(self.now)

    def _idle(self) -> Verdict:
        backlog = f": {self._backlog()}" if self.behind else ""
        return self.says(VerdictKind.IDLE, _OK, f"does not read {self.topic} now{backlog}")

    def _backlog(self) -> str:
        return f"{self._records:,} records wait, the oldest for {duration_text(self.behind[0].lag.seconds or 0.0)}"

    def _name(self, part: PartitionProgress) -> str:
        return f"{self.topic}-{part.lag.partition}"

    def _owners(self) -> dict[int, MemberFacts]:
        return {index: member for member in self.members for index in member.assigned.get(self.topic, ())}

    # Groups that are stuck

    def _open_transaction(self) -> Verdict | None:
        if not self.members and not (self.facts.chooses_partitions and self.idle_seconds() < 3600):
            return None
        for part in self.behind:
            unread, offset = part.lag.unread, part.lag.end - part.lag.records
            if unread is None or unread.open_producer is None or not 0 <= unread.stable - offset <= NEAR_OFFSETS:
                continue
            has_readable = unread.next_record is not None and unread.next_record.offset < unread.stable
            age = part.still_for(self.now) if unread.transaction is None else unread.transaction.age_seconds
            if not has_readable and age >= STILL_SECONDS and part.still_for(self.now) >= BEHIND_SECONDS:
                return self._behind_transaction(part, _WARNING)
        return None

    def _behind_transaction(self, part: PartitionProgress, level: Level) -> Verdict:
        assert part.lag.unread is not None
        kind, transaction = VerdictKind.OPEN_TRANSACTION, part.lag.unread.transaction
        place = f"cannot read committed records of {self._name(part)} from offset {part.lag.unread.stable} on"
        if transaction is None:
            cause = f"{place}: producer {part.lag.unread.open_producer} has a transaction open there, "
            cause += "and no coordinator that answers knows it"
            return self.says(kind, level, cause, "abort the transaction", "sprawl-admin txn hanging")
        client = f" of client {transaction.client}" if transaction.client else ""
        left = duration_text(max(transaction.timeout_seconds - transaction.age_seconds, 0.0))
        cause = f"{place}: a transaction{client} has been open for {duration_text(transaction.age_seconds)}, "
        cause += f"and times out in {left}"
        step = "restart its producer, which aborts the transaction, and lower its transaction.timeout.ms"
        command = shlex.join(["sprawl-admin", "txn", "describe", transaction.transactional_id])
        return with_fields(self.says(kind, level, cause, step, command), transactional_id=transaction.transactional_id)

    def _slow_poll(self) -> Verdict | None:
        stays = self._stays.slow(self.now)
        if not stays:
            return None
        latest = stays[-1]
        limit = latest.member.poll_seconds
        if self._is_catching_up() and self.now - latest.ended > 2 * limit:
            return None
        by_process = Counter(stay.connection for stay in stays if stay.is_surely_slow)
        repeats = len(stays) >= _REPEATED and max(by_process.values(), default=0) > 1
        is_evident = len(stays) > 1 or (latest.is_surely_slow and latest.has_left)
        stands = any(part.still_for(self.now) >= max(STILL_SECONDS, 0.9 * limit) for part in self.behind)
        if not repeats and not (is_evident and stands):
            return None
        count = "1 rebalance" if len(stays) == 1 else f"{len(stays)} rebalances"
        cause = (
            f"had {count} in {duration_text(slow_window(latest))} because members exceed max.poll.interval.ms: "
            f"{latest.member} left after {duration_text(limit)} without a poll. In {self.topic}, {self._backlog()}"
        )
        step = "lower max.poll.records, or raise max.poll.interval.ms"
        return self.says(VerdictKind.SLOW_POLL, _WARNING, cause, step, self.command("describe", "--members"))

    def _crash_loop(self) -> Verdict | None:
        if self.facts.is_share or self._is_catching_up():
            return None
        for part in self.behind:
            starts = self._starts_at(part) if part.still_for(self.now) >= _FAR_SECONDS and _has_record(part.lag) else []
            if len(starts) < _REPEATED or self.now - starts[-_REPEATED] > _REPEATED * _RESTART_SECONDS:
                continue
            if self.now - starts[-1] > _RESTART_SECONDS:
                continue
            offset = part.lag.end - part.lag.records
            cause = f"has started {len(starts)} times at offset {offset} of {self._name(part)} without progress: "
            cause += "its consumer probably fails at this record, or at one soon after"
            step = "mend the consumer, or pass over the record with `group skip`. This shows the record"
            words = ["topic", "consume", self.topic, "--partition", str(part.lag.partition), "--from", str(offset)]
            command = shlex.join(["sprawl-admin", *words, "--count", "1"])
            return self.says(VerdictKind.CRASH_LOOP, _WARNING, cause, step, command)
        return None

    def _starts_at(self, part: PartitionProgress) -> list[float]:
        """Returns the times at which consumers have come and gone without progress in a partition.

        Monitoring tools ask for offsets as `assign()` does. They do not fetch, so the leader must have seen it too."""
        since = self.now - part.still_for(self.now) - _LOOK_SECONDS
        if not self.facts.chooses_partitions:
            return [stay.ended for stay in self._stays.restarts(since)]
        fetches = 0 if part.lag.unread is None else part.lag.unread.starts
        return self._stays.outsiders(since) if fetches >= _REPEATED else []

    def _stalled(self) -> Verdict | None:
        still = [part for part in self.behind if part.is_still(self.now) and _has_record(part.lag)]
        if not still or not self.is_moving:
            return None
        owners = self._owners()
        keeping_up = [part for part in self.partitions if not _is_behind(part)]
        third_last_move = max((part.moves[0] for part in keeping_up), default=-inf)
        # A member with a backlog reads one partition after the other, each for minutes.
        working = [part for part in self.behind if part.is_moving(self.now) and not self._waits_for_commit(part)]
        busy = {getattr(owners.get(part.lag.partition), "id", None) for part in working}
        for part in still:
            owner = owners.get(part.lag.partition)
            others_have_moved = third_last_move > self.now - part.still_for(self.now)
            if others_have_moved and getattr(owner, "id", None) not in busy:
                verdict = self._stalled_at(part, owner, len(still) - 1)
                if verdict is None or not self._is_starting(part):
                    return verdict
                return with_fields(verdict, level=_ADVICE, cause=f"{verdict.cause}. The member may still be starting")
        return None

    def _is_starting(self, part: PartitionProgress) -> bool:
        """Returns True if a member may have got the partition lately, and prepares to read it."""
        allowed = _RESTORE_SECONDS if self.facts.is_streams else _START_SECONDS
        changed_at = self._stays.changed_at
        return changed_at >= part.moved_at - _LOOK_SECONDS and self.now - changed_at < allowed

    def _stalled_at(self, part: PartitionProgress, owner: MemberFacts | None, more: int) -> Verdict | None:
        lag, kind = part.lag, VerdictKind.STALLED_PARTITION
        others = f", nor {more} more" if more else ""
        cause = (
            f"no longer reads {self._name(part)}{others}, but keeps up elsewhere: offset {lag.end - lag.records} "
            f"has waited for {duration_text(lag.seconds or 0.0)}"
        )
        if not self.members:
            is_recent = lag.committed_ms is not None and self.facts.wall_ms - lag.committed_ms < _DAY * 1000
            level = _WARNING if lag.committed and is_recent else _ADVICE
            step = "restart the consumer that has assigned this partition to itself"
            return self.says(kind, level, cause, step) if self.facts.chooses_partitions else None
        rebalance = (
            None if self.facts.is_share else self.command("rebalance", *(["--member", owner.id] if owner else []))
        )
        if owner is None:
            level = _WARNING if part.still_for(self.now) >= _UNASSIGNED_SECONDS else _ADVICE
            return self.says(kind, level, f"{cause}, and no member has it", "assign the partitions anew", rebalance)
        if owner.is_silent:
            step = "start this member, or wait until its session.timeout.ms has passed"
            return self.says(kind, _ADVICE, f"{cause} at {owner}, which sends no heartbeats", step)
        step = "look for a pause() or a stuck thread in this member, then restart it"
        step += "" if rebalance is None else " or make it join anew"
        return self.says(kind, _WARNING, f"{cause} at {owner}", step, rebalance)

    # Groups that read

    def _is_catching_up(self) -> bool:
        return self.rates is not None and _CATCHES_UP * self.rates.total_arrived < self.rates.total_read

    def _by_rates(self, rates: ReadingRates) -> Verdict:
        if self._is_catching_up():
            seconds = self._records / (rates.total_read - rates.total_arrived)
            cause = f"catches up with {self.topic}, and is done in about {duration_text(seconds)}: {self._backlog()}"
            return with_fields(self.says(VerdictKind.CATCHING_UP, _OK, cause), done_in_seconds=seconds)
        hottest = max(self.behind, key=lambda part: rates.arrived.get(part.lag.partition, 0.0))
        arrived, count = rates.arrived.get(hottest.lag.partition, 0.0), len(self.partitions)
        stands_out = arrived > 0 and arrived * (count - 1) >= 2 * (rates.total_arrived - arrived)
        if stands_out and not self.facts.is_share and rates.total_read < rates.total_arrived:
            self.wanted_keys.append((self.topic, hottest.lag.partition))
        since = self._progress.growing_since
        if since is None:
            cause = f"is behind in {self.topic}, at a steady distance that fits no known cause: {self._backlog()}"
            return self.says(VerdictKind.UNKNOWN, _OK, cause)
        evidence = (
            f"falls behind in {self.topic}: it reads {_rate_text(rates.total_read)} of "
            f"{_rate_text(rates.total_arrived)} records per second, and {self._backlog()}"
        )
        growing_for = self.now - since if self._progress.age >= _FAR_SECONDS else 0.0
        level = _WARNING if growing_for >= _GROWING_SECONDS else _ADVICE
        if stands_out and not self.facts.is_share:
            hot = self._hot(hottest, arrived / rates.total_arrived, level, evidence)
            if hot is not None:
                is_certain = hot.key is not None and count > 1 and growing_for >= _HOT_KEY_SECONDS
                return with_fields(hot, level=_WARNING) if is_certain else hot
        return self._too_slow(level, evidence)

    def _hot(self, part: PartitionProgress, share: float, level: Level, evidence: str) -> Verdict | None:
        keys = None if part.lag.unread is None else part.lag.unread.keys
        if keys is not None and keys.key is not None and keys.share >= _HOT_KEY_SHARE:
            cause = f"{evidence}. {keys.share * share:.0%} of the records have one key, in {self._name(part)}"
            step = "split this key in the producers, or handle its records faster. "
            step += "More consumers or partitions will not help"
            return with_fields(self.says(VerdictKind.HOT_KEY, level, cause, step), key=keys.key)
        if len(self.partitions) == 1:
            return None
        cause = f"{evidence}. {self._name(part)} gets {share:.0%} of the records"
        step = "spread the records evenly in the producers, because only one consumer can read a partition"
        return self.says(VerdictKind.HOT_PARTITION, level, cause, step)

    def _too_slow(self, level: Level, evidence: str) -> Verdict:
        owners, count = self._owners(), len(self.partitions)
        busy = {owner.id: owner for part in self.behind if (owner := owners.get(part.lag.partition))}
        if not self.facts.is_share and busy and busy.keys() < {owner.id for owner in owners.values()}:
            slow = next(iter(busy.values()))
            others = f" and {len(busy) - 1} more" if len(busy) > 1 else ""
            cause = f"{evidence}. The lag is at {slow}{others}, with {len(slow.assigned[self.topic])} of {count} "
            cause += "partitions, while the other members keep up"
            step = "look at the machine of this member, and give all members the same number of partitions"
            return self.says(VerdictKind.SLOW_MEMBER, level, cause, step, self.command("describe", "--members"))
        if self.members and self.facts.is_share:
            return self.says(VerdictKind.TOO_FEW_CONSUMERS, level, evidence, "add consumers")
        if self.members and len(self.members) < min(count, len(self.behind)):
            cause = f"{evidence}. All members are busy: {len(self.members)} for {count} partitions"
            return self.says(VerdictKind.TOO_FEW_CONSUMERS, level, cause, f"add consumers, up to {count}")
        step = "handle records faster, or give the topic more partitions, each with a consumer of its own"
        return self.says(VerdictKind.TOO_SLOW, level, evidence, step)

    def idle_seconds(self) -> float:
        """Returns the time since the latest commit, or since the first look for a share group, which has none."""
        times = [part.lag.committed_ms for part in self.partitions if part.lag.committed_ms is not None]
        if times:
            return (self.facts.wall_ms - max(times)) / 1000
        return self.now - max((part.moved_at for part in self.partitions), default=self.now)


def _is_behind(part: PartitionProgress) -> bool:
    lag = part.lag
    return lag.records > 0 and (lag.seconds or 0.0) >= BEHIND_SECONDS and not _has_only_aborted(lag)


def _has_record(lag: PartitionLag) -> bool:
    """Returns True if the leader has found a record to read, and not only markers or aborted ones."""
    record = None if lag.unread is None else lag.unread.next_record
    return record is not None and record.time_ms is not None


def _has_only_aborted(lag: PartitionLag) -> bool:
    record = None if lag.unread is None else lag.unread.next_record
    return record is not None and record.offset >= lag.end


def _rate_text(rate: float) -> str:
    return f"{rate:,.0f}" if rate >= 10 else f"{rate:.2g}"
