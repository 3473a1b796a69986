"""One end of a simulated TCP connection: an asyncio transport, which calls its protocol on the process's own loop.

It follows uvloop where that differs from asyncio. Written data is not copied, and is sent at the end of the iteration,
so a buffer that changes after `write` is sent in its changed form.

    opening -> connected -> closing (until written data is sent) -> closed
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections import deque
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Final, cast
from zlib import crc32

from sprawl.base.runtime.interface import Buffer
from tools.simulated_runtime.pipes import Mark, Pipe
from tools.simulated_runtime.scheduler import Event

if TYPE_CHECKING:
    from tools.simulated_runtime.fabric import Fabric
    from tools.simulated_runtime.node import Process, SimulatedNode

WINDOW: Final = 512 * 1024
"""The bytes that both kernels buffer in one direction, in transit or unread."""
_HIGH_WATER: Final = 64 * 1024
_MAX_READ: Final = 256 * 1024
_SEGMENT: Final = int(Event.SEGMENT)
_SHORT_READ_FRACTION: Final = 0.1
"""The fraction of reads that return only part of the available data, so that frames are split anywhere."""


class SimulatedTransport:
    """A transport that, like uvloop's, does not inherit from `asyncio.Transport`, so that no code relies on that."""

    def __init__(self, fabric: Fabric, process: Process, number: int, name: tuple[str, int], peer: tuple[str, int]):
        self._extra: dict[str, object] = {"sockname": name, "peername": peer}
        self.connected = False
        self._fabric = fabric
        self._process = process
        self._loop = process.loop
        self._number = number
        self._protocol: asyncio.BaseProtocol | None = None
        self._peer: SimulatedTransport
        self._out: Pipe
        self._unsent: deque[Buffer] = deque()
        self._unsent_size = 0
        self._flush_due = False
        self._low, self._high = _HIGH_WATER // 4, _HIGH_WATER
        self._writing_paused = False
        self._unread: deque[bytes] = deque()
        self._unread_size = 0
        self._reading = True
        self._read_due = False
        self._has_received_fin = False
        self._has_reported_eof = False
        self._wants_fin = False
        self._has_sent_fin = False
        self._closing = False
        self._is_lost = False
        process.endpoints[self] = None

    @property
    def node(self) -> SimulatedNode:
        return self._process.node

    def join(self, peer: SimulatedTransport) -> None:
        self._peer = peer
        self._out = Pipe(self._fabric, self, peer)

    def open(self, protocol: asyncio.BaseProtocol) -> None:
        self.connected = True
        self._protocol = protocol
        protocol.connection_made(cast(asyncio.Transport, self))
        self._want_read()

    def send_mark(self, mark: Mark) -> None:
        self._out.send(mark)

    # The transport's interface

    def write(self, data: Buffer) -> None:
        if not isinstance(data, bytes | bytearray | memoryview):
            raise TypeError(f"data: expected a bytes-like object, got {type(data).__name__}")
        if self._wants_fin:
            raise RuntimeError("Cannot call write() after write_eof()")
        if self._closing or not self.connected or not data:
            return
        self._unsent.append(data)
        self._unsent_size += len(data)
        self._wrote()

    def writelines(self, list_of_data: Iterable[Buffer]) -> None:
        if self._wants_fin:
            raise RuntimeError("Cannot call writelines() after write_eof()")
        if self._closing or not self.connected:
            return
        for data in list_of_data:
            if data:
                self._unsent.append(data)
                self._unsent_size += len(data)
        if self._unsent_size > self._high or not self._flush_due:
            self._wrote()

    def write_eof(self) -> None:
        if not self._closing and not self._wants_fin:
            self._wants_fin = True
            self._flush_soon()

    def can_write_eof(self) -> bool:
        return True

    def close(self) -> None:
        if not self._closing:
            self._closing = True
            self._reading = False
            self._flush_soon()

    def abort(self) -> None:
        if not self._is_lost:
            self._out.clear()
            self._out.send(Mark.RST)
        self.break_off(None)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._extra.get(name, default)

    def is_closing(self) -> bool:
        return self._closing

    def pause_reading(self) -> None:
        self._reading = False

    def resume_reading(self) -> None:
        if not self._closing and not self._reading:
            self._reading = True
            self._want_read()

    def is_reading(self) -> bool:
        return self._reading and not self._closing

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        if high is None:
            high = _HIGH_WATER if low is None else 4 * low
        if low is None:
            low = high // 4
        if not high >= low >= 0:
            raise ValueError(f"high ({high!r}) must be >= low ({low!r}) must be >= 0")
        self._high, self._low = high, low
        self._pause_if_full()

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._low, self._high

    def get_write_buffer_size(self) -> int:
        return self._unsent_size

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        assert self._protocol is not None
        return self._protocol

    # Events of the network

    def receive(self, segment: bytes) -> None:
        scheduler, size = self._fabric.scheduler, len(segment)
        scheduler.trace.add(scheduler.now, _SEGMENT, self._number, size, crc32(segment))
        if self._is_lost:
            self._peer.reset_by_peer()
            return
        self._unread.append(segment)
        self._unread_size += size
        if self._reading and not self._read_due and self.connected:
            self._read_due = True
            self._loop.call_soon(self._read_ready)

    def receive_mark(self, segment: Mark) -> None:
        if segment is Mark.RST:
            self._fabric.release_backlog(self)
            self.reset()
        elif segment is Mark.OPEN:
            self._fabric.accept(self)
        elif not self._is_lost:
            self._has_received_fin = True
            self._want_read()

    def reset_by_peer(self) -> None:
        """Resets the connection, because the peer's socket is closed and its kernel rejects further data."""
        fabric = self._fabric
        link = fabric.links.between(self._peer.node.name, self.node.name)
        if link.tcp_blocked:
            fabric.detect_later(self)
        else:
            fabric.scheduler.after(link.delay(0, fabric.scheduler.rng), self.reset)

    def reset(self, _: None = None) -> None:
        self.break_off(ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET)))

    def break_off(self, error: Exception | None) -> None:
        """Ends the connection in both directions. The protocol is notified in the next iteration."""
        if self._is_lost:
            return
        self._is_lost = True
        self._closing = True
        self.connected = False
        self._reading = False
        self._drop_buffers()
        self._process.endpoints.pop(self, None)
        self._loop.call_soon(self._report_loss, error)

    def process_ended(self, *, power_lost: bool) -> None:
        """Closes the connection as the kernel would after its process died. After a power failure, nothing is sent."""
        if not self._is_lost:
            if power_lost:
                self._out.clear()
                self._fabric.detect_later(self._peer)
            else:
                self._out.send(Mark.RST if self._unread_size or self._unsent_size else Mark.FIN)
        self.connected = False
        self._is_lost = True
        self._closing = True
        self._drop_buffers()

    # Sending.

    def _wrote(self) -> None:
        if self._unsent_size > self._high:
            self._flush()
            self._pause_if_full()
        else:
            self._flush_soon()

    def _flush_soon(self) -> None:
        if not self._flush_due:
            self._flush_due = True
            self._loop.at_iteration_end(self._flush)

    def _flush(self) -> None:
        self._flush_due = False
        if not self.connected:
            return
        room = WINDOW - self._out.in_flight - self._peer._unread_size
        if self._unsent and room > 0:
            self._out.send(self._take_unsent(room))
            if self._writing_paused and self._unsent_size <= self._low:
                self._writing_paused = False
                self._loop.call_soon(self._resume_writing)
        if self._unsent:
            return
        if (self._wants_fin or self._closing) and not self._has_sent_fin:
            self._has_sent_fin = True
            self._out.send(Mark.RST if self._closing and self._unread_size else Mark.FIN)
        if self._closing:
            self.break_off(None)

    def _take_unsent(self, room: int) -> bytes:
        if self._unsent_size <= room:
            taken = b"".join(self._unsent)
            self._unsent.clear()
        else:
            parts: list[Buffer] = []
            while room:
                first = self._unsent.popleft()
                if len(first) > room:
                    self._unsent.appendleft(memoryview(first)[room:])
                    first = memoryview(first)[:room]
                parts.append(first)
                room -= len(first)
            taken = b"".join(parts)
        self._unsent_size -= len(taken)
        return taken

    def _pause_if_full(self) -> None:
        if self._unsent_size > self._high and not self._writing_paused and self._protocol is not None:
            self._writing_paused = True
            self._protocol.pause_writing()

    def _resume_writing(self) -> None:
        if self.connected and not self._writing_paused and self._protocol is not None:
            self._protocol.resume_writing()

    def _window_opened(self, _: None) -> None:
        if self._unsent:
            self._flush()

    # Receiving.

    def _want_read(self) -> None:
        if self._reading and not self._read_due and self.connected and (self._unread or self._has_received_fin):
            self._read_due = True
            self._loop.call_soon(self._read_ready)

    def _read_ready(self) -> None:
        self._read_due = False
        if not self._reading or not self.connected:
            return
        try:
            if self._unread:
                self._deliver()
            elif self._has_received_fin and not self._has_reported_eof:
                self._has_reported_eof = True
                assert isinstance(self._protocol, asyncio.Protocol | asyncio.BufferedProtocol)
                if not self._protocol.eof_received():
                    self.close()
        except Exception as error:  # noqa: BLE001 - a protocol that fails loses its connection, as in asyncio
            self._fail(error)
            return
        if self._unread or (self._has_received_fin and not self._has_reported_eof):
            self._want_read()

    def _deliver(self) -> None:
        rng = self._fabric.scheduler.rng
        maximum = self._unread_size if self._unread_size < _MAX_READ else _MAX_READ
        if maximum > 1 and rng.random() < _SHORT_READ_FRACTION:
            maximum = rng.randrange(1, maximum)
        protocol = self._protocol
        if isinstance(protocol, asyncio.BufferedProtocol):
            buffer = memoryview(protocol.get_buffer(maximum)).cast("B")
            room = len(buffer)
            if not room:
                raise RuntimeError("get_buffer() returned an empty buffer")
            if room < maximum:
                maximum = room
            buffer[:maximum] = self._take_unread(maximum)
            protocol.buffer_updated(maximum)
        else:
            assert isinstance(protocol, asyncio.Protocol)
            protocol.data_received(self._take_unread(maximum))
        if self._peer._unsent:
            back = self._fabric.links.between(self.node.name, self._peer.node.name)
            self._fabric.scheduler.after(back.delay(0, rng), self._peer._window_opened)

    def _take_unread(self, maximum: int) -> bytes:
        self._unread_size -= maximum
        first = self._unread.popleft()
        if len(first) == maximum:
            return first
        if len(first) > maximum:
            self._unread.appendleft(first[maximum:])
            return first[:maximum]
        parts = [first]
        left = maximum - len(first)
        while left:
            part = self._unread.popleft()
            if len(part) > left:
                self._unread.appendleft(part[left:])
                part = part[:left]
            parts.append(part)
            left -= len(part)
        return b"".join(parts)

    # Ending.

    def _fail(self, error: Exception) -> None:
        self._loop.call_exception_handler(
            {
                "message": "Fatal error: protocol failed",
                "exception": error,
                "transport": self,
                "protocol": self._protocol,
            }
        )
        self.abort()

    def _report_loss(self, error: Exception | None) -> None:
        if self._protocol is not None:
            protocol, self._protocol = self._protocol, None
            protocol.connection_lost(error)

    def _drop_buffers(self) -> None:
        self._unsent.clear()
        self._unread.clear()
        self._unsent_size = self._unread_size = 0
