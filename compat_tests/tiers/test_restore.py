"""After a node and its disk are lost, a cluster is restored from the bucket and clients resume from their offsets."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from kafka import KafkaProducer

from compat_tests import brokers
from compat_tests.brokers import Server, is_kafka
from compat_tests.tiers.tiered_topics import (
    DEADLINE,
    RECORDS,
    SETTINGS,
    all_closed_segments,
    commit,
    committed_by,
    make_topics,
    produce,
    read,
    restore,
)
from sprawl.admin import cli
from sprawl.operations.errors import CONFLICT, UNHEALTHY
from tools.harness.waiting import until

pytestmark = [pytest.mark.needs("minio"), pytest.mark.skipif(is_kafka(), reason="Apache Kafka brings no object store")]


@pytest.fixture
def lost(tmp_path: Path, tier_url: str) -> Iterator[Server]:
    with brokers.server(tmp_path / "lost", {**SETTINGS, "sprawl.tier.url": tier_url}) as running:
        yield running


@pytest.mark.timeout(400, func_only=True)
def test_cluster_is_restored_from_its_bucket(lost: Server, tier_url: str, tmp_path: Path) -> None:
    make_topics(lost.bootstrap)
    sent = {("orders", index): produce(lost.bootstrap, "orders", index) for index in range(2)}
    produce(lost.bootstrap, "plain", 0)
    commit(lost.bootstrap, "billing", {("orders", 0): 120, ("orders", 1): RECORDS, ("plain", 0): 33})
    target = tmp_path / "new" / "data"
    planned = until(
        "the backup has all that was sent", lambda: _plan_that_has_all(tier_url, target), DEADLINE, pause=0.3
    )
    assert not target.exists(), "a plan changes nothing"

    assert lost.process is not None
    lost.process.kill()
    lost.process.wait(60)
    shutil.rmtree(lost.data_directory)

    assert [commit["restored"] for commit in planned["commits_rewound"]] == [0, 0], "it committed after lost records"
    code, done, said = restore(tier_url, target, "--yes", "--newest-offsets")
    assert code == 0, said
    assert done["new_cluster_id"] not in (None, done["cluster_id"])
    assert done["partitions"] == planned["partitions"]
    rows = {(each["topic"], each["partition"]): each for each in done["partitions"]}
    assert done["commits_drawn_back"] == [
        {
            "group": "billing",
            "topic": "orders",
            "partition": 1,
            "committed": RECORDS,
            "restored": rows["orders", 1]["next_offset"],
        }
    ]
    assert restore(tier_url, target, "--yes")[0] == CONFLICT, "it has the topics already"

    with brokers.server(tmp_path / "new", {**SETTINGS, "sprawl.tier.url": tier_url}) as new:
        for (topic, index), records in sent.items():
            row = rows[topic, index]
            assert RECORDS - 60 < row["next_offset"] < RECORDS, "all but the open segment"
            assert row["missing"] == [f"{row['next_offset']} to {RECORDS - 1}: was not uploaded yet"]
            found = read(new.bootstrap, topic, index, row["next_offset"])
            assert found == list(enumerate(records[: row["next_offset"]]))
        assert rows["plain", 0]["next_offset"] == RECORDS
        committed = committed_by(new.bootstrap, "billing", [("orders", 0), ("orders", 1), ("plain", 0)])
        assert committed == [120, rows["orders", 1]["next_offset"], 33]
        _goes_on(new.bootstrap, rows)
        assert _settings(new.bootstrap, "orders")["local.retention.bytes"] == "0"
        until(
            "the new cluster has a backup",
            lambda: _plan(tier_url, tmp_path / "third", done["new_cluster_id"]),
            DEADLINE,
            pause=0.3,
        )


def _goes_on(bootstrap: str, rows: dict[tuple[str, int], Any]) -> None:
    """New records follow the restored ones."""
    producer = KafkaProducer(bootstrap_servers=bootstrap, acks="all", request_timeout_ms=60_000)
    for (topic, index), row in rows.items():
        assert producer.send(topic, b"next", partition=index).get(60).offset == row["next_offset"]
    producer.close()


def _plan(url: str, target: Path, cluster_id: str) -> Any:
    code, told, _ = restore(url, target)
    return told if code == 0 and told["cluster_id"] == cluster_id else None


def _plan_that_has_all(url: str, target: Path) -> Any:
    """Returns the plan once the backup has every record and commit, and all closed segments are uploaded."""
    code, told, _ = restore(url, target)
    if code:
        return None
    rows = {each["id"]: each for each in told["partitions"]}
    known = len(rows) == 3 and all(all_closed_segments(rows[f"orders-{n}"]) for n in range(2))
    ends = [each["missing"][0].split(":")[0] if each["missing"] else "" for each in rows.values()]
    complete = known and all(each.endswith(f" {RECORDS - 1}") for each in ends)
    return told if complete and told["groups"] == 1 and told["commits_drawn_back"] else None


def _settings(bootstrap: str, topic: str) -> dict[str, str]:
    done = CliRunner().invoke(cli.app, ["topic", "describe", topic, "-o", "json", "-b", bootstrap])
    assert done.exit_code == 0, done.output
    found: dict[str, str] = json.loads(done.stdout)["settings"]
    return found


@pytest.mark.timeout(400, func_only=True)
def test_consumer_skips_offsets_of_segment_missing_in_bucket(tmp_path: Path) -> None:
    url = f"file://{tmp_path}/bucket"
    with brokers.server(tmp_path / "lost", {**SETTINGS, "sprawl.tier.url": url}) as lost:
        make_topics(lost.bootstrap)
        sent = produce(lost.bootstrap, "orders", 0)
        until(
            "all closed segments are in the bucket and the backup",
            lambda: _uploaded(url, tmp_path / "new" / "data"),
            DEADLINE,
            pause=0.3,
        )
    logs = sorted((tmp_path / "bucket").glob("topics/*/0/*.log"))
    logs[1].unlink()
    gone = range(*(int(each.name.split("-")[0]) for each in logs[1:3]))
    verified = CliRunner().invoke(cli.app, ["tier", "verify", "--from", url, "-o", "json"])
    assert verified.exit_code == UNHEALTHY
    (finding,) = json.loads(verified.stdout)["findings"]
    assert (finding["partition"], finding["first_offset"], finding["last_offset"]) == ("orders-0", gone[0], gone[-1])
    assert restore(url, tmp_path / "new" / "data", "--yes")[0] == UNHEALTHY
    code, done, said = restore(url, tmp_path / "new" / "data", "--yes", "--accept-loss")
    assert code == 0, said
    end = done["partitions"][0]["next_offset"]
    with brokers.server(tmp_path / "new", {**SETTINGS, "sprawl.tier.url": url}) as new:
        found = read(new.bootstrap, "orders", 0, end, len(gone))
        assert found == [(offset, sent[offset]) for offset in range(end) if offset not in gone]


def _uploaded(url: str, target: Path) -> bool:
    code, told, _ = restore(url, target)
    return code == 0 and any(each["id"] == "orders-0" and all_closed_segments(each) for each in told["partitions"])
