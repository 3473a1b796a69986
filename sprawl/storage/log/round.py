"""Resumes waiting requests after the state of all partitions has changed, never in the middle of a change.

A sync makes the batches of many partitions durable. Each partition moves its high watermark and names the requests that
may go on. These then run one after the other, and see all the news together.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class Round:
    """One for each node. It ends with the `with` block around the changes, or else with the turn of the event loop."""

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
        """Only for callbacks of the event loop, so that no request is resumed within another one."""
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
