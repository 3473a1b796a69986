"""`python -m tools.chaos --nodes 3 --minutes 10`: real brokers, clients and faults (docs/inside/tests.md)."""

from __future__ import annotations

import argparse
import json
import random
import shutil
import signal
import sys
import tempfile
from pathlib import Path
from types import FrameType
from typing import Final

from rich.console import Console

from tools.arguments import UsageError, bounded, program_parser, run_program
from tools.chaos import isolation, store
from tools.chaos.clients import java_missing
from tools.chaos.course import REPLICAS, ChaosPlan, Run
from tools.chaos.faults import OF_DISK, OF_DISKLESS, OF_STORE, ChaosKind
from tools.chaos.report import show, summary
from tools.chaos.screen import Screen

_KINDS: Final = ", ".join(kind.value for kind in ChaosKind)


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.chaos", __doc__)
    parser.add_argument("--nodes", type=bounded(int, 3, 5), default=3, help="Number of nodes.")
    parser.add_argument("--minutes", type=bounded(float, 0.1), default=5.0, help="Minutes with faults.")
    parser.add_argument("--seed", type=int, help="Chooses the faults. Default: a random one.")
    parser.add_argument("--kinds", help=f"Kinds of faults, with commas: {_KINDS}.")
    parser.add_argument("--json", dest="as_json", action="store_true", help="Print the result as JSON.")
    parser.add_argument("--directory", type=Path, help="Directory for all files; must not exist yet.")
    parser.add_argument("--keep", action="store_true", help="Keep the directory after a successful run.")
    parser.add_argument("--no-java", action="store_true", help="librdkafka only.")
    parser.add_argument("--loopback", action="store_true", help="No namespaces: relays on the loopback device.")
    parser.add_argument("--rate", type=bounded(float, 1.0), default=40.0, help="Records per second of each producer.")
    parser.add_argument(
        "--pause",
        type=bounded(float, 0.1),
        default=8.0,
        help="Largest number of seconds between two faults of a track.",
    )
    parser.add_argument(
        "--round",
        dest="round_seconds",
        metavar="ROUND",
        type=float,
        default=60.0,
        help="Seconds with faults between two checks.",
    )
    parser.add_argument(
        "--tier", action="store_true", help="Upload closed segments to a MinIO server, with faults there too."
    )
    parser.add_argument("--set", dest="setting", metavar="SET", action="append", help="A node's setting, KEY=VALUE.")
    return parser


def main(
    *,
    nodes: int,
    minutes: float,
    seed: int | None,
    kinds: str | None,
    as_json: bool,
    directory: Path | None,
    keep: bool,
    no_java: bool,
    loopback: bool,
    rate: float,
    pause: float,
    round_seconds: float,
    tier: bool,
    setting: list[str] | None,
) -> None:
    console = Console(stderr=as_json)
    isolated = isolation.inside()
    if not isolated and not loopback:
        obstacle = isolation.obstacle()
        if not obstacle:
            raise SystemExit(isolation.run_in_namespaces("tools.chaos", sys.argv[1:]))
        console.print(
            f"left out: full disks, and relays on the loopback device are the network, for {obstacle}", highlight=False
        )
    wanted = list(ChaosKind) if kinds is None else [ChaosKind(each) for each in kinds.split(",")]
    possible = [kind for kind in wanted if (isolated or kind not in OF_DISK) and (tier or kind not in OF_STORE)]
    possible = [kind for kind in possible if kind not in OF_DISKLESS]  # `tools.exactly_once` has these
    if nodes <= REPLICAS and kinds is None:
        possible.remove(ChaosKind.DRAIN)  # no node can be spared, so the cluster refuses
    if not possible:
        raise UsageError("--kinds: none of these faults is possible here")
    if tier and (why := store.obstacle()):
        raise UsageError(f"--tier: there is no object store here: {why}")
    lacking = "--no-java" if no_java else java_missing()
    if lacking:
        console.print(f"left out: the Java clients, for {lacking}", highlight=False)
    where = directory or Path(tempfile.mkdtemp(prefix="sprawl-chaos-")) / "run"
    plan = ChaosPlan(
        directory=where,
        nodes=nodes,
        seconds=minutes * 60,
        seed=random.SystemRandom().randrange(1 << 31) if seed is None else seed,
        kinds=tuple(possible),
        isolated=isolated,
        java=not lacking,
        rate=rate,
        pause=pause,
        round_seconds=round_seconds,
        settings=dict(each.split("=", 1) for each in setting or []),
        tier=tier,
    )
    console.print(f"seed {plan.seed}, {nodes} nodes, in {where}", highlight=False, soft_wrap=True)
    run = Run(
        plan,
        (lambda _: None)
        if console.is_terminal
        else (lambda line: console.print(line, highlight=False, soft_wrap=True)),
    )
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, _interrupt)
    with Screen(run, console):
        outcome = run.go()
    show(plan, outcome, console)
    if as_json:
        print(json.dumps(summary(plan, outcome)))
    if not outcome.problems and not keep and directory is None:
        shutil.rmtree(where.parent, ignore_errors=True)
    raise SystemExit(1 if outcome.problems else 0)


def _interrupt(number: int, frame: FrameType | None) -> None:
    """Handles only the first Ctrl-C, so that the orderly shutdown is not interrupted."""
    for each in (signal.SIGINT, signal.SIGTERM):
        signal.signal(each, signal.SIG_IGN)
    raise KeyboardInterrupt


if __name__ == "__main__":
    run_program(main, command_line())
