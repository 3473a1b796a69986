"""Shares the event loop among kinds of client work, so that a burst delays only work of its own kind.

Work runs immediately until it has used one *turn*. Further work waits in a `FairQueue`, and each event loop iteration
runs one turn of it. Replication, Raft and gossip bypass the scheduler, so they wait for about one turn at most.

    work                              kind          subject          waits in
    setting up a new connection       ACCEPT        the host         listener.py
    a TLS handshake                   LOGIN         the host         tls_channel.py
    starting a request                its API key   see `Pipeline`   pipeline.py
    a fetch that has new records      Fetch         the topic        broker/pending/pending_fetch.py
    a fetch that has timed out        IDLE_FETCH    none             broker/pending/pending_fetch.py
    a JoinGroup or SyncGroup response its API key   the group        broker/handlers/groups.py

docs/inside/flow-control.md#the-scheduler explains the design.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from sprawl.base.wire.fair_queue import FairQueue, QueuedWork
from sprawl_protocol.api import ApiKey

PRODUCE: Final = int(ApiKey.PRODUCE)
FETCH: Final = int(ApiKey.FETCH)
IDLE_FETCH: Final = -1
LOGIN: Final = -2
ACCEPT: Final = -3
BROKER_LOGIN: Final = -4
BROKER_ACCEPT: Final = -5
"""Connections from the hosts of other brokers have kinds of their own, so that they bypass a storm of clients."""

TURN_SECONDS: Final = 0.001
"""A record needs about five iterations from its producer to its consumer, and waits for a turn in each."""
_WRITING_TURNS: Final = 4.0
"""Factor by which a turn of requests that append to a log is longer, because it ends with a write and an fsync."""
_WRITING_KINDS: Final = frozenset(
    {
        ApiKey.PRODUCE,
        ApiKey.OFFSET_COMMIT,
        ApiKey.LEAVE_GROUP,
        ApiKey.INIT_PRODUCER_ID,
        ApiKey.ADD_PARTITIONS_TO_TXN,
        ApiKey.ADD_OFFSETS_TO_TXN,
        ApiKey.TXN_OFFSET_COMMIT,
        ApiKey.END_TXN,
    }
)
_MAX_TURN_SECONDS: Final = 0.025
"""A turn lasts at least half as long as the rest of its iteration, up to this limit. Otherwise a few busy background
tasks would leave clients a small fraction of the loop."""
_MAX_CHARGE_SECONDS: Final = 0.005
"""Longer work probably includes a garbage collection, which must not count against its kind. A subject is
charged one turn at most, because it repays each turn by waiting for all other subjects."""
_ACCEPT_WEIGHT: Final = 16.0
"""Factor on the cost of a new connection, so that a busy broker completes logins before it begins further ones."""
_FETCHES_PER_SHARE: Final = 4
"""A topic has a share for so many waiting fetches, which bounds its consumers' wait relative to that of others."""
_ESTIMATE_GAIN: Final = 0.25
_TASKS_PER_SAMPLE: Final = 11
"""Measuring a task takes about 15 µs. The number is prime, so that it does not follow a pattern of requests."""


