"""A gossip digest encodes any load measurements approximately, within a size limit."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sprawl.cluster.gossip.digest import MAX_PARTITIONS, Digest, HotPartition, decode, encode
from sprawl.cluster.gossip.packets import MAX_DIGEST_BYTES
from sprawl_protocol.errors import ProtocolError

HOT = tuple(HotPartition(UUID(int=2**127 + one), one, 1024.0 * (100 - one)) for one in range(MAX_PARTITIONS))
DIGEST = Digest(0.734, 5 * 2**20, 7 * 2**20, 25 * 2**30, 2**20, 12.0, HOT)


def test_gossip_digest_is_decoded_unchanged() -> None:
    assert decode(encode(DIGEST)) == DIGEST


def test_largest_digest_fits_the_size_limit() -> None:
    assert len(encode(DIGEST)) <= MAX_DIGEST_BYTES


def test_digest_includes_only_the_hottest_partitions() -> None:
    more = replace(DIGEST, hottest=(*HOT, HotPartition(UUID(int=1), 0, 1.0)))
    assert decode(encode(more)).hottest == HOT


@given(st.builds(Digest, *[st.none() | st.floats()] * 6))
def test_out_of_range_measurements_are_clamped(digest: Digest) -> None:
    found = decode(encode(digest))
    for told, known, maximum in (
        (digest.cpu, found.cpu, 1),
        (digest.net_in, found.net_in, 2**42),
        (digest.disk_free, found.disk_free, 2**52),
        (digest.loop_lag_ms, found.loop_lag_ms, 2**16),
    ):
        assert (known is None) == (told is None or told != told)
        assert known is None or 0 <= known <= maximum


def test_gossip_digest_keeps_unknown_and_zero_values_apart() -> None:
    assert decode(encode(Digest())) == Digest()
    idle = Digest(0.0, 0.0, 0.0, 0.0, 0.0, 0.0)
    assert decode(encode(idle)) == idle


@given(st.binary(max_size=400))
def test_decoding_random_bytes_raises_only_protocol_error(noise: bytes) -> None:
    with contextlib.suppress(ProtocolError):
        assert len(decode(noise).hottest) <= MAX_DIGEST_BYTES // 24


def test_oversized_digest_is_rejected_before_parsing() -> None:
    with pytest.raises(ProtocolError, match="the limit is 256"):
        decode(bytes(MAX_DIGEST_BYTES + 1))
