"""Helpers for two linked clusters, and for comparing their logs batch by batch."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Mapping
from itertools import product
from typing import Any, Final, NamedTuple

import msgspec

from sprawl.base.wire.client import ClientError, KafkaClient, NotConnectedError
from sprawl.features.links.feature import FIRST_LINK
from sprawl.tiers.objects.opening import OpenStore, open_store
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopic,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchResponse,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch, headers, read_header
from tools.simulate.clients import PAUSE, TOPIC, ClientLinks
from tools.simulate.cluster import PORT, SimulatedCluster, SimulatedMember
from tools.simulated_runtime import NodeDownError, Simulation

_EARLIEST: Final = -2
_LATEST: Final = -1
_LAST_OFFSET_DELTA: Final = 23
_PRODUCER: Final = 43
_RECORD_COUNT: Final = 57
_WAIT_LIMIT_SECONDS: Final = 180.0
_GROUP: Final = "billing"
_FOLLOWER_ID: Final = "Zm9sbG93aW5nLWNsdXN0ZX"


class StoredBatch(NamedTuple):
    base_offset: int
    leader_epoch: int
    content: bytes


def following_cluster(
    world: Simulation,
    source: SimulatedCluster,
    nodes: int,
    settings: dict[str, str] | None = None,
    open_store: OpenStore = open_store,
    settings_of: Callable[[int], Mapping[str, str]] = lambda _: {},
) -> SimulatedCluster:
    """Returns a second cluster, on separate hosts, that has a link to `source` from its first start."""
    brokers = ",".join(f"{member.name}:{PORT}" for member in source.members.values())
    given = {"sprawl.follow": brokers, "default.replication.factor": str(min(nodes, 3)), **(settings or {})}
    return SimulatedCluster(
        world, nodes, given, open_store=open_store, machines="m", cluster_id=_FOLLOWER_ID, settings_of=settings_of
    )


def names_of(cluster: SimulatedCluster) -> list[str]:
    return [member.name for member in cluster.members.values()]


def clients_of(cluster: SimulatedCluster) -> ClientLinks:
    return ClientLinks(cluster.world.driver.runtime, names_of(cluster))


def set_distance(source: SimulatedCluster, copy: SimulatedCluster, round_trip: float) -> None:
    """Sets the network round-trip time between two clusters."""
    for there, here in product(source.members.values(), copy.members.values()):
        for names in ((there.name, here.name), (here.name, there.name)):
            copy.world.links.between(*names).distance = round_trip / 2


async def order(cluster: SimulatedCluster, name: str, *, channel: str = "", **given: Any) -> Any:
    """Sends a request about links, as `sprawl-admin link` does. Raises `ApiError`, `ClientError`."""
    for member in cluster.world.driver.runtime.rng.sample(cluster.up, len(cluster.up)):
        services = None if member.node is None else member.node.services
        if services is not None:
            call = services.metadata.calls.served[f"links {name}"]
            asking = services.metadata.calls.ask_controller(call, call.parse_query(given), channel=channel)
            return msgspec.to_builtins(await member.machine.run(asking))
    raise NotConnectedError("no node is up")


async def order_until_done(cluster: SimulatedCluster, name: str, **given: Any) -> Any:
    """Retries a request about the first link until it succeeds for all topics, and returns its response."""
    clock, rng = cluster.world.driver.runtime.clock, cluster.world.driver.runtime.rng
    until = clock.monotonic() + _WAIT_LIMIT_SECONDS
    while True:
        try:
            told = await order(cluster, name, link_name=FIRST_LINK, **given)
            problem = next((each["problem"] for each in told if each["problem"]), "") if "topics" in given else ""
        except (ApiError, ClientError, OSError, NodeDownError) as refusal:  # it may have been carried out nonetheless
            problem = repr(refusal)
        if not problem:
            return told
        assert clock.monotonic() < until, f"{name} is refused for good: {problem}"
        await asyncio.sleep(rng.uniform(0.1, 1))


async def send(
    links: ClientLinks, partition: int, now_ms: int, count: int = 1, *, acks: int = -1, topic: str = TOPIC
) -> int:
    """Produces one batch without retries, and returns the offset after it. Raises `ClientError`, `KeyError`."""
    return await send_records(links, topic, partition, [Record(0, now_ms, None, b"0")] * count, acks) + count


async def send_records(links: ClientLinks, topic: str, partition: int, records: list[Record], acks: int = -1) -> int:
    """Produces one batch without retries, and returns its base offset. Raises `ClientError`, `KeyError`."""
    data = PartitionProduceData(index=partition, records=bytes(build_batch(records)))
    request = ProduceRequest(
        acks=acks, timeout_ms=2000, topic_data=[TopicProduceData(name=topic, partition_data=[data])]
    )
    client = await links.to((await links.leaders(topic))[partition])
    told = (await client.request(request, version=12, expect=ProduceResponse)).responses[0].partition_responses[0]
    if told.error_code:
        raise ClientError(f"the leader answers {told.error_code}")
    return told.base_offset


async def delete_records(links: ClientLinks, partition: int, offset: int, *, topic: str = TOPIC) -> None:
    """Deletes the records before `offset`. Raises `ClientError`, `KeyError`."""
    wanted = DeleteRecordsTopic(
        name=topic, partitions=[DeleteRecordsPartition(partition_index=partition, offset=offset)]
    )
    client = await links.to((await links.leaders(topic))[partition])
    answer = await client.request(DeleteRecordsRequest(topics=[wanted], timeout_ms=2000), expect=DeleteRecordsResponse)
    if error := answer.topics[0].partitions[0].error_code:
        raise ClientError(f"the leader answers {error}")


def replicas_of(cluster: SimulatedCluster, partition: int) -> list[SimulatedMember]:
    """Returns the nodes that have a partition, the leader first. Raises `KeyError`."""
    for member in cluster.up:
        if member.node is not None and member.node.services is not None:
            found = member.node.services.image().topics[TOPIC].partitions[partition]
            return [cluster.members[each] for each in sorted(found.replicas, key=lambda each: each != found.leader)]
    raise KeyError("no node is up")


def start_of(member: SimulatedMember, partition: int) -> int:
    """Returns a replica's log start offset. Raises `KeyError` if the log is not open."""
    services = None if member.node is None else member.node.services
    found = None if services is None else services.records.partitions.find(TOPIC, partition)
    if found is None:
        raise KeyError(f"{member.name} does not have the partition")
    return found.log.log_start_offset


