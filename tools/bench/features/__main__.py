"""Prints the CPU time of each feature as a ratio to that of a peer, at two sizes, the worst first.

python -m tools.bench.features               # all; needs kcat, and Kafka for compaction
python -m tools.bench.features sql consume   # the features whose names begin like this
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tools.bench.features.inputs import SHAPES
from tools.bench.features.measurements import MEASUREMENTS, Costs
from tools.bench.features.workload import FeatureWorkload
from tools.harness.sprawl_server import SprawlServer


def measure(names: Sequence[str], shapes: Sequence[str], sizes: Sequence[int]) -> dict[tuple[str, str], list[Costs]]:
    """Returns the costs at each size, by feature and shape."""
    costs: dict[tuple[str, str], list[Costs]] = {}
    with (
        tempfile.TemporaryDirectory(prefix="sprawl-features-") as scratch,
        SprawlServer(Path(scratch, "broker"), settings={"sprawl.forecast.enable": "false"}) as server,
    ):
        for shape in shapes:
            for size in sizes:
                load = FeatureWorkload(server, Path(scratch), shape, size)
                for name in names:
                    measurement = MEASUREMENTS[name]
                    if measurement.has_shapes or shape == shapes[0]:
                        print(f"{name}, {size:,} {shape} records", file=sys.stderr)
                        row = name, shape if measurement.has_shapes else ""
                        costs.setdefault(row, []).append(measurement.run(load))
    return costs


def _ratio(costs: Costs) -> float:
    own, peer = costs
    return own / max(peer, 0.001)


def main(words: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("prefixes", nargs="*", default=[""], metavar="FEATURE", help=", ".join(MEASUREMENTS))
    parser.add_argument("--records", type=int, default=100_000, help="the larger size; the other is a tenth of it")
    parser.add_argument("--shape", choices=SHAPES, action="append", help="6 or 40 fields (default: both)")
    arguments = parser.parse_args(words)
    names = [name for name in MEASUREMENTS if name.startswith(tuple(arguments.prefixes))]
    if not names:
        parser.error("no feature has such a name; see --help")

    sizes = max(arguments.records // 10, 1), arguments.records
    costs = measure(names, arguments.shape or list(SHAPES), sizes)
    print(f"| feature | records | peer | ratio at {sizes[0]:,} | ratio at {sizes[1]:,} | CPU s of Sprawl |")
    print("|---|---|---|---|---|---|")
    for (name, shape), (small, large) in sorted(costs.items(), key=lambda row: -_ratio(row[1][-1])):
        figures = f"{_ratio(small):.1f} | {_ratio(large):.1f} | {large[0]:.2f}"
        print(f"| {name} | {shape} | {MEASUREMENTS[name].peer} | {figures} |")


if __name__ == "__main__":
    main()
