"""Formats the values of a hotspot for people. The broker, the commands and the TUI share these texts."""

from __future__ import annotations

from typing import Final

from sprawl.base.contract.hotspots import Hotspot, HotspotReason, HotspotSource, LoadMeasure
from sprawl.base.contract.units import byte_rate_text

SOURCES: Final = {
    HotspotSource.SHIPPED: "LightGBM (shipped model)",
    HotspotSource.TRAINED: "LightGBM (trained on this cluster)",
    HotspotSource.BLEND: "LightGBM with a regression (trained on this cluster)",
    HotspotSource.REGRESSION: "a regression (trained on this cluster)",
    HotspotSource.BASELINE: "a simple baseline",
}
REASONS: Final = {
    HotspotReason.HOURLY: "as in each of the last three hours",
    HotspotReason.YESTERDAY: "like yesterday at this time",
    HotspotReason.LAST_WEEK: "like last week at this time",
    HotspotReason.RISING: "its traffic is rising",
    HotspotReason.UNSTEADY: "its traffic has varied this much before",
}


def is_hot_now(hotspot: Hotspot) -> bool:
    return hotspot.rise.chance is None or hotspot.topic_share is not None or hotspot.fills_leader


def has_subsided(hotspot: Hotspot) -> bool:
    """Returns True if the latest five-minute step was hot, but the last minute had less than half of its traffic."""
    rise = hotspot.rise
    is_hot_by_step = rise.chance is None and hotspot.topic_share is None and not hotspot.fills_leader
    return is_hot_by_step and hotspot.traffic is not None and hotspot.traffic < rise.peak / 2


def clock_text(time_ms: int) -> str:
    hour, minute = divmod(time_ms // 60_000 % 1440, 60)
    return f"{hour:02}:{minute:02} UTC"


def rate_text(per_second: float, measure: LoadMeasure) -> str:
    if measure is LoadMeasure.BATCHES:
        return f"{per_second:,.0f} batches/s"
    return byte_rate_text(per_second)


def forecast_source_text(source: str | None) -> str:
    """Describes the field `foreseen_by`."""
    sources = {"model": "LightGBM model", "baseline": "simple baseline", "now": "current load (too little history)"}
    return "none yet" if source is None else sources.get(source, source)
