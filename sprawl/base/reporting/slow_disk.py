"""Describes a slow disk in comparison with the other brokers' disks, for events and alerts."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

_MAX_NAMED: Final = 4


@dataclass(frozen=True, slots=True)
class SlowDisk:
    node: int
    sync_ms: float | None
    """None while the node reports no time."""
    others_ms: Mapping[int, float]
    stepped_aside_ms: int | None = None
    """Sync time at which the node stepped aside; None if it has not."""

    def times_text(self) -> str:
        own = "an unknown time" if self.sync_ms is None else sync_time_text(self.sync_ms)
        text = f"fsyncs on the disk of broker {self.node} take {own}"
        if len(self.others_ms) > _MAX_NAMED:
            low, high = min(self.others_ms.values()), max(self.others_ms.values())
            return f"{text} ({sync_time_text(low)} to {sync_time_text(high)} on {len(self.others_ms)} other brokers)"
        others = ", ".join(f"{sync_time_text(ms)} on broker {node}" for node, ms in self.others_ms.items())
        return f"{text} ({others})" if others else text


def sync_time_text(ms: float) -> str:
    if ms >= 10_000:
        return f"{ms / 1000:.0f} s"
    return f"{ms:.0f} ms" if ms >= 10 else f"{ms:.1f} ms"
