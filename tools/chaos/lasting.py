"""`python -m tools.chaos.lasting`: checks availability on real brokers while a network fault lasts.

Each fault gets a new cluster, and stays for a minute. The trial fails if a partition or coordinator stalls after the
first 30 s, if the doctor misses the fault, if a healthy host is demoted, or if a record is lost. See
`docs/inside/tests.md#chaos-tests`.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import Final

from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from sprawl.base.runtime.real.runtime import RealRuntime
from sprawl.base.runtime.tasks import cancel_all
from sprawl.operations.cluster.quorum import quorum_request
from sprawl_protocol.messages import MetadataRequest, MetadataResponse
from tools.arguments import UsageError, bounded, program_parser, run_program
from tools.bench.kafka_dist import KafkaDist, KafkaServer, obtain
from tools.chaos import isolation
from tools.chaos.links import CLEAR, LinkConditions, between, towards
from tools.chaos.name_server import NamedNamespaces, host_name
from tools.harness.cluster import REPLICATED, SPRAWL_ADMIN, RealCluster
from tools.harness.load import VerifiedLoad
from tools.harness.server import Server
from tools.history.availability import RECOVERY_SECONDS
from tools.history.availability_probes import COORDINATORS, TOPIC, AvailabilityProbes, BrokerConnections

Host = Sequence[int]
"""The brokers of one host."""

_FAULT_SECONDS: Final = 60.0
_SETTLE_SECONDS: Final = 300.0
_SETTINGS: Final = {**REPLICATED, "offsets.topic.num.partitions": str(COORDINATORS)}
_VERIFIED_TOPIC: Final = "verified"
_BACKLOG_TOPIC: Final = "backlog"
_BACKLOG_MB: Final = 24
_MBIT: Final = 125_000
"""In bytes per second."""


class KafkaNode(KafkaServer):
    """A Kafka broker in a chaos network. The first broker of each of the first three hosts is also a controller."""

    def __init__(self, dist: KafkaDist, directory: Path, number: int, hosts: Sequence[Host], network: NamedNamespaces):
        voters, name = [host[0] for host in hosts[:3]], host_name(number)
        listeners = {"PLAINTEXT": 9092} | ({"CONTROLLER": 9093} if number in voters else {})
        settings = {
            **_SETTINGS,
            "node.id": str(number),
            "broker.rack": next(f"host-{host[0]}" for host in hosts if number in host),
            "process.roles": "broker,controller" if number in voters else "broker",
            "controller.quorum.voters": ",".join(f"{voter}@{host_name(voter)}:9093" for voter in voters),
            "listeners": ",".join(f"{listener}://:{port}" for listener, port in listeners.items()),
            "advertised.listeners": ",".join(f"{listener}://{name}:{port}" for listener, port in listeners.items()),
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "offsets.topic.replication.factor": "3",
            "log.cleaner.dedupe.buffer.size": "2000000",
        }
        super().__init__(dist, directory, settings=settings, heap="256M", short_lived=True)
        self._prefix = network.command(number)

    def command(self) -> list[str]:
        return [*self._prefix, *super().command()]


@dataclass
class LastingOutcome:
    stalled_seconds: int = 0
    """The time in which at least one probe was stalled."""
    last_stall_ends: float = 0.0
    remark: str = ""
    problems: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        stalls = f"stalled for {self.stalled_seconds} s, until {self.last_stall_ends:.0f} s"
        return "; ".join(filter(None, [stalls if self.stalled_seconds else "no stall", self.remark, *self.problems]))


class LastingFault:
    """One cluster and one fault. `victim` is a host without the controller, and `peer` is another such host."""

    def __init__(self, directory: Path, hosts: Sequence[Host], network: NamedNamespaces, kafka: KafkaDist | None):
        self._hosts = hosts
        self._network = network
        self._is_kafka = kafka is not None
        self._brokers = list(chain.from_iterable(hosts))
        self._bootstrap = ",".join(f"{host_name(broker)}:9092" for broker in self._brokers)
        self._nodes: dict[int, Server] = {}
        if kafka is None:
            cluster = RealCluster(directory, _SETTINGS, nodes=len(self._brokers), network=network)
            for host in hosts:
                for broker in host:
                    cluster.node(broker).settings["sprawl.host"] = f"host-{host[0]}"
            cluster.format()
            self._nodes = {node.number: node for node in cluster.nodes}
        else:
            self._nodes = {n: KafkaNode(kafka, directory / f"node-{n}", n, hosts, network) for n in self._brokers}

        self._runtime = RealRuntime()
        self._probes = AvailabilityProbes(self._runtime, list(map(host_name, self._brokers)), len(self._brokers))
        self._outcome = LastingOutcome()
        self._faulty: Host = ()
        """The brokers that may be demoted."""
        self._may_keep_stalling = False
        """True for a single unstable link, which demotes neither end."""
        self._expected_finding = ""
        """A pattern for the headline that the doctor must show."""

    # -- faults -----------------------------------------------------------------------------------------------------

    async def slow_dns(self) -> None:
        self._network.silence_first_name_server()
        self._expected_finding = "DNS is slow"
        for broker in self._controller_host:
            self._nodes[broker].kill()

    async def silent_dns(self) -> None:
        await self.slow_dns()
        self._network.silence_all_name_servers()

    async def no_new_connections(self) -> None:
        self._network.set(between(self._brokers, self._brokers), LinkConditions(syn_blocked=True))
        if not self._is_kafka:
            await asyncio.to_thread(self._doctor)  # needs channels that are not open yet
        self._expected_finding = "blocks new connections"

    async def narrow(self) -> None:
        """Starts a host that lacks a backlog, behind a link of 20 Mbit/s."""
        self._network.set(
            towards(self._brokers_outside(self._victim), self._victim), LinkConditions(bytes_per_second=20 * _MBIT)
        )
        for broker in self._victim:
            self._nodes[broker].start(wait=False)
        self._outcome.problems.append(missed := "the backlog was not copied")
        await self._until(self._has_joined)
        started_at = time.monotonic()
        await self._until(_is_in_sync)
        self._outcome.problems.remove(missed)
        self._outcome.remark = f"in sync {time.monotonic() - started_at:.0f} s after its registration"

    async def choked(self) -> None:
        """Limits what a host sends to 200 kbit/s, which is less than its partitions receive."""
        self._probes.record_bytes = {self._brokers.index(broker): 80_000 for broker in self._victim}
        self._network.set(
            towards(self._victim, self._brokers_outside(self._victim)), LinkConditions(bytes_per_second=0.2 * _MBIT)
        )
        self._faulty = self._victim

    async def host_loss(self) -> None:
        self._network.set(self._links_of_victim(), LinkConditions(loss=0.2))

    async def link_loss(self) -> None:
        self._network.set(self._link_to_peer(), LinkConditions(loss=0.2))
        self._expected_finding = ""  # under a light load, no request may be slow enough to start the probes

    async def host_outages(self) -> None:
        await self._repeat_outages(self._links_of_victim())

    async def link_outages(self) -> None:
        await self._repeat_outages(self._link_to_peer())

    async def controller_cut(self) -> None:
        """Cuts the controller's host off from the two hosts with the fewest voters."""
        others = sorted(self._other_hosts, key=lambda host: len(self._voters.intersection(host)))
        self._network.set(between(self._controller_host, [*others[0], *others[1]]), LinkConditions(blocked=True))
        if len(self._hosts) > 3:
            self._expected_finding = f"Network of host host-{self._controller_host[0]} is down"

    async def _repeat_outages(self, links: Sequence[tuple[int, int]]) -> None:
        while True:
            for conditions in (LinkConditions(blocked=True), CLEAR):
                self._network.set(links, conditions)
                await asyncio.sleep(6)

    def _links_of_victim(self) -> list[tuple[int, int]]:
        self._faulty = self._victim
        self._expected_finding = f"Network of host host-{self._victim[0]} is"
        return between(self._victim, self._brokers_outside(self._victim))

    def _link_to_peer(self) -> list[tuple[int, int]]:
        self._may_keep_stalling = True
        self._expected_finding = "Network link between"
        return between(self._victim, self._peer)

    def _brokers_outside(self, host: Host) -> list[int]:
        return [broker for broker in self._brokers if broker not in host]

    # -- the course of a trial ----------------------------------------------------------------------------------------

    async def run(self, fault: Callable[[LastingFault], Awaitable[None]], rng: random.Random) -> LastingOutcome:
        try:
            async with asyncio.timeout(_SETTLE_SECONDS):
                await self._prepare(rng, has_backlog=fault is LastingFault.narrow)
            with VerifiedLoad(self._bootstrap, _VERIFIED_TOPIC, len(self._brokers), pause=0.1) as load:
                await self._hold(fault)
                self._network.clear()
            self._outcome.problems += load.problems()
        finally:
            self._network.clear()
            for node in self._nodes.values():
                node.kill()
        return self._outcome

    async def _prepare(self, rng: random.Random, *, has_backlog: bool) -> None:
        for node in self._nodes.values():
            node.start(wait=False)
        await self._until(self._has_joined)
        self._create_topics({name: self._spread_replicas() for name in (TOPIC, _VERIFIED_TOPIC)})
        await self._probes.create_offsets_topic()
        await self._until(_is_in_sync)

        with closing(BrokerConnections(self._runtime)) as brokers:
            while True:
                response = await brokers.request(host_name(self._brokers[0]), quorum_request(), 0)
                quorum = response.topics[0].partitions[0] if response and response.topics else None
                self._voters = {voter.replica_id for voter in quorum.current_voters} if quorum else set()
                if sum(not self._voters.isdisjoint(host) for host in self._hosts) == len(self._voters) >= 3:
                    break
                await asyncio.sleep(1)
        self._controller_host = next(host for host in self._hosts if quorum.leader_id in host)
        self._other_hosts = [host for host in self._hosts if host is not self._controller_host]
        self._victim, self._peer = rng.sample(self._other_hosts, 2)
        if has_backlog:
            await self._create_backlog()

    def _spread_replicas(self) -> list[list[int]]:
        """Returns one partition for each broker to lead, with followers on the next two hosts."""
        following = [[*self._hosts[index + 1 :], *self._hosts[:index]] for index in range(len(self._hosts))]
        return [
            [broker, *(other[position % len(other)] for other in following[index][:2])]
            for index, host in enumerate(self._hosts)
            for position, broker in enumerate(host)
        ]

    def _create_topics(self, assignments: dict[str, list[list[int]]]) -> None:
        admin = AdminClient({"bootstrap.servers": self._bootstrap, "log_level": 0})
        topics = [NewTopic(name, len(rows), replica_assignment=rows) for name, rows in assignments.items()]
        for created in admin.create_topics(topics, operation_timeout=60).values():
            created.result()

    async def _create_backlog(self) -> None:
        replicas = [self._controller_host[0], self._peer[0], self._victim[0]]
        self._create_topics({_BACKLOG_TOPIC: [replicas] * _BACKLOG_MB})
        await self._until(_is_in_sync)
        for broker in self._victim:
            self._nodes[broker].stop()
        VerifiedLoad(self._bootstrap, _BACKLOG_TOPIC, _BACKLOG_MB).fill(10 * _BACKLOG_MB, 100_000)

    async def _hold(self, fault: Callable[[LastingFault], Awaitable[None]]) -> None:
        probing = asyncio.create_task(self._probes.run())
        await asyncio.sleep(5)
        start = time.monotonic()
        striking = asyncio.create_task(fault(self))
        await asyncio.sleep(_FAULT_SECONDS)
        self._judge_availability(start, time.monotonic())
        await cancel_all([probing])
        if not self._is_kafka:
            await asyncio.to_thread(self._judge_diagnosis)
        if striking.done():
            striking.result()
        await cancel_all([striking])

    def _judge_availability(self, start: float, end: float) -> None:
        availability, outcome = self._probes.availability, self._outcome
        stalls = availability.stalls(start, end)
        seconds = range(int(end - start))
        outcome.stalled_seconds = sum(any(stall.start <= at + 0.5 < stall.end for stall in stalls) for at in seconds)
        outcome.last_stall_ends = max((stall.end for stall in stalls), default=0.0)
        if not self._may_keep_stalling and (violations := availability.violations(start, end)):
            outcome.problems.append(f"{len(violations)} stalls after {RECOVERY_SECONDS:g} s, such as {violations[-1]}")

    def _judge_diagnosis(self) -> None:
        logs = "".join(node.said() for node in self._nodes.values())
        if healthy := {int(broker) for broker in re.findall(r"network-demoted node (\d+)", logs)} - set(self._faulty):
            self._outcome.problems.append(f"the healthy brokers {sorted(healthy)} were demoted")
        if self._expected_finding and self._expected_finding not in (report := self._doctor()):
            self._outcome.problems.append(
                f"the doctor does not report {self._expected_finding!r}: {json.dumps(report)}"
            )

    def _doctor(self) -> str:
        command = [SPRAWL_ADMIN, "cluster", "doctor", "--output", "table", "--bootstrap-server", self._bootstrap]
        result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=_SETTLE_SECONDS)
        return result.stdout + result.stderr

    def _has_joined(self, metadata: MetadataResponse) -> bool:
        return len(metadata.brokers) == len(self._brokers)

    async def _until(self, holds: Callable[[MetadataResponse], bool]) -> None:
        """Waits until the metadata of every broker meets a condition."""
        with closing(BrokerConnections(self._runtime)) as brokers:
            for broker in self._brokers:
                request = MetadataRequest(topics=None)
                while not ((metadata := await brokers.request(host_name(broker), request, 12)) and holds(metadata)):
                    await asyncio.sleep(0.5)


