"""Follows an Apache Kafka, moves its topics and clients to Sprawl, back, and to Sprawl again, while nodes are killed.

Needs Java, Maven, Go and npm. Ends with 1, and keeps the directory with all logs, if it finds a problem.
"""

from __future__ import annotations

import argparse
import json
import random
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from confluent_kafka.admin import AdminClient, NewTopic

from tools.bench.kafka_dist import obtain
from tools.harness.server import call
from tools.link_trial.clients import LIBRARIES, ClientProcess, TrialError
from tools.link_trial.course import LINK, PARTITIONS, TrialStage, TrialTeam, until
from tools.link_trial.sides import NODES, NodeKiller, bootstrap_of, kafka_nodes, say, sprawl_nodes, start_all
from tools.link_trial.verdict import Logs, read_logs, repeated_reads, team_problems, wait_problems

_TEAMS_AT_ONCE: Final = 3
_PHASES: Final[dict[str, Callable[[TrialTeam], None]]] = {
    "moving": lambda team: team.move(last=False),
    "returning": TrialTeam.go_back,
    "moving again": lambda team: team.move(last=True),
}


def trial(given: argparse.Namespace, directory: Path, stack: ExitStack) -> Iterator[str]:
    """Yields the problems."""
    dist, rng, over, calm = obtain(), random.Random(given.seed), threading.Event(), threading.Event()
    kafka = kafka_nodes(dist, directory)
    sprawl = sprawl_nodes(directory, bootstrap_of(kafka))
    processes = {library: ClientProcess(library, dist, directory) for library in LIBRARIES}
    for each in (*kafka, *sprawl, *processes.values()):
        stack.callback(each.kill)
    threads = stack.enter_context(ThreadPoolExecutor(given.teams + 1))
    stack.callback(over.set)
    stack.callback(calm.set)
    stage = TrialStage(bootstrap_of(kafka), bootstrap_of(sprawl), [each.http_port for each in sprawl], processes, rng)
    teams = [TrialTeam(number, given.topics // given.teams, stage) for number in range(given.teams)]
    topics = {name: settings for team in teams for name, settings in team.topics.items()}
    stack.callback(_keep_journals, teams, directory)

    start_all(kafka)
    _create(stage.kafka, topics)
    for team in teams:
        team.begin()
    writers = [threads.submit(team.write, given.rate / given.teams, over) for team in teams]
    say(f"following {len(topics)} topics")
    start_all(sprawl)
    until(lambda: _caught_up(stage, "topics") >= set(topics), lambda: "Sprawl does not follow all topics")
    call(stage.http_ports[0], "PATCH", LINK, {"settings": {"writes": "forward"}})

    killer = NodeKiller([kafka, sprawl], given.kill_every, rng)
    killing = threads.submit(killer.run, calm) if given.kill_every else None
    for phase, step in _PHASES.items():
        say(phase)
        with ThreadPoolExecutor(_TEAMS_AT_ONCE) as some:
            list(some.map(step, teams))
    calm.set()
    if killing is not None:
        killing.result()
    time.sleep(5)  # the team that moved last writes some records
    over.set()
    for team, writer in zip(teams, writers, strict=True):
        writer.result()
        team.stop_producers()

    say("reading both clusters")
    returnable = {topic for team in teams if not team.transactional for topic in team.topics}
    with suppress(TrialError):  # the comparison names the partitions
        until(lambda: _caught_up(stage, "written_back") >= returnable, str)
    at_kafka, at_sprawl = read_logs(stage.kafka, topics), read_logs(stage.sprawl, topics)
    with suppress(TrialError):  # the judge names the records
        until(lambda: all(_has_read(team, at_sprawl) for team in teams), str)
    for team in teams:
        yield from team_problems(team, at_kafka, at_sprawl)
    yield from wait_problems(teams, stage.changes, killer.outages)
    print(f"{sum(map(len, at_sprawl.values()))} records, {len(killer.outages)} nodes killed")
    print(f"records that groups read again: {repeated_reads(teams)}")
    for node in sprawl:
        if "Traceback" in node.log_path.read_text():
            yield f"{node.log_path} has a traceback"


def _create(bootstrap: str, topics: Mapping[str, dict[str, str]]) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    until(lambda: len(admin.list_topics(timeout=60).brokers) == NODES, lambda: "Kafka's brokers do not register")
    for made in admin.create_topics([NewTopic(name, PARTITIONS, config=topics[name]) for name in topics]).values():
        made.result()


def _caught_up(stage: TrialStage, direction: str) -> set[str]:
    """Returns the topics that are hardly behind."""
    with suppress(OSError):
        most = 20 if direction == "topics" else 0
        rows = call(stage.http_ports[0], "GET", LINK)[direction]
        return {each["topic"] for each in rows if each["lag"] is not None and each["lag"] <= most}
    return set()


def _has_read(team: TrialTeam, logs: Logs) -> bool:
    """Returns True if each group has read the last record of each partition."""
    ends = {partition: log[-1][0] for partition, log in logs.items() if log and partition.split("/")[0] in team.topics}
    for consumer in team.consumers.values():
        members = [each for each in team.clients if each.journal[0][2] == consumer.journal[0][2]]
        if any(all(each.positions.get(partition, -1) < end for each in members) for partition, end in ends.items()):
            return False
    return True


def _keep_journals(teams: Sequence[TrialTeam], directory: Path) -> None:
    (directory / "journals").mkdir()
    for client in (each for team in teams for each in team.clients):
        lines = (f"{json.dumps(entry)}\n" for entry in client.journal)
        (directory / "journals" / f"{client.name}.jsonl").write_text("".join(lines))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--topics", type=int, default=200)
    parser.add_argument("--teams", type=int, default=10, help="each has two producers and three groups")
    parser.add_argument("--rate", type=float, default=30, help="records per second, of all teams")
    parser.add_argument("--kill-every", type=float, default=30, metavar="SECONDS", help="0: no node is killed")
    parser.add_argument("--seed", type=int)
    given, directory = parser.parse_args(), Path(tempfile.mkdtemp(prefix="link-trial-"))
    say(f"logs are in {directory}")
    with ExitStack() as stack:
        problems = list(trial(given, directory, stack))
    print(*problems or ["no problem"], sep="\n")
    if problems:
        sys.exit(1)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
