"""Shrinks a failing seed to the fewest faults with which it still fails in the same way.

It uses delta debugging, which removes halves of the schedule, then quarters, and so on, for a bounded number of runs.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

MAX_RUNS: Final = 80

Fails = Callable[[Sequence[int]], bool]


@dataclass(frozen=True, slots=True)
class Shrunk:
    faults: tuple[int, ...]
    """Numbers of the faults in the schedule."""
    runs: int


def shrink(numbers: Sequence[int], fails: Fails, most_runs: int = MAX_RUNS) -> Shrunk:
    """Returns a small subset of the faults `numbers` for which `fails` is still true, as it must be for all of them."""
    kept = list(numbers)
    runs = 0
    pieces = 2
    while kept and runs < most_runs:
        size = max(1, len(kept) // pieces)
        for start in range(0, len(kept), size):
            rest = kept[:start] + kept[start + size :]
            runs += 1
            if fails(rest):
                kept = rest
                pieces = max(2, pieces - 1)
                break
            if runs >= most_runs:
                break
        else:
            if size == 1:
                break
            pieces *= 2
    return Shrunk(tuple(kept), runs)
