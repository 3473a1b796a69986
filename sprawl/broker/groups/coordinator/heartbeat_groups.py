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
from typing import Any, ClassVar, Final

from sprawl.base.runtime import Runtime
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.groups.consumer.group import ConsumerGroup
from sprawl.broker.groups.consumer.members import JOIN_EPOCH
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

log: Final = logging.getLogger(__name__)


_RETRY_MS: Final = 1_000
"""Delay before expired members are fenced again after a failed write."""


@dataclass(slots=True)
class _Request[H: (ConsumerGroup, ShareGroup, StreamsGroup)]:
    decide: Callable[[H], Any]
    answer: asyncio.Future[Any]
    outcome: Any = None
    """An `ApiError` if the request was rejected."""


@dataclass(slots=True)
class _Round[H: (ConsumerGroup, ShareGroup, StreamsGroup)]:
    requests: list[_Request[H]]
    draft: H | None = None


class HeartbeatGroups[H: (ConsumerGroup, ShareGroup, StreamsGroup)]:
    """The asyncio shell of the groups of one kind in a `__consumer_offsets` partition."""

    kind: ClassVar[type[Any]]

    def __init__(
        self,
        runtime: Runtime,
        shard: Shard,
        writer: CoordinatorWriter,
        image: Callable[[], MetadataImage],
        end_classic_group: Callable[[str], None],
    ) -> None:
        """Sets up a shard's groups of one type. `end_classic_group` ends a classic group that they replace."""
        self._runtime = runtime
        self._image = image
        self._shard = shard
        self._end_classic_group = end_classic_group
        self._writer = writer
        self._open_rounds: dict[str, _Round[H]] = {}
        self._pending_rounds: Counter[str] = Counter()
        """Number of rounds of each group that are not written yet."""
        self._assignment_tasks = GroupTasks("new assignment")
        self._timers = GroupTimers(lambda: self._now().monotonic_ms, self._on_timer)

    def restored(self, group: H) -> None:
        group.restored(self._now(), self._image())
        self._update_timer(group.state.group_id)

    def end(self) -> None:
        """Stops all background work. Call it once the writer is closed."""
        self._assignment_tasks.end()
        self._timers.stop()
        assert not self._open_rounds, "a request was left without an answer"

    def is_changing(self, group_id: str) -> bool:
        """Returns True while decisions on the group are not written yet."""
        return group_id in self._pending_rounds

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

    def _decide(self, request: Any, draft: H) -> Any:
        """Returns the group's response to a heartbeat. Raises `ApiError`."""
        if not draft.state.exists and request.epoch != JOIN_EPOCH:
            raise ApiError(
                ErrorCode.GROUP_ID_NOT_FOUND,
                f"group {draft.state.group_id!r} is not a {draft.group_type} group: rejoin",
            )
        return draft.heartbeat(request, self._now(), self._image())

    # Drafts

    async def _submit[R](self, group_id: str, decide: Callable[[H], R]) -> R:
        """Queues a decision for the group's next round, and returns its result. Raises `ApiError`."""
        self._writer.check_queue_limit()
        answer: asyncio.Future[R] = asyncio.get_running_loop().create_future()
        request = _Request(decide, answer)
        batch = self._open_rounds.get(group_id)
        if batch is None:
            batch = self._open_rounds[group_id] = _Round([request])
            self._pending_rounds[group_id] += 1
            self._writer.write_built(partial(self._build, group_id), partial(self._on_written, group_id, batch))
        else:
            batch.requests.append(request)
        return await answer

    def _build(self, group_id: str) -> Sequence[KeyValue]:
        """Decides all queued requests on one draft, and returns its records. An `ApiError` fails all of them."""
        batch, group = self._open_rounds.pop(group_id), self._find(group_id)
        preceding: Iterable[GroupsRecord]
        draft, preceding = self._new_group(group_id) if group is None else (group.draft(), ())
        draft.membership.is_paused = self._shard.is_paused(group_id)
        batch.draft = draft
        for request in batch.requests:
            try:
                request.outcome = request.decide(draft)
            except ApiError as error:
                request.outcome = error
        records: list[GroupsRecord] = self._take_records(draft)
        return [encode(record) for record in (*preceding, *records)] if records else []

    def _on_written(self, group_id: str, batch: _Round[H], error: ApiError | None) -> None:
        if self._open_rounds.get(group_id) is batch:  # rejected before it reached the head of the queue
            del self._open_rounds[group_id]
        self._pending_rounds[group_id] -= 1
        if not self._pending_rounds[group_id]:
            del self._pending_rounds[group_id]
        if isinstance(error, UnencodableError) and len(batch.requests) > 1:
            message = (
                f"a batched update of group {group_id!r} failed, because another request in the batch cannot be "
                "stored: retry"
            )
            # The error can be attributed to a request only if that request was written alone.
            error = ApiError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, message)
        if batch.draft is not None:
            if error is None:
                self._install_draft(group_id, batch.draft)
            elif (group := self._find(group_id)) is not None:  # re-arm the timers of members that the draft removed
                group.membership.restore_deadlines(self._now().monotonic_ms + _RETRY_MS)
                self._update_timer(group_id)
        for request in batch.requests:
            if request.answer.done():
                continue  # the request was cancelled
            failure = error or (request.outcome if isinstance(request.outcome, ApiError) else None)
            if failure is None:
                request.answer.set_result(request.outcome)
            else:
                request.answer.set_exception(failure)

    def _take_records(self, draft: H) -> list[GroupsRecord]:
        records: list[GroupsRecord] = list(draft.records) if draft.state.exists else []
        draft.records.clear()
        return records

    def _install_draft(self, group_id: str, draft: H) -> None:
        """Replaces the group by the draft, whose records are written."""
        if draft.state.exists:
            self._end_classic_group(group_id)
            self._shard.groups[group_id] = draft
            self._update_timer(group_id)

    # Target assignments

    async def rebalance(self, group_id: str, member_id: str | None) -> None:
        """Fences the member, if one is specified, and bumps the group epoch. Raises `ApiError`."""

        def decide(draft: H) -> None:
            if member_id is not None:
                draft.membership.require_member(member_id)
            if draft.state.members:
                draft.membership.fence(() if member_id is None else [member_id], self._now(), self._image())

        await self._submit(group_id, decide)

    def _assign(self, group_id: str) -> asyncio.Task[None] | None:
        """Starts computing a target assignment if the group needs one. Returns the running task."""
        group, running = self._find(group_id), self._assignment_tasks.running(group_id)
        if group is None or running is not None or not group.membership.is_outdated(self._now(), self._image()):
            return running
        return self._assignment_tasks.begin(group_id, self._make_assignment(group_id))

    async def _make_assignment(self, group_id: str) -> None:
        """Computes a plan in a thread, and submits the result like a request, because the group may have changed."""
        await self._submit(group_id, lambda draft: draft.membership.refresh(self._now(), self._image()))
        group = self._find(group_id)
        plan = None if group is None else group.membership.plan(self._now(), self._image())
        if plan is not None:
            targets = await self._runtime.in_thread(plan.make)
            await self._submit(group_id, lambda draft: draft.membership.apply_target(plan, targets, self._now()))

    # Late members

    def _update_timer(self, group_id: str) -> None:
        """Updates the group's timer. Call it when its deadlines change, and when it is deleted."""
        group = self._find(group_id)
        self._timers.arm(group_id, inf if group is None else group.deadlines.wake_at)

    def _on_timer(self, group_id: str) -> None:
        group = self._find(group_id)
        if group is None or group.deadlines.earliest_due(self._now().monotonic_ms) is None:
            self._update_timer(group_id)
            return
        fencing = self._submit(group_id, lambda draft: draft.membership.expire(self._now(), self._image()))
        asyncio.ensure_future(fencing).add_done_callback(partial(self._on_fencing_done, group_id))

    def _on_fencing_done(self, group_id: str, fencing: asyncio.Future[None]) -> None:
        problem = None if fencing.cancelled() else fencing.exception()
        if problem is not None:
            log.warning("group %s: cannot fence members, retrying: %s", group_id, problem)
            self._timers.arm(group_id, self._now().monotonic_ms + _RETRY_MS)
