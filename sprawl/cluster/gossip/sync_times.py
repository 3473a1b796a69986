"""Detects disks that are much slower than their peers, from the fsync latencies that all brokers gossip.

The classes take measurements and `now` in monotonic seconds, and do no I/O. `node/wiring/disks_feature.py` acts on
their results.

    healthy -- much slower --> suspected -- later reports agree --> slow -- healthy throughout probation --> healthy
       ^                           |
       +----- not much slower -----+

- A broker is compared with the other hosts, each of which counts once because its brokers may share a disk. In a
  single-host cluster, it is compared with the other brokers.
- More than half of the others must be much faster. A broker without a report does not count as faster.
- Only reports that arrive a few seconds after the suspicion confirm it, by when a shared slowdown is visible on all
  disks.
- A disk is healthy again only well below the thresholds that made it slow. Each relapse doubles its probation.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Mapping, Set
from dataclasses import dataclass
from statistics import median_low
from typing import Final

from sprawl.cluster.gossip.digest import Digest
from sprawl.cluster.gossip.probation import Probation

FACTOR: Final = 8
"""The minimum ratio of a slow disk's fsync latency to that of the others."""
CONFIRM_SECONDS: Final = 4.0
"""The delay before a suspicion can be confirmed.

It is longer than an idle broker needs to detect and report that its own disk is slow.
"""
HANG_SECONDS: Final = 5.0
"""A single fsync that takes this long marks the disk as slow, even if others complete."""
_URGENT_SECONDS: Final = CONFIRM_SECONDS + 3.0
_SAMPLES: Final = 3
_LAG_CHECK_SECONDS: Final = 0.05
"""A latency of at least this value counts only if event loop lag cannot explain it."""


class SyncGauge:
    """Derives the current fsync latency from a `SyncMeter`'s counters, ignoring a single outlier interval."""

    def __init__(self) -> None:
        self._completed_syncs = 0
        self._total_seconds = 0.0
        self._samples: deque[float | None] = deque(maxlen=_SAMPLES)
        self.is_idle = True
        """True if the last interval had at most one fsync, which may have been the periodic latency probe."""

    def sample(self, ended: int, seconds: float, oldest_in_flight: float | None, loop_lag: float) -> None:
        """Ends an interval. `loop_lag` is how late this call is."""
        count = ended - self._completed_syncs
        total = seconds - self._total_seconds
        self._completed_syncs = ended
        self._total_seconds = seconds
        self.is_idle = count <= 1

        # The fsync of one large file is slow even on a healthy disk, but others complete in the meantime.
        if oldest_in_flight is not None and (not count or oldest_in_flight >= HANG_SECONDS):
            latency = oldest_in_flight
        elif count:
            latency = total / count
        else:
            return

        # An overloaded or paused process sees the completion late, so the disk's real latency is unknown.
        self._samples.append(None if _LAG_CHECK_SECONDS <= latency <= 2 * loop_lag else latency)

    @property
    def sync_ms(self) -> float | None:
        """The latency, or None before the first fsync and while event loop lag makes it unreliable."""
        samples = [sample for sample in self._samples if sample is not None]
        return 1000 * median_low(samples) if samples else None


@dataclass(frozen=True, slots=True)
class _SyncReport:
    sync_ms: float
    created_ms: int | None
    """The sender's wall clock, which is used only to distinguish reports."""
    received_at: float


class DiskComparison:
    """Compares disks. Every broker runs one, so that a new controller identifies slow disks immediately."""

    def __init__(self) -> None:
        self.slow: frozenset[int] = frozenset()
        """The brokers that should give up their leaderships, or remain without them."""
        self._hosts: Mapping[int, str] = {}
        self._reports: dict[int, _SyncReport] = {}
        self._probation = Probation()
        self._suspected_since: dict[int, float] = {}
        self._healthy_since: dict[int, float] = {}

    def compare(
        self, digests: Mapping[int, Digest], hosts: Mapping[int, str], demoted: Set[int], limit_ms: float, now: float
    ) -> None:
        """Updates `slow`. `hosts` has the live brokers, and `demoted` those that have given up their leaderships.

        An fsync below `limit_ms` is never slow.
        """
        self._hosts = hosts
        self._observe_reports(digests, now)
        self._probation.observe(demoted, now)

        self._suspected_since = {
            node: self._suspected_since.get(node, now)
            for node in self._reports
            if node not in demoted and self._is_far_slower(node, self._reports, limit_ms, FACTOR)
        }
        self._healthy_since = {
            node: self._healthy_since.get(node, now)
            for node in self._reports
            if node in demoted and not self._is_far_slower(node, self._reports, limit_ms / 2, FACTOR / 2)
        }

        confirmed = {
            node
            for node, since in self._suspected_since.items()
            if self._is_far_slower(node, self._reports_since(since + CONFIRM_SECONDS), limit_ms, FACTOR)
        }
        recovered = {
            node
            for node, since in self._healthy_since.items()
            if self._reports[node].received_at >= since + self._probation.seconds(node)
        }
        self.slow = frozenset(confirmed | (demoted - recovered))

    def awaits_reports(self, now: float) -> bool:
        """Returns True while a new suspicion needs further reports from all brokers."""
        return any(now - since <= _URGENT_SECONDS for since in self._suspected_since.values())

    @property
    def sync_times(self) -> dict[int, float]:
        """The latest fsync latency of each live broker, in milliseconds."""
        return {node: report.sync_ms for node, report in sorted(self._reports.items())}

    def _observe_reports(self, digests: Mapping[int, Digest], now: float) -> None:
        previous_reports = self._reports
        self._reports = {}
        for node, digest in digests.items():
            if node in self._hosts and digest.sync_ms is not None:
                previous = previous_reports.get(node)
                is_new = previous is None or previous.created_ms != digest.wall_ms
                self._reports[node] = (
                    _SyncReport(digest.sync_ms, digest.wall_ms, now) if is_new else previous_reports[node]
                )

    def _reports_since(self, since: float) -> dict[int, _SyncReport]:
        return {node: report for node, report in self._reports.items() if report.received_at >= since}

    def _is_far_slower(self, node: int, reports: Mapping[int, _SyncReport], limit_ms: float, factor: float) -> bool:
        report = reports.get(node)
        if report is None or report.sync_ms < limit_ms:
            return False

        others = {other: host for other, host in self._hosts.items() if host != self._hosts[node]}
        others = others or {other: str(other) for other in self._hosts if other != node}
        brokers_per_host = Counter(others.values())

        faster = Counter(
            host
            for other, host in others.items()
            if other in reports and factor * reports[other].sync_ms <= report.sync_ms
        )
        faster_hosts = sum(2 * count > brokers_per_host[host] for host, count in faster.items())
        return 2 * faster_hosts > len(brokers_per_host)
