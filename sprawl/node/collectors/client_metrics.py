"""Exposes the metrics that clients push (KIP-714) at `/metrics`, within cardinality limits.

Names follow OpenTelemetry's Prometheus mapping: `org.apache.kafka.consumer.poll.idle.ratio.avg` becomes
`org_apache_kafka_consumer_poll_idle_ratio_avg`. Clients choose names and labels, so this module limits both, as well as
the number of clients and series. `sprawl_client_metrics_left_out_total` counts dropped points by reason.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from math import isfinite
from typing import Final
from uuid import UUID

from sprawl.base.reporting.metrics import Counter, Described, Family, Gauge, Registry, Rows, label_pairs
from sprawl.broker.client_metrics.otlp import Attributes, MetricKind, PushedMetric
from sprawl.broker.client_metrics.service import ClientPush

MAX_CLIENTS: Final = 1000
MAX_LABELS: Final = 16
LONGEST_LABEL: Final = 256
"""Maximum length of a label's name or value. Topic names have up to 249 characters."""
_KEPT_INTERVALS: Final = 3
_KEPT_SECONDS: Final = 300.0
"""Series stay for three push intervals after the last push, and for 5 minutes at least: scrapes must see them."""
_PREFIX: Final = "org.apache.kafka."
"""Prefix of all KIP-714 metric names. Other names could be mistaken for the broker's own metrics."""
_NAME: Final = re.compile(r"[a-zA-Z0-9._-]{1,200}", re.ASCII)
_NO_LETTER: Final = re.compile(r"[^a-zA-Z0-9_]", re.ASCII)
_INFO_LABELS: Final = (
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "group_id",
    "transactional_id",
)


def count_left_out(registry: Registry) -> Family[Counter]:
    return registry.counters(
        "sprawl_client_metrics_left_out_total",
        "Client metric data points that were omitted from /metrics or not delivered to OpenTelemetry, by reason.",
        "reason",
    )


class _Series:
    """The series of one metric name, by labels."""

    def __init__(self, kind: str) -> None:
        self.kind = kind
        self.values: dict[str, float] = {}

    def samples(self) -> Iterator[tuple[str, str, float] | None]:
        for labels, value in list(self.values.items()):
            yield "", labels, value


@dataclass(slots=True)
class _ClientSeries:
    info: tuple[str, ...]
    """Values of `_INFO_LABELS`."""
    expires: float
    series: set[tuple[str, str]] = field(default_factory=set)
    """Names and labels."""


class ClientMetrics:
    def __init__(
        self, registry: Registry, now: Callable[[], float], max_series: int, left_out: Family[Counter]
    ) -> None:
        """Registers the clients' metrics. `max_series` limits the total over all clients."""
        self._now = now
        self._max_series = max_series
        self._series = 0
        self._clients: dict[UUID, _ClientSeries] = {}
        self._by_name: dict[str, _Series] = {}
        self._left_out = left_out
        registry.table("sprawl_client_info", "1 for each client that pushes metrics.", _INFO_LABELS, self._infos)
        registry.render_also(self._described)

    def receive(self, push: ClientPush) -> None:
        self._forget_silent()
        points = sum(len(metric.points) for metric in push.metrics.metrics)
        self._leave_out("kind", push.metrics.unsupported)
        client = self._clients.get(push.instance_id)
        if client is None:
            if len(self._clients) >= MAX_CLIENTS:
                self._leave_out("clients", points)
                return
            client = self._clients[push.instance_id] = _ClientSeries((), 0.0)
        resource = push.metrics.metrics[0].resource if push.metrics.metrics else {}
        told = {**resource, **push.client}
        client.info = tuple(str(told.get(name, ""))[:LONGEST_LABEL] for name in _INFO_LABELS)
        client.expires = self._now() + max(_KEPT_INTERVALS * push.interval_ms / 1000, _KEPT_SECONDS)
        for metric in push.metrics.metrics:
            self._take(metric, client)

    def _take(self, metric: PushedMetric, client: _ClientSeries) -> None:
        if not metric.name.startswith(_PREFIX) or not _NAME.fullmatch(metric.name):
            self._leave_out("name", len(metric.points))
            return
        name = _NO_LETTER.sub("_", metric.name)
        # Not all clients say that their sums only grow, but all sums of KIP-714 do.
        kind = Gauge.KIND if metric.kind is MetricKind.GAUGE else Counter.KIND
        series = self._by_name.get(name)
        if series is not None and series.kind != kind:
            self._leave_out("kind", len(metric.points))
            return
        for point in metric.points:
            labels = _labels(client.info, point.attributes)
            if labels is None:
                self._leave_out("labels", 1)
            elif metric.kind is MetricKind.DELTA and not isfinite(point.value):
                self._leave_out("value", 1)
            elif (name, labels) in client.series or self._series < self._max_series:
                if series is None:
                    series = self._by_name[name] = _Series(kind)
                before = series.values.get(labels, 0.0) if metric.kind is MetricKind.DELTA else 0.0
                series.values[labels] = before + point.value
                self._series += (name, labels) not in client.series
                client.series.add((name, labels))
            else:
                self._leave_out("series", 1)

    def _leave_out(self, reason: str, points: int) -> None:
        if points:
            self._left_out.of(reason).add(points)

    def _forget_silent(self) -> None:
        now = self._now()
        for instance_id, client in list(self._clients.items()):
            if client.expires < now:
                del self._clients[instance_id]
                self._series -= len(client.series)
                for name, labels in client.series:
                    del self._by_name[name].values[labels]
                    if not self._by_name[name].values:
                        del self._by_name[name]

    def _infos(self) -> Rows:
        self._forget_silent()
        return [(client.info, 1.0) for client in self._clients.values()]

    def _described(self) -> Iterable[Described]:
        self._forget_silent()
        return [(name, (series.kind, "Pushed by clients.", series)) for name, series in self._by_name.items()]


def _labels(info: tuple[str, ...], attributes: Attributes) -> str | None:
    """Formats labels, or returns None if there are too many, or one is too long."""
    if len(attributes) > MAX_LABELS:
        return None
    named = dict(zip(_INFO_LABELS[:2], info, strict=False))
    for name, value in sorted(attributes.items()):
        label = _NO_LETTER.sub("_", name).lstrip("_")  # names such as __name__ have a meaning for Prometheus
        if not label or len(label) > LONGEST_LABEL or len(str(value)) > LONGEST_LABEL:
            return None
        named.setdefault(f"_{label}" if label[0].isdecimal() else label, str(value))
    return label_pairs(named, named.values())
