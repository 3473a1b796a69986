"""Metrics of the groups and transactions that this broker coordinates, such as lag in records and in seconds.

Lag in seconds is the age of the group's next record or, for a share group, of its oldest unacknowledged record.
Partition leaders report additional delivery metrics for share groups.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from itertools import chain
from typing import Final

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.unread import UnreadFacts
from sprawl.base.reporting.metrics import Registry, Rows
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.groups.health.arrivals import HOUR, HourlyEnds
from sprawl.broker.groups.health.consumer_lag import ConsumerLag, LagMeasurement, NextRead, PartitionKey
from sprawl.broker.groups.health.facts import BEHIND_SECONDS, PartitionLag
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.share.dead_letter_queue import DeadLetterQueue
from sprawl.broker.share.share_partitions import SharePartitions
from sprawl.broker.transactions.coordinator import TransactionCoordinator
from sprawl.node.collectors.unread_records import UnreadPart, UnreadRecords

_BURST_SECONDS: Final = (15.0, 300.0)
"""Windows for measuring a burst: the short one detects its start, and the long one bridges its gaps."""


class GroupLagMetrics:
    def __init__(
        self, registry: Registry, consumer_lag: ConsumerLag, unread: UnreadRecords, wall_ms: Callable[[], int]
    ) -> None:
        self._consumer_lag = consumer_lag
        self._unread = unread
        self._wall_ms = wall_ms
        self._measured_at = 0.0
        self._were_behind: dict[str, set[PartitionKey]] = {}
        """By group. The leader is asked once more, because the group may have jumped to the end."""
        self._timelines: dict[PartitionKey, Timeline] = {}
        self.members: Sequence[tuple[str, int]] = []
        """The monitored groups, each with the number of its members."""
        self._ends_before: dict[tuple[str, PartitionKey], int] = {}
        """Log ends when a group was first seen without a commit there."""
        self._committing: set[str] = set()
        """Groups that have committed an offset of any partition."""
        self.lags: list[PartitionLag] = []
        """Result of the last measurement, without the resting groups."""
        self.resting: Set[str] = frozenset()
        self._omitted = 0
        self._by_group: dict[str, list[PartitionLag]] = {}
        """The last lags of all groups."""
        self.unknown: Mapping[str, Set[PartitionKey]] = {}
        """Partitions that did not answer the last measurement, by group."""
        by_partition = ("consumergroup", "topic", "partition")
        for name, text, of in (
            ("kafka_consumergroup_current_offset", "The committed offset, if there is one.", lambda lag: lag.committed),
            (
                "kafka_consumergroup_lag",
                "Consumer lag in records. Counts all records if the group has never committed.",
                lambda lag: lag.records,
            ),
            (
                "sprawl_consumergroup_lag_seconds",
                "Age of the group's oldest unread record.",
                lambda lag: lag.seconds,
            ),
        ):
            registry.table(name, text, by_partition, self._rows(of))
        by_topic = ("consumergroup", "topic")
        registry.table("kafka_consumergroup_lag_sum", "Lag over all partitions of a topic.", by_topic, self._sums)
        registry.table(
            "kafka_consumergroup_members",
            "Members of a group.",
            ("consumergroup",),
            lambda: [((group,), members) for group, members in self.members],
        )
        registry.gauge(
            "sprawl_consumergroups_unmonitored",
            "One-off groups without members that have no lag metrics, because the broker coordinates too many.",
            lambda: self._omitted,
        )

    @property
    def count(self) -> int:
        """Returns the number of lags, with those of resting groups."""
        return sum(map(len, self._by_group.values()))

    async def measure(self) -> list[PartitionLag]:
        """Measures the lag of the monitored groups that this broker coordinates."""
        found = await self._consumer_lag.measure_changes()
        resting = self.resting = found.resting
        self._measured_at = found.at
        self._omitted = found.omitted
        asked = set(found.ends).union(*found.unknown.values())
        for key in self._timelines.keys() - asked:
            del self._timelines[key]
        async for key, end in cooperatively(found.ends.items()):
            if key not in self._timelines:
                self._timelines[key] = Timeline()
            self._timelines[key].observe(found.at, end)
        self.members, self.unknown = found.members, found.unknown
        self._ends_before = {
            (read.group, read.key): self._ends_before.get((read.group, read.key), found.ends[read.key])
            async for read in cooperatively(found.reads)
            if not read.begun
        } | {place: end for place, end in self._ends_before.items() if place[0] in resting}
        self._committing = {read.group async for read in cooperatively(found.reads) if read.begun}
        lags = [self._lag(read, found) async for read in cooperatively(found.reads)]
        self.lags = await self._with_unread(lags, found.at, resting)
        by_group = {group: self._by_group.get(group, []) if group in resting else [] for group, _ in found.members}
        async for lag in cooperatively(self.lags):
            by_group[lag.group].append(lag)
        self._by_group = by_group
        return self.lags

    async def _with_unread(self, lags: list[PartitionLag], now: float, resting: Set[str]) -> list[PartitionLag]:
        """Adds the facts of leaders where a group is behind, or where the age of its next record is unknown."""
        parts: dict[int, UnreadPart] = {}
        ends: dict[UnreadPart, int] = {}
        with_members = {group for group, members in self.members if members}
        urgent: set[UnreadPart] = set()
        were_behind = self._were_behind
        self._were_behind = {group: keys for group, keys in were_behind.items() if group in resting}
        keeps_others = bool(self._were_behind)
        async for place, lag in cooperatively(enumerate(lags)):
            key = lag.topic, lag.partition
            if self._is_doubted(lag):
                self._were_behind.setdefault(lag.group, set()).add(key)
            elif key not in were_behind.get(lag.group, ()):
                continue
            part = parts[place] = UnreadPart(lag.topic, lag.partition, max(lag.committed or 0, lag.start))
            ends[part] = lag.end
            if lag.group in with_members:
                urgent.add(part)
        facts = await self._unread.facts(ends, now, urgent, keeps_others=keeps_others)
        async for place, part in cooperatively(parts.items()):
            if part in facts:
                lags[place] = self._corrected(lags[place], facts[part], now)
        return lags

    def _is_doubted(self, lag: PartitionLag) -> bool:
        if lag.committed is None:
            return lag.records > 0 and (lag.seconds is None or lag.seconds >= BEHIND_SECONDS)
        if lag.committed < lag.start:
            return True
        return lag.records > 0 and (
            (lag.seconds or 0.0) >= BEHIND_SECONDS or not self._timelines[lag.topic, lag.partition].knows(lag.committed)
        )

    def _corrected(self, lag: PartitionLag, unread: UnreadFacts, now: float) -> PartitionLag:
        """Takes the age from the next record, and leaves out the markers before it.

        A consumer that commits the offset after its last record stays before the marker that ended the transaction."""
        timeline, record = self._timelines[lag.topic, lag.partition], unread.next_record
        records, seconds = lag.records, lag.seconds
        if record is not None and lag.committed is not None and records:
            records = max(min(records, lag.end - record.markers_until), 0)
            arrived = timeline.passed(record.offset)
            seconds = 0.0 if arrived is None else now - arrived
            if record.time_ms is not None and record.time_ms > 0 and not timeline.knows(record.offset):
                seconds = max(seconds, (self._wall_ms() - record.time_ms) / 1000)
        latest = max(timeline.rate(seconds) or 0.0 for seconds in _BURST_SECONDS)
        arrivals = timeline.hourly.arrivals(now, timeline.rate(HOUR) or 0.0, latest)
        return with_fields(lag, records=records, seconds=seconds, unread=unread, arrivals=arrivals)

    def _lag(self, read: NextRead, measurement: LagMeasurement) -> PartitionLag:
        """Computes the lag of one partition.

        Groups with `auto.offset.reset=latest` skip the records that predate them, and some groups store their offsets
        elsewhere. Those records count as lag, but get no age, which would fire an alert.
        """
        key = read.key
        start, end = measurement.starts.get(key, 0), measurement.ends[key]
        records = read.lag(end, start)
        known_unread = read.offset if read.begun else self._ends_before[read.group, key]
        arrived = self._timelines[key].passed(max(known_unread, start))
        seconds: float | None = 0.0 if arrived is None else measurement.at - arrived
        if records and not read.begun and (arrived is None or read.group not in self._committing):
            seconds = None
        committed = read.offset if read.begun else None
        return PartitionLag(read.group, *key, committed, records, seconds, start, end, read.finished, read.committed_ms)

    def age_of(self, topic: str, partition: int, offset: int) -> float:
        """Returns a lower bound on a record's age at the last measurement."""
        timeline = self._timelines.get((topic, partition))
        arrived = None if timeline is None else timeline.passed(offset)
        return 0.0 if arrived is None else self._measured_at - arrived

    def _rows(self, of: Callable[[PartitionLag], float | None]) -> Callable[[], Rows]:
        """Returns metric rows, omitting unknown values."""

        def rows() -> Iterator[tuple[tuple[str, ...], float]]:
            for lag in chain(*self._by_group.values()):
                value = of(lag)
                if value is not None:
                    yield (lag.group, lag.topic, str(lag.partition)), value

        return rows

    def _sums(self) -> Rows:
        """Sums lag by topic.

        It omits topics with an unknown partition, because a partial sum would look like progress.
        """
        sums: dict[tuple[str, ...], int] = defaultdict(int)
        for lag in chain(*self._by_group.values()):
            sums[(lag.group, lag.topic)] += lag.records
        for group, partitions in self.unknown.items():
            for topic, _ in partitions:
                sums.pop((group, topic), None)
        return sums.items()


