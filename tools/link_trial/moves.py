"""Moves applications from Apache Kafka to Sprawl and back, as the guide says: `python -m tools.link_trial.moves`.

Kafka Streams with `exactly_once_v2` and both group protocols, a reader with `assign()`, a share group and a Connect
worker run at Kafka, at Sprawl, and at Kafka again (`applications.py`). Ends with 1 if a result is wrong, or if a
command does not tell an operator what will happen. Needs Java.
"""

from __future__ import annotations

import argparse
import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from confluent_kafka.admin import AdminClient, NewTopic

from sprawl.admin.operations.errors import UNHEALTHY
from tools.bench.kafka_dist import KafkaServer, obtain
from tools.harness.server import Server
from tools.harness.sprawl_server import SprawlServer
from tools.link_trial.applications import (
    PARTITIONS,
    AssigningReader,
    ConnectWorker,
    JavaPrograms,
    ShareWorker,
    StreamsCounter,
    TrialApplication,
)
from tools.link_trial.clients import TrialError
from tools.link_trial.course import until
from tools.link_trial.sides import say

_WAIT_SECONDS: Final = 10
"""The guide's pause between the last commit on one side and the start on the other."""


class MovesTrial:
    def __init__(self, kafka: KafkaServer, sprawl: SprawlServer, java: JavaPrograms) -> None:
        self._kafka = kafka
        self._sprawl = sprawl
        self._transactional = [StreamsCounter(java, protocol) for protocol in ("classic", "streams")]
        self._others: list[TrialApplication] = [AssigningReader(), ShareWorker(java), ConnectWorker(java)]
        self._all = [*self._transactional, *self._others]

    def run(self) -> Iterator[str]:
        """Yields the problems. Raises `TrialError`."""
        admin = AdminClient({"bootstrap.servers": self._kafka.bootstrap})
        topics = [NewTopic(topic, PARTITIONS) for application in self._all for topic in application.topics]
        for created in admin.create_topics(topics).values():
            created.result()
        yield from self._work("at Kafka", self._kafka, self._all)
        self._link("alter", "--set", "writes=forward")
        self._until_verified()
        yield from self._work("at Sprawl, before the promotion", self._sprawl, self._others)
        self._link("pause")
        self._link("resume")
        self._until_verified()
        notes = {
            row["topic"]: row["note"] for row in json.loads(self._link("promote", "--all", "--quiet", "5", "--yes"))
        }
        yield from (
            f"the promotion does not warn that {application.name} has no way back"
            for application in self._transactional
            if "no way back" not in notes[application.topics[1]]
        )
        yield from self._work("at Sprawl, after the promotion", self._sprawl, self._all)
        yield from self._return()
        yield from self._work("at Kafka again", self._kafka, self._all)

    def _work(self, place: str, side: Server, applications: Sequence[TrialApplication]) -> Iterator[str]:
        say(place)
        with ThreadPoolExecutor(len(applications)) as threads:
            runs = [threads.submit(application.work, side.bootstrap) for application in applications]
        for run in runs:
            try:
                run.result()
            except TrialError as problem:
                say(str(problem))
                yield f"{place}: {problem}"

    def _return(self) -> Iterator[str]:
        """Returns the topics that have a way back. The plan must name the others."""
        time.sleep(_WAIT_SECONDS)
        plan = {row["topic"]: row["problem"] for row in json.loads(self._link("return", "--all"))}
        subjects = {finding["subject"] for finding in self._findings()}
        for application in self._transactional:
            if not plan[application.topics[1]] or f"group {application.name}" not in subjects:
                yield f"no command tells that the results of {application.name} do not go back"
        returning = [topic for topic, problem in plan.items() if not problem]
        say(f"no way back for {', '.join(sorted(plan.keys() - set(returning)))}")
        for application in self._others:
            yield from (f"{topic} cannot return: {plan[topic]}" for topic in application.topics if plan[topic])
        self._link("return", "--topics", ",".join(returning), "--yes")

    def _until_verified(self) -> None:
        def mattering() -> list[dict[str, Any]]:
            return [finding for finding in self._findings() if finding["matters"]]

        time.sleep(_WAIT_SECONDS)
        until(lambda: not mattering(), lambda: f"`link verify` finds {mattering()}", 30)

    def _findings(self) -> list[dict[str, Any]]:
        findings: list[dict[str, Any]] = json.loads(self._link("verify"))["findings"]
        return findings

    def _link(self, action: str, *arguments: str) -> str:
        """Returns the output of a command about the link. Raises `TrialError`."""
        command = [str(Path(sys.executable).with_name("sprawl-admin")), "link", action, "source", *arguments]
        done = subprocess.run([*command, "-b", self._sprawl.bootstrap], capture_output=True, text=True, check=False)
        if done.returncode not in (0, UNHEALTHY):
            raise TrialError(f"link {action} ends with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    directory = Path(tempfile.mkdtemp(prefix="link-moves-"))
    say(f"logs are in {directory}")
    dist = obtain()
    java = JavaPrograms(dist, directory)
    with (
        KafkaServer(dist, directory / "kafka", heap="512M", short_lived=True) as kafka,
        SprawlServer(directory / "sprawl", settings={"sprawl.follow": kafka.bootstrap}) as sprawl,
    ):
        problems = list(MovesTrial(kafka, sprawl, java).run())
    print(*problems or ["no problem"], sep="\n")
    if problems:
        sys.exit(1)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
