"""Time of SQL queries, and what they cost other clients: `python -m tools.bench.sql_queries`.

Asks a plain topic with 100,000 records and a table with 1,000,000, each first with a new process and then again. On a
busy machine, compare the CPU time. Then a producer sends 200 records a second, in turn with and without queries.
"""

from __future__ import annotations

import json
import random
import subprocess
import sys
import time
from collections import Counter
from multiprocessing import Pipe, get_context
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Annotated, Any, Final
from urllib.request import Request, urlopen

import psutil
import typer
from confluent_kafka import Producer

from tools.bench.sprawl_server import SprawlServer

_ADMIN: Final = str(Path(sys.executable).with_name("sprawl-admin"))
_QUERY: Final = "SELECT customer.city, count(*), sum(amount) FROM {} GROUP BY 1"
_PAUSE: Final = 0.005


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


def latencies(producer: Producer, seconds: float) -> list[float]:
    found: list[float] = []
    following = time.monotonic()
    end = following + seconds
    while (began := time.monotonic()) < end:
        producer.produce("others", b"x" * 100, on_delivery=lambda *_, at=began: found.append(time.monotonic() - at))
        following += _PAUSE
        while (left := following - time.monotonic()) > 0:
            producer.poll(left)
        producer.poll(0)
    producer.flush()
    return found


def keep_asking(http: str, orders: Connection) -> None:
    """Runs in a process of its own, so that it takes no turns of the producer's interpreter. Asks about a topic from
    one order until the next, and confirms both."""
    while topic := orders.recv():
        orders.send(0)
        count = 0
        while not orders.poll():
            ask(http, topic)
            count += 1
        orders.recv()
        orders.send(count)


def compare_producer(bootstrap: str, http: str, rounds: int, seconds: float) -> None:
    orders, theirs = Pipe()
    asker = get_context("spawn").Process(target=keep_asking, args=(http, theirs), daemon=True)
    asker.start()
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 0})
    latencies(producer, 3.0)
    found: dict[str, list[list[float]]] = {"": [], "plain": [], "lake": []}
    queries: Counter[str] = Counter()
    for _ in range(rounds):
        found[""].append(latencies(producer, seconds))
        for topic in ("plain", "lake"):
            orders.send(topic)
            orders.recv()
            found[topic].append(latencies(producer, seconds))
            orders.send(None)
            queries[topic] += orders.recv()
    orders.send(None)
    asker.join()
    for topic, each in found.items():
        beside = f"beside {queries[topic]} queries of {topic}" if topic else "alone"
        p50, p99 = (median(percentile(one, part) for one in each) for part in (0.5, 0.99))
        print(f"producer {beside}: median {p50:.2f} ms, 99th percentile {p99:.2f} ms")


def percentile(found: list[float], part: float) -> float:
    return sorted(found)[int(len(found) * part)] * 1000


def main(
    rounds: Annotated[int, typer.Option(help="Rounds of the producer")] = 12,
    seconds: Annotated[float, typer.Option(help="Length of each third of a round")] = 3.0,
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
        for each in psutil.Process(server.pid).children():
            if "sprawl.sql.query_process:QueryProcess" in each.cmdline():
                each.kill()
                while each.status() != psutil.STATUS_ZOMBIE or each.num_threads() > 1:
                    time.sleep(0.01)
        print("table, first:      ", timed(server, http, "lake"), flush=True)
        print("table, again:      ", timed(server, http, "lake"), flush=True)
        compare_producer(server.bootstrap, http, rounds, seconds)


if __name__ == "__main__":
    typer.run(main)
