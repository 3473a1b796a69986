"""Finds the records of one topic that a group has lost, has skipped, or is about to lose.

A group loses records when retention deletes them, when compaction removes tombstones, or when its offsets expire. The
countdown is to the earliest of these.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf
from typing import Final

from sprawl.base.contract.cures import Cure, CureKind, SkippedOffsets
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.unread import TombstoneSpan
from sprawl.base.contract.verdicts import Verdict, VerdictKind
from sprawl.base.runtime.durations import duration_text
from sprawl.broker.groups.health.causes import TopicCase
from sprawl.broker.groups.health.countdown import OFFSETS_EXPIRY, TOMBSTONES_EXPIRY, Countdown, countdowns, notice_for
from sprawl.broker.groups.health.facts import BEHIND_SECONDS, LossReason, UnreadLoss
from sprawl.broker.groups.health.progress import STALL_SECONDS, PartitionProgress
from sprawl.broker.groups.offsets import TopicNamePartition

_DAY: Final = 86_400.0
_ABANDONED_SECONDS: Final = 14 * _DAY
_OUTLOOK_SECONDS: Final = 3 * _DAY
"""Longest countdown that a verdict reports. It covers a weekend."""
_SKIPPED_SECONDS: Final = 1800.0
"""How long a loss is still reported after the group has moved past it."""
_REPORT_SECONDS: Final = 600.0
"""Minimum time between two reports of deleted records, because retention deletes more with each segment."""
_LOSS_PHRASES: Final = {OFFSETS_EXPIRY: "deletes its offset in", TOMBSTONES_EXPIRY: "removes unread tombstones of"}


@dataclass(slots=True)
class LossMemory:
    """The losses of one group and topic that were reported."""

    skipped: dict[int, tuple[float, UnreadLoss]] = field(default_factory=dict)
    """Time and offsets of each partition's latest silent loss, such as an offset reset."""
    rewound_at: dict[int, float] = field(default_factory=dict)
    reported_at: float = -inf
    reported_ends: dict[int, int] = field(default_factory=dict)
    """The last offset that was reported as deleted, by partition."""


