"""Runs one chaos test: rounds of faults and recovery, a final read of the topic, and the history check.

The plan's directory receives the timeline, the clients' journals, all logs and, after a failure, the brokers' disks.
"""

from __future__ import annotations

import json
import logging
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from confluent_kafka import Consumer, KafkaException, TopicPartition

from tools.chaos import store
from tools.chaos.clients import Program, java
from tools.chaos.cluster import ChaosCluster
from tools.chaos.faults import OF_NETWORK, ChaosKind
from tools.chaos.journal import Journal, read_journals
from tools.chaos.librdkafka import value_of
from tools.chaos.liveness import GROUPS, Observer, wait_for_checks
from tools.chaos.nemesis import ChaosNemesis
from tools.chaos.network import ChaosNetwork, Loopback, Namespaces
from tools.chaos.replicas import compare
from tools.chaos.seats import Librdkafka
from tools.chaos.store import ChaosStore
from tools.chaos.timeline import FaultTimeline
from tools.harness.cluster import SPRAWL_ADMIN
from tools.history.judge import judge

TOPIC: Final = "orders"
REPLICAS: Final = 3
_FIRST_RECORDS_SECONDS: Final = 60.0
_READ_SECONDS: Final = 180.0
_HALT_SECONDS: Final = 150.0
_TIER_SECONDS: Final = 180.0
_ORPHAN_SECONDS: Final = "90"
"""Age at which the cluster should have deleted unreferenced objects. `store.SETTINGS` gives it 60 s."""
_TOPIC_CONFIG: Final = {"min.insync.replicas": "2", "retention.ms": "-1"}
_MAX_SEGMENTS: Final = 100
"""The limit per partition, because a new replica must copy all segments within `liveness_seconds`."""


@dataclass(frozen=True, slots=True)
class ChaosPlan:
    directory: Path
    nodes: int
    seconds: float
    """The total time with faults, without the recovery phases."""
    seed: int
    kinds: tuple[ChaosKind, ...]
    isolated: bool
    java: bool
    partitions: int = 6
    rate: float = 40.0
    """Records per second of each producer."""
    padding: int = 100
    round_seconds: float = 60.0
    pause: float = 8.0
    """The maximum number of seconds between two faults of one track."""
    liveness_seconds: float = 90.0
    disk_mb: int = 512
    settings: dict[str, str] = field(default_factory=dict)
    tier: bool = False
    """True if closed segments go to an object store."""


@dataclass(slots=True)
class ChaosOutcome:
    problems: list[str] = field(default_factory=list)
    fired: Counter[ChaosKind] = field(default_factory=Counter)
    skipped: Counter[ChaosKind] = field(default_factory=Counter)
    counts: Counter[str] = field(default_factory=Counter)
    settled: list[float] = field(default_factory=list)
    """The recovery time after each round, in seconds."""
    gaps: dict[int, float] = field(default_factory=dict)
    """The longest time without an acknowledgement, by partition."""
    records: int = 0
    """The number of records that the final read found."""
    unread_flips: int = 0
    """The number of flipped bits that were never read, and therefore never repaired."""


