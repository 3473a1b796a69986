"""Pauses and resumes a running group, and resets its offsets live by pausing, seeking and resuming."""

from __future__ import annotations

import shlex
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final, Protocol
from urllib.parse import quote

from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.pauses import MovedOffset, MovedOffsets, PauseOptions, PauseStatus
from sprawl.operations.cluster_queries import ClusterQueries, HttpQueries
from sprawl.operations.errors import CONFLICT, PARTIAL, UNHEALTHY, UNREACHABLE, ClusterRefusedError
from sprawl.operations.offsets import Partition
from sprawl_protocol.errors import ErrorCode

LiveMove = Callable[[Mapping[Partition, int | None]], Awaitable[object]]
"""Sets the offsets of a paused group. None deletes an offset."""

LIVE_EFFECT: Final = (
    "the running members' partitions are revoked during the reset, as in a rebalance. Java and franz-go members with "
    "a cooperative assignor reprocess their last records, unless they commit on revocation"
)
RELEASE_SECONDS: Final = 60
"""Time for the members to release their partitions. The session of a crashed member lasts 45 s."""
LIVE_SECONDS: Final = 2 * RELEASE_SECONDS
"""The pause of a live move ends by itself after this time, because its command may be killed."""
_FAILOVER_MS: Final = 30_000
_FIRST_COMMIT_MS: Final = 12_000
"""Time for new members to make their first commit, which clients do every 5 s by default."""
_POLL_SECONDS: Final = 0.25
_MAYBE_INCOMPLETE: Final = "the offset reset may be incomplete"


class PauseOrders(Protocol):
    """Commands to one group's coordinator. Each is idempotent, and raises `ClusterRefusedError`."""

    async def status(self) -> PauseStatus: ...

    async def pause(self, options: PauseOptions) -> PauseStatus: ...

    async def resume(self, move_id: str) -> PauseStatus: ...

    async def move(self, offsets: MovedOffsets) -> PauseStatus: ...


class MovingWork[T](Protocol):
    """Plans new offsets, and sets them if told to."""

    async def __call__(self, *, execute: bool, live: LiveMove | None) -> T: ...


class HttpPauseOrders:
    def __init__(self, cluster: HttpQueries, group: str) -> None:
        self._ask = partial(cluster.http, answer=PauseStatus)
        self._path = f"/v1/groups/{quote(group, safe='')}/pause"

    async def status(self) -> PauseStatus:
        return await self._ask("GET", self._path)

    async def pause(self, options: PauseOptions) -> PauseStatus:
        return await self._ask("POST", self._path, options)

    async def resume(self, move_id: str) -> PauseStatus:
        return await self._ask("DELETE", f"{self._path}?move_id={move_id}" if move_id else self._path)

    async def move(self, offsets: MovedOffsets) -> PauseStatus:
        return await self._ask("POST", f"{self._path}/offsets", offsets)


