"""The last in-sync replica of a partition loses its disk, and an operator requests an unclean election.

Every committed record that another disk or the bucket has must stay readable. The option `survivors` is the value of a
`SurvivingCopies`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from enum import Enum
from typing import Final

from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.controller.elections import ElectionType
from sprawl.cluster.metadata.image import PartitionImage
from sprawl_protocol.messages import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
    CreateTopicsResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tools.simulate.clients import read_whole
from tools.simulate.cluster import DIRECTORY, SimulatedCluster
from tools.simulate.links import names_of
from tools.simulate.paces import ClientPace
from tools.simulate.story import Story
from tools.simulate.tier import TOPIC_SETTINGS, SimulatedTier
from tools.simulate.workload import SETTLING, ClientStage, RunningWorkloads
from tools.simulate.workloads.streams_group import streams_settings

FRAGILE_TOPIC: Final = "fragile"
_SETTINGS: Final = {"min.insync.replicas": "2", "log.retention.check.interval.ms": "2000"}
_RECORDS_PER_STEP: Final = 40


class SurvivingCopies(Enum):
    FOLLOWERS = "followers"
    """Two followers, of which the later one in the assignment has more records."""
    FOLLOWER_AND_TIER = "follower and tier"
    """A follower whose log ends before the tier does."""
    TIER = "tier"


_REPLICAS: Final = {
    SurvivingCopies.FOLLOWERS: [1, 2, 3],
    SurvivingCopies.FOLLOWER_AND_TIER: [1, 2],
    SurvivingCopies.TIER: [1],
}


class LostDiskStory(Story):
    name = "lost-disk"

    def build(self) -> ClientStage:
        choices = self.choices
        self._survivors = SurvivingCopies(choices.option("survivors", choices.rng("copies").choice([*SurvivingCopies])))
        self._is_tiered = self._survivors is not SurvivingCopies.FOLLOWERS
        self._written = 0

        pace = replace(ClientPace.drawn(choices.rng("pace")), records=0.5)
        cluster = SimulatedCluster(
            self.simulation,
            3,
            _SETTINGS | streams_settings(pace),
            tier=SimulatedTier() if self._is_tiered else None,
            settings_of=lambda node_id: choices.start_settings(node_id, fixed=_SETTINGS),
        )
        return ClientStage(cluster, names_of(cluster), pace, choices, loses_replicas=True)

    async def begin(self) -> None:
        self.stage.cluster.start()
        await self._until_healthy()

    async def play(self, workloads: RunningWorkloads) -> None:
        await self._create_topic()
        await self._produce()
        await workloads.stop()
        await self._until_healthy()

        surviving = await self._lose_last_in_sync_replica()
        await self.elect()
        await self._until_healthy()

        end = self.replica(self.state.leader).log.log_end_offset
        assert end >= len(surviving), f"the new leader ends at offset {end}, but a copy had {len(surviving)} records"
        await self._produce()
        records = await self._read(end + _RECORDS_PER_STEP)
        assert records[: len(surviving)] == surviving, "records that survived the disk are gone, or have changed"
        self.done[f"unclean election with {self._survivors.value}"] += 1

    async def _lose_last_in_sync_replica(self) -> list[tuple[int, int]]:
        """Returns the committed records that another disk or the bucket has."""
        members = self.stage.cluster.members
        if self._survivors is not SurvivingCopies.TIER:
            await members[2].stop()
        await self._produce()
        end = self.replica(1).high_watermark
        surviving = await self._read(end)

        if self._is_tiered:
            tier = self.replica(1).unified_log.remote_log
            await self.until(lambda: tier is not None and tier.end_offset >= end, "the upload")
        else:
            await members[3].stop()
        assert self.state.isr == (1,)
        await members[1].stop()
        members[1].machine.boot().files.remove_tree(DIRECTORY)
        self.stage.record_lost_logs(1)
        self.stage.cluster.prepare(members[1])

        for member in members.values():
            if not member.up:
                member.restart()
        await self.until(lambda: all(member.ready for member in members.values()), "the start of all brokers")
        assert (self.state.leader, self.state.eligible_leader_replicas) == (-1, ())
        return surviving

    async def _create_topic(self) -> None:
        settings = {"min.insync.replicas": "1", **(TOPIC_SETTINGS if self._is_tiered else {})}
        topic = CreatableTopic(
            name=FRAGILE_TOPIC,
            num_partitions=-1,
            replication_factor=-1,
            assignments=[CreatableReplicaAssignment(partition_index=0, broker_ids=_REPLICAS[self._survivors])],
            configs=[CreatableTopicConfig(name=name, value=value) for name, value in settings.items()],
        )
        client = await self.stage.links().any()
        response = await client.request(CreateTopicsRequest(topics=[topic]), expect=CreateTopicsResponse)
        assert not response.topics[0].error_code, response.topics[0].error_message
        await self._until_healthy()

    async def _produce(self) -> None:
        client = await self.stage.links().to(self.stage.cluster.members[self.state.leader].name)
        for _ in range(_RECORDS_PER_STEP):
            self._written += 1
            batch = build_batch([Record(0, self.stage.runtime.clock.wall_ms(), None, b"%d" % self._written)])
            data = TopicProduceData(name=FRAGILE_TOPIC, partition_data=[PartitionProduceData(index=0, records=batch)])
            request = ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=[data])
            response = await client.request(request, expect=ProduceResponse, version=12)
            assert not response.responses[0].partition_responses[0].error_code, response

    async def _read(self, end: int) -> list[tuple[int, int]]:
        async with asyncio.timeout(SETTLING):
            return await read_whole(self.stage.links(), 0, end, topic=FRAGILE_TOPIC)

    async def elect(self) -> None:
        request = ElectLeadersRequest(election_type=ElectionType.UNCLEAN, topic_partitions=None, timeout_ms=30_000)
        async with asyncio.timeout(SETTLING):
            while self.state.leader < 0:
                with suppress(ClientError):  # the loop retries
                    await (await self.stage.links().any()).request(request, expect=ElectLeadersResponse)
                await asyncio.sleep(0.5)

    @property
    def state(self) -> PartitionImage:
        return self.stage.invariants.newest_image().topics[FRAGILE_TOPIC].partitions[0]

    def replica(self, broker: int) -> Partition:
        return self.stage.cluster.members[broker].node.services.records.partitions.find(FRAGILE_TOPIC, 0)

    async def _until_healthy(self) -> None:
        await self.until(lambda: not self.stage.invariants.unhealthy_reason(), "a healthy cluster")

    async def until(self, condition: Callable[[], bool], goal: str) -> None:
        deadline = self.simulation.now + SETTLING
        while not condition():
            assert self.simulation.now < deadline, (
                f"waited in vain for {goal}: {self.stage.invariants.unhealthy_reason()}"
            )
            await asyncio.sleep(0.25)
