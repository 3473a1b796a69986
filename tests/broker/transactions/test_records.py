"""Records of `__transaction_state` in Kafka's formats."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sprawl.broker.transactions.metadata import (
    TransactionMetadata,
    TransactionPartition,
    TransactionProtocol,
    TransactionStatus,
)
from sprawl.broker.transactions.records import TransactionRecord, decode, encode
from sprawl_protocol.errors import ProtocolError

KEY = bytes.fromhex("0000 0002 6964")
OPEN = TransactionMetadata(
    producer_id=7,
    epoch=3,
    timeout_ms=60_000,
    status=TransactionStatus.ONGOING,
    updated_ms=2000,
    started_ms=1000,
    partitions=frozenset({TransactionPartition("t", 1)}),
    protocol=TransactionProtocol.V2,
    previous_producer_id=7,
)


def test_transaction_record_is_encoded_as_in_kafka() -> None:
    """Version 1 of TransactionLogValue, with the tagged fields 0 and 2."""
    value = bytes.fromhex(
        "0001"  # version
        "0000000000000007 0003 0000ea60 01"  # producer id, epoch, timeout, Ongoing
        "02 02 74 02 00000001 00"  # one topic, "t", one partition
        "00000000000007d0 00000000000003e8"  # last update, start
        "02 00 08 0000000000000007 02 02 0002"  # previous producer id, protocol of the client
    )
    assert encode(TransactionRecord("id", OPEN)) == (KEY, value)
    assert encode(TransactionRecord("id", None)) == (KEY, None)


@pytest.mark.parametrize("status", [each for each in TransactionStatus if each < TransactionStatus.DEAD])
def test_transaction_metadata_round_trips(status: TransactionStatus) -> None:
    partitions = frozenset() if status is TransactionStatus.EMPTY else OPEN.partitions
    metadata = replace(OPEN, status=status, partitions=partitions, protocol=TransactionProtocol.V1, next_producer_id=9)
    assert decode(*encode(TransactionRecord("id", metadata))) == TransactionRecord("id", metadata)


def test_a_transaction_with_many_partitions_is_read() -> None:
    many = replace(OPEN, partitions=frozenset(TransactionPartition("t", index) for index in range(100_000)))
    assert decode(*encode(TransactionRecord("id", many))) == TransactionRecord("id", many)


def test_a_record_of_an_older_kafka_is_read() -> None:
    value = bytes.fromhex("0000 0000000000000007 0003 0000ea60 00 ffffffff 00000000000007d0 ffffffffffffffff")
    found = decode(KEY, value)
    assert found is not None
    assert found.metadata == TransactionMetadata(7, 3, 60_000, TransactionStatus.EMPTY, 2000)


def test_unknown_records_are_skipped_and_corrupt_ones_raise_protocol_error() -> None:
    assert decode(b"\x00\x09rest", None) is None
    assert decode(KEY, b"\x00\x09rest") is None
    for value in (b"", b"\x00", b"\x00\x01\x00", b"\x00\x00" + bytes(14) + b"\x63" + bytes(20)):
        with pytest.raises(ProtocolError):
            decode(KEY, value)


@pytest.mark.parametrize(
    ("epoch", "previous_producer_id", "previous_epoch"), [(3, 7, 2), (1, 7, 0), (0, 6, 32766), (0, -1, -1)]
)
def test_loading_restores_the_epoch_of_a_retried_end_txn(epoch, previous_producer_id, previous_epoch):
    completed = replace(
        OPEN, status=TransactionStatus.COMPLETE_COMMIT, epoch=epoch, previous_producer_id=previous_producer_id
    )
    assert decode(*encode(TransactionRecord("id", completed))).metadata.previous_epoch == previous_epoch
