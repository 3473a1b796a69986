"""Writes what a later version must open: data directories of one node and of three, and a bucket.

    python -m tools.stored_format compat_tests/formats/3 --commit v1.2

The commit is one that changes a format on disk or in the bucket; without it, the code here writes the archives.
`compat_tests/formats` opens every archive there. Needs MinIO (`make minio`).

Each archive holds `data/` or `cluster/`, `bucket/` where segments have left the disk, and `expected.json`: settings to
start with, every record, committed offsets, and what the `stored_*.py` modules write.
"""

from __future__ import annotations

import argparse
import json
import tarfile
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import boto3
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType

from tools.harness.earlier_version import earlier_version
from tools.harness.ports import leased_ports
from tools.harness.server import call
from tools.harness.sprawl_server import SPRAWL, SprawlServer
from tools.harness.waiting import until
from tools.harness.watermarks import watermarks
from tools.stored_format import stored_history, stored_queues, stored_safeguards, stored_state

BUCKET = "stored"
#: Records and offsets must still be there when the archive is opened years later.
KEPT = {"offsets.retention.minutes": "2000000000", "log.retention.ms": "-1", "offsets.topic.num.partitions": "4"}
KEPT |= stored_state.SETTINGS
TIERED = {
    "remote.log.storage.system.enable": "true",
    "sprawl.tier.url": f"s3://{BUCKET}/sprawl",
    "sprawl.tier.backup.interval.ms": "1000",
    "log.retention.check.interval.ms": "500",
    "diskless.storage.system.enable": "true",
    **stored_safeguards.TRASH_SETTINGS,
}
SCHEMA = '{"type":"record","name":"Order","fields":[{"name":"amount","type":"double"}]}'
_FIRST_TIME = 1_700_000_000_000
_CODECS = ("none", "gzip", "snappy", "lz4", "zstd")

Row = tuple[str, int, int, int, str | None, str | None, list[tuple[str, str | None]]]
"""Topic, partition, offset, timestamp, key, value, headers."""


def tiered_value(offset: int) -> str:
    return f"{offset} " + "x" * 12_000


def write(bootstrap: str, replicas: int, *, tiered: bool) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    topics = {
        "plain": (2, {}),
        "compressed": (1, {"compression.type": "producer"}),
        "compacted": (1, {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}),
        "trimmed": (1, {}),
        "shared": (1, {}),
        stored_safeguards.STARTED_TOPIC: (1, {}),
        stored_state.TRANSACTIONAL: (1, {}),
    }
    if tiered:
        topics["tiered"] = (
            1,
            {"remote.storage.enable": "true", "segment.bytes": "1048576", "local.retention.bytes": "1"},
        )
        topics["diskless"] = (1, {"diskless.enable": "true", "diskless.segment.ms": "1000"})
    made = admin.create_topics(
        [
            NewTopic(name, count, replicas, config={"retention.ms": "-1", **config})
            for name, (count, config) in topics.items()
        ]
    )
    for each in made.values():
        each.result(30)

    for codec in _CODECS:
        producer = Producer(
            {"bootstrap.servers": bootstrap, "compression.type": codec, "enable.idempotence": True, "linger.ms": 50}
        )
        for number in range(60):
            producer.produce(
                "compressed", f"{codec} {number} " * 5, f"{codec}-{number}", timestamp=_FIRST_TIME + number
            )
        producer.flush()
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 5})
    for number in range(300):
        producer.produce(
            "plain",
            None if number % 50 == 0 else f"value {number}",
            None if number % 7 == 0 else f"key {number}",
            partition=number % 2,
            timestamp=_FIRST_TIME + 1000 * number,
            headers=[("number", str(number)), ("empty", None)] if number % 3 == 0 else [],
        )
        producer.produce("trimmed", f"value {number}", timestamp=_FIRST_TIME + number)
        producer.produce("compacted", f"version {number}", f"key {number % 10}", timestamp=_FIRST_TIME + number)
        if tiered:
            # Dated 1970, because a segment stays in the trash only as long as its age at deletion.
            producer.produce("tiered", tiered_value(number), timestamp=1 + number)
            producer.produce("diskless", f"value {number}", timestamp=_FIRST_TIME + number)
        if number % 100 == 99:
            producer.flush()
            time.sleep(1.1)  # `segment.ms` of the compacted topic
    producer.flush()
    admin.delete_records([TopicPartition("trimmed", 0, 100)])[TopicPartition("trimmed", 0)].result(30)
    wanted = ConfigResource(ResourceType.TOPIC, "plain")
    wanted.add_incremental_config(
        ConfigEntry("max.message.bytes", "2000000", incremental_operation=AlterConfigOpType.SET)
    )
    admin.incremental_alter_configs([wanted])[wanted].result(30)

    reader = Consumer({"bootstrap.servers": bootstrap, "group.id": "readers", "enable.auto.commit": False})
    reader.commit(offsets=[TopicPartition("plain", 0, 42, "a note"), TopicPartition("plain", 1, 7)], asynchronous=False)
    reader.close()


