"""`sprawl-admin topic import`: directories as Apache Kafka leaves them, into a cluster that runs in this process."""

from __future__ import annotations

import json
import struct
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result
from confluent_kafka import Consumer, Producer, TopicPartition

from sprawl.admin import cli, topic_import
from sprawl.broker.groups.offsets import CommittedOffset
from sprawl.broker.groups.records import OffsetRecord, encode
from sprawl.operations.errors import CONFLICT, NOT_FOUND, REFUSED, ClusterRefusedError
from sprawl.storage.wal.write_ahead_frames import LoggedBatches, Synced, WalSegmentName, pack_frame
from sprawl.testing import Cluster
from sprawl_protocol.batches import CONTROL, TRANSACTIONAL, pack_batch
from sprawl_protocol.compression import Codec
from sprawl_protocol.records import Record, build_batch, headers, stamp
from tests.admin.kafka_files import batch, kafka

COMMIT, ABORT = b"\x00\x00\x00\x01", b"\x00\x00\x00\x00"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        yield running


def ask(cluster: Cluster, *words: str) -> Result:
    where = ["--bootstrap-server", cluster.bootstrap_servers, "--timeout", "60"]
    return CliRunner().invoke(cli.app, ["topic", "import", *words, *where])


def test_a_request_has_few_enough_batches_to_be_taken_in_at_once() -> None:
    found = (bytearray(batch(at, "x")) for at in range(1200))
    sent = [len(headers(chunk)) for chunk in topic_import.chunks(found, 100, lambda size: None)]
    assert sent == [500, 500, 100]


def of_producer(base: int, producer: int, *values: str, control: bytes | None = None) -> bytes:
    """A batch of a transaction, or its end."""
    if control is None:
        plain = batch(base, *values)
        content, count = plain[61:], len(values)
    else:
        marker = build_batch([Record(0, 1000, control, struct.pack(">hi", 0, 0))])
        content, count = bytes(marker[61:]), 1
    return bytes(
        pack_batch(
            content,
            base_offset=base,
            leader_epoch=7,
            attributes=TRANSACTIONAL | (CONTROL if control is not None else 0),
            last_offset_delta=count - 1,
            base_timestamp=1000,
            max_timestamp=1000 + count - 1,
            producer_id=producer,
            producer_epoch=0,
            base_sequence=-1 if control is not None else 0,
            record_count=count,
        )
    )


def read(cluster: Cluster, topic: str, partition: int = 0) -> list[tuple[int, str]]:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap_servers, "group.id": "g", "enable.partition.eof": True})
    low, _ = consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=60)
    consumer.assign([TopicPartition(topic, partition, low)])
    found: list[tuple[int, str]] = []
    while True:
        message = consumer.poll(60)
        assert message is not None, "the end of the partition comes"
        if message.error() is not None:
            break
        offset, value = message.offset(), message.value()
        assert offset is not None
        assert value is not None
        assert message.headers() == [("h", b"x")]
        assert message.key() == f"k{offset}".encode()
        found.append((offset, bytes(value).decode()))
    consumer.close()
    return found


def ends(cluster: Cluster, topic: str) -> tuple[int, int]:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap_servers, "group.id": "g"})
    found: tuple[int, int] = consumer.get_watermark_offsets(TopicPartition(topic, 0), timeout=60)
    consumer.close()
    return found


def rows(result: Result) -> list[dict[str, Any]]:
    assert result.exit_code == 0, result.output
    found: list[dict[str, Any]] = json.loads(result.stdout)
    return found