class LossCase:
    """Finds records of one topic that are lost, or about to be, at one poll."""

    def __init__(self, case: TopicCase, memory: LossMemory) -> None:
        self._case = case
        self._memory = memory
        self.losses: list[UnreadLoss] = []
        """Losses that were not reported before."""
        self._now = case.now

    def verdict(self, lag_verdict: Verdict) -> Verdict:
        case = self._case
        self._observe_skips()
        deleted = [part for part in case.partitions if part.deleted]
        if not (deleted or case.behind or self._memory.skipped):
            return lag_verdict
        if (deleted or case.behind) and self._is_abandoned(deleted):
            cause = f"has not read {case.topic} for {duration_text(case.idle_seconds())}, and seems abandoned"
            step = "if the group no longer needs the topic, delete the group's offsets for that topic"
            return case.build_verdict(
                VerdictKind.IDLE, Level.OK, cause, step, case.command("delete", "--topic", case.topic)
            )
        self._mark_tombstones()
        loss = self._deleted_loss(deleted) or self._skipped_loss() or self._predicted_loss(lag_verdict)
        if loss is None:
            return lag_verdict
        if loss.kind is lag_verdict.kind or lag_verdict.step is None or lag_verdict.level is Level.OK:
            return loss
        return with_fields(
            lag_verdict,
            kind=loss.kind,
            level=min(loss.level, lag_verdict.level, key=lambda level: level.rank),
            cause=f"{loss.cause}. It {lag_verdict.cause}",
            step=_joined_steps(loss, lag_verdict),
            command=loss.command or lag_verdict.command,
            cures=loss.cures,
            loses_in_seconds=loss.loses_in_seconds,
        )

    def _build_verdict(self, kind: VerdictKind, cause: str, step: str, *cures: Cure) -> Verdict:
        """Builds a warning; or advice, if the group is not expected to read the records."""
        case = self._case
        is_exempt = case.is_retired or (case.facts.has_own_limit and case.facts.limit_seconds is None)
        verdict = case.build_verdict(
            kind, Level.ADVICE if is_exempt and not self._is_awaited else Level.WARNING, cause, step
        )
        if not cures:
            return verdict
        command = cures[0].command(case.group)
        if cures[0].kind == CureKind.KEEP:  # moves no offset
            command += " --yes"
        return with_fields(verdict, command=command, cures=(*cures, *verdict.cures))

    def _keep_fixes(self, part: PartitionProgress) -> tuple[Cure, ...]:
        """Returns the fix `keep`, unless the topic waits for the group already, or cannot."""
        case = self._case
        has_no_effect = self._is_awaited or "," in case.group or case.facts.is_share or part.lag.is_fetched
        return () if has_no_effect else (Cure(CureKind.KEEP, case.topic),)

    @property
    def _is_awaited(self) -> bool:
        return self._case.topic in self._case.facts.awaited_in

    def _loss(self, part: PartitionProgress, first: int, last: int, reason: LossReason) -> UnreadLoss:
        return UnreadLoss(self._case.topic, part.lag.partition, first, last, reason)

    def _is_abandoned(self, deleted: list[PartitionProgress]) -> bool:
        """Returns whether the group seems abandoned, so that its loss is no longer a warning.

        A loss is a warning for a day. One that predates the first poll is as old as the oldest record.
        """
        case = self._case
        if case.members or case.is_moving or self._is_awaited or case.facts.has_own_limit or case.facts.pause:
            return False
        idle = case.idle_seconds()
        return idle > _ABANDONED_SECONDS or any(
            idle - (part.lag.seconds or 0.0) > _DAY if part.lost_at == part.seen_at else self._now - part.lost_at > _DAY
            for part in deleted
            if part.lost_at is not None
        )

    # Losses that have happened

    def _observe_skips(self) -> None:
        """Attributes offset resets to the group by offsets and client ID, because leaders do not see group IDs."""
        case, memory = self._case, self._memory
        skips = [loss for loss in case.facts.jumps if loss.topic == case.topic]
        for part in case.partitions:
            done = part.done
            if done is None:
                continue
            if done < part.done_before:
                memory.rewound_at[part.lag.partition] = self._now
                memory.skipped.pop(part.lag.partition, None)
            for reset in part.lag.unread.resets if part.lag.unread else ():
                is_member = any(member.client == reset.client for member in case.members)
                has_followed = not case.members and done >= reset.resumed
                if reset.offset >= max(part.done_before, part.reported_until) and (is_member or has_followed):
                    part.reported_until = reset.resumed
                    skips.append(self._loss(part, reset.offset, reset.resumed - 1, LossReason.RESET))
        for skip in skips:
            memory.skipped[skip.partition] = self._now, skip
            self.losses.append(skip)

    def _mark_tombstones(self) -> None:
        missed = [
            self._loss(part, part.lag.next_offset, span.last_offset, LossReason.COMPACTED)
            for part in self._case.behind
            for span in self._needed_tombstones(part)
            if span.is_removed
        ]
        self._memory.skipped |= {loss.partition: (self._now, loss) for loss in missed}
        self._report(missed)

    def _needed_tombstones(self, part: PartitionProgress) -> list[TombstoneSpan]:
        """Returns the unread tombstones of records that the group may have read."""
        lag = part.lag
        if lag.unread is None or lag.unread.tombstones is None or not part.done:
            return []
        reading_seconds = self._now - self._memory.rewound_at.get(lag.partition, part.seen_at)
        began_ms = min(
            self._case.facts.wall_ms - reading_seconds * 1000, inf if lag.committed_ms is None else lag.committed_ms
        )
        return [
            span for span in lag.unread.tombstones.spans if span.dated_ms > began_ms and span.last_offset >= part.done
        ]

    def _report(self, losses: list[UnreadLoss]) -> None:
        memory = self._memory
        new = [loss for loss in losses if memory.reported_ends.get(loss.partition) != loss.last]
        if new and self._now - memory.reported_at >= _REPORT_SECONDS:
            memory.reported_at = self._now
            memory.reported_ends |= {loss.partition: loss.last for loss in new}
            self.losses += new

    def _skipped_loss(self) -> Verdict | None:
        case, memory = self._case, self._memory
        memory.skipped = {
            index: past for index, past in memory.skipped.items() if self._now - past[0] <= _SKIPPED_SECONDS
        }
        if not memory.skipped:
            return None
        at, latest = max(memory.skipped.values(), key=lambda past: past[0])
        same_reason = [loss for _, loss in memory.skipped.values() if loss.reason is latest.reason]
        cause = latest.reason.sentence(same_reason)
        if latest.reason is LossReason.COMPACTED:
            step = f"stateful consumers may still hold the deleted keys: clear their state, and reread {case.topic}"
            return self._build_verdict(VerdictKind.LOST, cause, step)
        cause += f", {duration_text(self._now - at)} ago"
        starts = {part.lag.partition: part.lag.start for part in case.partitions}
        recoverable = [loss for loss in same_reason if loss.last >= max(starts.get(loss.partition, 0), loss.first)]
        if not recoverable:
            return self._build_verdict(VerdictKind.SKIPPED, cause, "extend retention, or process records faster")
        skipped = tuple(SkippedOffsets(loss.partition, loss.first, loss.last) for loss in recoverable)
        step = "if the group needs these records, stop its consumers and rewind to those that still exist"
        return self._build_verdict(VerdictKind.SKIPPED, cause, step, Cure(CureKind.REWIND, case.topic, skipped=skipped))

    def _deleted_loss(self, deleted: list[PartitionProgress]) -> Verdict | None:
        """Diagnoses unread records that were deleted. A consumer that makes progress may have fetched them earlier."""
        case = self._case
        lost = [
            self._loss(part, part.deleted.start, part.deleted[-1], LossReason.DELETED)
            for part in deleted
            if not self._may_have_fetched(part) and part.reported_until < part.lag.start
        ]
        if not lost:
            return None
        self._report(lost)
        cause = LossReason.DELETED.sentence(lost)
        if case.members or case.facts.is_share or case.has_moved:
            return self._build_verdict(VerdictKind.LOST, cause, "extend retention if the group needs these records")
        keep_fixes = self._keep_fixes(deleted[0])
        step = "keep the group's unread records, to stop further losses. Then, " if keep_fixes else ""
        step += (
            "before you start its consumers, reset the group to the oldest record, so that auto.offset.reset does "
            "not skip more records"
        )
        return self._build_verdict(VerdictKind.LOST, cause, step, Cure(CureKind.RESUME, case.topic), *keep_fixes)

    def _may_have_fetched(self, part: PartitionProgress) -> bool:
        case = self._case
        if case.members:
            return self._now - part.moved_at < STALL_SECONDS
        return case.facts.uses_manual_assignment and case.idle_seconds() < BEHIND_SECONDS

    # The countdown

    def _predicted_loss(self, lag_verdict: Verdict) -> Verdict | None:
        """Returns a warning if a loss is imminent, and otherwise the cause with the remaining time."""
        case = self._case
        candidates = [(countdown, part) for part in case.behind for countdown in self._countdowns(part)]
        if not candidates or case.has_moved:
            return None
        countdown, part = min(candidates, key=lambda pair: pair[0].seconds)
        if not countdown.is_near:  # a later loss may have a longer notice
            near = (pair for pair in candidates if pair[0].is_near)
            countdown, part = min(near, key=lambda pair: pair[0].seconds, default=(countdown, part))
        soonest = min(other.seconds for other, _ in candidates)
        when = f"in {duration_text(countdown.seconds)} at the earliest" if countdown.seconds >= 1 else "at any moment"
        threat = f"{countdown.setting} {_LOSS_PHRASES.get(countdown.setting, 'deletes unread records of')} "
        threat += f"{case.topic}-{part.lag.partition} {when}"
        if not countdown.is_near:
            outlook = f". At this rate, {threat}" if countdown.seconds < _OUTLOOK_SECONDS else ""
            return with_fields(lag_verdict, cause=lag_verdict.cause + outlook, loses_in_seconds=soonest)
        step = "process records faster" if case.members or case.is_moving else "start its consumers"
        step += f", or raise {countdown.setting}"
        if keep_fixes := self._keep_fixes(part):
            step += ", or make retention wait for the group"
        verdict = self._build_verdict(
            VerdictKind.ABOUT_TO_LOSE, f"is about to lose records: {threat}", step, *keep_fixes
        )
        return with_fields(verdict, loses_in_seconds=soonest)

    def _countdowns(self, part: PartitionProgress) -> Iterator[Countdown]:
        """Yields a partition's countdowns, unless the group is catching up or its rate is still unknown."""
        case, lag = self._case, part.lag
        if part.done is None:
            return
        if not case.is_moving or not part.is_moving(self._now):
            waits_for_turn = (case.members or case.is_moving) and not part.is_stalled(self._now)
            if not waits_for_turn:
                yield from (countdown for countdown, _ in self._deletions(part))
                yield from self._expiry(part)
            return
        if case.rates is None:
            return
        read, arrived = case.rates.read.get(lag.partition, 0.0), case.rates.arrived.get(lag.partition, 0.0)
        for countdown, until in self._deletions(part) if read < arrived else ():
            is_overtaken = until - lag.next_offset > read * countdown.seconds
            yield (
                countdown
                if is_overtaken
                else dataclasses.replace(countdown, seconds=countdown.seconds / (1 - read / arrived))
            )

    def _deletions(self, part: PartitionProgress) -> Iterator[tuple[Countdown, int]]:
        """Yields each countdown with the offset that the group must reach before its end."""
        case, lag, unread = self._case, part.lag, part.lag.unread
        if unread is not None and unread.retention is not None and lag.arrivals is not None:
            for countdown in countdowns(unread.retention, case.facts.wall_ms, lag.arrivals, case.group):
                yield countdown, unread.retention.segment_end
        if unread is not None and unread.tombstones is not None and not unread.tombstones.are_kept and part.done:
            retention_seconds = unread.tombstones.retention_ms / 1000
            yield (
                Countdown(retention_seconds, -inf, TOMBSTONES_EXPIRY),
                lag.end,
            )  # compaction has not seen the newest records
            for span in self._needed_tombstones(part):
                seconds = max(span.horizon_ms - case.facts.wall_ms, 0) / 1000
                yield Countdown(seconds, notice_for(retention_seconds), TOMBSTONES_EXPIRY), span.last_offset + 1

    def _expiry(self, part: PartitionProgress) -> Iterator[Countdown]:
        facts, lag = self._case.facts, part.lag
        at_ms = facts.expiries.get(TopicNamePartition(lag.topic, lag.partition))
        if at_ms is not None and lag.committed_ms is not None and not lag.is_fetched:
            notice = notice_for((at_ms - lag.committed_ms) / 1000)
            yield Countdown(max(at_ms - facts.wall_ms, 0) / 1000, notice, OFFSETS_EXPIRY)


def _joined_steps(loss: Verdict, lag_verdict: Verdict) -> str | None:
    """Puts the step with the command last. A stopped group gets only its fix, which must precede a restart."""
    if loss.command is None:
        return f"{loss.step}. Also {lag_verdict.step}"
    if any(cause.kind is VerdictKind.STOPPED for cause in lag_verdict.causes):
        return loss.step
    order = "Also" if loss.kind is VerdictKind.ABOUT_TO_LOSE else "But first,"
    return f"{lag_verdict.step_with_command}. {order} {loss.step}"
