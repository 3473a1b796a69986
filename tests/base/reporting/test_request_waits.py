"""A connection reports the requests that wait for the broker, and none that wait by design."""

import asyncio

import pytest

from sprawl.base.contract.loads import WaitCause, WaitingRequest
from sprawl.base.reporting.request_waits import STALL_MEMORY_SECONDS, RequestWaits
from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.dispatch import Later
from sprawl_protocol import messages
from sprawl_protocol.asking import frame_request
from tests.base.wire.connection_harness import Harness
from tests.base.wire.modeled_broker import Broker, Client, CommitPath, simulated


def never_answered(request):
    harness = Harness({request.API_KEY: lambda *_: Later()}, ConnectionLimits())
    harness.receive(b"".join(frame_request(1, "shop", request, request.MIN_VERSION)))
    return harness


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        (messages.ProduceRequest(acks=-1, timeout_ms=300_000), ("Produce", WaitCause.REPLICATION, 100)),
        (messages.ProduceRequest(acks=1), ("Produce", WaitCause.DISK, 100)),
        (messages.HeartbeatRequest(), ("Heartbeat", WaitCause.OTHER, 100)),
        (messages.FetchRequest(max_wait_ms=60_000), ("Fetch", WaitCause.READ, 40)),
        (messages.FetchRequest(max_wait_ms=-60_000), ("Fetch", WaitCause.READ, 100)),
        (messages.FetchRequest(max_wait_ms=300_000), None),
        (messages.ShareFetchRequest(max_wait_ms=300_000), None),
        (messages.CreateTopicsRequest(timeout_ms=300_000), None),
        (messages.JoinGroupRequest(), None),
        (messages.SyncGroupRequest(), None),
    ],
)
async def test_age_excludes_the_intended_wait(sent, expected):
    oldest = never_answered(sent).connection.oldest_wait(100.0)
    assert (oldest and (oldest.api, oldest.waits_for, oldest.seconds)) == expected


async def test_request_behind_a_long_poll_is_not_reported():
    harness = never_answered(messages.FetchRequest(max_wait_ms=300_000))
    harness.receive(b"".join(frame_request(2, "shop", messages.HeartbeatRequest(), 0)))
    assert harness.connection.oldest_wait(100.0) is None


@pytest.mark.parametrize("cause", ["quota", "connection limit", "unread responses"])
async def test_wait_that_the_client_causes_is_not_reported(cause):
    harness = Harness({}, ConnectionLimits())
    connection = harness.connection
    if cause == "quota":
        connection.state.mute_seconds = 300
        connection.mute()
    elif cause == "connection limit":
        connection.queued = True
    else:
        connection.pause_writing()
    harness.receive(b"".join(frame_request(1, "shop", messages.HeartbeatRequest(), 0)))
    assert connection._pipeline.received
    assert connection.oldest_wait(100.0) is None


@pytest.mark.parametrize("reason", [WaitCause.PRODUCE_WINDOW, WaitCause.PRODUCE_TURN, WaitCause.REQUEST_MEMORY])
def test_queued_request_reports_its_flow_control(reason):
    async def story():
        broker = Broker(0.004, memory=500_000 if reason is WaitCause.REQUEST_MEMORY else 1 << 30)
        broker.quiet_client()
        await asyncio.sleep(1)
        broker.client(1_000_000, 1, path=CommitPath(3600))
        broker.flow.scheduler.is_open = reason is not WaitCause.PRODUCE_TURN
        client = Client(broker)
        client.send(5_000_000)
        await asyncio.sleep(0.3)
        oldest = client.connection.oldest_wait(client.now)
        assert (oldest.waits_for, oldest.seconds) == (reason, pytest.approx(0.3, abs=0.01))

    simulated(story)


def waiting(seconds):
    return WaitingRequest(seconds=seconds, waits_for=WaitCause.DISK, api="Produce", client_id="shop", host="::1")


def test_stall_is_reported_without_gaps_while_a_client_retries():
    waits = RequestWaits()
    for now in range(120):
        waits.record_scan("PLAINTEXT", [waiting(now % 30)], now)
        waits.record_scan("SSL", [], now)
        assert (waits.recent_stall(now) is not None) == (now > 20)
    assert waits.recent_stall(120 + STALL_MEMORY_SECONDS) is None


def test_process_that_was_suspended_reports_no_stall():
    waits = RequestWaits()
    waits.record_scan("PLAINTEXT", [waiting(3600)], 3600)
    waits.record_scan("PLAINTEXT", [], 3601)
    assert waits.recent_stall(3601) is None
