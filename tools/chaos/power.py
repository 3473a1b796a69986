"""`python -m tools.chaos.power --nodes 3 --cuts 200`: cuts the power of real nodes under a real file system.

Each node has a disk that forgets unflushed writes (`volatile_disk.py`), and gets a new boot id with each cut. A third
of the rounds cut the power again during the recovery. `power_load.py` has the clients, and judges the logs at the end.
"""

from __future__ import annotations

import argparse
import os
import random
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from uuid import uuid4

from tools.arguments import UsageError, bounded, program_parser, run_program
from tools.chaos import isolation, small_wal
from tools.chaos.cluster import ChaosCluster
from tools.chaos.network import Direct
from tools.chaos.nodes import ChaosNode, NodeError
from tools.chaos.power_load import PowerLoad
from tools.chaos.timeline import FaultTimeline
from tools.chaos.volatile_disk import FILE_SYSTEMS, VolatileDisk
from tools.harness.server import UnavailableError

_SETTINGS: Final = {"log.cleaner.backoff.ms": "500", "log.retention.check.interval.ms": "2000"}
_IN_THE_RECOVERY: Final = 0.33
_RECORDS_BETWEEN_CUTS: Final = 400
_TIMEOUT_SECONDS: Final = 180.0
_ALARMING_LOG_LINE: Final = re.compile(r"damage|Traceback|records may be missing")
_WITHOUT_POWER: Final = re.compile(r"Read-only file system|Input/output error|key-value store .*: File exists")
"""Errors that a broker may log in the moment between the loss of its disk and its own end."""
_DAMAGE_SUMMARY: Final = "damaged replicas, excluded until they are repaired"


def alarms_in(lines: list[str]) -> list[str]:
    """Returns the log lines that report damage or a bug, unless the loss of the disk explains them."""
    return [
        line
        for previous, line in zip(["", *lines], lines, strict=False)
        if _ALARMING_LOG_LINE.search(line) and not _WITHOUT_POWER.search(previous if _DAMAGE_SUMMARY in line else line)
    ]


@dataclass(frozen=True, slots=True)
class PowerVariant:
    plain_partitions: int
    records_per_second: int
    producers: int
    flush_seconds: float
    has_small_wal: bool


_LIGHT_LOAD: Final = PowerVariant(
    plain_partitions=12, records_per_second=200, producers=1, flush_seconds=0, has_small_wal=False
)
_WAL_PRESSURE: Final = PowerVariant(
    plain_partitions=300, records_per_second=1000, producers=20, flush_seconds=0.005, has_small_wal=True
)


class _Rebooting(Direct):
    """Starts each node with the boot id of a file."""

    def __init__(self, directory: Path, nodes: Sequence[int]) -> None:
        super().__init__(nodes)
        self._directory = directory
        for node in nodes:
            self.reboot(node)

    def reboot(self, node: int) -> None:
        (self._directory / f"boot-{node}").write_text(f"{uuid4()}\n")

    def command(self, node: int) -> list[str]:
        script = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'
        boot_file = str(self._directory / f"boot-{node}")
        return ["unshare", "--mount", "--propagation", "slave", "sh", "-c", script, boot_file]


class PowerTrial:
    def __init__(
        self,
        cluster: ChaosCluster,
        network: _Rebooting,
        disks: dict[int, VolatileDisk],
        seed: int,
        variant: PowerVariant,
    ) -> None:
        self._cluster = cluster
        self._network = network
        self._disks = disks
        self._rng = random.Random(seed)
        self._variant = variant
        self._load = PowerLoad(
            cluster.bootstrap,
            len(disks),
            seed,
            plain_partitions=variant.plain_partitions,
            records_per_second=variant.records_per_second,
            producers=variant.producers,
        )
        self.counts: Counter[str] = Counter()

    def run(self, cuts: int) -> list[str]:
        """Returns the violated guarantees. Raises `NodeError` if the cluster does not recover."""
        while self.counts["cuts"] < cuts:
            self._until_progress()
            self._round()
            print(f"{self.counts['cuts']} cuts, {self._load.records} records, {self._load.commits} commits", flush=True)
        self._until_progress()
        problems = self._load.judge()
        self.counts.update(records=self._load.records, commits=self._load.commits)
        for node in self._cluster.nodes:
            lines = node.log_path.read_text(errors="replace").splitlines()
            self.counts["compactions"] += sum("compacted up to" in line for line in lines)
            problems += [f"node {node.number}: {line}" for line in alarms_in(lines)[:3]]
            if self._variant.has_small_wal:
                waits = sum(small_wal.ROTATION_WAIT in line for line in lines)
                self.counts["waits for a WAL rotation"] += waits
                if not waits:
                    problems.append(f"node {node.number}: no producer waited for a WAL rotation, so that is untested")
        return problems

    def _until_progress(self) -> None:
        load = self._load
        records, commits = load.records + _RECORDS_BETWEEN_CUTS, load.commits + 1
        if not _until(lambda: load.records >= records and load.commits >= commits, _TIMEOUT_SECONDS):
            raise NodeError(f"producers made no progress in {_TIMEOUT_SECONDS:.0f} s")
        time.sleep(self._rng.choices((0, 3, 35), (12, 7, 1))[0] * self._rng.random())

    def _round(self) -> None:
        rng, nodes = self._rng, self._cluster.nodes
        struck = rng.sample(nodes, rng.choice((rng.randint(1, len(nodes)), len(nodes))))
        for node in struck:
            _write_back_some(node, rng)
        if rng.random() < _IN_THE_RECOVERY:
            if rng.random() < 0.5:
                self._cut(struck, rng.randrange(8), seconds=5)
            for node in struck:
                node.kill()
                node.start()
            self._cut(struck, rng.randrange(120), seconds=30)
            self.counts["in a recovery"] += len(struck)
        else:
            self._cut(struck, rng.randrange(8), seconds=5)
        for node in struck:
            node.start()
        for node in nodes:
            if not _until(lambda node=node: not node.running or node.ready(), _TIMEOUT_SECONDS) or not node.running:
                raise NodeError(f"node {node.number} is not ready; its log is {node.log_path}")

    def _cut(self, nodes: Sequence[ChaosNode], flushes: int, *, seconds: float) -> None:
        """Cuts the power of these brokers once any of their disks has completed the given number of flushes."""
        disks = [self._disks[node.number] for node in nodes]
        for disk in disks:
            disk.fail_after(flushes)
        _until(lambda: not all(disk.has_power for disk in disks), seconds, pause=0.002)
        for disk in disks:
            disk.fail_now()
        for node in nodes:
            node.kill()
        for node, disk in zip(nodes, disks, strict=True):
            self.counts["cuts"] += 1
            self.counts["with lost sectors"] += disk.power_on() > 0
            self._network.reboot(node.number)


