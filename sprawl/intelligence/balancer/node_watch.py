"""Monitors all brokers between evaluations, to detect overload and to measure the effect of moves.

The cost model can be wrong, so client latency decides: a plan was harmful if latency increased afterward while traffic
did not.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Set
from dataclasses import dataclass
from statistics import median
from typing import Final

from sprawl.base.contract.loads import NodeLoad
from sprawl.base.reporting.fullness import record_latency
from sprawl.base.reporting.node_load import is_disk_bound

SAMPLE_SECONDS: Final = 10.0
"""The interval at which brokers measure their load."""
_OVERLOADED: Final = 0.95
_MIN_LOAD_GAP: Final = 0.1
"""A plan must shift 5% of a broker's capacity, so its target must be at least 10 percentage points below its source."""
_URGENT_SAMPLES: Final = (2, 4)
"""The balancer plans after this many consecutive overloaded samples. One is not enough, because it may be a burst."""
_REPLAN_SAMPLES: Final = 6
_RECOVERY_SAMPLES: Final = 3
_SETTLING_SAMPLES: Final = 2
"""Number of samples that are ignored after a move, while clients discover the new leaders."""
_BASELINE_SAMPLES: Final = 2
"""Minimum number of samples in the latency baseline, against which a plan's effect is measured."""
_SAMPLES_PER_ROUND: Final = 3
_HARMED_ROUNDS: Final = 2
"""Latency must be higher in this many consecutive rounds of samples before a plan counts as harmful, because other
processes on a host can also slow a broker for a while."""
_REPORT_DELAY_SAMPLES: Final = 13
_MIN_FORWARDED_SHARE: Final = 0.1
_TOLERANCE: Final = 1.1
_SEVERE_LATENCY_RATIO: Final = 2.0
"""If latency grows by more than this factor and a broker is overloaded, one round of samples proves a plan harmful."""
_MIN_LOAD_FOR_HARM: Final = 0.7
"""While all brokers are below this load, latency changes are small, and have other causes."""


@dataclass(frozen=True, slots=True)
class ProducerSample:
    """The latency and throughput of all producers, and the load of the busiest broker."""

    latency_ms: float
    records_per_second: float
    bytes_per_second: float
    max_load: float

    @classmethod
    def of(cls, loads: Collection[NodeLoad]) -> ProducerSample | None:
        """Aggregates the brokers' measurements, or returns None if no broker has measured a latency."""
        records = size = milliseconds = 0.0
        for load in loads:
            if load.records_per_second and load.wait_ms is not None and load.produce_p50_ms is not None:
                records += load.records_per_second
                size += load.bytes_per_second or 0.0
                latency_ms = record_latency(load.wait_ms, load.produce_p50_ms, load.pause_ms or 0.0, in_sockets=0.0)
                milliseconds += load.records_per_second * latency_ms
        return cls(milliseconds / records, records, size, _max_load(loads)) if records else None

    @classmethod
    def median_of(cls, samples: Collection[ProducerSample]) -> ProducerSample:
        return cls(
            median(sample.latency_ms for sample in samples),
            median(sample.records_per_second for sample in samples),
            median(sample.bytes_per_second for sample in samples),
            median(sample.max_load for sample in samples),
        )


@dataclass(frozen=True, slots=True)
class PlanEffect:
    plan: str
    before: ProducerSample
    after: ProducerSample

    @property
    def has_more_traffic(self) -> bool:
        return (
            self.after.records_per_second > _TOLERANCE * self.before.records_per_second
            or self.after.bytes_per_second > _TOLERANCE * self.before.bytes_per_second
        )

    @property
    def has_harmed(self) -> bool:
        is_slower = self.after.latency_ms > _TOLERANCE * self.before.latency_ms
        return is_slower and self.after.max_load >= _MIN_LOAD_FOR_HARM and not self.has_more_traffic

    @property
    def needs_confirmation(self) -> bool:
        is_much_slower = self.after.latency_ms > _SEVERE_LATENCY_RATIO * self.before.latency_ms
        is_severe = is_much_slower and self.after.max_load >= _OVERLOADED
        return self.has_harmed and not is_severe

    @property
    def text(self) -> str:
        before, after = self.before.latency_ms, self.after.latency_ms
        change = f"estimated latency was {before:.0f} ms before the plan and {after:.0f} ms after"
        if self.has_harmed:
            return f"{change}, although traffic did not grow"
        return f"{change}{', with more traffic' if self.has_more_traffic else ''}"


@dataclass(slots=True)
class _PlanCheck:
    plan: str
    before: ProducerSample
    samples: int = 0
    """Samples since the moves were complete."""


