"""A cluster with a bucket in each of two regions fails over to the second region and back.

The first region is a MinIO where there is one, and a directory otherwise. The second is a directory.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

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
from tests.tiers.objects.conftest import REGION
from tools.harness.waiting import until
from tools.minio import SECRET, USER, Minio, make_bucket, minio

pytestmark = [pytest.mark.needs("minio"), pytest.mark.skipif(is_kafka(), reason="Apache Kafka brings no object store")]


@dataclass
class Region:
    url: str
    lose: Callable[[], None]
    come_back: Callable[[], None]


@pytest.fixture
def regions(endpoint: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[tuple[Region, Region]]:
    east = _directory(tmp_path / "east")
    with minio(tmp_path / "minio-west") as west:
        yield _bucket(tmp_path / "aws-config", monkeypatch, west), east


def _directory(place: Path) -> Region:
    """Lost by being moved away."""
    away = place.with_name(f"{place.name}-away")

    def lose() -> None:
        place.rename(away)

    def come_back() -> None:
        away.rename(place)

    return Region(f"file://{place}", lose, come_back)


def _bucket(config: Path, monkeypatch: pytest.MonkeyPatch, place: Minio) -> Region:
    """Finds its endpoint by a profile, as one of several stores has to."""
    config.write_text(
        f"[profile west]\nregion = {REGION}\nendpoint_url = {place.endpoint}\n"
        f"aws_access_key_id = {USER}\naws_secret_access_key = {SECRET}\n"
    )
    monkeypatch.setenv("AWS_CONFIG_FILE", str(config))
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", place.endpoint)
    asyncio.run(make_bucket("orders"))
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:9")  # a profile counts alone
    return Region("s3://orders/sprawl?profile=west", place.stop, place.start)


@contextmanager
def broker(directory: Path, at: Region, other: Region | None) -> Iterator[Server]:
    settings = {**SETTINGS, "sprawl.tier.url": at.url}
    if other is not None:
        settings["sprawl.tier.replica.url"] = other.url
    with brokers.server(directory, settings) as running:
        yield running


def lose(node: Server) -> None:
    assert node.process is not None
    node.process.kill()
    node.process.wait(60)
    shutil.rmtree(node.data_directory)


def ready(region: Region, target: Path, end: int, cluster_id: str = "") -> Any:
    """Returns the restore plan of the region, once it has all closed segments of a log that ends at `end`."""
    code, told, _ = restore(region.url, target)
    if code or cluster_id not in ("", told["cluster_id"]):
        return None
    row = next((each for each in told["partitions"] if each["id"] == "orders-0"), None)
    known = row is not None and row["missing"] == [f"{row['next_offset']} to {end - 1}: was not uploaded yet"]
    return told if known and all_closed_segments(row, end) and told["groups"] == 1 else None


def complete(region: Region, target: Path, end: int, cluster_id: str) -> Any:
    """The same, once no record is missing there, not even the last."""
    code, told, _ = restore(region.url, target)
    if code or told["cluster_id"] != cluster_id:
        return None
    rows = [each for each in told["partitions"] if each["id"] == "orders-0" and not each["missing"]]
    return any((each["start"], each["next_offset"]) == (0, end) for each in rows)


def close_segments(bootstrap: str) -> None:
    """All records are to be in closed segments soon, and so in the bucket."""
    alter = ["config", "alter", "topic", "orders", "--set", "segment.ms=100", "-b", bootstrap]
    done = CliRunner().invoke(cli.app, alter)
    assert done.exit_code == 0, done.output


@pytest.mark.timeout(600, func_only=True)
def test_cluster_fails_over_to_the_second_region_and_fails_back(regions: tuple[Region, Region], tmp_path: Path) -> None:
    west, east = regions
    with broker(tmp_path / "west-1", west, east) as first:
        make_topics(first.bootstrap)
        sent = produce(first.bootstrap, "orders", 0)
        commit(first.bootstrap, "billing", {("orders", 0): 120})
        until("the east has all", lambda: ready(east, tmp_path / "east-1" / "data", RECORDS), DEADLINE, pause=0.3)
        west.lose()
        lose(first)

    code, promoted, said = restore(east.url, tmp_path / "east-1" / "data", "--yes")
    assert code == 0, said
    kept = sent[: _end(promoted)]
    with broker(tmp_path / "east-1", east, None) as second:
        assert read(second.bootstrap, "orders", 0, len(kept)) == list(enumerate(kept))
        assert committed_by(second.bootstrap, "billing", [("orders", 0)]) == [0], "it committed after lost records"
        kept += produce(second.bootstrap, "orders", 0)

    west.come_back()
    with broker(tmp_path / "east-1", east, west) as second:
        close_segments(second.bootstrap)
        owner = promoted["new_cluster_id"]
        until(
            "the west has all",
            lambda: complete(west, tmp_path / "west-2" / "data", len(kept), owner),
            DEADLINE,
            pause=0.3,
        )
        lose(second)

    code, back, said = restore(west.url, tmp_path / "west-2" / "data", "--yes")
    assert code == 0, said
    assert _end(back) == len(kept), "a move that is planned loses nothing"
    with broker(tmp_path / "west-2", west, east) as third:
        assert read(third.bootstrap, "orders", 0, len(kept)) == list(enumerate(kept))


def _end(told: Any) -> int:
    (row,) = [each for each in told["partitions"] if each["id"] == "orders-0"]
    end: int = row["next_offset"]
    return end
