"""Wraps a call between brokers, with its user and its response, in envelopes (API 58).

A call takes the place of a client's request. Its header has an API key that Kafka does not use, and the call's name as
the client ID, so a broker rejects an unknown call like any unknown request. Query and response are JSON in the dialect
of Python's `json` module, which supports infinite numbers.
"""

from __future__ import annotations

import json
import struct
from typing import Final

import msgspec

from sprawl.base.contract.calls import NodeCall
from sprawl.base.security.access import Principal
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.message import Struct, array, boolean, field, string
from sprawl_protocol.messages import EnvelopeRequest, EnvelopeResponse

CALL_API_KEY: Final = 0x5350
"""Far beyond Kafka's own keys."""
_HEADER: Final = struct.Struct(">hhih")
_PRINCIPAL_VERSION: Final = bytes(2)
_UNSUPPORTED: Final = "The other broker does not support this request: upgrade it."
_ENVELOPE_REFUSALS: Final = {
    ErrorCode.INVALID_REQUEST: _UNSUPPORTED,
    ErrorCode.UNSUPPORTED_VERSION: _UNSUPPORTED,
    ErrorCode.NOT_CONTROLLER: "The other broker is not the controller: try again.",
    ErrorCode.BROKER_NOT_AVAILABLE: "The other broker is starting or stopping, or has no controller: try again.",
}


class PrincipalWithGroups(Struct, versions="0", flexible="0+"):
    """Kafka's `DefaultPrincipalData` with a tagged field, which older nodes skip."""

    type: str = field(string, default="")
    name: str = field(string, default="")
    token_authenticated: bool = field(boolean, default=False)
    groups: list[str] = field(array(string), default_factory=list, tag=100, tagged="0+")


def packed_principal(principal: Principal) -> bytes:
    """Returns the principal as Kafka's brokers send it: a version and its data."""
    data = PrincipalWithGroups(
        type=principal.kind, name=principal.name, token_authenticated=principal.by_token, groups=list(principal.groups)
    )
    return _PRINCIPAL_VERSION + data.encode(0)


def opened_principal(packed: bytes) -> Principal:
    """Parses a principal, also in the form of version 0.1. Raises `ProtocolError`."""
    if packed.startswith(_PRINCIPAL_VERSION):
        data = PrincipalWithGroups.parse(packed[len(_PRINCIPAL_VERSION) :], 0)
        return Principal(data.type, data.name, data.token_authenticated, frozenset(data.groups))
    kind, _, name = packed.decode(errors="replace").partition(":")
    return Principal(kind or "User", name or "ANONYMOUS")


def call_json(value: object) -> bytes:
    return json.dumps(msgspec.to_builtins(value)).encode()


def call_envelope[Q, A](call: NodeCall[Q, A], query: Q, principal: Principal, host: str = "") -> EnvelopeRequest:
    name = call.name.encode()
    return EnvelopeRequest(
        request_data=_HEADER.pack(CALL_API_KEY, 0, 0, len(name)) + name + call_json(call.query_json(query)),
        request_principal=packed_principal(principal) if principal.groups else str(principal).encode(),
        client_host_address=host.encode(),
    )


def answer_envelope(answer: object) -> EnvelopeResponse:
    return EnvelopeResponse(response_data=call_json({"answer": answer}))


def refusal_envelope(code: ErrorCode, message: str) -> EnvelopeResponse:
    return EnvelopeResponse(response_data=call_json({"error": int(code), "message": message}))


def opened_answer[Q, A](call: NodeCall[Q, A], envelope: EnvelopeResponse) -> A:
    """Returns the response in an envelope. Raises `ApiError` for an error or an unexpected response type."""
    if envelope.error_code:
        code = ErrorCode(envelope.error_code)
        raise ApiError(code, _ENVELOPE_REFUSALS.get(code, "The other broker has rejected this request."))
    content = json.loads(bytes(envelope.response_data or b"{}"))
    if "error" in content:
        raise ApiError(ErrorCode(content["error"]), content["message"])
    try:
        return call.parse_answer(content["answer"])
    except msgspec.ValidationError as problem:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"The response to {call.name!r} is invalid: {problem}") from None
