"""A whole run: start, rounds of harm and peace, the last reading, the verdict.

In: a `Plan`. Out: an `Outcome`, and a directory with the timeline, the clients' journals, the logs of nodes and
clients, and, if something was wrong, the disks of the nodes.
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
from tools.chaos.liveness import GROUPS, Observer, waited
from tools.chaos.nemesis import ChaosNemesis
from tools.chaos.network import ChaosNetwork, Loopback, Namespaces
from tools.chaos.nodes import ADMIN
from tools.chaos.replicas import compare
from tools.chaos.seats import Librdkafka
from tools.chaos.store import ChaosStore
from tools.chaos.timeline import FaultTimeline
from tools.history.judge import judge

TOPIC: Final = "orders"
REPLICAS: Final = 3
_FIRST_RECORDS: Final = 60.0
_READ_SECONDS: Final = 180.0
_HALT_SECONDS: Final = 150.0
_TIER_SECONDS: Final = 180.0
_ORPHAN_SECONDS: Final = "90"
"""Age at which the cluster should have deleted unreferenced objects. `store.SETTINGS` gives it 60 s."""
_TOPIC_CONFIG: Final = {"min.insync.replicas": "2", "retention.ms": "-1"}
_MOST_SEGMENTS: Final = 100
"""Limit of segments per partition. A new replica gets them one by one, and must be in sync within
`liveness_seconds`."""


@dataclass(frozen=True, slots=True)
class ChaosPlan:
    directory: Path
    nodes: int
    seconds: float
    """Time with faults over all rounds, without the quiet phases."""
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
    """Seconds between two faults of a channel, at most."""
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
    """Seconds from the end of each round's harm until all was well."""
    gaps: dict[int, float] = field(default_factory=dict)
    """The longest time without an acknowledgement, by partition."""
    records: int = 0
    """Found by the last reading."""
    unread_flips: int = 0
    """Number of flipped bits that no read has found, so that nothing could repair them."""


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
            problem=self._wrong,
            store=self.store,
        )

    def go(self) -> ChaosOutcome:
        try:
            self._begin()
            self._rounds()
            self._finish()
        except KeyboardInterrupt:
            self._wrong("interrupted")
        except Exception as error:  # noqa: BLE001 - whatever it is, the run is over and what it saw is judged
            self._wrong(f"{type(error).__name__}: {error}")
        finally:
            self.nemesis.rest()
            for program in self.programs:
                program.kill()
            for wrong in self.cluster.stop():
                self._wrong(wrong)
            if self.store is not None:
                self.store.stop()
            self.network.close()
            self._probes.close()
        self._judge()
        return self.outcome

    @property
    def counts(self) -> Counter[str]:
        return sum((program.counts for program in self.programs), Counter[str]())

    # -- its parts --------------------------------------------------------------------------------------------

    def _begin(self) -> None:
        plan = self.plan
        self.timeline.observe("start", nodes=plan.nodes, seed=plan.seed, isolated=plan.isolated)
        if self.store is not None:
            self.store.start()
        self.cluster.start()
        roll = max(10.0, plan.seconds / _MOST_SEGMENTS)
        config = _TOPIC_CONFIG | {"segment.ms": str(int(roll * 1000))} | (store.TOPIC_CONFIG if plan.tier else {})
        self._observer.create(TOPIC, plan.partitions, REPLICAS, config)
        place = (self.cluster.bootstrap, TOPIC, plan.partitions, self.journals)
        self.programs.append(Librdkafka(*place, rate=plan.rate, padding=plan.padding, note=self.timeline.observe))
        if plan.java:
            self.programs.append(java(*place, rate=plan.rate, padding=plan.padding))
        self.stage = "first records"
        _, wrong = waited([self._idle_clients, self._observer.out_of_sync], _FIRST_RECORDS, self._scan)
        if wrong:
            raise RuntimeError(f"before any harm: {'; '.join(wrong)}")
        self.timeline.observe("clients run")

    def _rounds(self) -> None:
        rounds = max(1, round(self.plan.seconds / self.plan.round_seconds))
        length = self.plan.seconds / rounds
        for self.round in range(1, rounds + 1):
            self.stage = "harm"
            self.timeline.observe("round", number=self.round, of=rounds, seconds=round(length))
            self.nemesis.act()
            end = time.monotonic() + length
            while time.monotonic() < end:
                time.sleep(0.2)
                self._scan()
            self.stage = "peace"
            self.nemesis.rest()
            self.timeline.observe("peace")
            if not self._settle():
                break

    def _settle(self) -> bool:
        """Returns True if the cluster recovered within the allowed time."""
        groups = list(GROUPS[: len(self.programs)])
        checks = [
            self._observer.not_ready,
            self._observer.out_of_sync,
            lambda: self._observer.not_writable(TOPIC, self.plan.partitions),
            lambda: self._observer.unstable(groups),
        ]
        seconds, wrong = waited(checks, self.plan.liveness_seconds, self._scan)
        self.outcome.settled.append(seconds)
        if wrong:
            self._wrong(f"round {self.round}: {seconds:.0f} s after the last fault: {'; '.join(wrong[:6])}")
            return False
        self.timeline.observe("all is well", after=round(seconds, 1))
        return True

    def _finish(self) -> None:
        self.stage = "last records"
        for program in self.programs:
            program.halt()
        _, wrong = waited([self._busy_writers], _HALT_SECONDS, self._scan)
        if wrong:
            self._wrong("; ".join(wrong))
        self.stage = "last reading"
        ends = self._read_all()
        self.stage = "groups read on"
        groups = list(GROUPS[: len(self.programs)])
        _, wrong = waited([lambda: self._observer.behind(groups, TOPIC, ends)], self.plan.liveness_seconds, self._scan)
        if wrong:
            self._wrong(f"{self.plan.liveness_seconds:.0f} s after the last record: {'; '.join(wrong)}")
        if self.store is not None:
            self.stage = "the tier is verified"
            _, wrong = waited([self._tier_troubles], _TIER_SECONDS, self._scan)
            if wrong:
                self._wrong("; ".join(wrong))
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
                    self._wrong(f"a broker was demoted for its network without a network fault; see {node.log_path}")
        self.outcome.counts = self.outcome.counts or self.counts
        compared = compare([node.data_directory for node in self.cluster.nodes], TOPIC, self.nemesis.flips)
        self.outcome.unread_flips = compared.unread
        judged = judge(read_journals(self.journals))
        for wrong in [*compared.problems, *judged.problems]:
            self._wrong(wrong)
        self.outcome.gaps = judged.gaps
        if self.outcome.problems:
            self.cluster.keep_disks()
        self.timeline.observe("end", problems=len(self.outcome.problems))
        self.timeline.close()

    # -- what it asks -----------------------------------------------------------------------------------------

    def _scan(self) -> None:
        self.cluster.poll()
        for program in self.programs:
            program.check()

    def _wrong(self, problem: str) -> None:
        self.timeline.observe("wrong", problem=problem)
        self.outcome.problems.append(problem)

    def _idle_clients(self) -> list[str]:
        return [
            f"the {program.name} clients have {what} nothing"
            for program in self.programs
            for what in ("acked", "polled")
            if not program.counts[what]
        ]

    def _tier_troubles(self) -> list[str]:
        """Compares the store with the cluster, to the last byte. Returns missing, damaged and unreferenced objects."""
        command = [str(ADMIN), "tier", "verify", "--from", store.URL, "--deep", "--orphan-age", _ORPHAN_SECONDS]
        done = subprocess.run([*command, "-o", "json"], capture_output=True, text=True, check=False, timeout=120)
        if not done.stdout.strip():
            return [f"the tier cannot be verified: {done.stderr.strip()[-300:]}"]
        told = json.loads(done.stdout)
        self.timeline.observe("tier", segments=told["segments"], bytes=told["bytes"], findings=len(told["findings"]))
        if not told["segments"]:
            return ["nothing is in the tier"]
        return [f"in the tier: {each['object']} {each['trouble']}: {each['what']}" for each in told["findings"][:6]]

    def _busy_writers(self) -> list[str]:
        return [f"the {program.name} writers still wait" for program in self.programs if not program.halted]

    def _read_all(self) -> dict[int, int]:
        """Reads every partition from its beginning to its end; the ends."""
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
        limit = time.monotonic() + _READ_SECONDS
        try:
            for partition in range(self.plan.partitions):
                place = TopicPartition(TOPIC, partition, 0)
                start, end = _extent(consumer, place, limit)
                if start:
                    self._wrong(f"{TOPIC}-{partition} begins at {start}: nothing was to be deleted")
                ends[partition] = end
                consumer.assign([TopicPartition(TOPIC, partition, start)])
                journal.observe("assign", [partition])
                self._read_to(consumer, journal, partition, end, limit)
                journal.observe("end", partition, end)
                journal.observe("revoke", [partition], False)
        except KafkaException as error:
            self._wrong(f"the last reading: {error}")
        finally:
            consumer.close()
            journal.close()
        return ends

    def _read_to(self, consumer: Consumer, journal: Journal, partition: int, end: int, limit: float) -> None:
        at = 0
        while at < end:
            if time.monotonic() > limit:
                raise RuntimeError(f"{TOPIC}-{partition} could be read to {at} only, of {end}")
            found = []
            for message in consumer.consume(1000, 1.0):
                error, offset = message.error(), message.offset()
                if error is not None:
                    self._wrong(f"{TOPIC}-{partition} at {at}: {error}")
                elif offset is not None:
                    found.append((partition, offset, value_of(message.value())))
                    at = offset + 1
            if found:
                journal.observe("poll", found)
                self.outcome.records += len(found)


def _extent(consumer: Consumer, place: TopicPartition, limit: float) -> tuple[int, int]:
    """Returns the first and the next offset. Retries if the leader has just moved. Raises `KafkaException` at the
    limit."""
    while True:
        try:
            found: tuple[int, int] = consumer.get_watermark_offsets(place, 20)
            return found
        except KafkaException:
            if time.monotonic() > limit:
                raise
            time.sleep(0.5)