def without_producer(batch: StoredBatch) -> tuple[int, bytes]:
    """Returns a batch without its producer fields, so that it can be compared with a copy by another producer."""
    return batch.base_offset, batch.content[_LAST_OFFSET_DELTA:_PRODUCER] + batch.content[_RECORD_COUNT:]


async def stored_batches(links: ClientLinks, partition: int, until: int, *, topic: str = TOPIC) -> list[StoredBatch]:
    """Reads a partition from its leader, up to offset `until`."""
    found: list[StoredBatch] = []
    offset = 0
    while offset < until:
        try:
            leader = (await links.leaders(topic)).get(partition)
            if leader is None:
                await asyncio.sleep(PAUSE)
                continue
            wanted = FetchPartition(partition=partition, fetch_offset=offset, partition_max_bytes=1 << 20)
            request = FetchRequest(
                max_wait_ms=500, min_bytes=1, session_epoch=-1, topics=[FetchTopic(topic=topic, partitions=[wanted])]
            )
            answer = await (await links.to(leader)).request(request, version=12, expect=FetchResponse)
        except ClientError, OSError:
            await asyncio.sleep(PAUSE)
            continue
        data = answer.responses[0].partitions[0] if answer.responses else None
        if data is None or data.error_code:
            await asyncio.sleep(PAUSE)
            continue
        records = bytes(data.records or b"")
        for position, header in headers(records):
            if offset < header.next_offset <= until:
                content = records[position : position + header.size]
                found.append(StoredBatch(header.base_offset, header.partition_leader_epoch, content))
            offset = max(offset, header.next_offset)
    return found


async def log_bounds(links: ClientLinks, topic: str, partition: int, *, committed: bool = False) -> tuple[int, int]:
    """Returns a partition's log start offset and high watermark. Raises `ClientError`, `KeyError`."""
    client = await links.to((await links.leaders(topic))[partition])
    found = []
    for time in (_EARLIEST, _LATEST):
        asked = ListOffsetsTopic(
            name=topic, partitions=[ListOffsetsPartition(partition_index=partition, timestamp=time)]
        )
        request = ListOffsetsRequest(replica_id=-1, isolation_level=int(committed), topics=[asked])
        answer = await client.request(request, expect=ListOffsetsResponse)
        data = answer.topics[0].partitions[0]
        if data.error_code:
            raise ClientError(f"the leader answers {data.error_code}")
        found.append(data.offset)
    return found[0], found[1]


async def replica_batches(
    links: ClientLinks, node: str, partition: int, start: int, end: int, *, topic: str = TOPIC
) -> list[StoredBatch]:
    """Fetches the batches from `start` to `end` from one replica. Raises `ClientError`."""
    found: list[StoredBatch] = []
    client, offset = await links.to(node), start
    while offset < end:
        wanted = FetchPartition(partition=partition, fetch_offset=offset, partition_max_bytes=1 << 20)
        request = FetchRequest(session_epoch=-1, topics=[FetchTopic(topic=topic, partitions=[wanted])])
        answer = await client.request(request, version=12, expect=FetchResponse)
        data = answer.responses[0].partitions[0]
        records = bytes(data.records or b"")
        if data.error_code or not records:
            raise ClientError(f"{node} has no records from offset {offset} on, error {data.error_code}")
        for position, header in headers(records):
            if header.next_offset > offset:
                content = records[position : position + header.size]
                found.append(StoredBatch(header.base_offset, header.partition_leader_epoch, content))
                offset = header.next_offset
    return found


