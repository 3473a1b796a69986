"""Requests that wait for a partition to commit records or reach an offset. Events wake them, so none polls."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from sprawl.storage.log.round import Round
from sprawl_protocol.errors import ApiError


class Waiter:
    """Waits for one request's commits, and calls `resume` once, after the last has completed.

    It uses a callback because a future would add an event loop iteration to every response.
    """

    __slots__ = ("open_commits", "resume")

    def __init__(self, resume: Callable[[], None]) -> None:
        self.resume = resume
        self.open_commits = 0

    def expect(self, commit: Commit) -> None:
        """Adds a commit, which must be incomplete and have no other waiter."""
        commit.waiter = self
        self.open_commits += 1


class Commit:
    """A promise that records will be committed or rejected. The partition completes it exactly once."""

    __slots__ = ("by_replicas", "error", "last_offset", "settled", "waiter")

    def __init__(self, last_offset: int) -> None:
        self.last_offset = last_offset
        self.by_replicas = False
        """True if the commit also waits for other replicas."""
        self.settled = False
        self.error: ApiError | None = None
        self.waiter: Waiter | None = None

    def settle(self, error: ApiError | None, in_round: Round | None = None) -> None:
        """Completes the commit, and resumes the waiter at the end of the round, or immediately if there is none."""
        assert not self.settled, "a commit is settled once"
        self.settled = True
        self.error = error

        waiter = self.waiter
        if waiter is None:
            return
        self.waiter = None  # no cycle must be left for the garbage collector
        waiter.open_commits -= 1
        if waiter.open_commits:
            return

        if in_round is None:
            waiter.resume()
        else:
            in_round.add(waiter.resume)

    def when_settled(self, callback: Callable[[], None]) -> None:
        """Registers the single callback, and calls it immediately if the commit is already complete."""
        if self.settled:
            callback()
        else:
            Waiter(callback).expect(self)

    async def wait(self) -> None:
        """Waits for completion, and raises the `ApiError` if the records were rejected."""
        if not self.settled:
            waiting: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self.when_settled(lambda: None if waiting.done() else waiting.set_result(None))
            await waiting
        if self.error is not None:
            raise ApiError(self.error.code, self.error.message)


class Appended(Commit):
    """The commit of appended records, with their offsets. `base_offset` is -1 for a duplicate with unknown offsets."""

    __slots__ = ("base_offset", "log_append_time_ms", "log_start_offset")

    def __init__(self, base_offset: int, last_offset: int, log_append_time_ms: int, log_start_offset: int) -> None:
        Commit.__init__(self, last_offset)
        self.base_offset = base_offset
        self.log_append_time_ms = log_append_time_ms
        self.log_start_offset = log_start_offset


class PartitionWaiters:
    """The requests that are waiting on one partition: producers, the follower's fetcher, and readers of its end.

    The partition reports its committed, durable and rejected offsets, and the affected requests are woken in arrival
    order.
    """

    def __init__(self, node_round: Round) -> None:
        self._round = node_round
        self.commits: list[Commit] = []
        """Commits that are waiting for the high watermark (acks=all)."""
        self.writes: list[Commit] = []
        """Commits that are waiting only for this replica (acks=1)."""
        self.durables: list[tuple[int, asyncio.Future[None]]] = []
        """Requests that are waiting for an offset to become durable locally."""
        self._established: list[asyncio.Future[None]] = []
        self.deletions: list[tuple[int, asyncio.Future[None]]] = []
        """DeleteRecords requests that are waiting for the low watermark."""
        self.proofs: dict[asyncio.Future[None], float] = {}
        """Requests that are waiting for a proof of leadership, with their arrival times."""

    # -- waiting ----------------------------------------------------------------------------------------------

    async def until_durable(self, offset: int) -> None:
        """Returns when all records below `offset` are durable, or when the log has lost some of them."""
        waiting: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.durables.append((offset, waiting))
        await waiting

    async def until_established(self) -> None:
        """Waits until the high watermark reaches this leader's epoch. Raises the `ApiError` of `reject`."""
        waiting: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._established.append(waiting)
        await waiting

    async def until_deleted(self, before_offset: int) -> None:
        """Waits until the low watermark reaches `before_offset`. Raises the `ApiError` of `reject`."""
        waiting: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.deletions.append((before_offset, waiting))
        await waiting

    async def until_proven(self, arrived: float) -> None:
        """Waits for a proof of leadership at the time `arrived`. Raises the `ApiError` of `reject`."""
        waiting: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.proofs[waiting] = arrived
        waiting.add_done_callback(self._forget_proof)
        await waiting

    def _forget_proof(self, waiting: asyncio.Future[None]) -> None:
        del self.proofs[waiting]

    # -- completing -------------------------------------------------------------------------------------------

    def committed(self, high_watermark: int, *, established: bool) -> None:
        self.commits = self._settle_below(self.commits, high_watermark)
        if established and self._established:
            waiting = self._established
            self._established = []
            for future in waiting:
                _wake(future)

    def proven(self, was_leader_at: Callable[[float], bool]) -> None:
        for waiting, arrived in self.proofs.items():
            if was_leader_at(arrived):
                _wake(waiting)

    def durable(self, durable_offset: int) -> None:
        while self.durables and self.durables[0][0] <= durable_offset:
            _wake(self.durables.pop(0)[1])

    def written(self, offset: int) -> None:
        """Completes the acks=1 commits of all records below `offset`."""
        self.writes = self._settle_below(self.writes, offset)

    def _settle_below(self, waiting: list[Commit], offset: int) -> list[Commit]:
        """Completes commits in order, and returns those that are still waiting."""
        settled = 0
        while settled < len(waiting) and waiting[settled].last_offset < offset:
            waiting[settled].settle(None, self._round)
            settled += 1
        return waiting[settled:] if settled else waiting

    def deleted(self, low_watermark: int) -> None:
        """Wakes deletions up to `low_watermark`, below which no replica has records."""
        for before_offset, waiting in self.deletions:
            if before_offset <= low_watermark:
                _wake(waiting)
        self.deletions = [deletion for deletion in self.deletions if not deletion[1].done()]

    def rejected(self, first_offset: int, reason: ApiError) -> None:
        """Fails the commits of the records that were rolled back, from `first_offset` onward."""
        self.commits = self._fail_from(self.commits, first_offset, reason)
        self.writes = self._fail_from(self.writes, first_offset, reason)
        self.recheck()

    def _fail_from(self, waiting: list[Commit], first_offset: int, reason: ApiError) -> list[Commit]:
        kept: list[Commit] = []
        for commit in waiting:
            if commit.last_offset < first_offset:
                kept.append(commit)
            else:
                commit.settle(reason, self._round)
        return kept

    def recheck(self) -> None:
        """Wakes the requests that are waiting for records to become durable, because those may have been removed."""
        durable = self.durables
        self.durables = []
        for _, future in durable:
            _wake(future)

    def reject(self, reason: ApiError) -> None:
        """Fails all requests that only a leader can complete."""
        pending = [*self.commits, *self.writes]
        self.commits.clear()
        self.writes.clear()
        for commit in pending:
            commit.settle(reason, self._round)

        futures = [*self._established, *self.proofs, *(waiting for _, waiting in self.deletions)]
        self._established = []
        self.deletions = []
        for future in futures:
            if not future.done():
                future.set_exception(ApiError(reason.code, reason.message))


def _wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
