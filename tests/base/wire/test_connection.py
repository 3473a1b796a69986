"""One connection without a socket: response order, pipelining and backpressure."""

from __future__ import annotations

import asyncio
import gc
import inspect
import logging
import ssl
import struct
import weakref
from typing import Any, cast

import pytest

from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.security.listener_tls import ServerContext
from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.dispatch import Handler, Later, RequestContext
from sprawl.base.wire.memory import RequestMemory
from sprawl_protocol.api import ApiKey
from sprawl_protocol.asking import frame_request
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.message import Response
from sprawl_protocol.messages import (
    ApiVersionsRequest,
    ApiVersionsResponse,
    FetchRequest,
    HeartbeatRequest,
    HeartbeatResponse,
    MetadataResponse,
    ProduceRequest,
    ProduceResponse,
)
from tests.base.wire.connection_harness import Harness, settle
from tools.simulated_runtime import Simulation


class Produces:
    """A Produce handler whose answers the test gives out one by one."""

    def __init__(self) -> None:
        self.waiting: list[asyncio.Future[Response]] = []

    def __call__(self, context: RequestContext, request: Any) -> asyncio.Future[Response]:
        future: asyncio.Future[Response] = asyncio.get_running_loop().create_future()
        self.waiting.append(future)
        return future


def heartbeat(context: RequestContext, request: Any) -> Response:
    return HeartbeatResponse()


async def test_responses_are_sent_in_request_order() -> None:
    produces = Produces()
    harness = Harness({ApiKey.PRODUCE: produces}, ConnectionLimits())
    for correlation_id in (1, 2, 3):
        harness.request(correlation_id, ProduceRequest(acks=-1), 9)
    assert len(produces.waiting) == 3, "produce requests overlap"
    produces.waiting[2].set_result(ProduceResponse())
    produces.waiting[1].set_result(ProduceResponse())
    await settle()
    assert harness.transport.correlation_ids() == []
    produces.waiting[0].set_result(ProduceResponse())
    await settle()
    assert harness.transport.correlation_ids() == [1, 2, 3]
    assert harness.memory.taken == 0


async def test_requests_after_produce_wait_for_its_response() -> None:
    produces = Produces()
    seen: list[int] = []

    def note(context: RequestContext, request: Any) -> Response:
        seen.append(len(produces.waiting))
        return HeartbeatResponse()

    harness = Harness({ApiKey.PRODUCE: produces, ApiKey.HEARTBEAT: note}, ConnectionLimits())
    harness.request(1, ProduceRequest(acks=-1), 9)
    harness.request(2, HeartbeatRequest(), 4)
    harness.request(3, ProduceRequest(acks=-1), 9)
    assert seen == []
    produces.waiting[0].set_result(ProduceResponse())
    await settle()
    assert seen == [1], "the heartbeat ran after the first produce and before the second"
    produces.waiting[1].set_result(ProduceResponse())
    await settle()
    assert harness.transport.correlation_ids() == [1, 2, 3]


async def test_reading_pauses_at_the_limit_of_pipelined_requests() -> None:
    produces = Produces()
    harness = Harness({ApiKey.PRODUCE: produces}, ConnectionLimits(max_pipelined=2))
    harness.request(1, ProduceRequest(acks=-1), 9)
    assert harness.transport.reading
    harness.request(2, ProduceRequest(acks=-1), 9)
    assert not harness.transport.reading
    produces.waiting[0].set_result(ProduceResponse())
    await settle()
    assert harness.transport.reading


async def test_reading_pauses_while_request_memory_is_exhausted() -> None:
    produces = Produces()
    harness = Harness({ApiKey.PRODUCE: produces}, ConnectionLimits(), budget=10)
    harness.request(1, ProduceRequest(acks=-1), 9)
    assert not harness.transport.reading
    produces.waiting[0].set_result(ProduceResponse())
    await settle()
    assert harness.transport.reading


