"""Evaluates the forecasts, and the balancer with them: `python -m tools.forecast --help`.

Without arguments it uses generated families of load (`synthetic`). With `--traces DIR` it uses the traces there:
*.csv or *.csv.gz with `series,timestamp,count`. The same input and seed give the same figures.
"""

from __future__ import annotations

import argparse
import json
import sys
from pathlib import Path

from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

from tools.arguments import bounded, existing_directory, program_parser, run_program
from tools.forecast import report as reports
from tools.forecast import speed, synthetic, traces
from tools.forecast.evaluation import FULLY, QUICKLY, ForecastReport, evaluate
from tools.forecast.replay import FULL
from tools.forecast.traces import TraceFamily

_SERIES, _DAYS = 8, 21
_QUICK_SERIES, _QUICK_DAYS = 3, 10
_WIDTH = 120
"""Least width of tables if the width of the screen is unknown."""
_EXAMPLE = """
Example: python -m tools.forecast --traces /data/traces --json > forecast.json
"""


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.forecast", __doc__, epilog=_EXAMPLE)
    parser.add_argument(
        "--traces",
        dest="directory",
        metavar="TRACES",
        type=existing_directory,
        help="A directory of *.csv or *.csv.gz: series,timestamp,count.",
    )
    parser.add_argument("--synthetic", dest="with_synthetic", action="store_true", help="Include generated traffic.")
    parser.add_argument("--json", dest="as_json", action="store_true", help="Print only JSON.")
    parser.add_argument("--quick", action="store_true", help="Use less data, to finish within a minute.")
    parser.add_argument("--seed", type=int, default=1, help="Seed for random choices.")
    parser.add_argument(
        "--full",
        type=bounded(float, 0.1, 1.0),
        default=FULL,
        help="Share of its capacity that the modelled cluster uses at its busiest.",
    )
    parser.add_argument(
        "--speed", dest="how_fast", action="store_true", help="Only how long one forecast of 2,000 partitions takes."
    )
    parser.add_argument("--charts", type=existing_directory, help="Draw the figures as SVG into this directory.")
    return parser


def main(
    *,
    directory: Path | None,
    with_synthetic: bool,
    as_json: bool,
    quick: bool,
    seed: int,
    full: float,
    how_fast: bool,
    charts: Path | None,
) -> None:
    if how_fast:
        measured = speed.measure()
        print(f"{measured.partitions} partitions: {measured.cpu:.0f} ms of CPU, {measured.wall:.0f} ms by the clock")
        return
    families: list[TraceFamily] = []
    notes: tuple[str, ...] = ()
    if directory is not None:
        found = traces.read(directory)
        families, notes = list(found.families), found.notes
        if not families and not with_synthetic:
            for note in notes:
                print(f"note: {note}", file=sys.stderr)
            print(f"Nothing in {directory} can be judged.", file=sys.stderr)
            if as_json:
                print(json.dumps(reports.as_json(ForecastReport((), (), notes)), indent=2))
            raise SystemExit(1)
    if directory is None or with_synthetic:
        families += synthetic.make(seed, _QUICK_SERIES if quick else _SERIES, _QUICK_DAYS if quick else _DAYS)
    columns = (TextColumn("{task.description:<60.60}"), BarColumn(), TimeElapsedColumn())
    with Progress(*columns, console=Console(stderr=True), transient=True) as progress:
        task = progress.add_task("reading", total=1.0)

        def tell(what: str, part: float) -> None:
            progress.update(task, description=what, completed=part)

        report = evaluate(families, QUICKLY if quick else FULLY, seed, full, notes=notes, tell=tell)
    if as_json:
        print(json.dumps(reports.as_json(report), indent=2))
    else:
        reports.show(report, Console(width=max(_WIDTH, Console().width)))
    if charts is not None:
        for path in reports.draw(report, charts):
            print(f"drawn: {path}", file=sys.stderr)


if __name__ == "__main__":
    run_program(main, command_line())
