"""A simulated year with all features, in which nothing may grow but the records.

    python -m tools.simulate.year                 365 visits
    python -m tools.simulate.year --visits 16     as in the tests

Nodes cannot be simulated for thirty million seconds. So all machines sleep between two visits, and both of their clocks
go on. During a visit, clients work for some seconds, and `census.py` counts. No node restarts, so that leaks add up.
Times after which state expires are a few visits long, and sizes at which logs are shortened are small.
"""

from __future__ import annotations

import asyncio
import logging
import warnings
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Annotated, Any, Final
from unittest.mock import patch

import typer

from sprawl.metadata.settings import JOURNALS
from sprawl.objects.store import ObjectStore
from sprawl.raft import last_contact, metadata_log
from sprawl.runtime import Runtime
from sprawl.tables import lake_table, table_metadata
from sprawl.tiers import condensing
from tools.simulate import delays, streams_group
from tools.simulate.census import Census, count_bucket, count_node, growing
from tools.simulate.clients import TOPIC, ClientLinks, Seen, SimulatedProducer, check, create, read_whole
from tools.simulate.cluster import PORT, SimulatedCluster
from tools.simulate.consumers import SimulatedCommitter
from tools.simulate.delays import SimulatedDelays
from tools.simulate.fleeting import FleetingTopic
from tools.simulate.group import SimulatedGroup
from tools.simulate.group_times import GroupTimes
from tools.simulate.invariants import Invariants
from tools.simulate.low_limits import LowLimits
from tools.simulate.objects import Bucket, InMemory
from tools.simulate.schemas import SchemaClients
from tools.simulate.sharers import SimulatedShareGroup
from tools.simulate.streams_group import SimulatedStreams, streams_settings
from tools.simulate.transfers import Transfers
from tools.simulated_runtime import Simulation

_YEAR: Final = 365 * 86_400.0
_AWAKE: Final = 24.0
"""Seconds of a visit."""
_PAUSE: Final = 2.0
"""Seconds between two records of a producer."""
_LIFETIME: Final = 2.5
"""Visits after which records, offsets and ids expire."""
_TIMES: Final = GroupTimes(2.0)
_MIRRORED: Final = "mirrored"
_NODE_SETTINGS: Final = {
    "remote.log.storage.system.enable": "true",
    "diskless.storage.system.enable": "true",
    "sprawl.tier.url": "s3://first",
    "sprawl.tier.replica.url": "s3://second",
    "sprawl.table.url": "s3://tables",
    "sprawl.follow": f"source1:{PORT}",
    "default.replication.factor": "3",
    "replica.fetch.wait.max.ms": "5000",
    "remote.log.manager.task.interval.ms": "500",
    "sprawl.tier.backup.interval.ms": "5000",
    "sprawl.tier.delete.grace.ms": "3000",
    "sprawl.tier.orphan.grace.ms": "10000",
    "sprawl.tier.cache.bytes": "10000",
    "log.retention.check.interval.ms": "5000",
    "log.cleaner.backoff.ms": "5000",
    "metadata.log.max.record.bytes.between.snapshots": "4000",
    **streams_settings(_TIMES),
}
_DISKLESS: Final = {"diskless.enable": "true", "diskless.segment.ms": "1000"}
_FOR_EVER: Final = {"retention.ms": "-1", "segment.ms": str(10**12)}
_RECORDS: Final = (
    *("disk bytes: due-N", "disk bytes: transfers-N", "disk keys: * of due", "disk keys: * of transfers"),
    *("* topics/N/N", "* bytes: backup/tier-N.json"),
    *("memory: Catalog._chain", "memory: Catalog._entries", "memory: TierSegment.epochs", "memory: _Partition.*"),
)
"""Counts that grow with the records that are kept for ever. The year checks that these have few segments."""
_CAPPED: Final = (
    *("memory: PartitionManager._deleted", "memory: PreparedProduced._known", "memory: Readers._places"),
    *("memory: HotSegmentCache._where", "memory: HotSegments._heats", "memory: Tail._pieces"),
    *("memory: MemoryBudget._oldest", "* tier-cache", "disk bytes: write-ahead", "memory: ChunkCache.*"),
    *("memory: TierFetching._manifests", "memory: Manifest.chunks", "memory: Origin.configs"),
    "memory: ProducerCounts.connections",  # the watch empties it, and simulated nodes have none
    *(pattern for topic in JOURNALS for pattern in (f"disk bytes: {topic}-N", f"disk keys: * of {topic}")),
)
"""Caches and segments with a limit that the year may not reach."""
_SEGMENTS_PER_VISIT: Final = 5
"""A visit closes a dozen. Visits may be too far apart for their segments to be joined."""


