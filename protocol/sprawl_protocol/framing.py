"""Reads length-prefixed frames from a byte stream and writes framed messages, without I/O.

`FrameReader` provides the buffers of an `asyncio.BufferedProtocol`. Data arrives in a scratch buffer, from which
complete frames are copied. An incomplete frame gets its own buffer, which the socket then fills directly, so all but
the start of a large Produce request reaches the log without a copy.

The length is checked before any allocation, and a frame takes memory only as its bytes arrive. Python zero-fills a new
`bytearray`, so allocating the announced size would commit 100 MiB for a client that sends only four bytes. Up to 16
KiB, a frame takes only what has arrived, so that thousands of slow clients cost little. Its buffer then grows 16-fold
whenever it is full, so at most a sixteenth is copied again. A typical 1 MB request, whose first read brings 64 KiB, is
never copied. Neither is a request of up to 2 MiB that is no larger than an earlier one on the same connection, because
it is allocated in full. (Anonymous `mmap` commits memory lazily, but its page faults made filling 1 MiB take 454 us
instead of 23.)

Each growth step calls `may_hold` first. If that returns False, the caller must stop reading from the socket until the
memory is granted. The memory comes from `allocate`, which may reuse the buffers of earlier frames (`ReusedMemory`).
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from typing import Final

from librt.strings import read_i16_be, read_i32_be
from mypy_extensions import mypyc_attr

from sprawl_protocol.buffers import SMALL_BYTES, window
from sprawl_protocol.compiler import read_varint
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.message import Response
from sprawl_protocol.messages import REQUESTS
from sprawl_protocol.primitives import INT32_MAX, Buffer
from sprawl_protocol.text import MAX_UNCHECKED_BYTES, decode_string

DEFAULT_MAX_FRAME: Final = 100 * 1024 * 1024
SCRATCH_BYTES: Final = 64 * 1024
MIN_ROOM: Final = 16 * 1024
"""A frame gets its own buffer once this many of its bytes have arrived."""
_MAX_USUAL: Final = 2 * 1024 * 1024
GROWTH: Final = 16
"""Ratio of a frame's memory to the bytes that have arrived."""
PROXY_STARTS: Final = (b"PROX", b"\r\n\r\n")
"""The first bytes of the PROXY protocol's two versions."""
UNEXPECTED_PROXY_HEADER: Final = (
    "this is a PROXY protocol header, which this listener does not expect from this address: list the load balancer in "
    "sprawl.trusted.proxies, or turn its header off"
)

_LENGTH_BYTES: Final = 4
_FRAME_HEAD: Final = struct.Struct(">ii")
_CLIENT_ID_AT: Final = 10
"""API key, version, correlation id and the length of the client id come first in a request."""
_FLEXIBLE: Final = {
    int(key): (request.FLEXIBLE_FROM, request.MAX_VERSION)
    for key, request in REQUESTS.items()
    if request.FLEXIBLE_FROM is not None
}
"""The first and the last version whose request headers have tagged fields after the client id."""
_HTTP_WORDS: Final = (b"GET ", b"POST", b"HEAD", b"PUT ", b"OPTI", b"DELE", b"CONN", b"PATC")
_HTTP_ANSWER: Final = b"HTTP"
_TLS_HANDSHAKE: Final = b"\x16\x03"
_TLS_ALERT: Final = b"\x15\x03"
_MINIMUM: Final = 64 * 1024
"""The smallest buffer that is reused. The C library allocates smaller ones just as fast."""
_KEPT: Final = 8 * 1024 * 1024


@mypyc_attr(acyclic=True, free_list_len=1)
class FrameHeader:
    """Header of a request. `body` is the start of the request in the frame."""

    __slots__ = ("api_key", "api_version", "body", "client_id", "correlation_id")

    def __init__(self, api_key: int, api_version: int, correlation_id: int, client_id: str | None, body: int) -> None:
        self.api_key = api_key
        self.api_version = api_version
        self.correlation_id = correlation_id
        self.client_id = client_id
        self.body = body


def api_key_of(frame: Buffer) -> int:
    """Returns the API key of a request, or -1 if the frame is too short."""
    head = window(frame, 0, 2)
    if len(head) < 2:
        return -1
    return read_i16_be(head, 0)


