"""The produce window, the scheduler and request memory answer every request, whatever handlers and clients do."""

import asyncio
from collections import Counter
from random import Random

import pytest

from sprawl.base.wire.dispatch import Hangup, Postponed
from sprawl.base.wire.produce_window import MAX_WAIT_SECONDS
from sprawl.base.wire.scheduler import PRODUCE
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import ProduceResponse
from tests.base.wire.modeled_broker import Broker, Client, simulated

OUTCOMES = {"commit": 200, "immediate": 20, "error": 20, "throttled": 4, "postponed": 4, "timeout": 1, "hangup": 1}
SIZES = [100, 100, 20_000, 300_000, 1_000_000]
DRAIN_SECONDS = 30


class RandomClient(Client):
    """The broker handles each of its requests with a random outcome and CPU time."""

    def __init__(self, broker, rng):
        super().__init__(broker)
        self.rng = rng

    def handle(self, context, request):
        scheduler = self.broker.flow.scheduler
        scheduler.record_task(PRODUCE, self.rng.choice([0, 0, 0.001, 0.02]))
        scheduler.reserve_task(PRODUCE)
        match self.rng.choices(list(OUTCOMES), list(OUTCOMES.values()))[0]:
            case "postponed":
                context.connection.mute_seconds = 0.1
                raise Postponed
            case "hangup":
                raise Hangup("sent an invalid batch")
            case _ if not request.acks:
                return None
            case "immediate":
                return ProduceResponse()
            case "error":
                raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "no such topic")
            case "timeout":
                return self._time_out()
            case "throttled":
                return self._throttle(context, request)
        return super().handle(context, request)

    async def _time_out(self):
        await asyncio.sleep(self.rng.uniform(0.3, 3))
        raise ApiError(ErrorCode.REQUEST_TIMED_OUT, "not replicated")

    async def _throttle(self, context, request):
        response = await super().handle(context, request)
        context.connection.mute_seconds = 0.2
        return response


def check_invariants(broker):
    window = broker.window
    assert window._used == sum(share.size for share in window._admitted)
    assert window._is_full or not window._waiting, "requests wait for a window that has room"
    assert all(broker.loop.time() - waiter.since < MAX_WAIT_SECONDS + 0.01 for waiter in window._waiting.values())
    assert not any(client.connection._pipeline._writer in window._waiting for client in broker.clients if client.lost)
    assert not (broker.flow.scheduler.is_open and broker.flow.scheduler.queued), "requests wait for a turn that is open"


async def random_traffic(seed):
    """Returns how often requests waited for each mechanism."""
    rng = Random(seed)
    broker = Broker(rng.choice([0.002, 0.05]), memory=rng.choice([6 << 20, 1 << 30]))
    quiet = broker.quiet_client()
    clients = [RandomClient(broker, rng) for _ in range(rng.randint(2, 5))]
    waits = Counter()

    for _ in range(100):
        await asyncio.sleep(rng.choice([0, 0.001, 0.02, 0.1]))
        clients = [RandomClient(broker, rng) if client.is_stopped else client for client in clients]
        client = rng.choice(clients)
        event = rng.random()
        if event < 0.04:
            client.disconnect()
        elif event < 0.06:
            client.connection.drain()
        elif event < 0.1:
            broker.window.is_enabled = lambda is_enabled=event > 0.07: is_enabled
        else:
            for _ in range(rng.choice([1, 1, 8])):
                client.send(rng.choice(SIZES), acks=0 if rng.random() < 0.02 else -1)
        check_invariants(broker)
        waits.update(
            window=len(broker.window._waiting), turns=broker.flow.scheduler.queued, memory=broker.memory.contended
        )

    deadline = broker.loop.time() + DRAIN_SECONDS
    while any(client.unanswered or client.socket for client in broker.clients if client is not quiet):
        assert broker.loop.time() < deadline, "a request was never answered"
        await asyncio.sleep(0.02)
        check_invariants(broker)

    quiet.is_stopped = True
    await asyncio.sleep(MAX_WAIT_SECONDS)
    assert broker.window.is_idle
    assert broker.flow.scheduler.is_open
    assert broker.memory.taken == 0
    writers = filter(None, (client.connection._pipeline._writer for client in broker.clients))
    assert not any(writer.unacknowledged or writer.overdue for writer in writers)
    return waits


@pytest.mark.parametrize(
    "seeds", [range(6), pytest.param(range(6, 60), marks=[pytest.mark.long, pytest.mark.cpu_bound])], ids=str
)
def test_every_request_is_answered_and_every_queue_empties(seeds):
    waits = Counter()
    for seed in seeds:
        print("seed", seed)
        waits += simulated(lambda seed=seed: random_traffic(seed))
    assert set(waits) == {"window", "turns", "memory"}
