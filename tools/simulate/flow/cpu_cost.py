"""Gives produce requests a virtual CPU cost, without which produce turns and pacing would never become active."""

from __future__ import annotations

import asyncio
from contextlib import AbstractContextManager
from unittest.mock import patch

from sprawl.base.wire.connection import Connection
from sprawl.base.wire.dispatch import Pending
from sprawl_protocol.messages import ProduceRequest
from sprawl_protocol.primitives import Buffer
from tools.simulated_runtime import Simulation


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
