"""New connections wait for their turn in the listener, where another broker can overtake them."""

import asyncio
import itertools
import socket
from contextlib import ExitStack

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire import listener as listener_module
from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.dispatch import Dispatcher
from sprawl.base.wire.flow_control import FlowControl
from sprawl.base.wire.listener import KafkaListener
from sprawl.base.wire.memory import RequestMemory, ResponseMemory
from sprawl.base.wire.scheduler import ACCEPT, BROKER_ACCEPT

CLIENT_HOST = "127.0.0.1"
BROKER_HOST = "127.0.0.2"


async def test_broker_overtakes_waiting_connections_and_is_not_closed_at_their_limit(monkeypatch):
    monkeypatch.setattr(listener_module, "_MAX_AWAITING_SETUP", 20)
    runtime = RealRuntime()
    flow = FlowControl(float)
    flow.broker_hosts[2] = BROKER_HOST
    listener = KafkaListener(
        "PLAINTEXT",
        CLIENT_HOST,
        0,
        network=runtime.network,
        clock=runtime.clock,
        dispatcher=Dispatcher({}),
        limits=ConnectionLimits(),
        memory=RequestMemory(1 << 20),
        response_memory=ResponseMemory(1 << 20),
        ids=itertools.count(1),
        flow=flow,
    )
    await listener.open()
    flow.scheduler.is_open = False  # until the test runs a turn

    with ExitStack() as stack:
        sockets = [
            stack.enter_context(socket.create_connection((CLIENT_HOST, listener.port), source_address=(host, 0)))
            for host in [CLIENT_HOST] * 21 + [BROKER_HOST]
        ]
        async with asyncio.timeout(30):
            while listener._awaiting_setup != {ACCEPT: 20, BROKER_ACCEPT: 1}:
                await asyncio.sleep(0.001)
            sockets[20].setblocking(False)
            assert await asyncio.get_running_loop().sock_recv(sockets[20], 1) == b""

            flow.scheduler._run_turn()
            while listener.connections < 21:
                await asyncio.sleep(0.001)

        assert BROKER_HOST in [connection.client_host for connection in listener._connections][:2]
        await listener.stop()
