"""A server connection on an in-memory transport."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable
from typing import Any

from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.connection import Connection
from sprawl.base.wire.dispatch import Dispatcher, Handler
from sprawl.base.wire.memory import RequestMemory, ResponseMemory
from sprawl_protocol.api import ApiKey
from sprawl_protocol.asking import frame_request
from sprawl_protocol.message import Request


class Transport(asyncio.Transport):
    def __init__(self) -> None:
        super().__init__()
        self.sent = bytearray()
        self.writes = 0
        self.closed = self.aborted = False
        self.reading = True
        self.unread = 0
        """Bytes that the client leaves in the connection."""
        self.full: Callable[[], None] = lambda: None

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return ("127.0.0.1", 50_000) if name == "peername" else default

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def get_write_buffer_size(self) -> int:
        return self.unread

    def writelines(self, list_of_data: Any) -> None:
        self.writes += 1
        for data in list_of_data:
            self.sent += data
        if self.unread:
            self.full()

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True

    def close(self) -> None:
        self.closed = True

    def abort(self) -> None:
        self.closed = self.aborted = True

    def correlation_ids(self) -> list[int]:
        found, at = [], 0
        while at < len(self.sent):
            size, correlation_id = struct.unpack_from(">ii", self.sent, at)
            found.append(correlation_id)
            at += 4 + size
        return found


class Harness:
    """A connection of its own, with memory that it may share with others (`memory`)."""

    def __init__(
        self,
        routes: dict[ApiKey, Handler],
        limits: ConnectionLimits,
        budget: int = 1 << 30,
        memory: RequestMemory | None = None,
        log_limiter: LogLimiter | None = None,
        zero_copy_transport: Callable[..., Any] = lambda *_: None,
        flow: Any = None,
        is_starting: bool = False,
    ) -> None:
        self.dispatcher = Dispatcher(routes, closed=is_starting)
        self.now = 0.0
        self.transport = Transport()
        self.memory = memory or RequestMemory(budget)
        self.answers = ResponseMemory(1 << 30)
        self.lost: list[Connection] = []
        self.connection = Connection(
            1,
            self.dispatcher,
            limits,
            self.memory,
            self.answers,
            "PLAINTEXT",
            lambda: self.now,
            lambda _: True,
            self.lost.append,
            log_limiter=log_limiter,
            zero_copy_transport=zero_copy_transport,
            flow=flow,
        )
        self.transport.full = self.connection.pause_writing
        self.connection.connection_made(self.transport)

    def receive(self, data: bytes) -> None:
        view = memoryview(data)
        while view:
            buffer = self.connection.get_buffer(-1)
            count = min(len(buffer), len(view))
            buffer[:count] = view[:count]
            view = view[count:]
            self.connection.buffer_updated(count)

    def request(self, correlation_id: int, request: Request, version: int) -> None:
        self.receive(b"".join(frame_request(correlation_id, "test", request, version)))


async def settle() -> None:
    """Let callbacks that are due run."""
    for _ in range(5):
        await asyncio.sleep(0)