async def test_write_backpressure_pauses_request_processing() -> None:
    harness = Harness({ApiKey.HEARTBEAT: heartbeat}, ConnectionLimits())
    harness.connection.pause_writing()
    harness.request(1, HeartbeatRequest(), 4)
    assert harness.transport.correlation_ids() == []
    assert not harness.transport.reading
    harness.connection.resume_writing()
    assert harness.transport.correlation_ids() == [1]
    assert harness.transport.reading


@pytest.mark.parametrize(
    "garbage",
    [
        b"GET / HTTP/1.1\r\nHost: broker\r\n\r\n",
        struct.pack(">i", 1 << 30),
        struct.pack(">i", -1),
        struct.pack(">ihhih", 10, 999, 0, 1, -1),
    ],
    ids=["http", "one gibibyte", "negative", "unknown api"],
)
async def test_invalid_request_closes_connection(garbage: bytes) -> None:
    harness = Harness({ApiKey.HEARTBEAT: heartbeat}, ConnectionLimits())
    harness.receive(garbage)
    assert harness.transport.closed


async def test_health_checks_that_speak_http_do_not_fill_the_log(caplog: pytest.LogCaptureFixture) -> None:
    limiter = LogLimiter()
    for now in (0.0, 1.0, 2.0, 61.0):
        harness = Harness({}, ConnectionLimits(), log_limiter=limiter)
        harness.now = now
        harness.receive(b"GET / HTTP/1.1\r\n")
        assert harness.transport.closed
    said = [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]
    assert len(said) == 2
    assert all("this is an HTTP request" in line for line in said)
    assert said[1].endswith("(3 times recently)")


async def test_unsupported_api_versions_request_gets_a_v0_response() -> None:
    def api_versions(context: RequestContext, request: Any) -> Response:
        code = ErrorCode.UNSUPPORTED_VERSION if context.api_version > 5 else ErrorCode.NONE
        return ApiVersionsResponse(error_code=int(code))

    harness = Harness({ApiKey.API_VERSIONS: api_versions}, ConnectionLimits())
    harness.receive(struct.pack(">ihhih", 10, int(ApiKey.API_VERSIONS), 99, 7, -1))
    assert harness.transport.sent == struct.pack(">iihi", 10, 7, 35, 0)


async def test_a_client_that_is_too_old_is_logged_with_its_id_and_the_remedy(caplog: pytest.LogCaptureFixture) -> None:
    harness = Harness({ApiKey.PRODUCE: lambda context, request: ProduceResponse()}, ConnectionLimits())
    header = struct.pack(">hhih", int(ApiKey.PRODUCE), 2, 7, len(b"billing")) + b"billing"

    harness.receive(struct.pack(">i", len(header)) + header)

    assert harness.transport.aborted
    (warning,) = (record.getMessage() for record in caplog.records if record.levelno == logging.WARNING)
    assert "is too old: client ID 'billing' sent ProduceRequest version 2" in warning
    assert "supports versions 3 to 13. Upgrade its client library" in warning


async def test_handler_error_is_returned_as_the_top_level_error_code() -> None:
    def reject(context: RequestContext, request: Any) -> Response:
        raise ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "not yet")

    harness = Harness({ApiKey.HEARTBEAT: reject}, ConnectionLimits())
    harness.request(1, HeartbeatRequest(), 4)
    assert harness.transport.correlation_ids() == [1]
    assert struct.pack(">h", int(ErrorCode.COORDINATOR_NOT_AVAILABLE)) in harness.transport.sent


async def test_handler_exception_is_logged_and_returns_unknown_server_error(
    caplog: pytest.LogCaptureFixture,
) -> None:
    def fail(context: RequestContext, request: Any) -> Response:
        raise KeyError("a bug")

    harness = Harness({ApiKey.HEARTBEAT: fail}, ConnectionLimits())
    harness.request(1, HeartbeatRequest(), 4)
    assert harness.transport.correlation_ids() == [1]
    assert struct.pack(">h", int(ErrorCode.UNKNOWN_SERVER_ERROR)) in harness.transport.sent
    assert not harness.transport.closed
    assert "client 127.0.0.1:50000: HeartbeatRequest failed" in caplog.text


