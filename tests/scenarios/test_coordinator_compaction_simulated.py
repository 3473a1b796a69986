"""Compaction of `__consumer_offsets` keeps what lag monitors and later coordinators need. Three simulated brokers."""

import asyncio
from contextlib import nullcontext
from itertools import count

import pytest

from sprawl.broker.groups.records import OffsetRecord, decode
from sprawl.broker.partitions.fetcher import ReplicaFetcher
from sprawl.cluster.metadata import settings as topic_settings
from sprawl.storage.salvage import salvage_logs
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    DeleteGroupsRequest,
    DeleteGroupsResponse,
    FetchPartition,
    FetchRequest,
    FetchTopic,
)
from sprawl_protocol.records import headers, records_of
from tests.scenarios.group_scene import GROUP, OFFSETS, Consumer
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.cluster import DIRECTORY, services_of
from tools.simulate.planting import Mutant, planted

pytestmark = pytest.mark.long

SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "leader.imbalance.check.interval.seconds": "3600",
    "log.cleaner.backoff.ms": "1000",
}
UNCLEAN = {"offsets.topic.replication.factor": "2", "unclean.leader.election.enable": "true"}
METADATA_BYTES = 4000
COMMITS_PER_SNAPSHOT = 60
_FETCHER = "sprawl.broker.partitions.fetcher:_truncation_loses_state"
_SURVEY = "sprawl.storage.survey:LogSurveyor.survey"
JUDGED_BY_OFFSETS = Mutant("coordinator-log-is-judged-by-its-offsets", _SURVEY, "in SNAPSHOT_TOPICS", "in ()")
FOLDER = f"{DIRECTORY}/{OFFSETS}-0"


@pytest.fixture(autouse=True)
def short_segments(monkeypatch):
    monkeypatch.setitem(topic_settings._FIXED_ATTRIBUTES, "segment_ms", 1000)


class OffsetsScene:
    """An idle group with offset 7, and a busy group that causes snapshots."""

    def __init__(self, world, cluster):
        self.cluster = cluster
        self.client = Consumer(world, cluster)
        self.operator = Operator(world, cluster)
        self.busy_offsets = count()
        self.monitor_position = 0
        self.monitor_view = {}

    async def begin(self):
        self.cluster.start()
        await self.operator.make_topic(1, 2, 3)
        while await self.operator.voters() != [1, 2, 3]:
            await asyncio.sleep(0.1)
        assert await self.client.commit(7) is ErrorCode.NONE
        await self.until_in_sync()

    def partition_on(self, broker):
        return next((part for part in services_of(broker).records.partitions if part.topic == OFFSETS), None)

    def replicas(self):
        return {broker: part for broker in self.cluster.up if broker.ready and (part := self.partition_on(broker))}

    async def leader(self):
        while not (leaders := [broker for broker, partition in self.replicas().items() if partition.leading]):
            await asyncio.sleep(0.1)
        return leaders[0]

    async def until_in_sync(self):
        while True:
            partition = services_of(await self.leader()).image().topics[OFFSETS].partitions[0]
            if len(partition.isr) == len(partition.replicas):
                return
            await asyncio.sleep(0.1)

    async def commit(self, group, offset, metadata=""):
        request = self.client.commit_request(offset)
        request.group_id = group
        request.topics[0].partitions[0].committed_metadata = metadata
        response = await self.client.ask(request, None, 8)
        assert response.topics[0].partitions[0].error_code == ErrorCode.NONE

    async def delete_group(self, group):
        client = await self.client.links.to((await self.leader()).name)
        response = await client.request(DeleteGroupsRequest(groups_names=[group]), expect=DeleteGroupsResponse)
        assert response.results[0].error_code == ErrorCode.NONE

    async def cause_snapshot(self):
        await asyncio.sleep(1.5)
        for _ in range(COMMITS_PER_SNAPSHOT):
            await self.commit("busy", next(self.busy_offsets), "x" * METADATA_BYTES)

    async def compact(self):
        """Returns once all running replicas have compacted the records that exist now."""
        end = self.partition_on(await self.leader()).log.log_end_offset
        await self.cause_snapshot()
        while any(partition.log.index.compacted_until() < end for partition in self.replicas().values()):
            await asyncio.sleep(0.01)

    async def monitor(self):
        """Continues to read the topic as a lag monitor does. Returns the offsets by group."""
        while True:
            wanted = FetchPartition(partition=0, fetch_offset=self.monitor_position, partition_max_bytes=1 << 20)
            request = FetchRequest(topics=[FetchTopic(topic=OFFSETS, partitions=[wanted])], max_bytes=1 << 20)
            client = await self.client.links.to((await self.leader()).name)
            data = (await client.request(request, 11)).responses[0].partitions[0]
            assert data.error_code == ErrorCode.NONE
            if self.monitor_position == data.high_watermark:
                return self.monitor_view

            for position, header in headers(data.records):
                for record in records_of(data.records, position):
                    self._observe(decode(bytes(record.key), record.value and bytes(record.value)))
                self.monitor_position = header.next_offset

    def _observe(self, record):
        assert record is not None, "a lag monitor cannot decode the record"
        if isinstance(record, OffsetRecord) and record.committed is None:
            self.monitor_view.pop(record.group_id, None)
        elif isinstance(record, OffsetRecord):
            self.monitor_view[record.group_id] = record.committed.offset


