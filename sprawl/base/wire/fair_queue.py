"""Orders waiting work by weighted fair queueing, on two levels. It has no clock and no I/O.

Time is divided among *kinds* of work, and within a kind among its *subjects*. The one that will have used the least
time after its next work goes first, so light work overtakes a burst. The work of one subject keeps its order.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Final

_MAX_CREDIT_SECONDS: Final = 0.001
"""Unused time that a kind or subject can save up. Occasional work then goes first, as in FQ-CoDel."""
_MAX_IDLE_SHARES: Final = 1024
"""Number of subjects without work whose used time is kept. Clients choose the subjects."""


class QueuedWork:
    def __init__(self, kind: int, run: Callable[[], object], queued_at: float) -> None:
        self.kind = kind
        self.run = run
        self.queued_at = queued_at


class _Share:
    """A subject with its work, or a kind with its subjects, or the root with all kinds."""

    def __init__(self) -> None:
        self.used = 0.0
        self.last_cost = 0.0
        """The estimate for the cost of the next work."""
        self.is_active = False
        """True while the share is in its parent's heap, or its work is running."""
        self.work: deque[QueuedWork] | None = None
        self.heap: list[tuple[float, int, _Share]] = []
        """The children that have work, by their expected used time, and then in order of arrival."""
        self._children: dict[int, _Share] = {}
        self._floor = 0.0
        """The virtual time: what a child would have used with an equal share.

        It advances with all work, so even an endless stream of new children cannot starve an old one.
        """
        self._arrivals = 0

    def activate(self, key: int) -> _Share:
        child = self._children.get(key)
        if child is None:
            if len(self._children) > 2 * len(self.heap) + _MAX_IDLE_SHARES:
                self._children = {name: share for name, share in self._children.items() if share.is_active}
            child = self._children[key] = _Share()
            child.used = self._floor
        if not child.is_active:
            child.is_active = True
            child.used = max(child.used, self._floor - _MAX_CREDIT_SECONDS)
            self._push(child)
        return child

    def take_child(self) -> _Share:
        return heappop(self.heap)[2]

    def return_child(self, child: _Share, cost: float) -> None:
        self._floor = max(self._floor + cost / (len(self.heap) + 1), child.used)
        child.used += cost
        child.last_cost = cost
        if child.work or child.heap:
            self._push(child)
        else:
            child.is_active = False
            child.work = None  # an empty deque takes 0.7 KB

    def _push(self, child: _Share) -> None:
        self._arrivals += 1
        heappush(self.heap, (child.used + child.last_cost, self._arrivals, child))


class FairQueue:
    """Call `take`, run the work, and then call `charge`. The work may `add` more in between."""

    def __init__(self) -> None:
        self.size = 0
        self._root = _Share()
        self._kind: _Share | None = None
        self._subject: _Share | None = None

    def add(self, subject: object, work: QueuedWork) -> None:
        share = self._root.activate(work.kind).activate(hash(subject))  # a subject may be a long string
        if share.work is None:
            share.work = deque()
        share.work.append(work)
        self.size += 1

    def take(self) -> QueuedWork:
        assert self._kind is None, "the previous work has not been charged"
        kind = self._kind = self._root.take_child()
        subject = self._subject = kind.take_child()
        assert subject.work, "only subjects with work are in a heap"
        self.size -= 1
        return subject.work.popleft()

    @property
    def subject_backlog(self) -> int:
        """The further work of the subject whose work was taken."""
        assert self._subject is not None, "no work was taken"
        return len(self._subject.work or ())

    def charge(self, kind_cost: float, subject_cost: float) -> None:
        kind = self._kind
        subject = self._subject
        assert kind is not None and subject is not None, "no work was taken"
        self._kind = self._subject = None

        kind.return_child(subject, subject_cost)
        self._root.return_child(kind, kind_cost)