def begin(harness: Harness, size: int, arrived: int) -> None:
    """The beginning of a request."""
    harness.receive(struct.pack(">i", size) + bytes(arrived))


async def test_slowly_arriving_request_does_not_time_out() -> None:
    harness = Harness({ApiKey.HEARTBEAT: heartbeat}, ConnectionLimits(max_stall=30, max_idle=600))
    request = b"".join(frame_request(7, "test", HeartbeatRequest(group_id="g" * 1000), 4))
    for at in range(0, len(request), 10):
        harness.now += 500.0
        harness.receive(request[at : at + 10])
        harness.connection.check_deadlines(harness.now)
    assert harness.transport.correlation_ids() == [7]
    assert not harness.transport.closed


async def test_a_large_request_waits_while_others_hold_the_memory() -> None:
    memory = RequestMemory(100_000)
    slow, quick, late = (Harness({}, ConnectionLimits(), memory=memory) for _ in range(3))
    begin(slow, 90_000, 20_000)
    begin(quick, 90_000, 20_000)
    begin(late, 90_000, 1000)
    assert slow.transport.reading, "one request may always go on"
    assert not quick.transport.reading
    assert late.transport.reading, "a small part fits"
    slow.connection.connection_lost(None)
    assert quick.transport.reading
    quick.connection.connection_lost(None)
    late.connection.connection_lost(None)
    assert memory.taken == 0


async def test_stalled_sender_is_disconnected_if_request_memory_is_short() -> None:
    memory = RequestMemory(1000)
    slow, waiting = (Harness({}, ConnectionLimits(max_stall=30), memory=memory) for _ in range(2))
    begin(slow, 90_000, 20_000)
    for now in (0.0, 100.0):
        slow.connection.check_deadlines(now)
        assert not slow.transport.closed, "as long as memory is not short"
    begin(waiting, 90_000, 20_000)
    waiting.connection.check_deadlines(100.0)
    slow.receive(bytes(20_000))
    slow.connection.check_deadlines(101.0)
    slow.receive(bytes(100))
    slow.connection.check_deadlines(130.0)
    assert not slow.transport.closed
    slow.connection.check_deadlines(132.0)
    waiting.connection.check_deadlines(132.0)
    assert slow.transport.closed
    assert not waiting.transport.closed, "it may not send"


async def test_small_requests_come_in_while_the_memory_is_exhausted() -> None:
    produces = Produces()
    harness = Harness({ApiKey.PRODUCE: produces}, ConnectionLimits(), budget=10)
    other = Harness({ApiKey.HEARTBEAT: heartbeat}, ConnectionLimits(), memory=harness.memory)
    harness.request(1, ProduceRequest(acks=-1), 9)
    for correlation_id in (1, 2, 3):
        other.request(correlation_id, HeartbeatRequest(), 4)
        assert other.transport.reading
    assert other.transport.correlation_ids() == [1, 2, 3]


async def test_other_nodes_do_not_wait_for_the_memory_that_clients_hold() -> None:
    def prove(context: RequestContext, request: Any) -> Response:
        context.connection.peer = PeerIdentity(2, "directory", "cluster")
        return HeartbeatResponse()

    memory = RequestMemory(1000)
    client, node = (Harness({ApiKey.HEARTBEAT: prove}, ConnectionLimits(), memory=memory) for _ in range(2))
    node.request(1, HeartbeatRequest(), 4)
    begin(client, 90_000, 20_000)
    begin(node, 90_000, 20_000)
    assert node.transport.reading


