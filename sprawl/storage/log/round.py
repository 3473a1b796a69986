"""Resumes waiting requests after all partitions have been updated, never in the middle of a change.

One fsync makes the batches of many partitions durable. Each partition advances its high watermark and registers the
requests that can continue. Those then run one after another, and see all changes together.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class Round:
    """A broker's round of changes. It ends with the enclosing `with` block, or with the event loop iteration."""

    def __init__(self) -> None:
        self._due: list[Callable[[], None]] = []
        self._will_end = False

    def add(self, resume: Callable[[], None]) -> None:
        """Calls `resume` at the end of the round."""
        self._due.append(resume)
        if not self._will_end:
            self._will_end = True
            asyncio.get_running_loop().call_soon(self._end)

    def __enter__(self) -> None:
        """Use this only in event loop callbacks, so that no request is resumed inside another."""
        self._will_end = True

    def __exit__(self, *exception: object) -> None:
        self._end()

    def _end(self) -> None:
        due = self._due
        self._due = []
        self._will_end = False
        for resume in due:
            try:
                resume()
            except Exception as bug:  # noqa: BLE001 - the loop logs it, and the other requests must go on
                context = {"message": f"{resume!r} failed", "exception": bug}
                asyncio.get_running_loop().call_exception_handler(context)
