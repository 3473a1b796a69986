"""Damage that needs an operator, and losses that the settings permit. The story `damage` covers automatic repairs."""

import asyncio

import pytest

from sprawl.base.config.topics import ACCEPTED_LOSS, accepted_loss_text
from sprawl.storage.files.log_bounds import BOUNDS_DIRECTORY
from sprawl.storage.manager import INDEX_DIRECTORY
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    ElectLeadersRequest,
    ElectLeadersResponse,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    OffsetFetchRequest,
    OffsetFetchResponse,
)
from tests.scenarios.damage_scene import FOLDER, play, until
from tests.scenarios.healing_events import events
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import DIRECTORY

pytestmark = pytest.mark.long


def test_last_in_sync_replica_repairs_itself_from_the_others():
    async def steps(scene):
        await scene.stop_in_turn()
        scene.disk(1).delete(scene.segments(1)[0])
        await scene.start(1, 2, 3)
        await scene.check_complete()

    play(steps)


def test_unclean_election_replaces_a_last_in_sync_replica_without_files():
    async def steps(scene):
        await scene.members[3].stop()
        await scene.members[2].stop()
        scene.members[1].kill()  # so that its log's end is unknown
        scene.disk(1).delete(FOLDER)
        await scene.start(1, 2, 3)
        await scene.operator.until(lambda now: now.last_known_elr == [1])
        assert (await scene.loss(1)).lost == ()

        await scene.operator.ask(ElectLeadersRequest(election_type=1, topic_partitions=None), ElectLeadersResponse)
        await scene.check_complete()

    play(steps)


@pytest.mark.parametrize("replicas", [(1,), (1, 2, 3)])
def test_segments_deleted_on_all_replicas_need_one_accepted_loss(replicas):
    async def steps(scene):
        start = scene.partition(1).log.segments[2].base_offset
        end = scene.partition(1).log.log_end_offset
        await scene.stop_in_turn()
        for node in replicas:
            for path in scene.segments(node)[:2]:
                scene.disk(node).delete(path)
        await scene.start(1, 2, 3)
        assert (await scene.loss(1)).unasked == ()
        assert f"offsets 0 to {start - 1} " in (await scene.alert(1)).cause

        (loss,) = await scene.accept_loss(1)
        await scene.until_healthy()

        assert loss.lost == [range(start)]
        logs = [scene.partition(node).log for node in replicas]
        assert {(log.log_start_offset, log.log_end_offset) for log in logs} == {(start, end)}
        await scene.produce(1)

    play(steps, replicas)


def test_segments_deleted_on_one_full_disk_cause_no_outage():
    async def steps(scene):
        disk = scene.disk(1)
        disk.capacity = disk.used
        await scene.members[1].stop()
        for path in scene.segments(1)[:-1]:
            disk.delete(path)
        scene.members[1].restart()
        await asyncio.sleep(10)
        await scene.produce(10)

        disk.capacity = 1 << 40
        await scene.until_healthy()
        assert [scene.partition(node).log.log_start_offset for node in (1, 2, 3)] == [0, 0, 0]
        assert await scene.invariants.compare(lambda _: False)

    play(steps, min_insync_replicas="2")


def test_single_replica_restores_a_segment_that_is_deleted_while_it_is_open():
    async def steps(scene):
        path = scene.segments(1)[0]
        scene.disk(1).delete(path)
        await until(lambda: path in scene.segments(1))
        await scene.start(1)
        await scene.check_complete()

    play(steps, (1,))


@pytest.mark.parametrize("durability", ["disk", "memory"])
def test_power_failure_with_a_weaker_durability_is_not_damage(durability):
    async def steps(scene):
        committed = scene.partition(1).high_watermark
        for node in (3, 2):
            await scene.members[node].stop()
        scene.members[1].crash()
        await scene.start(1, 2, 3)
        await scene.until_healthy()

        assert scene.partition(2).log.log_end_offset < committed, "the followers have truncated committed records"
        assert not await events(scene.operator, "damaged")

    play(steps, sprawl_durability=durability, internal_segment_bytes="1000000")


