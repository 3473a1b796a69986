"""Prints the RSS of each broker 20 times during a long run: `python -m tools.bench.lockstep.memory BUILD`.

Memory first grows until the caches are full. A leak makes it grow to the end. A million batches take 170 MB of disk.
"""

from __future__ import annotations

import argparse
import math
import tempfile
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Final

import psutil

from tools.bench.lockstep.nodes import MeteredNodes
from tools.bench.lockstep.traffic import PARTITIONS, SHAPES, LockstepTraffic

_READINGS: Final = 20


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.bench.lockstep.memory", description=__doc__)
    parser.add_argument("tree", type=Path, metavar="BUILD", help="a compiled build, or a checkout")
    parser.add_argument("--shape", choices=SHAPES, default="java")
    parser.add_argument("--batches", type=int, default=10_000_000)
    options = parser.parse_args()
    shape = replace(SHAPES[options.shape], value_bytes=20)
    rounds = math.ceil(options.batches / PARTITIONS / _READINGS)
    with (
        tempfile.TemporaryDirectory(prefix="lockstep") as scratch,
        MeteredNodes(Path(scratch), options.tree.resolve(), shape.replicas, shape.settings) as nodes,
        closing(LockstepTraffic(nodes.port, shape)) as traffic,
    ):
        nodes.find_processes()
        for reading in range(1, _READINGS + 1):
            for _ in range(rounds):
                traffic.round(PARTITIONS)
            megabytes = (f"{psutil.Process(pid).memory_info().rss / 1e6:8.1f} MB" for pid in nodes.node_pids)
            print(f"{reading * rounds * PARTITIONS:12,} batches", *megabytes, flush=True)


if __name__ == "__main__":
    main()
