"""A broker uses only the cluster's bucket, and the operator can move, reset and reclaim it."""

from __future__ import annotations

import asyncio
from copy import deepcopy
from dataclasses import replace

import pytest

from sprawl.admin.cluster_restore import RestoreRequest, restore
from sprawl.base.config.definitions import ConfigError
from sprawl.base.contract.buckets import BucketOrder, Region
from sprawl.base.security.access import NODE, Principal
from sprawl.cluster.calls.node_calls import CallUser
from sprawl.operations.errors import ClusterRefusedError
from sprawl.tiers.backup.backup_reading import newest_backup_owner
from sprawl.tiers.bucket.fence import STAMPS
from sprawl.tiers.catalog.segments import LOG
from sprawl.tiers.diskless.objects import ROOT, number_in
from sprawl.tiers.objects.deletion import delete_objects, without_history
from sprawl.tiers.objects.marker import MARKER, read_marker
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code
from tests.tiers.backups import lose_disk_and_restore
from tests.tiers.diskless.diskless_cluster import DISKLESS
from tests.tiers.world import SECOND, run_tiered_cluster, write
from tools.simulate.clients import TOPIC, check, read_whole
from tools.simulate.cluster import CLUSTER_ID, DIRECTORY
from tools.simulate.objects import Bucket
from tools.simulate.planting import Mutant, planted
from tools.simulated_runtime.scheduler import TimeLimitError

SOON = {"sprawl.tier.backup.age.ms": "4000", "broker.heartbeat.interval.ms": "2000"}
_TOPIC_RESOURCE = 2
WITH_SECOND = SOON | {"sprawl.tier.replica.url": SECOND}


async def order(world, action, **fields):
    member = world.cluster.members[1]
    carry_out = getattr(member.node.services.tiers, action)
    return await member.machine.run(carry_out(CallUser(Principal(NODE, "1")), BucketOrder(**fields)))


async def restart_with(world, bucket, node_id=1):
    world.bucket = bucket
    member = world.cluster.members[node_id]
    member.restart()
    await world.until(lambda: member.ready and (world.tiering(node_id).usable or world.tiering(node_id).fence.problem))


async def drill(world, **options):
    machine = world.world.node(f"drill-{world.world.now}")
    machine.runtime.files.make_dirs(DIRECTORY)
    store = await world.open_store("s3://shared/prefix", machine.runtime)
    request = RestoreRequest(DIRECTORY, 1, (), "", accept_loss=False, execute=True, **options)
    return await machine.run(restore(store, machine.runtime, request))


@pytest.mark.parametrize("is_original_lost", [False, True])
def test_outdated_copy_of_the_bucket_is_rejected_until_it_is_synchronized_or_accepted(is_original_lost):
    async def story(world):
        await world.start()
        await write(world, 0, 80)
        await asyncio.sleep(10)
        original, copy = world.bucket, replace(deepcopy(world.bucket), name="copy")
        await write(world, 0, 80)
        await asyncio.sleep(20)
        await restart_with(world, copy)
        assert "is an outdated copy" in str(world.tiering(1).fence.problem)

        if is_original_lost:
            await delete_objects(world.store, [key for key in copy.names() if key.startswith(STAMPS)], without_history)
        else:
            copy.objects.update(original.objects)
        await world.until(lambda: world.tiering(1).usable)

    run_tiered_cluster(1, story, settings=SOON)


def test_stamp_that_went_to_a_briefly_mounted_store_does_not_outdate_the_bucket():
    async def story(world):
        await world.start()
        await write(world, 0, 80)
        await asyncio.sleep(10)
        store, objects = world.tiering(1).fence.store, world.bucket.objects
        head, put = store.head, store.put

        async def head_of_another_store(key):
            if key.startswith(STAMPS):
                store.head, store.put, world.bucket.objects = head, put_and_unmount, {}
            return await head(key)

        async def put_and_unmount(key, *arguments, **options):
            result = await put(key, *arguments, **options)
            if key.startswith(STAMPS):
                store.put, world.bucket.objects = put, objects
            return result

        store.head = head_of_another_store
        world.tiering(1).fence.stamp_soon()
        for _ in range(3):
            await write(world, 0, 80)
            await asyncio.sleep(20)
        assert (store.head, store.put) == (head, put)
        assert world.tiering(1).fence.problem is None

    run_tiered_cluster(1, story, settings=SOON)


def test_diskless_record_is_not_acknowledged_in_a_store_that_was_just_swapped():
    async def story(world):
        await world.start(configs=DISKLESS)
        world.produce()
        await world.acknowledged(20)
        world.bucket.objects.clear()
        await asyncio.sleep(0.1)  # for responses that are in flight
        acknowledged = world.leader.high_watermark if world.leader else None
        while world.leader:
            assert world.leader.high_watermark == acknowledged
            await asyncio.sleep(0.01)

    run_tiered_cluster(1, story, settings={"diskless.storage.system.enable": "true"})


