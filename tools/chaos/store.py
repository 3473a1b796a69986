"""A real MinIO for chaos tests, which can be killed or paused. Its disks are never damaged."""

from __future__ import annotations

import asyncio
import os
import signal
from pathlib import Path
from typing import Final

from sprawl.testing.settings import ReservedPort
from tools.minio import SECRET, USER, Minio, NoMinioError, make_bucket, program

_BUCKET: Final = "chaos"
URL: Final = f"s3://{_BUCKET}/tier"
#: Settings of nodes. Many segments are uploaded, read back and deleted within minutes.
SETTINGS: Final = {
    "remote.log.storage.system.enable": "true",
    "sprawl.tier.url": URL,
    "remote.log.manager.task.interval.ms": "1000",
    "log.retention.check.interval.ms": "2000",
    "sprawl.tier.backup.interval.ms": "5000",
    "sprawl.tier.orphan.grace.ms": "60000",
    "sprawl.tier.delete.grace.ms": "5000",
}
#: More settings of nodes whose new topics are diskless.
DISKLESS: Final = {
    "diskless.storage.system.enable": "true",
    "log.diskless.enable": "true",
    "diskless.segment.ms": "20000",
}
#: Settings of the topic. Closed segments leave the disks soon.
TOPIC_CONFIG: Final = {"remote.storage.enable": "true", "local.retention.ms": "15000", "file.delete.delay.ms": "1000"}


def obstacle() -> str:
    """Returns the reason why no store can run here; empty if it can. The first call builds the store, for minutes."""
    try:
        program()
    except NoMinioError as why:
        return str(why)
    return ""


class ChaosStore:
    def __init__(self, directory: Path, host: str, servers: int = 1) -> None:
        """With three `servers`, each has an address, and the store works without one of them."""
        self._directory = directory
        ports = [ReservedPort(host) for _ in range(servers)]
        places = [directory / ("store" if servers == 1 else f"store-{number}") for number in range(1, servers + 1)]
        drives = [f"http://{host}:{port.number}{place}" for port, place in zip(ports, places, strict=True)]
        for port in ports:
            port.release()
        self._servers = [
            Minio(place, program(), port.number, host=host, drives=tuple(drives) if servers > 1 else ())
            for port, place in zip(ports, places, strict=True)
        ]
        self._fault_count = 0

    def start(self) -> None:
        """Starts all stopped servers, and points the environment of later child processes at the store."""
        stopped = [each for each in self._servers if each.process is None]
        for server in stopped:
            server.launch()
        for server in stopped:
            server.until_ready()
        os.environ |= {
            **self.environment(0),
            "AWS_ACCESS_KEY_ID": USER,
            "AWS_SECRET_ACCESS_KEY": SECRET,
            "AWS_REGION": "us-east-1",
            "AWS_DEFAULT_REGION": "us-east-1",
        }
        if not (self._servers[0].directory / _BUCKET).exists():
            asyncio.run(make_bucket(_BUCKET))

    def environment(self, node: int) -> dict[str, str]:
        """Returns the environment that points a broker at one of the servers, in turn."""
        return {"AWS_ENDPOINT_URL_S3": self._servers[node % len(self._servers)].endpoint}

    def kill(self) -> None:
        """Kills the next server in turn."""
        self._fault_count += 1
        self._current_victim.stop()

    def stop(self) -> None:
        for server in self._servers:
            server.stop()

    def freeze(self) -> None:
        self._fault_count += 1
        self._signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self._signal(signal.SIGCONT)

    @property
    def _current_victim(self) -> Minio:
        return self._servers[self._fault_count % len(self._servers)]

    def _signal(self, number: signal.Signals) -> None:
        assert self._current_victim.process is not None
        self._current_victim.process.send_signal(number)
