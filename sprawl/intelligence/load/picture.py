"""The active controller's view of cluster load, now and over the last 24 hours.

It takes record batches of reports, from the load topic or from a single broker's files. It samples only 10% of older
reports, which is enough for the daily pattern and the cost model.

NumPy takes 16 MB and 0.25 s to import, so it is imported when the first report arrives.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

from sprawl.intelligence.load.report import HOUR, MINUTE_MS, LoadReport, parse
from sprawl_protocol.batches import BatchHeader, headers
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import records_of

if TYPE_CHECKING:
    from sprawl.cluster.metadata.image import MetadataImage
    from sprawl.intelligence.balancer.projection import Outlook
    from sprawl.intelligence.load.present import CurrentLoad


STEP_MINUTES: Final = 10
HISTORY_MINUTES: Final = 25 * 60

UsageHistory = Mapping[str, Sequence[tuple[float, float]]]
"""Samples of (age in seconds, usage) by resource. Usage has no fixed unit, so only its ratios are meaningful."""
log = logging.getLogger(__name__)
HISTORY_MS: Final = HISTORY_MINUTES * MINUTE_MS
"""Age up to which reports are read."""
_PRESENT_MINUTES: Final = HOUR + 10
"""Reports up to this age contribute to the current load. Older ones serve only the usage history and the cost model."""
_MAX_CLOCK_SKEW_MINUTES: Final = 2
"""Tolerance for reports from a broker whose clock is ahead."""


class ClusterUsage:
    """The load of the whole cluster since this time yesterday, in steps of ten minutes.

    Reports may arrive in any order. The load is derived from stored reports, so a new controller knows the last day
    too. Steps without reports are left out.
    """

    def __init__(self) -> None:
        self._steps: dict[int, dict[int, tuple[float, float]]] = {}
        """Bytes per second and utilization, by step and broker."""

    def take(self, report: LoadReport) -> None:
        """Adds a report.

        It may run in a thread during `past`, because it replaces the dictionaries instead of changing them.
        """
        step = report.minute // STEP_MINUTES
        steps = self._steps if step in self._steps else self._retained_steps(report.minute)
        usage = float(report.load[:2].sum()), report.cpu
        self._steps = {**steps, step: {**steps.get(step, {}), report.node: usage}}

    def _retained_steps(self, minute: float) -> dict[int, dict[int, tuple[float, float]]]:
        oldest = (minute - HISTORY_MINUTES) // STEP_MINUTES
        return {step: nodes for step, nodes in self._steps.items() if step >= oldest}

    def past(self, now_ms: int) -> UsageHistory:
        now = now_ms / MINUTE_MS
        history: dict[str, list[tuple[float, float]]] = {"network": [], "cpu": []}
        for step, nodes in sorted(self._retained_steps(now).items()):
            ago = 60 * (now - (step + 0.5) * STEP_MINUTES)
            for resource, used in zip(history.values(), map(sum, zip(*nodes.values(), strict=True)), strict=True):
                if not math.isnan(used):
                    resource.append((ago, used))
        return history


class ClusterLoad:
    def __init__(self) -> None:
        self._present: CurrentLoad | None = None
        self.usage = ClusterUsage()

    def prepare(self) -> CurrentLoad:
        """Returns the current load's tracker. The first call creates it, which imports NumPy."""
        if self._present is None:
            from sprawl.intelligence.load.present import CurrentLoad

            self._present = CurrentLoad()
        return self._present

    def take(self, data: bytes | bytearray, now_ms: int) -> int:
        """Adds the load reports in these record batches, and returns the next offset to read."""
        end = 0
        for position, header in headers(data):
            end = header.next_offset
            if header.is_control or not _is_sampled(header, now_ms):
                continue
            try:
                for record in records_of(data, position):
                    self._observe(parse(bytes(record.value or b"")), now_ms // MINUTE_MS)
            except (ProtocolError, ValueError) as problem:
                log.debug("load report at offset %d skipped: %s", header.base_offset, problem)
        return end

    def outlook(self, now_ms: int, image: MetadataImage, recent: Sequence[LoadReport] = ()) -> Outlook | None:
        """Returns the current load of all partitions, or None if none is known yet.

        The `recent` reports cover the last few seconds, and take precedence over their brokers' per-minute reports.
        """
        if self._present is None:
            return None
        return (self._present.with_recent(recent, now_ms) if recent else self._present).outlook(now_ms, image)

    def _observe(self, report: LoadReport, now: int) -> None:
        if report.minute <= now + _MAX_CLOCK_SKEW_MINUTES:
            self.usage.take(report)
            if report.minute >= now - _PRESENT_MINUTES:
                self.prepare().take(report)
            else:
                self.prepare().take_past(report)


def _is_sampled(header: BatchHeader, now_ms: int) -> bool:
    minutes = (now_ms - header.max_timestamp) // MINUTE_MS
    if minutes <= _PRESENT_MINUTES:
        return True
    is_single_report = header.record_count == 1
    return minutes <= HISTORY_MINUTES and not (is_single_report and header.max_timestamp // MINUTE_MS % STEP_MINUTES)