def _is_in_sync(metadata: MetadataResponse) -> bool:
    partitions = [partition for topic in metadata.topics for partition in topic.partitions]
    return all(len(partition.isr_nodes) == len(partition.replica_nodes) for partition in partitions)


FAULTS: Final = {
    fault.__name__.replace("_", "-"): fault
    for fault in (
        LastingFault.slow_dns,
        LastingFault.silent_dns,
        LastingFault.no_new_connections,
        LastingFault.narrow,
        LastingFault.choked,
        LastingFault.controller_cut,
        LastingFault.host_outages,
        LastingFault.link_outages,
        LastingFault.host_loss,
        LastingFault.link_loss,
    )
}


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.chaos.lasting", __doc__)
    parser.add_argument("--fault", action="append", help=f"May be repeated: {', '.join(FAULTS)}.")
    parser.add_argument("--hosts", type=bounded(int, 3, 9), default=5, help="Number of hosts.")
    parser.add_argument("--brokers-per-host", type=bounded(int, 1, 3), default=1)
    parser.add_argument("--kafka", action="store_true", help="Measure Apache Kafka instead.")
    parser.add_argument("--seed", type=int, default=1, help="Chooses the faulty hosts and the lost packets.")
    parser.add_argument("--directory", type=Path, help="Keep logs and data in this directory.")
    return parser