def test_records_keep_their_offsets_over_gaps_and_a_moved_start(cluster: Cluster, tmp_path: Path) -> None:
    where = kafka(
        tmp_path / "moved-0",
        s100=batch(100, "a", "b", "c") + batch(110, "d", codec=Codec.ZSTD),
        s200=batch(205, "e", codec=Codec.GZIP),
        s300=b"",
    )
    (tmp_path / "log-start-offset-checkpoint").write_text("0\n1\nmoved 0 101\n")
    (row,) = rows(ask(cluster, "--kafka-log-dir", str(where)))
    assert (row["state"], row["first"], row["end"], row["records"]) == ("new", 101, 300, 5)
    assert "moved" not in Producer({"bootstrap.servers": cluster.bootstrap_servers}).list_topics(timeout=60).topics
    (row,) = rows(ask(cluster, "--kafka-log-dir", str(where), "--set", "retention.ms=-1", "--yes"))
    assert row["state"] == "imported"
    assert ends(cluster, "moved") == (101, 300)
    assert read(cluster, "moved") == [(101, "b"), (102, "c"), (110, "d"), (205, "e")]
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, "enable.idempotence": True})
    producer.produce("moved", b"new", key=b"k300", headers=[("h", b"x")])
    assert producer.flush(60) == 0
    assert read(cluster, "moved")[-1] == (300, "new")
    assert rows(ask(cluster, "--kafka-log-dir", str(where), "--yes"))[0]["state"] == "already there"


def test_a_compacted_topic_gets_its_start_by_the_advice(cluster: Cluster, tmp_path: Path) -> None:
    words = ["--kafka-log-dir", str(kafka(tmp_path / "keyed-0", s100=batch(100, "a"))), "--yes"]
    refused = ask(cluster, *words, "--set", "cleanup.policy=compact")
    assert refused.exit_code == REFUSED and "cleanup.policy=compact,delete" in refused.output
    assert "keyed" not in Producer({"bootstrap.servers": cluster.bootstrap_servers}).list_topics(timeout=60).topics
    rows(ask(cluster, *words, "--set", "cleanup.policy=compact,delete"))
    assert (ends(cluster, "keyed"), read(cluster, "keyed")) == ((100, 101), [(100, "a")])


def admin(cluster: Cluster, *words: str) -> str:
    result = CliRunner().invoke(cli.app, [*words, "--bootstrap-server", cluster.bootstrap_servers])
    assert result.exit_code == 0, result.output
    return result.stdout


def test_new_topic_keeps_all_records_unless_the_import_sets_a_limit(cluster: Cluster, tmp_path: Path) -> None:
    words = ["--kafka-log-dir", str(kafka(tmp_path / "ledger-0", s0=batch(0, "a"))), "--yes"]
    rows(ask(cluster, *words, "--set", "retention.bytes=5000"))
    described = json.loads(admin(cluster, "config", "describe", "topic", "ledger", "-o", "json"))
    settings = {row["name"]: row["value"] for row in described}
    assert settings.items() >= {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "5000"}.items()


@pytest.mark.parametrize("limit", ["retention.ms=604800000", "retention.bytes=10"])
def test_existing_topic_is_rejected_if_its_retention_would_delete_the_records(
    cluster: Cluster, tmp_path: Path, limit: str
) -> None:
    topic = limit.partition("=")[0].replace(".", "-")
    admin(cluster, "topic", "create", topic, "--set", "retention.ms=-1")
    admin(cluster, "config", "alter", "topic", topic, "--set", limit)
    for name in (f"a-{topic}", topic):
        kafka(tmp_path / f"{name}-0", s0=batch(0, "a"))
    words = ["--kafka-log-dir", str(tmp_path), "--yes", "--skip-existing"]

    rejected = ask(cluster, *words)
    assert rejected.exit_code == REFUSED and limit in rejected.output
    assert ends(cluster, topic) == (0, 0)
    assert f"a-{topic}" not in admin(cluster, "topic", "list")
    assert {row["state"] for row in rows(ask(cluster, *words, "--set", limit))} == {"imported"}