def measure_shares(registry: Registry, shares: SharePartitions, dead_letters: DeadLetterQueue) -> None:
    registry.gauge(
        "kafka_server_sharesessioncache_sharesessionscount",
        "Members of share groups that fetch from this broker.",
        lambda: len(shares.sessions),
    )
    registry.gauge(
        "sprawl_share_locked_records", "Records currently acquired by share group members.", shares.locked_records
    )
    registry.table(
        "sprawl_sharegroup_oldest_lock_seconds",
        "Age of the oldest unacknowledged delivery.",
        ("consumergroup", "topic", "partition"),
        lambda: [
            ((group, topic, str(index)), summary.oldest_lock_ms / 1000)
            for group, topic, index, summary in shares.summaries()
            if summary.oldest_lock_ms is not None
        ],
    )
    registry.table(
        "sprawl_sharegroup_waiting_records",
        "Share group records that are blocked by an earlier record with the same key, or are backing off after a "
        "failed delivery.",
        ("consumergroup", "topic", "partition", "reason"),
        lambda: [
            ((group, topic, str(index), reason), count)
            for group, topic, index, summary in shares.summaries()
            for reason, count in (("key", summary.waiting), ("pause", summary.paused))
            if count
        ],
    )
    registry.table(
        "sprawl_sharegroup_records",
        "Unfinished records in partitions led by this broker, by delivery count.",
        ("consumergroup", "deliveries"),
        lambda: _by_count(shares),
    )
    registry.gauges_by(
        "consumergroup",
        "sprawl_share_dead_letters_blocked",
        "Records that wait because their dead-letter queue rejects them.",
        lambda: {letters.group_id: letters.records for letters in dead_letters.blocked()},
    )


