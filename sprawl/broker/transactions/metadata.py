"""The state of a transactional ID, as the log of `__transaction_state` keeps it, and the table of allowed transitions.

    Empty           the producer has its ID and epoch; no transaction has begun
    Ongoing         partitions take part in an open transaction
    PrepareCommit   decided; the partitions get their commit markers
    PrepareAbort    decided; the partitions get their abort markers
    CompleteCommit  every partition has its commit marker
    CompleteAbort   every partition has its abort marker

KIP-98 defines the states. KIP-890 adds the transitions to PrepareAbort without an open transaction.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NamedTuple
from uuid import UUID

from sprawl_protocol.primitives import NO_ID

NO_PRODUCER_ID: Final = -1
NO_EPOCH: Final = -1
LAST_EPOCH: Final = 2**15 - 2
"""The last epoch that a producer gets. The one above it is kept for fencing that producer."""


class TransactionStatus(IntEnum):
    """The state of a transactional ID, with the numeric values of Kafka's TransactionLogValue."""

    EMPTY = 0
    ONGOING = 1
    PREPARE_COMMIT = 2
    PREPARE_ABORT = 3
    COMPLETE_COMMIT = 4
    COMPLETE_ABORT = 5
    DEAD = 6
    """Kafka's name for an expired transactional ID. Sprawl writes a tombstone instead."""
    PREPARE_EPOCH_FENCE = 7
    """A transient state in Kafka, which is never written to the log."""

    @property
    def label(self) -> str:
        """The name in Kafka's DescribeTransactions and ListTransactions responses."""
        return self.name.title().replace("_", "")


_FINISHED: Final = frozenset(
    {TransactionStatus.EMPTY, TransactionStatus.COMPLETE_COMMIT, TransactionStatus.COMPLETE_ABORT}
)
_AFTER_FINISHED: Final = frozenset(
    {TransactionStatus.EMPTY, TransactionStatus.ONGOING, TransactionStatus.PREPARE_ABORT}
)
TRANSITIONS: Final[Mapping[TransactionStatus, frozenset[TransactionStatus]]] = {
    TransactionStatus.EMPTY: _AFTER_FINISHED,
    TransactionStatus.ONGOING: frozenset(
        {TransactionStatus.ONGOING, TransactionStatus.PREPARE_COMMIT, TransactionStatus.PREPARE_ABORT}
    ),
    TransactionStatus.PREPARE_COMMIT: frozenset({TransactionStatus.COMPLETE_COMMIT}),
    TransactionStatus.PREPARE_ABORT: frozenset({TransactionStatus.COMPLETE_ABORT}),
    TransactionStatus.COMPLETE_COMMIT: _AFTER_FINISHED,
    TransactionStatus.COMPLETE_ABORT: _AFTER_FINISHED,
}
"""Maps each state to the states that may directly follow it."""


class TransactionProtocol(IntEnum):
    """The two protocols of transactional clients. The numbers are levels of the feature `transaction.version`."""

    V1 = 0
    """The epoch stays the same from one transaction to the next (KIP-98)."""
    V2 = 2
    """Every end of a transaction bumps the epoch (KIP-890)."""


class TransactionPartition(NamedTuple):
    topic: str
    """The name that the topic had when the partition was added."""
    partition: int
    topic_id: UUID = NO_ID
    """Missing in records of Kafka and of versions before 0.2.0."""

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


def indexes_by_topic(partitions: Iterable[tuple[str, int]]) -> dict[str, list[int]]:
    """Returns the partition numbers of each topic, in the order given, as Kafka's messages list them."""
    topics: dict[str, list[int]] = {}
    for topic, index in partitions:
        topics.setdefault(topic, []).append(index)
    return topics


class ProducerIdentity(NamedTuple):
    producer_id: int
    epoch: int

    def __str__(self) -> str:
        return f"producer {self.producer_id} with epoch {self.epoch}"


@dataclass(frozen=True, slots=True)
class TransactionMetadata:
    producer_id: int
    epoch: int
    timeout_ms: int
    status: TransactionStatus
    updated_ms: int
    started_ms: int = -1
    partitions: frozenset[TransactionPartition] = frozenset()
    protocol: TransactionProtocol = TransactionProtocol.V1
    """The protocol of the client that began or ended the latest transaction."""
    previous_producer_id: int = NO_PRODUCER_ID
    next_producer_id: int = NO_PRODUCER_ID
    """Replaces `producer_id` when the markers are written, because the epochs of that ID are used up."""
    previous_epoch: int = NO_EPOCH
    """The epoch before the last bump, which identifies a retry after a lost response. Not stored in the log."""
    is_fence: bool = False
    """True if `epoch` only fences a producer, so that no producer may get it. Not in the log."""

    @property
    def identity(self) -> ProducerIdentity:
        return ProducerIdentity(self.producer_id, self.epoch)

    @property
    def next_identity(self) -> ProducerIdentity:
        """The producer ID and epoch of the next transaction."""
        if self.next_producer_id == NO_PRODUCER_ID:
            return self.identity
        return ProducerIdentity(self.next_producer_id, 0)

    @property
    def is_finished(self) -> bool:
        """True if no transaction is open or waiting for its markers."""
        return self.status in _FINISHED

    @property
    def is_decided(self) -> bool:
        """True in PrepareCommit and PrepareAbort, while the markers are being written."""
        return self.status in (TransactionStatus.PREPARE_COMMIT, TransactionStatus.PREPARE_ABORT)