def test_what_was_aborted_or_left_open_is_not_seen(cluster: Cluster, tmp_path: Path) -> None:
    log = (
        of_producer(0, 5, "kept", "kept too")
        + of_producer(2, 6, "aborted")
        + of_producer(3, 5, control=COMMIT)
        + of_producer(4, 6, control=ABORT)
        + of_producer(5, 6, "second, kept")
        + of_producer(6, 6, control=COMMIT)
        + of_producer(7, 5, "never decided")
    )
    kafka(tmp_path / "txn-0", s0=log)
    (row,) = rows(ask(cluster, "--kafka-log-dir", str(tmp_path), "--yes", "--set", "retention.ms=-1"))
    assert (row["records"], row["aborted"], row["undecided"], row["end"]) == (3, 1, 1, 8)
    assert read(cluster, "txn") == [(0, "kept"), (1, "kept too"), (5, "second, kept")]
    assert ends(cluster, "txn") == (0, 8)


def test_an_interrupted_import_goes_on_where_it_was(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    where = kafka(tmp_path / "cut-0", s0=b"".join(batch(at, f"v{at}") for at in range(20)))
    monkeypatch.setattr("sprawl.admin.topic_import._REQUEST_BYTES", 200)
    send = topic_import._Import._send
    sent: list[bytes] = []

    async def breaks(self: Any, chunk: bytes) -> None:
        if len(sent) == 3:
            raise ClusterRefusedError("cut off")
        sent.append(chunk)
        await send(self, chunk)

    monkeypatch.setattr(topic_import._Import, "_send", breaks)
    words = ["--kafka-log-dir", str(where), "--set", "retention.ms=-1"]
    assert ask(cluster, *words, "--yes").exit_code == REFUSED
    monkeypatch.setattr(topic_import._Import, "_send", send)
    assert rows(ask(cluster, *words))[0]["state"] == "continues"
    rows(ask(cluster, *words, "--yes"))
    assert read(cluster, "cut") == [(at, f"v{at}") for at in range(20)]


def test_a_topic_with_other_records_is_left_alone(cluster: Cluster, tmp_path: Path) -> None:
    where = kafka(tmp_path / "other-0", s0=batch(0, "a") + batch(1, "b"))
    cluster.create_topic("other", partitions=1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
    producer.produce("other", b"mine")
    assert producer.flush(60) == 0
    refused = ask(cluster, "--kafka-log-dir", str(where), "--yes")
    assert refused.exit_code == CONFLICT
    assert "already has other records" in refused.output
    assert ends(cluster, "other") == (0, 1)
    kafka(tmp_path / "another-0", s0=batch(0, "a"))
    done = ask(cluster, "--kafka-log-dir", str(tmp_path), "--skip-existing", "--yes")
    assert {row["topic"]: row["state"] for row in rows(done)} == {"another": "imported", "other": "left out"}
    assert ends(cluster, "other") == (0, 1)


def test_groups_continue_where_they_were(cluster: Cluster, tmp_path: Path) -> None:
    def commit(group: str, topic: str, offset: int | None) -> Record:
        value = None if offset is None else CommittedOffset(offset, -1, "", 1000)
        key, stored = encode(OffsetRecord(group, topic, 0, value))
        return Record(0, 1000, key, stored, [])

    commits = [
        commit("old", "kept", 1),
        commit("old", "kept", 2),
        commit("old", "elsewhere", 5),
        commit("gone", "kept", 1),
    ]
    commits.append(commit("gone", "kept", None))
    data = bytearray(build_batch([replace(each, offset=at) for at, each in enumerate(commits)]))
    stamp(data, 0, 0, 7)
    kafka(tmp_path / "kept-0", s0=batch(0, "a", "b", "c"))
    kafka(tmp_path / "__consumer_offsets-3", s0=bytes(data))
    words = ["--kafka-log-dir", str(tmp_path), "--to", "moved-with-groups", "--set", "retention.ms=-1"]
    assert "offsets of groups: old\n" in ask(cluster, *words).stderr

    def offset() -> int:
        reader = Consumer({"bootstrap.servers": cluster.bootstrap_servers, "group.id": "old"})
        (found,) = reader.committed([TopicPartition("moved-with-groups", 0)], timeout=60)
        reader.commit(offsets=[TopicPartition("moved-with-groups", 0, 3)], asynchronous=False)
        reader.close()
        return int(found.offset)

    assert "offsets of groups: old\n" in ask(cluster, *words, "--yes").stderr
    assert offset() == 2
    assert "offsets of groups" not in ask(cluster, *words, "--yes").stderr, "the group has read on since"
    assert offset() == 3


@pytest.mark.parametrize("harm", ["flipped", "torn"])
def test_damage_is_named_by_file_and_position_and_nothing_is_imported(
    cluster: Cluster, tmp_path: Path, harm: str
) -> None:
    first, second = batch(0, "a"), bytearray(batch(1, "b"))
    if harm == "flipped":
        second[-3] ^= 1
    else:
        del second[-5:]
    topic = f"damaged-{harm}"
    where = kafka(tmp_path / f"{topic}-0", s0=first + second)
    refused = ask(cluster, "--kafka-log-dir", str(where), "--yes")
    assert refused.exit_code == REFUSED
    said = "".join(refused.output.split())
    assert f"{0:020}.logatposition{len(first)}" in said
    assert topic not in Producer({"bootstrap.servers": cluster.bootstrap_servers}).list_topics(timeout=60).topics
    done = ask(cluster, "--kafka-log-dir", str(where), "--yes", "--accept-loss", "--set", "retention.ms=-1")
    assert rows(done)[0]["records"] == 1
    assert read(cluster, topic) == [(0, "a")]


@pytest.mark.parametrize("lost", [1, 2])
def test_a_segment_that_is_missing_is_no_gap_of_compaction(cluster: Cluster, tmp_path: Path, lost: int) -> None:
    where = kafka(tmp_path / f"lost{lost}-0", s0=batch(0, "a"), s1=batch(1, "b"), s2=batch(2, "c"))
    for base in range(3):
        (where / f"{base:020}.index").touch()
    (where / f"{lost:020}.log").unlink()
    refused = ask(cluster, "--kafka-log-dir", str(where), "--yes")
    assert refused.exit_code == REFUSED
    assert f"{lost:020}.logatposition0:thefileismissing" in "".join(refused.output.split())
    done = ask(cluster, "--kafka-log-dir", str(where), "--yes", "--accept-loss", "--set", "retention.ms=-1")
    assert rows(done)[0]["records"] == lost
    assert read(cluster, f"lost{lost}") == [(0, "a"), (1, "b")][:lost]


def test_a_log_that_ends_before_what_was_committed_is_damaged(cluster: Cluster, tmp_path: Path) -> None:
    where = kafka(tmp_path / "shorter-0", s0=batch(0, "a"))
    (tmp_path / "replication-offset-checkpoint").write_text("0\n1\nshorter 0 2\n")
    refused = ask(cluster, "--kafka-log-dir", str(where), "--yes")
    assert refused.exit_code == REFUSED
    assert "endsatoffset1,butrecordsupto2werecommitted" in "".join(refused.output.split())
    done = ask(cluster, "--kafka-log-dir", str(where), "--yes", "--accept-loss", "--set", "retention.ms=-1")
    assert rows(done)[0]["records"] == 1


def test_import_reads_several_partitions_and_skips_other_directories(cluster: Cluster, tmp_path: Path) -> None:
    kafka(tmp_path / "many-0", s0=batch(0, "zero"))
    kafka(tmp_path / "many-2", s0=batch(0, "two") + b"\0" * 4096)
    kafka(tmp_path / "gone-0.0123456789abcdef-delete", s0=batch(0, "gone"))
    kafka(tmp_path / "__consumer_offsets-3", s0=batch(0, "internal"))
    kafka(tmp_path / "__sprawl_events-0", s0=batch(0, "internal"))
    (tmp_path / "meta.properties").write_text("version=1\n")
    (tmp_path / "lost+found").mkdir()
    words = ["--kafka-log-dir", str(tmp_path), "--to", "renamed", "--of", "4", "--set", "retention.ms=-1", "--yes"]
    done = ask(cluster, *words)
    assert [(row["partition"], row["records"]) for row in rows(done)] == [(0, 1), (2, 1)]
    assert read(cluster, "renamed", 2) == [(0, "two")]
    assert read(cluster, "renamed", 1) == []


def test_topics_partitions_and_directories_may_each_be_named_several_times(cluster: Cluster, tmp_path: Path) -> None:
    for name in ("one/first-0", "one/first-1", "one/further-0", "two/second-0", "two/second-1"):
        kafka(tmp_path / name, s0=batch(0, "a"))
    both = ["--kafka-log-dir", str(tmp_path / "one"), "--kafka-log-dir", str(tmp_path / "two")]

    def planned(*words: str) -> list[str]:
        return [f"{row['topic']}-{row['partition']}" for row in rows(ask(cluster, *both, *words))]

    assert planned("--topic", "first", "--topic", "second") == ["first-0", "first-1", "second-0", "second-1"]
    assert planned("--partitions", "0", "--partitions", "1") == planned()
    assert len(planned()) == 5
    for words, missing in ((("--topic", "first", "--topic", "third"), "topic third"), (("--partitions", "0,7"), "7")):
        refused = ask(cluster, *both, *words)
        assert (refused.exit_code, missing in refused.stderr) == (NOT_FOUND, True)
    kafka(tmp_path / "three/first-0", s0=batch(0, "b"))
    assert ask(cluster, *both, "--kafka-log-dir", str(tmp_path / "three")).exit_code == CONFLICT


def test_old_message_formats_are_refused(cluster: Cluster, tmp_path: Path) -> None:
    old = bytearray(batch(0, "a"))
    old[16] = 1
    refused = ask(cluster, "--kafka-log-dir", str(kafka(tmp_path / "old-0", s0=bytes(old))))
    assert refused.exit_code == REFUSED
    assert "message format v1" in " ".join(refused.output.split())


def test_log_of_a_crashed_node_is_not_imported_without_its_newest_records(cluster: Cluster, tmp_path: Path) -> None:
    directory = kafka(tmp_path / "crashed-0", s0=batch(0, "a"))
    (tmp_path / "write-ahead").mkdir()
    entry = LoggedBatches(bytes(20) + bytes.fromhex("0123456789abcdef"), 0, len(batch(0, "a")), batch(1, "b"))
    (tmp_path / "write-ahead" / str(WalSegmentName(1, b"saltsalt", 0))).write_bytes(
        pack_frame(b"saltsalt", Synced(0, 0), [entry])
    )
    (tmp_path / "write-ahead" / str(WalSegmentName(2, b"pepperrr", 0))).touch()
    (directory / "generation-0123456789abcdef").touch()
    result = ask(cluster, "--kafka-log-dir", str(directory), "--yes")
    assert result.exit_code == REFUSED
    assert "onlyinthebroker'swrite-aheadlog" in "".join(result.output.split())
    (directory / f"{0:020}.log").write_bytes(batch(0, "a") + batch(1, "b"))
    assert ask(cluster, "--kafka-log-dir", str(directory), "--yes", "--set", "retention.ms=-1").exit_code == 0


@pytest.mark.parametrize("order", [(1, 2), (2, 1)])
def test_the_longest_replica_of_committed_offsets_counts(tmp_path: Path, order: tuple[int, int]) -> None:
    for node in order:
        commits = [encode(OffsetRecord("g", "t", 0, CommittedOffset(at + 1, -1, "", 1000))) for at in range(node)]
        data = bytearray(build_batch([Record(at, 1000, *commit, []) for at, commit in enumerate(commits)]))
        stamp(data, 0, 0, 7)
        kafka(tmp_path / f"node-{node}" / "__consumer_offsets-3", s0=bytes(data))
    assert topic_import.offsets_in([tmp_path / f"node-{node}" for node in order]) == {"g": {("t", 0): 2}}