@dataclass(slots=True)
class YearOutcome:
    censuses: list[Census] = field(default_factory=list)

    @property
    def leaks(self) -> dict[str, list[int]]:
        """Returns the counts that have grown, and are no records."""
        growth = growing(self.censuses)
        return {name: growth[name] for name in growth if not _is_among(name, (*_RECORDS, *_CAPPED))}


def _is_among(name: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)


def live_a_year(visits: int, seed: int = 1, visited: Callable[[int], None] = lambda number: None) -> YearOutcome:
    """Raises `AssertionError` if a client sees something wrong."""
    outcome = YearOutcome()
    with warnings.catch_warnings(), _small_limits(), Simulation(seed, strict=False) as world:
        warnings.simplefilter("ignore", RuntimeWarning)  # of coroutines that the end of the world left unawaited
        world.run(_Year(world, visits, outcome, visited).story(), limit=_YEAR + visits * 600)
    return outcome


@contextmanager
def _small_limits() -> Iterator[None]:
    with (
        LowLimits(last_epoch=32_766, snapshot_bytes=1000).applied(),
        patch.multiple(condensing, LEAST_RECORDS=20, _FOR_EACH=0),
        patch.multiple(table_metadata, _FEWEST_SNAPSHOTS=5),
        patch.object(metadata_log, "_ACKNOWLEDGED_MOST_BYTES", 1000),
        patch.object(last_contact, "_MOST_BYTES", 200),
        patch.object(lake_table, "_KEPT_VERSIONS", 3),
    ):
        yield


class _ForgetfulTransfers(Transfers):
    async def _check_offset(self, transactional_id: str) -> None:
        """The offset of a producer expires if it commits none for some visits."""


