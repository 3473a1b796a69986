"""Upgrades a cluster with a bucket from the previous release under load. It keeps its ID, and can roll back."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.nodes import Cluster
from compat_tests.cluster.releases import PAUSE, PREVIOUS_COMMIT, until_in_sync
from compat_tests.tiers.tiered_topics import admin
from tools.harness.cluster import RealNode
from tools.harness.earlier_version import earlier_version
from tools.harness.load import VerifiedLoad
from tools.harness.sprawl_server import SPRAWL
from tools.harness.waiting import until

pytestmark = pytest.mark.needs("history")

PARTITIONS = 3
TIERED = {"remote.storage.enable": "true", "internal.segment.bytes": "20000", "local.retention.bytes": "0"}


@pytest.mark.timeout(500, func_only=True)
def test_cluster_with_a_bucket_is_upgraded_under_load(tmp_path: Path) -> None:
    released, bucket = earlier_version(PREVIOUS_COMMIT, tmp_path / "released"), tmp_path / "bucket"
    settings = {
        "default.replication.factor": "3",
        "min.insync.replicas": "2",
        "remote.log.storage.system.enable": "true",
        "diskless.storage.system.enable": "true",
        "sprawl.tier.url": f"file://{bucket}",
        "sprawl.tier.backup.age.ms": "8000",
        "log.retention.check.interval.ms": "500",
    }

    def marker_id() -> str:
        return str(
            json.JSONDecoder().raw_decode((bucket / "cluster.json").read_text("latin-1"))[0].get("bucket_id", "")
        )

    def status() -> Any:
        return admin("tier", "status", "-b", cluster.bootstrap)[1] or []

    def replace(node: RealNode, program: Path) -> None:
        node.stop()
        node.program = program
        node.start()
        until_in_sync(cluster)
        manifests = set((bucket / "topics").rglob("*.manifest"))
        tiered.until_flowing()
        diskless.until_flowing()
        until("a new upload", lambda: set((bucket / "topics").rglob("*.manifest")) - manifests, 60, pause=0.2)

    with Cluster(tmp_path / "cluster", settings, program=released) as cluster:
        create_topic(cluster.bootstrap, "orders", PARTITIONS, TIERED)
        create_topic(cluster.bootstrap, "clicks", PARTITIONS, {"diskless.enable": "true"})
        with (
            VerifiedLoad(cluster.bootstrap, "orders", PARTITIONS, pause=PAUSE) as tiered,
            VerifiedLoad(cluster.bootstrap, "clicks", PARTITIONS, pause=10 * PAUSE) as diskless,
        ):
            bucket_id = until("the bucket has an ID", marker_id, 60, pause=0.2)
            for node in cluster.nodes:
                replace(node, SPRAWL)
            bound = [(True, bucket_id)] * 3
            until(
                "all have it", lambda: [(row["usable"], row["bucket_id"]) for row in status()] == bound, 60, pause=0.5
            )
            replace(cluster.nodes[0], released)
        assert tiered.check() > 100
        assert diskless.check() > 10
        assert marker_id() == bucket_id
        code, summary, errors = admin("tier", "verify", "--deep", "--from", str(bucket))
        assert (code, summary["findings"]) == (0, []), errors
