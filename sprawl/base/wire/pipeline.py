"""Processes one connection's requests, and sends the responses in request order.

- Produce requests overlap. The broker appends their records in arrival order, and waits for the disk and the replicas
  of several requests concurrently. Heavy writers share a window (`produce_window.py`).
- Every other request runs alone, as in Kafka, so requests take effect in the order in which the client sent them, for
  example a fetch followed by a commit.
- A relay carries the requests of many clients (`broker/any_node/relay.py`). They all overlap, and responses are sent in
  any order.

While the broker is busy, the next request waits for its turn (`scheduler.py`). A connection has at most one entry in
the scheduler, so waiting never reorders its requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from sprawl.base.contract.loads import WaitCause
from sprawl.base.reporting.request_waits import intended_wait
from sprawl.base.runtime.timed_work import TimedWork
from sprawl.base.wire.dispatch import (
    ConnectionState,
    Hangup,
    Later,
    Outcome,
    Pending,
    Postponed,
    close_unstarted_coroutine,
    log_handler_failure,
)
from sprawl.base.wire.flow_control import FlowControl
from sprawl.base.wire.memory import RequestMemory
from sprawl.base.wire.pacing import ProducerPace, pauses_silently
from sprawl.base.wire.produce_window import WindowShare, WindowWriter
from sprawl.base.wire.scheduler import FETCH, LOGIN, PRODUCE
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError
from sprawl_protocol.framing import api_key_of
from sprawl_protocol.message import Response
from sprawl_protocol.messages import REQUESTS, ProduceRequest, ProduceResponse
from sprawl_protocol.primitives import Buffer

if TYPE_CHECKING:
    from sprawl.base.wire.connection import Connection

_COALESCE_THRESHOLD: Final = 2
"""Number of in-flight requests above which the responses of one event loop iteration are sent together. librdkafka
sends a request for each batch, and a socket write takes as long as the rest of such a request.
"""
_CLIENT_MAX_IN_FLIGHT: Final = 5
"""The Java producer's default limit. Only a client that exceeds it can build up a backlog in its socket."""
_LONG_POLL_APIS: Final = frozenset({ApiKey.FETCH, ApiKey.SHARE_FETCH, ApiKey.JOIN_GROUP, ApiKey.SYNC_GROUP})
"""APIs whose requests may wait for a long time, which is pointless once the client has disconnected."""
_LOGIN_APIS: Final = frozenset({ApiKey.API_VERSIONS, ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE})
_MEMBER_APIS: Final = frozenset(
    {
        ApiKey.JOIN_GROUP,
        ApiKey.SYNC_GROUP,
        ApiKey.HEARTBEAT,
        ApiKey.LEAVE_GROUP,
        ApiKey.OFFSET_COMMIT,
        ApiKey.CONSUMER_GROUP_HEARTBEAT,
        ApiKey.SHARE_GROUP_HEARTBEAT,
        ApiKey.STREAMS_GROUP_HEARTBEAT,
        ApiKey.SHARE_FETCH,
        ApiKey.SHARE_ACKNOWLEDGE,
    }
)
"""APIs whose requests have a `group_id`."""


def _is_cluster_traffic(state: ConnectionState) -> bool:
    """Returns True for another broker's own requests. A relay carries those of clients."""
    return state.peer is not None and state.relay_resolver is None


