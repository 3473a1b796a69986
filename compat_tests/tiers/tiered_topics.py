"""Fills tiered topics, restores them from the bucket, and reads them back."""

from __future__ import annotations

import json
import random
import time
from pathlib import Path
from typing import Any

from click.testing import CliRunner
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import KafkaAdminClient, NewTopic
from kafka.structs import OffsetAndMetadata

from sprawl.admin import cli

DEADLINE = 120.0
SETTINGS = {
    "remote.log.storage.system.enable": "true",
    "log.retention.check.interval.ms": "200",
    "sprawl.tier.backup.interval.ms": "200",
}
TIERED = {
    "remote.storage.enable": "true",
    "internal.segment.bytes": "50000",
    "local.retention.bytes": "0",
    "retention.ms": "-1",
    "file.delete.delay.ms": "0",
}
RECORDS = 300
Record = tuple[bytes | None, bytes, tuple[tuple[str, bytes], ...], int]


def restore(url: str, data: Path, *words: str) -> tuple[int, Any, str]:
    told = ["cluster", "restore", "--from", url, "--data-dir", str(data), "--node-id", "7", "-o", "json", *words]
    told.append("--force")  # the tests kill their brokers, and the check for writers would take a minute
    done = CliRunner().invoke(cli.app, told)
    return done.exit_code, json.loads(done.stdout) if done.stdout else None, done.stderr


def make_topics(bootstrap: str) -> None:
    admin = KafkaAdminClient(bootstrap_servers=bootstrap)
    admin.create_topics(
        [NewTopic("orders", 2, 1, topic_configs=TIERED), NewTopic("plain", 1, 1, topic_configs={"retention.ms": "-1"})]
    )
    admin.close()


def produce(bootstrap: str, topic: str, partition: int) -> list[Record]:
    rng = random.Random(partition)
    producer = KafkaProducer(bootstrap_servers=bootstrap, acks="all", linger_ms=0, request_timeout_ms=60_000)
    sent: list[Record] = []
    for n in range(RECORDS):
        key = None if n % 7 == 0 else f"k{n}".encode()
        record = (key, rng.randbytes(rng.randrange(1, 2000)), (("n", str(n).encode()),), 1_700_000_000_000 + n)
        producer.send(topic, record[1], record[0], list(record[2]), partition, record[3]).get(60)
        sent.append(record)
    producer.close()
    return sent


def read(bootstrap: str, topic: str, partition: int, until: int, gone: int = 0) -> list[tuple[int, Record]]:
    consumer = KafkaConsumer(bootstrap_servers=bootstrap, auto_offset_reset="none", group_id=None)
    here = TopicPartition(topic, partition)
    consumer.assign([here])
    assert consumer.beginning_offsets([here])[here] == 0
    assert consumer.end_offsets([here])[here] == until
    consumer.seek(here, 0)
    found: list[tuple[int, Record]] = []
    end = time.monotonic() + DEADLINE
    while len(found) < until - gone:
        assert time.monotonic() < end, f"{len(found)} of {until} records came"
        found += [
            (each.offset, (each.key, each.value, tuple(each.headers), each.timestamp))
            for each in consumer.poll(1000).get(here, [])
        ]
    consumer.close()
    return found


def commit(bootstrap: str, group: str, offsets: dict[tuple[str, int], int]) -> None:
    consumer = KafkaConsumer(bootstrap_servers=bootstrap, group_id=group, enable_auto_commit=False)
    consumer.assign([TopicPartition(*each) for each in offsets])
    consumer.commit({TopicPartition(*each): OffsetAndMetadata(at, "", -1) for each, at in offsets.items()})
    consumer.close()


def committed_by(bootstrap: str, group: str, parts: list[tuple[str, int]]) -> list[int | None]:
    consumer = KafkaConsumer(bootstrap_servers=bootstrap, group_id=group, enable_auto_commit=False)
    found = [consumer.committed(TopicPartition(*each)) for each in parts]
    consumer.close()
    return found


def all_closed_segments(row: dict[str, Any], end: int = RECORDS) -> bool:
    """Returns whether the bucket has them. Without segments there, the end comes from the backup."""
    return row["segments"] > 0 and row["start"] == 0 and bool(end - 60 < row["next_offset"] < end)


def admin(*words: str) -> tuple[int, Any, str]:
    done = CliRunner().invoke(cli.app, [*words, "-o", "json"])
    return done.exit_code, json.loads(done.stdout) if done.stdout[:1] in ("[", "{") else None, done.stderr
