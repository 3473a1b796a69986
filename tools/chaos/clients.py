"""Runs client programs, reads their progress reports, and stops them."""

from __future__ import annotations

import json
import shutil
import subprocess
import threading
from collections import Counter
from pathlib import Path
from typing import IO, Final

from tools.bench.kafka_dist import KafkaUnavailableError, obtain

_JAVA_SOURCE: Final = Path(__file__).with_name("ChaosClients.java")
_JAVA_WRITERS: Final = 11
"""The number of the first Java producer. Those of librdkafka start at 1."""


class ChaosClientError(Exception):
    """A client program could not be built, or exited unexpectedly."""


class Program:
    """A running client program, which prints its counters as lines of JSON."""

    def __init__(self, name: str, command: list[str], log: Path) -> None:
        self.name = name
        self.counts: Counter[str] = Counter()
        with log.open("ab") as errors:
            self._process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
                start_new_session=True,
            )
        self._log = log
        self._report_reader = threading.Thread(target=self._read_reports, args=(self._process.stdout,), daemon=True)
        self._report_reader.start()

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def halted(self) -> bool:
        """True once all producers have stopped, and have received their last responses."""
        return 0 < self.counts["writers"] == self.counts["halted"]

    def check(self) -> None:
        code = self._process.poll()
        if code is not None:
            raise ChaosClientError(f"the {self.name} clients ended with {code}; see {self._log}")

    def halt(self) -> None:
        self._send_command("halt\n")

    def end(self, seconds: float = 60.0) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        try:
            code = self._process.wait(seconds)
        except subprocess.TimeoutExpired:
            self.kill()
            raise ChaosClientError(f"the {self.name} clients did not end within {seconds:.0f} s") from None
        self._close()
        if code:
            raise ChaosClientError(f"the {self.name} clients ended with {code}; see {self._log}")

    def kill(self) -> None:
        self._process.kill()
        self._close()

    def _close(self) -> None:
        self._report_reader.join(10)  # for the final report
        with self._process:
            pass

    def _send_command(self, command: str) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(command)
        self._process.stdin.flush()

    def _read_reports(self, output: IO[str]) -> None:
        for line in output:
            if line.startswith("{"):
                self.counts = Counter(json.loads(line))


def java_missing() -> str:
    """Returns the reason why Java clients cannot run; empty if they can."""
    if shutil.which("javac") is None:
        return "there is no javac here"
    try:
        obtain()
    except (KafkaUnavailableError, OSError, subprocess.SubprocessError) as missing:
        return str(missing)
    return ""


def java(bootstrap: str, topic: str, partitions: int, journals: Path, *, rate: float, padding: int) -> Program:
    dist = obtain()
    arguments = [bootstrap, topic, str(partitions), str(journals), str(rate), str(padding), str(_JAVA_WRITERS)]
    command = dist.command("ChaosClients", *arguments, heap="160M", options=(*dist.short_lived, "-Xss512k"))
    command[command.index("-cp") + 1] = f"{dist.classpath}:{dist.compiled(_JAVA_SOURCE)}"
    return Program("Java", command, journals.parent / "java.log")
