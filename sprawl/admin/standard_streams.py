"""Makes every command tolerate closed standard streams."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from os import devnull
from typing import Final

BROKEN_PIPE: Final = 141
"""The exit code that shells report for a program that SIGPIPE has ended."""


def replace_closed_streams() -> None:
    """Treats a stream that the caller has closed, as with `<&-`, like the null device."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(devnull, mode, encoding="utf-8"))  # noqa: SIM115, PTH123 - until the exit


@contextmanager
def exit_on_broken_pipe() -> Iterator[None]:
    """Exits silently if the reader of the output has exited, as `head` does.

    The code is not 0, because the command may not have finished its change or its check.
    """
    try:
        yield
        sys.stdout.flush()
    except BrokenPipeError:
        sys.stdout = None  # or Python would flush the streams once more, and complain
        sys.stderr = None
        sys.exit(BROKEN_PIPE)
