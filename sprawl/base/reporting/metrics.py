"""Counters, gauges and histograms, rendered in Prometheus' text format.

Hot paths may add to a counter's `value` directly. Label values come from outside (topic names, client hosts), so the
number of series is bounded. Series beyond `max_series` are summed up under `other`, and a separate metric counts them.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from math import isfinite, isnan
from typing import Any, Final, Protocol

LATENCY_BUCKETS: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""Upper bounds in seconds."""
OTHER: Final = "other"
FOLDED: Final = "sprawl_metrics_folded_series"
_SLICE: Final = 1000
"""Lines rendered before the event loop runs other tasks: about half a millisecond."""

Sample = tuple[str, str, float]
"""Suffix of the name, labels in Prometheus' format, and number."""
Rows = Iterable[tuple[tuple[str, ...], float]]
"""Label values, in the order of the labels, and the number."""


class Gauge:
    """A value that goes up and down, or is read from a function. The function returns None if there is no value."""

    __slots__ = ("_read", "value")
    KIND = "gauge"

    def __init__(self, read: Callable[[], float | None] | None = None) -> None:
        self.value: float = 0
        self._read = read

    def samples(self) -> Iterator[Sample]:
        value = self.value if self._read is None else self._read()
        if value is not None:
            yield "", "", value


class Counter(Gauge):
    """A value that only grows."""

    __slots__ = ()
    KIND = "counter"

    def add(self, amount: float = 1) -> None:
        assert amount >= 0, "a counter only grows"
        self.value += amount


class Histogram:
    """Counts observations per upper bound."""

    __slots__ = ("_bounds", "_counts", "count", "total")
    KIND: Final = "histogram"

    def __init__(self, bounds: Sequence[float] = LATENCY_BUCKETS) -> None:
        assert list(bounds) == sorted(set(bounds)), "the bounds must ascend"
        self._bounds = tuple(bounds)
        self._counts = [0] * (len(self._bounds) + 1)
        self.count = 0
        self.total: float = 0

    def observe(self, value: float) -> None:
        self._counts[bisect_left(self._bounds, value)] += 1
        self.count += 1
        self.total += value

    def samples(self) -> Iterator[Sample]:
        below = 0
        for bound, count in zip(self._bounds, self._counts, strict=False):
            below += count
            yield "_bucket", f'le="{_number(bound)}"', below
        yield "_bucket", 'le="+Inf"', self.count
        yield "_sum", "", self.total
        yield "_count", "", self.count


class _Metric(Protocol):
    def samples(self) -> Iterator[Sample | None]:
        """Yields None where a reader may let other tasks run."""


class Family[M: _Metric]:
    """One metric name with labels: a series per combination of label values, up to a limit."""

    def __init__(self, make: Callable[[], M], labels: tuple[str, ...], max_series: int) -> None:
        self._make = make
        self._labels = labels
        self._max_series = max_series
        self._series: dict[tuple[str, ...], M] = {}
        self._folded: set[int] = set()
        """Hashes of label values without a series of their own; bounded by `max_series`."""

    @property
    def folded(self) -> int:
        return len(self._folded)

    def of(self, *values: str) -> M:
        """Returns the series for these label values. Keep the result if you use it often."""
        assert len(values) == len(self._labels), f"the labels are {self._labels}"
        found = self._series.get(values)
        if found is None:
            if len(self._series) >= self._max_series:
                if len(self._folded) < self._max_series:
                    self._folded.add(hash(values))
                values = (OTHER,) * len(self._labels)
            found = self._series.setdefault(values, self._make())
        return found

    def samples(self) -> Iterator[Sample]:
        for values, metric in list(self._series.items()):
            pairs = label_pairs(self._labels, values)
            for suffix, extra, number in filter(None, metric.samples()):
                yield suffix, f"{pairs},{extra}" if extra and pairs else pairs or extra, number


class MetricTable:
    """One metric name with labels whose rows are computed on each read, so that no value is stored twice."""

    def __init__(self, labels: tuple[str, ...], read: Callable[[], Rows], max_series: int) -> None:
        self._labels = labels
        self._read = read
        self._max_series = max_series
        self.folded = 0
        """Number of rows that exceeded the series limit at the last read."""

    def samples(self) -> Iterator[Sample | None]:
        rest: float = 0
        folded = 0
        for at, (values, number) in enumerate(self._read()):
            if at < self._max_series:
                yield "", label_pairs(self._labels, values), number
            else:
                rest += number
                folded += 1
                if folded % _SLICE == 0:
                    yield None
        self.folded = folded
        if folded:
            yield "", label_pairs(self._labels, (OTHER,) * len(self._labels)), rest


Described = tuple[str, tuple[str, str, _Metric]]
"""A metric with its name, kind and help text."""


