"""The messages between a broker and its forecaster process: a line of JSON, followed by bytes.

The broker first sends `Begin`, with the previous run's model if there is one. It then sends `Take` with record batches
from the load topic, `Predict` at the end of each step, and `Learn` until training is complete. Every message has a
response. Arrays use NumPy's format, without pickle.
"""

from __future__ import annotations

import io
import json
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Final
from uuid import UUID

import msgspec
import numpy as np

from sprawl.base.contract.hotspots import HotspotRecord, LoadCourse, LoadRise
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.intelligence.forecast.grid import Array


@dataclass(frozen=True, slots=True)
class Begin:
    maximum: int
    """Limit of partitions."""
    trees: str = ""


@dataclass(frozen=True, slots=True)
class Take:
    now_ms: int
    batches: bytes


@dataclass(frozen=True, slots=True)
class Predict:
    now_ms: int


@dataclass(frozen=True, slots=True)
class Learn:
    """Starts or continues training."""


ForecasterRequest = Begin | Take | Predict | Learn


@dataclass(frozen=True, slots=True)
class TrainingStatus:
    more: bool
    trees: str = ""
    """Set once learning is complete."""
    problem: str = ""
    """Reason why learning is impossible."""


@dataclass(frozen=True, slots=True)
class TrackedPartition:
    key: TopicIdPartition
    course: LoadCourse
    rise: LoadRise | None


@dataclass(frozen=True, slots=True)
class HotspotFindings:
    hotspots: list[TrackedPartition]
    courses: list[TrackedPartition]
    """Hot and busy partitions by bytes, the busiest first, and then by batches."""
    record: HotspotRecord
    ended: list[tuple[TopicIdPartition, int, int]]
    """Warnings without a hotspot: the partition, the expected time, and the time of the warning's end."""


@dataclass(frozen=True, slots=True)
class TrafficForecast:
    at_ms: int
    """End of the last step that the forecast uses."""
    partitions: tuple[TopicIdPartition, ...]
    median: Array
    """[main horizon, partition]: bytes per second."""
    upper: Array
    by: str
    """Source of most of the expected load: `model`, shipped or learned here, or `baseline`."""
    errors: dict[str, float] = field(default_factory=dict)
    """Recent errors of the `followed` forecasts, the `model` and the best `baseline`, as parts of the actual load."""
    batches: TrafficForecast | None = None
    """The forecast of produced batches plus reads, per second."""
    findings: HotspotFindings | None = None
    """Hotspots by bytes and by batches. None in `batches`."""
    growth: dict[int, float] = field(default_factory=dict)
    """Growth per step of the partitions that grow steadily, by their place in `partitions`."""
    all_steps: Array | None = None
    """[horizon, partition]: the medians of the whole half hour."""

    def with_all_steps(self) -> TrafficForecast:
        """Returns the medians of all horizons in place of the main ones, without bounds."""
        if self.all_steps is None or self.batches is None or self.batches.all_steps is None:
            return self
        batches = replace(self.batches, median=self.batches.all_steps, upper=self.batches.all_steps)
        return replace(self, median=self.all_steps, upper=self.all_steps, batches=batches)


def pack(message: ForecasterRequest | TrainingStatus) -> bytes:
    """Encodes a message. Trees and batches follow the JSON line as bytes."""
    fields = asdict(message)
    body: bytes = fields.pop("batches", b"") or fields.pop("trees", "").encode()
    return _line({"kind": type(message).__name__, **fields}) + body


def parse_request(data: bytes) -> ForecasterRequest:
    """Parses a request to the forecaster. Raises `ValueError`."""
    fields, body = _split(data)
    match fields["kind"]:
        case "Begin":
            return Begin(fields["maximum"], body.decode())
        case "Take":
            return Take(fields["now_ms"], body)
        case "Predict":
            return Predict(fields["now_ms"])
        case "Learn":
            return Learn()
    raise ValueError(f"{fields['kind']!r} is not a valid forecaster request")


def parse_training_status(data: bytes) -> TrainingStatus:
    fields, body = _split(data)
    return TrainingStatus(fields["more"], body.decode(), fields["problem"])


def pack_forecast(forecast: TrafficForecast) -> bytes:
    """Encodes a forecast: first the message for bytes, then the one for batches."""
    arrays = io.BytesIO()
    np.savez(
        arrays,
        topics=np.frombuffer(b"".join(topic.bytes for topic, _ in forecast.partitions), np.uint8),
        partitions=np.array([partition for _, partition in forecast.partitions], np.int64),
        median=forecast.median,
        upper=forecast.upper,
        all_steps=forecast.median if forecast.all_steps is None else forecast.all_steps,
    )
    body = arrays.getvalue()
    head = {"at_ms": forecast.at_ms, "by": forecast.by, "errors": forecast.errors, "size": len(body)}
    line = _line({**head, "growth": list(forecast.growth.items()), "findings": msgspec.to_builtins(forecast.findings)})
    return line + body + (NOTHING if forecast.batches is None else pack_forecast(forecast.batches))


def parse_forecast(data: bytes) -> TrafficForecast | None:
    """Decodes a forecast, or returns None if there was too little history for one."""
    fields, body = _split(data)
    if not body:
        return None
    batches = parse_forecast(body[fields["size"] :])
    with np.load(io.BytesIO(body[: fields["size"]]), allow_pickle=False) as arrays:
        ids = arrays["topics"].tobytes()
        topics = (UUID(bytes=ids[position : position + 16]) for position in range(0, len(ids), 16))
        partitions = tuple(zip(topics, arrays["partitions"].tolist(), strict=True))
        median, upper, all_steps = arrays["median"], arrays["upper"], arrays["all_steps"]
    findings = fields["findings"] and msgspec.convert(fields["findings"], HotspotFindings)
    return TrafficForecast(
        fields["at_ms"],
        partitions,
        median,
        upper,
        fields["by"],
        fields["errors"],
        batches,
        findings,
        dict(fields["growth"]),
        all_steps,
    )


NOTHING: Final = b"{}\n"
OUTDATED: Final = b'{"outdated": true}\n'
"""The response to `Take` if older history has arrived, so the broker should request a new forecast and training run."""


def _line(fields: dict[str, Any]) -> bytes:
    return json.dumps(fields).encode() + b"\n"


def _split(data: bytes) -> tuple[dict[str, Any], bytes]:
    line, _, body = data.partition(b"\n")
    fields: dict[str, Any] = json.loads(line)
    return fields, body
