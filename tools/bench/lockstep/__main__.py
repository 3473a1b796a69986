"""Prints instructions, calls and CPU time per batch, for this checkout and for a released commit.

The builds alternate, so that changes in the host's speed affect them equally. A ratio is the median of the turns'
ratios. CPU time includes all threads and the kernel, minus a broker's idle usage. Instructions and calls are those of
the event loop. They exclude timers, whose cost depends on elapsed time rather than on the number of batches.
"""

from __future__ import annotations

import argparse
import shutil
import statistics
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final

from tools.bench.lockstep.kinds import KindSamples, print_kinds, sample
from tools.bench.lockstep.nodes import CountedFunction, MeteredNodes
from tools.bench.lockstep.traffic import PARTITIONS, SHAPES, LockstepTraffic
from tools.compiled import compiled_build, obstacle
from tools.harness.earlier_version import earlier_version

_REPOSITORY: Final = Path(__file__).resolve().parents[3]
_BATCHES_OF_A_TURN: Final = 720
_COUNTED_ROUNDS: Final = 32
_SAMPLED_CPU_SECONDS: Final = 1.5
_REST_SECONDS: Final = 2.0
"""Long enough for the writes that a node puts off."""


@dataclass(slots=True)
class MeasuredBuild:
    name: str
    nodes: MeteredNodes
    traffic: LockstepTraffic
    microseconds: list[list[float]] = field(default_factory=list)
    """CPU time for a batch, by turn and node."""
    functions: list[list[CountedFunction]] = field(default_factory=list)
    """By node; empty if nothing was counted."""
    samples: list[KindSamples] = field(default_factory=list)
    """By node; empty if nothing was sampled."""

    def run(self, rounds: int, batches: int) -> None:
        for _ in range(rounds):
            self.traffic.round(batches)
            self.nodes.wait_until_idle()

    def run_for(self, cpu_seconds: float, node: int, batches: int) -> None:
        end = self.nodes.cpu_seconds()[node] + cpu_seconds
        while self.nodes.cpu_seconds()[node] < end:
            self.run(10, batches)


