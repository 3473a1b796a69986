"""Drives four client libraries, each in one process with many producers and consumers, and keeps their journals.

The programs take one command per line, and answer with lines. A record is `TOPIC PARTITION KEY VALUE`:

    producer NAME BOOTSTRAP idempotent|plain|transactional
    send NAME RECORD                                          ack NAME VALUE OFFSET, or unknown NAME VALUE REASON
    commit|abort NAME RECORD...                               the same, or fail NAME VALUE; only in Java
    consumer NAME BOOTSTRAP GROUP TOPIC,... classic|consumer  poll NAME TOPIC PARTITION OFFSET VALUE
    close NAME                                                closed NAME, after the last answer or commit
                                                              fatal NAME REASON
"""

from __future__ import annotations

import itertools
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Final

from tools.bench.kafka_dist import CACHE, KafkaDist
from tools.built_once import built_once
from tools.history.entries import Entry

LIBRARIES: Final = ("java", "librdkafka", "franz", "kafkajs")
FILLER: Final = 0
"""Value of records that share one key, so that compaction removes them. Journals leave them out."""
_HERE: Final = Path(__file__).resolve().parent
_VERSIONS: Final = _HERE.parents[1] / "compat_tests" / "programs"
_CLOSE_SECONDS: Final = 180.0
_numbers = itertools.count(1)


class TrialError(Exception):
    """The trial cannot go on."""


def _built(source: str, versions: Sequence[str], *command: str) -> Path:
    """Builds a program with the versions of libraries that the tests of compatibility use."""
    files = [_HERE / source, *(_VERSIONS / each for each in versions)]

    def build(directory: Path) -> None:
        for each in files:
            shutil.copy(each, directory)
        subprocess.run(command, cwd=directory, check=True)

    return built_once(CACHE.parent / "programs", files, build)


def command_of(library: str, dist: KafkaDist) -> list[str]:
    if library == "java":
        command = dist.command("TrialClients", options=(*dist.short_lived, "-Xss512k"))
        command[command.index("-cp") + 1] += f":{dist.compiled(_HERE / 'TrialClients.java')}"
        return command
    if library == "franz":
        return [str(_built("franz.go", ["go/go.mod", "go/go.sum"], "go", "build", "-o", "franz", ".") / "franz")]
    if library == "kafkajs":
        return ["node", str(_built("kafkajs.js", ["node/package.json"], "npm", "install", "--no-audit") / "kafkajs.js")]
    return [sys.executable, "-m", "tools.link_trial.librdkafka"]


class ClientProcess:
    def __init__(self, library: str, dist: KafkaDist, directory: Path) -> None:
        self.library = library
        self.clients: dict[str, TrialClient] = {}
        self._lock = threading.Lock()
        with (directory / f"{library}.log").open("wb") as log:
            self._process = subprocess.Popen(
                command_of(library, dist), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0
            )
        said = open(self._process.stdout.fileno(), closefd=False)  # noqa: SIM115
        threading.Thread(target=self._listen, args=(said, directory / f"{library}.log"), daemon=True).start()

    def tell(self, *words: object) -> None:
        with self._lock:
            self._process.stdin.write(f"{' '.join(map(str, words))}\n".encode())

    def _listen(self, said: IO[str], log: Path) -> None:
        for line in said:
            kind, name, *words = [*line.split(), "", ""]
            if name in self.clients:
                self.clients[name].hear(kind, words[:-2])
            else:
                with log.open("a") as file:
                    file.write(line)

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()


class TrialClient:
    """A producer or a consumer, from its start at one cluster until it is closed. Partitions are `TOPIC/INDEX`."""

    def __init__(self, process: ClientProcess, role: str, about: dict[str, str], *command: str) -> None:
        self.name = f"{role}@{next(_numbers)}"
        self.journal: list[Entry] = [["client", self.name, about]]
        self.positions: dict[str, int] = {}
        """The offset that was read last, by partition."""
        self._sent: dict[int, str] = {}
        """Partitions of values without an answer."""
        self._process = process
        self._closed = threading.Event()
        process.clients[self.name] = self
        process.tell(command[0], self.name, *command[1:])

    @property
    def unanswered(self) -> int:
        return len(self._sent)

    def send(self, command: str, records: Sequence[tuple[str, int]], *, with_filler: bool) -> None:
        """Sends a new value to each of these partitions."""
        words: list[object] = []
        for topic, index in records:
            value = next(_numbers)
            self._sent[value] = f"{topic}/{index}"
            self._note("send", self._sent[value], value)
            words += [topic, index, value, value]
            if with_filler:
                self._process.tell("send", self.name, topic, index, FILLER, FILLER)
        self._process.tell(command, self.name, *words)

    def close(self) -> None:
        self._process.tell("close", self.name)
        if not self._closed.wait(_CLOSE_SECONDS):
            raise TrialError(f"{self.name} did not close within {_CLOSE_SECONDS:g} s")

    def hear(self, kind: str, words: list[str]) -> None:
        match kind, words:
            case "poll", [topic, index, offset, value] if int(value) != FILLER:
                partition = f"{topic}/{index}"
                if int(offset) <= self.positions.get(partition, -1):
                    self._note("assign", [partition])  # a rebalance; the verdict counts the repeated records
                self.positions[partition] = int(offset)
                self._note("poll", [[partition, int(offset), int(value)]])
            case "ack", [value, offset] if int(value) != FILLER:
                self._note(kind, self._sent.pop(int(value)), int(value), int(offset))
            case "unknown" | "fail", [value, *reason] if int(value) != FILLER:
                self._note(kind, self._sent.pop(int(value)), int(value), " ".join(reason))
            case "fatal", _:
                self._note(kind, " ".join(words))
            case "closed", _:
                self._closed.set()

    def _note(self, kind: str, *what: object) -> None:
        self.journal.append([kind, time.monotonic(), *what])
