"""Runs heartbeat-based groups: decides on drafts, computes target assignments, and fences expired members.

All of a group's requests that await a write are decided together on one draft, so members that start together cost one
write. The draft replaces the group once its records are committed.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, ClassVar, Final, Generic, TypeVar

from sprawl.base.runtime import Runtime
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.groups.consumer.group import ConsumerGroup
from sprawl.broker.groups.consumer.members import JOINING
from sprawl.broker.groups.coordinator.group_tasks import GroupTasks, GroupTimers
from sprawl.broker.groups.coordinator.shard import Shard
from sprawl.broker.groups.records import GroupsRecord, encode
from sprawl.broker.groups.requests import Instant
from sprawl.broker.groups.share.group import ShareGroup
from sprawl.broker.groups.streams.group import StreamsGroup
from sprawl.broker.internal_topics.keyed_log import KeyValue
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.unencodable import UnencodableError

log: Final = logging.getLogger("sprawl.groups.heartbeat_groups")

R = TypeVar("R")
H = TypeVar("H", ConsumerGroup, ShareGroup, StreamsGroup)

_RETRY_MS: Final = 1_000
"""Time until late members are fenced again, after the log has rejected the records."""


@dataclass(slots=True)
class _Request(Generic[H]):
    decide: Callable[[H], Any]
    answer: asyncio.Future[Any]
    outcome: Any = None
    """An `ApiError` if the request was rejected."""


@dataclass(slots=True)
class _Round(Generic[H]):
    requests: list[_Request[H]]
    draft: H | None = None


class HeartbeatGroups(Generic[H]):
    """The asyncio shell of the groups of one kind in a `__consumer_offsets` partition."""

    kind: ClassVar[type[Any]]

    def __init__(
        self,
        runtime: Runtime,
        shard: Shard,
        writer: CoordinatorWriter,
        image: Callable[[], MetadataImage],
        give_way: Callable[[str], None],
    ) -> None:
        """Sets up a shard's groups of one type. `give_way` ends any classic group that such a group replaces."""
        self._runtime = runtime
        self._image = image
        self._shard = shard
        self._give_way = give_way
        self._writer = writer
        self._waiting: dict[str, _Round[H]] = {}
        self._unwritten: Counter[str] = Counter()
        """Number of rounds of each group that are not written yet."""
        self._assigning = GroupTasks("new assignment")
        self._timers = GroupTimers(lambda: self._now().monotonic_ms, self._wake)

    def restored(self, group: H) -> None:
        group.restored(self._now(), self._image())
        self._watch(group.state.group_id)

    def end(self) -> None:
        """Stops all background work. Call it once the writer is closed."""
        self._assigning.end()
        self._timers.stop()
        assert not self._waiting, "a request was left without an answer"

    def is_changing(self, group_id: str) -> bool:
        """Returns True while decisions on the group are not written yet."""
        return group_id in self._unwritten

    def _now(self) -> Instant:
        clock = self._runtime.clock
        return Instant(clock.monotonic() * 1000, clock.agreed_ms())

    def _find(self, group_id: str) -> H | None:
        group: H | None = self._shard.find(self.kind, group_id)
        return group

    def _new_group(self, group_id: str) -> tuple[H, Iterable[GroupsRecord]]:
        """Returns a group without members, and records to write before its own. Raises `ApiError` if another kind of
        group has the name."""
        raise NotImplementedError

    def _decide(self, beat: Any, draft: H) -> Any:
        """Returns the group's response to a heartbeat. Raises `ApiError`."""
        if not draft.state.exists and beat.epoch != JOINING:
            raise ApiError(
                ErrorCode.GROUP_ID_NOT_FOUND,
                f"group {draft.state.group_id!r} is not a {draft.group_type} group: rejoin",
            )
        return draft.heartbeat(beat, self._now(), self._image())

    # Drafts

    async def _submit(self, group_id: str, decide: Callable[[H], R]) -> R:
        """Queues a decision for the group's next round, and returns its result. Raises `ApiError`."""
        self._writer.check_room()
        answer: asyncio.Future[R] = asyncio.get_running_loop().create_future()
        request = _Request(decide, answer)
        waiting = self._waiting.get(group_id)
        if waiting is None:
            waiting = self._waiting[group_id] = _Round([request])
            self._unwritten[group_id] += 1
            self._writer.write_built(partial(self._build, group_id), partial(self._written, group_id, waiting))
        else:
            waiting.requests.append(request)
        return await answer

    def _build(self, group_id: str) -> Sequence[KeyValue]:
        """Decides on all requests that wait, and returns the records. Raises `ApiError` for all of them."""
        waiting, group = self._waiting.pop(group_id), self._find(group_id)
        before: Iterable[GroupsRecord]
        draft, before = self._new_group(group_id) if group is None else (group.draft(), ())
        draft.membership.is_paused = self._shard.is_paused(group_id)
        waiting.draft = draft
        for request in waiting.requests:
            try:
                request.outcome = request.decide(draft)
            except ApiError as refusal:
                request.outcome = refusal
        own: list[GroupsRecord] = self._take_records(draft)
        return [encode(record) for record in (*before, *own)] if own else []

    def _written(self, group_id: str, waiting: _Round[H], error: ApiError | None) -> None:
        if self._waiting.get(group_id) is waiting:  # rejected before it reached the head of the queue
            del self._waiting[group_id]
        self._unwritten[group_id] -= 1
        if not self._unwritten[group_id]:
            del self._unwritten[group_id]
        if isinstance(error, UnencodableError) and len(waiting.requests) > 1:
            message = (
                f"a batched update of group {group_id!r} failed, because another request in the batch cannot be "
                "stored: retry"
            )
            # The error can be attributed to a request only if that request was written alone.
            error = ApiError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, message)
        if waiting.draft is not None:
            if error is None:
                self._keep(group_id, waiting.draft)
            elif (group := self._find(group_id)) is not None:  # re-arm the timers of members that the draft removed
                group.membership.expect_all(self._now().monotonic_ms + _RETRY_MS)
                self._watch(group_id)
        for request in waiting.requests:
            if request.answer.done():
                continue  # the request was cancelled
            refusal = error or (request.outcome if isinstance(request.outcome, ApiError) else None)
            if refusal is None:
                request.answer.set_result(request.outcome)
            else:
                request.answer.set_exception(refusal)

    def _take_records(self, draft: H) -> list[GroupsRecord]:
        taken: list[GroupsRecord] = list(draft.records) if draft.state.exists else []
        draft.records.clear()
        return taken

    def _keep(self, group_id: str, draft: H) -> None:
        """Replaces the group by the draft, whose records are written."""
        if draft.state.exists:
            self._give_way(group_id)
            self._shard.groups[group_id] = draft
            self._watch(group_id)

    # Target assignments

    async def rebalance(self, group_id: str, member_id: str | None) -> None:
        """Fences the member, if one is specified, and bumps the group epoch. Raises `ApiError`."""

        def decide(draft: H) -> None:
            if member_id is not None:
                draft.membership.must_have(member_id)
            if draft.state.members:
                draft.membership.fence(() if member_id is None else [member_id], self._image())

        await self._submit(group_id, decide)

    def _assign(self, group_id: str) -> asyncio.Task[None] | None:
        """Starts computing a target assignment if the group needs one. Returns the running task."""
        group, running = self._find(group_id), self._assigning.running(group_id)
        if group is None or running is not None or not group.membership.is_outdated(self._now(), self._image()):
            return running
        return self._assigning.begin(group_id, self._make_assignment(group_id))

    async def _make_assignment(self, group_id: str) -> None:
        """Computes a plan in a thread, and submits the result like a request, because the group may have changed."""
        await self._submit(group_id, lambda draft: draft.membership.refresh(self._now(), self._image()))
        group = self._find(group_id)
        plan = None if group is None else group.membership.plan(self._now(), self._image())
        if plan is not None:
            made = await self._runtime.in_thread(plan.make)
            await self._submit(group_id, lambda draft: draft.membership.carry_out(plan, made, self._now()))

    # Late members

    def _watch(self, group_id: str) -> None:
        """Updates the group's timer. Call it when its deadlines change, and when it is deleted."""
        group = self._find(group_id)
        self._timers.arm(group_id, inf if group is None else group.deadlines.wake_at)

    def _wake(self, group_id: str) -> None:
        group = self._find(group_id)
        if group is None or group.deadlines.earliest_due(self._now().monotonic_ms) is None:
            self._watch(group_id)
            return
        fencing = self._submit(group_id, lambda draft: draft.membership.expire(self._now(), self._image()))
        asyncio.ensure_future(fencing).add_done_callback(partial(self._fenced, group_id))

    def _fenced(self, group_id: str, fencing: asyncio.Future[None]) -> None:
        problem = None if fencing.cancelled() else fencing.exception()
        if problem is not None:
            log.warning("group %s: cannot fence members, retrying: %s", group_id, problem)
            self._timers.arm(group_id, self._now().monotonic_ms + _RETRY_MS)
