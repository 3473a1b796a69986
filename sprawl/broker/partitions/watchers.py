"""Notifies a partition's readers of changes.

A notification only sets a mark, and no watcher reads or responds inside it. A partition can therefore notify in the
middle of a change, and a reader of many partitions resumes once, after all of them have changed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection


class Watcher:
    __slots__ = ()

    def wake(self) -> None:
        """Marks that the partition has more records or a new state. It may remove the watcher."""
        raise NotImplementedError


class WatchCallback(Watcher):
    """An adapter for a reader that is not compiled, and therefore cannot inherit from `Watcher`."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self._wake = wake

    def wake(self) -> None:
        self._wake()


class Watchers:
    """The readers of one partition, in arrival order."""

    __slots__ = ("_append_watchers", "_commit_watchers")

    def __init__(self) -> None:
        self._commit_watchers: dict[Watcher, None] = {}
        self._append_watchers: dict[Watcher, None] = {}

    def __len__(self) -> int:
        return len(self._commit_watchers | self._append_watchers)

    def add(self, watcher: Watcher, *, commits: bool = True, appends: bool = False) -> None:
        if commits:
            self._commit_watchers[watcher] = None
        if appends:
            self._append_watchers[watcher] = None

    def remove(self, watcher: Watcher) -> None:
        self._commit_watchers.pop(watcher, None)
        self._append_watchers.pop(watcher, None)

    def committed(self) -> None:
        """Reports a higher high watermark."""
        for watcher in list(self._commit_watchers.keys()):
            watcher.wake()

    def appended(self) -> None:
        """Reports records that followers may read."""
        for watcher in list(self._append_watchers.keys()):
            watcher.wake()

    def changed(self) -> None:
        """Reports any other change: of the role, the ISR, the log start offset or the log's health."""
        for watcher in self._commit_watchers | self._append_watchers:
            watcher.wake()


class FetchWait(Watcher):
    """Lets a task wait until any of its partitions has more committed records or a new state.

    Changes between two waits are not lost:

        with FetchWait([partition.watchers]) as more:
            while await more.within(seconds):
                ...read, and stop if there is enough...
    """

    __slots__ = ("_has_changed", "_waiting", "_watched")

    def __init__(self, watched: Collection[Watchers]) -> None:
        self._watched = watched
        self._has_changed = False
        self._waiting: asyncio.Future[None] | None = None

    def __enter__(self) -> FetchWait:
        for watchers in self._watched:
            watchers.add(self)
        return self

    def __exit__(self, *exc: object) -> None:
        for watchers in self._watched:
            watchers.remove(self)

    def wake(self) -> None:
        self._has_changed = True
        self._end_wait()

    async def within(self, seconds: float) -> bool:
        """Returns True as soon as anything has changed since the last call, or False after `seconds`."""
        if not self._has_changed:
            loop = asyncio.get_running_loop()
            waiting = self._waiting = loop.create_future()
            # Not `asyncio.timeout`, whose exception took a sixth of the time of an empty poll.
            timer = loop.call_later(seconds, self._end_wait)
            try:
                await waiting
            finally:
                timer.cancel()

        has_changed = self._has_changed
        self._has_changed = False
        return has_changed

    def _end_wait(self) -> None:
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_result(None)