def main(
    *, fault: list[str] | None, hosts: int, brokers_per_host: int, kafka: bool, seed: int, directory: Path | None
) -> None:
    if unknown := set(fault or ()) - FAULTS.keys():
        raise UsageError(f"{min(unknown)} is not one of {', '.join(FAULTS)}")
    dist = obtain() if kafka else None
    if not isolation.inside():
        if obstacle := isolation.obstacle():
            raise UsageError(f"this trial cannot run here: {obstacle}")
        raise SystemExit(isolation.run_in_namespaces("tools.chaos.lasting", sys.argv[1:]))

    layout = [
        range(first, first + brokers_per_host) for first in range(1, hosts * brokers_per_host + 1, brokers_per_host)
    ]
    outcomes = {}
    with tempfile.TemporaryDirectory(prefix="sprawl-lasting-") as temporary:
        root = directory or Path(temporary)
        root.mkdir(parents=True, exist_ok=True)
        with closing(NamedNamespaces(list(chain.from_iterable(layout)), seed, root)) as network:
            for name in fault or FAULTS:
                trial = LastingFault(root / name, layout, network, dist)
                outcomes[name] = asyncio.run(trial.run(FAULTS[name], random.Random(f"{name} {seed}")))
                print(f"{name}: {outcomes[name]}")

    failed = [name for name, outcome in outcomes.items() if outcome.problems]
    longest = max(outcome.last_stall_ends for outcome in outcomes.values())
    print(
        f"{len(outcomes) - len(failed)} of {len(outcomes)} network faults that lasted for {_FAULT_SECONDS:g} s "
        f"passed on {hosts * brokers_per_host} brokers. The last stall ended {longest:.0f} s after its fault began."
        + (f" Failed: {', '.join(failed)}." if failed else "")
    )
    raise SystemExit(bool(failed))


if __name__ == "__main__":
    run_program(main, command_line())