def _by_count(shares: SharePartitions) -> Rows:
    records: Counter[tuple[str, ...]] = Counter()
    for group, _, _, summary in shares.summaries():
        for count, found in summary.by_count.items():
            records[group, str(count)] += found
    return records.items()


_GRACE_SECONDS: Final = 300.0
"""Time that a coordinator may take to abort a transaction after its timeout, as in Kafka."""

PartitionName = tuple[str, int]


class TransactionMetrics:
    def __init__(
        self,
        registry: Registry,
        coordinator: TransactionCoordinator,
        partitions: Callable[[], Iterable[Partition]],
        clock: Clock,
        longest_timeout_ms: Callable[[], int],
    ) -> None:
        self._partitions = partitions
        self._clock = clock
        self._longest_timeout_ms = longest_timeout_ms
        self._open: dict[PartitionName, tuple[int, float]] = {}
        """First offset of the earliest open transaction, and the time when it was first seen."""
        registry.gauge(
            "sprawl_transactions_unfinished",
            "Transactions coordinated by this broker that are open or waiting for their markers.",
            coordinator.count_unfinished,
        )
        registry.gauge(
            "sprawl_transactions_oldest_seconds",
            "Age of the oldest open transaction coordinated by this broker.",
            lambda: coordinator.longest_open_ms() / 1000,
        )
        registry.gauge(
            "kafka_server_replicamanager_partitionswithlatetransactionscount",
            "Partitions led by this broker with a transaction open for longer than transaction.max.timeout.ms plus 5 "
            "minutes.",
            lambda: len(self.late()),
        )

    async def measure(self) -> None:
        now, found = self._clock.monotonic(), dict[PartitionName, tuple[int, float]]()
        async for partition in cooperatively(tuple(self._partitions())):
            first = partition.log.producers.unstable.first_offset
            if first is None or not partition.leading:
                continue
            name = partition.topic, partition.index
            known = self._open.get(name)
            found[name] = known if known is not None and known[0] == first else (first, now)
        self._open = found

    def late(self) -> Mapping[PartitionName, float]:
        """Returns the late partitions with the seconds for which their transaction has been open."""
        now, limit = self._clock.monotonic(), self._longest_timeout_ms() / 1000 + _GRACE_SECONDS
        return {name: now - since for name, (_, since) in self._open.items() if now - since > limit}