class Registry:
    """All metrics of one node, by name."""

    def __init__(self, *, max_series: int = 1000) -> None:
        self._max_series = max_series
        self._metrics: dict[str, tuple[str, str, _Metric]] = {}
        self._rendered_only: list[Callable[[], Iterable[Described]]] = []

    def counter(self, name: str, text: str, read: Callable[[], float | None] | None = None) -> Counter:
        return self._add(name, Counter.KIND, text, Counter(read))

    def gauge(self, name: str, text: str, read: Callable[[], float | None] | None = None) -> Gauge:
        return self._add(name, Gauge.KIND, text, Gauge(read))

    def histogram(self, name: str, text: str, bounds: Sequence[float] = LATENCY_BUCKETS) -> Histogram:
        return self._add(name, Histogram.KIND, text, Histogram(bounds))

    def counters(self, name: str, text: str, *labels: str) -> Family[Counter]:
        return self._add(name, Counter.KIND, text, Family(Counter, labels, self._max_series))

    def gauges(self, name: str, text: str, *labels: str) -> Family[Gauge]:
        return self._add(name, Gauge.KIND, text, Family(Gauge, labels, self._max_series))

    def histograms(
        self, name: str, text: str, *labels: str, bounds: Sequence[float] = LATENCY_BUCKETS
    ) -> Family[Histogram]:
        return self._add(name, Histogram.KIND, text, Family(lambda: Histogram(bounds), labels, self._max_series))

    def table(
        self, name: str, text: str, labels: tuple[str, ...], read: Callable[[], Rows], kind: str = Gauge.KIND
    ) -> None:
        """Adds a table of gauges, or of counters by `kind`. The rows must not change while they are iterated."""
        self._add(name, kind, text, MetricTable(labels, read, self._max_series))

    def gauges_by(self, label: str, name: str, text: str, read: Callable[[], Mapping[Any, float]]) -> None:
        """Adds a table with one label. `read` returns the numbers by its values."""
        self.table(name, text, (label,), lambda: [((str(key),), number) for key, number in read().items()])

    def render_also(self, read: Callable[[], Iterable[Described]]) -> None:
        """Adds metrics to the text for Prometheus, but not to `samples`. Their names may change with each read."""
        self._rendered_only.append(read)

    @property
    def names(self) -> frozenset[str]:
        return frozenset((*self._metrics, FOLDED))

    def samples(self) -> Iterator[tuple[str, str, str, float]]:
        """Yields all samples: kind, name, labels in Prometheus' format, and number."""
        for name, (kind, _, metric) in self._all():
            for suffix, labels, value in filter(None, metric.samples()):
                yield kind, name + suffix, labels, value

    def render(self) -> str:
        """Returns all metrics in Prometheus' text format, version 0.0.4."""
        return "\n".join(filter(None, self._lines())) + "\n"

    async def render_cooperatively(self) -> str:
        """Like `render`, but lets the event loop run other tasks in between."""
        lines: list[str] = []
        for line in self._lines():
            if line is not None:
                lines.append(line)
            if line is None or len(lines) % _SLICE == 0:
                await sleep(0)
        return "\n".join(lines) + "\n"

    def _lines(self) -> Iterator[str | None]:
        """Yields None where other tasks may run: after each metric, because its value may take a loop to compute."""
        for name, (kind, text, metric) in chain(self._all(), *(read() for read in self._rendered_only)):
            yield f"# HELP {name} {text}"
            yield f"# TYPE {name} {kind}"
            for sample in metric.samples():
                if sample is None:
                    yield None
                    continue
                suffix, labels, value = sample
                yield f"{name}{suffix}{{{labels}}} {_number(value)}" if labels else f"{name}{suffix} {_number(value)}"
            yield None

    def _all(self) -> Iterator[Described]:
        """Yields all metrics; folded series last, because they are counted while the others are read."""
        yield from list(self._metrics.items())
        folded = [
            ((name,), float(metric.folded))
            for name, (_, _, metric) in self._metrics.items()
            if isinstance(metric, Family | MetricTable) and metric.folded
        ]
        if folded:
            text = "Metric series beyond the cardinality limit, which are aggregated under `other`."
            yield FOLDED, (Gauge.KIND, text, MetricTable(("metric",), lambda: folded, len(folded)))

    def _add[M: _Metric](self, name: str, kind: str, text: str, metric: M) -> M:
        assert name not in self._metrics, f"metric {name} is registered twice"
        self._metrics[name] = (kind, text, metric)
        return metric


def label_pairs(labels: Iterable[str], values: Iterable[str]) -> str:
    """Returns labels in Prometheus' format."""
    return ",".join(f'{name}="{_escaped(value)}"' for name, value in zip(labels, values, strict=True))


def _number(value: float) -> str:
    if not isfinite(value):
        return "NaN" if isnan(value) else "+Inf" if value > 0 else "-Inf"
    return str(int(value)) if value == int(value) and abs(value) < 2**53 else repr(float(value))


def _escaped(value: str) -> str:
    return value.replace("\\", "\\\\").replace("\n", "\\n").replace('"', '\\"')
