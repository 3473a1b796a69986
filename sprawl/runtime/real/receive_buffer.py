"""Sizes the receive buffer of a TCP socket, on Linux 5.14 or newer."""

from __future__ import annotations

import asyncio
import socket
import struct
import sys
from typing import Final

SO_BUF_LOCK: Final = 72
_TCP_INFO: Final = struct.Struct("84xI60xI")
"""`tcpi_advmss` and `tcpi_min_rtt`, in microseconds. The mean round trip would include delayed acknowledgements."""


class SocketReceiveBuffer:
    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection

    @classmethod
    def of(cls, transport: asyncio.Transport) -> SocketReceiveBuffer | None:
        """Returns None for a closed socket, and where a size that was set would stay for ever."""
        connection = transport.get_extra_info("socket")
        if connection is None or sys.platform != "linux":
            return None
        try:
            connection.getsockopt(socket.SOL_SOCKET, SO_BUF_LOCK)
        except OSError:
            return None
        return cls(connection)

    def round_trip(self) -> float:
        return min(self._info()[1] / 1e6, 1.0)

    def resize(self, size: int | None) -> None:
        """Keeps room for two segments, because a sender waits for a timer if the window is smaller than one."""
        if size is None:
            self._socket.setsockopt(socket.SOL_SOCKET, SO_BUF_LOCK, 0)
        else:
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, max(size, 2 * self._info()[0]))

    def _info(self) -> tuple[int, ...]:
        return _TCP_INFO.unpack(self._socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size))
