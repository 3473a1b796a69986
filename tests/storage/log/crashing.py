"""Repeats an operation with a crash at each of its disk operations."""

from __future__ import annotations

from collections.abc import Callable


def at_every_step(run: Callable[[int], bool]) -> int:
    for at in range(1_000):
        try:
            if run(at):
                return at
        except BaseException as error:
            error.add_note(f"it died before step {at}")
            raise
    raise AssertionError("it never ends")