class LinkedGroups:
    """Commits a group's offsets on the source, and checks the synced offsets on the copy."""

    def __init__(self, at_source: ClientLinks, at_copy: ClientLinks, rng: random.Random) -> None:
        self._at_source = at_source
        self._at_copy = at_copy
        self._rng = rng

    async def commit(self, topic: str, partitions: int) -> None:
        """Repeatedly commits the end offset of each partition."""
        while True:
            await asyncio.sleep(self._rng.uniform(0.1, 1))
            try:
                ends = {index: (await log_bounds(self._at_source, topic, index))[1] for index in range(partitions)}
                ahead = self._rng.choice((0, 0, 50))  # as if the copy were behind
                told = [
                    OffsetCommitRequestPartition(partition_index=each, committed_offset=ends[each] + ahead)
                    for each in ends
                ]
                request = OffsetCommitRequest(
                    group_id=_GROUP, topics=[OffsetCommitRequestTopic(name=topic, partitions=told)]
                )
                client = await self._coordinator(self._at_source)
                await client.request(request, version=8, expect=OffsetCommitResponse)
            except ClientError, OSError, KeyError:
                continue

    async def watch(self, topic: str) -> None:
        """Checks that no committed offset on the copy exceeds its high watermark. Raises `AssertionError`."""
        while True:
            await asyncio.sleep(0.5)
            try:
                client = await self._coordinator(self._at_copy)
                request = OffsetFetchRequest(group_id=_GROUP, topics=None)
                answer = await client.request(request, version=7, expect=OffsetFetchResponse)
                for told in (each for one in answer.topics if one.name == topic for each in one.partitions):
                    end = (await log_bounds(self._at_copy, topic, told.partition_index))[1]
                    assert told.committed_offset <= end, f"offset {told.committed_offset} is above the end, {end}"
            except ClientError, OSError, KeyError:
                continue

    async def _coordinator(self, links: ClientLinks) -> KafkaClient:
        """Returns a connection to the group's coordinator. Raises `ClientError`."""
        request = FindCoordinatorRequest(key=_GROUP, key_type=0)
        found = await (await links.any()).request(request, version=3, expect=FindCoordinatorResponse)
        if found.error_code:
            raise ClientError(f"no coordinator: {found.error_code}")
        return await links.to(found.host)


class EpochReader:
    """A consumer that detects log truncation (KIP-320).

    After each leader epoch change, it validates its position and drops the records that were truncated.
    """

    def __init__(self, links: ClientLinks, partition: int, *, topic: str = TOPIC) -> None:
        self._links = links
        self._partition = partition
        self._topic = topic
        self._epoch = -1
        self._start = 0
        self.batches: list[StoredBatch] = []

    @property
    def next_offset(self) -> int:
        return read_header(self.batches[-1].content).next_offset if self.batches else self._start

    async def run(self) -> None:
        while True:
            try:
                leader, epoch = (await self._links.leadership(self._topic))[self._partition]
                client = await self._links.to(leader)
                if epoch > self._epoch and self.batches:
                    await self._validate(client, epoch)
                self._epoch = max(epoch, self._epoch)
                while await self._fetch(client):
                    pass
            except ClientError, OSError, KeyError:
                pass
            await asyncio.sleep(PAUSE)

    async def _validate(self, client: KafkaClient, epoch: int) -> None:
        asked = OffsetForLeaderPartition(
            partition=self._partition, current_leader_epoch=epoch, leader_epoch=self.batches[-1].leader_epoch
        )
        request = OffsetForLeaderEpochRequest(topics=[OffsetForLeaderTopic(topic=self._topic, partitions=[asked])])
        answer = await client.request(request, expect=OffsetForLeaderEpochResponse)
        told = answer.topics[0].partitions[0]
        if told.error_code:
            raise ClientError(f"the leader answers {told.error_code}")
        while self.batches and (
            self.next_offset > told.end_offset or self.batches[-1].leader_epoch > told.leader_epoch
        ):
            self.batches.pop()

    async def _fetch(self, client: KafkaClient) -> bool:
        """Fetches once. Returns False if the metadata must be refreshed."""
        offset = self.next_offset
        wanted = FetchPartition(
            partition=self._partition,
            current_leader_epoch=self._epoch,
            fetch_offset=offset,
            partition_max_bytes=1 << 20,
        )
        topic = FetchTopic(topic=self._topic, partitions=[wanted])
        request = FetchRequest(max_wait_ms=200, min_bytes=1, session_epoch=-1, topics=[topic])
        data = (await client.request(request, version=12, expect=FetchResponse)).responses[0].partitions[0]
        records = bytes(data.records or b"")
        for position, header in headers(records):
            if header.next_offset > self.next_offset:
                content = records[position : position + header.size]
                self.batches.append(StoredBatch(header.base_offset, header.partition_leader_epoch, content))
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            first, _ = await log_bounds(self._links, self._topic, self._partition)
            if offset < first:  # the records were deleted
                self.batches.clear()
                self._start = first
        return not data.error_code


async def forward_writes(cluster: SimulatedCluster) -> None:
    """Enables write forwarding, so that producers can write to mirror topics."""
    await order(cluster, "alter", link_name=FIRST_LINK, settings={"writes": "forward"})
