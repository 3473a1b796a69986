"""The bursts. Each runs while the bystander measures, and returns the rate of its own operations."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from functools import partial
from multiprocessing import get_context
from typing import Final

from sprawl_protocol import messages as m
from tools.bench.bursts.requests import (
    LIST_OFFSETS_VERSION,
    PRODUCE_VERSION,
    latest_offsets_request,
    partitions_by_port,
    produce_request,
)
from tools.bench.production.clusters import PREFIX, BenchmarkCluster
from tools.bench.production.fleet import FLEET_LOADS, running_fleet
from tools.bench.raw_client import RawClient, encoded, require_success

_SERVICES: Final = [f"{PREFIX}service-{number}" for number in range(100)]
_OFFSETS_INTERVAL_SECONDS: Final = 0.25
_PRODUCERS: Final = 50
_MAX_IN_FLIGHT: Final = 5
_MAX_PRODUCE_REQUESTS: Final = 100_000
"""Limits the disk space of a round to about 200 MB per broker."""


@dataclass(frozen=True, slots=True)
class BurstRound:
    cluster: BenchmarkCluster
    leader_port: int
    """The broker of the bystander's partition, which the raw clients load."""
    seconds: float
    measuring: Callable[[], AbstractContextManager[None]]


@dataclass(frozen=True, slots=True)
class Burst:
    title: str
    run: Callable[[BurstRound], float]
    unit: str


def _no_burst(burst: BurstRound) -> float:
    with burst.measuring():
        time.sleep(burst.seconds)
    return 0.0


def _connect(burst: BurstRound) -> float:
    """Lasts until all consumers have joined their groups."""
    load = FLEET_LOADS["idle"]
    burst.cluster.uses_scram = True
    with ExitStack() as stack, burst.measuring():
        stack.callback(setattr, burst.cluster, "uses_scram", False)
        began = time.monotonic()
        stack.enter_context(running_fleet(burst.cluster, load))
        return load.clients / (time.monotonic() - began)


def _fleet(scenario: str, burst: BurstRound) -> float:
    with running_fleet(burst.cluster, FLEET_LOADS[scenario]) as fleet:
        time.sleep(1)
        fleet.report()
        with burst.measuring():
            time.sleep(burst.seconds)
            report = fleet.report()
    if report.expelled_consumers:
        raise RuntimeError(f"{report.expelled_consumers} consumers lost their sessions")
    return report.operations / burst.seconds


def _in_process(load: Callable[[int, str, float], float], burst: BurstRound) -> float:
    """Runs a load in another process, so that it does not compete with the bystander for the GIL."""
    with ProcessPoolExecutor(1, get_context("spawn")) as process:
        run = partial(process.submit, load, burst.leader_port, burst.cluster.authority_file)
        run(0.0).result()  # the process imports its modules
        with burst.measuring():
            return run(burst.seconds).result()


def _list_offsets(port: int, authority_file: str, seconds: float) -> float:
    async def run() -> float:
        client = await RawClient.connect(port, authority_file)
        frame = encoded(
            latest_offsets_request((await partitions_by_port(client, _SERVICES))[port]), LIST_OFFSETS_VERSION
        )
        began = time.monotonic()
        requests = 0
        while time.monotonic() - began < seconds:
            client.send(frame)
            await client.read()
            requests += 1
            await asyncio.sleep(_OFFSETS_INTERVAL_SECONDS)
        client.close()
        return requests / (time.monotonic() - began)

    return asyncio.run(run())


def _overload(port: int, authority_file: str, seconds: float) -> float:
    requests = 0

    async def produce(client: RawClient, frame: bytes, until: float) -> None:
        nonlocal requests
        client.send(frame * _MAX_IN_FLIGHT)
        while time.monotonic() < until and requests < _MAX_PRODUCE_REQUESTS:
            await client.read()
            requests += 1
            client.send(frame)
        for _ in range(_MAX_IN_FLIGHT):
            response = await client.response(m.ProduceRequest, PRODUCE_VERSION)
            require_success(response.responses[0].partition_responses[0])
            requests += 1
        client.close()

    async def run() -> float:
        clients = [await RawClient.connect(port, authority_file) for _ in range(_PRODUCERS)]
        led = (await partitions_by_port(clients[0], _SERVICES[-_PRODUCERS:]))[port]
        frames = [encoded(produce_request(topic, indexes, 100), PRODUCE_VERSION) for topic, indexes in led.items()]
        began = time.monotonic()
        await asyncio.gather(
            *(produce(client, frames[number % len(frames)], began + seconds) for number, client in enumerate(clients))
        )
        return requests / (time.monotonic() - began)

    return asyncio.run(run())


AT_REST: Final = Burst("no burst", _no_burst, "")
BURSTS: Final = {
    "connect": Burst("1,000 SCRAM consumers connect", _connect, "consumers/s"),
    "fanout": Burst("one record goes to 200 groups", partial(_fleet, "fanout"), "records/s"),
    "offsets": Burst("ListOffsets for 1,200 partitions", partial(_in_process, _list_offsets), "requests/s"),
    "rebalance": Burst("a group of 150 replaces its members", partial(_fleet, "deploy"), "records/s"),
    "producers": Burst("50 producers overload the broker", partial(_in_process, _overload), "requests/s"),
}
