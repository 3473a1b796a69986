"""Takes whole hosts or racks away from nine real brokers: `python -m tools.machine_loss [--racks]`.

Three hosts with three brokers each, or nine single brokers in three racks, join with one command each. The topic is
created before the last ones join. Each host or rack then loses power in turn: its processes are frozen, so that no
connection closes, and killed later. Finally, all are restarted in turn under a producer with default timeouts.

Exit code 0: all partitions accepted records and a topic was created within 20 s of each loss, and no record failed, or
was lost, duplicated or reordered.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from tools.arguments import bounded, program_parser, run_program
from tools.harness.cluster import REPLICATED, RealCluster, RealNode
from tools.harness.load import QUICK_FAILOVER, VerifiedLoad
from tools.harness.waiting import until

_PARTITIONS: Final = 9
_LIMIT_SECONDS: Final = 20.0
_WAIT_SECONDS: Final = 300
_SHORT_TIMEOUTS: Final = {**QUICK_FAILOVER, "socket.timeout.ms": 3000, "request.timeout.ms": 2500}
"""Lets a producer measure the cluster. By default, librdkafka waits 60 s for the response of a silent leader."""


@dataclass(frozen=True, slots=True)
class HostOutage:
    """Seconds from the loss of power until each kind of recovery."""

    had_controller: bool
    failover: float
    """Until every partition has a leader, and only surviving brokers in its ISR."""
    writes: float
    topic_creation: float

    def __str__(self) -> str:
        return (
            f"failover after {self.failover:.1f} s{', including the controller' if self.had_controller else ''}; "
            f"writes after {self.writes:.1f} s; new topic after {self.topic_creation:.1f} s"
        )


def _start(cluster: RealCluster, *, racks: bool) -> dict[str, list[RealNode]]:
    """Returns the nodes of the three hosts or racks, by name."""
    domains = {}
    for name in "abc":
        if racks:
            domains[name] = [cluster.join(f"{name}{number}", rack=name) for number in (1, 2, 3)]
        else:
            domains[name] = [cluster.join(name, brokers=3)]
        cluster.until_active()
        for topic in ("orders", "restarts"):
            cluster.admin("topic", "create", topic, "--partitions", str(_PARTITIONS), "--if-not-exists")
    return domains


def _has_failed_over(survivor: RealNode, lost_brokers: set[int]) -> bool:
    """Uses a new client, because one that has learned all addresses might ask a frozen broker."""
    admin = AdminClient({"bootstrap.servers": survivor.bootstrap, "log_level": 0})
    try:
        partitions = admin.list_topics("orders", timeout=1).topics["orders"].partitions.values()
    except KafkaException:
        return False
    recovered = [
        partition for partition in partitions if partition.leader >= 0 and lost_brokers.isdisjoint(partition.isrs)
    ]
    return len(recovered) == _PARTITIONS


def _lose_power(cluster: RealCluster, lost: list[RealNode], load: VerifiedLoad, new_topic: str) -> HostOutage:
    survivors = [node for node in cluster.nodes if node not in lost]
    lost_ports = {node.port + index for node in lost for index in range(node.node_count)}
    brokers = cluster.admin_client().list_topics(timeout=_WAIT_SECONDS).brokers.values()
    lost_brokers = {broker.id for broker in brokers if broker.port in lost_ports}
    had_controller = survivors[0].get("/v1/cluster")["controller"] in lost_brokers
    load.until_flowing(_WAIT_SECONDS)

    for node in lost:
        node.freeze()
    began = time.monotonic()
    with ThreadPoolExecutor() as pool:
        writes = pool.submit(load.until_flowing, _WAIT_SECONDS)
        until("the failover", lambda: _has_failed_over(survivors[0], lost_brokers), _WAIT_SECONDS, pause=0.1)
        failover = time.monotonic() - began
        cluster.admin("topic", "create", new_topic, "--if-not-exists", through=survivors)
        topic_creation = time.monotonic() - began
        writes.result()
    for node in lost:
        node.kill()
    slowest_write = max(load.recovery_seconds(partition, began) for partition in range(_PARTITIONS))
    return HostOutage(had_controller, failover, slowest_write, topic_creation)


def _restart(nodes: list[RealNode]) -> list[str]:
    """Returns a message for each node that did not shut down cleanly."""
    for node in nodes:
        node.begin_stop()
    exit_codes = {node.directory.name: node.ended(_WAIT_SECONDS) for node in nodes}
    for node in nodes:
        node.kill()
        node.start(wait=False)
    return [f"{name} exited with code {code}" for name, code in exit_codes.items() if code != 0]


def run_trial(cluster: RealCluster, *, racks: bool, count: int) -> tuple[str, list[str]]:
    """Returns a summary and the problems."""
    kind = "rack" if racks else "host"
    domains = list(_start(cluster, racks=racks).items())[:count]

    def until_may_stop(name: str) -> None:
        cluster.until_active()
        cluster.admin("cluster", "doctor", "--rack" if racks else "--machine", name)

    outages = []
    with VerifiedLoad(cluster.bootstrap, "orders", _PARTITIONS, producer_settings=_SHORT_TIMEOUTS) as orders:
        for name, nodes in domains:
            until_may_stop(name)
            outages.append(_lose_power(cluster, nodes, orders, f"no-{name}"))
            print(f"{kind} {name} lost power: {outages[-1]}", flush=True)
            for node in nodes:
                node.start(wait=False)

    problems = []
    until_may_stop("a")
    with VerifiedLoad(cluster.bootstrap, "restarts", _PARTITIONS, size=100, producer_settings={}) as restarts:
        for name, nodes in domains:
            until_may_stop(name)
            problems += _restart(nodes)
        until_may_stop("c")

    problems += orders.problems() + restarts.problems()
    recovery = max(max(outage.writes, outage.topic_creation) for outage in outages)
    if recovery > _LIMIT_SECONDS:
        problems.append(f"the recovery took {recovery:.1f} s, and the limit is {_LIMIT_SECONDS:g} s")
    summary = (
        f"Partitions failed over within {max(outage.failover for outage in outages):.1f} s of losing a {kind}, and "
        f"writes and topic creation resumed within {recovery:.1f} s. In a rolling restart, the slowest send took "
        f"{restarts.longest_latency():.1f} s. The check of "
        f"{orders.history.acknowledged_count + restarts.history.acknowledged_count:,} records and these limits found "
        f"{len(problems)} problems."
    )
    return summary, problems


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.machine_loss", __doc__)
    parser.add_argument("--racks", action="store_true", help="Nine single nodes in three racks.")
    parser.add_argument("--count", type=bounded(int, 1, 3), default=3, help="Hosts or racks that fail and restart.")
    parser.add_argument("--logs", type=Path, help="Keep data and logs in this new directory.")
    return parser


def main(*, racks: bool, count: int, logs: Path | None) -> None:
    with ExitStack() as stack:
        directory = logs or Path(stack.enter_context(tempfile.TemporaryDirectory()))
        directory.mkdir(exist_ok=logs is None)
        cluster = RealCluster(directory, REPLICATED, nodes=0, separate_hosts=True)
        stack.callback(cluster.kill)
        summary, problems = run_trial(cluster, racks=racks, count=count)
    print(*problems, summary, sep="\n")
    raise SystemExit(1 if problems else 0)


if __name__ == "__main__":
    run_program(main, command_line())
