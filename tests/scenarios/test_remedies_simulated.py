"""A record is lost only if no copy has it. Each scenario also runs with the planted bugs that it must detect."""

import asyncio

import pytest

from sprawl.base.config.topics import ACCEPTED_LOSS, accepted_loss_text
from sprawl.base.contract.replica_loss import ReplicaLoss
from sprawl.base.contract.tiers import DIVERGENCE_STEP
from sprawl.storage.files.log_bounds import BOUNDS_DIRECTORY
from sprawl.storage.manager import INDEX_DIRECTORY, LogManager
from sprawl.tiers.catalog.records import RecordKind
from sprawl_protocol.messages import (
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    UnregisterBrokerRequest,
    UnregisterBrokerResponse,
)
from tests.scenarios.damage_scene import FOLDER, play, until
from tests.scenarios.healing_events import events
from tests.storage.conftest import SETTINGS
from tools.simulate.clients import TOPIC, read_whole
from tools.simulate.cluster import DIRECTORY
from tools.simulate.links import delete_records, send
from tools.simulate.planting import Mutant, planted
from tools.simulate.reading import read_log
from tools.simulate.transactions import read_committed

pytestmark = pytest.mark.long


async def stop_and_delete(scene, segments_by_node):
    """Deletes segments by their positions after a full stop. Returns all base offsets, followed by the log end."""
    log = scene.partition(1).log
    offsets = [*(segment.base_offset for segment in log.segments), log.log_end_offset]
    await scene.stop_in_turn()
    for node, numbers in segments_by_node.items():
        paths = scene.segments(node)
        for number in numbers:
            scene.disk(node).delete(paths[number])
    return offsets


def test_replicas_that_lack_different_segments_repair_each_other():
    async def steps(scene):
        await stop_and_delete(scene, {1: (0, 1, -1), 2: (0, 2), 3: (1, 2, -1)})
        scene.disk(2).delete(f"{DIRECTORY}/{INDEX_DIRECTORY}")
        await scene.start(1, 2, 3)
        await scene.check_complete()

    play(steps)


def test_recorded_epochs_prove_the_records_of_other_replicas_without_any_index():
    async def steps(scene):
        await stop_and_delete(scene, {2: (0, 2), 3: (1,)})
        scene.disk(1).delete(FOLDER)
        for node in (1, 2, 3):
            scene.disk(node).delete(f"{DIRECTORY}/{INDEX_DIRECTORY}")
        await scene.start(1, 2, 3)
        await scene.check_complete()

    play(steps)


def test_accepted_loss_is_exactly_what_no_replica_has():
    async def steps(scene):
        bases = await stop_and_delete(scene, {2: (1, 2), 3: (1, 3)})
        scene.disk(1).delete(FOLDER)
        await scene.start(1, 2, 3)
        assert await scene.loss(1) == ReplicaLoss(lost=((bases[1], bases[2]),))

        (loss,) = await scene.accept_loss(1)
        await scene.until_healthy()

        assert (loss.lost, loss.may_lack_end, loss.unasked) == ([range(bases[1], bases[2])], False, ())
        for node in (1, 2, 3):
            assert await scene.readable_offsets(node) == [*range(bases[1]), *range(bases[2], bases[-1])]

    play(steps)


def test_replica_that_rejoins_late_supplies_the_missing_records():
    async def steps(scene):
        await stop_and_delete(scene, {1: (0,), 2: (0,)})
        await scene.start(1, 2)
        assert (await scene.loss(1)).unasked == (3,)

        await scene.start(3)
        await scene.check_complete()

    play(steps)


def test_collected_records_survive_the_replica_that_supplied_them():
    async def steps(scene):
        bases = await stop_and_delete(scene, {1: (0, 1), 2: (0, 1), 3: (1,)})
        await scene.start(1, 2, 3)
        await scene.loss(1)
        await scene.members[3].stop()
        await scene.members[1].stop()
        await scene.start(1)

        assert await scene.loss(1) == ReplicaLoss(lost=((bases[1], bases[2]),))

    play(steps)


