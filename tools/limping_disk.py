"""Lets disks of three real nodes limp under a default producer: `python -m tools.limping_disk`. Needs Linux and cc.

The syncs of one node take 400 ms, or hang: on a leader, and on the controller. Then those of all nodes take 400 ms.
Each case has a new cluster.

Exit code 0: within 20 s the producer was back at twice its former latency or less, and the alert began once and
stayed. With all disks slow, nothing moved. No record failed.
"""

from __future__ import annotations

import json
import math
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Annotated, Final

import typer
from confluent_kafka import Producer

from tools.machine_loss import admin
from tools.three_nodes import ThreeNodes

_PARTITIONS: Final = 6
_LIMIT: Final = 20.0
_TROUBLE_SECONDS: Final = 45
_ROUNDS_PER_SECOND: Final = 4
_QUICK_IN_A_ROW: Final = 4
_SLOW_MS: Final = 400
_HANGING_MS: Final = 900_000


class LimpingCluster:
    def __init__(self, nodes: ThreeNodes, directory: Path) -> None:
        self._nodes = nodes
        self._directory = directory
        admin(nodes.machines, "topic", "create", "orders", "--partitions", str(_PARTITIONS))
        self._producer = Producer({"bootstrap.servers": nodes.bootstrap, "log_level": 0})
        self._latencies(15)
        self._usual = statistics.median(latency for partition in self._latencies(5) for latency in partition)

    def one_disk(self, sync_ms: int, *, of_controller: bool) -> float:
        """Returns the seconds until the producer was back; infinity if the case has failed otherwise."""
        controller, leaders = self._controller(), {leader for leader, _ in self._layout()}
        victim = self._nodes.place_of(controller if of_controller else max(leaders - {controller}))
        self._slow_down(sync_ms, f"{self._directory / ThreeNodes.NAMES[victim]}/")
        with ThreadPoolExecutor() as pool:
            alerts = pool.submit(self._alert_history, victim - 1)
            latencies = self._latencies(_TROUBLE_SECONDS)
        back = max(_back_after(partition, 2 * self._usual) for partition in latencies)
        later = max(statistics.median(partition[int(_LIMIT * _ROUNDS_PER_SECOND) :]) for partition in latencies)
        failed = sum(partition.count(math.inf) for partition in latencies)
        print(
            f"{sync_ms} ms on {'the controller' if of_controller else 'a leader'}: back after {back:.1f} s, "
            f"at {later * 1000:.0f} ms ({self._usual * 1000:.0f} ms before); {failed} failed; alert: {alerts.result()}",
            flush=True,
        )
        alert_stays = set(alerts.result().lstrip(".")) == {"#"}
        return back if later <= 2 * self._usual and alert_stays and not failed else math.inf

    def all_disks(self) -> bool:
        """Returns True if no leader, in-sync set or controller has changed, and no record failed."""
        before = self._controller(), self._layout()
        self._slow_down(_SLOW_MS, f"{self._directory}/")
        for _ in range(_TROUBLE_SECONDS // 3):
            failed = any(math.inf in partition for partition in self._latencies(3))
            if failed or (self._controller(), self._layout()) != before:
                return False
        return True

    def _slow_down(self, sync_ms: int, start_of_path: str) -> None:
        (self._directory / "order").write_text(f"{sync_ms} {start_of_path}")

    def _controller(self) -> int:
        return int(self._nodes.get(0, "/v1/cluster")["controller"])

    def _layout(self) -> list[tuple[int, list[int]]]:
        partitions = self._nodes.client.list_topics("orders", timeout=30).topics["orders"].partitions
        return [(partitions[index].leader, sorted(partitions[index].isrs)) for index in range(_PARTITIONS)]

    def _alert_history(self, place: int) -> str:
        """Returns one character for each second: `#` while the alert fires, and otherwise a dot."""
        history = ""
        for _ in range(_TROUBLE_SECONDS):
            time.sleep(1)
            history += "#" if "SprawlDiskSlow" in json.dumps(self._nodes.get(place, "/v1/alerts?of=cluster")) else "."
        return history

    def _latencies(self, seconds: int) -> list[list[float]]:
        """Returns the seconds for which each record waited, by partition; infinity for one that failed."""
        rounds = seconds * _ROUNDS_PER_SECOND
        latencies = [[math.inf] * rounds for _ in range(_PARTITIONS)]
        began = time.monotonic()

        def note(partition: int, number: int, error: object, message: object) -> None:
            if error is None:
                latencies[partition][number] = message.latency()

        for number in range(rounds):
            for partition in range(_PARTITIONS):
                on_delivery = partial(note, partition, number)
                self._producer.produce("orders", b"x" * 200, partition=partition, on_delivery=on_delivery)
            while (left := began + (number + 1) / _ROUNDS_PER_SECOND - time.monotonic()) > 0:
                self._producer.poll(left)
        self._producer.flush(_LIMIT)
        return latencies


def _back_after(latencies: Sequence[float], limit: float) -> float:
    """Returns the seconds until records were quick again."""
    for number in range(len(latencies) - _QUICK_IN_A_ROW):
        if max(latencies[number : number + _QUICK_IN_A_ROW]) <= limit:
            return number / _ROUNDS_PER_SECOND
    return math.inf


@contextmanager
def _new_cluster(directory: Path, library: Path) -> Iterator[LimpingCluster]:
    directory.mkdir()
    os.environ.update(LD_PRELOAD=str(library), SLOW_DISK=str(directory / "order"))
    with ExitStack() as ending:
        yield LimpingCluster(ThreeNodes(directory, ending), directory)


def main(logs: Annotated[Path | None, typer.Option(help="Keep data and logs in this new directory.")] = None) -> None:
    with ExitStack() as ending:
        directory = (logs or Path(ending.enter_context(tempfile.TemporaryDirectory()))).resolve()
        directory.mkdir(exist_ok=logs is None)
        library = directory / "limping_disk.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_suffix(".c"), "-ldl"], check=True)
        outages = []
        for sync_ms in (_SLOW_MS, _HANGING_MS):
            for role in ("leader", "controller"):
                with _new_cluster(directory / f"{role}-{sync_ms}", library) as cluster:
                    outages.append(cluster.one_disk(sync_ms, of_controller=role == "controller"))
        with _new_cluster(directory / "all", library) as cluster:
            is_still = cluster.all_disks()
    print(
        f"With one slow or hanging disk, latency was normal again after {min(outages):.1f} to {max(outages):.1f} s. "
        f"With all disks slow, {'no leader moved' if is_still else 'a leader or replica moved, or a send failed'}."
    )
    raise typer.Exit(0 if max(outages) <= _LIMIT and is_still else 1)


if __name__ == "__main__":
    typer.run(main)
