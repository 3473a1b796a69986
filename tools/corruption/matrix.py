"""Plans the rounds, runs them on simulated or real brokers, and traces a failed round to its cases."""

from __future__ import annotations

import asyncio
import gc
import logging
import multiprocessing
import random
import sys
import tempfile
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from pathlib import Path

from tools.corruption.advice import OperatorAction
from tools.corruption.bucket import BUCKET_CASES, damage_bucket
from tools.corruption.cases import (
    DamageCase,
    DamageMoment,
    DamageRound,
    Listing,
    cases_in,
    one_file_per_moment,
    rotation,
    rounds_of,
    topic_of,
)
from tools.corruption.real_site import RealSite
from tools.corruption.simulated_site import SimulatedSite, running_host
from tools.corruption.site import REPLICATED, VICTIM, ClusterShape
from tools.corruption.trial import DamageTrial, RoundResult
from tools.simulate.http_api import serving_http
from tools.simulated_runtime import Simulation


@dataclass(frozen=True, slots=True)
class SimulatedMatrix:
    """A prepared cluster. Each method consumes it, unless it is called through `in_fork`."""

    simulation: Simulation
    site: SimulatedSite
    trial: DamageTrial

    def cases(self, moment: DamageMoment) -> list[DamageCase]:
        self.simulation.run(self.trial.interrupt(moment))
        return cases_in(self.site.listing(VICTIM), self.trial.earlier, moment)

    def run(self, round_: DamageRound) -> RoundResult:
        if round_.cases and round_.cases[0] in BUCKET_CASES:
            return self.simulation.run(damage_bucket(self.trial, self.site.bucket, *round_.cases))
        return self.simulation.run(self.trial.run(round_))


@contextmanager
def simulated_matrix(seed: int, shape: ClusterShape = REPLICATED) -> Iterator[SimulatedMatrix]:
    with (
        serving_http(),
        Simulation(seed, strict=False) as simulation,
        closing(SimulatedSite(simulation, shape)) as site,
    ):
        trial = DamageTrial(site, seed)
        simulation.run(trial.populate())
        simulation.run(trial.prepare())
        yield SimulatedMatrix(simulation, site, trial)


def in_fork[T](work: Callable[..., T], *arguments: object) -> T:
    """Runs `work` in a copy of this process. Preparing a cluster costs more than a round, so rounds share one."""

    def child() -> None:
        gc.disable()
        sender.send(work(*arguments))

    receiver, sender = multiprocessing.Pipe(duplex=False)
    process = multiprocessing.get_context("fork").Process(target=child)
    with sender:
        process.start()
    try:
        with receiver:
            return receiver.recv()
    finally:
        process.join()


class RealMatrix:
    """Runs rounds on the same real brokers, and replaces them after a failure."""

    def __init__(self, seed: int, logs: Path | None = None) -> None:
        self._seed = seed
        self._logs = logs
        self._runner = asyncio.Runner()
        self._cluster = ExitStack()
        self._trial: DamageTrial | None = None
        self._is_prepared = False

    def close(self) -> None:
        self._cluster.close()
        self._runner.close()

    def cases(self) -> list[DamageCase]:
        trial = self._prepared()
        return cases_in(trial.site.listing(VICTIM), trial.earlier, DamageMoment.RUNNING)

    def run(self, round_: DamageRound) -> RoundResult:
        result = self._runner.run(self._prepared().run(round_))
        self._is_prepared = False
        if result.failure:
            self._cluster.close()
            self._trial = None
        return result

    def listing(self) -> Listing:
        assert self._trial is not None, "a round has passed"
        return self._trial.site.listing(VICTIM)

    def _prepared(self) -> DamageTrial:
        if self._trial is None:
            parent = self._logs or self._cluster.enter_context(tempfile.TemporaryDirectory(prefix="corruption-"))
            site = self._cluster.enter_context(closing(RealSite(Path(tempfile.mkdtemp(dir=parent)))))
            self._trial = DamageTrial(site, self._seed)
            self._cluster.callback(self._trial.client.close)
            self._runner.run(self._trial.populate())
        if not self._is_prepared:
            self._runner.run(self._trial.prepare())
            self._is_prepared = True
        return self._trial


