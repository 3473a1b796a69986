"""Decides the verdict on each topic of one group, from the facts of successive looks.

`causes.py` finds the cause. `losses.py` then puts records that are lost, or about to be, before it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from sprawl.contract.fields import with_fields
from sprawl.contract.verdicts import MarkerRange, Verdict
from sprawl.groups.health.causes import TopicCase
from sprawl.groups.health.facts import GroupFacts, PartitionLag
from sprawl.groups.health.losses import LossCase, LossMemory, UnreadLoss
from sprawl.groups.health.member_stays import MemberStays
from sprawl.groups.health.progress import TopicProgress


@dataclass(slots=True)
class Judgement:
    verdicts: list[Verdict] = field(default_factory=list)
    losses: list[UnreadLoss] = field(default_factory=list)
    """Losses that were not reported before."""
    wanted_keys: list[tuple[str, int]] = field(default_factory=list)
    """Partitions that stand out. The next look should have a sample of their keys."""


class GroupJudge:
    def __init__(self, group: str) -> None:
        self._group = group
        self._stays = MemberStays()
        self._topics: dict[str, tuple[TopicProgress, LossMemory]] = {}

    def judge(self, facts: GroupFacts) -> Judgement:
        self._stays.note(facts)
        names = sorted({*facts.partitions, *facts.unanswered})
        self._topics = {name: self._topics.get(name) or (TopicProgress(), LossMemory()) for name in names}
        judgement = Judgement()
        for name, (progress, reported) in self._topics.items():
            lags = facts.partitions.get(name, ())
            progress.note(lags, facts.now)
            case = TopicCase(self._group, name, facts, progress, self._stays)
            loss_case = LossCase(case, reported)
            verdict = loss_case.verdict(case.verdict())
            cause = f"group {self._group} {verdict.cause}"
            judgement.verdicts.append(with_fields(verdict, cause=cause, markers=tuple(_markers(lags))))
            judgement.losses += loss_case.losses
            judgement.wanted_keys += case.wanted_keys
        return judgement


def _markers(lags: Iterable[PartitionLag]) -> Iterator[MarkerRange]:
    for lag in lags:
        record = None if lag.unread is None else lag.unread.next_record
        if record is not None and lag.committed is not None and record.markers_until > max(lag.committed, lag.start):
            yield MarkerRange(lag.partition, lag.committed, record.markers_until)
