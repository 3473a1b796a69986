"""Controller recovery from the metadata log and snapshots, including disks that lost synced data."""

from __future__ import annotations

import asyncio
import random
from dataclasses import replace

import pytest

from sprawl.cluster.metadata.features import FeatureError
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.records import FeatureLevelRecord, NoOpRecord, data_batch, encode
from sprawl.cluster.metadata.snapshots import Snapshot
from sprawl.cluster.metadata.voters import QuorumState, load_quorum_state, store_quorum_state
from sprawl.cluster.raft.metadata_log import MetadataLogError
from sprawl.cluster.raft.replica import SnapshotPolicy
from sprawl.storage.manager import INDEX_DIRECTORY
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import crc32c, headers
from tests.api_errors import raises_code
from tests.cluster.controller.world import DIRECTORY, METADATA_DIRECTORY, Member, start
from tools.simulated_runtime import Simulation
from tools.simulated_runtime.node import SimulatedNode

OFTEN = SnapshotPolicy(max_bytes=300, max_age_ms=0, bytes_at_stop=1 << 40)
AT_STOP = SnapshotPolicy(max_bytes=1 << 40, max_age_ms=0, bytes_at_stop=1)


def content(image: MetadataImage) -> MetadataImage:
    """Returns the users' part of the image, which a restart must not change."""
    return replace(image, offset=0, epoch=0, controller_id=0, brokers={}, topics={}, topics_by_id={})


def leaders_apart(image: MetadataImage) -> dict[str, list[object]]:
    return {
        topic.name: [topic.id, *(replace(each, leader_epoch=0, partition_epoch=0) for each in topic.partitions)]
        for topic in image.topics.values()
    }


def snapshots(node: SimulatedNode) -> list[str]:
    return [name for name in node.runtime.files.list(METADATA_DIRECTORY) if name.endswith(".checkpoint")]


@pytest.mark.parametrize("policy", [None, OFTEN, AT_STOP], ids=["log", "snapshots and log", "snapshot at stop"])
def test_committed_metadata_survives_a_restart(policy: SnapshotPolicy | None) -> None:
    async def first() -> MetadataImage:
        member = await (start(node.runtime) if policy is None else start(node.runtime, policy))
        for number in range(20):
            await member.create(f"topic-{number}")
        await member.controller.allocate_producer_ids()
        image = member.quorum.image
        await member.stop()
        return image

    async def second() -> MetadataImage:
        member = await start(node.runtime)
        image = member.quorum.image
        await member.stop()
        return image

    with Simulation(seed=1) as world:
        node = world.node("a")
        before = world.run(first(), on=node)
        assert (policy is not None) == bool(snapshots(node))
        node.kill()
        node.boot()
        after = world.run(second(), on=node)
    assert content(after) == content(before)
    assert leaders_apart(after) == leaders_apart(before)
    assert after.epoch == before.epoch + 1
    assert after.offset > before.offset
    assert all(topic.partitions[0].leader_epoch == 2 for topic in after.topics.values()), (
        "a restart ends one leader's epoch and begins another's"
    )


def test_old_snapshots_and_segments_are_deleted() -> None:
    async def run() -> tuple[int, int]:
        member = await start(node.runtime, OFTEN)
        for number in range(50):
            await member.create(f"topic-{number}")
        await asyncio.sleep(1)
        found = member.log.log_start_offset, member.log.log_end_offset
        await member.stop()
        return found

    with Simulation(seed=1) as world:
        node = world.node("a")
        begin, end = world.run(run(), on=node)
        assert len(snapshots(node)) == 2
        assert 0 < begin < end
        assert snapshots(node)[0].startswith(f"{begin:020d}-"), "the log goes back to the older snapshot"


@pytest.mark.long
@pytest.mark.parametrize("seed", range(30))
def test_acknowledged_metadata_survives_a_power_failure(seed: int) -> None:
    """A node loses power at some moment of a load of proposals; the disk drops or tears what was not synced."""
    acknowledged: list[str] = []
    asked: list[str] = []
    rng = random.Random(seed)

    async def load(member: Member, worker: int) -> None:
        for number in range(1000):
            name = f"topic-{worker}-{number}"
            asked.append(name)
            await member.create(name)
            acknowledged.append(name)

    async def before() -> None:
        member = await start(node.runtime, OFTEN if seed % 2 else AT_STOP)
        await asyncio.gather(*(load(member, worker) for worker in range(4)))

    async def main() -> MetadataImage:
        running = node.run(before())
        await asyncio.sleep(0.1 + rng.random() * 0.3)
        node.crash()
        node.boot()
        with pytest.raises(Exception, match="died"):
            await running
        member = await node.run(start(node.runtime))
        return member.quorum.image

    with Simulation(seed) as world:
        node = world.node("a")
        image = world.run(main())
    assert acknowledged, "the load had begun"
    assert set(acknowledged) <= set(image.topics) <= set(asked)