class _Year:
    def __init__(self, world: Simulation, visits: int, outcome: YearOutcome, visited: Callable[[int], None]) -> None:
        self._world = world
        self._visits = visits
        self._outcome = outcome
        self._visited = visited
        self._runtime = world.driver.runtime
        self._buckets = {f"s3://{name}": Bucket(name) for name in ("first", "second", "tables")}
        lifetime_ms = int(_LIFETIME * _YEAR / visits * 1000)
        self._expiring = {"retention.ms": str(lifetime_ms), "segment.ms": "3600000"}
        expirations = {
            "offsets.retention.minutes": str(lifetime_ms // 60_000),
            "transactional.id.expiration.ms": str(min(lifetime_ms, 2**31 - 1)),
            "producer.id.expiration.ms": str(min(lifetime_ms, 2**31 - 1)),
        }
        self._source = SimulatedCluster(world, 1, machines="source", cluster_id="c291cmNlLW9mLWEteWVhcg")
        self._cluster = SimulatedCluster(world, 3, _NODE_SETTINGS | expirations, open_store=self._open_store)
        self._invariants = Invariants(self._cluster)
        self._names = [member.name for member in self._cluster.members.values()]
        self._links = ClientLinks(self._runtime, self._names)
        self._visited_topics = {
            "plain": self._expiring,
            "compacted": {"cleanup.policy": "compact", "segment.ms": "3600000", "min.cleanable.dirty.ratio": "0.1"},
            "tiered": {**self._expiring, "remote.storage.enable": "true", "local.retention.ms": "1000"},
            "table": {
                **self._expiring,
                "sprawl.table.mode": "json",
                "sprawl.table.target.lag.ms": "3000",
                "sprawl.table.retention.ms": str(lifetime_ms),
                "sprawl.table.history.expire.max-snapshot-age-ms": "1000",
            },
        }

    async def _open_store(self, url: str, runtime: Runtime) -> ObjectStore:
        return ObjectStore(InMemory(self._buckets[url], runtime), runtime)

    async def story(self) -> None:
        runtime, names = self._runtime, self._names
        await self._begin()
        seen = Seen()
        share_group = SimulatedShareGroup(runtime, names, _PAUSE / 4, {"share.key.order.mode": "strict"})
        await share_group.begin()
        judged = [
            share_group,
            _ForgetfulTransfers(runtime, names, 4 * _PAUSE, _FOR_EVER),
            SimulatedDelays(runtime, names, _PAUSE, {}, wrong_ms=1000),
            FleetingTopic(runtime, names, _PAUSE, _DISKLESS | _FOR_EVER),
        ]
        residents = [
            *judged,
            SimulatedProducer(runtime, names, 0, seen, pause=_PAUSE, keys=5),
            SimulatedGroup(runtime, names, 1, _TIMES),
        ]
        schemas = SchemaClients(runtime, self._cluster, _PAUSE)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(client.run()) for client in residents]
            await _for_a_while([schemas], 5 * _PAUSE)
            for number in range(self._visits):
                await self._visit(number)
                await schemas.settle()
                self._count()
                self._visited(number)
                await self._sleep(_YEAR / self._visits)
            for task in tasks:
                task.cancel()
        for client in judged:
            await client.settle()
        check(0, seen, await read_whole(self._links, 0, max(seen.acknowledged.values()) + 1))
        services = self._cluster.members[1].node.services
        segments = len(services.tiers.service.catalogs[services.image().topics[TOPIC].id, 0].chain)
        assert 0 < segments <= _SEGMENTS_PER_VISIT * self._visits, f"{TOPIC} has {segments} segments"
        assert [member.endings for member in self._cluster.members.values()] == [[]] * 3, "no node stops"

    async def _begin(self) -> None:
        self._source.start()
        at_source = ClientLinks(self._runtime, ["source1"])
        await create(at_source, partitions=1, replicas=1, min_isr=1, topic=_MIRRORED, settings=self._expiring)
        self._cluster.start()
        for topic, settings in {TOPIC: _DISKLESS | _FOR_EVER, delays.TOPIC: _FOR_EVER, **self._visited_topics}.items():
            await create(self._links, partitions=1, replicas=3, min_isr=2, topic=topic, settings=settings)

    async def _visit(self, number: int) -> None:
        """Runs clients that never come back: new producer ids, new connections, and a new group."""
        runtime, names = self._runtime, self._names
        visitors = [
            *(
                SimulatedProducer(runtime, names, 0, Seen(), topic=topic, pause=_PAUSE, keys=3)
                for topic in self._visited_topics
            ),
            SimulatedStreams(runtime, names, 1, _TIMES, self._invariants.agreed_epoch),
            SimulatedProducer(runtime, ["source1"], 0, Seen(), topic=_MIRRORED, pause=_PAUSE),
            SimulatedCommitter(runtime, ClientLinks(runtime, names), f"visit-{number}", "plain", 0, 5 * _PAUSE),
        ]
        with patch.object(streams_group, "GROUP", f"application-{number}"):
            await _for_a_while(visitors, _AWAKE)

    def _count(self) -> None:
        counts = [*map(count_node, self._cluster.members.values()), *map(count_bucket, self._buckets.values())]
        self._outcome.censuses.append(sum(counts, Census()))

    async def _sleep(self, seconds: float) -> None:
        machines = list(self._world.nodes.values())

        def wake() -> None:
            for machine in machines:
                machine.resume()

        self._world.at(self._world.now + seconds, wake)
        for machine in machines:
            machine.pause()
        await asyncio.sleep(seconds)


async def _for_a_while(clients: Iterable[Any], seconds: float) -> None:
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(client.run()) for client in clients]
        await asyncio.sleep(seconds)
        for task in tasks:
            task.cancel()


def main(
    visits: Annotated[int, typer.Option(help="Number of visits in the year.", min=16)] = 365,
    seed: Annotated[int, typer.Option(help="Decides the course of the world.")] = 1,
) -> None:
    logging.disable(logging.CRITICAL)
    with typer.progressbar(length=visits, label="visits") as bar:
        outcome = live_a_year(visits, seed, lambda number: bar.update(1))
    leaks = outcome.leaks
    for name, values in growing(outcome.censuses).items():
        course = " ".join(str(values[(len(values) - 1) * part // 8]) for part in range(9))
        verdict = "LEAK" if name in leaks else "records" if _is_among(name, _RECORDS) else "capped"
        typer.echo(f"{verdict:8}{name}: {course}")
    typer.echo(f"{len(outcome.censuses[-1])} counts in {visits} visits, {len(leaks)} leaks")
    raise typer.Exit(1 if leaks else 0)


if __name__ == "__main__":
    typer.run(main)