async def test_unsent_responses_count_toward_response_memory() -> None:
    harness = Harness({ApiKey.HEARTBEAT: heartbeat}, ConnectionLimits())
    harness.transport.unread = 1
    harness.request(1, HeartbeatRequest(), 4)
    size = len(harness.transport.sent)
    assert harness.answers.taken == size > 0
    harness.connection.resume_writing()
    assert harness.answers.taken == 0
    harness.request(1, HeartbeatRequest(), 4)
    assert harness.answers.taken == size
    harness.connection.connection_lost(None)
    assert harness.answers.taken == 0


async def test_client_that_stops_reading_is_disconnected_if_response_memory_is_short() -> None:
    harness = Harness({ApiKey.HEARTBEAT: heartbeat}, ConnectionLimits(max_stall=30))
    harness.transport.unread = 5_000_000
    harness.request(1, HeartbeatRequest(), 4)
    for now in (0.0, 100.0):
        harness.connection.check_deadlines(now)
    assert not harness.transport.closed
    harness.answers.take(1 << 29)
    harness.transport.unread = 4_000_000
    harness.connection.check_deadlines(101.0)
    harness.connection.check_deadlines(130.0)
    assert not harness.transport.closed, "it reads, slowly"
    harness.connection.check_deadlines(132.0)
    assert harness.transport.closed


async def test_idle_connection_is_aborted_despite_unsent_responses() -> None:
    harness = Harness({ApiKey.HEARTBEAT: heartbeat}, ConnectionLimits(max_idle=60))
    harness.transport.unread = 5_000_000
    harness.request(1, HeartbeatRequest(), 4)
    harness.connection.check_deadlines(50.0)
    harness.transport.unread -= 1
    harness.connection.check_deadlines(70.0)
    harness.connection.check_deadlines(120.0)
    assert not harness.transport.closed
    harness.connection.check_deadlines(131.0)
    assert harness.transport.aborted, "to close would wait for the client to read"


async def test_idle_timeout_skips_a_connection_with_an_in_flight_request() -> None:
    produces = Produces()
    harness = Harness({ApiKey.PRODUCE: produces}, ConnectionLimits(max_idle=60))
    harness.request(1, ProduceRequest(acks=-1), 9)
    harness.connection.check_deadlines(61.0)
    assert not harness.transport.closed
    produces.waiting[0].set_result(ProduceResponse())
    await settle()
    harness.connection.check_deadlines(61.0)
    assert harness.transport.closed


async def test_work_that_is_cancelled_before_it_begins_leaves_no_coroutine_behind() -> None:
    """Otherwise Python would warn of a coroutine that was never awaited, in the next test."""
    begun = []

    async def slow() -> Response:
        begun.append(True)
        return HeartbeatResponse()

    coroutine = slow()
    harness = Harness({ApiKey.HEARTBEAT: lambda context, request: coroutine}, ConnectionLimits())
    earlier = asyncio.all_tasks()
    harness.request(1, HeartbeatRequest(), 4)
    work = asyncio.all_tasks() - earlier
    for task in work:
        task.cancel()
    await asyncio.gather(*work, return_exceptions=True)
    assert (begun, inspect.getcoroutinestate(coroutine)) == ([], inspect.CORO_CLOSED)


async def test_lost_connection_releases_its_memory_and_cancels_its_requests() -> None:
    cancelled = asyncio.Event()

    async def slow(context: RequestContext, request: Any) -> Response:
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()
        raise AssertionError("unreachable")

    harness = Harness({ApiKey.HEARTBEAT: cast(Handler, slow)}, ConnectionLimits())
    harness.request(1, HeartbeatRequest(), 4)
    harness.request(2, HeartbeatRequest(), 4)
    await settle()
    harness.connection.connection_lost(None)
    await asyncio.wait_for(cancelled.wait(), 5)
    assert harness.memory.taken == 0
    assert harness.lost == [harness.connection]


