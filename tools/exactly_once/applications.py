"""The processes of exactly-once applications: killed now and then, and started again as a service manager would."""

from __future__ import annotations

import random
import subprocess
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tools.bench.kafka_dist import KafkaDist, obtain

_STOP_SECONDS: Final = 90.0
_LONGEST_ABSENCE: Final = 3.0
"""Seconds that a killed application stays away, at most."""
_HEAP: Final = "160M"


class Application:
    def __init__(self, name: str, command: Sequence[str], directory: Path) -> None:
        self.name: Final = name
        self.log_path: Final = directory / f"{name}.log"
        self._command = command
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self.log_path.open("ab") as log:
            self._process = subprocess.Popen(
                self._command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )

    def ended(self) -> int | None:
        """Returns the exit code of an application that ended by itself."""
        return None if self._process is None else self._process.poll()

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def stop(self) -> None:
        """Tells it to end, and kills it if it does not."""
        if self._process is not None:
            self._process.terminate()
            try:
                self._process.wait(_STOP_SECONDS)
            except subprocess.TimeoutExpired:
                self.kill()
            self._process = None


class Fleet:
    """All applications of a run."""

    def __init__(self, applications: Sequence[Application], seed: int, pause: float) -> None:
        """`pause`: seconds between two kills, at most."""
        self.counts: Final[Counter[str]] = Counter()
        self._applications: Final = applications
        self._random = random.Random(f"applications {seed}")
        self._pause = pause
        self._next_kill = 0.0
        self._absent: dict[Application, float] = {}
        """Killed applications, with the time at which they start again."""

    def start(self) -> None:
        for each in self._applications:
            each.start()
        self._next_kill = time.monotonic() + self._pause

    def poll(self, *, may_kill: bool) -> None:
        """Starts what is down, and kills an application if it is time."""
        now = time.monotonic()
        for each in self._applications:
            if each in self._absent:
                if now >= self._absent[each]:
                    del self._absent[each]
                    each.start()
            elif each.ended() is not None:
                self.counts["ended by themselves"] += 1
                each.start()
        if may_kill and now >= self._next_kill:
            struck = self._random.choice(self._applications)
            struck.kill()
            self.counts["killed"] += 1
            self._absent[struck] = now + self._random.uniform(0, _LONGEST_ABSENCE)
            self._next_kill = now + self._random.uniform(0.3, 1.0) * self._pause

    @contextmanager
    def all_killed(self) -> Iterator[None]:
        """Kills all applications at once, and starts them again afterwards."""
        self.kill()
        self.counts["killed"] += len(self._applications)
        yield
        self.start()

    def stop(self) -> None:
        self._absent.clear()
        for each in self._applications:
            each.stop()

    def kill(self) -> None:
        self._absent.clear()
        for each in self._applications:
            each.kill()


def java_command(main_class: str, *arguments: str, classpath: str | None = None) -> list[str]:
    """`classpath`: in place of that of Kafka's own tools."""
    dist: KafkaDist = obtain()
    command = dist.command(main_class, *arguments, heap=_HEAP, options=dist.short_lived)
    if classpath is not None:
        command[command.index("-cp") + 1] = classpath
    return command


def compiled(source: Path, classpath: str) -> str:
    """Compiles a Java program. Returns the classpath that runs it."""
    return f"{classpath}:{obtain().compiled(source, classpath=classpath)}"
