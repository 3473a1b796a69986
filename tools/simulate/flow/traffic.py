"""Draws the clients, topics and hardware that trigger each flow control mechanism.

Disks and CPUs are at least ten times slower than real ones, so that few bytes and requests saturate them. Broker 1
leads most topics. Broker 3 only follows, so that it can pause without a failover.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final

from sprawl.storage.log.write_ahead import WAL_SEGMENT_BYTES
from tools.simulate.flow.client import LoadClient
from tools.simulate.flow.comparison import ClientRole
from tools.simulate.flow.consumers import BackfillConsumer, PollingConsumer
from tools.simulate.flow.producers import (
    JAVA,
    LIBRDKAFKA,
    MAX_REQUEST_BYTES,
    DisconnectingProducer,
    ImportProducer,
    PlannedRecord,
    ProducerLibrary,
    ScheduledProducer,
)
from tools.simulate.flow.searches import SearchingUser

FOLLOWER: Final = 3
OLD_TOPIC: Final = "old"
"""Only this topic can miss the page cache, because the records of all others are seconds old."""
OLD_BATCH_BYTES: Final = 100_000
_SMALL_BYTES: Final = 100
_LARGE_BYTES: Final = 300_000
_IMPORT_BUFFER_BYTES: Final = 6_000_000
"""Unacknowledged bytes of all imports together."""
_BASE_MARGIN_SECONDS: Final = 0.05
_LIBRARIES: Final = (LIBRDKAFKA, LIBRDKAFKA, JAVA)


@dataclass(frozen=True, slots=True)
class TrafficTopic:
    replicas: Sequence[int]
    """Broker IDs for all partitions, the leader first."""
    partitions: int = 1
    old_batches: int = 0
    """Batches that the first partition has before the traffic starts."""


@dataclass(slots=True, kw_only=True)
class FlowTraffic:
    seconds: float
    disk_bytes_per_second: float | None = None
    cold_read_share: float = 0.0
    cpu_seconds_per_batch: float = 0.0
    wal_segment_bytes: int = WAL_SEGMENT_BYTES
    follower_pause_seconds: float = 0.0
    serves_http: bool = False
    topics: dict[str, TrafficTopic] = field(default_factory=dict)
    clients: list[LoadClient] = field(default_factory=list)

    @property
    def margin_seconds(self) -> float:
        """Returns the allowed increase of the p99, which covers two full requests that a slow disk cannot preempt."""
        if self.disk_bytes_per_second is None:
            return _BASE_MARGIN_SECONDS
        return _BASE_MARGIN_SECONDS + 2 * MAX_REQUEST_BYTES / self.disk_bytes_per_second


DrawTraffic = Callable[[Random, float], FlowTraffic]


def imports(rng: Random, seconds: float) -> FlowTraffic:
    """Imports saturate the disks, beside applications of all kinds."""
    traffic = _with_slow_disks(rng, seconds)
    traffic.follower_pause_seconds = rng.choice([0.0, 0.0, 0.3, 1.0])
    _add_imports(traffic, rng)
    _add_applications(traffic, rng)
    return traffic


def backfills(rng: Random, seconds: float) -> FlowTraffic:
    """Consumers read records that have left the broker's memory, either from the page cache or from a slow disk."""
    is_cached = rng.random() < 0.5
    traffic = FlowTraffic(seconds=seconds) if is_cached else _with_slow_disks(rng, seconds)
    _add_old_records(traffic, is_cached=is_cached)
    for number in range(rng.randint(2, 4)):
        end_offset = traffic.topics[OLD_TOPIC].old_batches
        traffic.clients.append(BackfillConsumer(f"backfill-{number}", ClientRole.BACKFILL, OLD_TOPIC, end_offset))
    _add_applications(traffic, rng)
    return traffic


def bulk_transfers(rng: Random, seconds: float) -> FlowTraffic:
    """Runs either imports or backfills. Together they would compete for the disk, with no fixed shares to check."""
    return rng.choice([imports, backfills])(rng, seconds)