def parse_request_header(frame: Buffer) -> FrameHeader:
    """Parses a request header, even for an unknown API or version. Raises `ProtocolError`.

    In that case `body` is meaningless, because the header may or may not have tagged fields.
    """
    head = window(frame, 0, _CLIENT_ID_AT)
    if len(head) < _CLIENT_ID_AT:
        raise ProtocolError(f"a frame of {len(frame)} bytes is too short for a request header")
    api_key: int = read_i16_be(head, 0)
    api_version: int = read_i16_be(head, 2)
    correlation_id: int = read_i32_be(head, 4)
    length: int = read_i16_be(head, 8)
    body = _CLIENT_ID_AT
    client_id = None
    if length >= 0:
        end = body + length
        if end > len(frame):
            raise ProtocolError(f"the client ID declares {length} bytes, but only {len(frame) - body} remain")
        data = window(frame, 0, end)[body:end]
        client_id = data.decode("utf-8", "replace") if length <= MAX_UNCHECKED_BYTES else decode_string(data)
        body = end
    elif length != -1:
        raise ProtocolError(f"invalid client ID length {length}")
    flexible = _FLEXIBLE.get(api_key)
    if flexible is not None and flexible[0] <= api_version <= flexible[1]:
        body = behind_tags(frame, body)
    return FrameHeader(api_key, api_version, correlation_id, client_id, body)


def behind_tags(frame: Buffer, pos: int) -> int:
    """Returns the position after the tagged fields of a header. Raises `ProtocolError`."""
    try:
        if not frame[pos]:
            return pos + 1
        count, pos = read_varint(frame, pos)
        if count * 2 > len(frame) - pos:
            raise ProtocolError(f"the header declares {count} tagged fields, but only {len(frame) - pos} bytes remain")
        for _ in range(count):
            _, pos = read_varint(frame, pos)
            size, pos = read_varint(frame, pos)
            pos += size
    except IndexError:
        raise ProtocolError("the header ends too early") from None
    if pos > len(frame):
        raise ProtocolError("the header ends too early")
    return pos


def frame_response(correlation_id: int, response: Response, version: int) -> list[Buffer]:
    return response.framed(version, correlation_id)


def frame_parts(parts: Sequence[Buffer], header_version: int, correlation_id: int) -> list[Buffer]:
    """Puts the length and the header before an encoded response, as `Response.framed` does."""
    tagged = b"\0" if header_version else b""
    size = _FRAME_HEAD.size - _LENGTH_BYTES + len(tagged) + sum(map(len, parts))
    return [_FRAME_HEAD.pack(size, correlation_id) + tagged, *parts]


