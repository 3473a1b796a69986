"""Finds records of one topic that a group has lost, has skipped, or is about to lose. These come before any cause."""

from __future__ import annotations

import dataclasses
import shlex
from dataclasses import dataclass, field
from typing import Final

from sprawl.config.topics import WAIT_GROUPS
from sprawl.contract.diagnosis import Level
from sprawl.contract.fields import with_fields
from sprawl.contract.verdicts import Verdict, VerdictKind
from sprawl.groups.health.causes import TopicCase
from sprawl.groups.health.countdown import Countdown, countdown
from sprawl.groups.health.facts import BEHIND_SECONDS
from sprawl.groups.health.progress import STILL_SECONDS, PartitionProgress
from sprawl.runtime.durations import duration_text

_WARNING, _OK = Level.WARNING, Level.OK
_DAY: Final = 86_400.0
_ABANDONED_SECONDS: Final = 14 * _DAY
_SKIPPED_SECONDS: Final = 1800.0
"""Time for which skipped records are the verdict."""
_REPORT_SECONDS: Final = 600.0
"""Least time between two reports of deleted records, because retention deletes more with each segment."""


@dataclass(frozen=True, slots=True)
class UnreadLoss:
    """Offsets of one partition that a group has passed over, or can no longer read."""

    group: str
    topic: str
    partition: int
    first: int
    last: int
    was_skipped: bool
    """True if a consumer has gone on behind them."""

    def __str__(self) -> str:
        return f"offsets {self.first:,} to {self.last:,} of {self.topic}-{self.partition}"


@dataclass(slots=True)
class LossMemory:
    """The losses of one group and topic that were reported."""

    skipped: tuple[float, UnreadLoss, int] | None = None
    """Time and offsets of the latest skip, and the number of offsets in all recent ones."""
    reported_at: float | None = None
    reported_starts: dict[int, int] = field(default_factory=dict)
    """Log starts at the last report of deleted records, by partition."""


