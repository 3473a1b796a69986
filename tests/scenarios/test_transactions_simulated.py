"""Transactions on three simulated nodes, while coordinators and leaders die, sleep or are cut off."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.cluster.metadata.image import ConfigKind
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    ListTransactionsRequest,
    ListTransactionsResponse,
    TopicPartitionIndexes,
    WritableTxnMarker,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)
from tests.scenarios.transaction_scene import ID, STATE, Scene, disturb, run_transaction_scene
from tools.simulate.clients import TOPIC
from tools.simulate.transactions import TransactionError, TransactionWriter, read_committed


@pytest.mark.parametrize("routing", ["direct", "any"])
def test_both_protocols_on_one_topic(routing: str) -> None:
    async def story(scene: Scene) -> None:
        for version in (1, 2):
            producer = scene.producer(version)
            await producer.start()
            for commit in (True, False, True):
                value = b"%d %r" % (version, commit)
                await producer.write(0, value)
                await producer.write(1, value, value)
                await producer.end(commit=commit)
        await scene.expect(0, b"1 True", b"1 True", b"2 True", b"2 True")

    run_transaction_scene(story, routing=routing)


@pytest.mark.parametrize("version", [1, 2])
def test_a_coordinator_dies_between_decision_and_markers(version: int) -> None:
    async def story(scene: Scene) -> None:
        producer = scene.producer(version)
        await producer.start()
        for partition in range(3):
            await producer.write(partition, b"first")
        dead = await scene.coordinator()
        assert set((await scene.links.leaders(TOPIC)).values()) != {dead.name}, "choose a seed with other leaders"
        scene.hold_markers = True
        await producer.end(commit=True)
        while not scene.held:
            await asyncio.sleep(0.01)
        dead.kill()
        scene.hold_markers = False
        for partition in range(3):
            await scene.expect(partition, b"first")
        await producer.write(0, b"second")
        await producer.end(commit=True)
        await scene.expect(0, b"first", b"second")

    run_transaction_scene(story, seed=6)


async def abort_with_late_markers(scene: Scene, producer: TransactionWriter) -> None:
    """Aborts a transaction on all partitions. The first requests for its markers stay on their way."""
    await producer.start()
    for partition in range(3):
        await producer.write(partition, b"aborted")
    scene.hold_markers = True
    await producer.end(commit=False)
    while not scene.held:
        await asyncio.sleep(0.01)


async def commit_beside_late_markers(scene: Scene, producer: TransactionWriter) -> None:
    for partition in range(3):
        await producer.write(partition, b"first")
    for deliver in scene.held_requests:
        await deliver()
    await producer.end(commit=True)
    for partition in range(3):
        await producer.write(partition, b"second")
    await producer.end(commit=True)
    for partition in range(3):
        assert await read_committed(scene.links, partition, until=b"second") == [b"first", b"second"]


def test_a_late_marker_does_not_end_the_next_transaction() -> None:
    async def story(scene: Scene) -> None:
        producer = scene.producer(1)
        await abort_with_late_markers(scene, producer)
        scene.hold_markers = False
        await commit_beside_late_markers(scene, producer)

    run_transaction_scene(story, seed=6)


def test_a_late_marker_is_refused_by_a_leader_that_never_saw_its_repetition() -> None:
    async def story(scene: Scene) -> None:
        producer = scene.producer(1)
        await abort_with_late_markers(scene, producer)
        coordinator = await scene.coordinator()
        leaders = {partition: await scene.leader_of(TOPIC, partition) for partition in range(3)}
        partition, leader = next(item for item in leaders.items() if item[1] is not coordinator)
        leader.machine.pause()
        while await scene.leader_of(TOPIC, partition) is leader:
            await asyncio.sleep(0.1)
        scene.hold_markers = False
        await producer.add(partition)
        scene.hold_markers = True  # for the requests in the sockets of the paused node
        leader.machine.resume()
        while await scene.leader_of(TOPIC, partition) is not leader:
            await asyncio.sleep(0.5)
        scene.hold_markers = False
        await commit_beside_late_markers(scene, producer)

    run_transaction_scene(story, seed=6, settings={"leader.imbalance.check.interval.seconds": "5"})


@pytest.mark.parametrize("routing", ["direct", "any"])
def test_an_administrator_lists_and_ends_a_transaction(routing: str) -> None:
    async def story(scene: Scene) -> None:
        producer = scene.producer(2)
        await producer.start()
        await producer.write(0, b"torn")
        node = await scene.links.any() if routing == "any" else None
        coordinator = node or await scene.links.to((await scene.coordinator()).name)
        listed = await coordinator.request(
            ListTransactionsRequest(state_filters=["Ongoing", "Odd"]), expect=ListTransactionsResponse
        )
        assert [each.transactional_id for each in listed.transaction_states] == [ID]
        assert listed.unknown_state_filters == ["Odd"]
        marker = WritableTxnMarker(
            producer_id=producer.producer_id,
            producer_epoch=producer.epoch,
            topics=[TopicPartitionIndexes(name=TOPIC, partition_indexes=[0])],
        )
        leader = node or await scene.links.to((await scene.leader_of(TOPIC, 0)).name)
        ended = await leader.request(WriteTxnMarkersRequest(markers=[marker]), expect=WriteTxnMarkersResponse)
        assert not ended.markers[0].topics[0].partitions[0].error_code
        other = TransactionWriter(scene.world.driver.runtime, scene.names, "other")
        await other.start()
        await other.write(0, b"whole")
        await other.end(commit=True)
        await scene.expect(0, b"whole")

    run_transaction_scene(story, routing=routing)


def test_the_first_question_for_a_coordinator_makes_the_topic() -> None:
    async def story(scene: Scene) -> None:
        await scene.producer(1).start()
        node = scene.cluster.members[1].node
        assert node is not None and node.services is not None
        settings = node.services.image().config(ConfigKind.TOPIC, STATE)
        assert settings["cleanup.policy"] == "compact"
        assert settings["compression.type"] == "uncompressed"
        assert settings["unclean.leader.election.enable"] == "false"

    run_transaction_scene(story)


def test_a_second_producer_fences_the_first_and_aborts_its_transaction() -> None:
    async def story(scene: Scene) -> None:
        old, new = scene.producer(2), scene.producer(2)
        await old.start()
        await old.write(0, b"torn")
        await new.start()
        assert new.epoch == old.epoch + 2
        with pytest.raises(TransactionError) as refusal:
            await old.end(commit=True)
        assert refusal.value.code is ErrorCode.PRODUCER_FENCED
        await new.write(0, b"whole")
        await new.end(commit=True)
        await scene.expect(0, b"whole")

    run_transaction_scene(story)


@pytest.mark.parametrize("version", [1, 2])
def test_a_silent_producer_does_not_hold_up_readers(version: int) -> None:
    async def story(scene: Scene) -> None:
        silent = scene.producer(version, timeout_ms=2000)
        await silent.start()
        await silent.write(0, b"torn")
        other = TransactionWriter(scene.world.driver.runtime, scene.names, "other")
        await other.start()
        await other.write(0, b"whole")
        await other.end(commit=True)
        await scene.expect(0, b"whole")

    run_transaction_scene(story)


async def produce_for(scene: Scene, producer: TransactionWriter, seconds: float, name: str) -> dict[bytes, bool]:
    """Writes each value to all partitions in one transaction. Returns the values whose outcome is known, True if they
    are committed."""
    random, clock = scene.world.driver.runtime.rng, scene.world.driver.runtime.clock
    outcomes: dict[bytes, bool] = {}
    until = clock.monotonic() + seconds
    number = 0
    await producer.start()
    while clock.monotonic() < until:
        number += 1
        value, commit = b"%s-%d" % (name.encode(), number), random.random() < 0.8
        try:
            for partition in random.sample(range(3), 3):
                await producer.write(partition, value)
            await producer.end(commit=commit)
            outcomes[value] = commit
        except TransactionError:
            await producer.start()
    return outcomes


@pytest.mark.long
@pytest.mark.parametrize("seed", [1])
def test_transactions_are_whole_and_single_while_nodes_die(seed: int) -> None:
    async def story(scene: Scene) -> None:
        runtime = scene.world.driver.runtime
        producers = [
            TransactionWriter(runtime, scene.names, f"p{version}", version=version, timeout_ms=5000)
            for version in (1, 2)
        ]
        faults = asyncio.create_task(disturb(scene))
        found = await asyncio.gather(*(produce_for(scene, each, 4, f"p{n}") for n, each in enumerate(producers)))
        faults.cancel()
        await asyncio.gather(faults, return_exceptions=True)
        for member in scene.cluster.members.values():
            member.machine.resume()
            if not member.up:
                member.start()
        outcomes = {value: committed for each in found for value, committed in each.items()}
        await producers[0].start()
        for partition in range(3):
            await producers[0].write(partition, b"end")
        await producers[0].end(commit=True)
        read = [await read_committed(scene.links, partition, until=b"end") for partition in range(3)]
        for values in read:
            assert len(set(values)) == len(values), "a record is there twice"
            assert set(values) == set(read[0]), "a transaction is torn"
            assert {value for value, committed in outcomes.items() if committed} <= set(values)
            assert not {value for value, committed in outcomes.items() if not committed} & set(values)
        assert len(read[0]) > 1

    run_transaction_scene(story, seed)
