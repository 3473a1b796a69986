"""Messages of Kafka's protocol: each class in each version, and the byte stream of a connection."""

from __future__ import annotations

import contextlib
import struct
from random import Random
from typing import Any, Final, NoReturn
from zlib import crc32

from sprawl.base.wire.dispatch import ConnectionState, Dispatcher, Hangup, RequestContext
from sprawl_protocol.asking import frame_request
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.framing import FrameReader, parse_request_header
from sprawl_protocol.message import Request, Response, Struct
from sprawl_protocol.messages import REQUESTS
from sprawl_protocol.rows.base import CompiledRow
from tools.fuzz.arbitrary_messages import every_version, message
from tools.fuzz.verdicts import FuzzTarget

_KINDS: Final = {f"{cls.__name__} {version}".encode(): (cls, version) for cls, version in every_version()}
_REQUESTS: Final = [(cls, version) for cls, version in _KINDS.values() if issubclass(cls, Request)]
_MAX_FRAME: Final = 1 << 20
_RESPONSE_HEADER: Final = 8


def _read_message(data: bytes) -> None:
    """The first line names class and version."""
    name, _, body = data.partition(b"\n")
    if name not in _KINDS:
        raise ProtocolError(f"no message {name!r}")
    cls, version = _KINDS[name]
    made = cls.parse(body, version)
    again = cls.parse(made.encode(version), version)
    assert repr(plain(again)) == repr(plain(made)), "a message that was read is written and read again"


def plain(value: object) -> object:
    """Returns the content of views, so that messages of different buffers can be compared. NaN equals NaN by name."""
    if isinstance(value, memoryview):
        return bytes(value)
    if isinstance(value, Struct | CompiledRow):
        return [(field.name, plain(getattr(value, field.name))) for field in value.FIELDS]
    if isinstance(value, list):
        return [plain(one) for one in value]
    return value


def _sample_message(rng: Random) -> bytes:
    name, (cls, version) = rng.choice(list(_KINDS.items()))
    made: Struct = message(rng, cls, version, many=rng.choice((0, 1, 3)))
    return name + b"\n" + made.encode(version)


def _read_stream(data: bytes) -> None:
    """Receives the bytes in pieces, as a connection does."""
    rng = Random(crc32(data))
    reader = FrameReader(_MAX_FRAME)
    connection = _DISPATCHER.new_connection(client_host="client", listener="PLAINTEXT", connection_id=1)
    while data:
        buffer = reader.get_buffer()
        assert len(buffer) > 0, "there is always room"
        count = min(len(buffer), len(data), rng.choice((1, 3, 100, 70_000)))
        buffer[:count] = data[:count]
        buffer.release()
        data = data[count:]
        for frame in reader.advance(count):
            with contextlib.suppress(Hangup):  # no error fits into the answer
                _reject(frame, connection)


def _read_request(data: bytes) -> None:
    """Reads a frame without its length."""
    _reject(memoryview(data), _DISPATCHER.new_connection(client_host="client", listener="PLAINTEXT", connection_id=1))


def _reject(frame: memoryview, connection: ConnectionState) -> None:
    """Answers a request with an error response, and reads that."""
    pending = _DISPATCHER.dispatch(frame, connection)
    assert isinstance(pending.outcome, Response), "the handler refuses at once"
    answer = pending.encode(pending.outcome)
    header = parse_request_header(frame)
    kind = REQUESTS[header.api_key].RESPONSE  # type: ignore[index]
    version = header.api_version if kind.MIN_VERSION <= header.api_version <= kind.MAX_VERSION else 0
    kind.parse(b"".join(answer), version, _RESPONSE_HEADER + kind.header_version(version))


def _refusing(context: RequestContext, request: Any) -> NoReturn:
    raise ApiError(ErrorCode.INVALID_REQUEST, "refused")


_DISPATCHER: Final = Dispatcher(dict.fromkeys(REQUESTS, _refusing))


def _sample_request(rng: Random) -> bytes:
    cls, version = rng.choice(_REQUESTS)
    made: Request = message(rng, cls, version, many=rng.choice((0, 1, 3)))
    return b"".join(frame_request(rng.getrandbits(31), rng.choice(("", "client", "ü" * 40)), made, version))[4:]


def _sample_stream(rng: Random) -> bytes:
    frames = [_sample_request(rng) for _ in range(rng.randrange(1, 4))]
    return b"".join(struct.pack(">i", len(frame)) + frame for frame in frames)


TARGETS: Final = (
    FuzzTarget("messages", _read_message, (ProtocolError,), _sample_message),
    FuzzTarget("requests", _read_request, (ProtocolError, Hangup), _sample_request),
    FuzzTarget("connections", _read_stream, (ProtocolError, Hangup), _sample_stream),
)
