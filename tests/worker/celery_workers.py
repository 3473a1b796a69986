"""Runs Celery workers of `celery_shop.py` as processes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from celery import Celery
from kombu import pools

from tools.harness.waiting import until

SECONDS = 180


class CeleryShop:
    def __init__(self, directory: Path, url: str) -> None:
        self.app = Celery(broker=url, set_as_current=False)
        self._log = directory / "tasks.log"
        self._log.touch()
        self._environment = os.environ | {"SHOP_URL": url, "SHOP_LOG": str(self._log)}

    @contextmanager
    def worker(self, *options: str) -> Iterator[subprocess.Popen[bytes]]:
        """Kills the worker and its children at the end."""
        command = [sys.executable, "-m", "celery", "-A", "celery_shop", "worker", *options]
        with subprocess.Popen(command, cwd=Path(__file__).parent, env=self._environment, process_group=0) as process:
            try:
                yield process
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    def lines(self) -> list[str]:
        return self._log.read_text().splitlines()

    def until_logged(self, line: str, count: int = 1) -> None:
        until(f"{count} times {line!r}", lambda: self.lines().count(line) >= count, SECONDS)

    def finish_videos(self) -> None:
        self._log.with_name("go").touch()


@contextmanager
def celery_shop(directory: Path, url: str) -> Iterator[CeleryShop]:
    shop = CeleryShop(directory, url)
    try:
        yield shop
    finally:
        pools.reset()
