"""A simulated year with all features, in which nothing may grow but the records.

    python -m tools.simulate --story year --seed 1 --set visits=365

Nodes cannot be simulated for thirty million seconds. So all machines sleep between two visits, and both of their clocks
go on. During a visit, clients work for some seconds, and `census.py` counts. No node restarts, so that leaks add up.
Times after which state expires are a few visits long, and sizes at which logs are shortened are small.
Without that option, a world has only the first visits of a year, which are too few to show a leak.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from fnmatch import fnmatchcase
from typing import Any, Final
from unittest.mock import patch

from sprawl.metadata.settings import JOURNALS
from sprawl.objects.store import ObjectStore
from sprawl.raft import last_contact, metadata_log
from sprawl.runtime import Runtime
from sprawl.tables import lake_table, table_metadata
from sprawl.tiers import condensing
from tools.simulate.census import Census, count_bucket, count_node, growing
from tools.simulate.clients import ClientLinks, Seen, SimulatedProducer, create
from tools.simulate.cluster import PORT, SimulatedCluster
from tools.simulate.consumers import SimulatedCommitter
from tools.simulate.low_limits import LowLimits
from tools.simulate.objects import Bucket, InMemory
from tools.simulate.paces import ClientPace
from tools.simulate.story import Story
from tools.simulate.workload import RECORDS, ClientStage, RunningWorkloads
from tools.simulate.workloads import delays, fleeting
from tools.simulate.workloads.schemas import SchemaClients
from tools.simulate.workloads.streams_group import SimulatedStreams, streams_settings

_YEAR: Final = 365 * 86_400.0
_AWAKE: Final = 24.0
"""Seconds of a visit."""
_PAUSE: Final = 2.0
"""Seconds between two records of a producer."""
_LIFETIME: Final = 2.5
"""Visits after which records, offsets and ids expire."""
_CENSUS_VISITS: Final = 16
"""The fewest visits in which leaks show."""
_BOUNDED_WORKLOADS: Final = ("records", "group", "share-group", "transactions", "delays", "recreated")
"""Other workloads keep ever more, such as schemas, which a census would take for leaks."""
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


def _settings_of(topic: str) -> dict[str, str]:
    if topic == delays.DELAY_TOPIC:
        return {}
    return _DISKLESS | _FOR_EVER if topic in (RECORDS, fleeting.TOPIC) else _FOR_EVER


def _is_among(name: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)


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


class YearStory(Story):
    name = "year"

    def build(self) -> ClientStage:
        world, choices = self.simulation, self.choices
        self._visits = choices.option("visits", 1 + int(choices.plan.seconds / _AWAKE))
        self._has_census = self._visits >= _CENSUS_VISITS
        self._night = _YEAR / max(self._visits, _CENSUS_VISITS)
        self.limit_seconds += self._visits * (self._night + 600)
        self._censuses: list[Census] = []
        pace = ClientPace(records=2 * _PAUSE) if self._has_census else ClientPace.drawn(choices.rng("pace"))
        self._runtime = world.driver.runtime
        self._buckets = {f"s3://{name}": Bucket(name) for name in ("first", "second", "tables")}
        lifetime_ms = int(_LIFETIME * self._night * 1000)
        self._expiring = {"retention.ms": str(lifetime_ms), "segment.ms": "3600000"}
        expirations = {
            "offsets.retention.minutes": str(lifetime_ms // 60_000),
            "transactional.id.expiration.ms": str(min(lifetime_ms, 2**31 - 1)),
            "producer.id.expiration.ms": str(min(lifetime_ms, 2**31 - 1)),
        }
        if not self._has_census:  # a topic may be undeleted at the next visit
            expirations["sprawl.deleted.topic.retention.ms"] = str(lifetime_ms)
        self._source = SimulatedCluster(world, 1, machines="source", cluster_id="c291cmNlLW9mLWEteWVhcg")
        self._cluster = SimulatedCluster(
            world,
            3,
            _NODE_SETTINGS | expirations | streams_settings(pace),
            open_store=self._open_store,
            settings_of=lambda node_id: choices.start_settings(node_id, fixed=[*_NODE_SETTINGS, "log.roll.ms"]),
        )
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
        return ClientStage(self._cluster, self._names, pace, choices, _settings_of, offsets_expire=True)

    def workloads(self, drawn: Collection[str]) -> Collection[str]:
        return _BOUNDED_WORKLOADS if self._has_census else drawn

    def patched(self) -> AbstractContextManager[object]:
        return _small_limits()

    async def _open_store(self, url: str, runtime: Runtime) -> ObjectStore:
        return ObjectStore(InMemory(self._buckets[url], runtime), runtime)

    async def play(self, workloads: RunningWorkloads) -> None:
        schemas = SchemaClients(self.stage)
        if self._has_census:
            await _for_a_while([schemas], 5 * _PAUSE)
        for number in range(self._visits):
            if number:
                await self._sleep(self._night)
            await self._visit(number)
            self.done["visit"] += 1
            if self._has_census:
                await schemas.check(workloads.losses)
                self._count()

    async def finish(self) -> None:
        assert [member.endings for member in self._cluster.members.values()] == [[]] * 3, "no node stops"
        if not self._has_census:
            return
        growth = growing(self._censuses)
        self.done["growing count"] += len(growth)
        leaks = {name: counts for name, counts in growth.items() if not _is_among(name, (*_RECORDS, *_CAPPED))}
        assert not leaks, f"these counts keep rising: {leaks}"
        services = self._cluster.members[1].node.services
        segments = len(services.tiers.service.catalogs[services.image().topics[RECORDS].id, 0].chain)
        assert 0 < segments <= _SEGMENTS_PER_VISIT * self._visits, f"{RECORDS} has {segments} segments"

    async def begin(self) -> None:
        self._source.start()
        at_source = ClientLinks(self._runtime, ["source1"])
        await create(at_source, partitions=1, replicas=1, min_isr=1, topic=_MIRRORED, settings=self._expiring)
        self._cluster.start()
        for topic, settings in self._visited_topics.items():
            await create(self._links, partitions=1, replicas=3, min_isr=2, topic=topic, settings=settings)

    async def _visit(self, number: int) -> None:
        """Runs clients that never come back: new producer ids, new connections, and a new group."""
        runtime, names = self._runtime, self._names
        visitors = [
            *(
                SimulatedProducer(runtime, names, 0, Seen(), topic=topic, pause=_PAUSE, keys=3)
                for topic in self._visited_topics
            ),
            SimulatedStreams(self.stage, f"application-{number}"),
            SimulatedProducer(runtime, ["source1"], 0, Seen(), topic=_MIRRORED, pause=_PAUSE),
            SimulatedCommitter(runtime, ClientLinks(runtime, names), f"visit-{number}", "plain", 0, 5 * _PAUSE),
        ]
        await _for_a_while(visitors, _AWAKE)

    def _count(self) -> None:
        counts = [*map(count_node, self._cluster.members.values()), *map(count_bucket, self._buckets.values())]
        self._censuses.append(sum(counts, Census()))

    async def _sleep(self, seconds: float) -> None:
        self.slept_seconds += seconds
        machines = list(self.simulation.nodes.values())

        def wake() -> None:
            for machine in machines:
                machine.resume()

        self.simulation.at(self.simulation.now + seconds, wake)
        for machine in machines:
            machine.pause()
        await asyncio.sleep(seconds)


async def _for_a_while(clients: Iterable[Any], seconds: float) -> None:
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(client.run()) for client in clients]
        await asyncio.sleep(seconds)
        for task in tasks:
            task.cancel()
