"""Handles Fetch with `sprawl.routing=any`, by combining the records of several leaders into one response.

This broker holds the consumer's fetch session for all partitions. It reads the partitions that it leads locally, and
fetches the others through persistent sessions with their leaders (`leader_sessions.py`).

Committed records that this broker has as an in-sync follower are read locally too (KIP-392). Only the leader may report
that there are no records or that an offset is out of range, because a follower's high watermark lags, and because the
consumer's next request may reach a broker with fewer records.

Only the leader serves a compacted topic. Replicas compact independently, so a consumer could otherwise get a value from
one, and then reach another on which the value's tombstone has expired.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from functools import partial
from math import inf
from typing import Final

from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.wire.dispatch import Later, RequestContext
from sprawl.base.wire.memory import INITIAL_WINDOW, MEMORY_WAIT_SECONDS
from sprawl.broker.any_node.leader_sessions import (
    FetchRelays,
    LeaderSession,
    LeaderSessions,
    RemotePartition,
    has_more,
    make_due,
)
from sprawl.broker.handlers.fetch import ANY_REPLICA_SINCE, ConsumerFetch, FetchHandlers, replica_id_of
from sprawl.broker.handlers.forwarder import NOBODY, Forwarder
from sprawl.broker.partitions.fetch_sessions import INITIAL_EPOCH, NOT_SENT, FetchSession, SessionPartition
from sprawl.broker.pending.pending_fetch import FetchServices, Work
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import FetchRequest, FetchResponse, PartitionData
from sprawl_protocol.rows.base import keep_encoded

_GATHER_SECONDS: Final = 0.02
"""How long a response that has records waits for the first responses of other leaders."""
_REFILL_SECONDS: Final = 0.1
"""Time after which a leader is asked again, while the response lacks `min_bytes`."""
_LONGEST_GATHER: Final = 1.0
_SHORTEST_WAIT: Final = 0.001


class AnyNodeFetches:
    def __init__(self, own: FetchHandlers, forwarder: Forwarder, relays: FetchRelays) -> None:
        self.forwarder = forwarder
        self.node_id: int = forwarder.node_id
        self.relays = relays
        self._own = own

    def handle(
        self, context: RequestContext, request: FetchRequest
    ) -> FetchResponse | Awaitable[FetchResponse] | Later:
        own = self._own
        if context.is_inter_broker or replica_id_of(context, request) >= 0:
            return own.fetch(context, request)
        return AnyNodeFetch(own.services, context, request, own.session_of(context, request), self).begin()


class AnyNodeFetch(ConsumerFetch):
    def __init__(
        self,
        node: FetchServices,
        context: RequestContext,
        request: FetchRequest,
        session: FetchSession,
        routing: AnyNodeFetches,
    ) -> None:
        super().__init__(node, context, request, session, None)
        self._routing = routing
        self._is_full = request.session_epoch <= INITIAL_EPOCH
        self._relayed: dict[SessionPartition, int] = {}
        """Partitions whose row has records or an error from another leader, with the size of their records."""
        self._at_follower: dict[SessionPartition, bool] = {}
        """Partitions that were read here as a follower; False if that has failed."""
        self._refill: asyncio.TimerHandle | None = None
        self._has_grown = False
        """True if a leader has filled its window since the last refill, so that a larger piece may bring more."""
        self._is_incomplete = False
        """True if the current scan must fetch from a leader, because a local follower read failed."""
        self._ahead: list[int] = []
        """Brokers whose backlog is skipped in the current scan (`fetch_turns.py`)."""
        self._waits_since = inf
        """When the response started to wait for a leader's turn."""

    def begin(self) -> FetchResponse | Awaitable[FetchResponse] | Later:
        session, sessions = self.session, self._sessions()
        if sessions is not None:
            sessions.context = self.context
            if self._is_full or self.request.forgotten_topics_data:
                sessions.remove_unwanted()
            for leader in sessions.leaders.values():
                leader.is_served = False
                if (self.request.max_wait_ms <= 0 or sessions.is_suspended) and leader.partitions:
                    leader.prompt()
            sessions.is_suspended = False
            sessions.turns.record_pause(max(session.latest_fetch.at - session.answered_at, 0.0))
            if not session.due and session.partitions:
                session.due[next(iter(session.partitions))] = False  # each scan ends by fetching from the leaders
        return super().begin()

    def _sessions(self) -> LeaderSessions | None:
        sessions: LeaderSessions | None = self.session.leaders
        return sessions

    # -- turns of a backlog -----------------------------------------------------------------------------------------

    def begin_scan(self) -> None:
        super().begin_scan()
        self._ahead.clear()
        sessions = self._sessions()
        if sessions is not None and (behind := sessions.behind()) and self._allowance(sessions) > 0:
            self._ahead = sessions.turns.ahead_of(behind)

    def _allowance(self, sessions: LeaderSessions) -> float:
        """Returns the seconds for which this response may still wait for the turn of a leader, and begins that wait."""
        if self.size >= self.max_bytes:
            return 0.0
        now: float = self.node.clock.monotonic()
        self._waits_since = min(self._waits_since, now)
        left = self._waits_since + sessions.turns.allowance - now
        return left if left > _SHORTEST_WAIT else 0.0

    def _count_turns(self, sessions: LeaderSessions, behind: list[int]) -> None:
        turns = {node: self._turns_at(sessions.leaders[node]) for node in behind if sessions.leaders[node].is_served}
        if self._slow is not None:
            read_here = self._slow.gathered
            with_more = [wanted for wanted in self.session.due if wanted.partition is not None]
            turns[self._routing.node_id] = _mean_turns(
                {wanted: read_here[wanted].size if wanted in read_here else 0 for wanted in with_more}
            )
        sessions.turns.mark_served(turns, behind)

    def _turns_at(self, leader: LeaderSession) -> float:
        sizes: dict[SessionPartition, int] = {}
        for remote in leader.partitions.values():
            wanted, size = remote.wanted, self._relayed.get(remote.wanted, 0)
            end = remote.last_stable_offset if self.with_aborted else remote.high_watermark
            has_caught_up = 0 < size < INITIAL_WINDOW and not has_more(wanted, self.rows[wanted])
            if wanted.position.fetch_offset < end and not has_caught_up:
                sizes[wanted] = size
        return _mean_turns(sizes) if sizes else 1.0

    # -- one partition ----------------------------------------------------------------------------------------------

    def examine(self, wanted: SessionPartition) -> Work | None:
        routing, sessions = self._routing, self._sessions()
        node: int = routing.forwarder.leader_of(wanted.topic.name, wanted.topic.id, wanted.position.partition)
        remote = None if sessions is None else sessions.partitions.get(wanted)
        if remote is not None and remote.leader.node == node and remote.place == wanted.position:
            self._relay(remote)
            return None
        is_here = node == routing.node_id or (node != NOBODY and self._follower_has(wanted))
        if wanted in self._relayed or (wanted in self.sent_until and not is_here):
            self.session.due[wanted] = False  # a row holds one broker's records; the next request continues
            self.is_urgent = True
            return None
        if sessions is not None and remote is not None and (is_here or remote.leader.node != node):
            sessions.remove(wanted)
            remote = None
        if is_here:
            if node != routing.node_id:
                self._at_follower[wanted] = True
                self.session.due[wanted] = False  # the next position may need the leader
            else:
                self._at_follower.pop(wanted, None)
            slow_read = super().examine(wanted)
            if slow_read is None or routing.node_id not in self._ahead or wanted.partition is None:
                return slow_read
            self.session.due[wanted] = False
            self.put_changed_offsets(wanted, wanted.partition)
            return None
        if remote is not None:
            remote.move()
        else:
            wanted.leave()
            wanted.partition = None
            wanted.topic.traffic = self.node.traffic.of(wanted.topic.name, wanted.topic.id)
            if node == NOBODY:
                super().reject(wanted, ErrorCode.NOT_LEADER_OR_FOLLOWER)
                return None
            remote = self._add(wanted, node)
        self._relay(remote)
        return None

    def _add(self, wanted: SessionPartition, node: int) -> RemotePartition:
        sessions, routing = self._sessions(), self._routing
        if sessions is None:
            sessions = LeaderSessions(self.session, self.context, routing.forwarder, routing.relays)
            self.session.leaders = sessions
        remote = sessions.add(wanted, node)
        if self._is_full or wanted.sent_high_watermark == NOT_SENT or self.request.max_wait_ms <= 0:
            remote.leader.prompt()
        return remote

    def _follower_has(self, wanted: SessionPartition) -> bool:
        """Returns True if this node is an in-sync follower with committed records at the consumer's position."""
        place = wanted.position
        partition = self.node.router.local(wanted.topic.name, wanted.topic.id, place.partition)
        return (
            partition is not None
            and partition.log.log_start_offset <= place.fetch_offset
            and place.fetch_offset < partition.readable_until(self.request.isolation_level)
            and not partition.leading
            and partition.replica.in_isr
            and not partition.log.config.compacts
            and place.last_fetched_epoch < 0
            and self.context.api_version >= ANY_REPLICA_SINCE
            and self._at_follower.get(wanted, True)
        )

    def reject(self, wanted: SessionPartition, error: ErrorCode) -> None:
        """Falls back to the leader instead of returning a follower's error."""
        if self._at_follower.get(wanted, False):
            self._at_follower[wanted] = False
            make_due(wanted)
            self._is_incomplete = True
        else:
            super().reject(wanted, error)

    def _relay(self, remote: RemotePartition) -> None:
        """Adds the leader's latest data for a partition."""
        wanted, row = remote.wanted, remote.held
        if row is not None and self._has_room_for(wanted, row):
            self._put_relayed(remote, row)
        elif row is not None:
            self.session.due[wanted] = False
            self.is_urgent = True
        if wanted in self._relayed:
            return
        is_known = remote.high_watermark >= wanted.position.fetch_offset
        is_told = (
            remote.high_watermark == wanted.sent_high_watermark and remote.log_start_offset == wanted.sent_log_start
        )
        if not self._is_full and (is_told or not is_known):
            return
        state = PartitionData(partition_index=wanted.position.partition, high_watermark=NOT_SENT)
        if is_known:
            state.high_watermark = wanted.sent_high_watermark = remote.high_watermark
            state.log_start_offset = wanted.sent_log_start = remote.log_start_offset
            state.last_stable_offset = remote.last_stable_offset
        self.rows[wanted] = state
        if self._is_full:
            keep_encoded(state, self.context.api_version)
            wanted.idle_row = state

    def _has_room_for(self, wanted: SessionPartition, row: PartitionData) -> bool:
        """Checks the size limits, which only the first batch of the whole response may exceed (KIP-74)."""
        size, others = len(row.records or b""), self.size - self._relayed.get(wanted, 0)
        return not (size and others) or (
            others + size <= self.max_bytes and size <= wanted.position.partition_max_bytes
        )

    def _put_relayed(self, remote: RemotePartition, row: PartitionData) -> None:
        wanted, size = remote.wanted, len(row.records or b"")
        remote.hold(None)
        remote.leader.mark_served(remote)
        growth = size - self._relayed.get(wanted, 0)
        self._relayed[wanted] = size
        self.rows[wanted] = row
        self.size += growth
        wanted.topic.traffic.bytes_out += max(growth, 0)
        wanted.sent_high_watermark = remote.high_watermark
        wanted.sent_log_start = remote.log_start_offset
        if row.error_code:
            row.high_watermark = NOT_SENT
            wanted.topic.traffic.failed_fetches += 1
        may_grow = remote.leader.is_behind and growth > 0
        self._has_grown = self._has_grown or may_grow
        if not size or (self.size < self.request.min_bytes and not may_grow and has_more(wanted, row)):
            self.is_urgent = True

    # -- all leaders ------------------------------------------------------------------------------------------------

    def _scan(self, due: list[SessionPartition]) -> Work | None:
        work = super()._scan(due)
        if work is not None:
            return work
        if self._is_incomplete:
            self._is_incomplete = False
            return partial(self._gather, due, 0.0)
        sessions = self._sessions()
        if sessions is None:
            return None
        sessions.follow_leaders()
        is_enough = self.is_urgent or self.size >= self.request.min_bytes or self.size >= self.max_bytes
        max_bytes = max(self.max_bytes // len(sessions.leaders), 1)
        prompt_since = -inf
        is_loading = False
        for leader in sessions.leaders.values():
            if leader.is_behind and leader.node in self._ahead:
                continue
            if leader.is_served and leader.is_behind and not leader.asked_for_piece and self._allowance(sessions) > 0:
                # A piece replaces the rows, because the initial window is less than a full turn.
                leader.is_served = False
            if leader.is_served and not is_enough and self._refill is None:
                pause = 0.0 if self._has_grown else _REFILL_SECONDS
                self._refill = asyncio.get_running_loop().call_later(pause, self._ask_for_more)
            if leader.is_served or leader.held or not leader.partitions:
                continue
            if leader.needs_prompt or leader.prompt_since < inf or self.request.max_wait_ms > 0:
                leader.ask(self.context, self.request, max_bytes, self.session.is_cached)
            if leader.prompt_since < inf:
                prompt_since = max(prompt_since, leader.prompt_since)
            is_loading = is_loading or leader.is_loading
        if prompt_since == -inf and not is_loading:
            return None
        seconds = self._seconds_to_gather(sessions, prompt_since, is_loading)
        return partial(self._gather, due, seconds) if seconds > 0 else None

    def _seconds_to_gather(self, sessions: LeaderSessions, prompt_since: float, is_loading: bool) -> float:
        """Returns how long the response should wait for in-flight fetches."""
        if self.size and is_loading and self.node.memory.exhausted:
            self.is_urgent = True  # the piece may wait for the memory of this response
            return 0.0
        if is_loading and (allowance := self._allowance(sessions)) > 0:
            return allowance
        if (self.size or self.is_urgent) and (self.session.is_cached or not is_loading):
            return prompt_since + _GATHER_SECONDS - asyncio.get_running_loop().time()
        left: float = self.session.latest_fetch.at + MEMORY_WAIT_SECONDS - self.node.clock.monotonic()
        return min(left, _LONGEST_GATHER)

    async def _gather(self, due: list[SessionPartition], seconds: float) -> None:
        """Waits for updates, and adds their partitions to the current scan."""
        session = self.session
        if session.sent_until is self.sent_until and not session.has_changes:
            news = asyncio.Event()
            session.resume = news.set
            await wait_for_event(news, seconds)
        if session.sent_until is self.sent_until:
            self.begin_scan()
            due += session.take_due()

    def _ask_for_more(self) -> None:
        """Fetches again. The leaders return the same records plus newer ones, which replace the rows."""
        self._refill = None
        self._has_grown = False
        sessions = self._sessions()
        if sessions is None or self.session.sent_until is not self.sent_until:
            return
        for leader in sessions.leaders.values():
            leader.is_served = False
        for wanted in self._relayed:
            make_due(wanted)

    def _respond(self) -> FetchResponse:
        session = self.session
        if self._refill is not None:
            self._refill.cancel()
        sessions = self._sessions()
        if sessions is not None and (behind := sessions.behind()):
            sessions.turns.record_wait(max(self.node.clock.monotonic() - self._waits_since, 0.0))
            self._count_turns(sessions, behind)
        for wanted in self._relayed:  # move them to the back of the queue, for fairness
            session.due.pop(wanted, None)
            session.due[wanted] = False
        return super()._respond()


def _mean_turns(sizes: dict[SessionPartition, int]) -> float:
    """Returns the mean fraction of their limit that partitions received. An oversized batch counts as one turn."""
    turns = [min(size / max(wanted.position.partition_max_bytes, 1), 1.0) for wanted, size in sizes.items()]
    return sum(turns) / len(turns) if turns else 0.0
