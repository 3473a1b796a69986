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

    __slots__ = ("_of_appends", "_of_commits")

    def __init__(self) -> None:
        self._of_commits: dict[Watcher, None] = {}
        self._of_appends: dict[Watcher, None] = {}

    def __len__(self) -> int:
        return len(self._of_commits | self._of_appends)

    def add(self, watcher: Watcher, *, commits: bool = True, appends: bool = False) -> None:
        if commits:
            self._of_commits[watcher] = None
        if appends:
            self._of_appends[watcher] = None

    def remove(self, watcher: Watcher) -> None:
        self._of_commits.pop(watcher, None)
        self._of_appends.pop(watcher, None)

    def committed(self) -> None:
        """Reports a higher high watermark."""
        for watcher in list(self._of_commits.keys()):
            watcher.wake()

    def appended(self) -> None:
        """Reports records that followers may read."""
        for watcher in list(self._of_appends.keys()):
            watcher.wake()

    def changed(self) -> None:
        """Reports any other change: of the role, the ISR, the log start offset or the log's health."""
        for watcher in self._of_commits | self._of_appends:
            watcher.wake()


class FetchWait(Watcher):
    """Lets a task wait until any of its partitions has more committed records or a new state.

    Changes between two waits are not lost:

        with FetchWait([partition.watchers]) as more:
            while await more.within(seconds):
                ...read, and stop if there is enough...
    """

    __slots__ = ("_has_news", "_waiting", "_watched")

    def __init__(self, watched: Collection[Watchers]) -> None:
        self._watched = watched
        self._has_news = False
        self._waiting: asyncio.Future[None] | None = None

    def __enter__(self) -> FetchWait:
        for watchers in self._watched:
            watchers.add(self)
        return self

    def __exit__(self, *exc: object) -> None:
        for watchers in self._watched:
            watchers.remove(self)

    def wake(self) -> None:
        self._has_news = True
        self._end_wait()

    async def within(self, seconds: float) -> bool:
        """Returns True as soon as anything has changed since the last call, or False after `seconds`."""
        if not self._has_news:
            loop = asyncio.get_running_loop()
            waiting = self._waiting = loop.create_future()
            # No `asyncio.timeout`: it ends by an exception, which took a sixth of a poll that finds nothing.
            timer = loop.call_later(seconds, self._end_wait)
            try:
                await waiting
            finally:
                timer.cancel()
        has_news, self._has_news = self._has_news, False
        return has_news

    def _end_wait(self) -> None:
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_result(None)
