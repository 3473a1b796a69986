"""Measures how long one broker's probes of its peers have recently stalled. The classes take times, and do no I/O.

A stall lasts from the start of the first slow or failed probe until the next response. It counts only if the event
loops of both brokers ran throughout, so that a pause, overload or restart is never taken for a network fault.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from sprawl.cluster.gossip.digest import LinkFault, LinkReport

STALL_SECONDS: Final = 0.5
"""The probe latency above which a link has stalled. It exceeds the round trip between continents."""
WINDOW_SECONDS: Final = 60.0
UNSTABLE_SECONDS: Final = 2.0
"""The total of the stalls within the window that makes a link unstable. The longest one is left out, because a single
outage does not predict another."""
_ITERATIONS_PER_PROBE: Final = 8
"""The number of event loop iterations that a probe can take, including a new connection."""
_FOLLOW_UP_SECONDS: Final = 30.0
"""The time after a stall for which a link is probed continuously."""
_NEGLIGIBLE_PAUSE_SECONDS: Final = 0.01


class LoopPauses:
    """The times at which a broker's event loop was late. It counts as paused until its first timer is set."""

    def __init__(self) -> None:
        self._due_at = -math.inf
        self._pauses: deque[tuple[float, float]] = deque()
        """The end and duration of each pause that no later one exceeds."""

    def expect_timer(self, now: float, delay: float) -> None:
        """Records how late the previous timer has fired, and when the next one is due."""
        if (seconds := now - self._due_at) > _NEGLIGIBLE_PAUSE_SECONDS:
            while self._pauses and self._pauses[-1][1] <= seconds:
                self._pauses.pop()
            self._pauses.append((now, seconds))
        self._due_at = now + delay

    def longest(self, seconds: float, now: float) -> float:
        """Returns the longest pause of the last `seconds`, including one whose timer has not fired yet."""
        ended = next((pause for end, pause in self._pauses if end >= now - seconds), 0.0)
        return min(max(ended, now - self._due_at), seconds)


@dataclass(slots=True)
class _LinkHistory:
    since: float
    stalled_at: float | None = None
    """The start of the stall in progress."""
    fault: LinkFault = LinkFault.NONE
    """The outcome of the latest probe."""
    stalls: deque[tuple[float, float]] = field(default_factory=deque)
    """The end and duration of each stall within the window."""


class LinkStalls:
    def __init__(self) -> None:
        self._links: dict[int, _LinkHistory] = {}

    def stalled_at(self, peer: int) -> float | None:
        """Returns the start of the stall in progress, if any."""
        link = self._links.get(peer)
        return None if link is None else link.stalled_at

    def probe_failed(self, peer: int, started_at: float) -> None:
        link = self._links.setdefault(peer, _LinkHistory(started_at))
        link.fault = LinkFault.DOWN
        if link.stalled_at is None:
            link.stalled_at = started_at

    def connection_failed(self, peer: int, started_at: float) -> None:
        """Records that a new connection failed, although an established one works."""
        self._links.setdefault(peer, _LinkHistory(started_at)).fault = LinkFault.NO_NEW_CONNECTIONS

    def probe_answered(self, peer: int, started_at: float, now: float, longest_pause: float) -> None:
        """Ends a stall. `longest_pause` is that of either broker's event loop since the stall began."""
        link = self._links.setdefault(peer, _LinkHistory(started_at))
        seconds = now - (started_at if link.stalled_at is None else link.stalled_at)
        if seconds > STALL_SECONDS + _ITERATIONS_PER_PROBE * longest_pause:
            link.stalls.append((now, seconds))
        link.stalled_at = None
        link.fault &= ~LinkFault.DOWN

    def connection_opened(self, peer: int) -> None:
        if peer in self._links:
            self._links[peer].fault &= ~LinkFault.NO_NEW_CONNECTIONS

    def peer_offline(self, peer: int) -> None:
        """Stops reporting a peer as down. Its stall continues, and counts if the peer turns out to have run."""
        if peer in self._links:
            self._links[peer].fault = LinkFault.NONE

    def needs_probes(self, peer: int, now: float) -> bool:
        link = self._links.get(peer)
        if link is None:
            return False
        return bool(link.fault) or (bool(link.stalls) and now - link.stalls[-1][0] < _FOLLOW_UP_SECONDS)

    def reports(self, hosts: Mapping[int, str], now: float) -> list[LinkReport]:
        """Returns the links with trouble, worst first. Every host is listed once before any is listed again."""
        for link in self._links.values():
            while link.stalls and now - link.stalls[0][0] > WINDOW_SECONDS:
                link.stalls.popleft()
        self._links = {
            peer: link
            for peer, link in self._links.items()
            if peer in hosts and (link.fault or link.stalls or link.stalled_at is not None)
        }

        reports = [_report(peer, link, now) for peer, link in self._links.items() if link.fault or link.stalls]
        reports.sort(key=lambda report: (not report.fault, -report.stalled_seconds, report.peer))
        worst_by_host = {hosts[report.peer]: report for report in reversed(reports)}
        return sorted(reports, key=lambda report: worst_by_host[hosts[report.peer]] is not report)


def _report(peer: int, link: _LinkHistory, now: float) -> LinkReport:
    durations = [seconds for _, seconds in link.stalls]
    is_unstable = sum(durations) - max(durations, default=0.0) >= UNSTABLE_SECONDS
    fault = link.fault | (LinkFault.UNSTABLE if is_unstable else LinkFault.NONE)
    calm_seconds = now - link.stalls[-1][0] if link.stalls else 0.0
    if LinkFault.DOWN in fault and link.stalled_at is not None:
        durations.append(now - link.stalled_at)
        calm_seconds = 0.0
    return LinkReport(peer, fault, min(sum(durations), WINDOW_SECONDS), now - link.since, calm_seconds)
