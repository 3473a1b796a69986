"""Produce and Fetch have three codecs: Construct's layout, `compiler.py`, and the generated one. All must agree."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from random import Random
from typing import Any, Final

from sprawl_protocol.compiler import compile_builder, compile_framer, compile_parser
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.layout import interpret, interpret_build
from sprawl_protocol.message import Response, Struct
from sprawl_protocol.rows.codec import FUNCTIONS
from tools.fuzz.arbitrary_messages import every_version, message
from tools.fuzz.verdicts import FuzzTarget

VERSIONS: Final = [(cls, version) for cls, version in every_version() if (cls, "parse") in FUNCTIONS]
_COMPILERS: Final = {"parse": compile_parser, "build": compile_builder, "frame": compile_framer}


@cache
def both_codecs(cls: type[Struct], version: int, action: str) -> tuple[Callable[..., Any], Callable[..., Any]]:
    """Returns the functions that a compiled and an uncompiled node use."""
    return partial(FUNCTIONS[cls, action], version), _COMPILERS[action](cls, version)


def _parsed(parse: Callable[..., Struct], *arguments: Any) -> Struct | str:
    try:
        return parse(*arguments)
    except ProtocolError as refusal:
        return str(refusal)


def agreed_message(cls: type[Struct], version: int, body: bytes) -> Struct:
    """Parses with each codec, and builds the result again. Raises `ProtocolError` if all refuse."""
    generated, emitted = (_parsed(parse, memoryview(body), 0, 0) for parse in both_codecs(cls, version, "parse"))
    assert generated == emitted, "both builds make the same message, or refuse with the same words"
    reference = _parsed(interpret, cls, body, version)
    if isinstance(generated, str):
        assert isinstance(reference, str), "Construct refuses it too"
        raise ProtocolError(generated)
    assert generated == reference, "Construct makes the same message"
    built, built_uncompiled = (build(generated) for build in both_codecs(cls, version, "build"))
    assert built == built_uncompiled, "both builds write the same buffers"
    assert b"".join(built) == interpret_build(generated, version), "Construct writes the same bytes"
    if issubclass(cls, Response):
        framed, framed_uncompiled = (frame(generated, -7) for frame in both_codecs(cls, version, "frame"))
        assert framed == framed_uncompiled, "both builds write the same frame"
    return generated


def _read(data: bytes) -> None:
    """The first byte chooses class and version."""
    agreed_message(*VERSIONS[int.from_bytes(data[:1]) % len(VERSIONS)], data[1:])


def _sample(rng: Random) -> bytes:
    index = rng.randrange(len(VERSIONS))
    cls, version = VERSIONS[index]
    return bytes([index]) + interpret_build(message(rng, cls, version, many=rng.choice((1, 3))), version)


TARGETS: Final = (FuzzTarget("rows", _read, (ProtocolError,), _sample),)
