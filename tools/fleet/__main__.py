"""Runs one trial. The last line of the output is its summary, and the exit code is 1 if it misses its target."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from tools.fleet.consumers import restart_trial
from tools.fleet.stalls import stalls_trial


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.fleet", description=__doc__)
    parser.add_argument("--log", type=Path, help="keep the brokers' log in this file")
    trials = parser.add_subparsers(required=True)

    stalls = trials.add_parser("stalls", help="report the longest event loop iterations; needs 12 GB of disk")
    stalls.add_argument("--consumers", type=int, default=1000)
    stalls.add_argument("--show", type=int, default=3, help="iterations per phase, by duration and by CPU time")
    stalls.set_defaults(trial=stalls_trial)

    restart = trials.add_parser("restart", help="restart a broker whose consumers use TLS and SCRAM")
    restart.add_argument("--consumers", type=int, default=2000)
    restart.set_defaults(trial=restart_trial)

    options = vars(parser.parse_args())
    trial = options.pop("trial")
    log = options.pop("log")
    with tempfile.TemporaryDirectory(prefix="fleet-") as directory:
        try:
            sys.exit(0 if trial(Path(directory), **options) else 1)
        finally:
            if log is not None:
                shutil.copy(Path(directory, "server.out"), log)


if __name__ == "__main__":
    main()
