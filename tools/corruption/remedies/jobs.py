"""Runs cases on copies of one prepared cluster for each shape."""

from __future__ import annotations

import sys
import textwrap
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tools.corruption.matrix import SimulatedMatrix, enable_logging, in_fork, simulated_matrix
from tools.corruption.remedies.cases import SHAPES, RemedyCase
from tools.corruption.remedies.trial import RemedyResult, RemedyTrial, prepare_for_remedies
from tools.corruption.site import ClusterShape


@contextmanager
def prepared_cluster(seed: int, shape: ClusterShape) -> Iterator[SimulatedMatrix]:
    with simulated_matrix(seed, shape) as matrix:
        matrix.simulation.run(prepare_for_remedies(matrix.trial))
        yield matrix


def run_case(matrix: SimulatedMatrix, case: RemedyCase) -> RemedyResult:
    """Consumes the cluster, unless it is called through `in_fork`."""
    return matrix.simulation.run(RemedyTrial(matrix.trial, matrix.site, case).run())


@dataclass(frozen=True, slots=True)
class RemedyJob:
    """The cases of one process, which reports its progress on stderr."""

    cases: Sequence[RemedyCase]
    seed: int
    logs: Path | None

    def run(self) -> list[RemedyResult]:
        enable_logging(self.logs)
        results: list[RemedyResult] = []
        for shape in SHAPES:
            if cases := [case for case in self.cases if case.shape == shape]:
                with prepared_cluster(self.seed, shape) as matrix:
                    for case in cases:
                        print(f"case {len(results) + 1} of {len(self.cases)}: {case}", file=sys.stderr)
                        results.append(in_fork(run_case, matrix, case))
                        self._report(results[-1])
        return results

    def _report(self, result: RemedyResult) -> None:
        for failure in result.failures:
            print(f"FAILED: {textwrap.shorten(failure, 600)}", file=sys.stderr)
        if result.failures:
            print(f"    python -m tools.corruption --seed {self.seed} --case {result.case}", file=sys.stderr)
