"""A consumer that copies records in transactions, with its offsets in them, while coordinators move."""

from __future__ import annotations

import asyncio

import pytest

from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
)
from tests.scenarios.transaction_scene import GROUP, Scene, disturb, group_coordinator, run_transaction_scene
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import SimulatedMember
from tools.simulate.transactions import TransactionError, read_committed, stable_offset


async def offset_told_by(scene: Scene, coordinator: SimulatedMember, *, stable: bool) -> tuple[ErrorCode, int]:
    """Asks one node, which may still be loading."""
    topics = [OffsetFetchRequestTopics(name=TOPIC, partition_indexes=[0])]
    request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=GROUP, topics=topics)], require_stable=stable)
    while True:
        client = await scene.links.to(coordinator.name)
        (group,) = (await client.request(request, version=8, expect=OffsetFetchResponse)).groups
        if not group.error_code:
            (found,) = group.topics[0].partitions
            return ErrorCode(found.error_code), found.committed_offset
        await asyncio.sleep(0.1)


@pytest.mark.parametrize(("version", "commit"), [(1, True), (2, True), (2, False)])
def test_coordinator_of_the_group_moves_between_offset_and_marker(version: int, commit: bool) -> None:
    async def story(scene: Scene) -> None:
        producer = scene.producer(version)
        await producer.start()
        await producer.commit_offset(GROUP, 3)
        await producer.end(commit=True)
        assert await stable_offset(scene.links, GROUP) == 3
        await producer.write(1, b"copy")
        await producer.commit_offset(GROUP, 7)
        former = await group_coordinator(scene)
        former.kill()
        while (present := await group_coordinator(scene)) is former:
            await asyncio.sleep(0.1)
        assert await offset_told_by(scene, present, stable=True) == (ErrorCode.UNSTABLE_OFFSET_COMMIT, -1)
        assert await offset_told_by(scene, present, stable=False) == (ErrorCode.NONE, 3)
        await producer.end(commit=commit)
        assert await stable_offset(scene.links, GROUP) == (7 if commit else 3)

    run_transaction_scene(story)


@pytest.mark.long
def test_copy_in_transactions_is_whole_and_single_while_nodes_die() -> None:
    """The group's offset counts the numbers that were copied. Some transactions are aborted on purpose."""

    async def story(scene: Scene) -> None:
        random = scene.world.driver.runtime.rng
        faults = asyncio.create_task(disturb(scene))
        copied = 0
        producers = {version: scene.producer(version, timeout_ms=5000) for version in (1, 2)}
        while copied < 40:
            producer = producers[random.choice((1, 2))]
            try:
                await producer.start()
                copied = max(await stable_offset(scene.links, GROUP), 0)
                for _ in range(3):
                    following = copied + random.randrange(1, 4)
                    await producer.write(1, *(b"%d" % number for number in range(copied, following)))
                    await producer.commit_offset(GROUP, following)
                    commit = random.random() < 0.8
                    await producer.end(commit=commit)
                    copied = following if commit else copied
            except TransactionError:
                continue
        faults.cancel()
        await asyncio.gather(faults, return_exceptions=True)
        for member in scene.cluster.members.values():
            member.machine.resume()
            if not member.up:
                member.start()
        copied = await stable_offset(scene.links, GROUP)
        found = await read_committed(scene.links, 1, until=b"%d" % (copied - 1))
        assert found == [b"%d" % number for number in range(copied)]

    run_transaction_scene(story)