class NodeWatch:
    def __init__(self) -> None:
        self._samples: deque[ProducerSample] = deque(maxlen=_SAMPLES_PER_ROUND)
        self._overloaded_samples = 0
        """Consecutive samples with an overloaded broker."""
        self._relievable_samples = 0
        """Consecutive samples with an overload that a move could relieve."""
        self._since_overload: int | None = None
        """Samples since the last overload. None if there was none, or if a plan has addressed it."""
        self._samples_until_baseline = 0
        """Samples left until there is a new latency baseline, after a revert or a preferred leader election."""
        self._samples_until_report = 0
        """Samples until brokers have reported a whole minute after the last moves."""
        self._check: _PlanCheck | None = None
        self._active: Set[int] = frozenset()

    @property
    def needs_recent_load(self) -> bool:
        """True if an overload or recent moves may have made the per-minute load reports stale."""
        return self._overloaded_samples > 0 or self._samples_until_report > 0 or self.has_recovered

    @property
    def is_urgent(self) -> bool:
        """True if the balancer should plan now: shortly after a relievable overload begins, and then once a minute."""
        samples = self._relievable_samples
        return samples in _URGENT_SAMPLES or (samples > 0 and samples % _REPLAN_SAMPLES == 0)

    @property
    def has_recovered(self) -> bool:
        """True for one sample, shortly after an overload has ended without any move.

        It triggers a new evaluation, because the last plan and scaling advice still assume the overload.
        """
        return self._since_overload == _RECOVERY_SAMPLES

    @property
    def is_surging(self) -> bool:
        """True in the first sample of a relievable overload, when load reports still average in the earlier traffic."""
        return self._relievable_samples == 1

    @property
    def is_settling(self) -> bool:
        """True after a revert or a preferred leader election, until there is a latency baseline to check a new plan."""
        return self._samples_until_baseline > 0

    @property
    def checked_plan(self) -> str | None:
        """The plan whose effect is being measured."""
        return None if self._check is None else self._check.plan

    def moved(self, plan: str, *, is_for_load: bool) -> None:
        """Records an executed plan. If it was meant to relieve load, and latency is known, its effect is measured."""
        before = list(self._samples)[-max(self._overloaded_samples, _BASELINE_SAMPLES) :]
        self._check = _PlanCheck(plan, ProducerSample.median_of(before)) if before and is_for_load else None
        self._samples_until_report = _REPORT_DELAY_SAMPLES if before else 0

    def record_restored_placement(self) -> None:
        """Records a revert or a preferred leader election, and discards the samples of the placement before it."""
        if self._samples or self.is_settling:
            self._samples_until_baseline = _SETTLING_SAMPLES + _BASELINE_SAMPLES
            self._samples_until_report = _REPORT_DELAY_SAMPLES
        self._samples.clear()
        self._check = None
        self._relievable_samples = 0

    def observe_nodes(self, active: Set[int]) -> None:
        """Abandons the check of a plan if a broker has failed, because the latency then says nothing about the plan."""
        if self._active - active:
            self._check = None
        self._active = active

    def sample(self, loads: Collection[NodeLoad], *, is_settled: bool = True) -> PlanEffect | None:
        """Records the brokers' measurements, and returns the last plan's effect on latency once it has been measured.

        `is_settled` is False while replicas are being copied or out of sync, or a broker has not responded.
        """
        self._overloaded_samples = self._overloaded_samples + 1 if _max_load(loads) >= _OVERLOADED else 0
        self._relievable_samples = self._relievable_samples + 1 if _is_relievable(loads) else 0
        if self._check is not None:
            self._since_overload = None
        elif self._overloaded_samples:
            self._since_overload = 0
        elif self._since_overload is not None:
            self._since_overload += 1
        self._samples_until_report = max(0, self._samples_until_report - 1)
        sample = ProducerSample.of(loads) if self._samples_until_baseline <= _BASELINE_SAMPLES else None
        self._samples_until_baseline = max(0, self._samples_until_baseline - 1)
        if sample is None:
            self._samples.clear()
        else:
            self._samples.append(sample)
        check = self._check
        if check is None:
            return None
        check.samples = check.samples + 1 if is_settled else 0
        rounds, remainder = divmod(check.samples - _SETTLING_SAMPLES, _SAMPLES_PER_ROUND)
        if rounds < 1 or remainder:
            return None
        effect = (
            PlanEffect(check.plan, check.before, ProducerSample.median_of(self._samples)) if self._samples else None
        )
        if effect is not None and effect.needs_confirmation and rounds < _HARMED_ROUNDS:
            return None
        self._check = None
        return effect


def awaits_relief(load: NodeLoad) -> bool:
    """Returns True if a broker still forwards so many batches that its load does not show the effect of its moves."""
    forwarded = 0.0 if load.forwarded is None else load.forwarded.batches_per_second
    return forwarded > _MIN_FORWARDED_SHARE * (forwarded + (load.batches_per_second or 0.0))


def _is_relievable(loads: Collection[NodeLoad]) -> bool:
    """Returns True if a broker is overloaded by something other than its disk, and another may have spare capacity."""
    overloaded = [load for load in loads if load.full is not None and load.full >= _OVERLOADED]
    target_limit = min(_OVERLOADED, _max_load(loads) - _MIN_LOAD_GAP)
    has_target = any(load.full is None or load.full < target_limit for load in loads)
    return has_target and not all(map(is_disk_bound, overloaded))


def _max_load(loads: Collection[NodeLoad]) -> float:
    return max((load.full for load in loads if load.full is not None), default=0.0)
