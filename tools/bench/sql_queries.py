"""Time of SQL queries, and what they cost other clients: `python -m tools.bench.sql_queries`.

Asks a plain topic with 100,000 records and a table with 1,000,000, each as the first query of a node and then again. On
a busy machine, compare the CPU time.

Then a producer sends 200 records a second before, during and after the first query of a node that has just started. A
query is too short for a 99th percentile, so each figure joins the requests of all rounds.
"""

from __future__ import annotations

import json
import random
import subprocess
import sys
import time
from concurrent.futures import Future, ProcessPoolExecutor
from dataclasses import dataclass
from multiprocessing import get_context
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated, Any, Final
from urllib.request import Request, urlopen

import psutil
import typer
from confluent_kafka import Producer

from tools.bench.tier import percentile
from tools.harness.sprawl_server import SprawlServer

_ADMIN: Final = str(Path(sys.executable).with_name("sprawl-admin"))
_QUERY: Final = "SELECT customer.city, count(*), sum(amount) FROM {} GROUP BY 1"
_PAUSE: Final = 0.005
_SETTLING: Final = 1.5
"""Seconds after a start that do not count."""
_ALONE: Final = 0.5
_DRAWS: Final = 400


@dataclass(frozen=True, slots=True)
class QueryRound:
    """Milliseconds until the acknowledgement of each record."""

    alone: list[float]
    beside: list[float]
    stolen: float
    """Share of the CPU time that the host of a virtual machine took away."""


def produce(bootstrap: str, topic: str, records: int) -> None:
    producer, rng = (
        Producer({"bootstrap.servers": bootstrap, "linger.ms": 50, "compression.type": "lz4"}),
        random.Random(1),
    )
    for at in range(records):
        customer = {"name": f"c{rng.randrange(1000)}", "city": rng.choice(["Bern", "Rom", "Oslo"])}
        value = json.dumps({"id": at, "customer": customer, "amount": rng.randrange(10_000) / 100})
        while True:
            try:
                producer.produce(topic, value, key=str(at % 1000))
                break
            except BufferError:
                producer.poll(0.1)
    producer.flush()


def ask(http: str, topic: str) -> Any:
    body = json.dumps({"query": _QUERY.format(topic)}).encode()
    with urlopen(Request(f"http://{http}/v1/sql", body, {"Content-Type": "application/json"})) as answer:
        return json.load(answer)


def timed(server: SprawlServer, http: str, topic: str) -> str:
    """Returns the time of a query, and the CPU time of the node and of the process that answers."""
    node = psutil.Process(server.pid)
    before, began = node.cpu_times(), time.perf_counter()
    known = {each.pid: sum(each.cpu_times()[:2]) for each in node.children()}
    notes = ask(http, topic)["notes"]
    took, after = time.perf_counter() - began, node.cpu_times()
    process = sum(sum(each.cpu_times()[:2]) - known.get(each.pid, 0) for each in node.children())
    cpu = sum(after[:2]) - sum(before[:2])
    return f"{took:6.2f} s, CPU of the node {cpu:.2f} s, of the query's process {process:.2f} s: {notes[0]}"


def restart(server: SprawlServer) -> None:
    server.stop()
    server.start()


def ask_later(http: str, topic: str) -> tuple[float, float]:
    """Returns the times at which the query began and ended. Processes share this clock."""
    time.sleep(_SETTLING + _ALONE)
    began = time.monotonic()
    ask(http, topic)
    ended = time.monotonic()
    time.sleep(_ALONE)
    return began, ended


def send_until(producer: Producer, work: Future[Any]) -> list[tuple[float, float]]:
    """Returns the times at which each record was sent and acknowledged."""
    found: list[tuple[float, float]] = []
    following = time.monotonic()
    while not work.done():
        sent = time.monotonic()
        producer.produce("others", b"x" * 100, on_delivery=lambda *_, at=sent: found.append((at, time.monotonic())))
        following += _PAUSE
        while (left := following - time.monotonic()) > 0:
            producer.poll(left)
        producer.poll(0)
    producer.flush()
    return found


