"""Records of consumer groups, in Kafka's formats."""

from __future__ import annotations

from uuid import UUID

import pytest

from sprawl.broker.groups.consumer.members import (
    ClassicMember,
    CurrentAssignment,
    MemberDetails,
    MemberState,
    ResolvedRegex,
)
from sprawl.broker.groups.consumer.records import (
    ConsumerGroupRecord,
    CurrentRecord,
    GroupEpochRecord,
    MemberRecord,
    RegexRecord,
    TargetEpochRecord,
    TargetRecord,
)
from sprawl.broker.groups.records import decode, encode
from sprawl.broker.groups.requests import Strategy
from sprawl.broker.groups.state_records import GroupEpoch, TargetEpoch

T, U = UUID(int=1), UUID(int=2)
DETAILS = MemberDetails("client", "/10.0.0.1", "i", "rack", 300_000, frozenset({"t", "u"}), "t.*", "range")
CLASSIC = MemberDetails(topics=frozenset({"t"}), classic=ClassicMember(10_000, (Strategy("range", b"\x00\x01"),)))
CURRENT = CurrentAssignment(7, 6, MemberState.UNREVOKED_PARTITIONS, {(T, 0): 5, (T, 2): 7}, {(U, 1): 3})
RECORDS = (
    GroupEpochRecord("g", GroupEpoch(7, -5)),
    MemberRecord("g", "m", DETAILS),
    MemberRecord("g", "m", MemberDetails()),
    MemberRecord("g", "m", CLASSIC),
    TargetEpochRecord("g", TargetEpoch(7, 1_700_000_000_000)),
    TargetRecord("g", "m", frozenset({(T, 0), (U, 1)})),
    CurrentRecord("g", "m", CURRENT),
    RegexRecord("g", "t.*", ResolvedRegex(frozenset({"t"}), 9, 1_700_000_000_000)),
)


@pytest.mark.parametrize("record", RECORDS, ids=lambda record: type(record).__name__)
def test_consumer_group_records_round_trip(record: ConsumerGroupRecord) -> None:
    key, value = encode(record)
    assert decode(key, value) == record
    tombstone = decode(key, None)
    assert type(tombstone) is type(record) and tombstone.value is None  # type: ignore[union-attr]


def test_records_have_the_bytes_that_kafka_writes() -> None:
    """Follows Kafka's schemas: two bytes for the kind or version, then the fields, then the tagged ones."""
    assert encode(GroupEpochRecord("g", GroupEpoch(7, 5))) == (
        bytes.fromhex("0003 0001") + b"g",
        bytes.fromhex("0000 00000007 01 00 08 0000000000000005"),
    )
    key, value = encode(TargetRecord("g", "m", frozenset({(T, 3)})))
    assert key == bytes.fromhex("0007 0001") + b"g" + bytes.fromhex("0001") + b"m"
    assert value == bytes.fromhex("0000 02") + T.bytes + bytes.fromhex("02 00000003 00 00")
    _, member = encode(MemberRecord("g", "m", CLASSIC))
    tagged = bytes.fromhex("01 00 11 01 00002710 02 06") + b"range" + bytes.fromhex("03 0001 00 00")
    assert member is not None and member.endswith(tagged)