def test_corrupt_snapshot_falls_back_to_the_previous_one() -> None:
    async def first() -> MetadataImage:
        member = await start(node.runtime, OFTEN)
        for number in range(30):
            await member.create(f"topic-{number}")
        await asyncio.sleep(1)
        image = member.quorum.image
        await member.stop()
        return image

    async def second() -> MetadataImage:
        member = await start(node.runtime)
        await member.stop()
        return member.quorum.image

    with Simulation(seed=2) as world:
        node = world.node("a")
        before = world.run(first(), on=node)
        newest = snapshots(node)[-1]
        node.disk.corrupt(f"{METADATA_DIRECTORY}/{newest}", 200)
        node.kill()
        node.boot()
        after = world.run(second(), on=node)
        assert leaders_apart(after) == leaders_apart(before)
        assert f"{newest}.damaged" in node.runtime.files.list(METADATA_DIRECTORY)


def refused(world: Simulation, node: SimulatedNode) -> str:
    node.kill()
    node.boot()
    with pytest.raises((MetadataLogError, FeatureError)) as refusal:
        world.run(start(node.runtime), on=node)
    return str(refusal.value)


def test_startup_fails_without_a_snapshot_for_the_trimmed_log() -> None:
    async def run() -> None:
        member = await start(node.runtime, OFTEN)
        for number in range(30):
            await member.create(f"topic-{number}")
        await asyncio.sleep(1)
        await member.stop()

    with Simulation(seed=2) as world:
        node = world.node("a")
        world.run(run(), on=node)
        for name in snapshots(node):
            node.runtime.files.remove(f"{METADATA_DIRECTORY}/{name}")
        assert "Restore a snapshot" in refused(world, node)


@pytest.mark.parametrize(
    ("change", "told"),
    [
        ((1, 99), "record kind 99 is unknown"),
        ((2, 7), "has version 7"),
        ((0, 2), "frame has version 2"),
    ],
    ids=["kind", "version", "frame"],
)
def test_startup_fails_on_a_record_from_a_newer_version(change: tuple[int, int], told: str) -> None:
    async def run() -> None:
        member = await start(node.runtime)
        batch = bytearray(data_batch([NoOpRecord()], 0, 1, 0))
        position, value = change
        frame = len(batch) - len(encode(NoOpRecord())) - 1
        batch[frame + position] = value
        resealed(batch)
        member.log.append(memoryview(batch), headers(batch), 1, 0)
        await asyncio.sleep(1)
        await member.stop()

    with Simulation(seed=3) as world:
        node = world.node("a")
        world.run(run(), on=node)
        text = refused(world, node)
    assert told in text
    assert "offset" in text
    assert "newer version" in text


def resealed(batch: bytearray) -> None:
    """Gives the batch a checksum that fits its content."""
    batch[17:21] = crc32c(bytes(batch[21:])).to_bytes(4, "big")


def test_startup_fails_on_an_unsupported_feature_level() -> None:
    async def run() -> None:
        member = await start(node.runtime)
        await member.quorum.propose([FeatureLevelRecord(name="metadata.version", feature_level=99)])
        await member.stop()

    with Simulation(seed=3) as world:
        node = world.node("a")
        world.run(run(), on=node)
        assert "metadata.version at level 99" in refused(world, node)


@pytest.mark.parametrize("index_too", [False, True])
def test_startup_fails_if_the_metadata_log_is_missing(index_too: bool) -> None:
    async def run() -> None:
        member = await start(node.runtime)
        await member.stop()

    with Simulation(seed=4) as world:
        node = world.node("a")
        world.run(run(), on=node)
        node.runtime.files.remove_tree(METADATA_DIRECTORY)
        if index_too:
            node.runtime.files.remove_tree(f"{DIRECTORY}/{INDEX_DIRECTORY}")
        told = "the log's files are lost" if index_too else "the segment that began at offset 0 is missing"
        assert told in refused(world, node)


