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
    """Maximum number of partitions to forecast."""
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
    """The serialized model, once training is complete."""
    problem: str = ""
    """The reason why a model cannot be loaded or trained, if any."""


@dataclass(frozen=True, slots=True)
class TrackedPartition:
    key: TopicIdPartition
    course: LoadCourse
    rise: LoadRise | None


@dataclass(frozen=True, slots=True)
class HotspotFindings:
    hotspots: list[TrackedPartition]
    courses: list[TrackedPartition]
    """Charts of the hot and busy partitions: first those of bytes, starting with the busiest, then those of batches."""
    record: HotspotRecord
    ended: list[tuple[TopicIdPartition, int, int]]
    """Warnings that no hotspot followed: the partition, the predicted time, and the time at which the warning ended."""


@dataclass(frozen=True, slots=True)
class TrafficForecast:
    at_ms: int
    """End of the last step that the forecast uses."""
    partitions: tuple[TopicIdPartition, ...]
    median: Array
    """[main horizon, partition]: bytes per second."""
    upper: Array
    by: str
    """The source that forecast most of the load: `model` (pretrained or trained on this cluster) or `baseline`."""
    errors: dict[str, float] = field(default_factory=dict)
    """Recent errors as fractions of the actual load, for the selected forecasts (`followed`), the `model` and the best
    `baseline`."""
    batches: TrafficForecast | None = None
    """The forecast of produced batches plus reads, per second."""
    findings: HotspotFindings | None = None
    """Hotspots by bytes and by batches. It is None in the nested `batches` forecast."""
    growth: dict[int, float] = field(default_factory=dict)
    """Growth per step of the partitions that grow steadily, by their index in `partitions`."""
    all_steps: Array | None = None
    """[horizon, partition]: the medians at all six horizons, instead of only the main ones."""

    def with_all_steps(self) -> TrafficForecast:
        """Returns a copy that has all six horizons instead of the main ones. Its `upper` equals its `median`."""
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