def segments_in(bucket):
    return [name for name in bucket.names() if name.endswith(LOG)]


def test_broker_with_an_empty_store_serves_from_disk_and_resumes_with_a_copy_of_its_bucket():
    async def story(world):
        await world.start()
        await write(world, 0, 80)
        await world.until(world.left_disk)
        original = world.bucket
        await restart_with(world, Bucket("empty"))
        on_disk_from = world.leader.log.local_start_offset
        await write(world, 0, 80)
        await asyncio.sleep(20)
        assert not world.bucket.objects
        assert world.leader.log.local_start_offset == on_disk_from
        assert "tier reset" in world.tiering(1).backup.no_bucket.step
        assert world.tiering(1).backup_age == -1

        await restart_with(world, replace(deepcopy(original), name="copy"))
        await world.until(lambda: world.leader and world.leader.log.local_start_offset > on_disk_from)
        assert world.tiering(1).backup.no_bucket is None
        records, _ = await world.read_from(0, world.leader.log.log_end_offset)
        assert [offset for offset, _ in records] == list(range(world.leader.log.log_end_offset))

    run_tiered_cluster(1, story, settings=SOON)


@pytest.mark.parametrize("action", ["reset_bucket", "reclaim_bucket"])
def test_reset_and_reclaim_are_denied_without_alter_on_the_cluster(action):
    async def story(world):
        await world.start()
        member = world.cluster.members[1]
        carry_out = getattr(member.node.services.tiers, action)
        with pytest.raises(ApiError) as denied:
            await member.machine.run(carry_out(CallUser(Principal("User", "eve")), BucketOrder(execute=True)))
        assert denied.value.code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED

    access = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
    run_tiered_cluster(1, story, settings=SOON | access | {"super.users": "User:ANONYMOUS"})


def test_reset_loses_what_its_plan_lists_and_the_new_bucket_can_be_restored():
    async def story(world):
        await world.start()
        seen = await write(world, 0, 80)
        await world.until(world.left_disk)
        await asyncio.sleep(6)
        await restart_with(world, Bucket("new"))
        await world.until(lambda: world.leader)
        (row,) = (await order(world, "reset_bucket")).partitions
        assert (row.topic, row.lost_from, row.lost_to + 1) == (TOPIC, 0, row.upload_from)
        assert not world.bucket.objects, "a plan changes nothing"

        await order(world, "reset_bucket", execute=True)
        await asyncio.sleep(15)
        (restored,) = (await lose_disk_and_restore(world)).partitions
        assert (restored.start, restored.last_offset) == (row.upload_from, row.upload_to)
        records, _ = await world.read_from(row.upload_from, row.upload_to + 1)
        assert {(at, value) for value, at in seen.acknowledged.items() if at >= row.upload_from} <= set(records)

    run_tiered_cluster(2, story, settings=SOON)


@pytest.mark.parametrize(
    ("settings", "configs", "facts"),
    [
        (SOON | {"diskless.storage.system.enable": "true"}, DISKLESS, ["diskless", "orders"]),
        (WITH_SECOND, {}, ["second region", "sprawl.tier.replica.url"]),
    ],
    ids=["diskless", "second region"],
)
def test_reset_is_rejected_if_it_would_destroy_more_than_the_bucket_has_lost(settings, configs, facts):
    async def story(world):
        await world.start(configs=configs)
        await write(world, 0, 80)
        await asyncio.sleep(6)
        with raises_code(ErrorCode.INVALID_REQUEST, "broker 1", "memory://bucket", "sprawl.tier.url"):
            await order(world, "reset_bucket", execute=True)
        await restart_with(world, Bucket("new"))
        with raises_code(ErrorCode.INVALID_REQUEST, *facts):
            await order(world, "reset_bucket", execute=True)
        assert not world.bucket.objects

    run_tiered_cluster(3, story, settings=settings)


def test_reset_is_rejected_until_each_broker_has_reached_its_store():
    async def story(world):
        await world.start(replicas=3)
        await write(world, 0, 80)
        intact, empty = world.bucket, Bucket("wrong mount")
        world.faults.cut_off = "n2"
        await restart_with(world, intact, node_id=2)
        await restart_with(world, empty, node_id=3)
        await restart_with(world, empty)
        with raises_code(ErrorCode.REQUEST_TIMED_OUT, "broker 2", "memory://bucket", "may still have"):
            await order(world, "reset_bucket", execute=True)
        assert not empty.objects

        world.faults.cut_off = ""
        await world.until(lambda: world.tiering(2).usable)
        with raises_code(ErrorCode.INVALID_REQUEST, "broker 2 still has"):
            await order(world, "reset_bucket", execute=True)

    run_tiered_cluster(3, story, nodes=3, settings=SOON)