def register(http: int) -> None:
    """Registers a schema."""
    ask_registry(http, "/subjects/orders-value/versions", {"schema": SCHEMA})


def ask_registry(http: int, path: str, body: dict[str, Any] | None = None) -> Any:
    """Sends a request to the schema registry of the node with that HTTP port."""
    return call(http, "GET" if body is None else "POST", f"/v1/schema-registry{path}", body)


def read(bootstrap: str) -> dict[str, Any]:
    """All records and committed offsets, in a form to compare."""
    consumer = Consumer({
        "bootstrap.servers": bootstrap,
        "group.id": "readers",
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "isolation.level": "read_uncommitted",
    })  # fmt: skip
    names = sorted(name for name in consumer.list_topics(timeout=30).topics if not name.startswith("__"))
    rows: list[Row] = []
    begins: dict[str, int] = {}
    for name in names:
        for partition in sorted(consumer.list_topics(name, timeout=30).topics[name].partitions):
            low, _ = watermarks(consumer, TopicPartition(name, partition))
            begins[f"{name}-{partition}"] = low
            consumer.assign([TopicPartition(name, partition, low)])
            while (message := consumer.poll(30)) is None or message.error() != KafkaError._PARTITION_EOF:
                if message is None or message.error():
                    raise SystemExit(f"{name}-{partition}: {message and message.error()}")
                row = _row(message)
                if name == "compacted":  # what it holds depends on how far compaction is
                    rows = [each for each in rows if (each[0], each[4]) != (name, row[4])]
                rows.append(row)
    committed = consumer.committed([TopicPartition("plain", 0), TopicPartition("plain", 1)], timeout=30)
    consumer.close()
    return {
        "records": json.loads(json.dumps(rows)),
        "begins": begins,
        "committed": [[each.partition, each.offset, each.metadata] for each in committed],
    }


def _row(message: Any) -> Row:
    def text(given: bytes | None) -> str | None:
        return None if given is None else given.decode()

    headers = [(name, text(value)) for name, value in message.headers() or []]
    at = (message.topic(), message.partition(), message.offset(), message.timestamp()[1])
    return (*at, text(message.key()), text(message.value()), headers)


class StoredNodes(SprawlServer):
    """The node or the nodes of an archive. The ports after those of the nodes are for logins."""

    def __init__(
        self, data: Path, nodes: int, settings: dict[str, str], environment: dict[str, str], program: Path = SPRAWL
    ) -> None:
        super().__init__(data.parent, port=leased_ports(2 * nodes), settings=settings, nodes=nodes, program=program)
        self.environment = environment
        self.login_address = f"127.0.0.1:{self.port + nodes}"
        self._data = data

    def restart_with_logins(self) -> None:
        """Adds a SASL listener at `login_address`. From then on, HTTP needs a login too."""
        self.stop()
        self.settings["listeners"] = f"PLAINTEXT://{self.bootstrap},SASL_PLAINTEXT://{self.login_address}"
        self.start()

    @property
    def data_directory(self) -> Path:
        return self._data


def s3_environment(endpoint: str, user: str, secret: str) -> dict[str, str]:
    return {
        "AWS_ENDPOINT_URL_S3": endpoint,
        "AWS_ACCESS_KEY_ID": user,
        "AWS_SECRET_ACCESS_KEY": secret,
        "AWS_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
    }


def client_of(endpoint: str, user: str, secret: str) -> Any:
    return boto3.client(
        "s3", endpoint_url=endpoint, aws_access_key_id=user, aws_secret_access_key=secret, region_name="us-east-1"
    )


