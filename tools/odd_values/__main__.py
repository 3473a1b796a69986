"""python -m tools.odd_values [--seed N] [--endpoints REGEX] [--sampled]"""

from __future__ import annotations

import argparse
import logging
import sys

from tools.odd_values.run import OddValuesPlan, log, run_odd_values


def main() -> int:
    parser = argparse.ArgumentParser(description="Sends odd values to every field of every HTTP route and Kafka API.")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--endpoints", default=".*", help="regular expression, such as 'createTopic|CreateTopics'")
    parser.add_argument("--sampled", action="store_true", help="send only a part of the values, as CI does")
    arguments = parser.parse_args()
    progress = logging.StreamHandler()
    progress.setFormatter(logging.Formatter("%(relativeCreated)7d ms  %(message)s"))
    log.addHandler(progress)
    log.setLevel(logging.INFO)
    report = run_odd_values(OddValuesPlan(arguments.seed, arguments.endpoints, arguments.sampled))
    print(*report.problems, sep="\n")
    requests = f"{report.requests} requests ({report.accepted} accepted)"
    print(f"{report.endpoints} endpoints, {requests}, {len(report.problems)} problems")
    return 1 if report.problems else 0


sys.exit(main())