class LossCase:
    """Finds records of one topic that are lost, or about to be, at one look."""

    def __init__(self, case: TopicCase, memory: LossMemory) -> None:
        self._case = case
        self._memory = memory
        self.losses: list[UnreadLoss] = []
        """Losses that were not reported before."""
        self._now = case.now

    def verdict(self, behind: Verdict) -> Verdict:
        case = self._case
        self._note_skips()
        deleted = [part for part in case.partitions if part.deleted]
        if (deleted or case.behind) and self._is_abandoned(deleted):
            cause = f"has not read {case.topic} for {duration_text(case.idle_seconds())}, and seems abandoned"
            return case.says(VerdictKind.IDLE, _OK, cause, "delete the group if it is not used", case.command("delete"))
        loss = self._lost(deleted) or self._skipped() or self._foreseen(behind)
        if loss is None:
            return behind
        if loss.kind is behind.kind or behind.step is None or behind.level is _OK:
            return loss
        return with_fields(
            behind,
            kind=loss.kind,
            level=_WARNING,
            cause=f"{loss.cause}. It {behind.cause}",
            step=f"{loss.step}. Also {behind.step}" if behind.command else f"{behind.step}. Also {loss.step}",
            command=behind.command or loss.command,
            loses_in_seconds=loss.loses_in_seconds,
        )

    def _is_abandoned(self, deleted: list[PartitionProgress]) -> bool:
        """A loss is a warning for a day. One that began before the first look is as old as the oldest record."""
        case = self._case
        retentions = (part.lag.unread.retention for part in case.behind if part.lag.unread is not None)
        if case.members or case.is_moving or any(facts and case.group in facts.waits_for for facts in retentions):
            return False
        idle = case.idle_seconds()
        return idle > _ABANDONED_SECONDS or any(
            idle - (part.lag.seconds or 0.0) > _DAY if part.lost_at == part.seen_at else self._now - part.lost_at > _DAY
            for part in deleted
            if part.lost_at is not None
        )

    def _note_skips(self) -> None:
        """A leader does not know the group of a consumer. A reset counts if it fits the offsets and a client id."""
        case, memory = self._case, self._memory
        for part in case.partitions:
            if part.lag.unread is None or part.done is None:
                continue
            for reset in part.lag.unread.resets:
                is_member = any(member.client == reset.client for member in case.members)
                has_followed = not case.members and part.done >= reset.resumed
                if reset.offset >= max(part.done_before, part.reported_until) and (is_member or has_followed):
                    part.reported_until = reset.resumed
                    skip = UnreadLoss(case.group, case.topic, part.lag.partition, reset.offset, reset.resumed - 1, True)
                    earlier = 0 if memory.skipped is None else memory.skipped[2]
                    memory.skipped = self._now, skip, earlier + reset.resumed - reset.offset
                    self.losses.append(skip)

    def _skipped(self) -> Verdict | None:
        case, memory = self._case, self._memory
        if memory.skipped is None or self._now - memory.skipped[0] > _SKIPPED_SECONDS:
            memory.skipped = None
            return None
        at, skip, count = memory.skipped
        more = f", and {count:,} offsets in all" if count > skip.last + 1 - skip.first else ""
        cause = f"skipped {skip} {duration_text(self._now - at)} ago{more}: its next record was deleted, "
        cause += "so auto.offset.reset chose its place"
        return case.says(VerdictKind.SKIPPED, _WARNING, cause, "keep records longer, or handle them faster")

    def _lost(self, deleted: list[PartitionProgress]) -> Verdict | None:
        """A consumer that moves may have fetched the deleted records before."""
        case, memory = self._case, self._memory
        lost = [
            UnreadLoss(case.group, case.topic, part.lag.partition, part.deleted.start, part.deleted[-1], False)
            for part in deleted
            if not self._may_have_fetched(part) and part.reported_until < part.lag.start
        ]
        if not lost:
            return None
        new = [loss for loss in lost if memory.reported_starts.get(loss.partition) != loss.last + 1]
        if new and (memory.reported_at is None or self._now - memory.reported_at >= _REPORT_SECONDS):
            memory.reported_at = self._now
            memory.reported_starts |= {loss.partition: loss.last + 1 for loss in new}
            self.losses += new
        others = f" and records of {len(lost) - 1} more partitions" if len(lost) > 1 else ""
        cause = f"has lost {lost[0]}{others}: they were deleted before it read them"
        if case.members:
            return case.says(VerdictKind.LOST, _WARNING, cause, "keep records longer")
        remedy = "delete the group if it is not used. Otherwise start its consumers at the oldest record"
        return case.says(
            VerdictKind.LOST, _WARNING, cause, remedy, case.command("seek", "--topic", case.topic, "--to-earliest")
        )

    def _may_have_fetched(self, part: PartitionProgress) -> bool:
        case = self._case
        if case.members:
            return self._now - part.moved_at < STILL_SECONDS
        return case.facts.chooses_partitions and case.idle_seconds() < BEHIND_SECONDS

    def _foreseen(self, behind: Verdict) -> Verdict | None:
        """Returns a warning if the first loss is near. If it is far, returns the cause with the time."""
        case = self._case
        ends = [(end, part) for part in case.behind if (end := self._countdown(part)) is not None]
        if not ends:
            return None
        end, part = min(ends, key=lambda pair: pair[0].seconds)
        place = f"records of {case.topic}-{part.lag.partition}"
        when = f"in about {duration_text(end.seconds)}" if end.seconds >= 1 else "any moment"
        horizon = min(end.span / 4, _DAY) if end.span > 3600 else end.span / 2
        if end.seconds > horizon:
            is_worth_saying = behind.kind is VerdictKind.IDLE or end.seconds < 2 * _DAY
            outlook = f". At this pace, {end.setting} deletes unread {place} {when}" if is_worth_saying else ""
            return with_fields(behind, cause=behind.cause + outlook, loses_in_seconds=end.seconds)
        cause = f"loses {place} {when}, when {end.setting} deletes them"
        step = "handle records faster" if case.members or case.is_moving else "start its consumers"
        command = self._wait_command(part)
        remedy = f"{step}, or raise {end.setting}" + (", or let retention wait for the group" if command else "")
        verdict = case.says(VerdictKind.ABOUT_TO_LOSE, _WARNING, cause, remedy, command)
        return with_fields(verdict, loses_in_seconds=end.seconds)

    def _wait_command(self, part: PartitionProgress) -> str | None:
        """Returns None if retention waits for the group already, or cannot."""
        case = self._case
        assert part.lag.unread is not None and part.lag.unread.retention is not None, "the part has a countdown"
        named = part.lag.unread.retention.waits_for
        if case.group in named or "," in case.group or case.facts.is_share:
            return None
        setting = f"{WAIT_GROUPS}={','.join([*named, case.group])}"
        return shlex.join(["sprawl-admin", "config", "alter", "topic", case.topic, "--set", setting])

    def _countdown(self, part: PartitionProgress) -> Countdown | None:
        """Returns None if the group is faster than retention, or if its pace is not known yet."""
        case, lag = self._case, part.lag
        if lag.unread is None or lag.unread.retention is None or lag.arrivals is None or part.done is None:
            return None
        end = countdown(lag.unread.retention, case.facts.wall_ms, lag.arrivals, case.group)
        if end is None:
            return None
        if not case.is_moving or not part.is_moving(self._now):
            waits_for_turn = (case.members or case.is_moving) and not part.is_still(self._now)
            return None if waits_for_turn else end
        if case.rates is None:
            return None
        read, arrived = case.rates.read.get(lag.partition, 0.0), case.rates.arrived.get(lag.partition, 0.0)
        if read >= arrived:
            return None
        in_segment = lag.unread.retention.segment_end - (lag.end - lag.records)
        return (
            end
            if in_segment > read * end.seconds
            else dataclasses.replace(end, seconds=end.seconds / (1 - read / arrived))
        )
