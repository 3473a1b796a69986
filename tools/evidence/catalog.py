"""The rows of `docs/evidence.md`, grouped by the question that each trial answers."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final


class EvidenceTopic(Enum):
    DURABILITY = "Durability: are acknowledged records safe?"
    AVAILABILITY = "Availability: does the cluster keep serving?"
    COMPATIBILITY = "Compatibility: do clients and upgrades work?"
    LOAD = "Load: what happens with many clients?"


def last_line(lines: Sequence[str]) -> str:
    return lines[-1]


def _chaos_summary(lines: Sequence[str]) -> str:
    report = json.loads(next(line for line in reversed(lines) if line.startswith("{")))
    return (
        f"{report['operations']['acked']:,} records were acknowledged during {sum(report['faults'].values())} faults "
        f"of networks, processes and disks. The check found {len(report['problems'])} problems. A partition went "
        f"without an acknowledgement for at most {max(report['longest_gap_seconds'].values(), default=0):.0f} s."
    )


def _pytest_summary(lines: Sequence[str]) -> str:
    totals = [line for line in lines if re.search(r"\d+ (passed|failed).* in [\d.]+s", line)]
    passed, failed, skipped = (
        sum(int(count) for line in totals for count in re.findall(rf"(\d+) {outcome}", line))
        for outcome in ("passed", "(?:failed|error)", "skipped")
    )
    return (
        f"{passed:,} tests passed, {failed:,} failed, and {skipped:,} were skipped, in a shuffled order. They include "
        "a rolling upgrade under load from the previous release, and leader moves with eight client libraries."
    )


@dataclass(frozen=True, slots=True)
class EvidenceTrial:
    name: str
    command: str = ""
    """`{seed}` becomes a new random number. Empty for a trial whose programs are not in this repository."""
    minutes: int = 0
    """A rough duration on two cores, which applies until a run has been measured."""
    needs: tuple[str, ...] = ()
    """Programs, or entries of `tools/harness/needs.py`."""
    is_compiled: bool = False
    """True if the trial measures speed, so that its brokers must be compiled."""
    summarize: Callable[[Sequence[str]], str] = last_line
    """Derives the row's summary from the non-empty lines of the standard output."""


def _tool(name: str, command: str, minutes: int, *needs: str, **options: object) -> EvidenceTrial:
    return EvidenceTrial(name, f"python -m tools.{command}", minutes, needs, **options)


_POWER: Final = "chaos.power --seed {seed} --nodes"

CATALOG: Final = {
    EvidenceTopic.DURABILITY: (
        _tool("Simulated clusters", "simulate --first {seed} --seeds 500 --seconds 25 --jobs 2", 30),
        _tool("Planted bugs", "simulate --mutants --first {seed} --seeds 10", 40),
        _tool("Planted bugs of the write-ahead log", "simulate.write_ahead --mutants --first {seed}", 5),
        _tool("Crash points", "crash_points --first {seed} --seeds 1", 20),
        _tool("kill -9 under keyed traffic", "keyed.kills --seed {seed}", 20, "java"),
        _tool("Power cuts, one broker, ext4", f"{_POWER} 1 --cuts 200", 40, "loop devices", "mkfs.ext4"),
        _tool("Power cuts, three brokers, ext4", f"{_POWER} 3 --cuts 60", 20, "loop devices", "mkfs.ext4"),
        _tool(
            "Power cuts, three brokers, XFS", f"{_POWER} 3 --cuts 200 --file-system xfs", 40, "loop devices", "mkfs.xfs"
        ),
        _tool("Damaged logs and metadata", "corruption --brokers simulated --seed {seed} --jobs 2 --no-remedies", 30),
        _tool("Damaged RocksDB and SQLite files", "corruption --brokers real --seed {seed} --no-remedies", 40, "cc"),
        _tool("Exactly-once transfers", "exactly_once coins --minutes 10 --seed {seed}", 12, "java"),
        _tool("Exactly-once Kafka Streams", "exactly_once streams --minutes 10 --seed {seed}", 12, "java"),
    ),
    EvidenceTopic.AVAILABILITY: (
        _tool(
            "Chaos with network faults",
            "chaos --minutes 10 --seed {seed} --json",
            20,
            "java",
            "switch",
            summarize=_chaos_summary,
        ),
        _tool("Lasting network faults", "chaos.lasting --seed {seed}", 20, "switch"),
        _tool(
            "Lasting network faults, simulated",
            "simulate --story network --first {seed} --seeds 300 --workload records --workload offsets --jobs 2",
            15,
        ),
        _tool("Loss of a host", "machine_loss", 10),
        _tool("Loss of a rack", "machine_loss --racks", 10),
        _tool("Slow disks", "limping_disk", 8, "cc"),
        _tool("Kubernetes: 3, 5 and 3 pods", "kubernetes resize", 30, "kubernetes"),
        _tool("Kubernetes: draining hosts with local disks", "kubernetes local-disks", 45, "kubernetes"),
        _tool("Diagnoses of client failures", "troubles", 6, "java"),
    ),
    EvidenceTopic.COMPATIBILITY: (
        EvidenceTrial("Release tests", "make test-release", 120, ("root", "history"), summarize=_pytest_summary),
        _tool("Kubernetes: upgrade", "kubernetes upgrade", 15, "kubernetes", "history"),
        _tool(
            "Change data capture from PostgreSQL", "cdc.trial --seed {seed} --rounds 8", 15, "java", "minio", "postgres"
        ),
        EvidenceTrial("Kafka 4.4's tests with Java clients"),
        EvidenceTrial("Kafka 4.4's request tests"),
        EvidenceTrial("Kafka 4.4's older request tests"),
        EvidenceTrial("librdkafka 2.16's tests"),
        EvidenceTrial("franz-go 1.22's tests"),
    ),
    EvidenceTopic.LOAD: (
        _tool("Latency of an unrelated client during bursts", "bench.bursts", 8, "compiler"),
        _tool("50,000 empty groups", "bench.leftovers groups", 4, "compiler", is_compiled=True),
        _tool("Restart with 2,000 consumers", "fleet restart", 5, "compiler", is_compiled=True),
    ),
}
TRIALS: Final = tuple(trial for trials in CATALOG.values() for trial in trials)
