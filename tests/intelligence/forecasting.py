"""Feeds a forecaster with a daily load pattern."""

from __future__ import annotations

import math
from collections.abc import Callable
from uuid import UUID

from sprawl.intelligence.forecast import messages
from sprawl.intelligence.forecast.forecaster import Forecaster
from sprawl.intelligence.forecast.messages import Begin, Predict, Take, TrafficForecast
from sprawl.intelligence.load.meter import PartitionTraffic, Span
from sprawl.intelligence.load.report import pack
from sprawl_protocol.records import Record, build_batch

TOPIC = UUID(int=7)
BEGIN = 29_000_000 // 1440 * 1440
"""A midnight, in minutes."""
DAY = 1440
Load = Callable[[int, int], float]


def report(node: int, minute: int, loads: dict[int, float], leads: bool = True) -> bytes:
    carried = {(TOPIC, index): PartitionTraffic(int(60 * load), 0, 60, 0, leads) for index, load in loads.items()}
    return pack(node, minute, Span(60, 1.0, carried))


def shape(minute: int, partition: int) -> float:
    """A day's wave, each partition's peak at another hour."""
    return 100_000 * (1.2 + math.sin(2 * math.pi * (minute / DAY + partition / 12)))


def report_load(forecaster: Forecaster, minutes: range, partitions: int, load: Load = shape) -> None:
    """Sends the forecaster one load report for each of the `minutes`."""
    records = [
        Record(0, 0, None, report(1, minute, {index: load(minute, index) for index in range(partitions)}), [])
        for minute in minutes
    ]
    batches = bytes(build_batch(records))
    assert forecaster(messages.pack(Take(minutes.stop * 60_000, batches))) == messages.NOTHING


def predict(forecaster: Forecaster, minute: int) -> TrafficForecast | None:
    return messages.parse_forecast(forecaster(messages.pack(Predict(minute * 60_000))))


def begun(maximum: int = 100) -> Forecaster:
    forecaster = Forecaster()
    assert messages.parse_training_status(forecaster(messages.pack(Begin(maximum)))) == messages.TrainingStatus(
        more=False
    )
    return forecaster
