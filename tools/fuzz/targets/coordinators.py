"""The records of `__consumer_offsets` and `__transaction_state`, which coordinators load, and what clients put there.

An input is a list of records: the lengths of key and value, two bytes each, then both. A null value has the length
65,535. Lengths beyond the end are cut, so that most changes leave records that can be read.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from random import Random
from typing import Final
from uuid import UUID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.contract.pauses import GroupPause
from sprawl.broker.groups import records as group_records
from sprawl.broker.groups.consumer.members import CurrentAssignment, MemberDetails, MemberState, ResolvedRegex
from sprawl.broker.groups.consumer.records import (
    CurrentRecord,
    GroupEpochRecord,
    MemberRecord,
    RegexRecord,
    TargetEpochRecord,
    TargetRecord,
)
from sprawl.broker.groups.coordinator.shard import Shard
from sprawl.broker.groups.history import DelayPeak, GroupHistory, HistoryRecord, TopicHistory
from sprawl.broker.groups.offsets import CommittedOffset
from sprawl.broker.groups.records import GroupRecord, GroupsRecord, OffsetRecord, PauseRecord, StoredPause
from sprawl.broker.groups.requests import Instant, StoredGroup, StoredMember
from sprawl.broker.groups.settings import GroupSettings
from sprawl.broker.groups.state_records import GroupEpoch, TargetEpoch
from sprawl.broker.groups.subscription import assigned_partitions, topics_of
from sprawl.broker.transactions import records as transaction_records
from sprawl.broker.transactions.metadata import (
    TransactionMetadata,
    TransactionPartition,
    TransactionProtocol,
    TransactionStatus,
)
from sprawl.broker.transactions.records import TransactionRecord
from sprawl.broker.transactions.state_machine import TransactionStateMachine
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.messages import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
)
from tools.fuzz.targets.batches import NOW_MS
from tools.fuzz.verdicts import FuzzTarget

_LENGTHS: Final = struct.Struct(">HH")
_NULL: Final = 0xFFFF
_NOW: Final = Instant(0.0, NOW_MS)

KeyAndValue = tuple[bytes, bytes | None]


def packed(records: Iterable[KeyAndValue]) -> bytes:
    return b"".join(
        _LENGTHS.pack(len(key), _NULL if value is None else len(value)) + key + (value or b"") for key, value in records
    )


def _unpacked(data: bytes) -> Iterator[KeyAndValue]:
    at = 0
    while at + _LENGTHS.size <= len(data):
        key_size, size = _LENGTHS.unpack_from(data, at)
        begin = at + _LENGTHS.size + key_size
        at = begin if size == _NULL else begin + size
        yield data[begin - key_size : begin], None if size == _NULL else data[begin:at]


def _read_groups(data: bytes) -> None:
    """Loads a partition of groups, and writes its state again."""
    shard = Shard(GroupSettings.of(BrokerConfig()))
    if not sum([shard.replay(key, value) for key, value in _unpacked(data)]):
        raise ProtocolError("no record can be read")
    list(shard.loaded(_NOW))
    for chunk in shard.snapshot():
        for key, value in chunk:
            assert group_records.decode(key, value) is not None
    for group_id in shard.group_ids():
        shard.expiration_records(group_id, _NOW, retention_ms=1, maximum=100, image=MetadataImage("cluster"))


def _read_transactions(data: bytes) -> None:
    for key, value in _unpacked(data):
        found = transaction_records.decode(key, value)
        if found is not None and found.metadata is not None:
            TransactionStateMachine(found.metadata)
            again = transaction_records.decode(*transaction_records.encode(found))
            assert again is not None


def _read_subscription(data: bytes) -> None:
    """Reads what members of a group say to each other, as far as the broker shows it."""
    if topics_of(data) is None and not assigned_partitions(data):
        raise ProtocolError("neither subscription nor assignment")


# -- samples -----------------------------------------------------------------------------------------------------


def _sample_groups(rng: Random) -> bytes:
    topic_id = UUID(int=7)
    member = StoredMember("member", "instance", "client", "/host", 1000, 1000, _subscription(rng), b"")
    assigned = {(topic_id, index): 3 for index in range(rng.randrange(3))}
    records: list[GroupsRecord] = [
        OffsetRecord("group", "topic", 1, CommittedOffset(42, 5, "note", NOW_MS)),
        OffsetRecord("old", "topic", 1, CommittedOffset(42, 5, "note", NOW_MS, expires_ms=NOW_MS)),
        GroupRecord("group", StoredGroup("consumer", 3, "range", "member", NOW_MS, (member,))),
        PauseRecord("group", StoredPause(GroupPause("User:ada", "why", NOW_MS, None), has_moved=True)),
        HistoryRecord("group", GroupHistory({"topic": TopicHistory(NOW_MS, peaks=(DelayPeak(900, NOW_MS),))})),
        GroupEpochRecord("new", GroupEpoch(3, 99)),
        MemberRecord("new", "member", MemberDetails(topics=frozenset({"topic"}), regex="t.*", assignor="uniform")),
        TargetEpochRecord("new", TargetEpoch(3, NOW_MS)),
        TargetRecord("new", "member", frozenset(assigned)),
        CurrentRecord("new", "member", CurrentAssignment(3, 2, MemberState.STABLE, assigned)),
        RegexRecord("new", "t.*", ResolvedRegex(frozenset({"topic"}), 1, NOW_MS)),
    ]
    if rng.random() < 0.3:
        records += [OffsetRecord("group", "topic", 1, None), GroupEpochRecord("new", None)]
    return packed(group_records.encode(each) for each in records)


def _sample_transactions(rng: Random) -> bytes:
    status = rng.choice([each for each in TransactionStatus if each < TransactionStatus.DEAD])
    partitions = frozenset(TransactionPartition("topic", index) for index in range(rng.randrange(4)))
    protocol = rng.choice(list(TransactionProtocol))
    metadata = TransactionMetadata(7, 3, 60_000, status, NOW_MS, NOW_MS, partitions, protocol)
    return packed(transaction_records.encode(TransactionRecord("id", each)) for each in (metadata, None))


def _subscription(rng: Random) -> bytes:
    version = rng.randrange(ConsumerProtocolSubscription.MAX_VERSION + 1)
    topics = [f"topic-{number}" for number in range(rng.randrange(4))]
    return struct.pack(">h", version) + ConsumerProtocolSubscription(topics=topics).encode(version)


def _sample_subscription(rng: Random) -> bytes:
    if rng.random() < 0.5:
        return _subscription(rng)
    return struct.pack(">h", 3) + ConsumerProtocolAssignment(user_data=b"x").encode(3)


TARGETS: Final = (
    FuzzTarget("group-records", _read_groups, (ProtocolError,), _sample_groups),
    FuzzTarget("transaction-records", _read_transactions, (ProtocolError,), _sample_transactions),
    FuzzTarget("subscriptions", _read_subscription, (ProtocolError,), _sample_subscription),
)
