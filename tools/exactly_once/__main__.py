"""`python -m tools.exactly_once copier --minutes 10`: exactly-once applications while nodes are killed."""

from __future__ import annotations

import random
import shutil
import tempfile
from enum import Enum
from pathlib import Path
from typing import Annotated, Final

import typer

from tools.chaos.faults import OF_DISKLESS, OF_STORE, ChaosKind
from tools.exactly_once.coins import Coins
from tools.exactly_once.copier import Copier
from tools.exactly_once.course import ExactlyOncePlan, run
from tools.exactly_once.streams import StreamsGroups, StreamsSmoke
from tools.exactly_once.workload import ExactlyOnceWorkload
from tools.sharing.http_workload import HttpSharing
from tools.sharing.keyed_workload import KeyedSharing
from tools.sharing.workload import Sharing


class WorkloadName(Enum):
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


def main(
    workload: Annotated[WorkloadName, typer.Argument(help="The applications.")],
    minutes: Annotated[float, typer.Option(help="Minutes with faults.", min=0.1)] = 5.0,
    seed: Annotated[int | None, typer.Option(help="Chooses the faults. Default: a random one.")] = None,
    kinds: Annotated[
        str | None, typer.Option(help="Faults, with commas between. Default: all that are possible.")
    ] = None,
    pause: Annotated[float, typer.Option(help="Seconds between two faults of nodes, at most.", min=0.1)] = 20.0,
    keep: Annotated[bool, typer.Option("--keep", help="Keep all logs even if all was well.")] = False,
    diskless: Annotated[
        bool, typer.Option("--diskless", help="Keep the records in MinIO only, with faults there too.")
    ] = False,
    setting: Annotated[list[str] | None, typer.Option("--set", help="A node's setting, KEY=VALUE.")] = None,
) -> None:
    possible = _POSSIBLE | (_DISKLESS if diskless else frozenset())
    known = ", ".join(sorted(each.value for each in possible))
    chosen = tuple(ChaosKind(each.strip()) for each in (known if kinds is None else kinds).split(","))
    if not possible.issuperset(chosen):
        raise typer.BadParameter(f"only {known} are possible; tools.chaos has the others", param_hint="--kinds")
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
    typer.echo(f"{workload.value}, seed {plan.seed}, in {plan.directory}")
    outcome = run(plan, _WORKLOADS[workload], typer.echo)
    for counts in (outcome.faults, outcome.applications):
        typer.echo(", ".join(f"{name}: {count}" for name, count in counts.items()))
    for problem in outcome.problems:
        typer.echo(f"wrong: {problem}")
    figures = ", ".join(f"{name}: {count:,}" for name, count in outcome.figures.items())
    typer.echo(
        f"The applications ran through {outcome.faults.total()} faults of brokers and {outcome.applications.total()} "
        f"of their own ({figures}). The check found {len(outcome.problems)} problems."
    )
    if not outcome.problems and not keep:
        shutil.rmtree(directory, ignore_errors=True)
    raise typer.Exit(1 if outcome.problems else 0)


if __name__ == "__main__":
    app = typer.Typer(add_completion=False, pretty_exceptions_enable=False)
    app.command()(main)
    app()
