"""Encodes one minute of a node's load as a record of `__sprawl_load`.

`pack` uses only the standard library, because every node sends reports. `parse` returns arrays, because the controller
reads a week of reports from all nodes. Layout, little-endian: version, node, minute, CPU, and the numbers of topics,
entries and lags. The topic ids follow. Then come the entries by column: topic, partition (doubled, plus 1 if led at the
end of the minute), bytes in, bytes out, requests in, requests out. The lags follow by column: topic, partition,
records. Rates are half floats, whose precision of a thousandth is enough. Invalid records of the topic are rejected.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Generator, Iterable
from dataclasses import dataclass, replace
from heapq import nlargest
from typing import TYPE_CHECKING, Final
from uuid import UUID

from sprawl.intelligence.load.meter import Lags, MeteredPartition, PartitionTraffic, Span, TrafficMeter, merge_spans

if TYPE_CHECKING:
    from sprawl.intelligence.forecast.grid import Array, Integers, Mask


VERSION: Final = 2
MAX_ENTRIES: Final = 50_000
"""Limit of entries per report, because a record must stay below 1 MB. The busiest partitions are kept."""
MAX_LAGS: Final = 20_000
"""Limit of lags per report, for the same reason. The longest are kept."""
MINUTE_MS: Final = 60_000
_HEADER: Final = struct.Struct("<BiIfHII")
_ENTRY_BYTES: Final = 14
_LAG_BYTES: Final = 8
_MAX_FLOAT16: Final = 65_504.0
_BYTES_UNIT: Final = 65_536.0
_REQUESTS_UNIT: Final = 16.0
"""Units of the half floats. They distinguish 0.004 bytes per second from 0, and 4 GB from 8 GB."""
_LAG_UNIT: Final = 2.0**24
"""Unit of lags: exact up to 2,048 records, with a maximum of 10^12."""
_MIN_FOLLOWER_LOAD: Final = 0.1
"""A broker with follower replicas keeps reporting at or above this utilization, even if its leaders have no traffic."""
HOUR: Final = 60
"""Minutes."""


def pack(node: int, minute: int, span: Span) -> bytes:
    """Encodes a load report. `minute` counts from the Unix epoch."""
    chosen, lags = span.partitions, span.lags
    if len(chosen) > MAX_ENTRIES:
        chosen = dict(nlargest(MAX_ENTRIES, chosen.items(), key=lambda item: item[1].bytes_in + item[1].bytes_out))
    if len(lags) > MAX_LAGS:
        lags = dict(nlargest(MAX_LAGS, lags.items(), key=lambda item: math.inf if item[1] is None else item[1]))
    topics = {topic: number for number, topic in enumerate(sorted({topic for topic, _ in (*chosen, *lags)}))}
    entries = sorted(chosen, key=lambda key: (topics[key[0]], key[1]))
    traffic = [chosen[key] for key in entries]
    seconds = span.seconds or math.inf
    count = len(entries)
    return b"".join(
        (
            _HEADER.pack(VERSION, node, minute, span.used, len(topics), count, len(lags)),
            *(topic.bytes for topic in topics),
            struct.pack(f"<{count}H", *(topics[topic] for topic, _ in entries)),
            struct.pack(
                f"<{count}I",
                *(2 * partition + entry.leads for (_, partition), entry in zip(entries, traffic, strict=True)),
            ),
            *(
                struct.pack(f"<{count}e", *(min(entry[column] / seconds / unit, _MAX_FLOAT16) for entry in traffic))
                for column, unit in enumerate((_BYTES_UNIT, _BYTES_UNIT, _REQUESTS_UNIT, _REQUESTS_UNIT))
            ),
            struct.pack(f"<{len(lags)}H", *(topics[topic] for topic, _ in lags)),
            struct.pack(f"<{len(lags)}I", *(partition for _, partition in lags)),
            struct.pack(
                f"<{len(lags)}e",
                *(math.nan if lag is None else min(lag / _LAG_UNIT, _MAX_FLOAT16) for lag in lags.values()),
            ),
        )
    )


@dataclass(frozen=True, slots=True)
class LoadReport:
    node: int
    minute: int
    cpu: float
    """The node's load, where 1 is full; NaN: unknown."""
    topics: tuple[UUID, ...]
    topic: Integers
    """[entry]: an index of `topics`."""
    partition: Integers
    leads: Mask
    load: Array
    """[bytes in, bytes out, requests in, requests out; entry] per second."""
    lag_topic: Integers
    """[lag]: an index of `topics`."""
    lag_partition: Integers
    lag: Array
    """Consumer lag in records, or NaN if it is no longer known. Lags missing from the report are unchanged."""