def wal_rotations(rng: Random, seconds: float) -> FlowTraffic:
    """Small batches for many partitions fill the WAL, whose rotations flush all these partitions."""
    traffic = _with_slow_disks(rng, seconds)
    traffic.wal_segment_bytes = rng.choice([1, 2]) << 20
    traffic.topics["wide"] = TrafficTopic([1], partitions=rng.choice([12, 24]))
    times = _arrivals(rng, traffic, per_second=rng.choice([100, 200]))
    _add_producer(traffic, rng, "wide", "wide", JAVA, [(time, 10_000) for time in times])
    _add_applications(traffic, rng)
    return traffic


def librdkafka_flood(rng: Random, seconds: float) -> FlowTraffic:
    """Deep pipelines with one request per batch overload the leader's CPU."""
    return _flood(rng, seconds, LIBRDKAFKA, load=rng.choice([1.3, 2.0]))


def java_flood(rng: Random, seconds: float) -> FlowTraffic:
    """Java producers overload the leader's CPU until their batches grow."""
    return _flood(rng, seconds, JAVA, load=rng.choice([2.0, 4.0]))


def searches(rng: Random, seconds: float) -> FlowTraffic:
    """One user sends more searches than it has slots, beside a user who sends one at a time."""
    traffic = _with_slow_disks(rng, seconds)
    traffic.serves_http = True
    _add_old_records(traffic, is_cached=False)
    traffic.clients += [
        SearchingUser(
            "bulk-search", ClientRole.BULK_SEARCH, OLD_TOPIC, concurrency=rng.randint(10, 20), pause_seconds=0.0
        ),
        SearchingUser("single-search", ClientRole.APPLICATION, OLD_TOPIC, concurrency=1, pause_seconds=0.2),
    ]
    _add_light_clients(traffic, rng)
    return traffic


def _with_slow_disks(rng: Random, seconds: float) -> FlowTraffic:
    return FlowTraffic(seconds=seconds, disk_bytes_per_second=rng.choice([8e6, 12e6]))


def _flood(rng: Random, seconds: float, library: ProducerLibrary, load: float) -> FlowTraffic:
    """Offers `load` times as many records as the leader could process with one record per batch."""
    traffic = FlowTraffic(seconds=seconds, cpu_seconds_per_batch=rng.choice([0.002, 0.003]))
    traffic.topics["flood"] = TrafficTopic([1], partitions=rng.choice([2, 4]))
    producers = rng.randint(6, 12)
    for number in range(producers):
        times = _arrivals(rng, traffic, per_second=load / traffic.cpu_seconds_per_batch / producers)
        sends = [(time, _SMALL_BYTES) for time in times]
        _add_producer(traffic, rng, f"flood-{number}", "flood", library, sends, role=ClientRole.FLOOD)

    _add_light_clients(traffic, rng)
    _add_disconnects(traffic, rng, sizes=[_SMALL_BYTES] * 5)
    return traffic


def _add_old_records(traffic: FlowTraffic, *, is_cached: bool) -> None:
    traffic.topics[OLD_TOPIC] = TrafficTopic([1], old_batches=40)
    traffic.cold_read_share = 0.0 if is_cached else 1.0


def _add_imports(traffic: FlowTraffic, rng: Random) -> None:
    count = rng.randint(1, 3)
    for number in range(count):
        name = f"import-{number}"
        placements = [[1], [1, FOLLOWER], [2, 1]] if number else [[1], [1, FOLLOWER], [1, FOLLOWER]]
        traffic.topics[name] = TrafficTopic(rng.choice(placements), partitions=2)
        producer = ImportProducer(
            name=name,
            role=ClientRole.IMPORT,
            topic=name,
            library=rng.choice(_LIBRARIES),
            partitions=traffic.topics[name].partitions,
            batch_bytes=rng.choice([_LARGE_BYTES, MAX_REQUEST_BYTES]),
            buffer_bytes=_IMPORT_BUFFER_BYTES // count,
            starts_at=rng.uniform(0.0, 0.8),
        )
        traffic.clients.append(producer)


