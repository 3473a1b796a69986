"""The course of the trial. A team has some topics, two producers and three groups, and changes sides by itself.

A move: the producers start again at Sprawl, one by one. The topics are promoted one by one while these producers write.
One group moves before that, and one after it. The third reads at Kafka until the last move. A return is the reverse.

Transactional producers cannot write through a link, and their topics have no way back. So their team moves only once.
"""

from __future__ import annotations

import random
import re
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from tools.harness.server import call
from tools.link_trial.clients import LIBRARIES, ClientProcess, TrialClient, TrialError
from tools.link_trial.sides import say

PARTITIONS: Final = 2
LINK: Final = "/v1/links/source"
GROUPS: Final = ("early", "late", "last")
_PRODUCERS: Final = (
    ("java", "idempotent"),
    ("librdkafka", "idempotent"),
    ("franz", "idempotent"),
    ("kafkajs", "plain"),
    ("librdkafka", "plain"),
)
_COMPACTED: Final = {"cleanup.policy": "compact", "segment.ms": "15000", "min.cleanable.dirty.ratio": "0.01"}
_MOST_UNANSWERED: Final = 10
_QUIET_SECONDS: Final = 2
_PATIENCE: Final = 180.0


@dataclass
class TrialStage:
    """The clusters and client processes that all teams share."""

    kafka: str
    sprawl: str
    http_ports: Sequence[int]
    processes: Mapping[str, ClientProcess]
    rng: random.Random
    changes: list[tuple[str, float, float]] = field(default_factory=list)
    """Attempts to change a home: the topic, the beginning and the end."""
    refusals: set[str] = field(default_factory=set)

    def refused(self, reason: str) -> None:
        """Prints the first refusal of each kind."""
        kind = re.sub(r"\d+", "", reason)
        if kind not in self.refusals:
            self.refusals.add(kind)
            say(reason)


def until(done: Callable[[], object], what: Callable[[], str], seconds: float = _PATIENCE) -> None:
    end = time.monotonic() + seconds
    while not done():
        if time.monotonic() > end:
            raise TrialError(f"not within {seconds:g} s: {what()}")
        time.sleep(0.5)


class TrialTeam:
    def __init__(self, number: int, topics: int, stage: TrialStage) -> None:
        self.name, self._number, self._stage = f"team{number}", number, stage
        self.transactional = number % 5 == 1
        self.topics = {f"{self.name}-{each}": _COMPACTED if each % 4 == 1 else {} for each in range(topics)}
        """The settings of each topic."""
        self.clients: list[TrialClient] = []
        self.consumers: dict[str, TrialClient] = {}
        self._producers: dict[int, TrialClient] = {}
        self._lock = threading.Lock()
        self._changing = ""

    def begin(self) -> None:
        self._start_producers(self._stage.kafka)
        for group in GROUPS:
            self._move_group(group, self._stage.kafka)

    def move(self, *, last: bool) -> None:
        if self.transactional and not last:
            return
        self._move_group("early", self._stage.sprawl)
        if self.transactional:
            self.stop_producers()
        else:
            self._start_producers(self._stage.sprawl)
        for topic in self.topics:
            self._change_home(topic, "promote", quiet=_QUIET_SECONDS)
        if self.transactional:
            self._start_producers(self._stage.sprawl)
        for group in GROUPS[1:] if last else GROUPS[1:2]:
            self._move_group(group, self._stage.sprawl)

    def go_back(self) -> None:
        if self.transactional:
            return
        self._move_group("early", self._stage.kafka)
        for topic in self.topics:
            self._change_home(topic, "return")
        self._start_producers(self._stage.kafka)
        self._move_group("late", self._stage.kafka)

    def write(self, rate: float, over: threading.Event) -> None:
        """Sends `rate` records per second, and as many to a topic whose home changes, until the trial is over."""
        rng = self._stage.rng
        while not over.wait(1 / (2 * rate)):
            topic = rng.choice(list(self.topics)) if rng.random() < 0.5 else self._changing
            with self._lock:
                producer = self._producers.get(rng.randrange(2))
                if not topic or producer is None or producer.unanswered > _MOST_UNANSWERED:
                    continue
                if not self.transactional:
                    producer.send("send", [(topic, rng.randrange(PARTITIONS))], with_filler=bool(self.topics[topic]))
                elif not producer.unanswered:
                    records = [(rng.choice(list(self.topics)), rng.randrange(PARTITIONS)) for _ in range(3)]
                    producer.send("abort" if rng.random() < 0.2 else "commit", records, with_filler=False)

    def stop_producers(self) -> None:
        for number in list(self._producers):
            self._stop_producer(number)

    def _stop_producer(self, number: int) -> None:
        with self._lock:
            producer = self._producers.pop(number, None)
        if producer is not None:
            producer.close()

    def _start_producers(self, bootstrap: str) -> None:
        for number in range(2):
            self._stop_producer(number)
            usual = _PRODUCERS[(self._number + 2 * number) % len(_PRODUCERS)]
            library, kind = ("java", "transactional") if self.transactional else usual
            about = {"kind": "plain producer" if kind == "plain" else "idempotent producer"}
            role = f"{self.name}-{library}-{kind}-{number}"
            self._producers[number] = self._client(library, role, about, "producer", bootstrap, kind)

    def _move_group(self, group: str, bootstrap: str) -> None:
        if group in self.consumers:
            before = self.consumers[group]
            until(lambda: before.positions, lambda: f"{before.name} reads no record")
            before.close()
        number = self._number * len(GROUPS) + GROUPS.index(group)
        library, protocol = LIBRARIES[number % len(LIBRARIES)], "consumer" if number % 8 < 2 else "classic"
        if self.transactional and library == "kafkajs":
            library = "franz"  # kafkajs returns some records of overlapping aborted transactions, also from Kafka
        name = f"{self.name}-{group}-{library}"
        command = "consumer", bootstrap, name, ",".join(self.topics), protocol
        self.consumers[group] = self._client(library, name, {"kind": "group consumer", "group": name}, *command)

    def _client(self, library: str, role: str, about: dict[str, str], *command: str) -> TrialClient:
        self.clients.append(TrialClient(self._stage.processes[library], role, about, *command))
        return self.clients[-1]

    def _change_home(self, topic: str, order: str, **conditions: object) -> None:
        """Repeats the order as an operator would, because nodes die."""
        stage, problems = self._stage, []

        def attempt() -> bool:
            port, began = stage.rng.choice(stage.http_ports), time.monotonic()
            try:
                rows = call(port, "POST", f"{LINK}/{order}", {"topics": [topic], "plan": False, **conditions})
                problem = rows[0]["problem"] if rows else ""  # without a row, an earlier attempt has succeeded
            except OSError as refusal:
                problem = str(refusal)
            self._changing = ""  # a refused topic must be able to catch up
            stage.changes.append((topic, began, time.monotonic()))
            if not problem:
                return True
            problems.append(problem)
            stage.refused(f"{order} {topic}: {problem}")
            with suppress(OSError):  # the home may have changed although the answer was lost
                return any(each["topic"] == topic for each in call(port, "GET", LINK)["topics"]) == (order == "return")
            return False

        self._changing = topic
        time.sleep(0.2)
        until(attempt, lambda: f"{order} {topic}: {problems[-1]}")