class GroupControl:
    """Controls one group through a failover of its coordinator. Each method raises `ClusterRefusedError`."""

    def __init__(self, cluster: ClusterQueries, orders: PauseOrders) -> None:
        self._cluster = cluster
        self._orders = orders

    @classmethod
    def over_http(cls, cluster: HttpQueries, group: str) -> GroupControl:
        return cls(cluster, HttpPauseOrders(cluster, group))

    async def pause(self, options: PauseOptions, seconds: float = RELEASE_SECONDS) -> PauseStatus:
        """Pauses the group, and waits up to `seconds` until it has stopped consuming."""
        status = await self._insist(partial(self._orders.pause, options))
        return status if options.plan else await self._until_stopped(status, self._cluster.now_ms() + seconds * 1000)

    async def _until_stopped(self, status: PauseStatus, deadline_ms: float) -> PauseStatus:
        while status.pause and not status.stands_still and self._cluster.now_ms() < deadline_ms:
            await sleep(_POLL_SECONDS)
            status = await self._insist(self._orders.status)
        return status

    async def resume(self) -> bool:
        """Resumes the group. Returns False if it was not paused."""
        before = await self._insist(self._orders.status)
        await self._insist(partial(self._orders.resume, ""))
        return before.pause is not None

    async def move[T](self, work: MovingWork[T], *, execute: bool, live: bool) -> T:
        """Moves the offsets, and with `live` pauses the group meanwhile.

        A group that an operator has paused stays paused.

        Plans first, so that a mistake pauses no group. Plans again once the members have made their last commits.
        """
        if not live:
            return await work(execute=execute, live=None)
        move_id = self._cluster.random_bytes(8).hex()
        await self.pause(PauseOptions(move_id=move_id, plan=True))
        plan = await work(execute=False, live=self._move)
        if not execute:
            return plan
        outcome = "nothing was moved"
        try:
            status = await self.pause(
                PauseOptions(LIVE_SECONDS, "its offsets are being moved", move_id), RELEASE_SECONDS
            )
            must_stand_still(status, outcome)
            outcome = _MAYBE_INCOMPLETE
            result = await work(execute=True, live=self._move)
            outcome = "the offsets were reset"
            return result
        finally:
            await self._resume_after(move_id, outcome)

    async def _move(self, offsets: Mapping[Partition, int | None]) -> None:
        """Sets the offsets. A failover or a new member rebalances a stopped group again, so this may have to wait."""
        rows = MovedOffsets([MovedOffset(*part, offset) for part, offset in offsets.items()])
        deadline_ms = self._cluster.now_ms() + RELEASE_SECONDS * 1000
        while True:
            try:
                await self._insist(partial(self._orders.move, rows))
                return
            except ClusterRefusedError as problem:
                if problem.code is not ErrorCode.NON_EMPTY_GROUP or self._cluster.now_ms() >= deadline_ms:
                    raise
            await sleep(_POLL_SECONDS)
            status = await self._insist(self._orders.status)
            must_stand_still(await self._until_stopped(status, deadline_ms), _MAYBE_INCOMPLETE)

    async def _resume_after(self, move_id: str, outcome: str) -> None:
        try:
            await self._insist(partial(self._orders.resume, move_id))
        except ClusterRefusedError as problem:
            message = f"{outcome}, and the group may stay paused for up to {LIVE_SECONDS} s: {problem}"
            raise ClusterRefusedError(message, PARTIAL) from problem

    async def _insist(self, order: Callable[[], Awaitable[PauseStatus]]) -> PauseStatus:
        began_ms = self._cluster.now_ms()
        while True:
            try:
                return await order()
            except ClusterRefusedError as problem:
                awaits_commit = problem.code is ErrorCode.UNSTABLE_OFFSET_COMMIT
                may_pass = awaits_commit or problem.retriable or problem.exit_code == UNREACHABLE
                limit_ms = _FIRST_COMMIT_MS if awaits_commit else _FAILOVER_MS
                if not may_pass or self._cluster.now_ms() >= began_ms + limit_ms:
                    raise
            await sleep(_POLL_SECONDS)


def must_stand_still(status: PauseStatus, outcome: str) -> None:
    """Checks that a paused group has no assigned partitions and no pending transactional offsets.

    Raises `ClusterRefusedError`, which begins with `outcome` and lists the members that still have partitions.
    """
    if status.pause is None:
        raise ClusterRefusedError(f"the pause of {status.group} ended before the group stopped consuming", CONFLICT)
    if status.holders:
        names = some_names(
            [f"{row.member_id} (client {row.client_id} on {row.host.lstrip('/')})" for row in status.holders]
        )
        words = ["sprawl-admin", "group", "rebalance", status.group, "--member", status.holders[0].member_id, "--yes"]
        message = f"{outcome}: member {names} still has partitions. If it hangs, remove it: {shlex.join(words)}"
        raise ClusterRefusedError(message, UNHEALTHY, code=ErrorCode.NON_EMPTY_GROUP)
    if status.open_offsets:
        message = (
            f"{outcome}: an open transaction has pending offsets for the group. Find the transaction with "
            "`sprawl-admin txn list`"
        )
        raise ClusterRefusedError(message, UNHEALTHY, code=ErrorCode.NON_EMPTY_GROUP)