class Run:
    def __init__(self, plan: ChaosPlan, say: Callable[[str], None]) -> None:
        self.plan = plan
        self.outcome = ChaosOutcome()
        self.round = 0
        self.stage = "starting"
        self.programs: list[Program | Librdkafka] = []
        plan.directory.mkdir(parents=True, exist_ok=True)
        self.journals = plan.directory / "journals"
        self.journals.mkdir()
        self.timeline = FaultTimeline(plan.directory / "timeline.jsonl", listener=say)
        numbers = list(range(1, plan.nodes + 1))
        self.network: ChaosNetwork = (Namespaces if plan.isolated else Loopback)(numbers, plan.seed)
        self.store = ChaosStore(plan.directory, self.network.outside) if plan.tier else None
        self.cluster = ChaosCluster(
            plan.directory,
            plan.nodes,
            self.network,
            self.timeline,
            disk_mb=plan.disk_mb if plan.isolated else 0,
            settings={**(store.SETTINGS if plan.tier else {}), **plan.settings},
        )
        self._probes = Journal(self.journals, "observer", {"kind": "idempotent producer"})
        self._observer = Observer(self.cluster, self._probes)
        self.nemesis = ChaosNemesis(
            self.cluster,
            self.timeline,
            seed=plan.seed,
            kinds=plan.kinds,
            pause=plan.pause,
            whole=self._observer.whole,
            topic=TOPIC,
            problem=self._report,
            store=self.store,
        )

    def go(self) -> ChaosOutcome:
        try:
            self._begin()
            self._run_rounds()
            self._finish()
        except KeyboardInterrupt:
            self._report("interrupted")
        except Exception as error:  # noqa: BLE001 - whatever it is, the run is over and what it saw is verdict
            self._report(f"{type(error).__name__}: {error}")
        finally:
            self.nemesis.stop()
            for program in self.programs:
                program.kill()
            for problem in self.cluster.stop_each():
                self._report(problem)
            if self.store is not None:
                self.store.stop()
            self.network.close()
            self._probes.close()
        self._judge()
        return self.outcome

    @property
    def counts(self) -> Counter[str]:
        return sum((program.counts for program in self.programs), Counter[str]())

    # -- phases -----------------------------------------------------------------------------------------------

    def _begin(self) -> None:
        plan = self.plan
        self.timeline.observe("start", nodes=plan.nodes, seed=plan.seed, isolated=plan.isolated)
        if self.store is not None:
            self.store.start()
        self.cluster.start()
        roll = max(10.0, plan.seconds / _MAX_SEGMENTS)
        config = _TOPIC_CONFIG | {"segment.ms": str(int(roll * 1000))} | (store.TOPIC_CONFIG if plan.tier else {})
        self._observer.create(TOPIC, plan.partitions, REPLICAS, config)
        place = (self.cluster.bootstrap, TOPIC, plan.partitions, self.journals)
        self.programs.append(Librdkafka(*place, rate=plan.rate, padding=plan.padding, note=self.timeline.observe))
        if plan.java:
            self.programs.append(java(*place, rate=plan.rate, padding=plan.padding))
        self.stage = "first records"
        _, problems = wait_for_checks(
            [self._idle_clients, self._observer.out_of_sync], _FIRST_RECORDS_SECONDS, self._check_processes
        )
        if problems:
            raise RuntimeError(f"before the first fault: {'; '.join(problems)}")
        self.timeline.observe("clients run")

    def _run_rounds(self) -> None:
        rounds = max(1, round(self.plan.seconds / self.plan.round_seconds))
        length = self.plan.seconds / rounds
        for self.round in range(1, rounds + 1):
            self.stage = "faults"
            self.timeline.observe("round", number=self.round, of=rounds, seconds=round(length))
            self.nemesis.start()
            end = time.monotonic() + length
            while time.monotonic() < end:
                time.sleep(0.2)
                self._check_processes()
            self.stage = "recovery"
            self.nemesis.stop()
            self.timeline.observe("faults ended")
            if not self._await_recovery():
                break

    def _await_recovery(self) -> bool:
        """Returns True if the cluster recovered within the allowed time."""
        groups = list(GROUPS[: len(self.programs)])
        checks = [
            self._observer.not_ready,
            self._observer.out_of_sync,
            lambda: self._observer.not_writable(TOPIC, self.plan.partitions),
            lambda: self._observer.unstable(groups),
        ]
        seconds, problems = wait_for_checks(checks, self.plan.liveness_seconds, self._check_processes)
        self.outcome.settled.append(seconds)
        if problems:
            self._report(f"round {self.round}: {seconds:.0f} s after the last fault: {'; '.join(problems[:6])}")
            return False
        self.timeline.observe("recovered", after=round(seconds, 1))
        return True

    def _finish(self) -> None:
        self.stage = "last records"
        for program in self.programs:
            program.halt()
        _, problems = wait_for_checks([self._unfinished_producers], _HALT_SECONDS, self._check_processes)
        if problems:
            self._report("; ".join(problems))
        self.stage = "last reading"
        ends = self._read_all()
        self.stage = "groups read on"
        groups = list(GROUPS[: len(self.programs)])
        _, problems = wait_for_checks(
            [lambda: self._observer.behind(groups, TOPIC, ends)], self.plan.liveness_seconds, self._check_processes
        )
        if problems:
            self._report(f"{self.plan.liveness_seconds:.0f} s after the last record: {'; '.join(problems)}")
        if self.store is not None:
            self.stage = "the tier is verified"
            _, problems = wait_for_checks([self._tier_problems], _TIER_SECONDS, self._check_processes)
            if problems:
                self._report("; ".join(problems))
        self.outcome.counts = self.counts
        for program in self.programs:
            program.end()
        self.programs.clear()

    def _judge(self) -> None:
        self.stage = "verdict"
        self.outcome.fired, self.outcome.skipped = self.nemesis.fired, self.nemesis.skipped
        self.outcome.problems += self.cluster.died
        if OF_NETWORK.isdisjoint(self.plan.kinds):
            for node in self.cluster.nodes:
                if "network-demoted" in node.log_path.read_text(errors="replace"):
                    self._report(f"a broker was demoted for its network without a network fault; see {node.log_path}")
        self.outcome.counts = self.outcome.counts or self.counts
        compared = compare([node.data_directory for node in self.cluster.nodes], TOPIC, self.nemesis.flips)
        self.outcome.unread_flips = compared.unread
        verdict = judge(read_journals(self.journals))
        for problem in [*compared.problems, *verdict.problems]:
            self._report(problem)
        self.outcome.gaps = verdict.gaps
        if self.outcome.problems:
            self.cluster.keep_disks()
        self.timeline.observe("end", problems=len(self.outcome.problems))
        self.timeline.close()

    # -- checks -----------------------------------------------------------------------------------------------

    def _check_processes(self) -> None:
        self.cluster.poll()
        for program in self.programs:
            program.check()

    def _report(self, problem: str) -> None:
        self.timeline.observe("wrong", problem=problem)
        self.outcome.problems.append(problem)

    def _idle_clients(self) -> list[str]:
        return [
            f"the {program.name} clients have {what} nothing"
            for program in self.programs
            for what in ("acked", "polled")
            if not program.counts[what]
        ]

    def _tier_problems(self) -> list[str]:
        """Verifies every byte of the cloud tier. Returns the missing, damaged and unreferenced objects."""
        command = [str(SPRAWL_ADMIN), "tier", "verify", "--from", store.URL, "--deep", "--orphan-age", _ORPHAN_SECONDS]
        done = subprocess.run([*command, "-o", "json"], capture_output=True, text=True, check=False, timeout=120)
        if not done.stdout.strip():
            return [f"the tier cannot be verified: {done.stderr.strip()[-300:]}"]
        report = json.loads(done.stdout)
        self.timeline.observe(
            "tier", segments=report["segments"], bytes=report["bytes"], findings=len(report["findings"])
        )
        if not report["segments"]:
            return ["nothing is in the tier"]
        return [f"in the tier: {each['object']} {each['trouble']}: {each['what']}" for each in report["findings"][:6]]

    def _unfinished_producers(self) -> list[str]:
        return [f"the {program.name} writers still wait" for program in self.programs if not program.halted]

    def _read_all(self) -> dict[int, int]:
        """Reads all partitions in full, and returns their end offsets."""
        journal = Journal(self.journals, "last-reader", {"kind": "reader"})
        settings: dict[str, Any] = {"bootstrap.servers": self.cluster.bootstrap, "group.id": "last-reader"}
        settings |= {
            "enable.auto.commit": False,
            "auto.offset.reset": "error",
            "log_level": 0,
            "error_cb": lambda _: None,
        }
        consumer = Consumer(settings, logger=logging.getLogger("librdkafka"))
        ends: dict[int, int] = {}
        deadline = time.monotonic() + _READ_SECONDS
        try:
            for partition in range(self.plan.partitions):
                place = TopicPartition(TOPIC, partition, 0)
                start, end = _watermarks(consumer, place, deadline)
                if start:
                    self._report(f"{TOPIC}-{partition} begins at {start}: nothing was to be deleted")
                ends[partition] = end
                consumer.assign([TopicPartition(TOPIC, partition, start)])
                journal.observe("assign", [partition])
                self._read_to(consumer, journal, partition, end, deadline)
                journal.observe("end", partition, end)
                journal.observe("revoke", [partition], False)
        except KafkaException as error:
            self._report(f"the last reading: {error}")
        finally:
            consumer.close()
            journal.close()
        return ends

    def _read_to(self, consumer: Consumer, journal: Journal, partition: int, end: int, deadline: float) -> None:
        at = 0
        while at < end:
            if time.monotonic() > deadline:
                raise RuntimeError(f"{TOPIC}-{partition} could be read to {at} only, of {end}")
            found = []
            for message in consumer.consume(1000, 1.0):
                error, offset = message.error(), message.offset()
                if error is not None:
                    self._report(f"{TOPIC}-{partition} at {at}: {error}")
                elif offset is not None:
                    found.append((partition, offset, value_of(message.value())))
                    at = offset + 1
            if found:
                journal.observe("poll", found)
                self.outcome.records += len(found)


def _watermarks(consumer: Consumer, place: TopicPartition, deadline: float) -> tuple[int, int]:
    """Returns a partition's start and end offsets, with retries until `deadline`. Raises `KafkaException`."""
    while True:
        try:
            found: tuple[int, int] = consumer.get_watermark_offsets(place, 20)
            return found
        except KafkaException:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)
