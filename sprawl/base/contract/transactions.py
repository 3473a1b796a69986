"""Transactions, and the producer states of partitions."""

from __future__ import annotations

from typing import Final

from msgspec import UNSET, Struct

from sprawl.base.contract.calls import NodeCall, NoQuery
from sprawl.base.contract.fields import Omittable


class ListedTransaction(Struct):
    id: str
    state: str
    producer: int
    coordinator: int


class PartitionInTransaction(Struct):
    id: str
    topic: str
    partition: int


class TransactionDescription(Struct):
    id: str
    state: str
    coordinator: int
    producer: int
    epoch: int
    timeout_ms: int
    open_for_ms: int | None
    partitions: Omittable[list[PartitionInTransaction]] = UNSET


class ListedProducer(Struct):
    id: int
    epoch: int
    last_sequence: int
    last_timestamp: int
    open_since_offset: int | None
    coordinator_epoch: int


class HangingTransaction(Struct):
    topic: str
    partition: int
    open_since_offset: int
    producer: int
    epoch: int
    idle_ms: int


UNFINISHED_PRODUCERS: Final = NodeCall[NoQuery, dict[int, list[int]]]("unfinished-producers")
"""Ids of the producers with an open or decided transaction, for each loaded partition of `__transaction_state`."""
