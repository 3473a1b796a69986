"""The produce window protects light producers, and shares its bytes fairly among heavy writers."""

import asyncio
from statistics import median

import pytest

from sprawl.base.wire.produce_window import (
    ACTIVITY_SECONDS,
    HEAVY_BYTES,
    LIGHT_DELAYED,
    MAX_WAIT_SECONDS,
    NO_LIGHT_PRODUCERS,
    WindowSize,
)
from tests.base.wire.modeled_broker import BANDWIDTH, Broker, Client, CommitPath, simulated

REQUEST = 300_000
MEGABYTE = 1_000_000
FOREVER = 3600


@pytest.mark.parametrize("latency", [0.004, 0.06], ids=["near followers", "distant followers"])
@pytest.mark.parametrize("imports", [1, 4])
def test_light_producer_stays_fast_and_bulk_producers_share_the_throughput(latency, imports):
    async def story():
        broker = Broker(latency)
        quiet = broker.quiet_client()
        await broker.measure()
        idle = median(quiet.latencies)
        heavy = [broker.client(REQUEST, 30) for _ in range(imports)]
        await broker.measure()
        assert median(quiet.latencies) < 5 * idle
        assert all(client.throughput > 0.75 * BANDWIDTH / imports for client in heavy)

    simulated(story)


def test_queue_of_other_leaders_does_not_enlarge_the_window():
    size, now = WindowSize(), 0.0
    for commit_seconds in [0.05] + [0.15] * 15:
        size.was_full = True
        size.record_heavy(REQUEST, now, now + commit_seconds, is_delaying=True)
        now += commit_seconds
    assert size.limit == HEAVY_BYTES


def test_bulk_producer_regains_throughput_after_a_distant_follower_joins():
    async def story():
        broker = Broker(0.004)
        broker.quiet_client()
        await broker.measure()
        heavy = broker.client(REQUEST, 30)
        await broker.measure()
        broker.path.latency = 0.06
        await asyncio.sleep(ACTIVITY_SECONDS)
        await broker.measure()
        assert heavy.throughput > 0.75 * BANDWIDTH

    simulated(story)


def test_sole_bulk_producer_is_not_limited_even_after_a_small_first_request():
    async def story():
        broker = Broker(0.004)
        heavy = broker.client(20_000, 1)
        await asyncio.sleep(0.1)
        assert broker.window.light_state(broker.loop.time()) != NO_LIGHT_PRODUCERS
        for _ in range(30):
            heavy.send(20_000)
        await asyncio.sleep(0.1)
        assert heavy.connection._pipeline.received == []
        assert broker.window.light_state(broker.loop.time()) == NO_LIGHT_PRODUCERS

    simulated(story)


def test_limit_ends_after_the_quiet_producer_has_stopped():
    async def story():
        broker = Broker(0.004)
        quiet, heavy = broker.quiet_client(), broker.client(REQUEST, 10)
        await asyncio.sleep(2)
        assert heavy.in_flight <= 2
        quiet.is_stopped = True
        await asyncio.sleep(ACTIVITY_SECONDS + 1)
        assert heavy.in_flight >= 9

    simulated(story)


def test_follower_limits_bulk_producers_to_protect_the_leaders_light_producers():
    async def story():
        broker = Broker(0.004)
        heavy = broker.client(REQUEST, 10)
        for _ in range(40):
            broker.window.record_leader_state(LIGHT_DELAYED, broker.loop.time())
            await asyncio.sleep(0.05)
        assert heavy.in_flight <= 2

    simulated(story)


@pytest.mark.parametrize("other", ["diskless", "stuck", "disconnected"])
def test_diskless_stuck_or_disconnected_producer_does_not_occupy_the_window(other):
    async def story():
        broker = Broker(0.004)
        broker.quiet_client()
        await asyncio.sleep(1)
        path = {"diskless": CommitPath(0.3, bandwidth=1e12), "stuck": CommitPath(FOREVER)}.get(other)
        waiting = broker.client(REQUEST, 5, path=path, is_diskless=other == "diskless")
        heavy = broker.client(REQUEST, 10)
        if other == "disconnected":
            waiting.disconnect()
        await broker.measure()
        assert heavy.throughput > 0.75 * BANDWIDTH
        if other == "diskless":
            assert waiting.throughput == pytest.approx(5 * REQUEST / 0.3, rel=0.1)

    simulated(story)