def test_startup_fails_if_acknowledged_metadata_is_missing() -> None:
    """Its last batch is missing as a whole, and no checkpoint was made since it was written."""

    async def run() -> None:
        member = await start(node.runtime)
        await member.create("orders")

    with Simulation(seed=4) as world:
        node = world.node("a")
        world.run(run(), on=node)
        node.kill()
        file = node.disk.names.get(f"{METADATA_DIRECTORY}/{0:020d}.log")
        file.replace(bytes(file.data[: list(headers(file.data))[-1][0]]))
        assert "the end of the log is lost" in refused(world, node)
        node.runtime.files.remove(f"{METADATA_DIRECTORY}/acknowledged")
        node.kill()
        node.boot()
        assert not world.run(start(node.runtime), on=node).quorum.image.topics, "as the operator wanted it"


def test_startup_fails_if_the_metadata_belongs_to_another_directory_id() -> None:
    async def run() -> None:
        member = await start(node.runtime)
        await member.stop()

    with Simulation(seed=5) as world:
        node = world.node("a")
        world.run(run(), on=node)
        node.runtime.files.remove(f"{DIRECTORY}/node.sqlite")
        assert "belongs to broker 1 with directory" in refused(world, node)


def test_failed_metadata_fsync_stops_the_node() -> None:
    async def run() -> str:
        member = await start(node.runtime)
        node.disk.failing_syncs = 1
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "sync failed"):
            await member.create("topic")
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "sync failed"):
            await member.create("another")
        assert "topic" not in member.quorum.image.topics
        return await member.quorum.failed()

    with Simulation(seed=6) as world:
        node = world.node("a")
        assert "sync failed" in world.run(run(), on=node)


def test_metadata_changes_fail_on_a_full_disk_and_resume_once_it_has_space() -> None:
    async def run() -> MetadataImage:
        member = await start(node.runtime)
        await member.create("before")
        room, node.disk.capacity = node.disk.capacity, node.disk.used + 10
        results = await asyncio.gather(*(member.create(f"refused-{n}") for n in range(3)), return_exceptions=True)
        assert all("disk is full" in str(each) for each in results)
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "disk is full"):
            await member.create("refused-too")
        assert set(member.quorum.image.topics) == set(member.quorum.proposed.topics) == {"before"}
        node.disk.capacity = room
        await asyncio.sleep(3)
        await member.create("after")
        await member.stop()
        return member.quorum.image

    async def again() -> MetadataImage:
        member = await start(node.runtime)
        await member.stop()
        return member.quorum.image

    with Simulation(seed=7) as world:
        node = world.node("a")
        assert set(world.run(run(), on=node).topics) == {"before", "after"}
        node.kill()
        node.boot()
        assert set(world.run(again(), on=node).topics) == {"before", "after"}


def test_voter_ignores_stored_vote_older_than_its_log_epoch() -> None:
    """It had followed the leader of a newer epoch, and its disk failed before that was stored."""

    async def first() -> int:
        member = await start(node.runtime)
        epoch = member.quorum.epoch
        await member.stop()
        return epoch

    async def second() -> tuple[int, QuorumState]:
        state = node.runtime.open_state(f"{DIRECTORY}/node.sqlite")
        store_quorum_state(
            state, QuorumState(epoch=0, leader_id=7, voted_id=7, voted_directory_id="elsewhere", begun=True)
        )
        state.close()
        member = await start(node.runtime)
        found = member.quorum.epoch, load_quorum_state(member.state)
        await member.stop()
        return found

    with Simulation(seed=1) as world:
        node = world.node("a")
        before = world.run(first(), on=node)
        node.kill()
        node.boot()
        epoch, kept = world.run(second(), on=node)
    assert epoch == kept.epoch == before + 1
    assert kept.leader_id == kept.voted_id != 7


def test_a_snapshot_is_written_once_the_log_up_to_it_is_on_the_disk() -> None:
    """A follower knows the others' durable end. After a power failure, its own log could end before the snapshot."""

    async def run() -> list[str]:
        member = await start(node.runtime)
        await member.create("orders")
        image, log = member.quorum.image, member.quorum._log

        async def fails(*_: object) -> None:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "the disk is gone")

        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(type(log._replica), "make_stable", fails)
            with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "the disk is gone"):
                await log.write_snapshot(Snapshot(image, member.quorum.voters.to_record()))
        found = snapshots(node)
        await member.stop()
        return found

    with Simulation(seed=1) as world:
        node = world.node("a")
        assert world.run(run(), on=node) == []
