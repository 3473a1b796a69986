"""Runs worlds in a pool of processes, and yields their results as they finish.

The work must be picklable. Worlds are independent, so any process can run any of them.
"""

from __future__ import annotations

import logging
import multiprocessing
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from typing import Final

_WORLDS_PER_PROCESS: Final = 100
"""Average number of worlds per process. Processes are replaced then, so that nothing accumulates."""


def results[T](work: Sequence[Callable[[], T]], jobs: int) -> Iterator[T]:
    if jobs == 1:
        for each in work:
            yield each()
        return
    # A new pool now and then: with max_tasks_per_child a pool can stop for good (python/cpython#115634).
    for first in range(0, len(work), jobs * _WORLDS_PER_PROCESS):
        yield from _pooled(work[first : first + jobs * _WORLDS_PER_PROCESS], jobs)


def _pooled[T](work: Sequence[Callable[[], T]], jobs: int) -> Iterator[T]:
    with ProcessPoolExecutor(
        jobs, mp_context=multiprocessing.get_context("spawn"), initializer=_disable_logging
    ) as pool:
        waiting: set[Future[T]] = {pool.submit(each) for each in work}
        while waiting:
            done, waiting = wait(waiting, return_when=FIRST_COMPLETED)
            for future in done:
                yield future.result()


def _disable_logging() -> None:
    logging.disable(logging.CRITICAL)
