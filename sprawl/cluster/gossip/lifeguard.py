"""Lifeguard, which makes a member that may itself be unhealthy slower to suspect others.

It follows Dadgar, Phillips and Currey, "Lifeguard: Local Health Awareness for More Accurate Failure Detection", 2018.
`LocalHealth` is the multiplier of LHA-Probe, and `Suspicion` is the timer of LHA-Suspicion. The buddy system is in
`swim.py`. Callers pass the time.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import ceil, log, log10
from typing import Final

from sprawl.cluster.gossip.members import NOBODY

MAX_HEALTH_SCORE: Final = 8
_MIN_LAG_FRACTION: Final = 0.2
"""Event loop lag below this fraction of the probe timeout is ignored."""


@dataclass(frozen=True, slots=True)
class SwimSettings:
    """The parameters of SWIM and Lifeguard.

    Times are in seconds, and the defaults suit a data center. All brokers should use the same values.
    """

    probe_interval: float = 1.0
    probe_timeout: float = 0.5
    """The time to wait for a direct ACK. The rest of the probe interval is for indirect probes."""
    relays: int = 3
    suspicion_multiplier: int = 4
    suspicion_max_multiplier: int = 6
    """Factor by which an unconfirmed suspicion lasts longer than a confirmed one."""
    confirmations: int = 2
    gossip_interval: float = 0.2
    """Time between packets that only carry rumours; sent only while there are rumours."""
    gossip_fanout: int = 3
    retransmit_multiplier: int = 4
    sync_interval: float = 30.0
    """Time between push-pulls over TCP; longer in clusters of more than 32 nodes."""
    reconnect_interval: float = 5.0
    """Time between attempts to reach a dead member."""
    forget_after: float = 3600.0
    """Time until a dead or departed member is forgotten."""
    digest_interval: float = 5.0
    """Time between versions of this node's digest; longer in clusters of more than a hundred nodes."""
    max_members: int = 4096
    lifeguard: bool = True
    """Enables Lifeguard. Plain SWIM exists only for comparison."""

    def __post_init__(self) -> None:
        if not 0 < self.probe_timeout < self.probe_interval:
            raise ValueError("probe_timeout must be shorter than probe_interval")

    def suspicion_times(self, nodes: int) -> tuple[float, float]:
        """Returns the minimum and maximum time that a suspicion waits for a refutation."""
        minimum = self.suspicion_multiplier * max(1.0, log10(max(nodes, 1))) * self.probe_interval
        return minimum, minimum * (self.suspicion_max_multiplier if self.lifeguard else 1)

    def sync_interval_for(self, nodes: int) -> float:
        return self.sync_interval * max(1, ceil(log(max(nodes, 1), 2)) - 4)

    def digest_interval_for(self, nodes: int) -> float:
        """Returns the digest interval, which grows with the cluster so that digests fit into existing packets.

        See docs/inside/gossip.md.
        """
        return max(self.digest_interval, nodes / 20)


class LocalHealth:
    """A score from 0 (healthy) to `MAX_HEALTH_SCORE`. Probe timeouts are multiplied by 1 + score."""

    __slots__ = ("_settings", "score")

    def __init__(self, settings: SwimSettings) -> None:
        self._settings = settings
        self.score = 0

    @property
    def factor(self) -> int:
        return 1 + self.score

    def add(self, change: int) -> None:
        if self._settings.lifeguard:
            self.score = min(MAX_HEALTH_SCORE, max(0, self.score + change))

    def lagged(self, seconds: float) -> bool:
        """Records event loop lag. Returns True if timers should be extended by it."""
        timeout = self._settings.probe_timeout
        if not self._settings.lifeguard or seconds < _MIN_LAG_FRACTION * timeout:
            return False
        self.add(ceil(min(seconds / timeout, MAX_HEALTH_SCORE)))
        return True


class Suspicion:
    """The timer of one suspicion. Each independent confirmation shortens it, logarithmically."""

    __slots__ = ("_maximum", "_minimum", "_required_confirmations", "_start", "accusers")

    def __init__(self, settings: SwimSettings, nodes: int, accuser: int, now: float) -> None:
        self._minimum, self._maximum = settings.suspicion_times(nodes)
        others = nodes - 2  # possible confirmers: all but the suspect and the first accuser
        self._required_confirmations = settings.confirmations if others >= settings.confirmations else 0
        self._start = now
        self.accusers = {accuser} - {NOBODY}

    @property
    def ends(self) -> float:
        confirmed = max(0, len(self.accusers) - 1)
        if confirmed >= self._required_confirmations:
            return self._start + self._minimum
        fraction = log(confirmed + 1) / log(self._required_confirmations + 1)
        return self._start + self._maximum - (self._maximum - self._minimum) * fraction

    def confirm(self, accuser: int) -> bool:
        """Adds an accuser. Returns True if it is new and still shortens the timer, so that it is worth gossiping."""
        if accuser == NOBODY or accuser in self.accusers or len(self.accusers) > self._required_confirmations:
            return False
        self.accusers.add(accuser)
        return True

    def postpone(self, seconds: float) -> None:
        """Extends the timer, because this broker was stalled and may have missed the refutation."""
        self._start += seconds