NOTES: Final = 128


class Timeline:
    """The log end of a partition over time, to compute how long ago an offset was the newest.

    `passed` interpolates between two samples as if records arrived evenly. The number of samples is bounded: when it is
    reached, every second one of the older half is dropped. For offsets before the first sample, the result is a lower
    bound of the age.
    """

    __slots__ = ("_ends", "_times", "hourly")

    def __init__(self) -> None:
        self._times = array("d")
        self._ends = array("q")
        self.hourly = HourlyEnds()

    def observe(self, now: float, end: int) -> None:
        """Adds a sample. `now` never goes back. An end that goes back means lost records, so earlier samples are
        dropped."""
        self.hourly.observe(now, end)
        if self._ends and end < self._ends[-1]:
            del self._times[:]
            del self._ends[:]
        if len(self._ends) >= 2 and self._ends[-1] == self._ends[-2] == end:
            self._times[-1] = now  # no new records: extend the last sample
            return
        if len(self._ends) >= NOTES:
            half = len(self._ends) // 2
            self._times[:half] = self._times[:half:2]
            self._ends[:half] = self._ends[:half:2]
        self._times.append(now)
        self._ends.append(end)

    def rate(self, seconds: float) -> float | None:
        """Returns the records per second of about the last `seconds`; None before the second sample."""
        first = min(bisect_left(self._times, self._times[-1] - seconds), len(self._times) - 2)
        if first < 0 or self._times[first] == self._times[-1]:
            return None
        return (self._ends[-1] - self._ends[first]) / (self._times[-1] - self._times[first])

    def knows(self, offset: int) -> bool:
        """Returns False for a record that arrived before the first sample."""
        return bool(self._ends) and offset >= self._ends[0]

    def passed(self, offset: int) -> float | None:
        """Returns the time when the record at `offset` arrived; None if it has not arrived yet."""
        if not self._ends or offset >= self._ends[-1]:
            return None
        after = bisect_right(self._ends, offset)
        if after == 0:
            return self._times[0]
        began, ended = self._times[after - 1], self._times[after]
        return began + (ended - began) * (offset - self._ends[after - 1]) / (self._ends[after] - self._ends[after - 1])