def test_replica_that_was_not_asked_is_named_and_its_records_are_set_aside():
    async def steps(scene):
        bases = await stop_and_delete(scene, {1: (0,), 2: (0,), 3: (-1, -2)})
        await scene.start(1, 2)
        await scene.loss(1)
        (loss,) = await scene.accept_loss(1)
        assert (loss.lost, loss.unasked) == ([range(bases[1])], (3,))

        await scene.start(3)
        await scene.until_healthy()
        await until(lambda: not scene.partition(3).log.damage.copies.exist)

        assert scene.set_aside_offsets(3) == set(range(bases[1]))
        assert not scene.set_aside_offsets(2), "the new log has all of its records"
        assert loss.new_start is None, "an intact replica would delete its records below the new start"

    play(steps)


@pytest.mark.parametrize("policy", ["delete", "compact"])
@pytest.mark.parametrize("leader", [1, 2])
def test_intact_replica_that_missed_an_accepted_loss_sets_these_records_aside(leader, policy):
    async def steps(scene):
        bases = await stop_and_delete(scene, {1: (1,), 2: (1,)})
        await scene.start(1, 2)
        await scene.loss(1)
        await scene.accept_loss(1)
        await until(lambda: scene.partition(2).replica.in_isr)
        await scene.produce(5)
        if leader == 2:
            await scene.members[1].stop()
            await scene.start(1)
        assert scene.partition(leader).leading

        await scene.start(3)
        await scene.until_healthy()
        await until(lambda: not scene.partition(3).log.damage.copies.exist)

        assert await scene.readable_offsets(3) == await scene.readable_offsets(leader)
        assert scene.set_aside_offsets(3) >= set(range(bases[1], bases[2]))

    play(steps, cleanup_policy=policy, min_compaction_lag_ms="3600000")


def test_unregistered_replica_is_named_and_keeps_the_log_start():
    async def steps(scene):
        bases = await stop_and_delete(scene, {1: (0,), 2: (0,)})
        await scene.start(1, 2)
        await scene.operator.ask(UnregisterBrokerRequest(broker_id=3), UnregisterBrokerResponse)
        await scene.members[1].stop()
        await scene.start(1)
        await scene.loss(1)
        (loss,) = await scene.accept_loss(1)
        assert (loss.unasked, loss.new_start) == ((3,), None)

        await scene.start(3)
        await until(lambda: scene.set_aside_offsets(3) == set(range(bases[1])))

    play(steps)


def test_records_that_a_repair_has_truncated_replace_those_that_the_leader_loses():
    async def steps(scene):
        await scene.members[3].stop()
        await scene.members[2].stop()
        scene.disk(2).truncate(scene.segments(2)[-2], 10)
        scene.disk(2).delete(f"{DIRECTORY}/{INDEX_DIRECTORY}")
        last = scene.segments(2)[-1]
        await scene.start(2)
        while scene.partition(2).log.damaged is not None:
            await asyncio.sleep(0.0001)

        for node in (1, 2):
            scene.members[node].kill()
        assert last not in scene.segments(2), "the truncated records are not fetched again yet"
        scene.disk(1).delete(last)
        await scene.start(1, 2)

        assert (await scene.loss(1)).lost == ()

    play(steps)


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_only_replica_takes_its_missing_segments_from_the_bucket(policy):
    async def steps(scene):
        partition = scene.partition(1)
        await until(lambda: partition.unified_log.remote_log.end_offset == partition.log.log_end_offset)
        await scene.stop_in_turn()
        scene.disk(1).delete(FOLDER)
        await scene.start(1, 2, 3)

        await until(lambda: (reopened := scene.partition(1)) and reopened.leading and reopened.log.damaged is None)
        await scene.check_complete()
        await scene.produce(1)

    play(steps, (1,), remote_storage_enable="true", cleanup_policy=policy, min_compaction_lag_ms="3600000")


def test_bucket_supplies_a_batch_that_starts_before_its_object():
    async def steps(scene):
        end = await send(scene.operator.links, 0, scene.world.driver.runtime.clock.wall_ms(), count=3)
        await delete_records(scene.operator.links, 0, end - 1)
        await until(lambda: any(f"{end - 1:020d}" in key for key in scene.tier.bucket.objects))
        await until(lambda: scene.partition(1).unified_log.remote_log.end_offset == end)
        await scene.stop_in_turn()
        scene.disk(1).delete(FOLDER)
        await scene.start(1, 2, 3)

        await until(lambda: (reopened := scene.partition(1)) and reopened.leading and reopened.log.damaged is None)
        assert list(await read_log(scene.operator.links, TOPIC))[-1] == end - 1

    play(steps, (1,), remote_storage_enable="true")


