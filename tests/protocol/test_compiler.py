"""Compiled and interpreted codecs produce the same bytes, objects and errors."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.layout import interpret, interpret_build
from sprawl_protocol.message import Struct
from sprawl_protocol.messages import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)
from sprawl_protocol.rows.base import keep_encoded
from tools.fuzz.arbitrary_messages import TOP_LEVEL, every_version, message, versions_of

EVERY_VERSION = list(every_version())


def outcome(parse: Any) -> Any:
    try:
        return parse()
    except ProtocolError:
        return ProtocolError


def holds(cls: type[Struct], version: int, rng: Random) -> bytes:
    made = message(rng, cls, version)
    encoded = made.encode(version)
    assert encoded == interpret_build(made, version), f"{cls.__name__} v{version}: {made!r}"
    parsed = cls.parse(encoded, version)
    assert parsed == interpret(cls, encoded, version) == made, f"{cls.__name__} v{version}: {made!r}"
    return encoded


@pytest.mark.parametrize("cls", TOP_LEVEL, ids=lambda cls: cls.__name__)
def test_compiled_and_interpreted_agree(cls: type[Struct]) -> None:
    rng = Random(cls.__name__)
    for version in versions_of(cls):
        assert cls().encode(version) == interpret_build(cls(), version)
        for _ in range(3):
            holds(cls, version, rng)


@settings(max_examples=150)
@given(st.sampled_from(EVERY_VERSION), st.integers(0, 2**64))
def test_compiled_and_interpreted_agree_on_any_message(which: tuple[type[Struct], int], seed: int) -> None:
    holds(*which, Random(seed))


@pytest.mark.long
@settings(max_examples=300)
@given(st.sampled_from(EVERY_VERSION), st.integers(0, 2**64), st.data())
def test_compiled_and_interpreted_parsers_agree_on_corrupt_input(
    which: tuple[type[Struct], int], seed: int, data: st.DataObject
) -> None:
    cls, version = which
    spoiled = bytearray(message(Random(seed), cls, version).encode(version))
    for _ in range(data.draw(st.integers(1, 3))):
        if spoiled:
            spoiled[data.draw(st.integers(0, len(spoiled) - 1))] = data.draw(st.integers(0, 255))
    cut = bytes(spoiled[: data.draw(st.integers(0, len(spoiled)))] if data.draw(st.booleans()) else spoiled)
    ours = outcome(lambda: cls.parse(cut, version))
    truth = outcome(lambda: interpret(cls, cut, version))
    assert ours == truth or repr(ours) == repr(truth), f"{cls.__name__} v{version}: {cut.hex()}"


@pytest.mark.parametrize("tagged", [None, 0, 2])
def test_fixed_width_structs_round_trip_with_and_without_tagged_fields(tagged: int | None) -> None:
    rows = [FetchPartition(partition=at, fetch_offset=at << 33, partition_max_bytes=at) for at in range(3)]
    if tagged is not None:
        rows[tagged].high_watermark = 0
    request = FetchRequest(topics=[FetchTopic(partitions=rows)], rack_id="a")
    assert FetchRequest.parse(request.encode(18), 18) == request


@pytest.mark.parametrize("version", versions_of(FetchResponse))
def test_an_encoded_row_gives_the_same_response(version: int) -> None:
    rows = [PartitionData(partition_index=at, high_watermark=7, last_stable_offset=5) for at in range(3)]
    response = FetchResponse(responses=[FetchableTopicResponse(partitions=rows)])
    expected = interpret_build(response, version)
    keep_encoded(rows[1], version)
    rows[1].high_watermark = 8  # shows that the kept bytes are used
    assert response.encode(version) == expected
