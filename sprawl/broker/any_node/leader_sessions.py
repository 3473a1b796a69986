"""The fetch sessions that a broker keeps with other leaders on behalf of one consumer (`broker/any_node/fetch.py`).

Each leader has one outstanding request per consumer, which waits there for new records, even after the consumer's own
request has completed. Its response is buffered until the consumer fetches it. The next request then lists only the
positions that have changed. Brokers whose session cache is full get short full fetches instead.
`pieces.py` limits the size of each response.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, Final

from sprawl.base.wire.dispatch import RequestContext
from sprawl.base.wire.memory import INITIAL_WINDOW, FetchedRecordsMemory
from sprawl.broker.any_node.fetch_turns import FetchTurns
from sprawl.broker.any_node.pieces import FIRST_PIECE, PieceReservation, PieceWindows, next_piece
from sprawl.broker.any_node.relay import NodeRelays
from sprawl.broker.handlers.forwarder import Forwarder
from sprawl.broker.partitions.fetch_sessions import (
    FINAL_EPOCH,
    INITIAL_EPOCH,
    NO_SESSION,
    NOT_SENT,
    FetchSession,
    SessionPartition,
)
from sprawl.broker.pending.pending_fetch import BATCH_PREFIX
from sprawl_protocol.batches import select
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    ForgottenTopic,
    PartitionData,
)

_STANDING_MS: Final = 500
_ROUND_MS: Final = 100
"""Maximum wait of a sessionless fetch, which cannot be replaced when the consumer's position changes."""
_TIMEOUT_MARGIN: Final = 3.0
_AWAY_SECONDS: Final = 1.0
"""Idle time after which a consumer's sessions close, so that stale responses do not stay buffered."""
_BUSY_SECONDS: Final = 10.0
"""The idle limit for a lagging consumer, which needs time to process records. It applies while memory is plentiful.
After it, the consumer loses its buffered responses, but keeps its turns while it stays connected."""
_PIECE_TIMEOUT: Final = 30.0
_SESSIONS_SINCE: Final = 7
_LARGEST_EPOCH: Final = 2**31 - 1
_NO_LEADER: Final = int(ErrorCode.NOT_LEADER_OR_FOLLOWER)
"""Makes consumers refresh their metadata. LEADER_NOT_AVAILABLE would fail Java's `poll`."""
_SESSION_ERRORS: Final = frozenset(
    {
        ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode.INVALID_FETCH_SESSION_EPOCH,
        ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
    }
)


@dataclass(frozen=True, slots=True)
class FetchRelays:
    news: NodeRelays
    pieces: NodeRelays
    windows: PieceWindows


def has_more(wanted: SessionPartition, row: PartitionData) -> bool:
    """Returns True if the leader has committed more records, which did not fit."""
    records = memoryview(row.records or b"")
    _, _, next_offset = select(
        records, wanted.position.fetch_offset, row.high_watermark, len(records), minimum_one=True
    )
    return next_offset < row.high_watermark


def make_due(wanted: SessionPartition) -> None:
    """Makes a waiting fetch check the partition, after all responses of this event loop iteration."""
    session = wanted.session
    if session.resume is not None and not session.has_changes:
        asyncio.get_running_loop().call_soon(session.resume)
    session.has_changes = session.due[wanted] = True


class RemotePartition:
    """A partition that a consumer reads at another node."""

    def __init__(self, wanted: SessionPartition, leader: LeaderSession, key: object) -> None:
        self.wanted = wanted
        self.leader = leader
        self.key = key
        self.place: FetchPartition = wanted.position
        self.named_in = 0
        """Number of the first request that specified `place`. Earlier responses are for another position."""
        self.held: PartitionData | None = None
        """Records or an error for `place`, not yet delivered to the consumer."""
        self.high_watermark = NOT_SENT
        """This field and the next two hold the state that the leader last reported."""
        self.last_stable_offset = NOT_SENT
        self.log_start_offset = NOT_SENT

    def hold(self, row: PartitionData | None) -> None:
        self.leader.held += (row is not None) - (self.held is not None)
        self.held = row
        if not self.leader.held and self.leader.memory.size:
            self.leader.memory.clear()

    def move(self) -> None:
        """Updates the fetch position to the consumer's."""
        self.hold(None)
        self.place = self.wanted.position
        self.named_in = self.leader.requests + 1
        self.leader.moved[self] = None

    def observe_state(self, row: PartitionData) -> None:
        self.high_watermark = NOT_SENT if row.error_code else row.high_watermark
        self.last_stable_offset = row.last_stable_offset
        self.log_start_offset = row.log_start_offset

    def observe(self, row: PartitionData) -> None:
        self.observe_state(row)
        if row.records or row.error_code or row.diverging_epoch.epoch >= 0:
            self.hold(row)
        make_due(self.wanted)


