"""The auditor of a simulated cluster finds what its bucket has lost, repairs it, and gives the next step otherwise."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from sprawl.base.contract.tiers import Trouble
from sprawl.operations.errors import ClusterRefusedError
from sprawl.tiers.audit.audit import AuditDepth, BucketAudit
from sprawl.tiers.catalog.segments import LOG
from sprawl.tiers.objects.contract import ALWAYS, ListedObject
from sprawl.tiers.objects.marker import MARKER
from tests.tiers.backups import QUIET, lose_disk_and_restore
from tests.tiers.world import TieredWorld, run_tiered_cluster, write
from tools.simulate import objects
from tools.simulate.planting import Mutant, planted

ON_DISK = {"local.retention.bytes": "-1"}
ONLY_SAMPLES = {**QUIET, "sprawl.tier.verify.interval.ms": "-1"}
AUDITOR = "sprawl.tiers.audit.auditor:BucketAuditor"


def segment_objects(world: TieredWorld) -> list[str]:
    return [name for name in world.bucket.names() if name.endswith(LOG)]


def risks(world: TieredWorld):
    return [risk for node in world.cluster.members for risk in world.tiering(node).report.risks]


async def audit(world: TieredWorld, depth: AuditDepth):
    return await BucketAudit(world.store, world.world.driver.runtime, depth).run()


async def missing_segment_is_uploaded_again(world: TieredWorld) -> None:
    await world.start(1, ON_DISK)
    await world.until(lambda: all(member.ready for member in world.cluster.members.values()))
    if others := [node for node, member in world.cluster.members.items() if not member.node.services.quorum.leading]:
        await world.operator.move(others[:1])
        await world.operator.moved()
    world.produce()
    await world.acknowledged(120)
    await world.stop_producing()
    await asyncio.sleep(12)
    world.bucket.remove(segment_objects(world)[1])
    await world.until(lambda: risks(world))
    await asyncio.sleep(12)
    assert (await audit(world, AuditDepth.FULL)).findings == (), "the bucket still lacks the segment"
    assert sum(world.tiering(node).counters.repaired_segments for node in world.cluster.members) == 1
    assert "upload these segments again" in risks(world)[0].step


def test_sample_audit_has_a_missing_segment_uploaded_again_and_the_risk_ends():
    async def story(world):
        await missing_segment_is_uploaded_again(world)
        await asyncio.sleep(55)
        assert risks(world) == []
        assert world.tiering(1).report.rehearsed_seconds < 60
        world.check_bucket()

    run_tiered_cluster(1, story, settings=ONLY_SAMPLES, limit=500)


@pytest.mark.long
def test_a_leader_repairs_what_the_controller_on_another_broker_has_found():
    async def story(world):
        await missing_segment_is_uploaded_again(world)
        controller = next(node for node in world.cluster.members if world.tiering(node).report.risks)
        assert controller != world.leader.replica.leader
        await world.read_back()

    run_tiered_cluster(2, story, nodes=3, settings=ONLY_SAMPLES)


@pytest.mark.long
@pytest.mark.parametrize(
    ("method", "old", "new"),
    [
        ("_sample", "await self._report_to_leaders(report.findings)", "pass"),
        ("_verify_entry", "self._repair(key, segment, cause)", "pass"),
    ],
)
def test_planted_auditor_that_only_reports_is_caught(method, old, new):
    bug = Mutant("auditor-only-reports", f"{AUDITOR}.{method}", old, new)
    with planted(bug), pytest.raises(AssertionError, match="still lacks the segment"):
        run_tiered_cluster(1, missing_segment_is_uploaded_again, settings=ONLY_SAMPLES)


def test_sample_audit_reports_segments_that_no_replica_has():
    async def story(world):
        await world.start()
        await write(world, 0, 90)
        assert world.tiering(1).report.rehearsed_seconds is None
        await asyncio.sleep(50)
        assert world.tiering(1).report.rehearsed_seconds < 10
        assert not world.tiering(1).report.problems

        missing, damaged, *_ = segment_objects(world)
        await world.store.delete_many([missing])
        await world.store.put(damaged, bytes(len(await world.store.get(damaged))))
        await world.store.delete_many([MARKER])
        world.cluster.members[1].restart()
        await asyncio.sleep(110)
        report = world.tiering(1).report
        assert report.rehearsed_seconds is None
        lost, corrupt, unrepaired, marker = report.risks
        assert (missing in lost.cause, "stop the lifecycle rule" in lost.step) == (True, True)
        assert (damaged in corrupt.cause, "lifecycle" in corrupt.step) == (True, False)
        assert "the repair from replicas has failed" in unrepaired.cause
        assert MARKER in marker.cause
        assert report.problems == tuple(map(str, report.risks))

    run_tiered_cluster(2, story, settings=QUIET)


def test_sample_audit_reports_an_announced_expiration():
    async def story(world):
        await world.start()
        await asyncio.sleep(5)
        content, info = world.bucket.objects[MARKER]
        world.bucket.objects[MARKER] = content, replace(info, expiry='rule-id="cleanup"')
        (finding,) = (await audit(world, AuditDepth.SAMPLE)).findings
        assert (finding.kind, "cleanup" in finding.cause) == (Trouble.EXPIRES, True)

    run_tiered_cluster(3, story, settings=QUIET)


@pytest.mark.parametrize("page_segments", ["0", "2"])
def test_archived_segments_fail_every_depth_and_the_restore_but_are_not_uploaded_again(page_segments):
    async def story(world):
        await world.start(1, ON_DISK)
        await write(world, 0, 200)
        await asyncio.sleep(15)
        assert bool(world.catalog().pages) == (page_segments != "0")
        archived = segment_objects(world)[1]
        world.bucket.archived.add(archived)
        for depth in AuditDepth:
            findings = (await audit(world, depth)).findings
            assert [(finding.kind, finding.object) for finding in findings] == [(Trouble.ARCHIVED, archived)]
        await asyncio.sleep(90)
        (risk,) = risks(world)
        assert "readable storage class" in risk.step
        assert world.tiering(1).counters.repaired_segments == 0
        with pytest.raises(ClusterRefusedError, match=f"{archived} is archived.*readable storage class"):
            await lose_disk_and_restore(world)

    run_tiered_cluster(
        4,
        story,
        settings={**QUIET, "sprawl.tier.page.segments": page_segments, "sprawl.tier.verify.interval.ms": "30000"},
    )


def test_a_restored_object_passes_although_it_keeps_its_storage_class(monkeypatch):
    async def story(world):
        await world.start()
        await write(world, 0, 90)
        await asyncio.sleep(12)
        assert (await world.store.list("topics/")).objects[0].is_archived
        assert (await audit(world, AuditDepth.LISTING)).findings == ()

    monkeypatch.setattr(
        objects, "listed", lambda info, **_: ListedObject(info.key, info.size, info.modified_ms, "GLACIER", True)
    )
    run_tiered_cluster(5, story, settings=QUIET)


def test_the_controller_measures_old_versions_and_points_to_them_for_a_missing_object():
    async def story(world):
        world.bucket.versioning = True
        await world.start()
        await write(world, 0, 90)
        await asyncio.sleep(12)
        missing = segment_objects(world)[0]
        size = len(world.bucket.objects[missing][0])
        world.bucket.remove(missing)
        await asyncio.sleep(85)
        report = world.tiering(1).report
        assert report.usage.store.versioning
        assert report.usage.old_version_bytes == {world.leader.topic_id: size}
        assert report.usage.total_old_version_bytes > size
        assert "from the bucket's old versions" in report.risks[0].step

    run_tiered_cluster(6, story, settings=QUIET)


def test_a_store_that_ignores_conditions_once_versioning_is_enabled_is_a_risk(monkeypatch):
    put = objects.InMemory.put

    async def story(world):
        def like_ceph(backend, key, data, crc32c, condition, mark):
            return put(backend, key, data, crc32c, ALWAYS if world.bucket.versioning else condition, mark)

        monkeypatch.setattr(objects.InMemory, "put", like_ceph)
        await world.start()
        await world.until(lambda: world.tiering(1).usable)
        await asyncio.sleep(5)
        world.bucket.versioning = True
        await asyncio.sleep(100)
        (risk,) = risks(world)
        assert "without versioning" in risk.step
        assert world.tiering(1).report.usage.store.conditional_writes is False

    run_tiered_cluster(7, story, settings=QUIET)