def parse(data: bytes) -> LoadReport:
    """Decodes and validates a load report. Raises `ValueError`."""
    import numpy as np

    if not data or data[0] != VERSION:
        raise ValueError(f"unsupported load report version {data[0] if data else 'none'}: only {VERSION} is supported")
    if len(data) < _HEADER.size:
        raise ValueError("load report is truncated")
    _, node, minute, cpu, topics, count, lags = _HEADER.unpack_from(data)
    entries = _HEADER.size + 16 * topics
    lags_start = entries + _ENTRY_BYTES * count
    if count > MAX_ENTRIES or lags > MAX_LAGS or len(data) != lags_start + _LAG_BYTES * lags:
        raise ValueError(
            f"malformed load report: its length of {len(data)} bytes does not match {topics} topics, {count} entries, "
            f"{lags} lags"
        )
    topic = np.frombuffer(data, "<u2", count, entries).astype(np.int64)
    packed = np.frombuffer(data, "<u4", count, entries + 2 * count).astype(np.int64)
    rates = np.frombuffer(data, "<f2", 4 * count, entries + 6 * count).astype(np.float64).reshape(4, count)
    lag_topic = np.frombuffer(data, "<u2", lags, lags_start).astype(np.int64)
    lag_partition = np.frombuffer(data, "<u4", lags, lags_start + 2 * lags).astype(np.int64)
    lag = np.frombuffer(data, "<f2", lags, lags_start + 6 * lags).astype(np.float64)
    if any(numbers.size and numbers.max() >= topics for numbers in (topic, lag_topic)):
        raise ValueError("load report refers to topics that it does not contain")
    if not (np.isfinite(rates).all() and (rates >= 0).all()) or cpu < 0 or cpu == math.inf:
        raise ValueError("load report has invalid rates")
    if (lag < 0).any() or np.isinf(lag).any():
        raise ValueError("load report has invalid lags")
    units = np.array([_BYTES_UNIT, _BYTES_UNIT, _REQUESTS_UNIT, _REQUESTS_UNIT])
    ids = tuple(UUID(bytes=data[position : position + 16]) for position in range(_HEADER.size, entries, 16))
    load = rates * units[:, None]
    return LoadReport(
        node, minute, cpu, ids, topic, packed >> 1, packed % 2 == 1, load, lag_topic, lag_partition, lag * _LAG_UNIT
    )


class LoadReporter:
    """Creates the load reports of this node, one per minute, from measurements every ten seconds.

    An idle node reports that once, and then stays silent. Once an hour, every node reports all partitions that it
    leads, so that an hour of reports describes everything. Lags are reported when they change, and once an hour.
    """

    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self.meter = TrafficMeter()
        self._minute = -1
        """The present minute."""
        self.idle = False
        """True if the node was idle in the last reported minute."""
        self._is_busy_follower = False
        """True if the node had work as a follower in the last minute."""

    def recent(self) -> bytes | None:
        """Returns a report of the last twenty seconds, without lags; None before the second measurement.

        May run in a thread during a measurement, because it copies the list of spans, which are immutable.
        """
        spans = tuple(self.meter.recent)
        span = merge_spans(spans)
        if not span.seconds:
            return None
        # Utilization lags traffic by up to ten seconds, so only the last span's value describes this period.
        cpu_seconds = None if span.cpu_seconds is None else spans[-1].used * span.seconds
        return pack(self._node_id, self._minute, replace(span, cpu_seconds=cpu_seconds, lags={}))

    def sampling(
        self,
        now: float,
        now_ms: int,
        partitions: Iterable[MeteredPartition],
        cpu_seconds: float | None,
        lags: Lags,
    ) -> Generator[None, None, int | None]:
        """Takes a measurement, yielding regularly. Returns the minute that has just ended, if any, for `close`."""
        yield from self.meter.sampling(now, partitions, cpu_seconds, lags)
        before, self._minute = self._minute, now_ms // MINUTE_MS
        return None if before in (-1, self._minute) else before

    def close(self, minute: int) -> bytes | None:
        """Returns the report of an ended minute, or None if there is nothing to report.

        May run in a thread, but must finish before the next measurement.
        """
        span = self.meter.close_minute()
        idle = not any(any(partition[:4]) for partition in span.partitions.values())
        is_full_report = minute % HOUR == self._node_id % HOUR
        was_busy_follower = self._is_busy_follower
        self._is_busy_follower = self.meter.follows and span.used >= _MIN_FOLLOWER_LOAD
        has_changes = span.partitions or span.lags or self._is_busy_follower or was_busy_follower
        if idle and self.idle and not has_changes and not is_full_report:
            return None
        self.idle = idle
        if is_full_report:
            all_led = {key: span.partitions.get(key, PartitionTraffic()) for key in self.meter.led()}
            span = replace(span, partitions={**span.partitions, **all_led}, lags={**span.lags, **self.meter.lags})
        return pack(self._node_id, minute, span)
