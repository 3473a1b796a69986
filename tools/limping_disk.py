"""Slows down the disks of three real brokers under load: `python -m tools.limping_disk`. Needs Linux and cc.

The syncs of one broker take 400 ms, or hang: on a leader, and on the controller. Then those of all brokers take 400 ms.
Each case has a new cluster, and an idempotent producer with default timeouts.

Exit code 0: within 20 s the latency was back at twice its former value or less, and the alert fired once and stayed.
With all disks slow, nothing moved. No record failed, or was lost, duplicated or reordered.
"""

from __future__ import annotations

import argparse
import json
import math
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from tools.arguments import program_parser, run_program
from tools.harness.cluster import REPLICATED, RealCluster, RealNode
from tools.harness.load import VerifiedLoad

_PARTITIONS: Final = 6
_LIMIT: Final = 20.0
_WARM_UP_SECONDS: Final = 15
_TROUBLE_SECONDS: Final = 45
_ROUNDS_PER_SECOND: Final = 4
_QUICK_IN_A_ROW: Final = 4
_SLOW_MS: Final = 400
_HANGING_MS: Final = 900_000


class LimpingCluster:
    def __init__(self, cluster: RealCluster, load: VerifiedLoad) -> None:
        self._cluster = cluster
        self._load = load
        self._admin = cluster.admin_client()
        time.sleep(_WARM_UP_SECONDS)
        began = time.monotonic()
        time.sleep(5)
        self._usual = statistics.median(latency for partition in self._latencies(began) for latency in partition)

    def one_disk(self, sync_ms: int, *, of_controller: bool) -> float:
        """Returns the seconds until the latency was normal again, or infinity if the case has failed otherwise."""
        controller = self._controller()
        leaders = {leader for leader, _ in self._layout()}
        victim = controller if of_controller else max(leaders - {controller})
        self._slow_down(sync_ms, self._cluster.node(victim).directory)
        began = time.monotonic()
        alerts = self._alert_history(self._cluster.others(victim)[0])
        latencies = self._latencies(began)

        back = max(_back_after(partition, 2 * self._usual) for partition in latencies)
        later = max(statistics.median(partition[int(_LIMIT * _ROUNDS_PER_SECOND) :]) for partition in latencies)
        print(
            f"{sync_ms} ms on {'the controller' if of_controller else 'a leader'}: back after {back:.1f} s, "
            f"at {later * 1000:.0f} ms ({self._usual * 1000:.0f} ms before); alert: {alerts}",
            flush=True,
        )
        alert_stays = set(alerts.lstrip(".")) == {"#"}
        return back if later <= 2 * self._usual and alert_stays else math.inf

    def all_disks(self) -> bool:
        """Returns True if no leader, ISR or controller changes."""
        before = self._controller(), self._layout()
        self._slow_down(_SLOW_MS, self._cluster.directory)
        for _ in range(_TROUBLE_SECONDS // 3):
            time.sleep(3)
            if (self._controller(), self._layout()) != before:
                return False
        return True

    def _slow_down(self, sync_ms: int, directory: Path) -> None:
        (self._cluster.directory / "order").write_text(f"{sync_ms} {directory}/")

    def _controller(self) -> int:
        return int(self._cluster.nodes[0].get("/v1/cluster")["controller"])

    def _layout(self) -> list[tuple[int, list[int]]]:
        partitions = self._admin.list_topics("orders", timeout=30).topics["orders"].partitions
        return [(partitions[index].leader, sorted(partitions[index].isrs)) for index in range(_PARTITIONS)]

    def _alert_history(self, node: RealNode) -> str:
        """Returns one character for each second: `#` while the alert fires, and otherwise a dot."""
        history = ""
        for _ in range(_TROUBLE_SECONDS):
            time.sleep(1)
            history += "#" if "SprawlDiskSlow" in json.dumps(node.get("/v1/alerts?of=cluster")) else "."
        return history

    def _latencies(self, since: float) -> list[list[float]]:
        """Returns the latency of each record sent since then, by partition. It is infinite without a response."""
        records = [record for record in self._load.history.records if record.sent_at >= since]
        return [[record.latency for record in records if record.partition == index] for index in range(_PARTITIONS)]


def _back_after(latencies: Sequence[float], limit: float) -> float:
    """Returns the seconds until records were quick again."""
    for number in range(len(latencies) - _QUICK_IN_A_ROW):
        if max(latencies[number : number + _QUICK_IN_A_ROW]) <= limit:
            return number / _ROUNDS_PER_SECOND
    return math.inf


@contextmanager
def _new_cluster(directory: Path, library: Path) -> Iterator[LimpingCluster]:
    """Checks all records at the end, while the disks are still slow. Raises `HistoryError`."""
    cluster = RealCluster(directory, REPLICATED, separate_hosts=True)
    for node in cluster.nodes:
        node.environment |= {"LD_PRELOAD": str(library), "SLOW_DISK": str(directory / "order")}
    try:
        cluster.start()
        cluster.until_active()
        cluster.admin("topic", "create", "orders", "--partitions", str(_PARTITIONS))
        pause = 1 / (_ROUNDS_PER_SECOND * _PARTITIONS)
        with VerifiedLoad(
            cluster.bootstrap, "orders", _PARTITIONS, pause=pause, size=200, producer_settings={}
        ) as load:
            yield LimpingCluster(cluster, load)
        load.check()
    finally:
        cluster.kill()


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.limping_disk", __doc__)
    parser.add_argument("--logs", type=Path, help="Keep data and logs in this new directory.")
    return parser


def main(*, logs: Path | None) -> None:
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
        f"With all disks slow, {'no leader moved' if is_still else 'a leader or replica moved'}. "
        "No record was lost, duplicated or reordered."
    )
    raise SystemExit(0 if max(outages) <= _LIMIT and is_still else 1)


if __name__ == "__main__":
    run_program(main, command_line())
