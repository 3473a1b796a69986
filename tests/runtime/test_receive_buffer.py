"""The size of a real receive buffer can be set, and left to the system again."""

import socket
from types import SimpleNamespace

import pytest

from sprawl.runtime.real.receive_buffer import SO_BUF_LOCK, SocketReceiveBuffer


def test_a_size_holds_until_the_system_may_choose_again():
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()),
        server.accept()[0] as accepted,
    ):
        transport = SimpleNamespace(get_extra_info=lambda _: accepted)
        buffer = SocketReceiveBuffer.of(transport)
        if buffer is None:
            pytest.skip("the kernel refuses to unlock the size of a buffer")
        assert 0 <= buffer.round_trip() <= 1
        buffer.resize(1)
        segment = accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG)
        assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) >= 2 * segment
        assert accepted.getsockopt(socket.SOL_SOCKET, SO_BUF_LOCK)
        buffer.resize(None)
        assert not accepted.getsockopt(socket.SOL_SOCKET, SO_BUF_LOCK)
    assert SocketReceiveBuffer.of(transport) is None, "a closed socket has no buffer"
