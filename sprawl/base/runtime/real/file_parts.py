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

_MSG_MORE: Final = getattr(socket, "MSG_MORE", 0)
_SENDFILE_BYTES: Final = 1024 * 1024
"""The maximum size of one `sendfile` call, which takes 0.2 ms."""


class NotCachedError(Exception):
    """The bytes are not in the page cache, so sending them would block on the disk."""


class RealFilePart:
    """A byte range that keeps its file open. Its length is the number of unsent bytes."""

    __slots__ = ("_cached", "_file", "_offset", "_remaining", "_truncations")

    def __init__(self, file: RealFile, offset: int, size: int) -> None:
        self._remaining = 0  # until the file is held, also for __del__
        file.hold()
        self._file = file
        self._offset = offset
        self._remaining = size
        self._truncations = file.truncations
        self._cached = True
        """True if the range is assumed to be in the page cache.

        That holds until the first send, because it was just checked.
        """

    def __del__(self) -> None:
        if hasattr(self, "_file"):
            self._file.release()

    def __len__(self) -> int:
        return self._remaining

    def read(self) -> bytes:
        """Returns all remaining bytes. Raises `OSError`."""
        self._check_not_truncated()
        return self._file.read_held(self._offset, self._remaining)

    def take(self, size: int) -> bytes | None:
        self._check_not_truncated()
        if not self._file.is_cached(self._offset):
            return None

        data = self._file.read_held(self._offset, min(size, self._remaining))
        if not data:
            raise OSError(f"{self._file.path} ends before byte {self._offset}")
        self._offset += len(data)
        self._remaining -= len(data)
        return data

    def send(self, socket_fd: int) -> None:
        """Sends as much as the socket takes. Raises `BlockingIOError`, `NotCachedError`, `OSError`."""
        self._check_not_truncated()
        if not (self._cached or self._file.is_cached(self._offset)):
            raise NotCachedError

        self._cached = False
        sent = self._file.send_held(socket_fd, self._offset, min(self._remaining, _SENDFILE_BYTES))
        if not sent:
            raise OSError(f"{self._file.path} ends before byte {self._offset}")
        self._offset += sent
        self._remaining -= sent

    async def load(self) -> None:
        await self._file.load_held(self._offset, min(self._remaining, _SENDFILE_BYTES))

    def _check_not_truncated(self) -> None:
        if self._file.truncations != self._truncations:
            raise OSError(f"{self._file.path} was truncated before its bytes were sent")


class SendfileTransport:
    """Wraps a transport, and writes responses that contain file ranges directly to its socket.

    Later writes queue up after such a response until it is sent. Everything else goes to the wrapped transport.
    """

    def __init__(self, transport: asyncio.Transport, connection: asyncio.BaseProtocol) -> None:
        """Wraps a plain TCP transport whose protocol is already `connection`."""
        self._transport = transport
        self._connection = connection
        self._loop = asyncio.get_running_loop()
        # The event loop cannot watch a descriptor twice, so this is a duplicate.
        self._socket = socket.socket(fileno=os.dup(transport.get_extra_info("socket").fileno()))
        self._socket.setblocking(False)

        self._unsent: deque[Buffer | RealFilePart] = deque()
        self._is_paused = False
        """True while the socket is full."""
        self._load_task: asyncio.Task[None] | None = None
        self._closing = False

        self.get_extra_info: Callable[..., Any] = transport.get_extra_info
        self.set_write_buffer_limits: Callable[..., None] = transport.set_write_buffer_limits
        self.pause_reading = transport.pause_reading
        self.resume_reading = transport.resume_reading

    def write(self, buffer: Buffer) -> None:
        self.writelines([buffer])

    def writelines(self, buffers: Sequence[Buffer | RealFilePart]) -> None:
        if self._unsent:
            self._unsent.extend(buffers)
        elif (
            any(isinstance(buffer, RealFilePart) for buffer in buffers) and not self._transport.get_write_buffer_size()
        ):
            self._unsent.extend(buffers)
            self._send()
        else:
            copied = [buffer.read() if isinstance(buffer, RealFilePart) else buffer for buffer in buffers]
            self._transport.writelines(copied)

    def get_write_buffer_size(self) -> int:
        return self._transport.get_write_buffer_size() + sum(map(len, self._unsent))

    def is_closing(self) -> bool:
        return self._closing or self._transport.is_closing()

    def close(self) -> None:
        """Closes once everything is sent."""
        self._closing = True
        if not self._unsent:
            self._transport.close()

    def abort(self) -> None:
        self._closing = True
        self.on_connection_lost()
        self._transport.abort()

    def on_connection_lost(self) -> None:
        self._unsent.clear()
        if self._load_task is not None:
            self._load_task.cancel()
        if self._socket.fileno() >= 0:
            self._loop.remove_writer(self._socket)
            self._socket.close()

    def _send(self) -> None:
        """Sends until the socket is full, and continues when it has room."""
        unsent = self._unsent
        try:
            while unsent:
                head = unsent[0]
                if isinstance(head, RealFilePart):
                    head.send(self._socket.fileno())
                    has_more = len(head) > 0
                else:
                    sent = self._socket.send(head, _MSG_MORE if len(unsent) > 1 else 0)
                    has_more = sent < len(head)
                    if has_more:
                        unsent[0] = memoryview(head)[sent:]
                if not has_more:
                    unsent.popleft()
        except BlockingIOError:
            self._pause()
            return
        except NotCachedError:
            self._pause()
            self._loop.remove_writer(self._socket)
            self._load_task = self._loop.create_task(self._load(), name="load a part of a file")
            return
        except OSError:
            self.abort()
            return

        if self._is_paused:
            self._is_paused = False
            self._loop.remove_writer(self._socket)
            self._connection.resume_writing()
        if self._closing and not self._unsent:
            self._transport.close()

    def _pause(self) -> None:
        if not self._is_paused:
            self._is_paused = True
            self._loop.add_writer(self._socket, self._send)
            self._connection.pause_writing()

    async def _load(self) -> None:
        head = self._unsent[0]
        assert isinstance(head, RealFilePart), "only parts of files must be loaded"
        try:
            await head.load()
        except OSError:
            self.abort()
            return

        self._load_task = None
        self._loop.add_writer(self._socket, self._send)
