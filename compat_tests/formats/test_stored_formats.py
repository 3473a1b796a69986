"""Data directories and buckets written by earlier versions open whole: every record, offset, setting, user, access
right, quota, transaction and group.

`python -m tools.stored_format` writes the archives, with the commit that changed a format.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from tools.minio import SECRET, USER, Minio
from tools.ports import free_port, free_ports
from tools.stored_format import BUCKET, ask_registry, client_of, fill_bucket, read, running, s3_environment
from tools.stored_state import check_login, read_committed, read_state

HERE = Path(__file__).parent
SPRAWL = Path(sys.executable).with_name("sprawl")
FORMATS = sorted(path.name for path in HERE.iterdir() if path.name.isdigit())


def unpacked(archive: Path, to: Path) -> dict:
    with tarfile.open(archive) as packed:
        packed.extractall(to)
    return json.loads((to / "expected.json").read_text())


def opens_whole(port: int, nodes: int, expected: dict) -> None:
    bootstrap = f"127.0.0.1:{port}"
    if "state" in expected:  # first, because members of groups must send heartbeats after a minute
        assert read_state(bootstrap) == expected.pop("state")
        assert read_committed(bootstrap) == expected.pop("transactions")
        check_login(f"127.0.0.1:{port + nodes}")
    assert read(bootstrap) == expected


@pytest.mark.parametrize("written", FORMATS)
def test_a_stopped_node_and_its_bucket_open_whole(written: str, tmp_path: Path, only_minio: Minio) -> None:
    expected = unpacked(HERE / written / "node.tar.xz", tmp_path)
    fill_bucket(client_of(only_minio.endpoint, USER, SECRET), BUCKET, tmp_path / "bucket")
    port, http = free_ports(2), free_port()
    environment = s3_environment(only_minio.endpoint, USER, SECRET)
    with running(SPRAWL, tmp_path / "data", port, http, 1, expected.pop("settings"), environment):
        assert ask_registry(http, "/subjects") == expected.pop("subjects", [])
        opens_whole(port, 1, expected)


@pytest.mark.parametrize("written", FORMATS)
def test_a_cluster_is_restored_from_its_bucket(written: str, tmp_path: Path, only_minio: Minio) -> None:
    expected = unpacked(HERE / written / "node.tar.xz", tmp_path)
    fill_bucket(client_of(only_minio.endpoint, USER, SECRET), BUCKET, tmp_path / "bucket")
    environment = s3_environment(only_minio.endpoint, USER, SECRET)
    command = [str(SPRAWL.with_name("sprawl-admin")), "cluster", "restore", "--from", f"s3://{BUCKET}/sprawl"]
    command += ["--data-dir", str(tmp_path / "new"), "--yes", "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, env={**os.environ, **environment}, check=True)
    told = {each["id"]: each for each in json.loads(done.stdout)["partitions"]}
    ends = {name: each["next_offset"] for name, each in told.items() if each["segments"] or not each["missing"]}
    saved = {"tiered-0", "diskless-0", *(["_schemas-0"] if int(written) >= 6 else [])}
    assert ends.keys() == saved & {f"{row[0]}-0" for row in expected["records"]}
    port, http = free_ports(2), free_port()
    with running(SPRAWL, tmp_path / "new", port, http, 1, expected["settings"], environment):
        found = read(f"127.0.0.1:{port}")
    assert found["records"] == [row for row in expected["records"] if row[2] < ends.get(f"{row[0]}-{row[1]}", 0)]
    assert found["committed"] == expected["committed"]
    assert not told.get("diskless-0", {}).get("missing")


@pytest.mark.parametrize("written", FORMATS)
def test_three_killed_nodes_open_whole(written: str, tmp_path: Path) -> None:
    expected = unpacked(HERE / written / "cluster.tar.xz", tmp_path)
    port, http = free_ports(6), free_ports(3)
    with running(SPRAWL, tmp_path / "cluster", port, http, 3, expected.pop("settings"), {}):
        opens_whole(port, 3, expected)