def simulated_cases(seed: int) -> list[DamageCase]:
    with simulated_matrix(seed) as matrix:
        return [case for moment in DamageMoment for case in in_fork(matrix.cases, moment)] + [*BUCKET_CASES]


def real_only_cases(real: Sequence[DamageCase], simulated_kinds: Collection[str]) -> list[DamageCase]:
    """Returns the cases of the kinds of files that the simulation lacks, at all moments."""
    return [
        replace(case, moment=moment) for case in real if case.kind not in simulated_kinds for moment in DamageMoment
    ]


def reduced(cases: Sequence[DamageCase], brokers: BrokerKind, seed: int) -> list[DamageCase]:
    """Returns the cases of a default run. Real rounds are slow, so there each damage of a kind gets only one moment."""
    if brokers is BrokerKind.REAL:
        moments = list(DamageMoment)
        cases = [
            case for case in cases if case.moment is moments[rotation(case.kind, case.damage, seed) % len(moments)]
        ]
    return one_file_per_moment(cases, seed)


def plan(cases: Sequence[DamageCase], seed: int) -> list[DamageRound]:
    """Returns the rounds in a seeded random order, so that any prefix is a sample."""
    rng = random.Random(seed)
    rounds = rounds_of((case for case in cases if case not in BUCKET_CASES), rng)
    rounds += [DamageRound(case.moment, (case,)) for case in cases if case in BUCKET_CASES]
    rng.shuffle(rounds)
    return rounds


def isolated(round_: DamageRound, run: Callable[[DamageRound], RoundResult]) -> list[RoundResult]:
    """Runs a round, and splits it until each failure has one case, or occurs only with all its cases together.

    A round is also split if the advice was to replace the data directory, because that hides all other damage.
    """
    result = run(round_)
    cases = result.applied
    is_replaced = OperatorAction.REPLACE_DIRECTORY in result.actions
    if not (result.failure or is_replaced) or len(cases) < 2:
        return [result]

    suspects = tuple(case for case in cases if result.failure.startswith(f"{topic_of(case.kind)}-"))
    first = suspects if 0 < len(suspects) < len(cases) else cases[: len(cases) // 2]
    second = tuple(case for case in cases if case not in first)
    parts = [part for half in (first, second) for part in isolated(replace(round_, cases=half), run)]
    return parts if not result.failure or any(part.failure for part in parts) else [result]


class BrokerKind(StrEnum):
    SIMULATED = "simulated"
    REAL = "real"


@dataclass(frozen=True, slots=True)
class MatrixJob:
    """The rounds of one process, which reports its progress on stderr."""

    brokers: BrokerKind
    rounds: Sequence[DamageRound]
    seed: int
    logs: Path | None

    def run(self) -> list[RoundResult]:
        enable_logging(self.logs)
        if self.brokers is BrokerKind.REAL:
            with closing(RealMatrix(self.seed, self.logs)) as matrix:
                return self._run_all(matrix.run)
        with simulated_matrix(self.seed) as matrix:
            return self._run_all(partial(in_fork, matrix.run))

    def _run_all(self, run: Callable[[DamageRound], RoundResult]) -> list[RoundResult]:
        results = []
        for number, round_ in enumerate(self.rounds, 1):
            content = f"{len(round_.cases)} cases" if round_.cases else "control"
            print(f"{self.brokers} round {number} of {len(self.rounds)}: {round_.moment}, {content}", file=sys.stderr)
            for result in isolated(round_, run):
                results.append(result)
                if result.failure:
                    selection = " ".join(f"--case '{case}'" for case in result.applied) or "--sample 0"
                    command = f"python -m tools.corruption --seed {self.seed} --brokers {self.brokers} {selection}"
                    print(f"FAILED: {result.failure}\n    {command}", file=sys.stderr)
        return results


def enable_logging(directory: Path | None) -> None:
    logging.disable(logging.NOTSET)  # the operator reads advice in the log
    if directory is not None:
        directory.mkdir(parents=True, exist_ok=True)
        handler = logging.FileHandler(directory / "matrix.log", delay=True)
        handler.addFilter(_add_host)
        logging.basicConfig(level=logging.INFO, handlers=[handler], format="%(host)s %(levelname)s %(message)s")


def _add_host(record: logging.LogRecord) -> bool:
    record.host = running_host()
    return True
