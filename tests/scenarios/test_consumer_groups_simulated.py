"""Consumer groups (KIP-848) and streams groups (KIP-1071) on three simulated nodes, whose coordinators die."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Any
from uuid import UUID

import pytest

from sprawl.base.wire.client import ClientError
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    TopicPartitions,
    TopicRequest,
)
from tests.broker.groups.readers import MOVED, ClassicReader, ConsumerReader, ReadRecords, StreamsReader, error_of
from tests.broker.groups.readers import Reader as RecordReader
from tests.scenarios.transaction_scene import GROUP, Scene, group_coordinator, run_transaction_scene
from tools.simulate.clients import PAUSE, TOPIC, ClientLinks
from tools.simulate.transactions import ask_coordinator

_GROUP_KEY = 0
_WAIT_LIMIT_SECONDS = 40.0
"""A JoinGroup may wait for the rebalance timeout of all members."""


class Reader:
    """A member that gives up partitions as soon as it is told to."""

    def __init__(self, scene: Scene, member_id: str) -> None:
        self._scene = scene
        self._request = ConsumerGroupHeartbeatRequest(
            group_id=GROUP,
            member_id=member_id,
            rebalance_timeout_ms=10_000,
            subscribed_topic_names=[TOPIC],
            topic_partitions=[],
        )

    @property
    def epoch(self) -> int:
        return self._request.member_epoch

    @property
    def partitions(self) -> list[int]:
        return [index for topic in self._request.topic_partitions or () for index in topic.partitions]

    async def beat(self) -> None:
        """Raises `TransactionError` if the coordinator fences the member."""
        answer = await ask_coordinator(
            self._scene.links,
            GROUP,
            self._request,
            ConsumerGroupHeartbeatResponse,
            1,
            lambda answer: answer.error_code,
            key_type=_GROUP_KEY,
        )
        self._request.member_epoch = answer.member_epoch
        if answer.assignment is not None:
            self._request.topic_partitions = [
                TopicPartitions(topic_id=each.topic_id, partitions=each.partitions)
                for each in answer.assignment.topic_partitions
            ]


async def share(readers: list[Reader]) -> list[list[int]]:
    """Heartbeats until each partition has one reader, the shares are fair, and all are at one epoch."""
    while True:
        for reader in readers:
            await reader.beat()
        shares = [reader.partitions for reader in readers]
        sizes, epochs = set(map(len, shares)), {reader.epoch for reader in readers}
        owned = sorted(index for each in shares for index in each)
        if owned == [0, 1, 2] and max(sizes) - min(sizes) <= 1 and len(epochs) == 1:
            return shares
        await asyncio.sleep(0.2)


@pytest.mark.parametrize("routing", ["direct", "any"])
def test_members_go_on_at_the_next_coordinator_of_their_consumer_group(routing: str) -> None:
    async def story(scene: Scene) -> None:
        readers = [Reader(scene, "a"), Reader(scene, "b")]
        shares, epoch = await share(readers), readers[0].epoch
        (await group_coordinator(scene)).kill()
        for _ in range(3):
            assert await share(readers) == shares
            assert {reader.epoch for reader in readers} == {epoch}
        readers.append(Reader(scene, "c"))
        assert sorted(map(len, await share(readers))) == [1, 1, 1]

    run_transaction_scene(story, routing=routing)


class Rolling:
    """Members of both protocols that read the topic."""

    def __init__(self, scene: Scene, topic_id: UUID) -> None:
        self._scene = scene
        self._topic = (TOPIC, topic_id)
        self._made = 0
        self.records = ReadRecords(3)

    async def ask(self, links: ClientLinks, request: Request, version: int) -> Any:
        """Asks the group's coordinator, as clients do: again after a broken connection."""
        while True:
            try:
                found = await (await links.any()).request(
                    FindCoordinatorRequest(key=GROUP), version=3, expect=FindCoordinatorResponse
                )
                if not found.error_code:
                    coordinator = await links.to(found.host)
                    answer = await coordinator.request(
                        request, version=version, expect=type(request).RESPONSE, timeout=_WAIT_LIMIT_SECONDS
                    )
                    if error_of(answer) not in MOVED:
                        return answer
            except ClientError, OSError:
                pass
            await asyncio.sleep(PAUSE)

    def reader(self, kind: type[RecordReader]) -> RecordReader:
        links = ClientLinks(self._scene.world.driver.runtime, self._scene.names)  # a JoinGroup holds up its connection
        wanted = (partial(self.ask, links), GROUP, self._topic, self.records, 0.5)
        self._made += 1
        if kind is ClassicReader:
            return ClassicReader(*wanted, cooperative=True)
        return kind(*wanted, member_id=f"m{self._made}")

    async def until_shared(self, readers: list[RecordReader]) -> None:
        """Waits until each reader has partitions, each partition has one reader, and all of them read on."""
        minimum = self.records.minimum() + 2
        while (
            sorted(each for reader in readers for each in reader.positions) != [0, 1, 2]
            or not all(reader.positions for reader in readers)
            or self.records.minimum() < minimum
        ):
            await asyncio.sleep(0.2)


async def roll(scene: Scene, kinds: Sequence[type[RecordReader]]) -> None:
    """Replaces readers one by one, and kills a coordinator each time. The first kind begins."""
    request = DescribeTopicPartitionsRequest(topics=[TopicRequest(name=TOPIC)])
    answer = await (await scene.links.any()).request(request, expect=DescribeTopicPartitionsResponse)
    rolling = Rolling(scene, answer.topics[0].topic_id)
    readers = [rolling.reader(kinds[0]) for _ in range(2)]
    await rolling.until_shared(readers)
    for kind in kinds[1:]:
        for _ in range(2):
            dead = await group_coordinator(scene)
            await readers.pop(0).stop()
            readers.append(rolling.reader(kind))
            await asyncio.sleep(scene.world.driver.runtime.rng.random() * 2)
            dead.kill()
            await rolling.until_shared(readers)
            dead.start()
    rolling.records.check()
    for reader in readers:
        await reader.stop()


@pytest.mark.long
def test_members_change_the_protocol_while_coordinators_die() -> None:
    run_transaction_scene(lambda scene: roll(scene, (ClassicReader, ConsumerReader, ClassicReader)))


@pytest.mark.long
def test_tasks_move_between_members_while_coordinators_of_their_streams_group_die() -> None:
    run_transaction_scene(lambda scene: roll(scene, (StreamsReader, StreamsReader)))
