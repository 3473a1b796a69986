"""`debug bundle` writes what can be had, without secrets, and says what is missing."""

from __future__ import annotations

import asyncio
import io
import json
import logging
import stat
import zipfile
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.commands import debug
from sprawl.admin.debug_bundle import DebugBundle
from sprawl.admin.errors import CommandExit
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.reporting.http import HealthStatus, status_pages
from sprawl.base.reporting.logs import configure
from sprawl.base.reporting.status_server import StatusServer
from sprawl.operations.errors import CONFLICT
from sprawl.server.api.front import HttpFront
from sprawl.server.metrics_http import MetricsHttp
from sprawl.testing.settings import ReservedPort
from tests.server.api.asked import asked

SECRET = "hunter2-Geheim"


def files_in(archive: bytes) -> dict[str, str]:
    with zipfile.ZipFile(io.BytesIO(archive)) as opened:
        return {name.partition("/")[2]: opened.read(name).decode() for name in opened.namelist()}


def test_debug_bundle_is_bounded_and_lists_missing_files() -> None:
    bundle = DebugBundle("1-bundle", max_bytes_of_file=100, max_bytes=150)
    bundle.add("long.txt", "x" * 1000)
    bundle.add("short.txt", "fits")
    bundle.add("late.txt", "y" * 90)
    bundle.miss("nodes/2/", f"broker 2 is not active\nhttp://a:{SECRET}@b")
    files = files_in(bundle.packed())
    assert {name: len(text) for name, text in files.items() if name != "errors.txt"} == {
        "long.txt": 100,
        "short.txt": 4,
        "late.txt": 46,
    }
    assert files["errors.txt"].splitlines() == [
        "late.txt: truncated to 46 of 90 bytes",
        "long.txt: truncated to 100 of 1000 bytes",
        "nodes/2/: broker 2 is not active http://(hidden)@b",
    ]


def test_a_bundle_is_written_for_its_owner_and_over_no_other_file(tmp_path: Path) -> None:
    path = tmp_path / "1-bundle.zip"
    debug._write(path, b"archive")
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    with pytest.raises(CommandExit) as ended:
        debug._write(path, b"other")
    assert ended.value.exit_code == CONFLICT
    assert path.read_bytes() == b"archive"


@pytest.fixture
def log() -> Iterator[logging.Logger]:
    root = logging.getLogger()
    before, level = root.handlers[:], root.level
    configure("info", io.StringIO())
    yield logging.getLogger("sprawl.test")
    root.handlers[:] = before
    root.setLevel(level)
    logging.raiseExceptions = True


async def test_a_bundle_of_a_node_has_everything_but_its_secrets(tmp_path: Path, log: logging.Logger) -> None:
    """The node holds a secret in each setting that takes one, and its log and a topic's events tell of others."""
    port = ReservedPort("127.0.0.1")
    try:
        http = f"127.0.0.1:{port.number}"
        settings = {
            "sprawl_http_listener": http,
            "sprawl_alerts_webhook_url": f"https://hooks.example/{SECRET}",
            "ssl_key_password": SECRET,
            "ssl_keystore_password": SECRET,
            "ssl_truststore_password": SECRET,
            "delegation_token_secret_key": SECRET,
        }
        async with asked(tmp_path, **settings) as api:
            log.warning("cannot reach https://alice:%s@bucket.example", SECRET)
            await api.world.create("orders", partitions=2)
            ready = lambda: HealthStatus(True)  # noqa: E731
            pages = status_pages(live=ready, started=ready, ready=ready)
            metrics = MetricsHttp(api.world.node, BrokerConfig.of({}), lambda: None, AsyncMock())
            front = HttpFront(metrics, *api.service._services, local=True)
            server = StatusServer(api.world.runtime, pages, front)
            await server.start("127.0.0.1", port.number)
            path = tmp_path / "9-bundle.zip"
            words = ["debug", "bundle", "-o", str(path), "-b", f"127.0.0.1:{api.world.node.addresses[0][2]}"]
            words += ["--timeout", "60", "--max-seconds", "100"]
            done = await asyncio.to_thread(CliRunner().invoke, cli.app, words)
            await server.stop()
    finally:
        port.release()
    assert done.exit_code == 0, done.output
    files = files_in(path.read_bytes())
    assert files["errors.txt"] == "nothing is missing\n"
    assert SECRET not in "".join(files.values())
    assert "cannot reach https://(hidden)@bucket.example" in files["nodes/1/log.txt"]
    assert "kafka_brokers 1" in files["nodes/1/metrics.txt"]
    assert [len(each["partitions"]) for each in json.loads(files["topics.json"]) if each["name"] == "orders"] == [2]
    assert json.loads(files["nodes/1/node.json"])["id"] == 1
    assert {"versions.json", "doctor.json", "groups.json", "quorum.json", "nodes/1/settings.json"} < files.keys()
