"""HTTP API, metrics, alerts and the doctor show the same disks."""

from __future__ import annotations

import os
from dataclasses import replace

import pytest

from sprawl.base.contract.diagnosis import (
    Level,
)
from sprawl.base.reporting.disk_filling import DAY
from sprawl.base.reporting.slow_disk import SlowDisk
from sprawl.base.runtime.real import RealRuntime
from sprawl.operations.disks import Disk
from sprawl.operations.doctor.checks import diagnose
from sprawl.operations.doctor.facts import VoterLag
from tests.node.alerts.staged import holding
from tests.operations.incident_facts import facts
from tests.server.api.asked import asked


async def test_node_describes_its_disk(tmp_path):
    async with asked(tmp_path) as api:
        [disk] = await api.get("/v1/disks")
        assert (disk["unknown"], disk["stepped_aside"], disk["fills"], disk["days_until_full"]) == (
            None,
            False,
            None,
            None,
        )
        assert disk["path"].startswith(str(tmp_path))
        metrics = api.world.values()
        assert 0 < disk["log_bytes"] < disk["used_bytes"] < metrics["sprawl_disk_total_bytes"]
        assert disk["sync_ms"] > 0 < metrics["sprawl_disk_sync_seconds"]


@pytest.mark.parametrize(("bytes_per_day", "days"), [(10**9, pytest.approx(9.83, abs=0.01)), (0, None)])
async def test_days_until_full_follow_the_free_space(tmp_path, bytes_per_day, days):
    async with asked(tmp_path) as api:
        filling = api.world.watch.filling
        filling._samples.clear()
        for now in range(0, 4 * 3600, 60):
            filling.observe(now, int(10**10 - bytes_per_day * now / DAY))
        [disk] = await api.get("/v1/disks")
        assert (disk["fills"], disk["days_until_full"]) == (bool(bytes_per_day), days)


def test_alert_and_doctor_name_the_slow_disk_beside_the_others():
    slow = {"services.disks.slow_disks()": [SlowDisk(3, 412.0, {1: 2.04, 2: 11.0}, 405)]}
    known = replace(
        facts((), {"orders": (1, (1, 2, 3), (1, 2))}),
        alerts=holding("SprawlDiskSlow", slow),
        voters=(VoterLag(1, 0), VoterLag(2, 0), VoterLag(3, 99_000)),
        disks={3: (Disk("/data", 100, 50, False, ()),)},
    )
    findings = {finding.check: finding for finding in diagnose(known)}
    assert (findings["disk"].level, findings["disk"].title) == (Level.WARNING, "broker 3: /data")
    assert all(time in findings["disk"].cause for time in ("412 ms", "2.0 ms", "11 ms", "405 ms"))
    assert findings["under-replicated"].caused_by == findings["controller"].caused_by == (findings["disk"].id,)


def test_reserved_blocks_do_not_count_as_used(monkeypatch):
    blocks, free, available = 100, 70, 50
    monkeypatch.setattr(os, "statvfs", lambda _: os.statvfs_result((1, 1, blocks, free, available, 0, 0, 0, 0, 0)))
    assert RealRuntime().files.used_bytes("/") == 30
