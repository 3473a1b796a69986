"""Kills a node under keyed traffic again and again, then reads the whole topic: `python -m tools.keyed.kills`.

Exit code 1: an acknowledged or consumed record is lost, duplicated, reordered or changed, or a send failed. A kill
leaves the page cache intact; `tools.simulate` tries power failures. The topic grows by 10 MB/s.
"""

from __future__ import annotations

import argparse
import random
import shutil
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path
from typing import Final

from confluent_kafka.cimpl import NewTopic

from tools.bench.contenders import Contender
from tools.bench.kafka_dist import obtain
from tools.harness.sprawl_server import SprawlServer
from tools.keyed.load import KeyedClients, KeyedLoad

_TOPIC: Final = "orders"
_CLIENT_SETTINGS: Final = {
    "reconnect.backoff.max.ms": "100",
    "retry.backoff.max.ms": "100",
    "delivery.timeout.ms": "600000",
}
"""With the defaults, clients would wait for up to a second after each start. And the node is down most of the time, so
the backlog of the busiest partition can be older than two minutes. A partition that takes nothing still fails."""
_KILLED_WHILE_STARTING: Final = 0.2
"""Part of the starts that are killed, too, so that some kills hit the recovery."""
_SECONDS_A_KILL: Final = 15
"""The ledger has room for the records of so long."""


def kill_repeatedly(server: SprawlServer, clients: KeyedClients, options: argparse.Namespace) -> None:
    rng = random.Random(options.seed)
    start_seconds = 1.0
    for kill in range(1, options.kills + 1):
        clients.order({"step": "flow"})
        clients.answer("flows")
        time.sleep(rng.uniform(0, 2 * options.pause))
        server.kill()
        if rng.random() < _KILLED_WHILE_STARTING:
            server.start(wait=False)
            time.sleep(rng.uniform(0.5, 1.0) * start_seconds)  # the first half of a start is imports
            server.kill()
        began = time.monotonic()
        server.start()
        start_seconds = time.monotonic() - began
        print(f"kill {kill}: ready after {start_seconds:.1f} s", file=sys.stderr, flush=True)


def run(options: argparse.Namespace, directory: Path) -> bool:
    """Returns True if all records are as they were acknowledged."""
    load = KeyedLoad(options.rate)
    server = SprawlServer(directory, settings=dict(setting.split("=", 1) for setting in options.set))
    began = time.monotonic()
    with server, closing(KeyedClients.java(obtain(), "KeyedLedger")) as clients:
        admin = Contender("Sprawl", server).admin()
        admin.create_topics([NewTopic(_TOPIC, load.partitions, 1)])[_TOPIC].result()
        del admin  # it would log each lost connection
        words = load.words(_TOPIC, {"bootstrap.servers": server.bootstrap, **_CLIENT_SETTINGS})
        clients.order({**words, "most": load.rate * _SECONDS_A_KILL * (options.kills + 4)})
        kill_repeatedly(server, clients, options)
        seconds = time.monotonic() - began
        clients.order({"step": "check"})
        acknowledged, lost, duplicated, reordered, changed, failed = map(int, clients.answer("result"))
    tracebacks = server.log_path.read_text(errors="replace").count("Traceback")
    print(
        f"{options.kills} kills in {seconds:.0f} s. {acknowledged:,} records were acknowledged: {lost} lost, "
        f"{duplicated} duplicated, {reordered} reordered, {changed} changed or moved. {failed} sends failed. "
        f"The log has {tracebacks} tracebacks."
    )
    return not (lost or duplicated or reordered or changed or failed or tracebacks)


def main() -> None:
    parser = argparse.ArgumentParser(prog="kills", description=__doc__)
    parser.add_argument("--kills", type=int, default=200)
    parser.add_argument("--rate", type=int, default=KeyedLoad().rate, help="records a second")
    parser.add_argument(
        "--pause", type=float, default=0.5, help="mean seconds from the first acknowledgement to a kill"
    )
    parser.add_argument("--seed", type=int, default=1, help="chooses the moments of the kills")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for Sprawl")
    parser.add_argument("--directory", type=Path, help="where the node keeps its data (default: the system's)")
    options = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="kills-", dir=options.directory))
    print(f"data and log are in {directory}, and stay there after a failure", file=sys.stderr)
    if not run(options, directory):
        sys.exit(1)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
