"""The check that no client is worse off. It compares what the same clients measured in two runs of one seed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from math import ceil
from typing import Final

P99_FACTOR: Final = 2.0


class WorseOffError(AssertionError):
    """A client has a higher latency or a lower throughput than the baseline allows."""


class ClientRole(StrEnum):
    APPLICATION = "application"
    """Sends at a fixed rate that the cluster can sustain."""
    IMPORT = "import"
    """Sends large batches as fast as the cluster accepts them."""
    FLOOD = "flood"
    """Sends more small batches than the broker's CPU can process."""
    BACKFILL = "backfill"
    """Reads old records as fast as it can fetch and process them."""
    BULK_SEARCH = "bulk search"
    """Keeps more searches open than a user has slots."""


@dataclass(slots=True)
class ClientMeasurement:
    name: str
    role: ClientRole
    latencies: list[float] = field(default_factory=list)
    """Seconds from when the application wanted to send until the response, including the time in the client."""
    volume: int = 0
    """Bytes transferred, or records searched."""
    seconds: float = 0.0
    """Time from the start of the traffic to the client's last response."""

    def record(self, *, wanted_at: float, now: float, volume: int) -> None:
        """Records a response. Both times count from the start of the traffic."""
        self.latencies.append(now - wanted_at)
        self.volume += volume
        self.seconds = now

    @property
    def p99(self) -> float:
        assert self.latencies, f"{self.name} got no response"
        return sorted(self.latencies)[ceil(0.99 * len(self.latencies)) - 1]


def regressions(
    *,
    baseline: Sequence[ClientMeasurement],
    candidate: Sequence[ClientMeasurement],
    margin_seconds: float,
    exempt: Mapping[ClientRole, float],
) -> Iterator[str]:
    """Describes each client whose p99 exceeds twice that of the baseline plus the margin.

    The clients of an `exempt` role may have any latency, but together keep the given share of their throughput.
    """
    for before, after in zip(baseline, candidate, strict=True):
        assert before.name == after.name, "both runs have the same clients"
        if after.role not in exempt and after.p99 > P99_FACTOR * before.p99 + margin_seconds:
            yield f"the p99 of {after.name} rises from {before.p99:.3f} s to {after.p99:.3f} s"

    for role, min_share in exempt.items():
        if any(client.role is role for client in baseline):
            share = _throughput(candidate, role) / _throughput(baseline, role)
            if share < min_share:
                yield f"{role} clients keep {share:.0%} of their throughput, instead of {min_share:.0%}"


def _throughput(clients: Sequence[ClientMeasurement], role: ClientRole) -> float:
    selected = [client for client in clients if client.role is role]
    return sum(client.volume for client in selected) / max(client.seconds for client in selected)
