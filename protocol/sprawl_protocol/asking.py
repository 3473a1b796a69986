"""Frames the requests of a client, and reads the headers of their responses."""

from __future__ import annotations

import struct
from typing import Final

from librt.strings import read_i32_be

from sprawl_protocol.buffers import window
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.framing import behind_tags
from sprawl_protocol.message import Request, Response
from sprawl_protocol.primitives import Buffer

_ID_BYTES: Final = 4
_FIXED_BYTES: Final = 10
"""Bytes of a request's header before the client id."""
_pack_head: Final = struct.Struct(">ihhih").pack


class AskedVersion:
    """One version of an API, as a client uses it."""

    def __init__(self, request: type[Request], version: int) -> None:
        self._api_key = int(request.API_KEY)
        self._version = version
        self._build = request.builder(version)
        self._response = request.RESPONSE
        self._request_tags = b"\0" if request.header_version(version) >= 2 else b""
        self._response_has_tags = request.RESPONSE.header_version(version) >= 1

    def frame(self, correlation_id: int, client_id: str, request: Request) -> list[Buffer]:
        body = self._build(request)
        name = client_id.encode()
        size = _FIXED_BYTES + len(name) + len(self._request_tags)
        for part in body:
            size += len(part)
        head = _pack_head(size, self._api_key, self._version, correlation_id, len(name))
        return [head + name + self._request_tags, *body]

    def body_start(self, frame: Buffer) -> int:
        """Returns the end of a response's header. Raises `ProtocolError`."""
        return behind_tags(frame, _ID_BYTES) if self._response_has_tags else _ID_BYTES

    def response(self, frame: Buffer) -> Response:
        """Parses a response frame. Raises `ProtocolError`."""
        return self._response.parse(frame, self._version, self.body_start(frame))


_asked: Final[dict[tuple[type[Request], int], AskedVersion]] = {}


def asked_version(request: type[Request], version: int) -> AskedVersion:
    """Returns the cached `AskedVersion` for a request type and version.

    Raises `ProtocolError` if the API has no such version.
    """
    asked = _asked.get((request, version))
    if asked is None:
        asked = _asked[request, version] = AskedVersion(request, version)
    return asked


def frame_request(correlation_id: int, client_id: str, request: Request, version: int) -> list[Buffer]:
    return asked_version(type(request), version).frame(correlation_id, client_id, request)


def correlation_id_of(response: Buffer) -> int:
    """Reads the correlation ID from a response header. Raises `ProtocolError`."""
    head = window(response, 0, _ID_BYTES)
    if len(head) < _ID_BYTES:
        raise ProtocolError("the response has a truncated header")
    return read_i32_be(head, 0)