def test_bucket_supplies_the_segments_after_an_object_that_it_has_lost():
    async def steps(scene):
        partition = scene.partition(1)
        await until(lambda: partition.unified_log.remote_log.end_offset == partition.log.log_end_offset)
        bases = await stop_and_delete(scene, {})
        scene.disk(1).delete(FOLDER)
        objects = scene.tier.bucket.objects
        del objects[next(key for key in objects if key.endswith(".log") and f"{bases[1]:020d}" in key)]
        await scene.start(1, 2, 3)

        assert await scene.loss(1) == ReplicaLoss(lost=((bases[1], bases[2]),))

    play(steps, (1,), remote_storage_enable="true")


async def kill_after_unrecorded_upload(scene):
    """Returns the tier's end in the catalog."""
    tier = scene.partition(1).unified_log.remote_log
    await until(lambda: tier.end_offset == scene.partition(1).log.log_end_offset)
    end = tier.end_offset
    topic = scene.members[1].node.services.tiers.service._topic
    write = topic.write
    topic.write = lambda entry: asyncio.Future() if entry.kind is RecordKind.COPY_FINISHED else write(entry)
    await scene.produce(30)
    await until(lambda: any(f"{end:020d}" in key for key in scene.tier.bucket.objects))
    await asyncio.sleep(1)
    scene.members[1].kill()
    return end


def test_bucket_supplies_an_upload_that_never_reached_the_catalog():
    async def steps(scene):
        recorded_end = await kill_after_unrecorded_upload(scene)
        scene.disk(1).delete(FOLDER)
        await scene.start(1)

        await scene.loss(1)
        await scene.accept_loss(1)
        await scene.until_healthy()
        assert recorded_end in await scene.readable_offsets(1)

    play(steps, (1,), remote_storage_enable="true")


def test_automatic_unclean_election_skips_a_replica_that_starts_with_damage():
    async def steps(scene):
        await scene.members[3].stop()
        await scene.produce(30)
        end = scene.partition(1).log.log_end_offset
        await scene.members[2].stop()
        await scene.members[1].stop()
        for node, number in ((1, 0), (2, 0), (3, 1)):
            scene.disk(node).delete(scene.segments(node)[number])
        await scene.start(1, 2)
        await until(lambda: scene.partition(1).replica.lost and scene.partition(2).replica.lost)
        await scene.set("unclean.leader.election.enable", "true")

        await scene.start(3)
        await scene.until_healthy()

        assert await scene.readable_offsets(1) == list(range(end))
        assert not [event for event in await events(scene.operator, "leader") if "unclean" in str(event)]

    play(steps)


def test_unclean_election_keeps_an_upload_that_never_reached_the_catalog():
    async def steps(scene):
        recorded_end = await kill_after_unrecorded_upload(scene)
        await scene.replace_disk(1)
        await scene.elect_uncleanly(1)

        end = scene.partition(1).log.log_end_offset
        assert end > recorded_end
        assert [offset for offset, _ in await read_whole(scene.operator.links, 0, end)] == list(range(end))

    play(steps, (1,), remote_storage_enable="true")


@pytest.mark.parametrize("segment", [1, -1], ids=["closed segment", "newest segment"])
def test_unclean_election_of_a_damaged_lagging_replica_keeps_the_later_uploads(segment):
    async def steps(scene):
        await scene.members[2].stop()
        await scene.produce(30)
        end = scene.partition(1).log.log_end_offset
        await until(lambda: scene.partition(1).unified_log.remote_log.end_offset == end)
        scene.disk(2).delete(scene.segments(2)[segment])
        scene.members[1].kill()
        await scene.start(2)
        await scene.replace_disk(1)
        await until(lambda: scene.partition(2).log.damaged is not None)

        await scene.elect_uncleanly(2)

        assert scene.partition(2).log.log_end_offset == end
        await scene.until_healthy()
        assert [offset for offset, _ in await read_whole(scene.operator.links, 0, end)] == list(range(end))

    play(steps, (1, 2), remote_storage_enable="true")


