"""Three brokers follow the manual on each real store: upload, erasure, trash, undelete, and a restore without disks.

MinIO runs with versioning. The probe rejects a versioned bucket on the tested releases of SeaweedFS and Ceph.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import time
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result
from confluent_kafka import Consumer, Producer, TopicPartition

from compat_tests.brokers import is_kafka
from compat_tests.cluster.nodes import Cluster
from sprawl.admin import cli
from sprawl.tiers.objects.s3_client import new_session
from tools.harness.waiting import until
from tools.minio import make_bucket

pytestmark = [pytest.mark.long, pytest.mark.skipif(is_kafka(), reason="Apache Kafka brings no object store")]

DEADLINE = 180.0
SETTINGS = {
    "remote.log.storage.system.enable": "true",
    "sprawl.tier.by.default": "true",
    # The remaining settings shorten minutes and hours to seconds.
    "sprawl.tier.backup.age.ms": "6000",
    "sprawl.tier.backup.interval.ms": "1000",
    "sprawl.tier.delete.grace.ms": "2000",
    "log.retention.check.interval.ms": "1000",
    "log.segment.delete.delay.ms": "1000",
    "log.cleaner.backoff.ms": "1000",
}
VALUES = [b"order-%d" % number for number in range(200)]
ERASED, KEPT = b"ada@example.org", b"grace@example.org"


@pytest.mark.timeout(900)
def test_documented_upload_erasure_undelete_and_restore_work_on_a_real_store(
    s3_server: str, bucket: str, tmp_path: Path
) -> None:
    versioning = s3_server == "minio"
    asyncio.run(make_bucket(bucket, versioning=versioning))
    url = f"s3://{bucket}/kafka"
    with Cluster(tmp_path / "cluster", {**SETTINGS, "sprawl.tier.url": url}) as cluster:
        upload(cluster, url, bucket)
        erase(cluster, bucket)
        undelete(cluster, url)
        check_reports(cluster, url, versioning=versioning)
        restore(cluster, url)
        assert consume(cluster, "orders-undeleted") == VALUES
        assert consume(cluster, "members") == [KEPT, None]


def upload(cluster: Cluster, url: str, bucket: str) -> None:
    create = ("topic", "create", "--partitions", "1", "--set", "retention.ms=-1")
    succeed(cluster, *create, "orders")
    succeed(cluster, *create, "members", "--set", "cleanup.policy=compact", "--set", "max.compaction.lag.ms=3000")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    an_hour_ago_ms = int((time.time() - 3600) * 1000)
    for value in VALUES:
        producer.produce("orders", value, timestamp=an_hour_ago_ms)
    producer.produce("members", KEPT, b"m16")
    producer.produce("members", ERASED, b"m17")
    assert producer.flush(DEADLINE) == 0
    del producer  # it would keep reconnecting to the killed brokers
    wait_for_backup(cluster, url, {"orders": len(VALUES), "members": 2})
    assert asyncio.run(bucket_has(bucket, ERASED))


def erase(cluster: Cluster, bucket: str) -> None:
    command = ("topic", "erase", "members", "--key", "m17")
    succeed(cluster, *command, "--yes")
    succeed(cluster, *command, "--check")
    assert not asyncio.run(bucket_has(bucket, ERASED))
    assert asyncio.run(bucket_has(bucket, KEPT))


def undelete(cluster: Cluster, url: str) -> None:
    def is_in_trash() -> bool:
        rows = succeed(cluster, "tier", "trash", "--from", url)
        return any((row["topic"], row["reason"], row["last_offset"]) == ("orders", "retention", 199) for row in rows)

    succeed(cluster, "config", "alter", "topic", "orders", "--set", "retention.ms=1000", "--yes")
    until("the records in the trash", is_in_trash, DEADLINE, pause=1)
    assert consume(cluster, "orders") == []
    succeed(cluster, "tier", "undelete", "orders", "--from", url, "--yes")
    assert consume(cluster, "orders-undeleted") == VALUES
    wait_for_backup(cluster, url, {"orders-undeleted": len(VALUES), "members": 3})


def check_reports(cluster: Cluster, url: str, *, versioning: bool) -> None:
    def old_version_bytes() -> dict[str, int] | None:
        sizes = {row["name"]: row["old_version_bytes"] for row in succeed(cluster, "tier", "usage")}
        return sizes if sizes["members"] is not None and bool(sizes["members"]) == versioning else None

    until("the size of the old versions", old_version_bytes, DEADLINE, pause=1)
    report = json.loads(admin(cluster, "tier", "verify", "--deep", "--from", url).stdout)
    assert [finding for finding in report["findings"] if finding["trouble"] != "too old"] == []
    assert report["store_settings"] == f"versioning {'on' if versioning else 'off'}, soft delete off, object lock off"


def restore(cluster: Cluster, url: str) -> None:
    for node in cluster.nodes:
        node.kill()
        node.wipe()
    first = cluster.node(1)
    command = ("cluster", "restore", "--from", url, "--data-dir", str(first.data_directory), "--with-nodes", "2,3")
    plan = succeed(None, *command, "--yes", "--force")  # skips the wait for signs of a running cluster
    shutil.copy(first.data_directory / "cluster.secret", cluster.secret)
    for node in cluster.others(1):
        node.format(plan["new_cluster_id"], cluster.secret)
    for node in cluster.nodes:
        node.start(wait=False)
    for node in cluster.nodes:
        node.wait_ready()


def wait_for_backup(cluster: Cluster, url: str, end_offsets: dict[str, int]) -> None:
    def is_complete() -> bool:
        plan = admin(None, "cluster", "restore", "--from", url, "--data-dir", str(cluster.directory / "unused"))
        rows = json.loads(plan.stdout)["partitions"] if plan.exit_code == 0 else []
        return end_offsets.items() <= {row["topic"]: row["next_offset"] for row in rows if row["segments"]}.items()

    until(f"a backup of {end_offsets}", is_complete, DEADLINE, pause=1)


def admin(cluster: Cluster | None, *words: str) -> Result:
    """Commands print JSON here, because their output is not a terminal."""
    address = {} if cluster is None else {"SPRAWL_BOOTSTRAP": cluster.bootstrap}
    http = {} if cluster is None else {"SPRAWL_HTTP": f"127.0.0.1:{cluster.node(1).http_port}"}
    return CliRunner().invoke(cli.app, words, env=address | http)


def succeed(cluster: Cluster | None, *words: str) -> Any:
    result = admin(cluster, *words)
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout) if result.stdout.startswith(("[", "{")) else None


def consume(cluster: Cluster, topic: str) -> list[bytes | None]:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "reader", "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, 0, -2)])
    values: list[bytes | None] = []

    def has_reached_the_end() -> bool:
        for message in consumer.consume(500, 0.2):
            if (error := message.error()) is None:
                values.append(message.value())
            elif error.name() == "_PARTITION_EOF":
                return True
        return False

    try:
        until(f"the end of {topic}", has_reached_the_end, DEADLINE)
    finally:
        consumer.close()
    return values


async def bucket_has(bucket: str, value: bytes) -> bool:
    """Reads all versions of all segments with the S3 library alone."""
    async with new_session().create_client("s3") as s3:
        async for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket, Prefix="kafka/topics/"):
            for version in page.get("Versions", ()):
                selector = {} if version["IsLatest"] else {"VersionId": version["VersionId"]}
                try:
                    response = await s3.get_object(Bucket=bucket, Key=version["Key"], **selector)
                except s3.exceptions.NoSuchKey:
                    continue  # deleted since the listing
                async with response["Body"] as body:
                    if value in await body.read():
                        return True
    return False
