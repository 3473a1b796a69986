"""A process that hangs still has its port; a stopped one has not."""

from __future__ import annotations

import socket

from sprawl.base.runtime.real.network import RealNetwork
from sprawl.operations.cluster.port_probe import is_port_closed


async def test_a_port_is_closed_only_without_a_listener(monkeypatch):
    with socket.socket() as hanging:
        hanging.bind(("127.0.0.1", 0))
        with monkeypatch.context() as patch:
            patch.setattr("sprawl.operations.cluster.port_probe._SECONDS", 60.0)
            assert await is_port_closed(RealNetwork(), *hanging.getsockname())
        hanging.listen(0)
        for _ in range(3):  # the last connection finds the queue full
            assert not await is_port_closed(RealNetwork(), *hanging.getsockname())
