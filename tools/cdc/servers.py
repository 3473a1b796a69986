"""Runs PostgreSQL, and a Kafka Connect worker with Debezium, on the loopback."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tools.bench.kafka_dist import CACHE, copy_dependencies, obtain
from tools.harness.built_once import built_once
from tools.harness.ports import leased_port
from tools.harness.server import Server, UnavailableError, call
from tools.harness.waiting import until

_DEBEZIUM: Final = {"io.debezium:debezium-connector-postgres": "3.7.0.Final"}
_JSON_CONVERTER: Final = "org.apache.kafka.connect.json.JsonConverter"


class Postgres:
    def __init__(self) -> None:
        initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
        if initdb is None:
            raise UnavailableError("PostgreSQL is not installed: install Debian's or conda-forge's package postgresql")
        self._programs = Path(initdb).resolve().parent
        self.port = leased_port()
        self._address = ["-h", "127.0.0.1", "-p", str(self.port), "-U", "postgres"]

    @contextmanager
    def running(self) -> Iterator[Postgres]:
        user = "nobody" if os.getuid() == 0 else None  # PostgreSQL does not run as root
        with tempfile.TemporaryDirectory(prefix="postgres-") as directory:
            if user:
                shutil.chown(directory, user)
            initdb = [f"{self._programs}/initdb", "-D", directory, "-U", "postgres", "-A", "trust", "-E", "UTF8", "-N"]
            subprocess.run(initdb, user=user, cwd=directory, check=True, stdout=subprocess.DEVNULL)
            command = [f"{self._programs}/postgres", "-D", directory, "-h", "127.0.0.1", "-p", str(self.port), "-k", ""]
            command += ["--wal_level=logical", "--timezone=UTC"]
            with subprocess.Popen(command, user=user, cwd=directory, stderr=subprocess.DEVNULL) as process:
                try:
                    probe = [f"{self._programs}/pg_isready", "-q", *self._address]
                    until("PostgreSQL is ready", lambda: subprocess.call(probe) == 0, pause=0.5)
                    yield self
                finally:
                    process.send_signal(signal.SIGQUIT)

    def run(self, statements: str) -> str:
        command = [f"{self._programs}/psql", *self._address, "-XqAt", "-v", "ON_ERROR_STOP=1"]
        return subprocess.run(command, input=statements, stdout=subprocess.PIPE, text=True, check=True).stdout


class DebeziumWorker(Server):
    """A worker with the configuration of docs/how-to/cdc.md."""

    start_seconds = 600.0

    def __init__(self, directory: Path, port: int, brokers: str) -> None:
        super().__init__(directory, port)
        self._brokers = brokers

    def command(self) -> list[str]:
        plugins = built_once(CACHE / "debezium", (), _download_debezium, about=str(_DEBEZIUM))
        settings = {
            "bootstrap.servers": self._brokers,
            "group.id": "connect",
            "listeners": f"http://127.0.0.1:{self.port}",
            "plugin.path": str(plugins),
            "plugin.discovery": "service_load",
            "key.converter": _JSON_CONVERTER,
            "value.converter": _JSON_CONVERTER,
            "value.converter.replace.null.with.default": "false",
            "exactly.once.source.support": "enabled",
            "scheduled.rebalance.max.delay.ms": "0",
        }
        for store in ("config", "offset", "status"):
            settings |= {f"{store}.storage.topic": f"connect-{store}", f"{store}.storage.replication.factor": "-1"}
        path = self.directory / "worker.properties"
        path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        kafka = obtain()
        main_class = "org.apache.kafka.connect.cli.ConnectDistributed"
        return kafka.command(main_class, str(path), heap="512M", options=kafka.short_lived)

    def ready(self) -> bool:
        with suppress(OSError):
            return call(self.port, "GET", "/connectors") is not None
        return False


def _download_debezium(directory: Path) -> None:
    copy_dependencies(directory, _DEBEZIUM, transitive=True)
