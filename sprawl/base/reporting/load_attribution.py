"""Attributes a broker's load to topics, partitions and clients. `load_causes.py` derives the fixes from the result.

Traffic is priced in the limiting resource, and each share is a fraction of the total. Followers and consumers that keep
up only read what was written, so their cost counts toward the producers. A consumer is responsible only for the bytes
by which it alone outruns the writes. See docs/inside/forecast.md#load-attribution.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Generator, Mapping, Sequence
from dataclasses import dataclass, field
from heapq import nlargest
from typing import Final, NamedTuple

from sprawl.base.contract.loads import ClientShare, LoadAttribution, LoadLimit, PartitionShare, TopicShare
from sprawl.base.reporting.consumer_traffic import ConsumerCounts, catch_up_bytes
from sprawl.base.reporting.node_load import MIN_DISK_BYTES
from sprawl.base.reporting.producer_traffic import BATCH_BYTES, REQUEST_BYTES, ProducerCounts
from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION

_LISTED: Final = 10
_MAX_SECONDS_PER_BYTE: Final = 20 * 2.2e-9
"""Twenty times the CPU time of a saturated, compiled broker. Traffic cannot explain CPU time beyond this price."""


class PartitionCounts(NamedTuple):
    bytes_in: int = 0
    batches: int = 0
    bytes_out: int = 0
    reads: int = 0
    """Fetch responses with records, to consumers and followers."""
    replicated_bytes: int = 0
    """Bytes that the broker appended as a follower."""
    replicated_batches: int = 0


@dataclass(frozen=True, slots=True)
class TrafficPeriod:
    """One broker's traffic between two measurements."""

    seconds: float
    partitions: Mapping[tuple[str, int], PartitionCounts]
    producers: Sequence[ProducerCounts] = ()
    consumers: Sequence[ConsumerCounts] = ()
    previous: Mapping[tuple[str, int], PartitionCounts] = field(default_factory=dict)
    """The period before, because a burst may be written in one period and read in the next."""

    @property
    def stored_rate(self) -> float:
        return sum(counts.bytes_in + counts.replicated_bytes for counts in self.partitions.values()) / self.seconds

    def written(self, partition: tuple[str, int]) -> int:
        periods = (self.partitions.get(partition, _IDLE), self.previous.get(partition, _IDLE))
        return max(counts.bytes_in + counts.replicated_bytes for counts in periods)


_IDLE: Final = PartitionCounts()


@dataclass(frozen=True, slots=True)
class _Prices:
    """Costs, relative to one written byte."""

    batch: float
    request: float
    read: float
    read_byte: float
    catch_up_byte: float


_PRICES: Final = {
    LoadLimit.CPU: _Prices(batch=BATCH_BYTES, request=REQUEST_BYTES, read=10_000, read_byte=0.25, catch_up_byte=0.25),
    # Consumers that keep up are served from memory, and concurrent batches share one write.
    LoadLimit.DISK: _Prices(batch=0, request=0, read=0, read_byte=0, catch_up_byte=1),
}


@dataclass(slots=True)
class _ConsumerTotals:
    """All connections with one client ID and principal, which is the unit of a quota."""

    host: str
    size: int = 0
    reads: int = 0
    catch_up: float = 0.0