def first_query(server: SprawlServer, topic: str, asker: ProcessPoolExecutor, linger_ms: int) -> QueryRound:
    """Another process asks, so that it takes no turns of the producer's interpreter."""
    restart(server)
    producer = Producer({"bootstrap.servers": server.bootstrap, "linger.ms": linger_ms})
    before, query = psutil.cpu_times(), asker.submit(ask_later, f"127.0.0.1:{server.http_port}", topic)
    records, after = send_until(producer, query), psutil.cpu_times()
    began, ended = query.result()
    found = QueryRound([], [], (getattr(after, "steal", 0) - getattr(before, "steal", 0)) / (sum(after) - sum(before)))
    for sent, acknowledged in records:
        if sent > began - _ALONE:
            is_beside = began < sent + linger_ms / 1000 < ended
            (found.beside if is_beside else found.alone).append(1000 * (acknowledged - sent))
    return found


def joined(rounds: list[QueryRound], share: float) -> tuple[float, float]:
    """Returns a percentile of all requests without a query, and of those beside one."""
    alone = [each for one in rounds for each in one.alone]
    beside = [each for one in rounds for each in one.beside]
    return percentile(alone, share), percentile(beside, share)


def compared(rounds: list[QueryRound]) -> str:
    """The range of the rise holds for 90% of the runs that are drawn at random from these rounds (a bootstrap)."""
    rng = random.Random(1)
    drawn = (joined(rng.choices(rounds, k=len(rounds)), 0.99) for _ in range(_DRAWS))
    rises = [beside / alone - 1 for alone, beside in drawn]
    median, (alone, beside) = joined(rounds, 0.5), joined(rounds, 0.99)
    return (
        f"{sum(len(each.beside) for each in rounds):,} requests, "
        f"{sum(each.stolen for each in rounds) / len(rounds):.1%} stolen; "
        f"median {median[0]:.2f} to {median[1]:.2f} ms; 99th percentile {alone:.2f} to {beside:.2f} ms: "
        f"{beside / alone - 1:+.0%} ({percentile(rises, 0.05):+.0%} to {percentile(rises, 0.95):+.0%})"
    )


def compare_producer(server: SprawlServer, rounds: int, linger_ms: int) -> None:
    found: dict[str, list[QueryRound]] = {"plain": [], "lake": []}
    with ProcessPoolExecutor(1, get_context("spawn")) as asker:
        for topic in ("plain", "lake", "lake") * rounds:  # a query of the table is short
            found[topic].append(first_query(server, topic, asker, linger_ms))
    for topic, each in found.items():
        calmer = sorted(each, key=lambda one: one.stolen)[: (len(each) + 1) // 2]
        print(f"{topic}, all rounds:  {compared(each)}")
        print(f"{topic}, calmer half: {compared(calmer)}")


def main(
    rounds: Annotated[int, typer.Option(help="Rounds of the producer, 12 s each")] = 40,
    linger_ms: Annotated[int, typer.Option(help="The producer's linger.ms; 5 is the default of clients")] = 0,
) -> None:
    with TemporaryDirectory() as directory, SprawlServer(Path(directory)) as server:
        http = f"127.0.0.1:{server.http_port}"
        create = [_ADMIN, "topic", "create", "--bootstrap", server.bootstrap, "--partitions", "4"]
        subprocess.run([*create, "plain"], check=True, capture_output=True)
        subprocess.run([*create, "others"], check=True, capture_output=True)
        table = ["--set", "sprawl.table.mode=auto", "--set", "sprawl.table.target.lag.ms=2000"]
        subprocess.run([*create, "lake", *table], check=True, capture_output=True)
        produce(server.bootstrap, "plain", 100_000)
        print("plain topic, first:", timed(server, http, "plain"), flush=True)
        print("plain topic, again:", timed(server, http, "plain"), flush=True)
        produce(server.bootstrap, "lake", 1_000_000)
        while ask(http, "lake")["topics"][0]["table_rows"] < 1_000_000:
            time.sleep(1)
        restart(server)
        time.sleep(_SETTLING)
        print("table, first:      ", timed(server, http, "lake"), flush=True)
        print("table, again:      ", timed(server, http, "lake"), flush=True)
        compare_producer(server, rounds, linger_ms)


if __name__ == "__main__":
    typer.run(main)