def test_unclean_election_keeps_the_records_of_a_damaged_replica_after_the_end_of_the_tier():
    async def steps(scene):
        first = scene.segments(2)[0]
        await until(lambda: scene.partition(1).unified_log.remote_log.end_offset == scene.partition(1).high_watermark)
        scene.tier.begin_outage()
        await scene.produce(30)
        end = scene.partition(1).log.log_end_offset
        await scene.members[2].stop()
        await scene.members[1].stop()
        scene.tier.end_outage()
        for path in (f"{DIRECTORY}/{BOUNDS_DIRECTORY}", f"{DIRECTORY}/{INDEX_DIRECTORY}"):
            scene.disk(2).delete(path)
        scene.disk(2).names.get(first).data[100] ^= 1  # hides all later segments
        await scene.start(2)
        await scene.replace_disk(1)
        await scene.elect_uncleanly(2)
        await scene.until_healthy()

        assert scene.partition(2).log.log_end_offset == end
        assert [offset for offset, _ in await read_whole(scene.operator.links, 0, end)] == list(range(end))

    play(steps, (1, 2), remote_storage_enable="true")


@pytest.mark.parametrize("commit", [True, False])
def test_manifest_has_the_outcome_of_a_transaction_whose_marker_is_lost(commit):
    async def steps(scene):
        value = bytes(920)  # leaves no room for the marker in its segment
        writer = await scene.begin_transaction(value)
        partition = scene.partition(1)
        marker = partition.log.log_end_offset
        await writer.end(commit=commit)
        await until(lambda: partition.unified_log.remote_log.end_offset == marker)
        scene.tier.begin_outage()
        await scene.members[1].stop()
        scene.tier.end_outage()
        for path in (scene.segments(1)[-1], f"{DIRECTORY}/{INDEX_DIRECTORY}"):
            scene.disk(1).delete(path)
        await scene.start(1)
        await scene.loss(1)

        (loss,) = await scene.accept_loss(1)

        assert not loss.in_doubt
        assert bool(scene.partition(1).log.aborted_transactions(marker - 1, marker)) != commit

    play(steps, (1,), remote_storage_enable="true")


def test_index_of_another_replica_proves_the_commit_of_a_lost_marker():
    async def steps(scene):
        position = scene.partition(1).log.log_end_offset
        writer = await scene.begin_transaction(b"committed")
        await scene.produce(30)
        marker = scene.partition(1).log.log_end_offset
        await writer.end(commit=True)
        await scene.produce(30)
        number = sum(segment.base_offset <= marker for segment in scene.partition(1).log.segments) - 1
        await stop_and_delete(scene, dict.fromkeys((1, 2, 3), (number,)))
        scene.disk(1).delete(f"{DIRECTORY}/{INDEX_DIRECTORY}")
        await scene.start(1, 2, 3)
        await scene.loss(1)

        (loss,) = await scene.accept_loss(1)

        assert marker in loss.lost[0] and not loss.in_doubt
        assert b"committed" in await read_committed(scene.operator.links, 0, count=position + 1)

    play(steps)


def test_transaction_whose_marker_was_lost_with_the_disk_does_not_block_consumers():
    async def steps(scene):
        value = bytes(920)  # leaves no room for the marker in its segment
        writer = await scene.begin_transaction(value)
        partition = scene.partition(1)
        marker = partition.log.log_end_offset
        await writer.end(commit=True)
        await until(lambda: partition.unified_log.remote_log.end_offset == marker)
        await scene.replace_disk(1)
        await scene.elect_uncleanly(1)

        assert scene.partition(1).log.log_end_offset == marker
        async with asyncio.timeout(10):
            assert await read_committed(scene.operator.links, 0, until=value)

    play(steps, (1,), remote_storage_enable="true")


