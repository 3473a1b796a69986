"""HTTP API, doctor, alert and metrics show the same age of the backup, and name the topics that it leaves out."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.loads import NodeBackup
from sprawl.operations.cluster.backup import backup_row
from sprawl.operations.doctor.checks import diagnose
from tests.admin.healthy_cluster import WELL
from tests.node.alerts.staged import holding
from tests.server.api.asked import asked
from tools.harness.waiting import eventually

FRESH = NodeBackup(70.0, "orders-0", "", 900.0, ("payments",))


async def test_cluster_without_a_tier_has_no_age(tmp_path):
    async with asked(tmp_path) as api:
        backup = await api.get("/v1/backup")
        assert (backup["enabled"], backup["age_seconds"]) == (False, None)
        assert all(finding["check"] != "backup" for finding in await api.get("/v1/doctor"))


async def test_doctor_tells_the_age_and_the_topics_without_a_tier(tmp_path):
    async with asked(tmp_path, remote_log_storage_system_enable="true") as api:
        await api.world.create("payments")
        async with asyncio.timeout(60):
            while (backup := await api.get("/v1/backup"))["unknown"]:
                assert backup["age_seconds"] is None
                await asyncio.sleep(0.05)
        assert (backup["target_seconds"], backup["topics_without_backup"]) == (900, ["payments"])
        findings = [finding for finding in await api.get("/v1/doctor") if finding["check"] == "backup"]
        assert [(finding["level"], finding["subject"]) for finding in findings] == [("advice", "payments"), ("ok", "-")]
        assert api.world.values()["sprawl_backup_age_seconds"] >= backup["age_seconds"] - 1.1


async def test_every_view_reports_a_missing_bucket_until_the_reset(tmp_path):
    bucket = tmp_path / "bucket"
    settings = {"sprawl_tier_url": f"file://{bucket}", "sprawl_tier_backup_interval_ms": "100"}
    async with asked(tmp_path / "node", remote_log_storage_system_enable="true", **settings) as api:
        tier = api.world.built[0].tiers.service
        await eventually(lambda: tier.backup_age >= 0)
        [before] = await api.get("/v1/bucket")
        assert (before["usable"], before["problem"]) == (True, None)
        bucket.rename(tmp_path / "unmounted")
        bucket.mkdir()
        await eventually(lambda: tier.backup.no_bucket)

        [status], backup = await api.get("/v1/bucket"), await api.get("/v1/backup")
        assert (status["usable"], backup["age_seconds"], backup["without_bucket"][0]["broker"]) == (False, None, 1)
        findings = [finding for finding in await api.get("/v1/doctor") if finding["check"] == "backup"]
        assert [(finding["kind"], finding["level"]) for finding in findings] == [("no-bucket", "critical")]
        values = api.world.values()
        assert (values["sprawl_tier_usable"], values["sprawl_backup_age_seconds"]) == (0, -1)
        watch = {"services.tiers.service": tier}
        names = ("SprawlBucketMissing", "SprawlBackupOld", "SprawlBackupAtRisk")
        assert [len(holding(name, watch)) for name in names] == [1, 0, 0]

        assert (await api.ask("POST", "/v1/bucket/reclaim", {}))[0] == 400
        assert (await api.ask("POST", "/v1/bucket/reset", {"execute": True}))[1]["done"]
        await eventually(lambda: tier.usable)
        assert (await api.get("/v1/bucket"))[0]["bucket_id"] not in (None, before["bucket_id"])


def test_age_is_unknown_if_any_part_of_it_is():
    answers = {1: FRESH, 2: replace(FRESH, age_seconds=300.0, oldest="orders-1")}
    whole = backup_row(answers, [1, 2], [], [])
    assert (whole.age_seconds, whole.oldest, whole.overdue) == (300, "orders-1", False)
    inherited = {**answers, 2: replace(FRESH, unknown="it has just started")}
    for row in (
        backup_row(answers, [1, 2, 3], [], []),
        backup_row(answers, [1, 2], ["a partition of orders"], []),
        backup_row(inherited, [1, 2], [], []),
    ):
        assert row.age_seconds is None
        [finding] = [finding for finding in diagnose(replace(WELL, backup=row)) if finding.check == "backup"]
        assert (finding.level, row.unknown in finding.cause) == (Level.UNKNOWN, True)


def backup_old(backup):
    return holding("SprawlBackupOld", {"services.tiers.service.backup": backup})


def test_overdue_or_unknown_age_is_an_alert():
    overdue = replace(FRESH, age_seconds=1801.0)
    assert not backup_old(FRESH)
    assert backup_old(replace(FRESH, unknown="it has just started"))
    [alert] = backup_old(overdue)
    assert all(evidence in alert.cause for evidence in ("30 minutes", "orders-0", "payments"))
    worst = diagnose(replace(WELL, backup=backup_row({1: overdue}, [1], [], [])))[0]
    assert (worst.check, worst.level) == ("backup", Level.WARNING)


async def test_doctor_names_a_store_that_fails_the_test_of_the_start(tmp_path):
    async def risks():
        return [finding["message"] for finding in await api.get("/v1/doctor") if finding["kind"] == "no-bucket"]

    url = (tmp_path / "unmounted/bucket").as_uri()
    async with asked(tmp_path, remote_log_storage_system_enable="true", sprawl_tier_url=url) as api:
        (risk,) = await eventually(risks, 60)
        assert "unmounted" in risk
