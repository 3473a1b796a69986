"""Simulates a year with all features, and checks that nothing grows except the records.

    python -m tools.simulate --story year --seed 1 --set visits=365

Simulating thirty million seconds would take too long. So all machines are suspended between visits, while both of their
clocks advance. During a visit, clients run for a few seconds, and `census.py` counts the state. Each node restarts
once, early in the year, so that leaks accumulate afterwards. At the end, all disks are lost and the cluster is
restored. State expires after a few visits, and all caches and logs have small limits. Without the option `visits`, a
world has too few visits to show a leak.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from typing import Any, Final
from unittest.mock import patch

from sprawl.base.reporting import producer_traffic
from sprawl.base.runtime import Runtime
from sprawl.broker.groups import rebalance_history
from sprawl.broker.partitions import manager
from sprawl.cluster.metadata import settings as topic_settings
from sprawl.cluster.raft import last_contact, metadata_log
from sprawl.features.tables.iceberg import lake_table, table_metadata
from sprawl.node import node
from sprawl.storage.log.tail import MemoryBudget
from sprawl.tiers.catalog import condensing
from sprawl.tiers.catalog.pages import CatalogReader
from sprawl.tiers.catalog.segments import objects_of
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.read import fetching, hot_segments, reading
from sprawl.tiers.upload import paging
from tools.harness.waiting import eventually
from tools.simulate.census import Census, count_bucket, count_node, growing
from tools.simulate.clients import ClientLinks, ProducerHistory, SimulatedProducer, create
from tools.simulate.cluster import PORT, SimulatedCluster
from tools.simulate.consumers import SimulatedCommitter
from tools.simulate.losses import promise_of_restore
from tools.simulate.low_limits import LowLimits
from tools.simulate.objects import Bucket, InMemory
from tools.simulate.paces import ClientPace
from tools.simulate.stories.restore import restore_first_node
from tools.simulate.story import Story
from tools.simulate.workload import RECORDS, ClientStage, RunningWorkloads
from tools.simulate.workloads import delays, fleeting
from tools.simulate.workloads.schemas import SchemaClients
from tools.simulate.workloads.streams_group import SimulatedStreams, streams_settings

_YEAR: Final = 365 * 86_400.0
_VISIT_SECONDS: Final = 24.0
"""The duration of a visit, in seconds."""
_RECORD_INTERVAL_SECONDS: Final = 2.0
"""Seconds between two records of a producer."""
_EXPIRY_VISITS: Final = 2.5
"""The number of visits after which records, offsets and IDs expire."""
_CENSUS_VISITS: Final = 16
"""The minimum number of visits that reveals leaks."""
_BOUNDED_WORKLOADS: Final = ("records", "group", "share-group", "transactions", "delays", "recreated")
"""Other workloads accumulate state, such as schemas, which the census would report as leaks."""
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
    "sprawl.tier.cache.bytes": "2000",
    "sprawl.tier.page.segments": "16",
    "log.retention.check.interval.ms": "5000",
    "log.cleaner.backoff.ms": "5000",
    "metadata.log.max.record.bytes.between.snapshots": "4000",
}
_DISKLESS: Final = {"diskless.enable": "true", "diskless.segment.ms": "1000"}
_UNLIMITED_RETENTION: Final = {"retention.ms": "-1"}
_TIERED: Final = {"remote.storage.enable": "true", "local.retention.ms": "1000", "segment.ms": "3600000"}
_COST_OF_A_PAGE: Final = {
    **dict.fromkeys(("memory: Catalog._chain", "memory: Catalog._entries", "memory: Catalog._pages"), 3),
    **dict.fromkeys(("memory: _Partition.present_ids", "memory: _Partition.referenced"), 1),
    "memory: _Partition.referenced_by_content": 4,
    "memory: TierSegment.epochs": 9,
    **dict.fromkeys(("first bytes: backup/tier-N.json", "second bytes: backup/tier-N.json"), 220),
}
"""Records that are kept for ever add pages to the catalog. The census subtracts their cost on three nodes."""


def _settings_of(topic: str) -> dict[str, str]:
    if topic == delays.DELAY_TOPIC:
        return {}
    return _DISKLESS | _UNLIMITED_RETENTION if topic in (RECORDS, fleeting.TOPIC) else _TIERED | _UNLIMITED_RETENTION


@contextmanager
def _small_limits() -> Iterator[None]:
    begin = MemoryBudget.__init__
    with (
        LowLimits(last_epoch=32_766, snapshot_bytes=1000).applied(),
        patch.multiple(condensing, MIN_RECORDS=20, _RECORDS_PER_ENTRY=1),
        patch.multiple(table_metadata, _MIN_SNAPSHOTS=5),
        patch.object(metadata_log, "_MAX_ACKNOWLEDGED_BYTES", 1000),
        patch.object(last_contact, "_MAX_BYTES", 200),
        patch.object(lake_table, "_KEPT_VERSIONS", 3),
        patch.multiple(paging, _UNPAGED_SEGMENTS=1, _MIN_PAGED_SEGMENTS=2),
        patch.multiple(fetching, _CACHED_MANIFESTS=4, _CACHED_PAGES=2),
        patch.multiple(hot_segments, _MAX_TRACKED_SEGMENTS=2, _MAX_LOCATIONS=2),
        patch.object(MemoryBudget, "__init__", lambda budget, _, *frames: begin(budget, 20_000, *frames)),
        patch.object(rebalance_history, "KEPT", 2),
        patch.object(node, "WAL_SEGMENT_BYTES", 8000),  # or its files would grow with the largest frame so far
        patch.object(reading, "_MAX_READ_POSITIONS", 2),
        patch.object(manager, "_MAX_DELETED", 8),
        patch.object(producer_traffic, "_MAX_CONNECTIONS", 4),
        patch.dict(topic_settings._FIXED_ATTRIBUTES, segment_ms=3_600_000),
    ):
        yield


class YearStory(Story):
    name = "year"

    def build(self) -> ClientStage:
        world, choices = self.simulation, self.choices
        self._visits = choices.option("visits", 1 + int(choices.plan.seconds / _VISIT_SECONDS))
        self._has_census = self._visits >= _CENSUS_VISITS
        self._restarts = choices.option("restarts", self._has_census)
        self._seconds_between_visits = _YEAR / max(self._visits, _CENSUS_VISITS)
        self.limit_seconds += self._visits * (self._seconds_between_visits + 600)
        self._censuses: list[Census] = []
        pace = (
            ClientPace(records=2 * _RECORD_INTERVAL_SECONDS)
            if self._has_census
            else ClientPace.drawn(choices.rng("pace"))
        )
        self._runtime = world.driver.runtime
        self._buckets = {f"s3://{name}": Bucket(name) for name in ("first", "second", "tables")}
        lifetime_ms = int(_EXPIRY_VISITS * self._seconds_between_visits * 1000)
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
            "tiered": self._expiring | _TIERED,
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
            await _run_clients([schemas], 5 * _RECORD_INTERVAL_SECONDS)
        for number in range(self._visits):
            if number:
                await self._suspend_machines(self._seconds_between_visits)
            await self._visit(number)
            self.done["visit"] += 1
            if self._has_census:
                await schemas.check(workloads.losses)
                await self._take_census()
            if self._restarts and (member := self._cluster.members.get(number + 1)) is not None:
                await member.stop()
                member.start()
                await eventually(lambda member=member: member.ready)
                self.done["restart"] += 1
        if self._restarts:
            await self._restore(workloads)

    async def _restore(self, workloads: RunningWorkloads) -> None:
        await workloads.stop()
        for member in self._cluster.members.values():
            member.crash()
            member.machine.disk.wipe()
        report = await restore_first_node(self.stage, self.choices, self._open_store)
        assert not [text for text in report.damages if fleeting.TOPIC not in text], report.damages
        workloads.losses.add(promise_of_restore(self.simulation, report, self.stage.is_diskless, self.stage.wrong_ms))
        self.done["restore"] += 1

    async def finish(self) -> None:
        assert [member.endings for member in self._cluster.members.values()] == [[]] * 3, "no node stops by itself"
        if self._has_census:
            leaks = growing(self._censuses)
            assert not leaks, f"these counts keep rising: {leaks}"

    async def begin(self) -> None:
        self._source.start()
        at_source = ClientLinks(self._runtime, ["source1"])
        await create(at_source, partitions=1, replicas=1, min_isr=1, topic=_MIRRORED, settings=self._expiring)
        self._cluster.start()
        for topic, settings in self._visited_topics.items():
            await create(self._links, partitions=1, replicas=3, min_isr=2, topic=topic, settings=settings)

    async def _visit(self, number: int) -> None:
        """Runs one-time clients, with new producer IDs, new connections and a new group."""
        runtime, names = self._runtime, self._names
        visitors = [
            *(
                SimulatedProducer(
                    runtime, names, 0, ProducerHistory(), topic=topic, pause=_RECORD_INTERVAL_SECONDS, keys=3
                )
                for topic in self._visited_topics
            ),
            SimulatedStreams(self.stage, f"application-{number}"),
            SimulatedProducer(
                runtime, ["source1"], 0, ProducerHistory(), topic=_MIRRORED, pause=_RECORD_INTERVAL_SECONDS
            ),
            SimulatedCommitter(
                runtime, ClientLinks(runtime, names), f"visit-{number}", "plain", 0, 5 * _RECORD_INTERVAL_SECONDS
            ),
        ]
        await _run_clients(visitors, _VISIT_SECONDS)

    async def _take_census(self) -> None:
        """Counts the objects in memory, except those for records with unlimited retention."""
        census = sum(map(count_node, self._cluster.members.values()), Census())
        buckets = [replace(bucket, objects=dict(bucket.objects)) for bucket in self._buckets.values()]
        services = self._cluster.members[1].node.services
        topics = [topic for name, topic in services.image().topics.items() if name in self.stage.topics]
        keys = [(topic.id, partition.index) for topic in topics for partition in topic.partitions]
        chains = {key: services.tiers.service.catalogs[key].chain for key in keys}
        reader = CatalogReader(ObjectStore(InMemory(buckets[0], self._runtime), self._runtime))
        for key, chain in chains.items():
            entries = [*chain, *[entry async for entry in reader.walk(key, chain)]]
            for name in (name for entry in entries for name in objects_of(key, entry.segment)):
                for bucket in buckets:
                    bucket.objects.pop(name, None)
        census = sum(map(count_bucket, buckets), census)
        pages = self.done["page"] = sum(bool(entry.segment.paged) for chain in chains.values() for entry in chain)
        self._censuses.append(census - Census({name: cost * pages for name, cost in _COST_OF_A_PAGE.items()}))

    async def _suspend_machines(self, seconds: float) -> None:
        self.slept_seconds += seconds
        machines = list(self.simulation.nodes.values())

        def wake() -> None:
            for machine in machines:
                machine.resume()

        self.simulation.at(self.simulation.now + seconds, wake)
        for machine in machines:
            machine.pause()
        await asyncio.sleep(seconds)


async def _run_clients(clients: Iterable[Any], seconds: float) -> None:
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(client.run()) for client in clients]
        await asyncio.sleep(seconds)
        for task in tasks:
            task.cancel()
