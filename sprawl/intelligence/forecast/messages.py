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


Question = Begin | Take | Predict | Learn


@dataclass(frozen=True, slots=True)
class Lesson:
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
class Expectation:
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
    batches: Expectation | None = None
    """The same for batches in and reads out, per second."""
    findings: HotspotFindings | None = None
    """Hotspots by bytes and by batches. None in `batches`."""
    growth: dict[int, float] = field(default_factory=dict)
    """Growth per step of the partitions that grow steadily, by their place in `partitions`."""
    all_steps: Array | None = None
    """[horizon, partition]: the medians of the whole half hour."""

    def with_all_steps(self) -> Expectation:
        """Returns the medians of all horizons in place of the main ones, without bounds."""
        if self.all_steps is None or self.batches is None or self.batches.all_steps is None:
            return self
        batches = replace(self.batches, median=self.batches.all_steps, upper=self.batches.all_steps)
        return replace(self, median=self.all_steps, upper=self.all_steps, batches=batches)


def pack(message: Question | Lesson) -> bytes:
    """Encodes a message. Trees and batches follow the JSON line as bytes."""
    fields = asdict(message)
    body: bytes = fields.pop("batches", b"") or fields.pop("trees", "").encode()
    return _line({"kind": type(message).__name__, **fields}) + body


def question(data: bytes) -> Question:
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


def lesson(data: bytes) -> Lesson:
    fields, body = _split(data)
    return Lesson(fields["more"], body.decode(), fields["problem"])


def pack_expectation(fields: Expectation) -> bytes:
    """Encodes a forecast: first the message for bytes, then the one for batches."""
    arrays = io.BytesIO()
    np.savez(
        arrays,
        topics=np.frombuffer(b"".join(topic.bytes for topic, _ in fields.partitions), np.uint8),
        partitions=np.array([partition for _, partition in fields.partitions], np.int64),
        median=fields.median,
        upper=fields.upper,
        all_steps=fields.median if fields.all_steps is None else fields.all_steps,
    )
    body = arrays.getvalue()
    head = {"at_ms": fields.at_ms, "by": fields.by, "errors": fields.errors, "size": len(body)}
    line = _line({**head, "growth": list(fields.growth.items()), "findings": msgspec.to_builtins(fields.findings)})
    return line + body + (NOTHING if fields.batches is None else pack_expectation(fields.batches))


def expectation(data: bytes) -> Expectation | None:
    """Decodes a forecast, or returns None if there was too little history for one."""
    fields, body = _split(data)
    if not body:
        return None
    batches = expectation(body[fields["size"] :])
    with np.load(io.BytesIO(body[: fields["size"]]), allow_pickle=False) as arrays:
        ids = arrays["topics"].tobytes()
        topics = (UUID(bytes=ids[at : at + 16]) for at in range(0, len(ids), 16))
        partitions = tuple(zip(topics, arrays["partitions"].tolist(), strict=True))
        median, upper, all_steps = arrays["median"], arrays["upper"], arrays["all_steps"]
    findings = fields["findings"] and msgspec.convert(fields["findings"], HotspotFindings)
    return Expectation(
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
