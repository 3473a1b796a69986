"""Damage to the metadata log's files heals without another voter, if memory or a snapshot has their contents."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from sprawl.cluster.metadata.records import NoOpRecord
from sprawl.cluster.raft.metadata_log import MetadataLog
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.cluster.raft.replica import SnapshotPolicy
from sprawl_protocol.errors import ApiError
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import ClientLinks, create
from tools.simulate.cluster import DIRECTORY, SimulatedCluster, SimulatedMember, services_of
from tools.simulated_runtime.disk import SimulatedDisk

pytestmark = pytest.mark.long

METADATA = f"{DIRECTORY}/__cluster_metadata-0"
TOPICS = {f"topic-{number}" for number in range(8)}
HARMS: dict[str, Callable[[SimulatedDisk, str], None]] = {
    "flip": lambda disk, path: disk.corrupt(path, min(70, len(disk.names.get(path).data) - 3)),
    "empty": lambda disk, path: disk.truncate(path, 0),
    "delete": SimulatedDisk.delete,
    "unreadable": lambda disk, path: disk.make_unreadable(path, 0),
}


def quorum_of(member: SimulatedMember) -> MetadataQuorum:
    return services_of(member).quorum


def files_of(member: SimulatedMember, suffix: str) -> list[str]:
    names = member.machine.disk.names
    paths = (f"{METADATA}/{name}" for name in names.entries(METADATA) if name.endswith(suffix))
    return [path for path in paths if names.get(path).data]


async def has_all_topics(member: SimulatedMember) -> None:
    await eventually(lambda: member.ready or member.endings)
    assert not member.endings
    assert quorum_of(member).image.topics.keys() >= TOPICS


async def repaired_paths(member: SimulatedMember) -> list[str]:
    await asyncio.sleep(5)
    return [event["path"] for event in await services_of(member).metadata.events.past(100) if "path" in event]


def run(story: Callable[[SimulatedCluster, SimulatedMember], Awaitable[None]], nodes: int = 1) -> None:
    """Passes the cluster and its controller to `story`. The log has several snapshots, and records after them."""

    async def scenario(cluster: SimulatedCluster) -> None:
        await eventually(lambda: all(member.ready for member in cluster.members.values()))
        await asyncio.sleep(10)
        controller = next(member for member in cluster.up if quorum_of(member).leading)
        links = ClientLinks(cluster.world.driver.runtime, [controller.name])
        for topic in sorted(TOPICS):
            await controller.machine.run(quorum_of(controller)._snapshots._write())
            await create(links, partitions=1, replicas=1, min_isr=1, topic=topic)
        await controller.machine.run(controller.node.services.logs.overwrite_write_ahead())  # type: ignore[union-attr]
        await story(cluster, controller)
        assert not any(member.endings for member in cluster.members.values())

    run_cluster(scenario, nodes, limit=600)


@pytest.mark.parametrize("harm", HARMS)
@pytest.mark.parametrize("suffix", [".checkpoint", ".log"])
def test_broker_joins_a_controller_with_damaged_files(suffix: str, harm: str) -> None:
    async def story(cluster: SimulatedCluster, controller: SimulatedMember) -> None:
        await controller.stop()
        controller.start()  # so that reads need the files
        await has_all_topics(controller)
        for path in files_of(controller, suffix):
            HARMS[harm](controller.machine.disk, path)
        newcomer = cluster.join()
        newcomer.start()
        await has_all_topics(newcomer)
        await asyncio.sleep(15)
        assert await repaired_paths(controller)

    run(story)


def test_receiver_retries_a_damaged_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    async def unverified(*_: object, **__: object) -> bytes:
        monkeypatch.undo()
        return bytes(100)

    async def story(cluster: SimulatedCluster, _: SimulatedMember) -> None:
        monkeypatch.setattr(MetadataLog, "snapshot_bytes", unverified)
        newcomer = cluster.join()
        newcomer.start()
        await has_all_topics(newcomer)

    run(story)


@pytest.mark.parametrize("nodes", [1, 3])
def test_running_controller_restores_its_deleted_folder(nodes: int) -> None:
    async def story(_: SimulatedCluster, controller: SimulatedMember) -> None:
        controller.machine.disk.delete(METADATA)
        await asyncio.sleep(15)
        assert await repaired_paths(controller) == ["__cluster_metadata-0"]
        controller.crash()
        controller.start()
        await has_all_topics(controller)

    run(story, nodes)


def test_rebuilt_log_keeps_its_uncommitted_records() -> None:
    async def propose(quorum: MetadataQuorum) -> None:
        with pytest.raises(ApiError):
            await quorum.propose([NoOpRecord()])

    async def story(cluster: SimulatedCluster, controller: SimulatedMember) -> None:
        others = [member for member in cluster.up if member is not controller]
        for member in others:
            member.kill()
        quorum = quorum_of(controller)
        await controller.machine.run(propose(quorum))
        end = quorum._log.end_offset
        controller.machine.disk.delete(METADATA)
        await asyncio.sleep(15)
        assert quorum.image.offset + 1 == quorum._log.start_offset < quorum._log.durable_offset == end
        others[0].start()  # needs the vote of the former controller
        await has_all_topics(others[0])

    run(story, 3)


@pytest.mark.parametrize("harm", HARMS)
def test_only_voter_repairs_its_newest_segment_when_it_stops(harm: str) -> None:
    async def story(_: SimulatedCluster, controller: SimulatedMember) -> None:
        HARMS[harm](controller.machine.disk, files_of(controller, ".log")[-1])
        await controller.stop()
        controller.start()
        await has_all_topics(controller)

    run(story)


@pytest.mark.parametrize("harm", HARMS)
@pytest.mark.parametrize(
    ("suffix", "index"),
    [(".log", 0), (".log", -2), (".checkpoint", -1), ("acknowledged", 0), ("log-start-offset", 0), (".metadata", 0)],
)
def test_only_voter_starts_without_a_redundant_file(suffix: str, index: int, harm: str) -> None:
    async def story(_: SimulatedCluster, controller: SimulatedMember) -> None:
        await controller.stop()
        HARMS[harm](controller.machine.disk, files_of(controller, suffix)[index])
        controller.start()
        await has_all_topics(controller)

    run(story)


@pytest.mark.parametrize("is_covered", [True, False])
def test_only_voter_starts_without_segments_only_if_its_snapshot_has_all_records(is_covered: bool) -> None:
    async def story(_: SimulatedCluster, controller: SimulatedMember) -> None:
        if is_covered:
            quorum_of(controller)._snapshots._policy = SnapshotPolicy(bytes_at_stop=0)
        await controller.stop()
        for name in controller.machine.disk.names.entries(METADATA):
            if name.endswith(".log"):
                controller.machine.disk.delete(f"{METADATA}/{name}")
        controller.start()
        if is_covered:
            await has_all_topics(controller)
        else:
            await eventually(lambda: controller.endings)
            assert METADATA in controller.endings.pop()

    run(story)