class WorkScheduler:
    """While the scheduler `is_open`, callers run their work and `spend` its time. Otherwise they `submit`."""

    def __init__(self, now: Callable[[], float], cpu_seconds: Callable[[], float]) -> None:
        """Queued work is charged by `cpu_seconds`, so that time without a core does not count against any kind."""
        self._now = now
        self.cpu_seconds = cpu_seconds
        self.is_open = True
        self.turn_seconds = TURN_SECONDS
        self._queue = FairQueue()
        self._spent = 0.0
        self._spent_at = 0.0
        """Time at which the latest work ended that ran without waiting."""
        self._turn_ended = 0.0
        """CPU time at the end of the latest turn."""
        self._reserved = 0.0
        self._task_seconds: dict[int, float] = {}
        self._tasks: dict[int, int] = {}
        """Number of tasks so far, by kind."""
        self._fetches = 0
        self._fetch_wait = 0.0

    @property
    def queued(self) -> int:
        return self._queue.size

    def run(self, kind: int, subject: object, work: Callable[[], object]) -> None:
        """Runs the work now if the scheduler is open, and otherwise in its turn."""
        if self.is_open:
            began = self._now()
            work()
            self.spend(kind, began, self._now())
        else:
            self.submit(kind, subject, work)

    def submit(self, kind: int, subject: object, work: Callable[[], object]) -> None:
        assert not self.is_open, "no turn would run the work"
        self._queue.add(subject, QueuedWork(kind, work, self._now()))

    def spend(self, kind: int, began: float, ended: float) -> None:
        """Counts work that ran without waiting. Does nothing in a turn, which measures its work itself."""
        if not self.is_open:
            return
        if began - self._spent_at > self.turn_seconds:  # the loop has been idle, or has polled its sockets
            self._spent = 0.0
        self._spent_at = ended
        self._fetches += kind == FETCH
        self._spent += _turn_share(kind, ended - began + self._reserved)
        self._reserved = 0.0
        if self._spent >= self.turn_seconds:
            self.is_open = False
            self._turn_ended = self.cpu_seconds()
            asyncio.get_running_loop().call_soon(self._run_turn)

    # Work that continues in a task runs outside of any turn, so it is charged in advance.

    def reserve_task(self, kind: int) -> bool:
        """Adds the usual cost of this kind's tasks to the work that is running.

        Returns True if the caller should measure this task for `record_task`.
        """
        self._reserved += self._task_seconds.get(kind, 0.0)
        tasks = self._tasks[kind] = self._tasks.get(kind, 0) + 1
        return tasks <= _TASKS_PER_SAMPLE or tasks % _TASKS_PER_SAMPLE == 0

    def record_task(self, kind: int, seconds: float) -> None:
        seconds = min(seconds, _MAX_CHARGE_SECONDS)
        estimate = self._task_seconds.get(kind, seconds)
        self._task_seconds[kind] = estimate + _ESTIMATE_GAIN * (seconds - estimate)

    async def wait_for_turn(self, kind: int, subject: object, seconds: float) -> None:
        """Waits until the calling task may do work of about this duration."""
        granted: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.run(kind, subject, partial(self._grant, granted, seconds))
        await granted

    def _grant(self, granted: asyncio.Future[None], seconds: float) -> None:
        if not granted.done():  # the task may have been cancelled
            self._reserved += seconds
            granted.set_result(None)

    def take_fetch_wait(self) -> float:
        """Returns the mean time that fetches have waited for a turn since the last call."""
        mean = self._fetch_wait / max(self._fetches, 1)
        self._fetches = 0
        self._fetch_wait = 0.0
        return mean

    def _run_turn(self) -> None:
        queue = self._queue
        now = self._now()
        used = self.cpu_seconds()
        left = max(self.turn_seconds, min((used - self._turn_ended) / 2, _MAX_TURN_SECONDS))
        while queue.size and left > 0:
            work = queue.take()
            if work.kind == FETCH:
                self._fetches += 1
                self._fetch_wait += max(now - work.queued_at, 0.0)

            self._reserved = 0.0
            try:
                work.run()
            except Exception as bug:  # noqa: BLE001 - the loop logs it, and the other work must go on
                asyncio.get_running_loop().call_exception_handler({"message": f"{work.run!r} failed", "exception": bug})
            began = used
            used = self.cpu_seconds()
            seconds = used - began + self._reserved

            weight = _ACCEPT_WEIGHT if work.kind == ACCEPT or work.kind == BROKER_ACCEPT else 1.0
            subject_shares = max(queue.subject_backlog / _FETCHES_PER_SHARE, 1.0) if work.kind == FETCH else 1.0
            queue.charge(weight * min(seconds, _MAX_CHARGE_SECONDS), min(seconds, self.turn_seconds) / subject_shares)
            left -= _turn_share(work.kind, seconds)

        self._turn_ended = used
        self._spent = self._reserved = 0.0
        if queue.size:
            asyncio.get_running_loop().call_soon(self._run_turn)
        else:
            self.is_open = True


def _turn_share(kind: int, seconds: float) -> float:
    return seconds / _WRITING_TURNS if kind in _WRITING_KINDS else seconds
