"""The load and fault scenes of the routing story.

A scene draws the same sizes with both routings, and records what its clients get for the comparison. It asserts the
guarantees that need no comparison itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from random import Random
from typing import Any, Final

from sprawl.base.security.access import Operation
from sprawl_protocol import messages
from sprawl_protocol.asking import frame_request
from sprawl_protocol.errors import ErrorCode
from tools.simulate.cluster import services_of
from tools.simulate.pairs.paused_consumers import BATCH_BYTES, TURN_BATCHES, FetchHabit, PausingConsumer
from tools.simulate.pairs.stage import ANSWER_BYTES, REQUEST_BYTES, PairedStage, meanwhile
from tools.simulate.pairs.users import VERSION, PairedUser, TopicPartition, fetch_request, produce_request

Scene = Callable[[PairedStage, Random], Awaitable[None]]
_BYTES_PER_CLIENT: Final = 64 * 1024
"""Memory that each client may hold beyond the budget."""
_STALE_ACL_SECONDS: Final = 5.0
_HUNG_LEADER_SECONDS: Final = 4.0


def _sizes(stage: PairedStage, rng: Random, total: int) -> list[int]:
    """Returns varying record sizes, so that the checksums show the order."""
    largest, sizes = stage.draw(rng, [30_000, 200_000, 1_000_000], worst=1_000_000), list[int]()
    while sum(sizes) < total:
        sizes.append(rng.randint(largest // 2, largest))
    return sizes


async def backlog(stage: PairedStage, rng: Random) -> None:
    """Consumers read records that are no longer in memory, over a slow or a fast network link."""
    partitions = await stage.topic(*[[stage.far]] * 3, [rng.choice([stage.far, stage.controller, stage.entry])])
    sizes, count = _sizes(stage, rng, 600_000), stage.draw(rng, [1, 1, 4, 8], worst=1)
    await stage.fill(partitions, sizes)
    consumers = [await stage.user(at=stage.far if number == 3 else stage.entry) for number in range(count)]
    rate = stage.draw(rng, [200_000, 500_000, 1e8], worst=200_000) * count
    seconds_of_line = count * len(partitions) * sum(sizes) / rate
    async with stage.bystanders("a backlog"):
        with stage.slow_line(stage.far, rate), stage.timed("a backlog", 0.5):
            await asyncio.gather(
                *(user.read(partitions, len(sizes), in_session=rng.random() < 0.5) for user in consumers)
            )
    assert stage.notes.seconds["a backlog"][0] < seconds_of_line / 0.8 + 2, "a backlog leaves its line idle"
    stage.notes.facts["records of a backlog"] = [(dict(user.batches), user.errors) for user in consumers]


async def pausing_consumers(stage: PairedStage, rng: Random) -> None:
    """Consumers with a backlog at several leaders pause between their polls, and some pauses are long."""
    leaders = (
        [stage.entry] * rng.randint(1, 2) + [stage.far] * rng.randint(1, 4) + [stage.controller] * rng.randint(0, 1)
    )
    partitions, turns = await stage.topic(*([leader] for leader in leaders)), 10
    await stage.fill(partitions, [BATCH_BYTES] * (2 * turns * TURN_BATCHES))
    long_pauses = rng.choice([[], [12.0] * 3, [60.0]])

    async def consume(habit: FetchHabit) -> None:
        pauses = long_pauses + [rng.choice([0.01, 0.1, 0.4])] * (turns * len(partitions))
        rng.shuffle(pauses)
        consumer = PausingConsumer(await stage.user(), partitions, habit)
        stage.notes.shares[f"a consumer that fetches for {habit.name}"] = await consumer.consume(pauses)

    await asyncio.gather(*map(consume, FetchHabit))


async def bulk_load(stage: PairedStage, rng: Random) -> None:
    """A producer sends megabytes at once over a slow network link, starting with small batches."""
    partitions = await stage.topic([stage.far])
    sizes, rate = [100, 200, *_sizes(stage, rng, 1_500_000), 300], stage.draw(rng, [200_000, 1_000_000], worst=200_000)
    producer, consumer = await stage.user(), await stage.user()
    async with stage.bystanders("a bulk load"):
        with stage.slow_line(stage.far, rate), stage.timed("a bulk load", 0.5):
            offsets = await asyncio.gather(*(producer.write(partitions[0], size) for size in sizes))
    await consumer.read(partitions, len(sizes), in_session=True)
    stage.notes.facts["records of a bulk load"] = offsets, producer.errors, dict(consumer.batches)


async def slow_readers(stage: PairedStage, rng: Random) -> None:
    """Consumers repeatedly fetch a backlog, but never read the responses from their sockets."""
    partitions, sizes = await stage.topic(*[[stage.far]] * 3), _sizes(stage, rng, 700_000)
    await stage.fill(partitions, sizes)
    readers = [await stage.user() for _ in range(rng.randint(14, 20))]
    frames = frame_request(1, "slow", fetch_request(dict.fromkeys(partitions, 0)), VERSION)
    limit = ANSWER_BYTES * 5 // 4 + 2 * max(sizes) + len(readers) * _BYTES_PER_CLIENT
    async with stage.bystanders("slow readers"):
        clients: list[Any] = [await reader.connection(reader.leaders[partitions[0]]) for reader in readers]
        for client in clients:
            client._protocol._transport.pause_reading()
            client.write_frames(frames * 3)
        for _ in range(100):
            await asyncio.sleep(0.02)
            unsent = sum(client._protocol._transport._peer.get_write_buffer_size() for client in clients)
            held = max(unsent, *(services_of(member).listeners.answers.taken for member in stage.cluster.up))
            assert held <= limit, f"slow readers hold {held} bytes of a node, the limit is {limit}"


async def odd_requests(stage: PairedStage, rng: Random) -> None:
    """A client without WRITE permission sends requests that cannot be relayed unchanged."""
    (partition,) = await stage.topic([stage.far])
    await stage.deny("odd", Operation.WRITE, partition[0])
    named = produce_request(partition, 10)
    named.transactional_id = "id-" + "x" * rng.randint(11_000, 30_000)
    text = named.transactional_id.encode()
    frames = [b"".join(frame_request(1, "", named, version)).replace(text, b"\xff" * len(text)) for version in (7, 12)]
    framing = sum(map(len, frame_request(1, "", produce_request(partition, REQUEST_BYTES), 7))) - REQUEST_BYTES
    frames.append(b"".join(frame_request(1, "", produce_request(partition, REQUEST_BYTES - framing), 7)))
    async with stage.bystanders("odd requests"):
        with stage.timed("the refusal of odd requests", 0.5):
            codes = [await _error_code_of(await stage.user("odd"), partition, frame) for frame in rng.sample(frames, 3)]
    stage.notes.facts["odd requests that are refused for good"] = [bool(code) and not code.retriable for code in codes]
    user = await stage.user("odd")
    stage.notes.facts["a denied record"] = await user.write(partition, 10), user.errors


async def _error_code_of(user: PairedUser, partition: TopicPartition, frame: bytes) -> ErrorCode:
    client, version = await user.connection(user.leaders[partition]), int.from_bytes(frame[6:8], "big")
    answers: asyncio.Queue[bytes | bytearray | memoryview] = asyncio.Queue()
    async with meanwhile(client.receive_frames(answers.put_nowait)):
        client.write_frames([frame])
        kind = messages.ProduceResponse
        answer = kind.parse(await answers.get(), version, 4 + kind.header_version(version))
    return ErrorCode(answer.responses[0].partition_responses[0].error_code)


async def quota(stage: PairedStage, rng: Random) -> None:
    """A user writes and reads more than the quota allows at once."""
    entry = messages.AlterClientQuotasRequestEntryData(
        entity=[messages.EntityData(entity_type="user", entity_name="limited")],
        ops=[messages.OpData(key=key, value=50_000.0) for key in ("producer_byte_rate", "consumer_byte_rate")],
    )
    await stage.operator.ask(messages.AlterClientQuotasRequest(entries=[entry]))
    partitions, size = await stage.topic([stage.far]), rng.randint(20_000, 100_000)
    sizes = [size + number for number in range(700_000 // size)]
    producer, consumer = await stage.user("limited"), await stage.user("limited")
    async with stage.bystanders("a quota"):
        with stage.timed("traffic under a quota", 2):
            writing = [producer.write(partitions[0], size) for size in sizes]
            await asyncio.gather(*writing, consumer.read(partitions, len(sizes), in_session=rng.random() < 0.5))
    stage.notes.facts["records under a quota"] = dict(consumer.batches), producer.was_throttled, consumer.was_throttled


async def named_brokers(stage: PairedStage, rng: Random) -> None:
    """Checks that Metadata lists every broker ID in any response, because admin clients look up addresses there."""
    ((name, _),) = await stage.topic([stage.far])
    for software in ("apache-kafka-java", "librdkafka"):
        user = await stage.user()
        await user.ask(messages.ApiVersionsRequest(client_software_name=software, client_software_version="4"), 3)
        cluster = await user.ask(messages.DescribeClusterRequest())
        topics = await user.ask(messages.DescribeTopicPartitionsRequest(topics=[messages.TopicRequest(name=name)]))
        named = {cluster.controller_id, topics.topics[0].partitions[0].leader_id}
        named.update(broker.broker_id for broker in cluster.brokers)
        listed = {broker.node_id for broker in (await user.ask(messages.MetadataRequest(topics=[]))).brokers}
        stage.notes.facts[f"brokers that {software} cannot ask"] = named - listed


async def lost_leader(stage: PairedStage, rng: Random) -> None:
    """The only replica of one partition dies or hangs. Its clients also use a healthy partition."""
    partitions = _, lost = await stage.topic([stage.controller], [stage.far])
    producer, consumer, hangs = await stage.user(), await stage.user(), rng.random() < 0.5 or stage.is_harsh
    producer_id = (await producer.ask(messages.InitProducerIdRequest(transactional_id=None))).producer_id

    async def write(sequence: int) -> int:
        return await producer.write(lost, sequence, producer_id=producer_id, producer_epoch=0, base_sequence=sequence)

    offsets = [await write(0)]
    slack = _HUNG_LEADER_SECONDS if hangs else 1.0
    async with stage.traffic("a healthy partition beside a lost leader", slack, producer, consumer, partitions):
        (stage.far.machine.pause if hangs else stage.far.kill)()
        writing = asyncio.create_task(write(1))
        await asyncio.sleep(rng.uniform(5, 12))
        (stage.far.machine.resume if hangs else stage.far.start)()
        offsets += [await writing, await write(2)]
    await consumer.read([lost], len(offsets), in_session=False)
    stage.notes.facts["offsets across the loss of a leader"] = offsets, len(consumer.batches[lost])


async def revoked_right(stage: PairedStage, rng: Random) -> None:
    """Revokes READ while a node is isolated. The node follows one partition, and is the only replica of another."""
    partitions = followed, own = await stage.topic([stage.far, stage.entry]) + await stage.topic([stage.entry])
    producers = {followed: await stage.user(at=stage.far), own: await stage.user()}
    readers = [await stage.user("revoked") for _ in range(2)]
    readers[1].leaders[followed] = stage.entry.name  # as a consumer in the follower's rack
    await stage.fill(partitions, [10])
    async with meanwhile(*(reader.read(partitions, in_session=rng.random() < 0.5) for reader in readers)):
        await asyncio.sleep(1)
        stage.world.links.block(stage.entry.name, stage.controller.name)
        if rng.random() < 0.3 or stage.is_harsh:
            stage.world.links.block(stage.entry.name, stage.far.name)
            del producers[followed]
        await asyncio.sleep(rng.uniform(0, 3))
        for topic, _ in partitions:
            await stage.deny("revoked", Operation.READ, topic)
        await asyncio.sleep(_STALE_ACL_SECONDS)
        async with meanwhile(*(producer.write(at, 20) for at, producer in producers.items() for _ in range(2))):
            await asyncio.sleep(1.5)
    counts = [len(reader.batches[partition]) for reader in readers for partition in partitions]
    assert counts == [1] * 4, f"denied readers have {counts} records, and one of each partition was allowed"


async def no_controller(stage: PairedStage, rng: Random) -> None:
    """Stops two of three nodes, and checks that the third keeps serving, because no ACL can have changed."""
    partitions = await stage.topic([stage.entry])
    producer, consumer = await stage.user(), await stage.user()
    async with stage.traffic("a record without a controller", 0.25, producer, consumer, partitions):
        stage.controller.kill()
        stage.far.kill()
        await asyncio.sleep(rng.uniform(5, 7))
    assert not consumer.errors, f"a cluster without a controller refuses a reader: {consumer.errors}"


LOADS: Final[tuple[Scene, ...]] = (
    backlog,
    bulk_load,
    slow_readers,
    odd_requests,
    quota,
    named_brokers,
    pausing_consumers,
)
FAULTS: Final[tuple[Scene, ...]] = (lost_leader, revoked_right, no_controller)
"""Each of these ends its world."""
