"""A simulated cluster of three nodes with a cloud tier and one topic with known records.

Creates records in memory, on disks and in the bucket, checks the cluster's health, and reads as a client. Record
number n has the value n, so that each served record can be verified.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from typing import Final

from sprawl.base.config.identity import STATE_FILE
from sprawl.base.objects.store import ObjectStore, Policy
from sprawl.base.runtime import Runtime
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.tiers.catalog.catalog import Catalog, SegmentState
from sprawl.broker.tiers.catalog.segments import LOG, MANIFEST, object_name
from sprawl.broker.tiers.service import TierService
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
    CreateTopicsResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
)
from sprawl_protocol.records import check_crc, headers, records_of
from tools.simulate.clients import TOPIC, ClientLinks, Seen, SimulatedProducer
from tools.simulate.cluster import DIRECTORY, SimulatedCluster, SimulatedMember
from tools.simulate.objects import Bucket, InMemory
from tools.simulated_runtime import Simulation

NODES: Final = 3
VICTIM: Final = 1
SETTINGS: Final = {
    "remote.log.storage.system.enable": "true",
    "sprawl.tier.url": "s3://shared/prefix",
    "sprawl.tier.delete.grace.ms": "3000",
    "sprawl.tier.orphan.grace.ms": "20000",
    "sprawl.tier.verify.interval.ms": "20000",
    "log.retention.check.interval.ms": "500",
    "remote.log.manager.task.interval.ms": "200",
    "broker.heartbeat.interval.ms": "200",
    "metadata.log.max.record.bytes.between.snapshots": "2000",
}
_TOPIC_SETTINGS: Final = {
    "remote.storage.enable": "true",
    "internal.segment.bytes": "4500",
    "local.retention.bytes": "15000",
    "file.delete.delay.ms": "500",
    "retention.ms": "-1",
}
_POLICY: Final = Policy(deadline=10.0, attempt=3.0)
_LOOK: Final = 0.1


class CorruptedWorld:
    def __init__(self, simulation: Simulation, replicas: int = NODES) -> None:
        self.simulation = simulation
        self.runtime = simulation.driver.runtime
        self.bucket = Bucket()
        self.cluster = SimulatedCluster(simulation, NODES, SETTINGS, open_store=self.open_store)
        self.links = ClientLinks(self.runtime, [member.name for member in self.cluster.members.values()])
        self.seen = Seen()
        self._replicas = replicas
        self._producing: asyncio.Task[None] | None = None

    @property
    def victim(self) -> SimulatedMember:
        return self.cluster.members[VICTIM]

    async def open_store(self, url: str, runtime: Runtime) -> ObjectStore:
        return ObjectStore(InMemory(self.bucket, runtime), runtime, _POLICY)

    async def start(self) -> None:
        self.cluster.start()
        wanted = [CreatableTopicConfig(name=key, value=value) for key, value in _TOPIC_SETTINGS.items()]
        nodes = [VICTIM, *(each for each in self.cluster.members if each != VICTIM)][: self._replicas]
        assignment = [CreatableReplicaAssignment(partition_index=0, broker_ids=nodes)]
        topic = CreatableTopic(
            name=TOPIC, num_partitions=-1, replication_factor=-1, assignments=assignment, configs=wanted
        )
        while True:
            try:
                client = await self.links.any()
                request = CreateTopicsRequest(topics=[topic], timeout_ms=2000)
                answer = (await client.request(request, expect=CreateTopicsResponse)).topics[0]
                if answer.error_code in (0, ErrorCode.TOPIC_ALREADY_EXISTS):
                    return
            except (ClientError, OSError):
                pass
            await asyncio.sleep(_LOOK)

    async def produced(self, count: int) -> None:
        """Produces this number of records and waits for their acknowledgement."""
        wanted = len(self.seen.acknowledged) + count
        if self._producing is None:
            self._producer = SimulatedProducer(
                self.runtime, [each.name for each in self.cluster.members.values()], 0, self.seen, pause=0.01
            )
        self._producing = asyncio.create_task(self._producer.run())
        while len(self.seen.acknowledged) < wanted:
            if self._producing.done():
                self._producing.result()
            await asyncio.sleep(0.02)
        self._producing.cancel()
        await asyncio.gather(self._producing, return_exceptions=True)
        self._producer._leader = ""

    @property
    def end(self) -> int:
        """Exclusive: the offset behind the last acknowledged record."""
        return max(self.seen.acknowledged.values()) + 1

    # -- looking inside ------------------------------------------------------------------------------------------

    def partition(self, node_id: int) -> Partition | None:
        member = self.cluster.members[node_id]
        services = None if member.node is None or not member.up else member.node.services
        return None if services is None else services.records.partitions.find(TOPIC, 0)

    @property
    def replicas(self) -> dict[int, Partition]:
        found = {node_id: self.partition(node_id) for node_id in self.cluster.members}
        return {node_id: each for node_id, each in found.items() if each is not None}

    @property
    def leader(self) -> Partition | None:
        led = [each for each in self.replicas.values() if each.leading]
        return max(led, key=lambda each: each.leader_epoch, default=None)

    def tiering(self, node_id: int) -> TierService | None:
        node = self.cluster.members[node_id].node
        return None if node is None or node.services is None else node.services.tiers.service

    @property
    def catalog(self) -> Catalog:
        for node_id, partition in self.replicas.items():
            tiering = self.tiering(node_id)
            if partition is self.leader and tiering is not None:
                return tiering.catalogs[(partition.topic_id, 0)]
        return Catalog()

    def unwell(self) -> str:
        """Returns the first problem of the cluster; empty if it is healthy."""
        for member in self.cluster.members.values():
            if not member.up or member.node is None or not member.node.ready:
                return f"node {member.node_id} is down" + (f": {member.endings[-1]}" if member.endings else "")
        leader = self.leader
        insync = None if leader is None else leader.replica.insync
        if leader is None or insync is None or not leader.replica.established:
            return "the partition has no established leader"
        if len(self.replicas) < self._replicas or len(insync.isr) < self._replicas:
            return f"in sync are {sorted(insync.isr)}"
        for partition in self._all_partitions():
            if partition.log.damaged is not None:
                return f"{partition} is damaged: {partition.log.damaged}"
        return ""

    def _all_partitions(self) -> list[Partition]:
        found = []
        for member in self.cluster.members.values():
            if member.node is not None and member.node.services is not None:
                found += list(member.node.services.records.partitions)
        return found

    def tiered_objects(self, *endings: str, on_disk: bool | None = None) -> list[str]:
        """Returns objects of readable segments. `on_disk` selects those that a replica has on its disk, or that none
        has."""
        leader, here = self.leader, min(each.log.local_start_offset for each in self.replicas.values())
        assert leader is not None
        return [
            object_name(leader.topic_id, 0, entry.segment) + ending
            for entry in self.catalog.chain
            for ending in endings or (LOG, MANIFEST)
            if on_disk is None or on_disk == (entry.segment.base_offset >= here)
        ]

    def uploaded(self) -> bool:
        """All that can be in the tier is."""
        leader, catalog = self.leader, self.catalog
        if leader is None or not leader.replica.established:
            return False
        due = leader.log.reader.next_closed(max(catalog.end_offset, 0), leader.last_stable_offset)
        return due is None and {each.state for each in catalog.entries} <= {SegmentState.COPY_FINISHED}

    # -- the victim's state files, which have no bytes here ---------------------------------------------------------

    def state_of_victim(self, name: str = STATE_FILE) -> dict[str, str]:
        return dict(self.victim.machine.disk.names.get(f"{DIRECTORY}/{name}").state or {})

    def put_back(self, state: dict[str, str], name: str) -> bool:
        """Restores an earlier state while the victim is down. Returns False if nothing changed."""
        inode = self.victim.machine.disk.names.get(f"{DIRECTORY}/{name}")
        changed = inode.state != state
        inode.state = dict(state)
        return changed

    def forgotten(self, before: dict[str, str]) -> str:
        """Compares the victim's promises in its earlier state with the present one. Returns a forgotten one, or an
        empty text."""
        then, now = (json.loads(state["quorum"])["value"] for state in (before, self.state_of_victim()))
        if then.get("voted_id", -1) < 0 or now.get("epoch", 0) > then["epoch"]:
            return ""
        same = (now.get("epoch"), now.get("voted_id")) == (then["epoch"], then["voted_id"])
        return "" if same else f"not noticed: its vote in epoch {then['epoch']} is forgotten"

    async def elect_controller(self) -> None:
        """A new epoch of the metadata quorum, in which the victim has voted, or learned of a leader."""
        for member in self.cluster.members.values():
            services = None if member.node is None else member.node.services
            if services is not None and services.quorum.leading:
                member.restart()
                break
        await asyncio.sleep(5)
        await self.until(lambda: not self.unwell())

    async def until(self, holds: Callable[[], bool], wait_limit: float = 60.0) -> bool:
        for _ in range(int(wait_limit / _LOOK)):
            if holds():
                return True
            await asyncio.sleep(_LOOK)
        return holds()

    # -- reading ----------------------------------------------------------------------------------------------------

    async def elect_victim(self) -> None:
        """The victim leads again, if it can."""
        for _ in range(20):
            partition = self.partition(VICTIM)
            if partition is not None and partition.leading:
                return
            try:
                client = await self.links.any()
                await client.request(ElectLeadersRequest(topic_partitions=None), expect=ElectLeadersResponse)
            except (ClientError, OSError):
                pass
            await asyncio.sleep(0.25)

    async def read(self, wait_limit: float = 15.0) -> tuple[str, str]:
        """Reads all acknowledged records from the leaders, and retries refused requests.

        Returns wrong data and the reason for missing data. Both are empty if all is well.
        """
        truth = {offset: value for value, offset in self.seen.acknowledged.items()}
        offset, until = 0, self.end
        refusal, deadline = "", self.simulation.now + wait_limit
        while offset < until:
            if self.simulation.now > deadline:
                return "", refusal or "no answer"
            wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 16)
            request = FetchRequest(max_wait_ms=500, min_bytes=1, topics=[FetchTopic(topic=TOPIC, partitions=[wanted])])
            try:
                leader = (await self.links.leaders(TOPIC))[0]
                client = await self.links.to(leader)
                answer = await client.request(request, version=12, expect=FetchResponse)
            except (ClientError, OSError, KeyError, IndexError):
                await asyncio.sleep(_LOOK)
                continue
            data = answer.responses[0].partitions[0] if answer.responses else None
            if data is None or data.error_code:
                code = answer.error_code if data is None else data.error_code
                if code == ErrorCode.OFFSET_OUT_OF_RANGE:
                    return f"offset {offset} is said not to be there", ""
                refusal = f"offset {offset}: {ErrorCode(code).name}"
                await asyncio.sleep(_LOOK)
                continue
            wrong, offset = _judge(bytes(data.records or b""), truth, offset)
            if wrong:
                return wrong, ""
        return "", ""


def _judge(records: bytes, truth: dict[int, int], offset: int) -> tuple[str, int]:
    for position, header in headers(records):
        if not check_crc(records, position, header):
            return f"a wrong checksum at offset {header.base_offset}", offset
        for each in records_of(records, position):
            if each.offset < offset:
                continue
            if each.offset > offset:
                return f"offset {each.offset} where {offset} is due", offset
            value = int(bytes(each.value or b""))
            if truth.get(offset, value) != value:
                return f"offset {offset} has {value}, not {truth[offset]}", offset
            offset += 1
    return "", offset
