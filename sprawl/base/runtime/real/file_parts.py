"""Sends ranges of files over plain TCP connections without copying them through user space.

`sendfile` takes a quarter of the CPU time of reading the bytes and then sending them. `RealFile.part` creates a range
for bytes that are in the page cache. `SendfileTransport` wraps a connection's transport, and sends responses that
contain such ranges.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from sprawl.base.runtime.interface import Buffer

if TYPE_CHECKING:
    from sprawl.base.runtime.real.files import RealFile

_MORE: Final = getattr(socket, "MSG_MORE", 0)
_AT_ONCE: Final = 1024 * 1024
"""Bytes that are sent by one call, which takes 0.2 ms."""


class NotCachedError(Exception):
    """The system would have to read the disk."""


class RealFilePart:
    """Keeps its file open. Its length is what is left to send."""

    __slots__ = ("_cached", "_file", "_left", "_offset", "_truncations")

    def __init__(self, file: RealFile, offset: int, size: int) -> None:
        self._left = 0  # until the file is held, also for __del__
        file.hold()
        self._file = file
        self._offset = offset
        self._left = size
        self._truncations = file.truncations
        self._cached = True
        """True until the first bytes are sent, which follows soon."""

    def __del__(self) -> None:
        if hasattr(self, "_file"):
            self._file.let_go()

    def __len__(self) -> int:
        return self._left

    def read(self) -> bytes:
        """Raises `OSError`."""
        self._check()
        return self._file.read_held(self._offset, self._left)

    def take(self, size: int) -> bytes | None:
        self._check()
        if not self._file.is_cached(self._offset):
            return None
        data = self._file.read_held(self._offset, min(size, self._left))
        if not data:
            raise OSError(f"{self._file.path} ends before byte {self._offset}")
        self._offset += len(data)
        self._left -= len(data)
        return data

    def send(self, to: int) -> None:
        """Sends as much as the socket takes. Raises `BlockingIOError`, `NotCachedError`, `OSError`."""
        self._check()
        if not (self._cached or self._file.is_cached(self._offset)):
            raise NotCachedError
        self._cached = False
        sent = self._file.send_held(to, self._offset, min(self._left, _AT_ONCE))
        if not sent:
            raise OSError(f"{self._file.path} ends before byte {self._offset}")
        self._offset += sent
        self._left -= sent

    async def load(self) -> None:
        await self._file.load_held(self._offset, min(self._left, _AT_ONCE))

    def _check(self) -> None:
        if self._file.truncations != self._truncations:
            raise OSError(f"{self._file.path} was truncated before its bytes were sent")


class SendfileTransport:
    """Passes everything on to the transport below, except for answers with parts of files, and what follows them until
    they are sent. These go to the socket directly."""

    def __init__(self, below: asyncio.Transport, connection: asyncio.BaseProtocol) -> None:
        """`below` speaks plain TCP, and has been told the connection."""
        self._below = below
        self._connection = connection
        self._loop = asyncio.get_running_loop()
        # The loop refuses to watch a socket twice, so this is another descriptor of it.
        self._socket = socket.socket(fileno=os.dup(below.get_extra_info("socket").fileno()))
        self._socket.setblocking(False)
        self._unsent: deque[Buffer | RealFilePart] = deque()
        self._waiting = False
        """True while the socket is full."""
        self._loading: asyncio.Task[None] | None = None
        self._closing = False
        self.get_extra_info: Callable[..., Any] = below.get_extra_info
        self.set_write_buffer_limits: Callable[..., None] = below.set_write_buffer_limits
        self.pause_reading = below.pause_reading
        self.resume_reading = below.resume_reading

    def write(self, buffer: Buffer) -> None:
        self.writelines([buffer])

    def writelines(self, buffers: Sequence[Buffer | RealFilePart]) -> None:
        if self._unsent:
            self._unsent.extend(buffers)
        elif any(isinstance(buffer, RealFilePart) for buffer in buffers) and not self._below.get_write_buffer_size():
            self._unsent.extend(buffers)
            self._send()
        else:
            self._below.writelines(
                [buffer.read() if isinstance(buffer, RealFilePart) else buffer for buffer in buffers]
            )

    def get_write_buffer_size(self) -> int:
        return self._below.get_write_buffer_size() + sum(map(len, self._unsent))

    def is_closing(self) -> bool:
        return self._closing or self._below.is_closing()

    def close(self) -> None:
        """Closes once everything is sent."""
        self._closing = True
        if not self._unsent:
            self._below.close()

    def abort(self) -> None:
        self._closing = True
        self.lost()
        self._below.abort()

    def lost(self) -> None:
        self._unsent.clear()
        if self._loading is not None:
            self._loading.cancel()
        if self._socket.fileno() >= 0:
            self._loop.remove_writer(self._socket)
            self._socket.close()

    def _send(self) -> None:
        """Sends until the socket is full, and continues when it has room."""
        unsent = self._unsent
        try:
            while unsent:
                first = unsent[0]
                if isinstance(first, RealFilePart):
                    first.send(self._socket.fileno())
                    left = len(first) > 0
                else:
                    sent = self._socket.send(first, _MORE if len(unsent) > 1 else 0)
                    left = sent < len(first)
                    if left:
                        unsent[0] = memoryview(first)[sent:]
                if not left:
                    unsent.popleft()
        except BlockingIOError:
            self._pause()
            return
        except NotCachedError:
            self._pause()
            self._loop.remove_writer(self._socket)
            self._loading = self._loop.create_task(self._load(), name="load a part of a file")
            return
        except OSError:
            self.abort()
            return
        if self._waiting:
            self._waiting = False
            self._loop.remove_writer(self._socket)
            self._connection.resume_writing()
        if self._closing and not self._unsent:
            self._below.close()

    def _pause(self) -> None:
        if not self._waiting:
            self._waiting = True
            self._loop.add_writer(self._socket, self._send)
            self._connection.pause_writing()

    async def _load(self) -> None:
        first = self._unsent[0]
        assert isinstance(first, RealFilePart), "only parts of files must be loaded"
        try:
            await first.load()
        except OSError:
            self.abort()
            return
        self._loading = None
        self._loop.add_writer(self._socket, self._send)
