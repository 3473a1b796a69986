"""Metrics of groups and transactions that this node coordinates, such as consumer lag in records and in seconds.

The lag in seconds is the age of the next record that the group reads. For a share group, it is the age of the oldest
record that is not finished. Share groups have further metrics of deliveries, from the leaders of their partitions.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from sprawl.groups.consumer_lag import ConsumerLag, LagMeasurement, NextRead, PartitionKey
from sprawl.partitions.partition import Partition
from sprawl.reporting.metrics import Registry, Rows
from sprawl.routing.common_topic import NodeLane, TopicDependencies
from sprawl.routing.topic_client import Leader, TopicClient, check
from sprawl.runtime import Clock
from sprawl.runtime.turns import in_turns
from sprawl.share.dead_letter_queue import DeadLetterQueue
from sprawl.share.share_partitions import SharePartitions
from sprawl.transactions.coordinator import TransactionCoordinator
from sprawl.wire.client import ClientError
from sprawl_protocol.batches import headers
from sprawl_protocol.errors import ApiError, ProtocolError

_DOUBTED_SECONDS: Final = 30.0
"""Age of a record that a group with a short lag should have read."""
_STILL_SECONDS: Final = 300.0
_NEVER: Final = float("-inf")


@dataclass(frozen=True, slots=True)
class PartitionLag:
    group: str
    topic: str
    partition: int
    committed: int | None
    """None: the group has committed nothing for this partition, and would begin with its oldest record."""
    records: int
    seconds: float | None
    """Age of the next record; None: unknown, because the group may also begin with records that arrive from now on."""


class GroupLagMetrics:
    def __init__(
        self, registry: Registry, consumer_lag: ConsumerLag, unread: UnreadRecords, wall_ms: Callable[[], int]
    ) -> None:
        self._consumer_lag = consumer_lag
        self._unread = unread
        self._wall_ms = wall_ms
        self._places: dict[str, tuple[int, float]] = {}
        """Sum of the committed offsets of each group, and the time of its last change."""
        self._measured_at = 0.0
        self._timelines: dict[PartitionKey, Timeline] = {}
        self._members: Sequence[tuple[str, int]] = []
        self._ends_before: dict[tuple[str, PartitionKey], int] = {}
        """Log ends when a group was first seen without a commit there."""
        self._committing: set[str] = set()
        """Groups that have committed an offset of any partition."""
        self.lags: list[PartitionLag] = []
        """Result of the last measurement."""
        self.unknown: Mapping[str, Set[PartitionKey]] = {}
        """Partitions that did not answer the last measurement, by group."""
        by_partition = ("consumergroup", "topic", "partition")
        for name, text, of in (
            ("kafka_consumergroup_current_offset", "The committed offset, if there is one.", lambda lag: lag.committed),
            (
                "kafka_consumergroup_lag",
                "Records that the group has not read; all if it never committed.",
                lambda lag: lag.records,
            ),
            (
                "sprawl_consumergroup_lag_seconds",
                "Age of the next record that the group reads.",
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
            lambda: [((group,), members) for group, members in self._members],
        )

    async def measure(self) -> list[PartitionLag]:
        """Measures the lag of all groups coordinated by this node."""
        found = await self._consumer_lag.measure()
        asked = {each.key for each in found.reads}.union(*found.unknown.values())
        for key in self._timelines.keys() - asked:
            del self._timelines[key]
        async for key, end in in_turns(found.ends.items()):
            self._timelines.setdefault(key, Timeline()).note(found.at, end)
        self._members, self.unknown = found.members, found.unknown
        self._ends_before = {
            (each.group, each.key): self._ends_before.get((each.group, each.key), found.ends[each.key])
            async for each in in_turns(found.reads)
            if not each.begun
        }
        self._committing = {each.group async for each in in_turns(found.reads) if each.begun}
        self.lags = [self._lag(each, found.ends[each.key], found.at) async for each in in_turns(found.reads)]
        await self._read_times(found.ends)
        await self._note_places(found)
        return self.lags

    async def _read_times(self, ends: Mapping[PartitionKey, int]) -> None:
        """Takes the age from the next record itself if it arrived before the first measurement. Sets the age to 0 where
        only transaction markers are left to read."""
        doubted = {
            at: UnreadPart(lag.topic, lag.partition, lag.committed, ends[lag.topic, lag.partition])
            async for at, lag in in_turns(enumerate(self.lags))
            if lag.records > 0
            and lag.committed is not None
            and lag.seconds is not None
            and (
                not self._timelines[lag.topic, lag.partition].knows(lag.committed)
                or (lag.records <= MOST and lag.seconds >= _DOUBTED_SECONDS)
            )
        }
        times = await self._unread.times(doubted.values())
        now_ms = self._wall_ms()
        for at, part in doubted.items():
            if part in times:
                time_ms, lag = times[part], self.lags[at]
                seconds = 0.0 if time_ms is None else lag.seconds
                if time_ms is not None and seconds is not None and not self._timelines[part[:2]].knows(part.offset):
                    seconds = max(seconds, (now_ms - time_ms) / 1000)
                self.lags[at] = replace(lag, seconds=seconds)

    async def _note_places(self, found: LagMeasurement) -> None:
        sums: dict[str, int] = defaultdict(int)
        async for each in in_turns(found.reads):
            sums[each.group] += each.offset if each.begun else 0
        before, self._measured_at = self._places, found.at
        self._places = {}
        for group, place in sums.items():
            known = before.get(group, (place, _NEVER))
            self._places[group] = known if known[0] == place else (place, found.at)

    def deserted(self) -> set[str]:
        """Returns the groups without members whose committed offsets have not changed for some minutes."""
        return {
            group
            for group, members in self._members
            if not members and self._measured_at - self._places.get(group, (0, _NEVER))[1] >= _STILL_SECONDS
        }

    def _lag(self, read: NextRead, end: int, now: float) -> PartitionLag:
        """Groups with `auto.offset.reset=latest` pass over the records that were there before them, and some groups
        keep their offsets elsewhere. So these records count, but have no age, which would raise an alert."""
        records = read.lag(end)
        surely_unread = read.offset if read.begun else self._ends_before[read.group, read.key]
        arrived = self._timelines[read.key].passed(surely_unread)
        seconds = 0.0 if arrived is None else now - arrived
        if records and not read.begun and (arrived is None or read.group not in self._committing):
            return PartitionLag(read.group, read.topic, read.partition, None, records, None)
        committed = read.offset if read.begun else None
        return PartitionLag(read.group, read.topic, read.partition, committed, records, seconds)

    def _rows(self, of: Callable[[PartitionLag], float | None]) -> Callable[[], Rows]:
        """Leaves out what is unknown."""

        def rows() -> Iterator[tuple[tuple[str, ...], float]]:
            for lag in self.lags:
                value = of(lag)
                if value is not None:
                    yield (lag.group, lag.topic, str(lag.partition)), value

        return rows

    def _sums(self) -> Rows:
        """Leaves out topics with a partition whose lag is unknown, because the sum would look like progress."""
        sums: dict[tuple[str, ...], int] = defaultdict(int)
        for lag in self.lags:
            sums[(lag.group, lag.topic)] += lag.records
        for group, partitions in self.unknown.items():
            for topic, _ in partitions:
                sums.pop((group, topic), None)
        return sums.items()


def measure_shares(registry: Registry, shares: SharePartitions, dead_letters: DeadLetterQueue) -> None:
    registry.gauge(
        "kafka_server_sharesessioncache_sharesessionscount",
        "Members of share groups that fetch from this node.",
        lambda: len(shares.sessions),
    )
    registry.gauge(
        "sprawl_share_locked_records", "Records that members of share groups have at the moment.", shares.locked_records
    )
    registry.table(
        "sprawl_sharegroup_oldest_lock_seconds",
        "Time since the oldest delivery that a member has not acknowledged.",
        ("consumergroup", "topic", "partition"),
        lambda: [
            ((group, topic, str(index)), summary.oldest_lock_ms / 1000)
            for group, topic, index, summary in shares.summaries()
            if summary.oldest_lock_ms is not None
        ],
    )
    registry.table(
        "sprawl_sharegroup_waiting_records",
        "Records of share groups that wait for an earlier one of their key, or pause after a delivery that failed.",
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
        "Unfinished records of partitions led by this node, by their number of deliveries.",
        ("consumergroup", "deliveries"),
        lambda: _by_count(shares),
    )
    registry.counter(
        "sprawl_share_dead_letters_lost_total",
        "Records that share groups archived, but that their dead-letter queue did not accept.",
        lambda: dead_letters.lost,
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
            "Transactions coordinated by this node that are open or wait for their markers.",
            coordinator.count_unfinished,
        )
        registry.gauge(
            "sprawl_transactions_oldest_seconds",
            "Age of the oldest of them.",
            lambda: coordinator.longest_open_ms() / 1000,
        )
        registry.gauge(
            "kafka_server_replicamanager_partitionswithlatetransactionscount",
            "Led partitions with a transaction that is open for longer than transaction.max.timeout.ms and 5 minutes.",
            lambda: len(self.late()),
        )

    async def measure(self) -> None:
        now, found = self._clock.monotonic(), dict[PartitionName, tuple[int, float]]()
        async for partition in in_turns(tuple(self._partitions())):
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

    __slots__ = ("_ends", "_times")

    def __init__(self) -> None:
        self._times: list[float] = []
        self._ends: list[int] = []

    def note(self, now: float, end: int) -> None:
        """Adds a sample. `now` never goes back. An end that goes back means lost records, so earlier samples are
        dropped."""
        if self._ends and end < self._ends[-1]:
            self._times.clear()
            self._ends.clear()
        if len(self._ends) >= 2 and self._ends[-1] == self._ends[-2] == end:
            self._times[-1] = now  # no new records: extend the last sample
            return
        if len(self._ends) >= NOTES:
            half = len(self._ends) // 2
            self._times[:half] = self._times[:half:2]
            self._ends[:half] = self._ends[:half:2]
        self._times.append(now)
        self._ends.append(end)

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


MOST: Final = 8
"""Longest lag in records that is looked at. Several transactions may end one after another."""
_PER_CALL: Final = 20
_BYTES: Final = 1024
_REQUEST_TIMEOUT: Final = 4.0


class UnreadPart(NamedTuple):
    """The part of a partition that a group has not read."""

    topic: str
    partition: int
    offset: int
    end: int


class _Look(NamedTuple):
    time_ms: int | None
    """Time of the next record; None: only markers follow."""
    until: int
    """Offset after the batches that were read."""


class UnreadRecords:
    """Reads the time of the next record of consumer groups.

    Recognizes groups that have read everything but transaction markers. A consumer that commits the offset after its
    last record stays before the marker that ended the transaction, as in Kafka. Its lag is 1 as long as nothing else is
    written, although there is nothing to read.
    """

    def __init__(self, find: Callable[[str, int], Partition | None], dependencies: TopicDependencies) -> None:
        self._find = find
        self._cluster = NodeLane(dependencies, "readers", _REQUEST_TIMEOUT)
        self._known: dict[tuple[str, int, int], _Look] = {}
        """By topic, partition and offset."""

    async def times(self, parts: Collection[UnreadPart]) -> dict[UnreadPart, int | None]:
        """Returns the time of the next record, in milliseconds since 1970; None if only transaction markers are left.

        Looks at a few new parts with each call. Leaves out those that are not known yet.
        """
        self._known = {part[:3]: self._known[part[:3]] for part in parts if part[:3] in self._known}
        new = [part for part in dict.fromkeys(parts) if not self._is_known(part)][:_PER_CALL]
        await asyncio.gather(*map(self._look_at, new))
        return {part: self._known[part[:3]].time_ms for part in parts if self._is_known(part)}

    def _is_known(self, part: UnreadPart) -> bool:
        look = self._known.get(part[:3])
        return look is not None and (look.time_ms is not None or look.until >= part.end)

    async def _look_at(self, part: UnreadPart) -> None:
        try:
            found = [header for _, header in headers(await self._read(*part))]
        except (ApiError, ClientError, ProtocolError):
            return  # the next call tries again
        first = next((each for each in found if not each.is_control), None)
        time_ms = None
        if first is not None:
            time_ms = first.max_timestamp if first.log_append_time else first.base_timestamp
        if found:
            self._known[part[:3]] = _Look(time_ms, found[-1].next_offset)

    async def _read(self, topic: str, partition: int, offset: int, end: int) -> bytes:
        """Returns the batches from `offset` on. Raises `ApiError`, `ClientError`."""
        here, known = self._find(topic, partition), self._cluster.image.topics.get(topic)
        if here is not None and here.leading:
            return b"".join((await here.read(offset, _BYTES, end, minimum_one=True)).buffers)
        if known is None or partition >= len(known.partitions):
            return b""
        leader = Leader(known.partitions[partition].leader)
        client = TopicClient(self._cluster, topic, known.id, {partition: leader})
        (found,) = await client.fetch({partition: offset}, committed=False, partition_bytes=_BYTES)
        check(found.error_code, f"{topic}-{partition}")
        return bytes(found.records or b"")
