"""Gives requests a virtual CPU cost, without which the scheduler and pacing would never become active."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Final
from unittest.mock import patch

from sprawl.base.wire import scheduler
from sprawl.base.wire.connection import Connection
from sprawl.base.wire.dispatch import Pending
from sprawl_protocol.messages import ProduceRequest
from sprawl_protocol.primitives import Buffer
from tools.simulated_runtime import Simulation

_REQUEST_SECONDS: Final = 20e-6


def produce_cpu_cost(simulation: Simulation, seconds_per_batch: float) -> AbstractContextManager[object]:
    dispatch = Connection.dispatch

    def dispatch_and_compute(connection: Connection, frame: Buffer) -> Pending:
        pending = dispatch(connection, frame)
        if isinstance(pending.request, ProduceRequest):
            batches = sum(len(topic.partition_data) for topic in pending.request.topic_data)
            host = simulation.nodes[asyncio.get_running_loop().name]
            host.compute(batches * seconds_per_batch)
        return pending

    return patch.object(Connection, "dispatch", dispatch_and_compute)


@contextmanager
def saturated_scheduler(simulation: Simulation) -> Iterator[None]:
    """Makes each request use up a turn, so that all work that arrives together waits in the scheduler."""
    dispatch = Connection.dispatch

    def dispatch_and_compute(connection: Connection, frame: Buffer) -> Pending:
        simulation.nodes[asyncio.get_running_loop().name].compute(_REQUEST_SECONDS)
        return dispatch(connection, frame)

    with (
        patch.object(scheduler, "TURN_SECONDS", _REQUEST_SECONDS / 5),
        patch.object(Connection, "dispatch", dispatch_and_compute),
    ):
        yield