class FrameReader:
    """Splits one byte stream into frames. Call `get_buffer`, let the socket write into it, then `advance`.

    All readers of one event loop may share `scratch`: nothing else runs between `get_buffer` and `advance`, and no
    data stay in it. So an idle connection holds no buffer.

    After a `ProtocolError` the start of the next frame is unknown, and the connection must be closed.
    """

    __slots__ = (
        "_allocate",
        "_arrived",
        "_frame",
        "_head",
        "_max_in_head",
        "_may_hold",
        "_scratch",
        "_size",
        "_usual",
        "max_frame",
    )

    def __init__(
        self,
        max_frame: int = DEFAULT_MAX_FRAME,
        scratch: bytearray | None = None,
        may_hold: Callable[[int], bool] = lambda _: True,
        allocate: Callable[[int], bytearray] = bytearray,
    ) -> None:
        """Starts at a frame boundary.

        `may_hold(size)` returns whether an incomplete frame may use `size` bytes of memory now. `allocate(size)`
        returns a buffer of at least that size.
        """
        self.max_frame = max_frame
        """Maximum frame size. It may change at any time, and applies from the next frame."""
        self._may_hold = may_hold
        self._allocate = allocate
        self._scratch = bytearray(SCRATCH_BYTES) if scratch is None else scratch
        self._max_in_head = min(MIN_ROOM, len(self._scratch) // 2)
        self._head = b""
        """The beginning of a frame, with its length, while only a little has arrived."""
        self._frame: memoryview | None = None
        """Buffer of the incomplete frame. `_arrived` of its `_size` bytes have been received."""
        self._size = 0
        self._arrived = 0
        self._usual = MIN_ROOM
        """Size of the largest frame that has arrived in pieces, up to a limit."""

    def trust_sizes(self) -> None:
        """Allocates each frame in full from now on, which saves a copy. Use it only for a trusted sender."""
        self._usual = self.max_frame

    @property
    def in_frame(self) -> bool:
        """True if a frame has arrived in part."""
        return self._frame is not None or bool(self._head)

    @property
    def arrived(self) -> int:
        """Number of bytes of an incomplete frame that have arrived."""
        return self._arrived if self._frame is not None else len(self._head)

    def get_buffer(self, sizehint: int = -1) -> memoryview:
        """Returns the buffer for the next bytes, which is never empty. It is valid until `advance`."""
        frame = self._frame
        if frame is not None:
            if self._arrived == len(frame):
                frame = self._frame = self._room(frame, MIN_ROOM)
            return frame[self._arrived :]
        if not self._head:
            return memoryview(self._scratch)
        head = len(self._head)
        self._scratch[:head] = self._head
        return memoryview(self._scratch)[head:]

    def advance(self, count: int) -> list[Buffer]:
        """Returns the frames that are whole now. Small ones are `bytes`, and others have writable memory of their own.

        Raises `ProtocolError`."""
        if self._frame is not None:
            return self._advance_frame(self._frame, count)
        scratch = self._scratch
        filled = len(self._head) + count
        assert filled <= len(scratch), f"{count} bytes were written where {len(scratch) - len(self._head)} fit"
        frames: list[Buffer] = []
        pos = 0
        while filled - pos >= _LENGTH_BYTES:
            size = scratch[pos] << 24 | scratch[pos + 1] << 16 | scratch[pos + 2] << 8 | scratch[pos + 3]
            if size > self.max_frame or size > INT32_MAX:
                raise ProtocolError(self._why_not(bytes(scratch[pos : pos + _LENGTH_BYTES])))
            arrived = filled - pos - _LENGTH_BYTES
            if arrived < size and arrived < self._max_in_head:
                break
            pos += _LENGTH_BYTES
            if size > filled - pos:
                self._size = size
                self._arrived = filled - pos
                self._frame = self._room(memoryview(scratch)[pos:filled])
                pos = filled
                break
            frame = scratch[pos : pos + size]
            frames.append(bytes(frame) if size < SMALL_BYTES else memoryview(frame))
            pos += size
        self._head = bytes(scratch[pos:filled]) if pos < filled else b""
        return frames

    def _advance_frame(self, frame: memoryview, count: int) -> list[Buffer]:
        self._arrived += count
        assert self._arrived <= len(frame), f"{count} bytes were written, {self._arrived - len(frame)} too many"
        if self._arrived < self._size:
            if self._arrived == len(frame):
                self._frame = self._room(frame)
            return []
        self._frame = None
        if self._size > self._usual:
            self._usual = min(self._size, _MAX_USUAL)
        return [frame]

    def _room(self, arrived: memoryview, minimum: int = 0) -> memoryview:
        """Grows the frame's buffer, keeping the received bytes.

        It grows only by `minimum` if `may_hold` denies more.
        """
        size = min(self._size, max(self._usual, GROWTH * len(arrived)))
        if not self._may_hold(size):
            size = min(self._size, len(arrived) + minimum)
        room = memoryview(self._allocate(size))[:size]
        room[: len(arrived)] = arrived
        return room

    def _why_not(self, head: bytes) -> str:
        size: int = read_i32_be(head, 0)
        wrong = (
            f"invalid frame size {size}"
            if size < 0
            else f"a frame of {size} bytes exceeds the limit of {self.max_frame} (socket.request.max.bytes, or less "
            "before authentication)"
        )
        if head in PROXY_STARTS:
            return UNEXPECTED_PROXY_HEADER
        if head in _HTTP_WORDS:
            return f"{wrong}: this is an HTTP request, but the port is a Kafka listener; HTTP has its own port"
        if head == _HTTP_ANSWER:
            return f"{wrong}: this is an HTTP response; Kafka listeners have their own port"
        if head[:2] == _TLS_ALERT:
            return f"{wrong}: this is a TLS alert; that port requires TLS"
        if head[:2] == _TLS_HANDSHAKE:
            return f"{wrong}: this is a TLS handshake, but this listener uses plaintext"
        return wrong


class ReusedMemory:
    """Keeps the memory of a few large frames for the next ones.

    Python fills a new `bytearray` with zeros, and the C library gives large ones back to the system, so that their
    pages are new to the process each time. Both together took a fifth of the broker's time while it received records of
    1 KB.

    The reader of frames calls `allocate`. The owner of a frame that is no longer needed calls `give_back`.
    """

    def __init__(self, limit: int = _KEPT) -> None:
        """Creates a pool that holds at most `limit` bytes of free buffers.

        One event loop iteration may evict ten large requests and read ten more.
        """
        self._limit = limit
        self._free: list[bytearray] = []
        self.size = 0
        """Total size of the free buffers."""

    def allocate(self, size: int) -> bytearray:
        """Returns a buffer of at least `size` bytes, which may hold old data. A new one is up to an eighth larger."""
        if size < _MINIMUM:
            return bytearray(size)
        for at, memory in enumerate(self._free):
            if size <= len(memory) <= size + size // 4:
                self.size -= len(memory)
                return self._free.pop(at)
        step = 1 << (size.bit_length() - 4)  # so that frames of similar size can share buffers
        return bytearray(-(-size // step) * step)

    def give_back(self, memory: bytearray) -> None:
        """Keeps the memory for `allocate`, unless something still uses a part of it."""
        if not _MINIMUM <= len(memory) <= self._limit:
            return
        try:
            memory.append(memory.pop())
        except BufferError:  # a memoryview exists
            return
        self._free.append(memory)
        self.size += len(memory)
        while self.size > self._limit:
            self.size -= len(self._free.pop(0))