def _add_applications(traffic: FlowTraffic, rng: Random) -> None:
    """Adds a random subset of the applications, because the requests of one can hide a missed wakeup of another."""
    _add_light_clients(traffic, rng)
    traffic.topics["events"] = TrafficTopic(rng.choice([[1], [1, 2]]), partitions=4)

    if rng.random() < 0.6:
        sends = [(time, _SMALL_BYTES) for time in _arrivals(rng, traffic, per_second=rng.choice([50, 100]))]
        sends += [(time, _LARGE_BYTES) for time in _periodic(rng, traffic, interval=1.5)]
        _add_producer(traffic, rng, "mixed", "events", rng.choice(_LIBRARIES), sends)

    if rng.random() < 0.5:
        sends = [(time, 10_000) for time in _periodic(rng, traffic, interval=1.0)] * rng.choice([10, 40])
        _add_producer(traffic, rng, "bursts", "events", rng.choice(_LIBRARIES), sends)

    if rng.random() < 0.5:
        sends = [(time, 1000) for time in _arrivals(rng, traffic, per_second=15)]
        sends += [(time, _LARGE_BYTES) for time in _periodic(rng, traffic, interval=1.5)]
        _add_producer(traffic, rng, "rejected", "events", LIBRDKAFKA, sends, is_rejected=True)

    if rng.random() < 0.5:
        _add_disconnects(traffic, rng, sizes=[_LARGE_BYTES, _SMALL_BYTES, _SMALL_BYTES])


def _add_light_clients(traffic: FlowTraffic, rng: Random) -> None:
    traffic.topics["light"] = TrafficTopic(rng.choice([[1], [1, 2], [1, 2, FOLLOWER]]))
    sends = [(time, _SMALL_BYTES) for time in _periodic(rng, traffic, interval=rng.choice([0.05, 0.2]))]
    _add_producer(traffic, rng, "light", "light", rng.choice(_LIBRARIES), sends)

    polls = _periodic(rng, traffic, interval=0.25)
    traffic.clients.append(PollingConsumer("consumer", ClientRole.APPLICATION, "light", polls))


def _add_disconnects(traffic: FlowTraffic, rng: Random, sizes: Sequence[int]) -> None:
    traffic.topics["abandoned"] = TrafficTopic([1])
    producer = DisconnectingProducer(
        name="disconnects",
        role=ClientRole.APPLICATION,
        topic="abandoned",
        times=_periodic(rng, traffic, interval=0.6),
        abandoned_sizes=sizes,
        wait_seconds=rng.choice([0.001, 0.02, 0.1]),
    )
    traffic.clients.append(producer)


def _add_producer(
    traffic: FlowTraffic,
    rng: Random,
    name: str,
    topic: str,
    library: ProducerLibrary,
    sends: Sequence[tuple[float, int]],
    *,
    role: ClientRole = ClientRole.APPLICATION,
    is_rejected: bool = False,
) -> None:
    """Adds a producer that sends a record to a random partition for each pair of time and size."""
    partitions = traffic.topics[topic].partitions
    records = [
        PlannedRecord(wanted_at=time, partition=rng.randrange(partitions), size=size) for time, size in sorted(sends)
    ]
    traffic.clients.append(ScheduledProducer(name, role, topic, library, records, is_rejected))


def _arrivals(rng: Random, traffic: FlowTraffic, per_second: float) -> list[float]:
    return [rng.uniform(0.0, traffic.seconds) for _ in range(round(per_second * traffic.seconds))]


def _periodic(rng: Random, traffic: FlowTraffic, interval: float) -> list[float]:
    phase = rng.random()
    return [(number + phase) * interval for number in range(int(traffic.seconds / interval))]
