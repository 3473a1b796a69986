"""Decides about packets between nodes: deliver, delay or drop, separately for each direction.

Takes a packet, the time and the present faults, and returns the time of arrival or None. Knows no sockets.
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

Member = int


@dataclass(frozen=True, slots=True)
class Weather:
    """State of one direction of a link."""

    blocked: bool = False
    delay: float = 0.0
    """Seconds that each packet takes."""
    jitter: float = 0.0
    """Seconds by which one may take longer than another."""
    loss: float = 0.0
    """Share of packets that never arrive."""
    syn_blocked: bool = False
    """True if only the packets that open a TCP connection are dropped."""
    bytes_per_second: float = 0.0
    """The capacity that all links of one `LinkRules.set` share; 0 for no limit."""


CLEAR = Weather()
_QUEUE_BYTES: Final = 45_000
"""A narrow link queues 30 full packets, and drops further ones."""


@dataclass(slots=True)
class _NarrowLink:
    free_at: float = 0.0


@dataclass
class LinkRules:
    rng: random.Random
    _weather: dict[tuple[Member, Member], Weather] = field(default_factory=dict)
    _narrow: dict[tuple[Member, Member], _NarrowLink] = field(default_factory=dict)

    def set(self, links: Iterable[tuple[Member, Member]], weather: Weather) -> None:
        """`links`: (from, to)."""
        narrow = _NarrowLink()
        for link in links:
            self._narrow[link] = narrow
            if weather == CLEAR:
                self._weather.pop(link, None)
            else:
                self._weather[link] = weather

    def clear(self) -> None:
        self._weather.clear()

    def blocked(self, source: Member, target: Member) -> bool:
        weather = self._weather.get((source, target))
        return weather is not None and weather.blocked

    def arrival(self, source: Member, target: Member, now: float, size: int = 0, is_syn: bool = False) -> float | None:
        """None: never; `now`: at once."""
        weather = self._weather.get((source, target))
        if weather is None:
            return now
        if weather.blocked or (weather.loss and self.rng.random() < weather.loss):
            return None
        if is_syn and weather.syn_blocked:
            return None
        if weather.bytes_per_second:
            narrow = self._narrow[source, target]
            if (narrow.free_at - now) * weather.bytes_per_second > _QUEUE_BYTES:
                return None
            now = narrow.free_at = max(narrow.free_at, now) + size / weather.bytes_per_second
        return now + weather.delay + weather.jitter * self.rng.random()


def between(one: Iterable[Member], other: Iterable[Member]) -> list[tuple[Member, Member]]:
    """The connections between two sides, both directions."""
    pairs = [(a, b) for a in one for b in other if a != b]
    return pairs + [(b, a) for a, b in pairs]


def towards(one: Iterable[Member], other: Iterable[Member]) -> list[tuple[Member, Member]]:
    """The links from one side to the other, that direction only."""
    return [(a, b) for a in one for b in other if a != b]


def bridge(members: Iterable[Member], middle: Member) -> list[tuple[Member, Member]]:
    """Two halves that see each other only through `middle`, which sees all."""
    rest = [each for each in members if each != middle]
    half = (len(rest) + 1) // 2
    return between(rest[:half], rest[half:])
