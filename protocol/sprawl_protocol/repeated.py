"""Recognizes requests that repeat an earlier one of the same connection, which saves parsing them.

A producer of single records, a consumer without news and a member of a group send the same bytes again and again. Only
the correlation id and one field differ. The message names this field (`Request.VARIES`). A later request with the same
bytes around it becomes the same object, with a new value in this field.

To parse a Produce request of one record takes 750 bytecode instructions in 9 calls, to recognize it 70 in 2.

The object is used again. So the earlier request must have its answer before the next one is recognized, and handlers
must not change requests. Each frame must fill its memory, as those of `FrameReader` do.
"""

from __future__ import annotations

import struct
from typing import Any, Final

from sprawl_protocol.framing import FrameHeader
from sprawl_protocol.message import Request

_HEAD: Final = 8
"""Bytes of API key, version and correlation id."""
_LONGEST: Final = 1024
"""Bytes of the longest request that is remembered, without its records."""
_MOST_RECORDS: Final = 2048
"""Bytes of records in a recognized request. Those of the latest one stay in memory until the next one."""
_KNOWN: Final = 16
"""Requests that are remembered for one connection. A producer sends to several partitions in turn."""
_LONGEST_PAUSE: Final = 64
"""Unknown requests between two attempts to remember one, which take as long as parsing ten."""
_PATIENCE: Final = 6
"""Requests that are remembered in vain until only the latest one is kept. By then, 126 others have come."""
_NUMBERS: Final = {4: struct.Struct(">i"), 8: struct.Struct(">q")}


class RepeatedRequest:
    """A request that comes again as it is."""

    __slots__ = ("_api", "_head", "_size", "client_id", "request", "version")

    def __init__(self, frame: bytes, header: FrameHeader, request: Request, head: bytes) -> None:
        """`head`: the bytes behind the correlation id up to the field that varies."""
        self.request = request
        self.version = header.api_version
        self.client_id = header.client_id or ""
        self._api = frame[:4]
        self._head = head
        self._size = len(frame)

    def take(self, frame: memoryview) -> bool:
        """Returns True if `frame` repeats the request. The request then has the values of `frame`."""
        data: Any = frame.obj
        return len(data) == self._size and data.startswith(self._head, _HEAD) and data.startswith(self._api)

    def release(self) -> None:
        """Frees memory that only the latest values need."""


class _Varying(RepeatedRequest):
    """A request with a field that varies."""

    __slots__ = ("_at", "_name", "_owner", "_tail")

    def __init__(
        self, frame: bytes, header: FrameHeader, request: Request, head: bytes, tail: bytes, owner: Any, name: str
    ) -> None:
        """`tail`: the bytes behind the field. `owner`: the part of the request that has the field."""
        super().__init__(frame, header, request, head)
        self._at = _HEAD + len(head)
        self._tail = tail
        self._owner = owner
        self._name = name


class _VaryingNumber(_Varying):
    __slots__ = ("_number",)

    def __init__(
        self, frame: bytes, header: FrameHeader, request: Request, head: bytes, tail: bytes, owner: Any, name: str
    ) -> None:
        super().__init__(frame, header, request, head, tail, owner, name)
        self._number = _NUMBERS[len(frame) - len(tail) - self._at]

    def take(self, frame: memoryview) -> bool:
        data: Any = frame.obj
        if (
            len(data) != self._size
            or not data.startswith(self._head, _HEAD)
            or not data.endswith(self._tail)
            or not data.startswith(self._api)
        ):
            return False
        setattr(self._owner, self._name, self._number.unpack_from(data, self._at)[0])
        return True


class _VaryingRecords(_Varying):
    """The length of the records takes one or two bytes."""

    __slots__ = ()

    def take(self, frame: memoryview) -> bool:
        data: Any = frame.obj
        if (
            not data.startswith(self._head, _HEAD)
            or not data.endswith(self._tail)
            or not data.startswith(self._api)
            or len(data) > _LONGEST + _MOST_RECORDS
        ):
            return False
        at, end = self._at + 1, len(data) - len(self._tail)
        if at >= end:
            return False
        length = data[at - 1]
        if length > 0x7F:
            length, at = length + (data[at] - 1 << 7), at + 1
        if at + length - 1 != end:  # also if the length has a third byte
            return False
        setattr(self._owner, self._name, frame[at:end])
        return True

    def release(self) -> None:
        setattr(self._owner, self._name, None)


class RepeatedRequests:
    """The requests of one connection that may come again."""

    __slots__ = ("_fruitless", "_known", "_latest", "_pause")

    def __init__(self) -> None:
        self._known: list[RepeatedRequest] = []
        """Oldest first."""
        self._latest: RepeatedRequest | None = None
        self._pause = 1
        """Unknown requests to let pass. Many connections send each request once."""
        self._fruitless = 0
        """Requests that were remembered since one was recognized."""

    def recognize(self, frame: memoryview) -> RepeatedRequest | None:
        for known in self._known:
            if known.take(frame):
                self._pause = self._fruitless = 0
                if known is not self._latest:
                    self._follow(known)
                return known
        return None

    def note_unknown(self, frame: memoryview, header: FrameHeader, request: Request) -> None:
        """Remembers a parsed request, unless too many were remembered in vain."""
        if self._pause:
            self._pause -= 1
            return
        self._fruitless += 1
        self._pause = min(1 << self._fruitless, _LONGEST_PAUSE)
        repeated = _repeated(frame, header, request)
        if repeated is not None:
            # Those of a connection that repeats nothing, such as a follower's, are only in the way.
            kept = self._known[1 - _KNOWN :] if self._fruitless <= _PATIENCE else []
            self._known = [*kept, repeated]
            self._follow(repeated)

    def _follow(self, request: RepeatedRequest) -> None:
        if self._latest is not None:
            self._latest.release()
        self._latest = request


def _repeated(frame: memoryview, header: FrameHeader, request: Request) -> RepeatedRequest | None:
    """Returns None for a request that cannot be recognized: it is large, has several items, or is encoded in an unusual
    way.

    The varying field is where the encoded requests with two values of it differ.
    """
    varies = request.VARIES
    if varies is None or len(frame) > _LONGEST:
        return None
    owner: Any = request
    for name in varies[:-1]:
        items = getattr(owner, name)
        if len(items) != 1:
            return None
        (owner,) = items
    data, body, version = bytes(frame), header.body, header.api_version
    if request.encode(version) != data[body:]:
        return None
    if not varies:
        return RepeatedRequest(data, header, request, data[_HEAD:])
    name = varies[-1]
    value = getattr(owner, name)
    is_number = isinstance(value, int)
    encoded = []
    for other in (0, -1) if is_number else (b"", None):
        setattr(owner, name, other)
        encoded.append(request.encode(version))
    setattr(owner, name, value)
    differing = [at for at, (byte, another) in enumerate(zip(*encoded, strict=True)) if byte != another]
    if not differing:  # this version does not have the field
        return RepeatedRequest(data, header, request, data[_HEAD:])
    head, tail = data[_HEAD:body] + encoded[0][: differing[0]], encoded[0][differing[-1] + 1 :]
    if is_number:
        return _VaryingNumber(data, header, request, head, tail, owner, name)
    if len(differing) > 1:  # versions with lengths of four bytes are old
        return None
    return _VaryingRecords(data, header, request, head, tail, owner, name)