class LeaderSession:
    """The partitions of one consumer at one leader."""

    def __init__(self, node: int, relays: FetchRelays) -> None:
        self.node = node
        self.partitions: dict[object, RemotePartition] = {}
        self.moved: dict[RemotePartition, None] = {}
        self.forgotten: dict[object, RemotePartition] = {}
        """Removed partitions. Like `moved`, they have not been sent to the leader yet."""
        self.held = 0
        """Number of partitions with a buffered response. Fetching pauses meanwhile, because the leader would resend
        them."""
        self.is_served = False
        """True while the consumer's pending response has data from this leader, which a new fetch would also resend."""
        self.requests = 0
        self.is_asking = False
        self.prompt_since = inf
        """When the consumer started to need an immediate response rather than a long poll."""
        self.needs_prompt = False
        """True until the request for that immediate response is sent."""
        self.is_behind = False
        """True if the next request is for a piece."""
        self.is_loading = False
        """True while a piece waits for memory, or is on its way."""
        self.asked_for_piece = False
        """True if the latest request was for a piece."""
        self.memory = FetchedRecordsMemory(relays.windows.memory)
        """Accounts for the memory of the buffered response."""
        self._piece = FIRST_PIECE
        self._next_batch = 0
        """Size of the batch that did not fit into the last response; 0 if there is none."""
        self._relays = relays
        self._id = NO_SESSION
        self._epoch = INITIAL_EPOCH
        self._may_have_session = True
        self._may_be_replaced = False
        self._is_closed = False

    def prompt(self) -> None:
        self.needs_prompt = True
        self.prompt_since = min(self.prompt_since, asyncio.get_running_loop().time())

    def ask(self, context: RequestContext, consumer: FetchRequest, max_bytes: int, is_kept: bool) -> None:
        """Sends a request, unless the one in flight is sufficient."""
        if self.is_asking and not (self._may_be_replaced and (self.needs_prompt or bool(self.moved))):
            return
        self.asked_for_piece = self.is_behind
        if self.is_behind:
            self.is_asking = self.is_loading = True
            self._may_be_replaced = False
            loading = self._load_piece(context, consumer, max_bytes, is_kept)
            self._relays.pieces.keep(asyncio.create_task(loading, name=f"piece from broker {self.node}"))
            return
        request = self._request(context, consumer, min(max_bytes, INITIAL_WINDOW), is_kept)
        answered = partial(self._answered, context, self.requests, consumer.min_bytes, request.max_bytes)
        self._relays.news.ask(self.node, context, request, request.max_wait_ms / 1000 + _TIMEOUT_MARGIN, answered)

    async def _load_piece(self, context: RequestContext, consumer: FetchRequest, max_bytes: int, is_kept: bool) -> None:
        loop = asyncio.get_running_loop()
        reservation = PieceReservation(self._relays.windows, self.node)
        try:
            size = await reservation.reserve(min(self._piece, max_bytes), self._next_batch)
            if not size or self._is_closed:
                self.prompt_since = inf
                return
            began, request = loop.time(), self._request(context, consumer, size, is_kept)
            answers: asyncio.Queue[Any] = asyncio.Queue(1)
            self._relays.pieces.ask(self.node, context, request, _PIECE_TIMEOUT, answers.put_nowait)
            outcome = await answers.get()
            self._answered(context, self.requests, consumer.min_bytes, size, outcome)
            self._piece = next_piece(max(size, INITIAL_WINDOW), loop.time() - began)
        finally:
            reservation.end()
            self.is_asking = self.is_loading = False
            self._wake_consumer()

    def _request(self, context: RequestContext, consumer: FetchRequest, max_bytes: int, is_kept: bool) -> FetchRequest:
        """Returns the next request, which counts as sent."""
        may_stand = is_kept and self._may_have_session and context.api_version >= _SESSIONS_SINCE
        if not (may_stand and self._relays.news.is_open(self.node, context)):
            self._id, self._epoch = NO_SESSION, FINAL_EPOCH
            wait_ms = _ROUND_MS
        elif self._id == NO_SESSION:
            self._epoch = INITIAL_EPOCH
            wait_ms = 0  # the request can be replaced only once the session's id is known
        else:
            self._epoch = self._epoch % _LARGEST_EPOCH + 1
            wait_ms = _STANDING_MS
        if self.needs_prompt or self.is_behind:
            wait_ms = 0
        is_full = self._id == NO_SESSION
        request = FetchRequest(
            max_wait_ms=wait_ms,
            min_bytes=1,
            max_bytes=max_bytes,
            isolation_level=consumer.isolation_level,
            session_id=self._id,
            session_epoch=self._epoch,
            topics=_topics_of(list(self.partitions.values()) if is_full else list(self.moved)),
        )
        if self.forgotten and not is_full:
            request.forgotten_topics_data = [_forgotten(remote) for remote in self.forgotten.values()]
        self.moved.clear()
        self.forgotten.clear()
        self.requests += 1
        self.is_asking = True
        self.needs_prompt = False
        self._may_be_replaced = wait_ms == _STANDING_MS
        return request

    def _answered(self, context: RequestContext, number: int, min_bytes: int, max_bytes: int, outcome: Any) -> None:
        is_response = isinstance(outcome, FetchResponse)
        is_success = is_response and not outcome.error_code
        is_latest = number == self.requests
        if is_latest:
            self.is_asking = False
            if not is_success:
                self._id = NO_SESSION
            elif self._epoch == INITIAL_EPOCH:
                self._id = outcome.session_id
                self._may_have_session = self._id != NO_SESSION
        if self._is_closed:
            self.close(context)
            return
        self._next_batch = 0
        size = self._take(number, outcome) if is_success else 0
        if self.held:
            self.memory.add(size)
        if not is_latest:
            return
        is_much = 2 * size >= INITIAL_WINDOW
        self.is_behind = self._next_batch > 0 or (
            is_much and (2 * size >= max_bytes or size < min_bytes or self._has_more())
        )
        must_reopen = is_response and outcome.error_code in _SESSION_ERRORS
        if not (is_success or must_reopen):
            for remote in self.partitions.values():
                remote.observe(PartitionData(partition_index=remote.place.partition, error_code=_NO_LEADER))
        if not (self.needs_prompt or must_reopen or self._next_batch):
            self.prompt_since = inf
        self._wake_consumer()

    def _has_more(self) -> bool:
        return any(remote.held and has_more(remote.wanted, remote.held) for remote in self.partitions.values())

    def _wake_consumer(self) -> None:
        for remote in self.partitions.values():
            make_due(remote.wanted)  # one is enough, because each scan ends by sending the next requests
            break

    def _take(self, number: int, response: FetchResponse) -> int:
        """Processes the leader's response, and returns the size of its records."""
        size = 0
        for topic in response.responses:
            topic_key = topic.topic or topic.topic_id.int
            for row in topic.partitions:
                records = row.records or b""
                if len(records) == BATCH_PREFIX.size:
                    self._next_batch = BATCH_PREFIX.size + BATCH_PREFIX.unpack(records)[1]
                    row.records = b""
                else:
                    size += len(records)
                key: object = (topic_key, row.partition_index)
                remote = self.partitions.get(key)
                if remote is not None and number >= remote.named_in:
                    remote.observe(row)
                elif remote is not None:  # the leader reports each state only once
                    remote.observe_state(row)
                    make_due(remote.wanted)
                elif key in self.forgotten:
                    self.forgotten[key].observe_state(row)
        return size

    def mark_served(self, remote: RemotePartition) -> None:
        """Moves the partition to the back of the queue, which determines the order in a new session."""
        self.is_served = True
        self.partitions[remote.key] = self.partitions.pop(remote.key)

    def suspend(self, context: RequestContext) -> None:
        """Discards the leader's responses, but keeps the partition order and the piece size."""
        for remote in self.partitions.values():
            remote.move()
            remote.high_watermark = NOT_SENT
            remote.wanted.session.due[remote.wanted] = False
        self._end_at_leader(context)

    def close(self, context: RequestContext) -> None:
        self._is_closed = True
        self.memory.clear()
        self.partitions.clear()
        self.moved.clear()
        self._end_at_leader(context)

    def _end_at_leader(self, context: RequestContext) -> None:
        self.forgotten.clear()
        if self._id != NO_SESSION and self._relays.news.is_open(self.node, context):
            ending = FetchRequest(session_id=self._id, session_epoch=FINAL_EPOCH)
            self._relays.news.ask(self.node, context, ending, _TIMEOUT_MARGIN, _ignore)
        self._id = NO_SESSION