class Pipeline:
    """One connection's received and in-flight requests."""

    __slots__ = (
        "_connection",
        "_flow",
        "_flush_scheduled",
        "_group_id",
        "_has_backlog",
        "_memory",
        "_now",
        "_pace",
        "_scheduler",
        "_share",
        "_waiting_since",
        "_writer",
        "in_flight",
        "queued_at",
        "queued_for",
        "received",
    )

    def __init__(
        self, connection: Connection, memory: RequestMemory, flow: FlowControl, now: Callable[[], float]
    ) -> None:
        # An empty deque takes 0.7 KB more than a list, and there may be 10,000 connections.
        self.received: list[Buffer] = []
        """Frames of the requests that have not started."""
        self.in_flight: list[Pending] = []
        """In-flight requests, from their start until their responses are sent."""
        self.queued_for: WaitCause | None = None
        """The flow control mechanism that is delaying the next request, if any."""
        self.queued_at = 0.0
        self._connection: Connection | None = connection
        """The connection, or None once it is lost."""
        self._memory = memory
        self._flow = flow
        self._scheduler = flow.scheduler
        self._group_id: object = None
        """The group of the latest request of a group member. The next one is not parsed until its turn."""
        self._now = now
        self._pace: ProducerPace | None = None
        self._writer: WindowWriter | None = None
        self._share: WindowShare | None = None
        """The share of the produce window for the next request, while that request waits for its turn."""
        self._flush_scheduled = False
        self._has_backlog = False
        """True if the last read has left requests in the socket."""
        self._waiting_since = 0.0
        """Time since which the connection has had requests that have not started."""

    @property
    def has_pending_side_effects(self) -> bool:
        """Returns True if any remaining request has side effects, rather than just waiting for data."""
        return bool(self.received) or any(pending.request.API_KEY not in _LONG_POLL_APIS for pending in self.in_flight)

    @property
    def has_produced(self) -> bool:
        return self._writer is not None

    @property
    def has_queued_produce(self) -> bool:
        """True if a produce request is waiting. Its socket is not read meanwhile, so the producer's batches grow."""
        return self.queued_for is not None and self._is_produce_next()

    @property
    def next_api(self) -> str | None:
        request = REQUESTS.get(api_key_of(self.received[0]))  # type: ignore[call-overload]
        return None if request is None else str(request.__name__).removesuffix("Request")

    def most_overdue_request(self, now: float) -> tuple[Pending | None, float]:
        """Returns the most overdue in-flight request, and the seconds by which it exceeds its intended wait."""
        oldest = None
        longest = 0.0
        for pending in self.in_flight:
            age = now - pending.started
            if age <= longest:
                break
            if pending.answer is None and (seconds := age - intended_wait(pending.request)) > longest:
                oldest = pending
                longest = seconds
        return oldest, longest

    def receive(self, frames: list[Buffer], now: float, *, has_more: bool) -> None:
        """Accepts received frames. `has_more` is True if the read filled its buffer."""
        self._has_backlog = has_more and len(frames) > _CLIENT_MAX_IN_FLIGHT
        if not self.received:
            self._waiting_since = now
        for frame in frames:
            self._memory.take(len(frame))
        self.received += frames

    def drop_received(self) -> None:
        for frame in self.received:
            self._memory.release(len(frame))
        self.received.clear()
        if self._writer is not None:
            self._flow.window.cancel_wait(self._writer)
        self.queued_for = None

    def close(self) -> None:
        """Cancels all requests, because the connection is lost."""
        self._connection = None
        self.drop_received()
        for pending in self.in_flight:
            self._memory.release(pending.size)
            self._leave_window(pending, is_sample=False)
            if pending.work is not None:
                # Deferred, because a task that is cancelled before it starts never awaits its coroutine.
                asyncio.get_running_loop().call_soon(pending.work.cancel)
            if isinstance(pending.work, Later):  # its callback refers to the request, which would leave a cycle
                pending.work = None
                pending.outcome = None
        self.in_flight.clear()

    # -- starting -------------------------------------------------------------------------------------------

    def start_ready_requests(self, turn_ends: float | None = None) -> None:
        """Starts received requests in order, until one has to wait.

        If the connection has a turn, the first request starts in any case. Produce requests continue until `turn_ends`,
        because those that start together share their writes to the log and to the socket.
        """
        connection = self._connection
        in_flight = self.in_flight
        if connection is None:
            return

        while self.received and self.queued_for is None:
            api_key = api_key_of(self.received[0])
            is_produce = api_key == PRODUCE
            may_overlap = not in_flight or (is_produce and in_flight[-1].served.api_key == PRODUCE)
            if not may_overlap and connection.state.relay_resolver is None:
                break
            if not connection.may_start(api_key):
                break

            if not is_produce and _is_cluster_traffic(connection.state):
                self._start_next(connection)
            elif turn_ends is None and not self._scheduler.is_open:
                self._wait_for_turn(connection, api_key)
            elif is_produce:
                self._start_produce(connection)
                if turn_ends is not None and not (self._is_produce_next() and self._now() < turn_ends):
                    turn_ends = None
            else:
                self._start_other(connection, api_key)
                turn_ends = None

        connection.update_backpressure()

    def _is_produce_next(self) -> bool:
        return bool(self.received) and api_key_of(self.received[0]) == PRODUCE

    def _wait_for_turn(self, connection: Connection, api_key: int) -> None:
        kind = api_key
        subject: object = connection.client_id
        if api_key in _LOGIN_APIS or connection.awaits_login:
            kind = connection.login_kind
            subject = connection.client_host
        elif api_key == PRODUCE:
            subject = connection.id
        elif api_key == FETCH:
            subject = connection.state.fetched_topic
        elif api_key in _MEMBER_APIS:
            subject = self._group_id
        elif api_key not in REQUESTS:  # it will be rejected, and must not create a kind
            kind = LOGIN
        self._mark_queued(WaitCause.PRODUCE_TURN)
        self._scheduler.submit(kind, subject, self._on_turn_granted)

    def restart_wait(self, now: float) -> None:
        """Resets the measured wait, because a quota, a limit or the client caused it, rather than broker load."""
        self._waiting_since = now
        if self._pace is not None:
            self._pace.backlog_intervals = 0

    def _mark_queued(self, reason: WaitCause) -> None:
        self.queued_for = reason
        self.queued_at = self._now()

    def _on_turn_granted(self) -> None:
        self._continue(self._now() + self._scheduler.turn_seconds)

    def _continue(self, turn_ends: float | None) -> None:
        self.queued_for = None
        self.start_ready_requests(turn_ends)
        if self._share is not None and self.queued_for is None:  # the connection was throttled or closed meanwhile
            self._flow.window.release(self._share, self._now(), is_sample=False)
            self._share = None

    def _on_window_granted(self, share: WindowShare) -> None:
        self._share = share
        self.restart_wait(self._now())
        self._continue(None)

    def _start_other(self, connection: Connection, api_key: int) -> None:
        started_at = self._now()
        pending = self._start_next(connection)
        if pending is not None and api_key in _MEMBER_APIS:
            self._group_id = getattr(pending.request, "group_id", None)
        self._scheduler.spend(api_key, started_at, self._now())

    def _start_produce(self, connection: Connection) -> None:
        """Starts the next request, or queues the connection for the produce window."""
        started_at = self._now()
        window = self._flow.window
        state = connection.state
        writer = self._writer = self._writer or WindowWriter()

        share = self._share
        self._share = None
        is_exempt = state.peer is not None or state.waits_for_store or not writer.expects_responses
        if share is None and not is_exempt:
            share = window.try_acquire(writer, len(self.received[0]), started_at)
            if share is None:
                self._mark_queued(WaitCause.PRODUCE_WINDOW)
                window.wait(writer, len(self.received[0]), self._on_window_granted, self._now)
                return

        overlaps = len(self.received) + len(self.in_flight) > 1
        pending = self._start_next(connection)
        ended = self._now()
        self._scheduler.spend(PRODUCE, started_at, ended)

        if pending is not None and pending.answer is None and not (state.is_closed or state.waits_for_store):
            pending.admission = share
        elif share is not None:
            window.release(share, ended, is_sample=False)

        if pending is None or not isinstance(request := pending.request, ProduceRequest):
            return
        writer.expects_responses = request.acks != 0

        pace = self._pace
        if pace is None:
            is_silent = pauses_silently(state.software_name, state.software_version)
            pace = ProducerPace(is_silent, state.relay_resolver is not None, request.transactional_id is not None)
            self._pace = pace

        batches = 0
        for topic in request.topic_data:
            batches += len(topic.partition_data)
        self._flow.pacer.starting(pace, started_at, started_at - pending.arrival)
        pace.count(batches, pending.size, ended - started_at, overlaps, self._has_backlog)

    def _start_next(self, connection: Connection) -> Pending | None:
        """Dispatches the oldest received request. Returns None if it was postponed or rejected."""
        frame = self.received.pop(0)
        try:
            pending = connection.dispatch(frame)
        except Postponed:
            self.received.insert(0, frame)
            connection.mute()
            return None
        except Exception as problem:  # noqa: BLE001 - all are logged
            self._memory.release(len(frame))
            if connection.state.relay_resolver is None:
                self._fail(connection, problem)
            else:
                connection.send(connection.reject_relayed(int.from_bytes(frame[4:8], "big"), problem))
            return None

        pending.size = len(frame)
        pending.arrival = self._waiting_since
        pending.started = self._now()
        self.in_flight.append(pending)
        self._handle_outcome(connection, pending, pending.outcome)
        if connection.state.mute_seconds:  # later requests must wait, even if this one has no response yet
            connection.mute()
        return pending

    def _fail(self, connection: Connection, problem: Exception) -> None:
        self.drop_received()
        connection.end_after_failure(problem)

    # -- responding -----------------------------------------------------------------------------------------

    def _handle_outcome(self, connection: Connection, pending: Pending, outcome: Outcome) -> None:
        """Sends the response in order if it is ready, and otherwise waits for it."""
        if isinstance(outcome, Later):
            self._resume_when_settled(pending, outcome)
        elif outcome is None or isinstance(outcome, Response):
            self._respond(connection, pending, outcome)
        else:
            self._await_in_task(connection, pending, outcome)

    def _resume_when_settled(self, pending: Pending, later: Later) -> None:
        pending.work = later
        later.when_settled(lambda settled: self._resume(pending, settled))

    def _await_in_task(self, connection: Connection, pending: Pending, work: Awaitable[Response | None]) -> None:
        pending.outcome = work
        is_sample = not _is_cluster_traffic(connection.state) and self._scheduler.reserve_task(pending.served.api_key)
        steps = self._await_and_measure(pending, work) if is_sample else self._await(pending, work)
        task = pending.work = asyncio.ensure_future(steps)
        task.add_done_callback(lambda _: close_unstarted_coroutine(pending.outcome))

    def _resume(self, pending: Pending, outcome: Outcome) -> None:
        connection = self._connection
        if connection is None:
            close_unstarted_coroutine(outcome)
            return
        self._handle_outcome(connection, pending, outcome)
        if connection.state.mute_seconds:
            connection.mute()
        if (self.received or connection.reading_paused) and not self._flush_scheduled:
            self.start_ready_requests()

    async def _await(self, pending: Pending, work: Awaitable[Response | None]) -> None:
        pending.outcome = None  # it has begun, so it needs no closing
        try:
            response = await self._response_to(pending, work)
        except Hangup as reason:
            if self._connection is None:
                return
            if reason.answer is None:
                self._connection.hang_up(str(reason))
                return
            self._connection.close_after_response()
            response = reason.answer
        self._resume(pending, response)

    async def _await_and_measure(self, pending: Pending, work: Awaitable[Response | None]) -> None:
        timed = TimedWork(self._await(pending, work), self._scheduler.cpu_seconds)
        await timed
        self._scheduler.record_task(pending.served.api_key, timed.seconds)

    async def _response_to(self, pending: Pending, work: Awaitable[Response | None]) -> Response | None:
        """Converts a failure to an error response. Raises `Hangup`."""
        try:
            return await work
        except ApiError as error:
            return pending.refusal(error)
        except Hangup:
            raise
        except Exception:  # noqa: BLE001 - all are logged
            return pending.refusal(log_handler_failure(str(self._connection or "a former client"), pending.request))

    def _respond(self, connection: Connection, pending: Pending, response: Response | None) -> None:
        """Sends a response in order, batched with any others that complete in this event loop iteration."""
        self._leave_window(pending, is_sample=response is not None)
        if type(response) is ProduceResponse and not response.throttle_time_ms:
            response.throttle_time_ms = self._pause_ms(connection.state, pending)

        try:
            pending.answer = pending.encode(response)
        except Exception as problem:  # noqa: BLE001 - all are logged
            if connection.state.relay_resolver is None:
                self._fail(connection, problem)
                return
            pending.answer = connection.reject_relayed(pending.correlation_id, problem)

        if connection.state.relay_resolver is None:
            is_last = self.in_flight[-1].answer is not None or len(self.in_flight) <= _COALESCE_THRESHOLD
        else:
            is_last = len(self.in_flight) == 1 and not self.received
        if is_last:
            self._send_responses(connection)
        elif not self._flush_scheduled:
            self._flush_scheduled = True
            asyncio.get_running_loop().call_soon(self._flush)

    def _leave_window(self, pending: Pending, *, is_sample: bool) -> None:
        if (admission := pending.admission) is not None:
            pending.admission = None
            self._flow.window.release(admission, self._now(), is_sample=is_sample)

    def _pause_ms(self, state: ConnectionState, pending: Pending) -> int:
        """Returns the producer's pause. A relay gets the negated round time instead, which older brokers ignore."""
        pacer = self._flow.pacer
        if state.relay_resolver is not None:
            return -int(pacer.round * 1000)
        leader_pacing_round = state.leader_pacing_round
        state.leader_pacing_round = 0.0
        if self._pace is None:
            return 0
        return int(pacer.pause(self._pace, pending.arrival, self._now(), leader_pacing_round) * 1000)

    def _flush(self) -> None:
        self._flush_scheduled = False
        if self._connection is not None:
            self._send_responses(self._connection)
            self.start_ready_requests()

    def _send_responses(self, connection: Connection) -> None:
        """Sends the completed responses at the head of the queue or, on a relay, all completed responses."""
        in_flight = self.in_flight
        buffers: list[Buffer] = []
        while in_flight and (answer := in_flight[0].answer) is not None:
            self._memory.release(in_flight.pop(0).size)
            buffers += answer

        if in_flight and connection.state.relay_resolver is not None:
            for pending in in_flight:
                if pending.answer is not None:
                    self._memory.release(pending.size)
                    buffers += pending.answer
            in_flight[:] = [pending for pending in in_flight if pending.answer is None]
        connection.send(buffers)
