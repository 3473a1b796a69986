"""Starts `python -m MODULE` as a child process, and exchanges messages with it.

The child's standard input is a socket to its parent. The parent calls `ChildProcess.start` and the child calls
`converse`; each gets an `Exchange`. The child ends when its parent ends, for any reason. The child ignores signals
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

Heard = Callable[[Any, bytearray], None]

_STDIN: Final = 0
_GRACE: Final = 5.0
"""Seconds in which the child must end once its socket is closed."""


class ChildProcess:
    def __init__(self, process: Process, exchange: Exchange) -> None:
        self._process = process
        self.exchange = exchange

    @classmethod
    async def start(cls, module: str, arguments: list[str], heard: Heard, lost: Callable[[], None]) -> ChildProcess:
        """Raises `OSError`."""
        ours, its = socket.socketpair()
        with its:
            try:
                process = await asyncio.create_subprocess_exec(
                    sys.executable, "-P", "-m", module, *arguments, stdin=its.fileno(), start_new_session=True
                )
            except BaseException:
                ours.close()
                raise
        return cls(process, await _talk(ours, heard, lost))

    @property
    def pid(self) -> int:
        return self._process.pid

    async def stop(self) -> None:
        """Ends the process at once, also in the middle of its work."""
        self.exchange.close()
        try:
            async with asyncio.timeout(_GRACE):
                await self._process.wait()
        except TimeoutError:
            self._process.kill()
            await self._process.wait()


async def converse(heard: Heard) -> Exchange:
    """Starts the exchange in a child process. The child ends as soon as its parent is gone."""
    for meant_for_others in (signal.SIGTERM, signal.SIGINT):
        signal.signal(meant_for_others, signal.SIG_IGN)
    return await _talk(socket.socket(fileno=_STDIN), heard, lambda: os._exit(0))


async def _talk(over: socket.socket, heard: Heard, lost: Callable[[], None]) -> Exchange:
    over.setblocking(False)
    _, exchange = await asyncio.get_running_loop().create_unix_connection(lambda: Exchange(heard, lost), sock=over)
    return exchange


_LENGTHS: Final = 8
"""Bytes before each message: how long its head is, then how long its body."""


class Exchange(asyncio.BufferedProtocol):
    """Exchanges messages with a child process over a socket.

    A message has a head for JSON and a body of any size. Messages arrive in order. A body is sent from its place in
    memory and received in its final place, without a copy. Both sides trust each other.
    """

    def __init__(self, heard: Callable[[Any, bytearray], None], lost: Callable[[], None]) -> None:
        """`lost`: the other side is gone."""
        self._heard = heard
        self._lost = lost
        self._transport: asyncio.Transport | None = None
        self._lengths, self._head, self._body = bytearray(_LENGTHS), bytearray(), bytearray()
        self._coming = self._lengths
        self._filled = 0

    def send(self, head: Any, body: Buffer = b"") -> None:
        """Does nothing once the other side is gone."""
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
        self._lost()

    def get_buffer(self, sizehint: int) -> memoryview:
        return memoryview(self._coming)[self._filled :]

    def buffer_updated(self, nbytes: int) -> None:
        self._filled += nbytes
        while self._filled == len(self._coming):
            self._filled = 0
            if self._coming is self._lengths:
                head, body = (int.from_bytes(self._lengths[at : at + 4], "big") for at in (0, 4))
                self._head, self._body = bytearray(head), bytearray(body)
                self._coming = self._head
            elif self._coming is self._head and self._body:
                self._coming = self._body
            else:
                self._coming = self._lengths
                self._heard(json.loads(self._head), self._body)