def test_many_stuck_writers_block_the_window_only_once():
    async def story():
        broker = Broker(0.004)
        broker.quiet_client()
        await asyncio.sleep(1)
        for _ in range(30):
            broker.client(REQUEST, 20, path=CommitPath(FOREVER))
        heavy = broker.client(REQUEST, 10)
        await broker.measure()
        assert heavy.throughput > 0.75 * BANDWIDTH

    simulated(story)


def mixed_sizes(tick):
    return [REQUEST if tick % 100 == 0 else 200]


def bursts(tick):
    return [MEGABYTE] * 3 if tick % 200 == 0 else []


@pytest.mark.parametrize("sizes_of", [mixed_sizes, bursts])
@pytest.mark.parametrize("imports", [0, 3])
def test_application_below_its_share_never_waits(sizes_of, imports):
    async def worst_latency(is_enabled):
        broker = Broker(0.004)
        broker.window.is_enabled = lambda: is_enabled
        broker.quiet_client()
        await asyncio.sleep(1)
        for _ in range(imports):
            broker.client(MEGABYTE, 5)
        application = broker.application(0.01, sizes_of, path=CommitPath(0.03))
        await broker.measure()
        assert bool(broker.window.delayed_requests) == (is_enabled and imports > 0)
        return application.worst_latency

    assert simulated(lambda: worst_latency(True)) == pytest.approx(simulated(lambda: worst_latency(False)), abs=0.002)


def test_bulk_producers_get_equal_throughput_for_any_request_size():
    async def story():
        broker = Broker(0.004)
        broker.quiet_client()
        await asyncio.sleep(1)
        imports = [broker.client(MEGABYTE, 10), broker.client(50_000, 50)]
        await broker.measure()
        assert [client.throughput for client in imports] == pytest.approx([BANDWIDTH / 2] * 2, rel=0.1)

    simulated(story)


def test_long_queue_drains_when_a_quiet_producer_starts():
    async def story():
        broker = Broker(0.004)
        for _ in range(4):
            broker.client(REQUEST, 20)
        await asyncio.sleep(2)
        quiet = broker.quiet_client()
        await broker.measure()
        assert median(quiet.latencies) < 0.05

    simulated(story)


def test_toggling_the_window_applies_to_a_running_bulk_producer():
    async def story():
        broker = Broker(0.004)
        broker.quiet_client()
        heavy = broker.client(REQUEST, 10)
        await asyncio.sleep(2)
        assert heavy.in_flight <= 3

        broker.window.is_enabled = lambda: False
        await asyncio.sleep(0.3)
        assert heavy.in_flight >= 9
        assert broker.window.is_idle

        broker.window.is_enabled = lambda: True
        await asyncio.sleep(2)
        assert heavy.in_flight <= 3

    simulated(story)


def test_closed_connection_leaves_the_queue():
    async def story():
        broker = Broker(0.004)
        broker.quiet_client()
        await asyncio.sleep(1)
        broker.client(MEGABYTE, 1, path=CommitPath(FOREVER))
        heavy = broker.client(MEGABYTE, 10)
        assert broker.window._waiting
        heavy.disconnect()
        assert not broker.window._waiting

    simulated(story)


def test_new_connections_cannot_starve_a_bulk_producer():
    async def story():
        broker = Broker(0.004)
        broker.quiet_client()
        await asyncio.sleep(1)
        heavy = broker.client(REQUEST, 20)
        await asyncio.sleep(1)

        for _ in range(3):
            acknowledged = heavy.acknowledged_bytes
            for _ in range(round((MAX_WAIT_SECONDS + 1) / 0.045)):
                Client(broker).send(MEGABYTE)
                await asyncio.sleep(0.045)
            assert heavy.acknowledged_bytes > acknowledged

    simulated(story)
