"""`python -m tools.kubernetes [TRIAL]`. Exit code 1: the trial has failed; 3: this machine cannot run the rig."""

from __future__ import annotations

import argparse
import os
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Final

from tools.arguments import UsageError, bounded, program_parser, run_program
from tools.harness.earlier_version import NoHistoryError
from tools.kubernetes.host import RigError, missing_requirements, run_isolated
from tools.kubernetes.rig import KubernetesRig
from tools.kubernetes.trials import TRIALS

UNFIT_MACHINE: Final = 3


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.kubernetes", __doc__)
    parser.add_argument("trial", nargs="?", default="short", help=f"One of: {', '.join(TRIALS)}.")
    parser.add_argument("--nodes-per-pod", type=bounded(int, 1), default=1)
    parser.add_argument(
        "--keep",
        action=argparse.BooleanOptionalAction,
        default=False,
        help="Keep logs and volumes after a success, too.",
    )
    parser.add_argument("--isolated-in", type=Path, help=argparse.SUPPRESS)
    return parser


def main(*, trial: str, nodes_per_pod: int, keep: bool, isolated_in: Path | None) -> None:
    """Run the Helm chart against Kubernetes' API server and controllers, while a producer writes."""
    if trial not in TRIALS:
        raise UsageError(f"the trials are {', '.join(TRIALS)}")
    if isolated_in is not None and os.getpid() == 1:
        raise SystemExit(_run(trial, nodes_per_pod, isolated_in))
    if missing := missing_requirements():
        print("The rig cannot run here:", *missing, sep="\n- ")
        raise SystemExit(UNFIT_MACHINE)
    directory = tempfile.mkdtemp(prefix=f"sprawl-kubernetes-{trial}-")
    print(f"Logs and volumes are in {directory}, and stay after a failure.", flush=True)
    code = run_isolated(["-m", "tools.kubernetes", *sys.argv[1:], f"--isolated-in={directory}"])
    if not code and not keep:
        shutil.rmtree(directory)
    raise SystemExit(code)


def _run(trial: str, nodes_per_pod: int, directory: Path) -> int:
    os.umask(0o022)
    try:
        result = TRIALS[trial].run(KubernetesRig(directory, TRIALS[trial].first_version), nodes_per_pod)
    except (RigError, NoHistoryError) as problem:
        print(problem)
        return 1
    print(result)
    return 0 if result.is_good else 1


if __name__ == "__main__":
    run_program(main, command_line())
