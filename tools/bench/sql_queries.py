"""Time of SQL queries, and what they cost other clients: `python -m tools.bench.sql_queries`.

Asks a plain topic with 100,000 records and a table with 1,000,000, each first with a new process and then again. On a
busy machine, compare the CPU time. Then a producer sends 200 records a second, in turn with and without queries.
"""

from __future__ import annotations

import json
import os
import random
import subprocess
import sys
import time
from collections import defaultdict
from concurrent.futures import Future, ProcessPoolExecutor
from itertools import product
from multiprocessing import get_context
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Annotated, Any, Final
from urllib.request import Request, urlopen

import psutil
import typer
from confluent_kafka import Producer

from sprawl.runtime.real.cpus import CPUS
from sprawl.runtime.real.worker import LOW
from tools.bench.sprawl_server import SprawlServer

_ADMIN: Final = str(Path(sys.executable).with_name("sprawl-admin"))
_QUERY: Final = "SELECT customer.city, count(*), sum(amount) FROM {} GROUP BY 1"
_PAUSE: Final = 0.005
_SECONDS: Final = 0.5
_TURNS: Final = 8
"""Short turns of each kind in a round, because the speed of a shared machine changes within seconds."""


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


def end_query_process(server: SprawlServer) -> None:
    for each in psutil.Process(server.pid).children():
        if "sprawl.sql.query_process:QueryProcess" in each.cmdline():
            each.kill()
            while each.status() != psutil.STATUS_ZOMBIE or each.num_threads() > 1:
                time.sleep(0.01)


def keep_asking(http: str, topic: str, seconds: float) -> None:
    end = time.monotonic() + seconds
    ask(http, topic)
    while time.monotonic() < end:
        ask(http, topic)


def compute(seconds: float) -> None:
    """Takes a CPU as a query does, without the node: shows what a busy CPU costs on this machine."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        sum(range(1000))


def latencies(producer: Producer, work: Future[None]) -> list[float]:
    """Sends records until the work is done."""
    found: list[float] = []
    following = time.monotonic()
    while not work.done():
        began = time.monotonic()
        producer.produce("others", b"x" * 100, on_delivery=lambda *_, at=began: found.append(time.monotonic() - at))
        following += _PAUSE
        while (left := following - time.monotonic()) > 0:
            producer.poll(left)
        producer.poll(0)
    producer.flush()
    work.result()
    return found


def compare_producer(server: SprawlServer, http: str, rounds: int) -> None:
    """Another process asks, so that it takes no turns of the producer's interpreter."""
    producer = Producer({"bootstrap.servers": server.bootstrap, "linger.ms": 0})
    found: defaultdict[str, list[list[float]]] = defaultdict(lambda: [[] for _ in range(rounds)])
    with ProcessPoolExecutor(1, get_context("spawn")) as asker, ProcessPoolExecutor(1, get_context("spawn")) as busy:
        CPUS.place_worker(busy.submit(os.getpid).result(), LOW)
        latencies(producer, asker.submit(keep_asking, http, "plain", 3.0))
        for at, _, topic in product(range(rounds), range(_TURNS), ("plain", "lake")):
            end_query_process(server)
            found["alone"][at] += latencies(producer, asker.submit(time.sleep, _SECONDS))
            found["beside a process that only computes"][at] += latencies(producer, busy.submit(compute, _SECONDS))
            for name, seconds in (("a first query", 0.0), ("queries without a pause", _SECONDS)):
                work = asker.submit(keep_asking, http, topic, seconds)
                found[f"beside {name} of {topic}"][at] += latencies(producer, work)
    for name, each in found.items():
        p50, p99 = (median(percentile(one, part) for one in each) for part in (0.5, 0.99))
        print(f"producer {name}: median {p50:.2f} ms, 99th percentile {p99:.2f} ms")


def percentile(found: list[float], part: float) -> float:
    return sorted(found)[int(len(found) * part)] * 1000


def main(rounds: Annotated[int, typer.Option(help="Rounds of the producer")] = 7) -> None:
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
        end_query_process(server)
        print("table, first:      ", timed(server, http, "lake"), flush=True)
        print("table, again:      ", timed(server, http, "lake"), flush=True)
        compare_producer(server, http, rounds)


if __name__ == "__main__":
    typer.run(main)
