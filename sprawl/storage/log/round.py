"""Resumes waiting requests after all partitions have been updated, never in the middle of a change.

One fsync makes the batches of many partitions durable. Each partition advances its high watermark and registers the
requests that can continue. Those then run one after another, and see all changes together.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class Round:
    """A broker's deferred callbacks, which run at the end of the enclosing `with` block or event loop iteration."""

    def __init__(self) -> None:
        self._callbacks: list[Callable[[], None]] = []
        self._is_end_scheduled = False

    def add(self, resume: Callable[[], None]) -> None:
        """Calls `resume` at the end of the round."""
        self._callbacks.append(resume)
        if not self._is_end_scheduled:
            self._is_end_scheduled = True
            asyncio.get_running_loop().call_soon(self._end)

    def __enter__(self) -> None:
        """Starts a round. Use it only in event loop callbacks, so that no request is resumed inside another."""
        self._is_end_scheduled = True

    def __exit__(self, *exception: object) -> None:
        self._end()

    def _end(self) -> None:
        callbacks = self._callbacks
        self._callbacks = []
        self._is_end_scheduled = False

        for resume in callbacks:
            try:
                resume()
            except Exception as bug:  # noqa: BLE001 - the loop logs it, and the other requests must go on
                context = {"message": f"{resume!r} failed", "exception": bug}
                asyncio.get_running_loop().call_exception_handler(context)