async def test_immediate_disconnect_leaves_no_unawaited_coroutine() -> None:
    """A coroutine that is dropped before it has begun is a warning in the log, and an error in these tests."""

    async def answer(context: RequestContext, request: Any) -> Response:
        return HeartbeatResponse()

    harness = Harness({ApiKey.HEARTBEAT: cast(Handler, answer)}, ConnectionLimits())
    harness.request(1, HeartbeatRequest(), 4)
    harness.connection.connection_lost(None)
    await settle()
    del harness
    gc.collect()


async def test_responses_of_one_loop_iteration_share_one_write() -> None:
    answers = [Later() for _ in range(6)]
    unanswered = iter(answers)
    harness = Harness({ApiKey.PRODUCE: lambda *_: next(unanswered)}, ConnectionLimits())
    for correlation_id in range(6):
        harness.request(correlation_id, ProduceRequest(acks=-1), 9)
    for answer in answers[:4]:
        answer.settle(ProduceResponse())
    await settle()
    assert (harness.transport.correlation_ids(), harness.transport.writes) == ([0, 1, 2, 3], 1)
    answers[4].settle(ProduceResponse())
    assert harness.transport.correlation_ids() == [0, 1, 2, 3, 4], "with few requests under way, it does not wait"


def test_connection_is_muted_for_the_longest_throttle_time() -> None:
    seconds = [1.0, 3.0, 2.0]

    async def produce(context: RequestContext, request: Any) -> Response:
        context.connection.mute_seconds = seconds.pop(0)
        return ProduceResponse()

    async def main() -> None:
        harness = Harness({ApiKey.PRODUCE: produce, ApiKey.HEARTBEAT: heartbeat}, ConnectionLimits())
        for correlation_id in (1, 2, 3):
            harness.request(correlation_id, ProduceRequest(acks=-1), 9)
        await asyncio.sleep(2.9)
        assert not harness.transport.reading
        await asyncio.sleep(0.2)
        assert harness.transport.reading
        harness.request(4, HeartbeatRequest(), 4)
        assert (harness.transport.correlation_ids(), harness.transport.reading) == ([1, 2, 3, 4], True)

    with Simulation(1) as world:
        world.run(main())


async def test_ending_throttling_unmutes_the_connection() -> None:
    def produce(context: RequestContext, request: Any) -> Response:
        context.connection.mute_seconds = 3600.0
        return ProduceResponse()

    harness = Harness({ApiKey.PRODUCE: produce}, ConnectionLimits())
    harness.request(1, ProduceRequest(acks=-1), 9)
    assert not harness.transport.reading
    harness.connection.end_throttling()
    assert harness.transport.reading


async def test_requests_sent_before_disconnect_are_processed() -> None:
    produces = Produces()
    seen: list[int] = []

    def note(context: RequestContext, request: Any) -> Response:
        seen.append(request.generation_id)
        return HeartbeatResponse()

    harness = Harness({ApiKey.PRODUCE: produces, ApiKey.HEARTBEAT: note}, ConnectionLimits())
    harness.request(1, ProduceRequest(acks=-1), 9)
    harness.request(2, HeartbeatRequest(generation_id=5), 4)
    assert harness.connection.eof_received(), "there is something to be answered"
    produces.waiting[0].set_result(ProduceResponse())
    await settle()
    assert seen == [5]
    assert harness.transport.correlation_ids() == [1, 2]
    assert harness.transport.closed


async def test_connection_closed_by_client_does_not_wait_for_pending_fetch() -> None:
    async def wait(context: RequestContext, request: Any) -> Response:
        await asyncio.Event().wait()
        raise AssertionError("unreachable")

    harness = Harness({ApiKey.FETCH: cast(Handler, wait)}, ConnectionLimits())
    harness.request(1, FetchRequest(), 12)
    assert not harness.connection.eof_received()