def simulate(story, settings):
    async def scenario(cluster):
        scene = OffsetsScene(cluster.world, cluster)
        await scene.begin()
        await story(scene)

    run_cluster(scenario, 3, SETTINGS | settings, seed=3, limit=300, start=False)


@pytest.mark.parametrize("cleaner", ["true", "false"])
def test_lagging_monitor_sees_deletions_and_latest_offsets_after_compaction(cleaner):
    async def story(scene):
        await scene.commit("deleted", 3)
        assert await scene.monitor() == {GROUP: 7, "deleted": 3}

        await scene.delete_group("deleted")
        for _ in range(4):
            await scene.compact()

        assert await scene.monitor() == {GROUP: 7, "busy": 4 * COMMITS_PER_SNAPSHOT - 1}
        for partition in scene.replicas().values():
            assert partition.log.log_start_offset == 0
            assert partition.log.size_bytes < 2 * COMMITS_PER_SNAPSHOT * METADATA_BYTES

    simulate(story, {"log.cleaner.enable": cleaner})


@pytest.mark.parametrize("durability", ["disk", "memory"])
def test_power_failure_after_a_compaction_keeps_the_offsets_of_an_idle_group(durability):
    async def story(scene):
        await scene.compact()
        for broker in scene.cluster.up:
            broker.crash()
        scene.cluster.start()
        assert await scene.client.committed() == 7

    simulate(story, {"sprawl.durability": durability})


@pytest.mark.parametrize("has_planted_bug", [False, True])
@pytest.mark.parametrize("high_watermark", ["known", "lost"])
def test_replica_that_truncates_its_snapshot_after_an_unclean_election_keeps_idle_groups(
    monkeypatch, high_watermark, has_planted_bug
):
    async def story(scene):
        await scene.commit("deleted", 3)
        await scene.delete_group("deleted")  # otherwise one empty batch spans all offsets, and is truncated as a whole
        compacted = await scene.leader()
        (stale,) = scene.replicas().keys() - {compacted}
        await stale.stop()
        await scene.compact()
        await compacted.stop()

        stale.start()
        await scene.commit("busy", 0)
        compacted.start()
        await scene.until_in_sync()

        await stale.stop()
        assert await scene.client.committed() == (-1 if has_planted_bug else 7)

    truncate = ReplicaFetcher._truncate

    async def truncate_without_high_watermark(fetcher, partition, epoch, end_offset):
        partition.replica.high_watermark = 0
        await truncate(fetcher, partition, epoch, end_offset)

    if high_watermark == "lost":
        monkeypatch.setattr(ReplicaFetcher, "_truncate", truncate_without_high_watermark)
    condition = "True" if high_watermark == "known" else "(await find_replay_range(log_, target)).has_gaps"
    bug = Mutant("truncation-keeps-a-log-without-snapshot", _FETCHER, f"return {condition}", "return False")
    with planted(bug) if has_planted_bug else nullcontext():
        simulate(story, UNCLEAN)


def segments_of(broker):
    names = broker.machine.disk.names
    paths = sorted(f"{FOLDER}/{name}" for name in names.entries(FOLDER) if name.endswith(".log"))
    return [path for path in paths if names.get(path).data]


@pytest.mark.parametrize("has_planted_bug", [False, True])
def test_lost_snapshot_is_replaced_with_the_history_of_a_lagging_replica(has_planted_bug):
    async def story(scene):
        leader = await scene.leader()
        (lagging,) = scene.replicas().keys() - {leader}
        await lagging.stop()
        await scene.compact()
        await leader.stop()
        leader.machine.disk.delete(segments_of(leader)[-1])

        leader.restart()
        lagging.restart()
        await eventually(lambda: (part := scene.replicas().get(leader)) and is_final(part.log.damage.loss), 60)
        await leader.stop()
        [loss] = await leader.machine.run(salvage_logs(leader.machine.boot(), DIRECTORY, dry_run=False))
        assert len(loss.lost) == 1
        leader.restart()
        assert await scene.client.committed() == (-1 if has_planted_bug else 7)

    def is_final(loss):
        return loss is not None and not loss.unasked

    with planted(JUDGED_BY_OFFSETS) if has_planted_bug else nullcontext():
        simulate(story, {"offsets.topic.replication.factor": "2"})


@pytest.mark.parametrize("has_planted_bug", [False, True])
def test_damage_before_the_newest_snapshot_is_discarded_without_an_operator(monkeypatch, has_planted_bug):
    async def story(scene):
        leader = await scene.leader()
        for _ in range(3):
            await scene.cause_snapshot()
        await leader.stop()
        data = leader.machine.disk.names.get(segments_of(leader)[0]).data
        data[data.index(b"x" * METADATA_BYTES)] ^= 1

        leader.restart()
        await eventually(lambda: leader in scene.replicas(), 60)
        log = scene.partition_on(leader).log
        await eventually(lambda: log.damage.loss or scene.partition_on(leader).log.log_start_offset, 60)
        assert bool(log.damage.loss) == has_planted_bug
        if not has_planted_bug:
            await scene.commit("busy", 1000)
            assert await scene.client.committed() == 7

    monkeypatch.delitem(topic_settings._FIXED_ATTRIBUTES, "segment_ms")
    with planted(JUDGED_BY_OFFSETS) if has_planted_bug else nullcontext():
        simulate(story, {"offsets.topic.replication.factor": "1", "sprawl.scrub.interval.ms": "2000"})
