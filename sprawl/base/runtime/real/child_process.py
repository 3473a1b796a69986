"""Starts `python -m MODULE` as a child process, and exchanges messages with it.

The child's standard input is a socket to its parent. The parent calls `ChildProcess.start` and the child calls
`connect_to_parent`; each gets an `Exchange`. The child exits when its parent exits, for any reason. It ignores signals
that are meant for its parent, such as Ctrl-C.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import sys
from asyncio.subprocess import Process
from collections.abc import Callable
from typing import Any, Final, cast

from sprawl.base.runtime.interface import Buffer

MessageHandler = Callable[[Any, bytearray], None]

_STDIN: Final = 0
_EXIT_TIMEOUT_SECONDS: Final = 5.0
"""The timeout for the child process to exit after its socket is closed."""


class ChildProcess:
    def __init__(self, process: Process, exchange: Exchange) -> None:
        self._process = process
        self.exchange = exchange

    @classmethod
    async def start(
        cls, module: str, arguments: list[str], on_message: MessageHandler, on_close: Callable[[], None]
    ) -> ChildProcess:
        """Starts the child process, and connects to it. Raises `OSError`."""
        parent_socket, child_socket = socket.socketpair()
        with child_socket:
            try:
                process = await asyncio.create_subprocess_exec(
                    sys.executable, "-P", "-m", module, *arguments, stdin=child_socket.fileno(), start_new_session=True
                )
            except BaseException:
                parent_socket.close()
                raise
        return cls(process, await _open_exchange(parent_socket, on_message, on_close))

    @property
    def pid(self) -> int:
        return self._process.pid

    async def stop(self) -> None:
        """Terminates the process immediately, even if it is busy."""
        self.exchange.close()
        try:
            async with asyncio.timeout(_EXIT_TIMEOUT_SECONDS):
                await self._process.wait()
        except TimeoutError:
            self._process.kill()
            await self._process.wait()


async def connect_to_parent(on_message: MessageHandler) -> Exchange:
    """Starts the exchange in a child process. The child ends as soon as its parent is gone."""
    for parent_signal in (signal.SIGTERM, signal.SIGINT):
        signal.signal(parent_signal, signal.SIG_IGN)
    return await _open_exchange(socket.socket(fileno=_STDIN), on_message, lambda: os._exit(0))


async def _open_exchange(sock: socket.socket, on_message: MessageHandler, on_close: Callable[[], None]) -> Exchange:
    sock.setblocking(False)
    _, exchange = await asyncio.get_running_loop().create_unix_connection(
        lambda: Exchange(on_message, on_close), sock=sock
    )
    return exchange


_PREFIX_BYTES: Final = 8
"""The size of a message's prefix, which has the lengths of its head and its body."""


class Exchange(asyncio.BufferedProtocol):
    """Exchanges messages with a child process over a socket.

    A message has a JSON header and a body of any size, which is sent and received without copying. Messages arrive in
    order, and both sides trust each other.
    """

    def __init__(self, on_message: Callable[[Any, bytearray], None], on_close: Callable[[], None]) -> None:
        """Creates the protocol. `on_close` is called when the connection is lost."""
        self._on_message = on_message
        self._on_close = on_close
        self._transport: asyncio.Transport | None = None
        self._lengths = bytearray(_PREFIX_BYTES)
        self._head = bytearray()
        self._body = bytearray()
        self._read_buffer = self._lengths
        self._filled = 0

    def send(self, head: Any, body: Buffer = b"") -> None:
        """Sends a message, or does nothing if the connection is closed."""
        if self._transport is not None:
            packed = json.dumps(head).encode()
            lengths = len(packed).to_bytes(4, "big") + len(body).to_bytes(4, "big")
            self._transport.writelines([lengths + packed, body] if body else [lengths + packed])

    @property
    def open(self) -> bool:
        return self._transport is not None

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's transports do not inherit from it

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._on_close()

    def get_buffer(self, sizehint: int) -> memoryview:
        return memoryview(self._read_buffer)[self._filled :]

    def buffer_updated(self, nbytes: int) -> None:
        self._filled += nbytes
        while self._filled == len(self._read_buffer):
            self._filled = 0
            if self._read_buffer is self._lengths:
                head, body = (int.from_bytes(self._lengths[position : position + 4], "big") for position in (0, 4))
                self._head = bytearray(head)
                self._body = bytearray(body)
                self._read_buffer = self._head
            elif self._read_buffer is self._head and self._body:
                self._read_buffer = self._body
            else:
                self._read_buffer = self._lengths
                self._on_message(json.loads(self._head), self._body)