def test_follower_keeps_its_records_until_an_operator_chooses_the_leaders_history():
    async def steps(scene):
        committed = scene.partition(2).high_watermark
        await scene.members[2].stop()
        await scene.members[1].stop()
        for path in (*scene.segments(1)[1:], f"{DIRECTORY}/{BOUNDS_DIRECTORY}", f"{DIRECTORY}/{INDEX_DIRECTORY}"):
            scene.disk(1).delete(path)
        await scene.start(1)
        await scene.produce(3)
        await scene.start(2)

        alert = await scene.alert(2)
        assert scene.partition(2).log.log_end_offset == committed
        assert (await scene.operator.partition()).isr_nodes == [1]

        assert alert.command == f"sprawl-admin topic accept-loss {TOPIC}"
        leader = scene.partition(1)
        await scene.set(ACCEPTED_LOSS, accepted_loss_text(leader.topic_id, [leader.leader_epoch]))
        await scene.until_healthy()
        assert any(name.startswith("cut.") for name in scene.disk(2).names.entries(DIRECTORY))

    play(steps, (1, 2))


def test_unclean_election_restores_records_whose_loss_a_lagging_follower_has_confirmed():
    async def steps(scene):
        await scene.members[2].stop()
        await scene.produce(60)
        committed = scene.partition(3).high_watermark
        await scene.members[3].stop()
        await scene.members[1].stop()
        for path in (*scene.segments(1)[-2:], f"{DIRECTORY}/{BOUNDS_DIRECTORY}", f"{DIRECTORY}/{INDEX_DIRECTORY}"):
            scene.disk(1).delete(path)
        await scene.start(1, 2)
        await scene.operator.until(lambda now: sorted(now.isr_nodes) == [1, 2])
        await scene.start(3)

        await scene.operator.until(lambda now: now.leader_id == -1)
        assert "offsets" in (await scene.alert(2)).cause
        await scene.operator.ask(ElectLeadersRequest(election_type=1, topic_partitions=None), ElectLeadersResponse)
        await scene.until_healthy()

        assert {scene.partition(node).log.log_end_offset for node in (1, 2, 3)} == {committed}

    play(steps, min_insync_replicas="2")


def test_log_that_was_compacted_keeps_its_old_segments_until_it_is_fetched_again():
    async def steps(scene):
        await scene.set("cleanup.policy", "delete")
        await scene.members[1].stop()
        segments = scene.segments(1)
        scene.disk(1).corrupt(segments[1], 100)
        await scene.start(1)

        names = scene.disk(1).names
        while not names.exists(f"{FOLDER}/damaged-copy") or scene.partition(1).log.damaged:
            await asyncio.sleep(0.001)
        while not scene.partition(1).replica.in_isr:
            assert len(names.entries(f"{FOLDER}/damaged-copy")) == len(segments)
            await asyncio.sleep(0.001)

        await until(lambda: not names.exists(f"{FOLDER}/damaged-copy"))
        await scene.check_complete()
        assert await events(scene.operator, "repaired")

    play(steps, cleanup_policy="compact")


def test_coordinator_does_not_serve_the_remains_of_a_damaged_partition():
    async def run(cluster):
        world = cluster.world
        member = cluster.members[1]
        operator = Operator(world, cluster)

        async def fetch_offsets():
            await operator.ask(FindCoordinatorRequest(key="billing"), FindCoordinatorResponse, 2)
            await asyncio.sleep(5)
            return await operator.ask(OffsetFetchRequest(group_id="billing", topics=None), OffsetFetchResponse, 7)

        await until(lambda: member.ready)
        assert (await fetch_offsets()).error_code == ErrorCode.NONE
        member.kill()
        member.machine.disk.delete(f"{DIRECTORY}/__consumer_offsets-0")
        member.start()
        await until(lambda: member.ready)

        assert (await fetch_offsets()).error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS

    run_cluster(run, 1, {"offsets.topic.num.partitions": "1"}, limit=100)
