"""A run: a cluster and exactly-once applications, faults for both, an end in peace, the verdict of the workload."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from tools.chaos import store
from tools.chaos.cluster import ChaosCluster
from tools.chaos.faults import ChaosKind
from tools.chaos.journal import Journal
from tools.chaos.liveness import Observer, wait_for_checks
from tools.chaos.nemesis import ChaosNemesis
from tools.chaos.network import Direct
from tools.chaos.store import ChaosStore
from tools.chaos.timeline import FaultTimeline
from tools.exactly_once.applications import Fleet
from tools.exactly_once.workload import ExactlyOnceWorkload, WorkloadPlace

_SETTINGS: Final = {"default.replication.factor": "3", "transaction.state.log.replication.factor": "3"}
_WHOLE_SECONDS: Final = 120.0


@dataclass(frozen=True, slots=True)
class ExactlyOncePlan:
    directory: Path
    seconds: float
    """Time with faults."""
    seed: int
    kinds: tuple[ChaosKind, ...]
    pause: float
    """Seconds between two faults of nodes, at most."""
    nodes: int = 3
    settings: dict[str, str] = field(default_factory=dict)
    diskless: bool = False
    """True if the records are in MinIO only, which has three addresses."""


@dataclass(slots=True)
class ExactlyOnceOutcome:
    problems: list[str] = field(default_factory=list)
    faults: Counter[str] = field(default_factory=Counter)
    applications: Counter[str] = field(default_factory=Counter)
    figures: dict[str, int] = field(default_factory=dict)


def run(
    plan: ExactlyOncePlan, workload_class: Callable[[WorkloadPlace], ExactlyOnceWorkload], say: Callable[[str], None]
) -> ExactlyOnceOutcome:
    plan.directory.mkdir(parents=True, exist_ok=True)
    outcome = ExactlyOnceOutcome()
    timeline = FaultTimeline(plan.directory / "timeline.jsonl", listener=say)

    def problem(text: str) -> None:
        timeline.observe("wrong", problem=text)
        outcome.problems.append(text)

    network = Direct(range(1, plan.nodes + 1))
    settings = {**_SETTINGS, **(store.SETTINGS | store.DISKLESS if plan.diskless else {}), **plan.settings}
    bucket = ChaosStore(plan.directory, "127.0.0.1", servers=3) if plan.diskless else None
    cluster = ChaosCluster(
        plan.directory,
        plan.nodes,
        network,
        timeline,
        disk_mb=0,
        settings=settings,
        environment=(lambda _: {}) if bucket is None else bucket.environment,
    )
    journal = Journal(plan.directory, "observer", {"kind": "idempotent producer"})
    observer = Observer(cluster, journal)
    nemesis = ChaosNemesis(
        cluster,
        timeline,
        seed=plan.seed,
        kinds=plan.kinds,
        pause=plan.pause,
        whole=observer.whole,
        topic="",
        problem=problem,
        store=bucket,
    )
    fleet: Fleet | None = None
    workload: ExactlyOnceWorkload | None = None
    try:
        if bucket is not None:
            bucket.start()
        cluster.start()
        http = [network.http(node) for node in range(1, plan.nodes + 1)]
        workload = workload_class(WorkloadPlace(cluster.bootstrap, plan.directory, observer, plan.seconds, http))
        fleet = Fleet(workload.begin(), plan.seed, workload.kill_seconds)
        fleet.start()
        timeline.observe("applications run")
        _harm(plan, cluster, nemesis, fleet, workload, problem)
        timeline.observe("peace", faults=sum(nemesis.fired.values()))
        _finish(cluster, observer, fleet, workload, problem)
    except KeyboardInterrupt:
        problem("interrupted")
    except Exception as error:  # noqa: BLE001 - ends the run; the logs are kept
        problem(f"{type(error).__name__}: {error}")
    finally:
        nemesis.stop()
        if fleet is not None:
            fleet.kill()
            outcome.applications = fleet.counts
        if workload is not None:
            workload.close()
            outcome.figures = dict(workload.figures())
        outcome.problems += [*cluster.stop_each(), *cluster.died]
        if bucket is not None:
            bucket.stop()
        network.close()
        journal.close()
        outcome.faults = Counter({kind.value: count for kind, count in nemesis.fired.items()})
        timeline.observe("end", problems=len(outcome.problems))
        timeline.close()
    return outcome


def _harm(
    plan: ExactlyOncePlan,
    cluster: ChaosCluster,
    nemesis: ChaosNemesis,
    fleet: Fleet,
    workload: ExactlyOnceWorkload,
    problem: Callable[[str], None],
) -> None:
    nemesis.start()
    end = time.monotonic() + plan.seconds
    while time.monotonic() < end:
        time.sleep(0.2)
        cluster.poll()
        fleet.poll(may_kill=True)
        for wrong in workload.poll(fleet):
            problem(wrong)
    nemesis.stop()


def _finish(
    cluster: ChaosCluster,
    observer: Observer,
    fleet: Fleet,
    workload: ExactlyOnceWorkload,
    problem: Callable[[str], None],
) -> None:
    def poll() -> None:
        cluster.poll()
        fleet.poll(may_kill=False)

    for checks, seconds in (
        ([observer.not_ready, observer.out_of_sync], _WHOLE_SECONDS),
        ([workload.unfinished], workload.wait_limit),
    ):
        _, wrong = wait_for_checks(checks, seconds, poll)
        if wrong:
            problem(f"{seconds:.0f} s after the last fault: {'; '.join(wrong[:6])}")
    fleet.stop()
    for each in workload.verdict():
        problem(each)
