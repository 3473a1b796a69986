"""`python -m tools.kubernetes [TRIAL]`. Exit code 1: the trial has failed; 3: this machine cannot run the rig."""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Annotated, Final

import typer

from tools.harness.earlier_version import NoHistoryError
from tools.kubernetes.host import RigError, missing_requirements, run_isolated
from tools.kubernetes.rig import KubernetesRig
from tools.kubernetes.trials import TRIALS

UNFIT_MACHINE: Final = 3


def main(
    trial: Annotated[str, typer.Argument(help=f"One of: {', '.join(TRIALS)}.")] = "short",
    nodes_per_pod: Annotated[int, typer.Option(min=1)] = 1,
    keep: Annotated[bool, typer.Option(help="Keep logs and volumes after a success, too.")] = False,
    isolated_in: Annotated[Path | None, typer.Option(hidden=True)] = None,
) -> None:
    """Run the Helm chart against Kubernetes' API server and controllers, while a producer writes."""
    if trial not in TRIALS:
        raise typer.BadParameter(f"the trials are {', '.join(TRIALS)}")
    if isolated_in is not None and os.getpid() == 1:
        raise typer.Exit(_run(trial, nodes_per_pod, isolated_in))
    if missing := missing_requirements():
        print("The rig cannot run here:", *missing, sep="\n- ")
        raise typer.Exit(UNFIT_MACHINE)
    directory = tempfile.mkdtemp(prefix=f"sprawl-kubernetes-{trial}-")
    print(f"Logs and volumes are in {directory}, and stay after a failure.", flush=True)
    code = run_isolated(["-m", "tools.kubernetes", *sys.argv[1:], f"--isolated-in={directory}"])
    if not code and not keep:
        shutil.rmtree(directory)
    raise typer.Exit(code)


def _run(trial: str, nodes_per_pod: int, directory: Path) -> int:
    os.umask(0o022)
    try:
        result = TRIALS[trial].run(KubernetesRig(directory), nodes_per_pod)
    except (RigError, NoHistoryError) as problem:
        print(problem)
        return 1
    print(result)
    return 0 if result.is_good else 1


if __name__ == "__main__":
    typer.run(main)
