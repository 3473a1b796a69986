"""Selects the idle groups that a lag measurement skips, on a broker with very many unused offsets.

A group without members or new commits is idle if it has consumed everything and its topics receive no records, because
its lag cannot change. After an hour, it counts as idle even with lag. Each measurement still covers a few idle groups,
in rotation.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Set
from dataclasses import dataclass
from typing import Final, NamedTuple
from uuid import UUID

from sprawl.broker.groups.offsets import GroupOffsets

OFFSETS_PER_POLL: Final = 2000
"""Number of idle groups' offsets per measurement. They take less than a tenth of a second."""
_ABANDONED_SECONDS: Final = 3600.0


class TopicEnds(NamedTuple):
    topic_id: UUID | None
    ends: tuple[int | None, ...]
    """None: the partition's leader has not answered."""


@dataclass(slots=True)
class _UnusedGroup:
    last_commit: object
    since: float
    topics: list[TopicEnds] | None = None
    """The topics' end offsets before the group's last measurement, or None if it has had none."""
    is_behind: bool = True

    def is_idle(self, topics: list[TopicEnds], now: float) -> bool:
        if self.topics is None or [topic.topic_id for topic in topics] != [topic.topic_id for topic in self.topics]:
            return False
        return now - self.since >= _ABANDONED_SECONDS or (not self.is_behind and topics == self.topics)


class IdleGroupSelector:
    def __init__(self) -> None:
        self._unused: dict[str, _UnusedGroup] = {}
        """The group with the oldest measurement comes first."""
        self._measuring: dict[str, list[TopicEnds]] = {}
        self.idle: Set[str] = frozenset()
        """The idle groups, including those that are being measured in rotation."""

    def choose(
        self, without_members: Mapping[str, GroupOffsets], ends: Mapping[str, TopicEnds], now: float
    ) -> set[str]:
        """Returns the groups to skip in this measurement. `ends` covers all topics with offsets."""
        self._unused = {
            name: group
            for name, group in self._unused.items()
            if name in without_members and without_members[name].last_commit is group.last_commit
        }
        for name, offsets in without_members.items():
            self._unused.setdefault(name, _UnusedGroup(offsets.last_commit, now))
        self._measuring = {}
        idle, budget = set(), OFFSETS_PER_POLL
        for name, group in self._unused.items():
            topics = [ends.get(topic, TopicEnds(None, ())) for topic in without_members[name].topics()]
            if group.is_idle(topics, now):
                idle.add(name)
                if budget <= 0:
                    continue
                budget -= len(without_members[name])
            self._measuring[name] = topics
        self.idle = idle
        return idle - self._measuring.keys()

    def mark_measured(self, behind: Container[str]) -> None:
        """Completes a measurement. `behind` lists the groups whose lag is positive or unknown."""
        for name, topics in self._measuring.items():
            group = self._unused[name] = self._unused.pop(name)
            group.topics = topics
            group.is_behind = name in behind
