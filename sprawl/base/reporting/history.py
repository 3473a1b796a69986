"""Keeps a broker's recent traffic, and the lag of the groups that it coordinates, for charts.

Samples arrive every few seconds. When a series reaches its limit, every second sample of the older half is dropped, so
charts cover hours and are precise for the last minutes. The history is kept in memory only.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections import OrderedDict, defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from sprawl.base.contract.loads import NodeLoad
from sprawl.base.reporting.leader_rates import LeaderRates

SAMPLES: Final = 120
MAX_GROUPS: Final = 1000

Counts = tuple[float, float, float]
"""Bytes in, bytes out and records in since the start of the node."""


@dataclass(frozen=True, slots=True)
class GroupLag:
    records: int
    """Over all partitions whose lag is known."""
    seconds: float | None
    """Age of the oldest record that the group has yet to read; None: unknown."""
    unknown: int = 0
    """Partitions whose leader did not respond."""


class Series:
    """A time series with several values per sample."""

    __slots__ = ("_columns", "times")

    def __init__(self, width: int) -> None:
        self.times = array("d")
        self._columns = [array("d") for _ in range(width)]

    def add(self, at: float, values: Iterable[float]) -> None:
        """Extends the last sample while nothing changes. Starts again if the clock went back."""
        times, columns = self.times, self._columns
        if times and at <= times[-1]:
            for column in (times, *columns):
                del column[:]
        row = tuple(values)
        if len(times) >= 2 and self.row(-1) == self.row(-2) == row:
            times[-1] = at
            return
        if len(times) >= SAMPLES:
            half = len(times) // 2
            for column in (times, *columns):
                column[:half] = column[:half:2]
        times.append(at)
        for column, value in zip(columns, row, strict=True):
            column.append(value)

    def row(self, index: int) -> tuple[float, ...]:
        return tuple(column[index] for column in self._columns)

    def at(self, time: float) -> tuple[float, ...] | None:
        """Interpolates between samples, and extrapolates from the last two. Returns None before the first one."""
        times = self.times
        if len(times) < 2 or time < times[0]:
            return None
        after = min(bisect_right(times, time), len(times) - 1)
        began, ended = times[after - 1], times[after]
        part = (time - began) / (ended - began)
        return tuple(column[after - 1] + part * (column[after] - column[after - 1]) for column in self._columns)


class NodeHistory:
    def __init__(self) -> None:
        self._total = Series(3)
        self._topics: dict[str, Series] = {}
        self._counted: dict[str, Counts] = {}
        self._sums = [0.0, 0.0, 0.0]
        self._lags: dict[str, Series] = {}
        self.lags: dict[str, GroupLag] = {}
        """Latest lag by group."""
        self.lag_seconds: Mapping[str, Mapping[tuple[str, int], float]] = {}
        """Age of the next record to read, by group, then by topic and partition."""
        self.leader_rates = LeaderRates()
        self.writers = TopicWriters()
        self.load: NodeLoad | None = None
        """None if nothing watches this node."""

    def record_traffic(self, at: float, topics: Mapping[str, Counts]) -> None:
        """Records each topic's counters. A counter that decreased belongs to a re-created topic."""
        for name, counts in topics.items():
            before = self._counted.get(name, (0.0, 0.0, 0.0))
            if any(now < then for now, then in zip(counts, before, strict=True)):
                before = (0.0, 0.0, 0.0)
                self._topics.pop(name, None)
            for column, (now, then) in enumerate(zip(counts, before, strict=True)):
                self._sums[column] += now - then
            self._topics.setdefault(name, Series(3)).add(at, counts)
        for gone in self._topics.keys() - topics.keys():
            del self._topics[gone]
        self._counted = dict(topics)
        self._total.add(at, self._sums)

    def observe_lags(
        self,
        at: float,
        lags: Iterable[tuple[str, str, int, int, float | None]],
        unknown: Mapping[str, int],
        resting: Container[str] = (),
    ) -> None:
        """Records lags as (group, topic, partition, records, seconds), and each group's count of unknown partitions.

        The history leaves a gap where a part is unknown, because a smaller sum would look like progress. The
        `resting` groups keep their last lags.
        """
        records: defaultdict[str, int] = defaultdict(int)
        seconds: defaultdict[str, dict[tuple[str, int], float]] = defaultdict(dict)
        ageless = set()
        for group, topic, partition, behind, age in lags:
            records[group] += behind
            if age is None:
                ageless.add(group)
            else:
                seconds[group][topic, partition] = age
        self.lag_seconds = {group: ages for group, ages in self.lag_seconds.items() if group in resting} | {
            group: seconds[group] for group in records
        }
        self.lags = {group: lag for group, lag in self.lags.items() if group in resting}
        for group, behind in records.items():
            oldest = max(seconds[group].values(), default=0.0)
            known = None if group in ageless and not oldest else oldest
            self.lags[group] = GroupLag(behind, known, unknown.get(group, 0))
        for gone in self._lags.keys() - self.lags.keys() - unknown.keys():
            del self._lags[gone]
        for group, lag in self.lags.items():
            if lag.seconds is not None and not lag.unknown and (group in self._lags or len(self._lags) < MAX_GROUPS):
                self._lags.setdefault(group, Series(2)).add(at, (lag.records, lag.seconds))

    def rates(self, topic: str | None, times: Iterable[float]) -> list[Counts | None]:
        """Returns the traffic per second in each interval between these times, for one topic or for all.

        None: before the first sample.
        """
        series = self._total if topic is None else self._topics.get(topic, Series(3))
        found: list[Counts | None] = []
        for (began, before), (ended, after) in pairwise((time, series.at(time)) for time in times):
            if before is None or after is None:
                found.append(None)
                continue
            bytes_in, bytes_out, records = (
                (now - then) / (ended - began) for now, then in zip(after, before, strict=True)
            )
            found.append((bytes_in, bytes_out, records))
        return found

    def lag_of(self, group: str) -> list[tuple[float, int, float]]:
        """Returns time, records and seconds, oldest first."""
        series = self._lags.get(group)
        if series is None:
            return []
        rows = (series.row(index) for index in range(len(series.times)))
        return [(at, int(records), seconds) for at, (records, seconds) in zip(series.times, rows, strict=True)]


_MAX_TOPICS: Final = 1000
_MAX_WRITERS: Final = 50
"""Limit per topic."""


@dataclass(frozen=True, slots=True)
class TopicWriter:
    client_id: str
    principal: str
    host: str


class TopicWriters:
    """Remembers which clients have written to each topic recently, for consoles.

    Clients choose their ids, so the number of names is bounded. The one that wrote least recently is evicted.
    """

    def __init__(self) -> None:
        self._by_topic: OrderedDict[str, OrderedDict[TopicWriter, int]] = OrderedDict()

    def observe(self, topic: str, writer: TopicWriter, now_ms: int) -> None:
        writers = self._by_topic.setdefault(topic, OrderedDict())
        writers[writer] = now_ms
        writers.move_to_end(writer)
        self._by_topic.move_to_end(topic)
        if len(writers) > _MAX_WRITERS:
            writers.popitem(last=False)
        if len(self._by_topic) > _MAX_TOPICS:
            self._by_topic.popitem(last=False)

    def of(self, topic: str) -> Sequence[tuple[TopicWriter, int]]:
        """Returns writers with the time of a recent record, in milliseconds since 1970, the latest first."""
        return list(reversed(self._by_topic.get(topic, {}).items()))
