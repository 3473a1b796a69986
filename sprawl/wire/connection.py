"""One client's connection: frames in, answers out in the order of their requests.

A connection owns the requests it has received until they are answered. Answers always leave in request order.

- Produce requests overlap. The broker appends their records in order of arrival, and waits for the disk and the
  replicas of several requests at once. All connections share a budget of time for them (`produce_turns.py`).
- Every other request runs alone, as in Kafka. So requests take effect in the order in which the client sent them,
  for example a fetch and then a commit.

The connection stops reading while too many of its requests are unanswered, while the node's memory for requests is
full, while it waits for its turn, or while the client does not read its answers. TCP then slows the client down. A
request may arrive slowly, unless memory is short.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, cast

from sprawl.reporting.client_harm import Validity
from sprawl.reporting.logs import LogLimiter
from sprawl.security.access import Principal
from sprawl.security.logins import ConnectionLogin, LoginPhase
from sprawl.wire.admission import ConnectionLimits
from sprawl.wire.dispatch import (
    Answer,
    Deferred,
    Dispatcher,
    Hangup,
    Later,
    Postponed,
    Settled,
    close_unstarted,
    dispatch_token,
    logged_failure,
)
from sprawl.wire.memory import AnswerMemory, ArrivingRequest, Progress, RequestMemory, UnreadAnswers
from sprawl.wire.produce_turns import ProduceTurns
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ProtocolError
from sprawl_protocol.framing import FrameReader
from sprawl_protocol.message import Response
from sprawl_protocol.primitives import Buffer

if TYPE_CHECKING:
    from sprawl.runtime.interface import FileTransport
    from sprawl.security.listener_tls import ServerContext

log = logging.getLogger(__name__)

_PRODUCE = int(ApiKey.PRODUCE).to_bytes(2, "big")
_PROOF = frozenset(int(key).to_bytes(2, "big") for key in (ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE))
_PROOF_SECONDS = 5.0
_MOST_BEFORE_LOGIN = 4
"""Requests that may arrive together before login. Clients send one, and wait for its answer."""
_FEW_UNDER_WAY = 2
"""With more requests under way, the answers of one turn are sent together. librdkafka sends a request for each batch,
and a write to a socket takes as long as the rest of such a request."""
_WAITING = frozenset({ApiKey.FETCH, ApiKey.SHARE_FETCH, ApiKey.JOIN_GROUP, ApiKey.SYNC_GROUP})
"""Requests that may wait for a long time, for nothing if the client has disconnected."""


class _Slot:
    """The place of one request in the order of answers."""

    __slots__ = ("answer", "answered", "is_produce", "size", "waits", "work")

    def __init__(self, size: int) -> None:
        self.size = size
        self.is_produce = False
        self.answered = False
        self.waits = False
        self.answer: Answer = None
        self.work: asyncio.Future[None] | Later | None = None
        """The work that ends if the client goes."""


class Connection(asyncio.BufferedProtocol):
    # A dict takes 1.3 KB more, and an empty deque in place of a list 0.7 KB: there may be 10,000 connections.
    __slots__ = (
        "__weakref__",
        "_arriving",
        "_awaits_turn",
        "_context",
        "_dispatcher",
        "_draining",
        "_ended",
        "_gate",
        "_held",
        "_last_activity",
        "_limits",
        "_limits_after_login",
        "_log_limiter",
        "_memory",
        "_muted",
        "_muted_until",
        "_now",
        "_on_lost",
        "_on_made",
        "_reader",
        "_reading_paused",
        "_received",
        "_receiving",
        "_sends_files",
        "_sends_soon",
        "_starting_tls",
        "_transport",
        "_turns",
        "_under_way",
        "_unread",
        "_with_files",
        "_writing_paused",
        "certificate",
        "client_host",
        "client_port",
        "id",
        "listener",
        "queued",
        "refused",
    )

    def __init__(
        self,
        connection_id: int,
        dispatcher: Dispatcher,
        limits: ConnectionLimits,
        memory: RequestMemory,
        answers: AnswerMemory,
        listener: str,
        now: Callable[[], float],
        on_made: Callable[[Connection], bool],
        on_lost: Callable[[Connection], None],
        scratch: bytearray | None = None,
        log_limiter: LogLimiter | None = None,
        with_files: Callable[[asyncio.Transport, asyncio.BaseProtocol], FileTransport | None] = lambda *_: None,
        turns: ProduceTurns | None = None,
    ) -> None:
        """`with_files`: as `Network.with_files`. All connections of a node share `turns`."""
        self.id = connection_id
        self.client_host = "unknown"
        self.client_port = 0
        self._dispatcher = dispatcher
        self._limits = limits.before_login or limits
        self._limits_after_login = limits
        self._memory = memory
        self.listener = listener
        self._now = now
        self._on_made = on_made
        self._on_lost = on_lost
        self._log_limiter = log_limiter or LogLimiter()
        self._context = dispatcher.context(client_host="unknown", listener=listener, connection_id=connection_id)
        self._gate: ConnectionLogin | None = None
        """Decides about requests while the client is not logged in; None afterwards, so that it costs nothing."""
        if limits.before_login is not None:
            self._gate = self._context.login = ConnectionLogin(self._logged_in, now() + limits.login_seconds)
        self._arriving = ArrivingRequest(memory, self._context)
        self._reader = FrameReader(self._limits.max_frame, scratch, self._arriving.grow, memory.allocate)
        self._transport: asyncio.Transport | None = None
        self._with_files = with_files
        self._sends_files = False
        self._sends_soon = False
        self._turns = turns or ProduceTurns()
        self._awaits_turn = False
        self._received: list[memoryview] = []
        self._under_way: list[_Slot] = []
        self._reading_paused = False
        self._writing_paused = False
        self._unread = UnreadAnswers(answers)
        self._receiving = Progress()
        self._draining = False
        self.refused = ""
        """Reason why only another node may use the connection; empty if a client may."""
        self.certificate: Validity | None = None
        """Validity of the client's certificate, if it has shown one."""
        self.queued = False
        """True while a client gets no answers (`admission.py`)."""
        self._ended = False
        """The client sends no more."""
        self._held = False
        self._starting_tls: asyncio.Task[None] | None = None
        self._muted: asyncio.TimerHandle | None = None
        self._muted_until = 0.0
        self._last_activity = now()

    @property
    def is_node(self) -> bool:
        """True if the other end has proved to be another node of the cluster."""
        return self._context.peer is not None

    @property
    def awaits_login(self) -> bool:
        """True if the listener requires a login, and the client has not completed its first one."""
        return self._gate is not None and self._gate.client is None

    @property
    def client_id(self) -> str:
        """The client id of the latest request."""
        return "" if self._context.latest is None else self._context.latest.client_id

    @property
    def has_asked(self) -> bool:
        return self._context.latest is not None

    @property
    def principal(self) -> Principal:
        return self._context.principal

    def log_in(self, principal: Principal, certificate_hash: bytes) -> None:
        """Carries out requests for the principal that TLS has found. `certificate_hash` is that of this node's own
        certificate."""
        self._context.principal = principal
        self._context.certificate_hash = certificate_hash

    def _take_files(self) -> bool:
        """Lets the answers that follow have parts of files, if the connection can send them. Few connections do, so
        only these have the transport for it."""
        if self._sends_files or self._transport is None:
            return self._sends_files
        if self._context.certificate_hash:
            return True  # `TlsChannel` reads them piece by piece
        transport = None if self.is_node else self._with_files(self._transport, self)
        if transport is None:
            self._context.takes_files = None
            return False
        self._transport = cast("asyncio.Transport", transport)
        self._context.when_closed(transport.lost)
        self._sends_files = True
        return True

    def _start_tls(self, context: ServerContext) -> None:
        """Encrypts the connection once the present request is answered. The client begins TLS as soon as it has the
        answer, so nothing is read before this side is ready."""
        if self._transport is not None and not self._context.certificate_hash:
            self.hold()
            asyncio.get_running_loop().call_soon(self._begin_tls, context)

    def _begin_tls(self, context: ServerContext) -> None:
        loop = asyncio.get_running_loop()
        if self._transport is None:
            return
        if self._under_way:
            loop.call_soon(self._begin_tls, context)
            return
        from sprawl.wire.tls_channel import TlsChannel  # needs cryptography, which takes its time to import

        channel = TlsChannel(self, below=self._transport)
        self._transport = cast("asyncio.Transport", channel)
        self._held = self._reading_paused = False
        self._context.certificate_hash = context.certificate_hash
        self._starting_tls = loop.create_task(channel.start_tls(context), name=f"TLS with {self}")

    # -- asyncio's side -------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport = cast(asyncio.Transport, transport)  # uvloop's is no subclass
        self._arriving.granted = self._pace_reading
        self._context.start_tls = self._start_tls
        self._context.takes_files = self._take_files
        peer = transport.get_extra_info("peername")
        if peer:
            self.client_host, self.client_port = str(peer[0]), int(peer[1])
            self._context.client_host, self._context.client_port = self.client_host, self.client_port
        here = transport.get_extra_info("sockname")
        if here:
            self._context.local_address = (str(here[0]), int(here[1]))
        transport.set_write_buffer_limits(high=self._limits.write_high_water)
        if not self._on_made(self):
            self.abort()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._reader.get_buffer(sizehint)

    def buffer_updated(self, nbytes: int) -> None:
        began = self._last_activity = self._now()
        frame = self._reader.only(nbytes)
        if frame is not None and not (
            self._under_way
            or self._received
            or self._writing_paused
            or self._muted
            or self._draining
            or self._gate
            or self.queued
            or self.refused
        ):
            if frame[:2] != _PRODUCE:
                self._start_only(frame)
                return
            if self._turns.is_open:
                self._start_only(frame)
                self._turns.spend(self._now() - began)
                return
        in_pieces = self._arriving.wanted
        try:
            frames = self._reader.advance(nbytes) if frame is None else [frame]
        except ProtocolError as error:
            if not self._draining:
                self._end_after_violation(f"sent invalid data instead of a Kafka request: {error}")
            return
        if not self._draining:
            for frame in frames:
                self._memory.take(len(frame))
                self._received.append(frame)
        if in_pieces and frames:
            self._arriving.release()
            self._receiving.end()
        if not self._draining:
            self._start_what_may_start()

    def eof_received(self) -> bool:
        """Carry out what came before, as Kafka does: a client may send its last commit and hang up.

        It gets its answers if it has closed one direction only."""
        self._ended = True
        busy = bool(self._received) or any(not slot.waits for slot in self._under_way)
        if self._sends_files and not busy:
            self.close()  # once the parts of files are sent, of which the loop does not know
            return True
        return busy and not self._draining

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._arriving.granted = None
        self._context.start_tls = self._context.takes_files = None
        if self._context.login is not None:
            self._context.login.forget_connection()
        self._arriving.release()
        self._unread.all_read()
        self._drop_received()
        for slot in self._under_way:
            self._memory.give_back(slot.size)
            if slot.work is not None:
                # In the next turn: a task that is cancelled before it has begun never awaits what it was given.
                asyncio.get_running_loop().call_soon(slot.work.cancel)
        self._under_way.clear()
        callbacks, self._context.at_close = self._context.at_close, None
        for callback in callbacks or ():
            callback()
        self._on_lost(self)
        self._context.latest = None  # no cycle must be left for the garbage collector

    def pause_writing(self) -> None:
        self._writing_paused = True

    def resume_writing(self) -> None:
        self._writing_paused = False
        self._unread.all_read()
        self._start_what_may_start()

    # -- the listener's side --------------------------------------------------------------------------------

    def hold(self) -> None:
        """Leave what the client sends in the socket until `release`."""
        self._held = True
        self._pace_reading()

    def release(self) -> None:
        self._held = False
        self._pace_reading()

    def admit(self) -> None:
        """Carries out the requests that have waited. The time for a login begins now."""
        self._last_activity = self._now()
        if self.awaits_login and self._gate is not None:
            self._gate.ends_at = self._last_activity + self._limits_after_login.login_seconds
        self._start_what_may_start()

    def _mute(self, seconds: float) -> None:
        """Reads and carries out nothing for a time, because the client has used up a quota (KIP-219).

        Requests that were under way may ask for a longer time, which then counts from their answers."""
        self._context.mute_seconds = 0.0
        loop = asyncio.get_running_loop()
        until = loop.time() + seconds
        if self._muted is None or until > self._muted_until:
            if self._muted is not None:
                self._muted.cancel()
            self._muted_until = until
            self._muted = loop.call_at(until, self._unmute)
        self._pace_reading()

    def end_throttling(self) -> None:
        """Reads again, because the quota that a client waits for has changed."""
        if self._muted is not None:
            self._muted.cancel()
            self._unmute()

    def _unmute(self) -> None:
        self._muted = None
        self._last_activity = self._now()
        self._start_what_may_start()

    def drain(self) -> None:
        """Take no further requests; close once those under way are answered."""
        self._draining = True
        self._drop_received()
        if self._under_way:
            self._pace_reading()
        else:
            self.close()

    def _drop_received(self) -> None:
        for frame in self._received:
            self._memory.give_back(len(frame))
        self._received.clear()

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def check_deadlines(self, now: float) -> None:
        """Closes idle connections, and those that hold scarce memory without progress. The listener calls it
        regularly."""
        unread, arriving, login = self._unread, self._arriving, self._context.login
        if (
            now - self._last_activity <= self._limits.max_idle
            and not (unread.size or arriving.held or arriving.waits or self.refused)
            and (login is None or now < login.ends_at)
        ):
            return  # as nearly all: nothing can be overdue
        transport = self._transport
        if unread.size and transport is not None and unread.note_left(transport.get_write_buffer_size(), now):
            self._last_activity = now
        if arriving.waits or self._muted:
            self._receiving.end()
        elif arriving.held:
            self._receiving.note(self._reader.arrived, now)
        if self.refused and self._context.peer is None and now - self._last_activity > _PROOF_SECONDS:
            self.hang_up(self.refused)
            return
        if login is not None and now >= login.ends_at and not self.queued:
            if login.phase is LoginPhase.OPEN:
                login.expire()
                self._gate = login
            elif not self._under_way:
                self.hang_up(f"has not logged in within {self._limits_after_login.login_seconds:g} s")
                return
        timeout = self._limits.max_stall
        if self._memory.contended and now - self._receiving.since > timeout:
            self.hang_up(
                f"has sent only {self._reader.arrived} bytes of a request in the last {timeout:.0f} s, while other "
                "clients wait for memory (queued.max.request.bytes)"
            )
        elif unread.stalled(timeout, now):
            self.hang_up(f"has not read {unread.left} bytes of answers for {timeout:.0f} s, while memory is short")
        elif self._idle and now - self._last_activity > self._limits.max_idle:
            log.debug("%s: idle for more than %.0f s, closing", self, self._limits.max_idle)
            self.abort()  # to close would wait until the client has read everything

    @property
    def _idle(self) -> bool:
        return bool(self._unread.size) or not (self._under_way or self._received or self._muted)

    def __str__(self) -> str:
        return f"client {self.client_host}:{self.client_port}"

    # -- requests -------------------------------------------------------------------------------------------

    def _start_what_may_start(self) -> None:
        while self._received and not (self._writing_paused or self._muted or self._awaits_turn):
            if self._transport is None:
                break
            if self.queued and self._context.peer is None and bytes(self._received[0][:2]) not in _PROOF:
                break
            is_produce = self._received[0][:2] == _PRODUCE
            if self._under_way and not (is_produce and self._under_way[-1].is_produce):
                break
            if len(self._under_way) >= self._limits.max_pipelined:
                break
            if not is_produce:
                self._start(self._received.pop(0))
            elif self._turns.is_open:
                began = self._now()
                self._start(self._received.pop(0))
                self._turns.spend(self._now() - began)
            else:
                self._awaits_turn = True
                self._turns.wait(self._take_turn)
        if self._received or self._under_way or self._reading_paused or self._arriving.waits:
            self._pace_reading()

    def _take_turn(self) -> None:
        self._awaits_turn = False
        self._start_what_may_start()

    def _start(self, frame: memoryview) -> None:
        if self.refused and self._context.peer is None and bytes(frame[:2]) not in _PROOF:
            self._memory.give_back(len(frame))
            self.hang_up(self.refused)
            return
        slot, alone = _Slot(len(frame)), not self._under_way
        self._under_way.append(slot)
        try:
            if self._gate is None:
                outcome = self._dispatcher.dispatch(frame, self._context, alone=alone)
            else:
                outcome = self._dispatch_before_login(self._gate, frame)
        except Postponed:
            self._under_way.pop()
            self._received.insert(0, frame)
            self._mute(self._context.mute_seconds)
            return
        except Exception as problem:  # noqa: BLE001 - all are logged
            self._end_after_failure(problem)
            return
        if isinstance(outcome, Deferred):
            self._follow(slot, outcome)
            if self._context.mute_seconds:  # the requests behind it must wait, though it has no answer yet
                self._mute(self._context.mute_seconds)
        else:
            self._settle(slot, outcome)

    def _start_only(self, frame: memoryview) -> None:
        """Carries out a request of a client that waits for each answer, as nearly all do.

        If the answer is there at once, it needs no place in the order of answers. This saves 200 instructions."""
        try:
            outcome = self._dispatcher.dispatch(frame, self._context, alone=True)
        except Postponed:
            frame = memoryview(bytes(frame))  # the next request may come into the same memory
            self._memory.take(len(frame))
            self._received.append(frame)
            self._mute(self._context.mute_seconds)
            return
        except Exception as problem:  # noqa: BLE001 - all are logged
            self._end_after_failure(problem)
            return
        if isinstance(outcome, Deferred):
            slot = _Slot(len(frame))
            self._memory.take(slot.size)
            self._under_way.append(slot)
            self._follow(slot, outcome)
            if self._context.mute_seconds:
                self._mute(self._context.mute_seconds)
            elif self._reading_paused or self._memory.exhausted or len(self._under_way) >= self._limits.max_pipelined:
                self._pace_reading()
            return
        if outcome is not None and self._transport is not None:
            self._transport.writelines(outcome)
            if self._writing_paused:
                self._unread.add(outcome)
        if self._context.mute_seconds:
            self._mute(self._context.mute_seconds)

    def _end_after_failure(self, problem: Exception) -> None:
        if isinstance(problem, ProtocolError):
            self.hang_up(f"sent a request that cannot be read: {problem}")
        elif isinstance(problem, Hangup):
            self._end_after_violation(str(problem))
        else:
            log.error("%s: internal error in a request; closing the connection", self, exc_info=problem)
            self.abort()

    def _follow(self, slot: _Slot, deferred: Deferred) -> None:
        """Sends the answer in its turn once it is there."""
        api_key, result = deferred.request.API_KEY, deferred.result
        slot.is_produce = api_key == ApiKey.PRODUCE
        slot.waits = api_key in _WAITING
        if isinstance(result, Later):
            slot.work = result
            result.when_settled(partial(self._answer, slot, deferred))
        else:
            self._work(slot, deferred, result)

    def _work(self, slot: _Slot, deferred: Deferred, result: Awaitable[Response | None]) -> None:
        slot.work = asyncio.ensure_future(self._await(slot, deferred, result))
        slot.work.add_done_callback(lambda _: close_unstarted(result))

    def _dispatch_before_login(self, gate: ConnectionLogin, frame: memoryview) -> Answer | Deferred:
        """Raises as `Dispatcher.dispatch`. Refused requests are not parsed."""
        if len(self._received) >= _MOST_BEFORE_LOGIN:
            raise Hangup("sent many requests before it logged in")
        if gate.raw:
            return dispatch_token(self._dispatcher, frame, self._context)
        key, version = int.from_bytes(frame[:2], "big"), int.from_bytes(frame[2:4], "big")
        if not gate.admits(key, version):
            raise Hangup(f"sent a request before it logged in: API key {key}")
        return self._dispatcher.dispatch(frame, self._context)

    def _logged_in(self) -> None:
        self._gate = None
        self._limits = self._limits_after_login
        self._reader.max_frame = self._limits.max_frame

    async def _await(self, slot: _Slot, deferred: Deferred, result: Awaitable[Response | None]) -> None:
        try:
            response = await result
        except Hangup as reason:
            if reason.answer is None:
                self.hang_up(str(reason))
            else:
                self._answer_and_close(slot, deferred, reason.answer)
        except ApiError as error:
            self._refuse(slot, deferred, error)
        except Exception:  # noqa: BLE001 - all are logged
            self._refuse(slot, deferred, logged_failure(str(self), deferred.request))
        else:
            self._answer(slot, deferred, response)

    def _answer_and_close(self, slot: _Slot, deferred: Deferred, answer: Response) -> None:
        """Closes a little later, because some clients drop an answer that arrives together with the end."""
        self._drop_received()
        self.hold()
        self._answer(slot, deferred, answer)
        asyncio.get_running_loop().call_later(self._limits.linger, self.close)

    def _refuse(self, slot: _Slot, deferred: Deferred, error: ApiError) -> None:
        if self._transport is None:
            return
        try:
            answer = deferred.refuse(error)
        except Hangup as reason:
            self.hang_up(str(reason))
            return
        self._settle(slot, answer)
        self._start_what_may_start()

    def _answer(self, slot: _Slot, deferred: Deferred, response: Settled) -> None:
        if self._transport is None:
            close_unstarted(response)
            return
        if response is not None and not isinstance(response, Response):
            self._work(slot, deferred, response)
            return
        try:
            answer = deferred.encode(response)
        except Exception:
            log.exception("%s: an answer could not be encoded; closing the connection", self)
            self.abort()
            return
        self._settle(slot, answer)
        if (self._received or self._reading_paused) and not (self._under_way and self._under_way[0].answered):
            self._start_what_may_start()

    def _settle(self, slot: _Slot, answer: Answer) -> None:
        """Notes an answer. It is sent in its order, together with others that may follow in this turn."""
        slot.answer = answer
        slot.answered = True
        if not self._under_way or self._under_way[-1].answered or len(self._under_way) <= _FEW_UNDER_WAY:
            self._send_answers()
        elif not self._sends_soon:
            self._sends_soon = True
            asyncio.get_running_loop().call_soon(self._send_gathered)
        if self._context.mute_seconds and self._transport is not None:
            self._mute(self._context.mute_seconds)

    def _send_gathered(self) -> None:
        self._sends_soon = False
        if self._under_way and self._under_way[0].answered:
            self._send_answers()
            self._start_what_may_start()

    def _send_answers(self) -> None:
        """Sends all answers that are first in line."""
        transport = self._transport
        buffers: list[Buffer] = []
        while self._under_way and self._under_way[0].answered:
            first = self._under_way.pop(0)
            self._memory.give_back(first.size)
            buffers += first.answer or ()
        if buffers and transport is not None:
            transport.writelines(buffers)
            if self._writing_paused:
                self._unread.add(buffers)
        self._last_activity = self._now()
        if (self._draining or self._ended) and not self._under_way and not self._received:
            self.close()

    # -- pace -----------------------------------------------------------------------------------------------

    def _pace_reading(self) -> None:
        """Read only while there is room for what would be read."""
        transport = self._transport
        if transport is None or self._ended:
            return
        waiting = len(self._received) + len(self._under_way)
        wanted = (
            self._held
            or self._muted is not None
            or self._draining
            or self._awaits_turn
            or self._arriving.waits
            or (bool(self._received) and (self.queued or self._writing_paused))
            or waiting >= self._limits.max_pipelined
            or (waiting > 0 and self._memory.exhausted and self._context.peer is None)
        )
        if wanted == self._reading_paused:
            return
        self._reading_paused = wanted
        if wanted:
            transport.pause_reading()
        else:
            transport.resume_reading()

    def _end_after_violation(self, reason: str) -> None:
        """Closes the connection of a client that breaks the protocol.

        A listener that requires logins waits a little, so that the client cannot come back a thousand times a second.
        """
        if self._context.login is None or not self._context.login.required:
            self.hang_up(reason)
            return
        self._complain(reason)
        self._draining = True
        self._drop_received()
        self._pace_reading()
        asyncio.get_running_loop().call_later(self._limits.linger, self.abort)

    def hang_up(self, reason: str) -> None:
        self._complain(reason)
        self.abort()

    def _complain(self, reason: str) -> None:
        """Logs once in a while for each host: health checks that speak HTTP or TLS come every few seconds."""
        times = self._log_limiter.due((self.client_host, reason.partition(":")[0]), self._now())
        again = f" ({times} times recently)" if times > 1 else ""
        log.log(logging.WARNING if times else logging.DEBUG, "%s %s; closing the connection%s", self, reason, again)
