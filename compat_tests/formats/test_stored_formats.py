"""Data directories and buckets written by earlier versions load with every record, offset, config, user, ACL, quota,
transaction and group.

`python -m tools.stored_format` writes the archives, with the commit that changed a format.
"""

from __future__ import annotations

import json
import os
import subprocess
import tarfile
from pathlib import Path

import pytest

from tools.harness.sprawl_server import SPRAWL
from tools.minio import SECRET, USER
from tools.stored_format.archives import (
    BUCKET,
    StoredNodes,
    ask_registry,
    client_of,
    fill_bucket,
    read,
    s3_environment,
    tiered_value,
)
from tools.stored_format.stored_history import FIRST_TABLE_FORMAT, check_upsert_table
from tools.stored_format.stored_queues import FIRST_QUEUE_FORMAT, check_queue
from tools.stored_format.stored_safeguards import FIRST_FORMAT, admin, bucket_id, check_pin_and_pause
from tools.stored_format.stored_state import check_login, read_committed, read_state

HERE = Path(__file__).parent
FORMATS = sorted((path.name for path in HERE.iterdir() if path.name.isdigit()), key=int)


def each_format(*quick: str) -> pytest.MarkDecorator:
    """The tests share nothing, so each format may run in another process."""
    marks = {
        name: [pytest.mark.xdist_group(f"format {name}"), *[pytest.mark.long] * (name not in quick)] for name in FORMATS
    }
    return pytest.mark.parametrize("written", [pytest.param(name, marks=marks[name]) for name in FORMATS])


def unpacked(archive: Path, to: Path) -> dict:
    with tarfile.open(archive) as packed:
        packed.extractall(to)
    return json.loads((to / "expected.json").read_text())


def opens_whole(server: StoredNodes, expected: dict) -> None:
    bootstrap = server.bootstrap
    if "state" in expected:  # first, because members of groups must send heartbeats after a minute
        assert read_state(bootstrap) == expected.pop("state")
        assert read_committed(bootstrap) == expected.pop("transactions")
    assert read(bootstrap) == expected


def keeps_its_user(server: StoredNodes) -> None:
    if "sasl.enabled.mechanisms" in server.settings:
        server.restart_with_logins()
        check_login(server.login_address)


@each_format(FORMATS[0], FORMATS[-1])
def test_data_directory_and_bucket_of_an_earlier_version_load_completely(
    written: str, tmp_path: Path, moto_endpoint: str
) -> None:
    expected = unpacked(HERE / written / "node.tar.xz", tmp_path)
    fill_bucket(client_of(moto_endpoint, USER, SECRET), BUCKET, tmp_path / "bucket")
    environment = s3_environment(moto_endpoint, USER, SECRET)
    with StoredNodes(tmp_path / "data", 1, expected.pop("settings"), environment) as server:
        assert ask_registry(server.http_port, "/subjects") == expected.pop("subjects", [])
        opens_whole(server, expected)
        if int(written) >= FIRST_TABLE_FORMAT:
            check_upsert_table(server)
        keeps_its_user(server)


@each_format()
def test_a_cluster_is_restored_from_its_bucket(written: str, tmp_path: Path, moto_endpoint: str) -> None:
    expected = unpacked(HERE / written / "node.tar.xz", tmp_path)
    fill_bucket(client_of(moto_endpoint, USER, SECRET), BUCKET, tmp_path / "bucket")
    environment = s3_environment(moto_endpoint, USER, SECRET)
    command = [str(SPRAWL.with_name("sprawl-admin")), "cluster", "restore", "--from", f"s3://{BUCKET}/sprawl"]
    command += ["--data-dir", str(tmp_path / "new"), "--yes", "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, env={**os.environ, **environment}, check=True)
    told = {each["id"]: each for each in json.loads(done.stdout)["partitions"]}
    ends = {name: each["next_offset"] for name, each in told.items() if each["segments"] or not each["missing"]}
    saved = {"tiered-0", "diskless-0", *(["_schemas-0"] if int(written) >= 6 else [])}
    with_records = {f"{row[0]}-{row[1]}" for row in expected["records"]}
    assert ends.keys() & with_records == saved & with_records
    with StoredNodes(tmp_path / "new", 1, expected["settings"], environment) as server:
        found = read(server.bootstrap)
        if int(written) >= FIRST_TABLE_FORMAT:
            check_upsert_table(server)
    assert found["records"] == [row for row in expected["records"] if row[2] < ends.get(f"{row[0]}-{row[1]}", 0)]
    assert found["committed"] == expected["committed"]
    assert not told.get("diskless-0", {}).get("missing")


@each_format(FORMATS[-1])
def test_data_of_a_killed_cluster_of_an_earlier_version_loads_completely(written: str, tmp_path: Path) -> None:
    expected = unpacked(HERE / written / "cluster.tar.xz", tmp_path)
    receipt = expected.pop("receipt") if int(written) >= FIRST_QUEUE_FORMAT else None
    with StoredNodes(tmp_path / "cluster", 3, expected.pop("settings"), {}) as server:
        opens_whole(server, expected)
        if receipt is not None:
            check_queue(server, receipt)
        if int(written) >= FIRST_FORMAT:
            check_pin_and_pause(server, int(written))
        keeps_its_user(server)


@pytest.mark.long
@pytest.mark.parametrize("written", [name for name in FORMATS if int(name) >= FIRST_FORMAT])
def test_bucket_id_trash_pins_and_start_offsets_are_kept(written: str, tmp_path: Path, moto_endpoint: str) -> None:
    expected = unpacked(HERE / written / "node.tar.xz", tmp_path)
    client = client_of(moto_endpoint, USER, SECRET)
    fill_bucket(client, BUCKET, tmp_path / "bucket")
    stored_id = bucket_id(client, BUCKET)

    environment = s3_environment(moto_endpoint, USER, SECRET)
    with StoredNodes(tmp_path / "data", 1, expected["settings"], environment) as server:
        check_pin_and_pause(server, int(written))
        admin(server, "tier", "undelete", "tiered", "--yes")
        records = read(server.bootstrap)["records"]

    undeleted = [(row[2], row[5]) for row in records if row[0] == "tiered-undeleted"]
    assert undeleted
    assert undeleted == [(offset, tiered_value(offset)) for offset in range(expected["begins"]["tiered-0"])]
    assert bucket_id(client, BUCKET) == stored_id