def measure_cpu(builds: list[MeasuredBuild], turns: int, batches: int) -> None:
    def used_since(before: list[list[float]]) -> list[list[float]]:
        return [
            [now - then for now, then in zip(build.nodes.cpu_seconds(), earlier, strict=True)]
            for build, earlier in zip(builds, before, strict=True)
        ]

    rounds = 10 * max(_BATCHES_OF_A_TURN // batches // 10, 1)
    time.sleep(_REST_SECONDS)
    before = [build.nodes.cpu_seconds() for build in builds]
    time.sleep(_REST_SECONDS)
    idle = used_since(before)
    for _ in range(turns):
        began = time.monotonic()
        before = [build.nodes.cpu_seconds() for build in builds]
        for _ in range(rounds // 10):
            for build in builds:
                build.run(10, batches)
        rests = (time.monotonic() - began) / _REST_SECONDS
        for build, used, resting in zip(builds, used_since(before), idle, strict=True):
            seconds = [busy - rest * rests for busy, rest in zip(used, resting, strict=True)]
            build.microseconds.append([node / (rounds * batches) * 1e6 for node in seconds])


def count(build: MeasuredBuild, batches: int) -> None:
    build.nodes.toggle_counting()
    build.run(_COUNTED_ROUNDS, batches)
    build.functions = [
        [function for function in functions if function.callback_runs >= _COUNTED_ROUNDS // 2]
        for functions in build.nodes.toggle_counting()
    ]


def print_totals(builds: list[MeasuredBuild], nodes: slice, batches: int) -> None:
    print(f"{'':12}{'instructions':>13}{'calls':>8}{'CPU, µs':>10}  CPU vs. first row (range)")
    for build in builds:
        counts = f"{'':21}"
        if build.functions:
            functions = list(chain.from_iterable(build.functions[nodes]))
            instructions = sum(function.instructions for function in functions)
            calls = sum(function.calls for function in functions)
            counts = f"{instructions / _COUNTED_ROUNDS / batches:13.0f}{calls / _COUNTED_ROUNDS / batches:8.1f}"
        cpu = ""
        if build.microseconds:
            pairs = zip(build.microseconds, builds[0].microseconds, strict=True)
            ratios = [sum(own[nodes]) / sum(first[nodes]) for own, first in pairs]
            cpu = f"{statistics.median(sum(turn[nodes]) for turn in build.microseconds):10.1f}"
            cpu += f"  {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        print(f"{build.name[-12:]:12}{counts}{cpu}")


def print_breakdown(builds: list[MeasuredBuild], node: int, batches: int, by: str) -> None:
    counted = [build for build in builds if build.functions]
    columns = []
    for build in counted:
        instructions, calls = Counter(), Counter()
        for function in build.functions[node]:
            place = function.module if by == "module" else f"{function.module}:{function.name}"
            instructions[place] += function.instructions / _COUNTED_ROUNDS / batches
            calls[place] += function.calls / _COUNTED_ROUNDS / batches
        columns.append((instructions, calls))
    places = {place for instructions, _ in columns for place, number in instructions.items() if number >= 2}
    print("".join(f"{build.name[-12:]:>14}" for build in counted), " instructions and calls")
    for place in sorted(places, key=lambda place: [-instructions[place] for instructions, _ in reversed(columns)]):
        print("".join(f"{instructions[place]:8.0f}{calls[place]:6.2f}" for instructions, calls in columns), "", place)


def compare(shape_name: str, trees: dict[str, Path], scratch: Path, options: argparse.Namespace) -> None:
    shape = SHAPES[shape_name]
    batches = options.batches or shape.batches
    settings = dict(setting.split("=", 1) for setting in options.set) | shape.settings
    with ExitStack() as running:
        started = {}
        for number, (name, tree) in enumerate(trees.items()):
            started[name] = MeteredNodes(scratch / f"{shape_name}-{number}", tree, shape.replicas, settings)
            started[name].start(wait=False)
            running.callback(started[name].stop)
        builds = []
        for name, nodes in started.items():
            nodes.wait_ready()
            traffic = running.enter_context(closing(LockstepTraffic(nodes.port, shape)))
            nodes.find_processes()
            builds.append(MeasuredBuild(name, nodes, traffic))
        for _ in range(2):  # the first batches of a log and of a producer take other ways
            for build in builds:
                build.run(4, PARTITIONS)
                build.run(8, batches)
            time.sleep(_REST_SECONDS / 2)
        if options.turns:
            measure_cpu(builds, options.turns, batches)
        for build in builds:
            if options.by == "kind":
                for node, pid in enumerate(build.nodes.node_pids[:2]):
                    build.samples.append(sample(pid, partial(build.run_for, _SAMPLED_CPU_SECONDS, node, batches)))
            count(build, batches)
    for node, role in enumerate(["leader", "follower"][: shape.replicas]):
        print(f"\n{shape_name}: {shape.about}; cost per batch on the {role}")
        print_totals(builds, slice(node, node + 1), batches)
        if options.by == "kind":
            for build in builds:
                print_kinds(build.name, build.samples[node])
        elif options.by:
            print_breakdown(builds, node, batches, options.by)
    if shape.replicas > 2:
        print(f"\n{shape_name}: cost per batch in the whole cluster")
        print_totals(builds, slice(None), batches)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.bench.lockstep", description=__doc__)
    parser.add_argument("shapes", nargs="*", metavar="SHAPE", help=f"{', '.join(SHAPES)} (default: all)")
    parser.add_argument("--beside", default="dbaf6f0", metavar="COMMIT", help="the commit to compare with, or 'none'")
    parser.add_argument("--compiled", action="store_true", help="add the compiled build; only bytecode is counted")
    parser.add_argument("--tree", type=Path, action="append", default=[], help="a build to use instead of the source")
    parser.add_argument(
        "--by", choices=["module", "function", "kind"], help="break the instructions down, or the time by kind"
    )
    parser.add_argument("--batches", type=int, help="batches per round (default: depends on the shape)")
    parser.add_argument("--turns", type=int, default=6, help="CPU time measurements; 0 only counts instructions")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for all brokers")
    options = parser.parse_args()
    if unknown := set(options.shapes) - set(SHAPES):
        parser.error(f"no such shape: {', '.join(sorted(unknown))}")
    if options.by == "kind" and not shutil.which("perf"):
        parser.error("--by kind needs perf: install linux-perf on Debian, or linux-tools-generic on Ubuntu")
    with tempfile.TemporaryDirectory(prefix="lockstep") as scratch:
        trees = {}
        if options.beside != "none":
            trees[options.beside] = earlier_version(options.beside, Path(scratch, "earlier")).parent
        if not options.tree:
            trees["source"] = _REPOSITORY
        if options.compiled and (reason := obstacle()):
            print(f"The compiled build is skipped, because {reason}.")
        elif options.compiled:
            trees["compiled"] = compiled_build()
        trees |= {str(tree): tree.resolve() for tree in options.tree}
        for shape_name in options.shapes or SHAPES:
            compare(shape_name, trees, Path(scratch), options)


if __name__ == "__main__":
    main()