def attributing(
    period: TrafficPeriod, limit: LoadLimit, cores: float | None
) -> Generator[None, None, tuple[LoadAttribution, list[ClientShare]]]:
    """Returns the attribution without causes, and all clients. Yields regularly, so that the caller can pause.

    `cores` is the CPU time per second that the broker has used."""
    prices, seconds = _PRICES[limit], period.seconds
    readers: dict[tuple[str, str], _ConsumerTotals] = {}
    caught_up: defaultdict[tuple[str, int], float] = defaultdict(float)
    steps = 0
    for consumer in period.consumers:
        reader = readers.setdefault((consumer.client_id, consumer.principal), _ConsumerTotals(consumer.host))
        reader.reads += consumer.reads
        for name, size in consumer.sizes.items():
            excess = catch_up_bytes(size, period.written(name))
            reader.size += size
            reader.catch_up += excess
            caught_up[name] += excess
            if (steps := steps + 1) % ITEMS_PER_ITERATION == 0:
                yield

    batches = sum(producer.batches for producer in period.producers)
    batch_price = prices.batch + prices.request * sum(p.requests for p in period.producers) / max(batches, 1)
    led: dict[tuple[str, int], float] = {}
    topics: defaultdict[str, float] = defaultdict(float)
    replication = writing = follower_reads = 0.0
    for name, counts in period.partitions.items():
        writes = counts.bytes_in + batch_price * counts.batches
        reads = prices.read_byte * counts.bytes_out + prices.read * counts.reads
        following = counts.replicated_bytes + prices.batch * counts.replicated_batches
        led[name] = writes + reads + (prices.catch_up_byte - prices.read_byte) * caught_up.get(name, 0.0)
        topics[name[0]] += led[name] + following
        replication += following
        writing += writes
        if counts.replicated_bytes and counts.bytes_out:  # the producers of these records write to another broker
            keeping_up = max(1 - caught_up.get(name, 0.0) / counts.bytes_out, 0.0)
            follower_reads += reads * keeping_up * counts.replicated_bytes / (counts.bytes_in + counts.replicated_bytes)
        if (steps := steps + 1) % ITEMS_PER_ITERATION == 0:
            yield

    traffic = sum(topics.values())
    minimum = MIN_DISK_BYTES if limit is LoadLimit.DISK else (cores or 0.0) / _MAX_SECONDS_PER_BYTE
    total = max(traffic, minimum * seconds, 1.0)
    clients = []
    catching_up = 0.0
    for (client_id, principal), reader in readers.items():
        cost = reader.catch_up * (prices.catch_up_byte + prices.read * reader.reads / max(reader.size, 1))
        catching_up += cost
        if cost:
            rates = {"bytes_per_second": reader.size / seconds, "catch_up_bytes_per_second": reader.catch_up / seconds}
            clients.append(_client(client_id, principal, reader.host, cost / total, writes=False, **rates))
    costs = [p.size + prices.batch * p.batches + prices.request * p.requests for p in period.producers]
    # Producers' counts also include rejected and duplicate batches, which no partition has counted.
    with_reads = max(traffic - replication - follower_reads - catching_up, 0.0) / max(sum(costs), writing, 1.0)
    for producer, cost in zip(period.producers, costs, strict=True):
        if producer.client_id is not None:
            share = cost * with_reads / total
            rates = {"bytes_per_second": producer.size / seconds, "batches_per_second": producer.batches / seconds}
            clients.append(_client(producer.client_id, producer.principal, producer.host, share, writes=True, **rates))
    clients.sort(key=lambda client: -client.share)
    if len(clients) + len(led) > ITEMS_PER_ITERATION:
        yield

    partitions = []
    for name in nlargest(_LISTED, filter(led.__getitem__, led), key=led.__getitem__):
        counts = period.partitions[name]
        size, requests = counts.bytes_in + counts.bytes_out, counts.batches + counts.reads
        partitions.append(
            PartitionShare(*name, round(led[name] / total, 4), round(size / seconds, 1), round(requests / seconds, 1))
        )
    busiest = nlargest(_LISTED, filter(topics.__getitem__, topics), key=topics.__getitem__)
    attribution = LoadAttribution(
        limit=limit,
        topics=[TopicShare(topic, round(topics[topic] / total, 4)) for topic in busiest],
        partitions=partitions,
        clients=clients[:_LISTED],
        replication=round(replication / total, 4),
        unattributed=round(1 - traffic / total, 4),
    )
    return attribution, clients


def _client(client_id: str, principal: str, host: str, share: float, *, writes: bool, **rates: float) -> ClientShare:
    rounded = {name: round(rate, 1) for name, rate in rates.items()}
    return ClientShare(client_id, principal, host.lstrip("/"), writes, round(share, 4), **rounded)