class LeaderSessions:
    """The sessions with other leaders that serve one consumer's fetch session."""

    def __init__(
        self, session: FetchSession, context: RequestContext, forwarder: Forwarder, relays: FetchRelays
    ) -> None:
        self.partitions: dict[SessionPartition, RemotePartition] = {}
        self.leaders: dict[int, LeaderSession] = {}
        self.context = context
        """The context of the consumer's latest request."""
        self.turns = FetchTurns()
        self.is_suspended = False
        self._session = session
        self._forwarder = forwarder
        self._relays = relays
        self._image: object = forwarder.image
        self._timer = asyncio.get_running_loop().call_later(_AWAY_SECONDS, self._close_if_away)

    def add(self, wanted: SessionPartition, node: int) -> RemotePartition:
        leader = self.leaders.get(node)
        if leader is None:
            leader = self.leaders[node] = LeaderSession(node, self._relays)
        key: object = (wanted.topic.name or wanted.topic.id.int, wanted.position.partition)
        remote = leader.forgotten.pop(key, None) or RemotePartition(wanted, leader, key)
        remote.wanted = wanted
        self.partitions[wanted] = leader.partitions[key] = remote
        remote.move()
        return remote

    def remove(self, wanted: SessionPartition) -> None:
        remote = self.partitions.pop(wanted, None)
        if remote is not None:
            leader = remote.leader
            remote.hold(None)
            del leader.partitions[remote.key]
            leader.moved.pop(remote, None)
            leader.forgotten[remote.key] = remote

    def remove_unwanted(self) -> None:
        for wanted in [wanted for wanted in self.partitions if wanted not in self._session.partitions]:
            self.remove(wanted)

    def follow_leaders(self) -> None:
        """Marks partitions with a new leader as due, because the former leader may never respond."""
        image = self._forwarder.image
        if image is not self._image:
            self._image = image
            for wanted, remote in self.partitions.items():
                node = self._forwarder.leader_of(wanted.topic.name, wanted.topic.id, wanted.position.partition)
                if node != remote.leader.node:
                    make_due(wanted)

    def behind(self) -> list[int]:
        """Returns the leaders at which the consumer has a backlog."""
        return [leader.node for leader in self.leaders.values() if leader.is_behind and leader.partitions]

    def _close_if_away(self) -> None:
        is_connected = not self.context.connection.is_closed
        has_backlog = is_connected and any(leader.is_behind for leader in self.leaders.values())
        seconds = _BUSY_SECONDS if has_backlog and not self._relays.windows.memory.is_low else _AWAY_SECONDS
        if (
            not self._session.has_pending_fetch
            and self._forwarder.clock.monotonic() - self._session.answered_at >= seconds
        ):
            if not has_backlog:
                self.close()
                return
            if not self.is_suspended:
                self.is_suspended = not any(leader.is_asking for leader in self.leaders.values())
                for leader in self.leaders.values():
                    if not leader.is_asking:
                        leader.suspend(self.context)
        self._timer = asyncio.get_running_loop().call_later(_AWAY_SECONDS, self._close_if_away)

    def close(self) -> None:
        """Ends all sessions. The consumer's next request begins new ones."""
        session = self._session
        session.leaders = None
        self._timer.cancel()
        self.partitions.clear()
        for leader in self.leaders.values():
            for remote in leader.partitions.values():
                if remote.wanted in session.partitions:
                    session.due.pop(remote.wanted, None)
                    session.due[remote.wanted] = False
            leader.close(self.context)
        self.leaders.clear()


def _topics_of(partitions: list[RemotePartition]) -> list[FetchTopic]:
    topics: dict[object, FetchTopic] = {}
    for remote in partitions:
        named = remote.wanted.topic
        topic = topics.get(named)
        if topic is None:
            topics[named] = FetchTopic(topic=named.name, topic_id=named.id, partitions=[remote.place])
        else:
            topic.partitions.append(remote.place)
    return list(topics.values())


def _forgotten(remote: RemotePartition) -> ForgottenTopic:
    named = remote.wanted.topic
    return ForgottenTopic(topic=named.name, topic_id=named.id, partitions=[remote.place.partition])


def _ignore(outcome: Any) -> None:
    """Ignores the outcome of closing a session, because the leader eventually evicts it anyway."""
