"""Records of `__consumer_offsets` are encoded and decoded in Kafka's format."""

from __future__ import annotations

from contextlib import suppress
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sprawl.base.contract.fields import with_fields
from sprawl.broker.groups.consumer.records import TargetRecord
from sprawl.broker.groups.offsets import CommittedOffset
from sprawl.broker.groups.records import GroupRecord, GroupsRecord, OffsetRecord, decode, encode, encode_all
from sprawl.broker.groups.requests import StoredGroup, StoredMember
from sprawl_protocol.errors import ProtocolError

text = st.text(st.characters(codec="utf-8"), max_size=20)
timestamps = st.integers(0, 2**63 - 1)
ids = st.uuids() | st.just(UUID(int=0))

committed = st.builds(
    CommittedOffset,
    offset=st.integers(-1, 2**63 - 1),
    leader_epoch=st.integers(-1, 2**31 - 1),
    metadata=text,
    committed_ms=timestamps,
    topic_id=ids,
)
members = st.builds(
    StoredMember,
    member_id=text,
    instance_id=st.none() | text,
    client_id=text,
    client_host=text,
    rebalance_timeout_ms=st.integers(0, 2**31 - 1),
    session_timeout_ms=st.integers(0, 2**31 - 1),
    subscription=st.binary(max_size=50),
    assignment=st.binary(max_size=50),
)
stored = st.builds(
    StoredGroup,
    protocol_type=text,
    generation=st.integers(0, 2**31 - 1),
    protocol_name=st.none() | text,
    leader=st.none() | text,
    since_ms=timestamps,
    members=st.lists(members, max_size=3).map(tuple),
)
records: st.SearchStrategy[GroupsRecord] = st.one_of(
    st.builds(OffsetRecord, text, text, st.integers(0, 2**31 - 1), st.none() | committed),
    st.builds(GroupRecord, text, st.none() | stored),
)


@pytest.mark.long
@given(records)
def test_encoded_group_records_are_decoded_unchanged(record: GroupsRecord) -> None:
    assert decode(*encode(record)) == record


def test_a_member_with_many_partitions_is_read() -> None:
    target = TargetRecord("g", "m", frozenset((UUID(int=1), index) for index in range(100_000)))
    assert decode(*encode(target)) == target


def test_a_retention_chosen_by_the_client_is_kept() -> None:
    record = OffsetRecord("g", "t", 1, CommittedOffset(7, -1, "m", 100, expires_ms=200))
    assert decode(*encode(record)) == record


def test_offset_record_is_encoded_as_in_kafka() -> None:
    key, value = encode(OffsetRecord("g", "topic", 3, CommittedOffset(42, 5, "note", 1000)))
    assert key == b"\x00\x01\x00\x01g\x00\x05topic\x00\x00\x00\x03"
    assert value == (
        b"\x00\x04\x00\x00\x00\x00\x00\x00\x00\x2a\x00\x00\x00\x05\x05note\x00\x00\x00\x00\x00\x00\x03\xe8\x00"
    )


def test_an_old_offset_of_kafka_is_read() -> None:
    """Version 1 of the value, version 0 of the key: as brokers before 2.1 wrote them."""
    key = b"\x00\x00\x00\x01g\x00\x01t\x00\x00\x00\x00"
    value = b"\x00\x01" + (9).to_bytes(8, "big") + b"\x00\x00" + (10).to_bytes(8, "big") + (20).to_bytes(8, "big")
    assert decode(key, value) == OffsetRecord("g", "t", 0, CommittedOffset(9, -1, "", 10, expires_ms=20))


@pytest.mark.parametrize("kind", [9, 18, 100])
def test_unknown_record_types_are_skipped(kind: int) -> None:
    assert decode(kind.to_bytes(2, "big") + b"whatever", b"") is None


@given(st.binary(max_size=60), st.none() | st.binary(max_size=60))
def test_damaged_records_raise_their_own_error_only(key: bytes, value: bytes | None) -> None:
    with suppress(ProtocolError):
        decode(key, value)


@given(st.lists(committed, min_size=1, max_size=3), st.lists(st.integers(-1, 2**63 - 1), max_size=4), st.booleans())
def test_commit_of_many_offsets_is_encoded_like_each_record(
    templates: list[CommittedOffset], offsets: list[int], expires: bool
) -> None:
    records = [
        OffsetRecord("g", "t", index, with_fields(template, offset=offset, expires_ms=5 if expires else None))
        for template in templates
        for index, offset in enumerate(offsets)
    ]
    records.insert(1, OffsetRecord("g", "t", 0, None))
    assert encode_all(records) == [encode(record) for record in records]