def test_follower_that_starts_at_the_end_of_the_tier_awaits_no_lost_marker():
    async def steps(scene):
        await scene.members[2].stop()
        writer = await scene.begin_transaction(bytes(920))  # leaves no room for the marker in its segment
        partition = scene.partition(1)
        marker = partition.log.log_end_offset
        await writer.end(commit=True)
        await until(lambda: partition.unified_log.remote_log.end_offset == marker)
        scene.members[1].kill()
        await scene.start(2)
        await scene.replace_disk(1)
        await scene.elect_uncleanly(2)
        await scene.until_healthy()

        assert [scene.partition(node).last_stable_offset for node in (1, 2)] == [marker, marker]

    play(steps, (1, 2), remote_storage_enable="true")


def test_tier_with_records_that_the_leader_lacks_is_reported_until_the_loss_is_accepted():
    async def steps(scene):
        await until(lambda: scene.partition(1).unified_log.remote_log.end_offset == scene.partition(1).high_watermark)
        await scene.members[1].stop()
        for path in (*scene.segments(1)[1:], f"{DIRECTORY}/{BOUNDS_DIRECTORY}", f"{DIRECTORY}/{INDEX_DIRECTORY}"):
            scene.disk(1).delete(path)
        await scene.start(1)

        tier = scene.members[1].node.services.tiers.service
        await until(lambda: [risk.step for risk in tier.report.risks] == [DIVERGENCE_STEP])
        leader = scene.partition(1)
        await scene.set(ACCEPTED_LOSS, accepted_loss_text(leader.topic_id, [leader.leader_epoch]))
        await until(lambda: not tier.report.risks)

    play(steps, (1,), remote_storage_enable="true")


def test_folder_that_is_deleted_on_all_running_brokers_loses_nothing():
    async def steps(scene):
        for node in (1, 2, 3):
            scene.disk(node).delete(FOLDER)
        await asyncio.sleep(10)
        await scene.check_complete()

    play(steps)


def test_records_after_the_repair_of_a_deleted_folder_survive_a_power_failure():
    async def steps(scene):
        log = scene.partition(3).log

        async def begin_unused_generation():
            await log.generation.void()
            log.generation.begin_soon()
            await until(lambda: log.generation.key is not None)

        await scene.members[3].machine.run(begin_unused_generation())
        scene.disk(3).delete(FOLDER)
        await until(lambda: log.damaged is not None)
        await until(lambda: log.damaged is None)
        await scene.until_healthy()
        for _ in range(3):
            end = await send(scene.operator.links, 0, scene.world.driver.runtime.clock.wall_ms())

        scene.members[3].crash()
        manager = LogManager(scene.members[3].machine.boot(), DIRECTORY, SETTINGS, power_failed=True)

        async def recovered_end():
            await manager.start()
            return (await manager.open(log.topic_id, TOPIC, 0, log.config)).log_end_offset

        assert await scene.members[3].machine.run(recovered_end()) == end

    play(steps)


def test_topic_can_be_deleted_while_its_log_is_rebuilt():
    async def steps(scene):
        await stop_and_delete(scene, {1: (0, -1), 2: (0,)})
        await scene.start(1, 2)
        await scene.loss(1)
        scene.members[3].restart()
        while scene.partition(1) is not None:
            await asyncio.sleep(0.0001)

        await scene.operator.ask(DeleteTopicsRequest(topic_names=[TOPIC], timeout_ms=5000), DeleteTopicsResponse, 5)
        await until(lambda: not scene.disk(1).names.exists(FOLDER))
        assert TOPIC not in {log.topic for log in scene.members[1].node.services.records.partitions._logs.logs}

    play(steps)


