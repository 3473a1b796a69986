"""A misconfigured tier is reported with its fix, while the broker keeps serving and loses no records."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from compat_tests.brokers import Server, is_kafka
from sprawl.admin import cli
from sprawl.operations.errors import DENIED, NOT_FOUND
from tools.harness.server import UnavailableError
from tools.harness.waiting import until
from tools.minio import Minio

pytestmark = [pytest.mark.needs("minio"), pytest.mark.skipif(is_kafka(), reason="Apache Kafka brings no object store")]

ENABLED = {"remote.log.storage.system.enable": "true", "log.retention.check.interval.ms": "200"}
CONFIGS = {"remote.storage.enable": "true", "internal.segment.bytes": "20000", "local.retention.bytes": "0"}
StartBroker = Callable[..., Server]


def output(place: Path) -> str:
    return "".join(path.read_text() for path in place.glob("broker-*/server.out"))


def until_said(place: Path, words: str) -> None:
    try:
        until(f"the words {words!r}", lambda: words in output(place), 60)
    except TimeoutError as never:
        raise AssertionError(f"{never}; it said:\n{output(place)[-3000:]}") from None


def works_without_its_tier(broker: Server) -> None:
    """Records are taken and given back, and all of them stay on the disk."""
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("orders", 1, 1, config=CONFIGS)])["orders"].result(30)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 0})
    for n in range(100):
        producer.produce("orders", b"%d" % n + b"x" * 1000)
        producer.flush(30)
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g"})
    consumer.assign([TopicPartition("orders", 0, 0)])
    found = 0
    end = time.monotonic() + 60
    while found < 100 and time.monotonic() < end:
        found += len(consumer.consume(100, 1.0))
    consumer.close()
    assert found == 100


def test_wrong_credentials_are_logged_and_the_broker_keeps_serving(
    start_broker: StartBroker, only_minio: Minio, bucket: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "not-the-secret")
    broker = start_broker({**ENABLED, "sprawl.tier.url": f"s3://{bucket}/a"})
    until_said(tmp_path, "the store is not usable")
    assert "AWS_SECRET_ACCESS_KEY" in output(tmp_path) or "credentials" in output(tmp_path)
    works_without_its_tier(broker)


def test_missing_bucket_is_logged_and_the_broker_keeps_serving(
    start_broker: StartBroker, only_minio: Minio, tmp_path: Path
) -> None:
    broker = start_broker({**ENABLED, "sprawl.tier.url": "s3://no-such-bucket/a"})
    until_said(tmp_path, "no-such-bucket")
    works_without_its_tier(broker)


def test_tier_of_another_cluster_is_logged_and_the_broker_keeps_serving(
    start_broker: StartBroker, tmp_path: Path
) -> None:
    url = f"file://{tmp_path}/tier"
    first = start_broker({**ENABLED, "sprawl.tier.url": url})
    until("the cluster's name in its tier", (tmp_path / "tier" / "cluster.json").exists, 60)
    first.stop()
    second = start_broker({**ENABLED, "sprawl.tier.url": url})
    until_said(tmp_path, "belongs to the cluster")
    works_without_its_tier(second)


def test_an_invalid_address_keeps_the_broker_from_starting(start_broker: StartBroker) -> None:
    with pytest.raises(UnavailableError, match=r"sprawl\.tier\.url"):
        start_broker({**ENABLED, "sprawl.tier.url": "http://somewhere/"})


def test_tiered_topics_need_a_tier(admin: AdminClient) -> None:
    with pytest.raises(Exception, match=r"remote\.log\.storage\.system\.enable"):
        admin.create_topics([NewTopic("orders", 1, 1, config=CONFIGS)])["orders"].result(30)


def test_restore_from_unusable_location_names_the_reason(
    only_minio: Minio, bucket: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refusal(url: str) -> tuple[int, str]:
        words = ["cluster", "restore", "--from", url, "--data-dir", str(tmp_path / "new")]
        done = CliRunner().invoke(cli.app, words)
        return done.exit_code, " ".join(done.stderr.split())

    code, said = refusal("s3://no-such-bucket/a")
    assert (code, "there is no bucket no-such-bucket" in said) == (NOT_FOUND, True), said
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "not-the-secret")
    code, said = refusal(f"s3://{bucket}/a")
    assert (code, "does not recognize these credentials" in said) == (DENIED, True), said
