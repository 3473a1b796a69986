"""`python -m tools.exactly_once copier --minutes 10`: exactly-once applications while nodes are killed."""

from __future__ import annotations

import argparse
import random
import shutil
import tempfile
from enum import StrEnum
from pathlib import Path
from typing import Final

from tools.arguments import UsageError, bounded, program_parser, run_program
from tools.chaos.faults import OF_DISKLESS, OF_STORE, ChaosKind
from tools.exactly_once.coins import Coins
from tools.exactly_once.copier import Copier
from tools.exactly_once.course import ExactlyOncePlan, run
from tools.exactly_once.streams import StreamsGroups, StreamsSmoke
from tools.exactly_once.workload import ExactlyOnceWorkload
from tools.sharing.http_workload import HttpSharing
from tools.sharing.keyed_workload import KeyedSharing
from tools.sharing.workload import Sharing


class WorkloadName(StrEnum):
    COINS = "coins"
    COPIER = "copier"
    SHARING = "sharing"
    SHARING_BY_KEY = "sharing-by-key"
    SHARING_OVER_HTTP = "sharing-over-http"
    STREAMS = "streams"
    STREAMS_GROUPS = "streams-groups"


_POSSIBLE: Final = frozenset({ChaosKind.KILL, ChaosKind.PAUSE, ChaosKind.RESTART})
_DISKLESS: Final = OF_STORE | OF_DISKLESS
_WORKLOADS: Final[dict[WorkloadName, type[ExactlyOnceWorkload]]] = {
    WorkloadName.COINS: Coins,
    WorkloadName.COPIER: Copier,
    WorkloadName.SHARING: Sharing,
    WorkloadName.SHARING_BY_KEY: KeyedSharing,
    WorkloadName.SHARING_OVER_HTTP: HttpSharing,
    WorkloadName.STREAMS: StreamsSmoke,
    WorkloadName.STREAMS_GROUPS: StreamsGroups,
}


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.exactly_once", __doc__)
    parser.add_argument("workload", type=WorkloadName, choices=list(WorkloadName), help="The applications.")
    parser.add_argument("--minutes", type=bounded(float, 0.1), default=5.0, help="Minutes with faults.")
    parser.add_argument("--seed", type=int, help="Chooses the faults. Default: a random one.")
    parser.add_argument("--kinds", help="Faults, with commas between. Default: all that are possible.")
    parser.add_argument(
        "--pause", type=bounded(float, 0.1), default=20.0, help="Seconds between two faults of nodes, at most."
    )
    parser.add_argument("--keep", action="store_true", help="Keep all logs even if all was well.")
    parser.add_argument(
        "--diskless", action="store_true", help="Keep the records in MinIO only, with faults there too."
    )
    parser.add_argument("--set", dest="setting", metavar="SET", action="append", help="A node's setting, KEY=VALUE.")
    return parser


def main(
    *,
    workload: WorkloadName,
    minutes: float,
    seed: int | None,
    kinds: str | None,
    pause: float,
    keep: bool,
    diskless: bool,
    setting: list[str] | None,
) -> None:
    possible = _POSSIBLE | (_DISKLESS if diskless else frozenset())
    known = ", ".join(sorted(each.value for each in possible))
    chosen = tuple(ChaosKind(each.strip()) for each in (known if kinds is None else kinds).split(","))
    if not possible.issuperset(chosen):
        raise UsageError(f"--kinds: only {known} are possible; tools.chaos has the others")
    directory = Path(tempfile.mkdtemp(prefix="sprawl-exactly-once-"))
    plan = ExactlyOncePlan(
        directory=directory / "run",
        seconds=minutes * 60,
        seed=random.SystemRandom().randrange(1 << 31) if seed is None else seed,
        kinds=chosen,
        pause=pause,
        settings=dict(each.split("=", 1) for each in setting or []),
        diskless=diskless,
    )
    print(f"{workload.value}, seed {plan.seed}, in {plan.directory}")
    outcome = run(plan, _WORKLOADS[workload], print)
    for counts in (outcome.faults, outcome.applications):
        print(", ".join(f"{name}: {count}" for name, count in counts.items()))
    for problem in outcome.problems:
        print(f"wrong: {problem}")
    figures = ", ".join(f"{name}: {count:,}" for name, count in outcome.figures.items())
    print(
        f"The applications ran through {outcome.faults.total()} faults of brokers and {outcome.applications.total()} "
        f"of their own ({figures}). The check found {len(outcome.problems)} problems."
    )
    if not outcome.problems and not keep:
        shutil.rmtree(directory, ignore_errors=True)
    raise SystemExit(1 if outcome.problems else 0)


if __name__ == "__main__":
    run_program(main, command_line())