async def test_draining_connection_answers_pending_requests_and_closes() -> None:
    produces = Produces()
    harness = Harness({ApiKey.PRODUCE: produces}, ConnectionLimits())
    harness.request(1, ProduceRequest(acks=-1), 9)
    harness.connection.drain()
    harness.request(2, ProduceRequest(acks=-1), 9)
    assert not harness.transport.closed
    produces.waiting[0].set_result(ProduceResponse())
    await settle()
    assert harness.transport.correlation_ids() == [1]
    assert harness.transport.closed


async def test_trailing_bytes_after_a_request_are_ignored() -> None:
    """librdkafka leaves three behind Metadata."""
    seen: list[object] = []

    def metadata(context: RequestContext, request: Any) -> Response:
        seen.append(request.topics)
        return MetadataResponse()

    harness = Harness({ApiKey.METADATA: metadata}, ConnectionLimits())
    frame = bytes.fromhex("0003000d00000003000772646b61666b610000000000010000")
    for behind in (b"", b"more"):
        harness.receive(struct.pack(">i", len(frame + behind)) + frame + behind)
    assert seen == [None, None], "it means no topics, and says all of them: that is how Kafka reads it too"
    assert not harness.transport.closed


async def test_invalid_utf8_in_a_string_is_replaced_as_in_kafka() -> None:
    seen: list[str] = []

    def note(context: RequestContext, request: Any) -> Response:
        seen.append(request.group_id)
        return HeartbeatResponse()

    harness = Harness({ApiKey.HEARTBEAT: note}, ConnectionLimits())
    for version in (0, 4):  # strings are compact in one of them
        request = b"".join(frame_request(1, "test", HeartbeatRequest(group_id="cafe"), version))
        harness.receive(request.replace(b"cafe", "café".encode("latin-1")))
    assert seen == ["caf\ufffd"] * 2


async def test_reading_pauses_during_the_tls_upgrade_of_a_peer_connection() -> None:
    harness: Harness

    def handler(context: RequestContext, request: HeartbeatRequest) -> HeartbeatResponse:
        assert context.connection.start_tls is not None
        context.connection.start_tls(ServerContext(ssl.PROTOCOL_TLS_SERVER))
        return HeartbeatResponse()

    harness = Harness({ApiKey.HEARTBEAT: handler}, ConnectionLimits())
    harness.receive(b"".join(frame_request(1, "node", HeartbeatRequest(), 4)))
    assert harness.transport.correlation_ids() == [1]
    assert not harness.transport.reading
    harness.connection.connection_lost(None)
    await asyncio.sleep(0)


async def test_wait_for_a_starting_broker_does_not_count_against_the_login_timeout() -> None:
    routes = {ApiKey.API_VERSIONS: lambda *_: ApiVersionsResponse()}
    harness = Harness(routes, ConnectionLimits().with_login(1000, seconds=10), is_starting=True)
    harness.receive(b"".join(frame_request(1, "client", ApiVersionsRequest(), 0)))
    harness.connection.check_deadlines(30)
    harness.dispatcher.open()
    while not harness.transport.sent:
        await asyncio.sleep(0)

    harness.connection.check_deadlines(39)
    assert not harness.transport.closed
    harness.connection.check_deadlines(41)
    assert harness.transport.closed


async def test_disconnect_frees_a_waiting_request_without_a_garbage_collection() -> None:
    class LongPoll(Later):
        pass

    polls: weakref.WeakSet[LongPoll] = weakref.WeakSet()

    def handler(context: RequestContext, request: HeartbeatRequest) -> Later:
        polls.add(poll := LongPoll())
        return poll

    harness = Harness({ApiKey.HEARTBEAT: handler}, ConnectionLimits())
    harness.receive(b"".join(frame_request(1, "client", HeartbeatRequest(), 4)))
    gc.collect(1)  # only a full collection visits the request from now on
    assert len(polls) == 1

    harness.connection.connection_lost(None)
    await asyncio.sleep(0)
    assert not polls