def copy_bucket(client: Any, bucket: str, directory: Path) -> None:
    """Each object as a file, its own metadata beside it."""
    for page in client.get_paginator("list_objects_v2").paginate(Bucket=bucket):
        for each in page.get("Contents", ()):
            found = client.get_object(Bucket=bucket, Key=each["Key"])
            to = directory / each["Key"]
            to.parent.mkdir(parents=True, exist_ok=True)
            to.write_bytes(found["Body"].read())
            if found["Metadata"]:
                to.with_name(to.name + ".metadata").write_text(json.dumps(found["Metadata"]))


def fill_bucket(client: Any, bucket: str, directory: Path) -> None:
    """Leaves nothing of what the bucket had before."""
    with suppress(client.exceptions.BucketAlreadyOwnedByYou):  # us-east-1 does not raise it
        client.create_bucket(Bucket=bucket)
    for page in client.get_paginator("list_objects_v2").paginate(Bucket=bucket):
        for listed in page.get("Contents", ()):
            client.delete_object(Bucket=bucket, Key=listed["Key"])
    for path in sorted(directory.rglob("*")):
        if path.is_file() and not path.name.endswith(".metadata"):
            beside = path.with_name(path.name + ".metadata")
            metadata = json.loads(beside.read_text()) if beside.exists() else {}
            client.put_object(
                Bucket=bucket, Key=path.relative_to(directory).as_posix(), Body=path.read_bytes(), Metadata=metadata
            )


def _found(bootstrap: str) -> dict[str, Any]:
    return {**read(bootstrap), "state": stored_state.read_state(bootstrap), "transactions": stored_state.COMMITTED}


def _archive(directory: Path, names: list[str], to: Path) -> None:
    to.parent.mkdir(parents=True, exist_ok=True)
    with tarfile.open(to, "w:xz") as archive:
        for name in names:
            archive.add(directory / name, name, filter=_kept)
    print(f"{to}: {to.stat().st_size // 1024} kB")


def _kept(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leaves out what a node makes again."""
    return None if "tier-cache" in entry.name or entry.name.endswith("disk-reserve") else entry


def one_node(program: Path, to: Path, *, trims: bool) -> None:
    """Stopped cleanly, with most of a tiered topic in S3 alone."""
    from tools.minio import SECRET, USER, minio

    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        with minio(directory / "minio") as store:
            client = client_of(store.endpoint, USER, SECRET)
            client.create_bucket(Bucket=BUCKET)
            settings, env = {**KEPT, **TIERED}, s3_environment(store.endpoint, USER, SECRET)
            with StoredNodes(directory / "data", 1, settings, env, program) as server:
                write(server.bootstrap, 1, tiered=True)
                register(server.http_port)
                log = directory / "data" / "tiered-0"
                until("segments leave the disk", lambda: len(list(log.glob("*.log"))) < 3, 120)
                stored_safeguards.write_trash(server)
                stored_safeguards.write_pin_and_pause(server)
                stored_history.write_upsert_table(server)
                stored_state.write_state(server.bootstrap)
                if trims:
                    stored_history.trim_coordinator_logs(server.bootstrap)
                time.sleep(3)  # the backup in the bucket follows within a second
                found = {**_found(server.bootstrap), "subjects": ask_registry(server.http_port, "/subjects")}
            copy_bucket(client, BUCKET, directory / "bucket")
        (directory / "expected.json").write_text(json.dumps({"settings": settings, **found}))
        _archive(directory, ["data", "bucket", "expected.json"], to)


def three_nodes(program: Path, to: Path, *, trims: bool) -> None:
    """Killed, all three at once."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        with StoredNodes(directory / "cluster", 3, KEPT, {}, program) as server:
            write(server.bootstrap, 3, tiered=False)
            stored_safeguards.write_pin_and_pause(server)
            receipt = stored_queues.write_queue(server)
            stored_state.write_state(server.bootstrap)
            if trims:
                stored_history.trim_coordinator_logs(server.bootstrap)
            found = {**_found(server.bootstrap), "receipt": receipt}
            server.kill()
        (directory / "expected.json").write_text(json.dumps({"settings": KEPT, **found}))
        _archive(directory, ["cluster", "expected.json"], to)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("to", type=Path, help="directory for the archives")
    parser.add_argument("--commit", help="the commit whose code writes them")
    parser.add_argument(
        "--trim", action="store_true", help="wait until the coordinators' logs are trimmed, as 0.9.0 does"
    )
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as code:
        program = SPRAWL
        if given.commit:
            program = earlier_version(given.commit, Path(code))
        three_nodes(program, given.to / "cluster.tar.xz", trims=given.trim)
        one_node(program, given.to / "node.tar.xz", trims=given.trim)
