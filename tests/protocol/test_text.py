"""Parsers accept only strings that builders can encode again, and builders only strings that parsers accept."""

from __future__ import annotations

import struct
from collections.abc import Callable

import pytest

from sprawl_protocol import messages as m
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.framing import parse_request_header
from sprawl_protocol.invalid_fields import naming_invalid_field
from sprawl_protocol.layout import UnsupportedField, interpret, interpret_build
from sprawl_protocol.message import Struct
from sprawl_protocol.text import InvalidFieldError, whole_number


def heartbeat_with_group(group: bytes, version: int) -> bytes:
    placeholder = "g" * len(group)
    return m.HeartbeatRequest(group_id=placeholder).encode(version).replace(placeholder.encode(), group)


@pytest.mark.parametrize("version", [0, 4], ids=["plain", "compact"])
@pytest.mark.parametrize("parse", [interpret, lambda cls, body, version: cls.parse(body, version)])
def test_replacement_characters_count_toward_the_limit(parse: Callable[..., m.HeartbeatRequest], version: int) -> None:
    longest = parse(m.HeartbeatRequest, heartbeat_with_group(b"\xff" * 10_922 + b"a", version), version)
    assert len(longest.group_id.encode()) == 32_767
    with pytest.raises(ProtocolError, match="32769 bytes after its invalid UTF-8 is replaced"):
        parse(m.HeartbeatRequest, heartbeat_with_group(b"\xff" * 10_923, version), version)


def test_a_client_id_must_fit_into_a_forwarded_request() -> None:
    frame = struct.pack(">hhih", ApiKey.HEARTBEAT, 0, 1, 10_923) + b"\xff" * 10_923
    with pytest.raises(ProtocolError, match="32769 bytes"):
        parse_request_header(memoryview(frame))


@pytest.mark.parametrize("build", [interpret_build, Struct.encode])
def test_a_compact_string_that_no_parser_accepts_is_not_encoded(build: Callable[[Struct, int], bytes]) -> None:
    assert build(m.HeartbeatRequest(group_id="g" * 32_767), 4)
    with pytest.raises(InvalidFieldError, match="32768 bytes"):
        build(m.HeartbeatRequest(group_id="é" * 16_384), 4)


@pytest.mark.parametrize("version", [2, 7], ids=["plain", "compact"])
@pytest.mark.parametrize(
    ("topic", "message"),
    [
        (m.CreatableTopic(name="a\ud83d"), r"CreateTopics.topics\[0\].name is not valid Unicode: character 2"),
        (m.CreatableTopic(name="a" * 32_768), r"CreateTopics.topics\[0\].name is too long"),
        (m.CreatableTopic(replication_factor=2**15), "replication_factor must be between -32768 and 32767"),
    ],
    ids=["surrogate", "long", "integer"],
)
def test_the_field_that_cannot_be_encoded_is_named(topic: m.CreatableTopic, message: str, version: int) -> None:
    request = m.CreateTopicsRequest(topics=[topic])
    with pytest.raises(InvalidFieldError, match=message), naming_invalid_field(request):
        request.build(version)


def test_other_encoding_errors_keep_their_type() -> None:
    request = m.HeartbeatRequest(group_instance_id="static")
    with pytest.raises(UnsupportedField), naming_invalid_field(request):
        request.build(0)


@pytest.mark.parametrize("text", ["", "-1", "²", "\u0663", " 1", "9" * 5000], ids=lambda text: ascii(text[:5]))
def test_whole_number_accepts_only_short_ascii_digit_strings(text: str) -> None:
    assert (whole_number(text), whole_number("007")) == (None, 7)