def test_reset_that_ignores_an_unchecked_store_is_detected():
    where = "sprawl.tiers.bucket_admin:BucketAdmin._check_bucket_is_lost"
    with planted(Mutant("", where, "row.usable is None", "False")), pytest.raises(pytest.fail.Exception, match="RAISE"):
        test_reset_is_rejected_until_each_broker_has_reached_its_store()


@pytest.mark.long
def test_table_in_the_bucket_waits_for_it_and_is_rebuilt_after_a_reset():
    async def story(world):
        def data_files():
            return [name for name in world.bucket.names() if name.endswith(".parquet")]

        table = {"sprawl.table.mode": "key_value", "sprawl.table.target.lag.ms": "1000", "local.retention.bytes": "-1"}
        await world.start(configs=table)
        await write(world, 0, 20)
        await world.until(data_files)
        await restart_with(world, Bucket("new"))
        await write(world, 0, 20)
        await asyncio.sleep(10)
        assert not world.bucket.objects
        await order(world, "reset_bucket", execute=True)
        await world.until(data_files)

    run_tiered_cluster(10, story, settings=SOON)


def test_second_region_is_bound_too_and_is_refilled_after_its_reset():
    async def story(world):
        await world.start()
        await write(world, 0, 80)
        await world.until(lambda: segments_in(world.second_bucket))
        first = world.bucket
        await restart_with(world, replace(world.second_bucket, name="by another URL"))
        assert world.tiering(1).backup.no_bucket, "the second region's bucket is not the first's"
        with raises_code(ErrorCode.INVALID_REQUEST, "memory://by another URL", "backup"):
            await order(world, "reset_bucket", execute=True)

        world.second_bucket = Bucket("new")
        await restart_with(world, first)
        await asyncio.sleep(10)
        assert not world.second_bucket.objects
        await order(world, "reset_bucket", region=Region.SECOND, execute=True)
        await world.until(lambda: segments_in(world.second_bucket))

    run_tiered_cluster(4, story, settings=WITH_SECOND)


@pytest.mark.long
def test_registered_broker_starts_with_a_new_url_only_if_no_other_has_the_bucket():
    async def story(world):
        await world.start(replicas=3)
        members = list(world.cluster.members.values())
        await world.until(lambda: all(member.ready and world.tiering(member.node_id).usable for member in members))
        for member in members:
            member.config["sprawl.tier.url"] = SECOND
        members[0].restart()
        with pytest.raises(ConfigError, match="not the bucket of this cluster"):
            await members[0].life
        for member in members:
            member.restart()
        await world.until(lambda: all(m.ready and world.tiering(m.node_id).backup.no_bucket for m in members))
        await order(world, "reset_bucket", execute=True)
        await world.until(lambda: all(world.tiering(member.node_id).usable for member in members))

    run_tiered_cluster(5, story, nodes=3, settings=SOON)


def test_marker_that_version_0_6_0_has_rewritten_gets_its_id_back():
    async def story(world):
        await world.start()
        await asyncio.sleep(5)
        bound = await read_marker(world.store)
        await world.store.put(MARKER, replace(bound, bucket_id="").pack())
        await restart_with(world, world.bucket)
        assert world.tiering(1).usable
        assert await read_marker(world.store) == bound

    run_tiered_cluster(6, story, settings=SOON)


@pytest.mark.parametrize("settings", [SOON, {"broker.heartbeat.interval.ms": "2000"}], ids=["short age", "defaults"])
def test_restore_rejects_an_idle_cluster_waits_after_a_crash_and_not_after_a_shutdown(settings):
    async def story(world):
        await world.start()
        member = world.cluster.members[1]
        await asyncio.sleep(40)
        with pytest.raises(ClusterRefusedError, match=r"still running: broker 1 .*--force"):
            await drill(world)
        assert (await read_marker(world.store)).cluster_id == CLUSTER_ID

        running = deepcopy(world.bucket)
        await member.stop()
        began = world.world.now
        await drill(world)
        assert world.world.now - began < 2

        world.bucket = running
        await drill(world)
        assert 2 < world.world.now - began < 130

    run_tiered_cluster(7, story, settings=settings, limit=400)