COLLECTOR = "sprawl.broker.partitions.copy_collector:CopyCollector"
PLANTED_BUGS = [
    (
        Mutant("only one replica is asked", f"{COLLECTOR}._list_replicas", "nodes=online", "nodes=others[:1]"),
        test_replicas_that_lack_different_segments_repair_each_other,
    ),
    (
        Mutant(
            "a repair ends at the first range that no replica has",
            "sprawl.storage.survey:LogSurvey.wanted_from",
            "missing = self.missing",
            "missing = [range(gap.start, gap.start + 1) for gap in self.missing[:1]]",
        ),
        test_accepted_loss_is_exactly_what_no_replica_has,
    ),
    (
        Mutant(
            "the bounds have no epochs",
            "sprawl.storage.log.bounds:RecordedBounds._epochs_before",
            "return epochs.before(end)[-_MAX_EPOCHS:]",
            "return ()",
        ),
        test_recorded_epochs_prove_the_records_of_other_replicas_without_any_index,
    ),
    (
        Mutant("the bucket is not asked", f"{COLLECTOR}._read_bucket", "in survey.missing:", "in ():"),
        lambda: test_only_replica_takes_its_missing_segments_from_the_bucket("delete"),
    ),
    (
        Mutant(
            "a follower forgets the accepted loss of its leader",
            "sprawl.broker.partitions.leader_checks:LeaderChecks.check_accepted_loss",
            "record_check(leader_epoch, loss)",
            "record_check(leader_epoch, None)",
        ),
        lambda: test_intact_replica_that_missed_an_accepted_loss_sets_these_records_aside(2, "delete"),
    ),
    (
        Mutant("the manifests are not asked", f"{COLLECTOR}._uploaded_outcomes", "aborted is None", "True"),
        lambda: test_manifest_has_the_outcome_of_a_transaction_whose_marker_is_lost(True),
    ),
    (
        Mutant(
            "an election ignores an unrecorded upload",
            "sprawl.tiers.resumption:TierResumer._resume",
            "await self._announce_last_uploads(partition)",
            "pass",
        ),
        test_unclean_election_keeps_an_upload_that_never_reached_the_catalog,
    ),
    (
        Mutant(
            "an election trusts the recorded end of a damaged log",
            "sprawl.tiers.resumption:TierResumer._needs_restart",
            "await self._last_in_files(local_log)",
            "(-1, 0)",
        ),
        test_unclean_election_keeps_the_records_of_a_damaged_replica_after_the_end_of_the_tier,
    ),
    (
        Mutant("only the own index is asked", f"{COLLECTOR}._transaction_outcomes", ", *online]", "]"),
        test_index_of_another_replica_proves_the_commit_of_a_lost_marker,
    ),
    (
        Mutant(
            "a transaction stays open at the end of the tier",
            "sprawl.tiers.resumption:TierResumer._resume",
            "resume_point.producers.end_open_transactions()",
            "pass",
        ),
        test_transaction_whose_marker_was_lost_with_the_disk_does_not_block_consumers,
    ),
    (
        Mutant(
            "a replica that is down counts as asked",
            "sprawl.storage.survey:LogSurvey.loss",
            "listings is None or any",
            "listings is not None and any",
        ),
        test_replica_that_rejoins_late_supplies_the_missing_records,
    ),
    (
        Mutant(
            "the log start passes records that a replica may have",
            "sprawl.storage.rebuilder:LogRebuilder._may_skip_lost_start",
            " or loss.unasked:",
            ":",
        ),
        test_replica_that_was_not_asked_is_named_and_its_records_are_set_aside,
    ),
    (
        Mutant(
            "a refetch deletes the records that the leader has given up",
            "sprawl.broker.partitions.repair:Repair._remove_copy_if_due",
            "await log.damage.copies.set_aside()",
            "await log.damage.copies.remove()",
        ),
        test_replica_that_was_not_asked_is_named_and_its_records_are_set_aside,
    ),
    (
        Mutant(
            "a repair truncates without a copy",
            "sprawl.broker.partitions.repair:Repair._truncate",
            "await partition.log.damage.copies.keep_from(start)",
            "pass",
        ),
        test_records_that_a_repair_has_truncated_replace_those_that_the_leader_loses,
    ),
    (
        Mutant(
            "a broker is unfenced before it has reported its damage",
            "sprawl.cluster.controller.lifecycle:BrokerLifecycle._heartbeat",
            "want_fence=wants_fence",
            "want_fence=False",
        ),
        test_automatic_unclean_election_skips_a_replica_that_starts_with_damage,
    ),
]


@pytest.mark.parametrize(("bug", "scenario"), PLANTED_BUGS, ids=[bug.name for bug, _ in PLANTED_BUGS])
def test_planted_bug_is_detected(bug, scenario):
    with planted(bug), pytest.raises((AssertionError, TimeoutError)):
        scenario()
