"""Encodes `Backend` calls and their results as messages between two processes.

Values of `sprawl.tiers.objects.contract`, errors and plain values become JSON. At most one argument may be bytes, which
are passed unchanged.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import fields
from typing import Any, Final

from sprawl.base.contract.stores import StoreDescription
from sprawl.base.runtime import Buffer
from sprawl.tiers.objects import errors
from sprawl.tiers.objects.contract import (
    Condition,
    ListedObject,
    ObjectInfo,
    OldVersion,
    Page,
    Upload,
    UploadedPart,
    VersionPage,
)
from sprawl.tiers.objects.errors import StoreError, StoreUnavailable

READY: Final = 0
"""Number of the unsolicited first message, which reports readiness or a startup error. Calls are numbered from 1."""
_BYTES: Final = "bytes"
_KINDS: Final[dict[str, type[Any]]] = {
    kind.__name__: kind
    for kind in (
        Condition,
        ListedObject,
        ObjectInfo,
        OldVersion,
        Page,
        StoreDescription,
        UploadedPart,
        Upload,
        VersionPage,
    )
}


def pack(value: Any) -> tuple[Any, Buffer]:
    body: list[Buffer] = []
    packed = _packed(value, body)
    assert len(body) <= 1, "one message has one body"
    return packed, body[0] if body else b""


def unpack(packed: Any, body: bytearray) -> Any:
    """Decodes a message. Sequences become tuples."""
    if isinstance(packed, list):
        return tuple(unpack(each, body) for each in packed)
    if not isinstance(packed, dict):
        return packed
    [(kind, given)] = packed.items()
    if kind == _BYTES:
        return body
    if kind in _KINDS:
        return _KINDS[kind](*unpack(given, body))
    return _error(kind, *given)


def _packed(value: Any, body: list[Buffer]) -> Any:
    if value is None or isinstance(value, str | int):
        return value
    if isinstance(value, bytes | bytearray | memoryview):
        body.append(value)
        return {_BYTES: None}
    if isinstance(value, Sequence):
        return [_packed(each, body) for each in value]
    if isinstance(value, StoreError):
        unknown = isinstance(value, StoreUnavailable) and value.outcome_unknown
        return {type(value).__name__: [value.what, value.do, unknown]}
    return {type(value).__name__: [_packed(getattr(value, field.name), body) for field in fields(value)]}


def _error(kind: str, what: str, do: str, outcome_unknown: bool) -> StoreError:
    if kind == StoreUnavailable.__name__:
        return StoreUnavailable(what, do, outcome_unknown=outcome_unknown)
    error: StoreError = getattr(errors, kind).__new__(getattr(errors, kind))
    StoreError.__init__(error, what, do)  # the constructor of `NotFound` takes fewer arguments
    return error