def _write_back_some(node: ChaosNode, rng: random.Random) -> None:
    """Sends the dirty pages of some files to the disk without a flush, as the kernel does when memory is short."""
    for path in [*node.data_directory.glob("*/*.log"), *node.data_directory.glob("*/*.wal")]:
        if rng.random() < 0.3:
            with suppress(FileNotFoundError), path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _write_small_wal_launcher(directory: Path) -> Path:
    launcher = directory / "sprawl"
    launcher.write_text(f'#!/bin/sh\nexec {shlex.join([sys.executable, "-P", small_wal.__file__])} "$@"\n')
    launcher.chmod(0o755)
    return launcher


def _until(condition: Callable[[], bool], seconds: float, *, pause: float = 0.1) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause)
    return True


def _obstacle(file_system: str) -> str:
    """Returns the reason why this machine cannot run the trial; empty if it can."""
    if os.geteuid() != 0:
        return "loop devices need root"
    missing = [path for path in ("/dev/fuse", "/dev/loop-control") if not Path(path).exists()]
    missing += [command for command in [f"mkfs.{file_system}"] if shutil.which(command) is None]
    return f"there is no {missing[0]} here" if missing else isolation.obstacle()


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.chaos.power", __doc__)
    parser.add_argument("--nodes", type=bounded(int, 1, 5), default=3, help="Number of nodes, and of replicas.")
    parser.add_argument("--cuts", type=bounded(int, 1), default=20, help="Power cuts. Each struck node counts.")
    parser.add_argument("--file-system", default="ext4", help=" or ".join(FILE_SYSTEMS))
    parser.add_argument("--seed", type=int, default=0, help="Chooses records, moments and lost sectors.")
    parser.add_argument(
        "--wal-pressure",
        action=argparse.BooleanOptionalAction,
        default=False,
        help="Makes producers wait for WAL rotations.",
    )
    return parser


def main(*, nodes: int, cuts: int, file_system: str, seed: int, wal_pressure: bool) -> None:
    if file_system not in FILE_SYSTEMS:
        raise UsageError(f"--file-system: use {' or '.join(FILE_SYSTEMS)}")
    if not isolation.inside():
        if obstacle := _obstacle(file_system):
            raise UsageError(f"power cuts are not possible: {obstacle}")
        raise SystemExit(isolation.run_in_namespaces("tools.chaos.power", sys.argv[1:]))
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["mount", "--make-rshared", "/"], check=True)  # so that an unmount reaches the nodes' namespaces
    directory = Path(tempfile.mkdtemp(prefix="sprawl-power-"))
    counts: Counter[str] = Counter()
    problems = _run(counts, directory, nodes, cuts, file_system, seed, _WAL_PRESSURE if wal_pressure else _LIGHT_LOAD)
    for problem in problems:
        print(f"- {problem}")
    if problems:
        print(f"violated: logs and disks are in {directory}")
        raise SystemExit(1)
    print(", ".join(f"{count:,} {name}" for name, count in counts.items()))
    print(
        f"All {counts['records']:,} acknowledged records and {counts['commits']:,} commits survived "
        f"{counts['cuts']:,} power cuts, of which {counts['in a recovery']:,} interrupted a recovery."
    )
    shutil.rmtree(directory)


def _run(
    counts: Counter[str], directory: Path, nodes: int, cuts: int, file_system: str, seed: int, variant: PowerVariant
) -> list[str]:
    replicas = {"offsets.topic.replication.factor": str(nodes), "min.insync.replicas": str(min(nodes, 2))}
    with ExitStack() as stack:
        network = stack.enter_context(closing(_Rebooting(directory, range(1, nodes + 1))))
        timeline = stack.enter_context(closing(FaultTimeline(directory / "timeline.jsonl")))
        cluster = ChaosCluster(directory, nodes, network, timeline, disk_mb=0, settings=_SETTINGS | replicas)
        disks = {
            node.number: stack.enter_context(closing(VolatileDisk(node.disk, file_system, seed + node.number)))
            for node in cluster.nodes
        }
        stack.callback(cluster.keep_disks)
        stack.callback(cluster.kill)

        for node in cluster.nodes:
            disks[node.number].delay_flushes(variant.flush_seconds)
            if variant.has_small_wal:
                node.program = _write_small_wal_launcher(node.directory)

        try:
            cluster.start()
            trial = PowerTrial(cluster, network, disks, seed, variant)
            problems = trial.run(cuts)
        except (NodeError, UnavailableError) as problem:
            return [str(problem)]
        counts.update(trial.counts)
        return problems


if __name__ == "__main__":
    run_program(main, command_line())
