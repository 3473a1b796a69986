"""Decides whether a packet between two members is delivered, delayed or dropped. It does no I/O."""

from __future__ import annotations

import random
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

Member = int


@dataclass(frozen=True, slots=True)
class LinkConditions:
    """The conditions in one direction of a link."""

    blocked: bool = False
    delay: float = 0.0
    """The latency in seconds."""
    jitter: float = 0.0
    """The maximum random addition to the latency, in seconds."""
    loss: float = 0.0
    """Share of packets that never arrive."""
    syn_blocked: bool = False
    """True if only the packets that open a TCP connection are dropped."""
    bytes_per_second: float = 0.0
    """The capacity that all links of one `LinkRules.set` share; 0 for no limit."""


CLEAR = LinkConditions()
_QUEUE_BYTES: Final = 45_000
"""A narrow link queues 30 full packets, and drops further ones."""


@dataclass(slots=True)
class _NarrowLink:
    free_at: float = 0.0


@dataclass
class LinkRules:
    rng: random.Random
    _conditions: dict[tuple[Member, Member], LinkConditions] = field(default_factory=dict)
    _narrow: dict[tuple[Member, Member], _NarrowLink] = field(default_factory=dict)

    def set(self, links: Iterable[tuple[Member, Member]], conditions: LinkConditions) -> None:
        """Sets the conditions of these (source, target) pairs."""
        narrow = _NarrowLink()
        for link in links:
            self._narrow[link] = narrow
            if conditions == CLEAR:
                self._conditions.pop(link, None)
            else:
                self._conditions[link] = conditions

    def clear(self) -> None:
        self._conditions.clear()

    def blocked(self, source: Member, target: Member) -> bool:
        conditions = self._conditions.get((source, target))
        return conditions is not None and conditions.blocked

    def arrival(self, source: Member, target: Member, now: float, size: int = 0, is_syn: bool = False) -> float | None:
        """Returns a packet's arrival time, or None if it is dropped."""
        conditions = self._conditions.get((source, target))
        if conditions is None:
            return now
        if conditions.blocked or (conditions.loss and self.rng.random() < conditions.loss):
            return None
        if is_syn and conditions.syn_blocked:
            return None
        if conditions.bytes_per_second:
            narrow = self._narrow[source, target]
            if (narrow.free_at - now) * conditions.bytes_per_second > _QUEUE_BYTES:
                return None
            now = narrow.free_at = max(narrow.free_at, now) + size / conditions.bytes_per_second
        return now + conditions.delay + conditions.jitter * self.rng.random()


def between(one: Iterable[Member], other: Iterable[Member]) -> list[tuple[Member, Member]]:
    """Returns the links between two sides, in both directions."""
    pairs = [(a, b) for a in one for b in other if a != b]
    return pairs + [(b, a) for a, b in pairs]


def towards(one: Iterable[Member], other: Iterable[Member]) -> list[tuple[Member, Member]]:
    """Returns the links from one side to the other, in that direction only."""
    return [(a, b) for a in one for b in other if a != b]


def bridge(members: Iterable[Member], middle: Member) -> list[tuple[Member, Member]]:
    """Returns the links to cut so that two halves reach only `middle`, and not each other."""
    rest = [each for each in members if each != middle]
    half = (len(rest) + 1) // 2
    return between(rest[:half], rest[half:])
