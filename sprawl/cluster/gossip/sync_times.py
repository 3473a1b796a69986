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

from sprawl.base.runtime.pauses import pause_after
from sprawl.cluster.gossip.digest import Digest

FACTOR: Final = 8
"""A slow disk takes at least so many times as long as the others."""
CONFIRM_SECONDS: Final = 4.0
"""Longer than an idle node needs to notice and report that its own disk is slow."""
FIRST_PROBATION: Final = 30.0
LONGEST_PROBATION: Final = 300.0
HANG_SECONDS: Final = 5.0
"""Age from which a single sync makes a disk slow, even if other syncs end."""
_FORGIVEN_SECONDS: Final = 3600.0
_URGENT_SECONDS: Final = CONFIRM_SECONDS + 3.0
_SAMPLES: Final = 3
_DOUBTFUL_SECONDS: Final = 0.05
"""Time from which a sample counts only if the event loop was on time."""


class SyncGauge:
    """Derives the current fsync latency from a `SyncMeter`'s counters, ignoring a single outlier interval."""

    def __init__(self) -> None:
        self._ended = 0
        self._seconds = 0.0
        self._samples: deque[float | None] = deque(maxlen=_SAMPLES)
        self.is_idle = True
        """True if the last interval had at most one sync, which may have been the probe."""

    def sample(self, ended: int, seconds: float, longest_open: float | None, loop_lag: float) -> None:
        """Ends an interval. `loop_lag` is how late this call is."""
        count, total = ended - self._ended, seconds - self._seconds
        self._ended, self._seconds = ended, seconds
        self.is_idle = count <= 1
        # The sync of one large file takes long on a good disk, too. Other syncs end meanwhile.
        if longest_open is not None and (not count or longest_open >= HANG_SECONDS):
            took = longest_open
        elif count:
            took = total / count
        else:
            return
        # An overloaded or paused process notices the end of a sync late. The disk may be slow then, or fast.
        self._samples.append(None if _DOUBTFUL_SECONDS <= took <= 2 * loop_lag else took)

    @property
    def sync_ms(self) -> float | None:
        """The latency, or None before the first fsync and while event loop lag makes it unreliable."""
        known = [sample for sample in self._samples if sample is not None]
        return 1000 * median_low(known) if known else None


@dataclass(frozen=True, slots=True)
class _SyncReport:
    sync_ms: float
    made_ms: int | None
    """The sender's wall clock. It only tells one report from the next."""
    heard_at: float


class DiskComparison:
    """Compares disks. Every broker runs one, so that a new controller identifies slow disks immediately."""

    def __init__(self) -> None:
        self.slow: frozenset[int] = frozenset()
        """Nodes that are to step aside, or to stay aside."""
        self._machines: Mapping[int, str] = {}
        self._reports: dict[int, _SyncReport] = {}
        self._aside: frozenset[int] = frozenset()
        self._suspected_since: dict[int, float] = {}
        self._healthy_since: dict[int, float] = {}
        self._returns: dict[int, tuple[int, float]] = {}
        """Number of recent returns of a node, and the time of the last one."""

    def compare(
        self, digests: Mapping[int, Digest], machines: Mapping[int, str], aside: Set[int], limit_ms: float, now: float
    ) -> None:
        """Updates `slow`. `machines` has the live brokers, and `aside` those that have given up their leaderships.

        An fsync below `limit_ms` is never slow.
        """
        self._machines = machines
        self._observe_reports(digests, now)
        self._observe_returns(frozenset(aside), now)
        self._suspected_since = {
            node: self._suspected_since.get(node, now)
            for node in self._reports
            if node not in aside and self._is_far_slower(node, self._reports, limit_ms, FACTOR)
        }
        self._healthy_since = {
            node: self._healthy_since.get(node, now)
            for node in self._reports
            if node in aside and not self._is_far_slower(node, self._reports, limit_ms / 2, FACTOR / 2)
        }
        confirmed = {
            node
            for node, since in self._suspected_since.items()
            if self._is_far_slower(node, self._heard_since(since + CONFIRM_SECONDS), limit_ms, FACTOR)
        }
        recovered = {
            node
            for node, since in self._healthy_since.items()
            if self._reports[node].heard_at >= since + self._probation(node)
        }
        self.slow = frozenset(confirmed | (self._aside - recovered))

    def awaits_reports(self, now: float) -> bool:
        """Returns True while a new suspicion needs further reports from all brokers."""
        return any(now - since <= _URGENT_SECONDS for since in self._suspected_since.values())

    @property
    def sync_times(self) -> dict[int, float]:
        """The latest fsync latency of each live broker, in milliseconds."""
        return {node: report.sync_ms for node, report in sorted(self._reports.items())}

    def _observe_reports(self, digests: Mapping[int, Digest], now: float) -> None:
        earlier, self._reports = self._reports, {}
        for node, digest in digests.items():
            if node in self._machines and digest.sync_ms is not None:
                known = earlier.get(node)
                is_new = known is None or known.made_ms != digest.wall_ms
                self._reports[node] = _SyncReport(digest.sync_ms, digest.wall_ms, now) if is_new else earlier[node]

    def _observe_returns(self, aside: frozenset[int], now: float) -> None:
        for node in self._aside - aside:
            self._returns[node] = self._returns.get(node, (0, now))[0] + 1, now
        self._aside = aside
        self._returns = {
            node: (count, last)
            for node, (count, last) in self._returns.items()
            if node in aside or now - last < _FORGIVEN_SECONDS
        }

    def _probation(self, node: int) -> float:
        relapses, _ = self._returns.get(node, (0, 0.0))
        return pause_after(relapses, FIRST_PROBATION, LONGEST_PROBATION)

    def _heard_since(self, since: float) -> dict[int, _SyncReport]:
        return {node: report for node, report in self._reports.items() if report.heard_at >= since}

    def _is_far_slower(self, node: int, reports: Mapping[int, _SyncReport], limit_ms: float, factor: float) -> bool:
        own = reports.get(node)
        if own is None or own.sync_ms < limit_ms:
            return False
        others = {other: machine for other, machine in self._machines.items() if machine != self._machines[node]}
        others = others or {other: str(other) for other in self._machines if other != node}
        nodes = Counter(others.values())
        faster = Counter(
            machine
            for other, machine in others.items()
            if other in reports and factor * reports[other].sync_ms <= own.sync_ms
        )
        faster_machines = sum(2 * count > nodes[machine] for machine, count in faster.items())
        return 2 * faster_machines > len(nodes)