def test_cluster_reclaims_its_bucket_from_restores_that_never_started():
    async def story(world):
        await world.start(configs=DISKLESS)
        seen = await write(world, 0, 20)
        await asyncio.sleep(5)
        with raises_code(ErrorCode.INVALID_REQUEST, "memory://bucket", "restore", "tier status"):
            await order(world, "reclaim_bucket", execute=True)
        for _ in range(2):
            await drill(world, force=True)
        await world.until(lambda: world.tiering(1).backup.no_bucket)
        await order(world, "reclaim_bucket")
        assert (await read_marker(world.store)).cluster_id != CLUSTER_ID, "a plan changes nothing"
        await order(world, "reclaim_bucket", execute=True)
        await world.until(lambda: world.tiering(1).usable)
        assert await newest_backup_owner(world.store) == CLUSTER_ID
        check(0, seen, await read_whole(world.operator.links, 0, len(seen.acknowledged)))
        await write(world, 0, 5)

    run_tiered_cluster(8, story, settings=SOON | {"diskless.storage.system.enable": "true"})


@pytest.mark.parametrize("restores", [1, 2])
def test_reclaim_undoes_the_rewind_of_a_journal(restores):
    """A restore rewinds the journal's start to objects that its owner has given up, and deletes after the reclaim."""

    def journal_objects(world):
        return [name for name in world.bucket.names() if ROOT in name and number_in(name) is not None]

    async def story(world):
        await world.start(configs=DISKLESS)
        await write(world, 0, 20)
        await world.until(lambda: not world.tiering(1).diskless.writer.kept)
        await asyncio.sleep(5)
        given_up = journal_objects(world)
        assert given_up
        await world.operator.set(_TOPIC_RESOURCE, TOPIC, "diskless.segment.ms", "3600000")
        await write(world, 0, 5)

        for _ in range(restores):
            await drill(world, force=True)
        await order(world, "reclaim_bucket", execute=True)
        await world.until(lambda: not set(given_up) & set(journal_objects(world)))
        assert journal_objects(world), "the newest records are only in the journal"

        await restart_with(world, world.bucket)
        assert len(await read_whole(world.operator.links, 0, 25)) >= 25

    diskless = {"diskless.storage.system.enable": "true", "diskless.segment.ms": "1000"}
    run_tiered_cluster(8, story, settings=SOON | diskless | {"sprawl.tier.delete.grace.ms": "60000"})


def test_reclaim_that_keeps_the_rewind_is_detected():
    where = "sprawl.tiers.restore.restore_adoption:reclaim_bucket"
    with planted(Mutant("", where, "in marker.journal_starts:", "in ():")), pytest.raises(TimeLimitError):
        test_reclaim_undoes_the_rewind_of_a_journal(restores=1)


@pytest.mark.parametrize("has_backup", [False, True])
def test_bucket_is_not_reclaimed_once_the_restored_cluster_has_started(has_backup):
    async def story(world):
        await world.start()
        await asyncio.sleep(5)
        member = world.cluster.members[1]
        former_disk = member.machine.disk.copy()
        await lose_disk_and_restore(world)
        await world.until(lambda: member.ready and world.tiering(1).usable)
        if has_backup:  # version 0.6.0 leaves the marker as it is
            await asyncio.sleep(5)
        member.crash()
        if has_backup:
            await world.store.put(MARKER, replace(await read_marker(world.store), is_pending=True).pack())
        member.machine.disk = former_disk
        former_disk.lose_power()
        await restart_with(world, world.bucket)
        with raises_code(ErrorCode.INVALID_REQUEST, "memory://bucket", "started", "tier reset"):
            await order(world, "reclaim_bucket", execute=True)

    run_tiered_cluster(9, story, settings=SOON)


def test_reset_is_planned_immediately_after_the_loss():
    async def story(world):
        await world.start()
        await write(world, 0, 20)
        await asyncio.sleep(6)
        world.bucket.objects.clear()
        assert (await order(world, "reset_bucket", execute=False)).partitions

    run_tiered_cluster(3, story)


def trim_before_the_first_contact_with_the_bucket():
    async def story(world):
        world.faults.down = True
        await world.start()
        await write(world, 0, 40)
        assert await world.delete_records(30) == 30

        world.faults.heal()
        await asyncio.sleep(30)
        assert world.tiering(1).usable, world.tiering(1).fence.problem
        assert (world.catalog().tail.log_start, world.tier_end()) == (30, world.leader.log.log_end_offset)

    run_tiered_cluster(1, story, settings=SOON)


def test_new_cluster_claims_its_bucket_after_a_trim():
    trim_before_the_first_contact_with_the_bucket()


def test_catalog_without_a_bucket_is_detected():
    where = "sprawl.tiers.catalog.topic:TierTopic.is_writable"
    with planted(Mutant("", where, "is not None", "is not False")), pytest.raises(AssertionError, match="already has"):
        trim_before_the_first_contact_with_the_bucket()
