"""Resets a connection, so that its unsent bytes are discarded."""

from __future__ import annotations

import asyncio
import socket
import struct
from contextlib import suppress
from typing import Final

_NO_LINGER: Final = struct.pack("ii", 1, 0)


def reset_connection(transport: asyncio.Transport) -> None:
    """Closes a connection with a TCP reset.

    `abort` alone drops only the event loop's buffer, and the kernel would keep sending its own for minutes.
    """
    reset_on_close(transport)
    transport.abort()


def reset_on_close(transport: asyncio.Transport) -> None:
    """Makes the kernel reset the connection when the socket is closed, also if this process is killed."""
    if not transport.is_closing() and (connection := transport.get_extra_info("socket")) is not None:
        with suppress(OSError):  # the other end has reset the connection already
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
