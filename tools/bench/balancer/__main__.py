"""Compares end-to-end latency with the balancer off and with default settings. Requires root and cgroup CPU quotas.

Each run uses a new cluster of three brokers. Progress goes to standard error, and a Markdown table to standard output.
"""

from __future__ import annotations

import argparse
import resource
import signal
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path

from tools.bench.balancer.scenarios import SCENARIOS, BalancerVariant
from tools.bench.balancer.table import markdown
from tools.bench.balancer.trial import BalancerRunResult, ScenarioTrials
from tools.bench.cpu_quotas import QuotasUnavailableError


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.bench.balancer", description=__doc__)
    parser.add_argument("--scenarios", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--no-forecast", action="store_true", help="omit the runs with a replayed history")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--cores", type=float, default=0.15, help="CPU share of each broker (default: %(default)s)")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stops the brokers and removes the cgroups
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))  # each consumer has about a dozen descriptors
    results: defaultdict[tuple[str, BalancerVariant], list[BalancerRunResult]] = defaultdict(list)
    for name in options.scenarios:
        scenario = SCENARIOS[name]
        trials = ScenarioTrials(scenario, options.cores, _progress)
        for variant in scenario.variants * options.rounds:
            if options.no_forecast and scenario.recurs and variant is BalancerVariant.DEFAULT:
                continue
            _progress(f"{name}, balancer {variant.value}")
            with tempfile.TemporaryDirectory(prefix="sprawl-balancer-") as directory:
                try:
                    result = trials.run(variant, Path(directory))
                except QuotasUnavailableError as problem:
                    sys.exit(f"Cannot limit the brokers' CPU: {problem}. Run the benchmark as root on Linux.")
            _progress(str(result))
            results[scenario.title, variant].append(result)
    print(markdown(results))


def _progress(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, file=sys.stderr, flush=True)


if __name__ == "__main__":
    main()
