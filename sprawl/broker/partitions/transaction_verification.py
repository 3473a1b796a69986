"""Verifies a transaction with its coordinator before the producer's first append to a partition (KIP-890).

Otherwise a late batch could open a hanging transaction, which no marker ends.

    event                                             state of (partition, producer)
    `TransactionGuard.admit` asks the coordinator     pending
    the coordinator has the partition, or adds it     verified: `Partition.append` accepts the batch
    the coordinator rejects it                        rejected: `Partition.append` raises the error
    first batch appended, marker, or new leader       cleared

A response applies only to the `Verification` that was created before the request. A marker discards it, so that a
response from before the marker cannot open a transaction after it. So does a new leader epoch, because another leader
may have ended the transaction. A waiting batch then gets a retriable error, so that only the coordinator fails it.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, Protocol
from uuid import UUID

from sprawl.base.config.transactions import TransactionConfig
from sprawl.base.runtime import Clock
from sprawl.broker.partitions.rejected_batches import earlier, is_later
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import BatchHeader

if TYPE_CHECKING:
    from sprawl.broker.partitions.partition import Partition

TopicPartition = tuple[str, int, UUID]
"""A topic name, a partition index, and the topic ID."""

_MAX_VERIFICATIONS: Final = 10_000
"""Limit on pending verifications per partition."""
_UNAVAILABLE: Final = frozenset(
    {
        ErrorCode.BROKER_NOT_AVAILABLE,
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
    }
)


class TransactionVerifier(Protocol):
    """The coordinator of a transactional ID, on this broker or another."""

    async def verify(
        self,
        transactional_id: str,
        producer_id: int,
        producer_epoch: int,
        partitions: Sequence[TopicPartition],
        *,
        add: bool,
    ) -> Mapping[TopicPartition, ErrorCode]:
        """Returns the partitions that may not be written to, each with its error. With `add`, it adds missing ones.

        It completes within a few seconds, and raises `ApiError` if the coordinator does not respond.
        """


class TransactionSupport(Enum):
    """A client's transaction protocol version, derived from its Produce or TxnOffsetCommit request."""

    VERIFIED = auto()
    """The client adds partitions itself; the broker verifies that."""
    VERIFIED_ABORTABLE = auto()
    """Like `VERIFIED`, but the client also supports TRANSACTION_ABORTABLE."""
    ADDED = auto()
    """The broker adds partitions for the client (transaction version 2)."""

    @classmethod
    def of_request(cls, version: int, *, abortable_since: int, added_since: int) -> TransactionSupport:
        if version >= added_since:
            return cls.ADDED
        return cls.VERIFIED_ABORTABLE if version >= abortable_since else cls.VERIFIED


@dataclass(slots=True)
class Verification:
    """One producer's permission to open a transaction in one partition."""

    producer_epoch: int
    lowest_sequence: int
    """The lowest sequence among the waiting batches, which must be appended first."""
    support: TransactionSupport
    verified: bool = False
    refusal: ApiError | None = None
    """The coordinator's last error, kept until its next response because an earlier batch may not be appended yet."""


class Verifications:
    """The verifications of one partition, while this broker leads it."""

    def __init__(self) -> None:
        self._by_producer: dict[int, Verification] = {}

    def is_verified(self, producer_id: int, epoch: int) -> bool:
        known = self._by_producer.get(producer_id)
        return known is not None and known.verified and known.producer_epoch == epoch

    def begin(self, header: BatchHeader, support: TransactionSupport) -> Verification:
        """Starts a verification. Call it before sending the request to the coordinator."""
        known = self._by_producer.pop(header.producer_id, None)
        if known is None or known.producer_epoch != header.producer_epoch:
            known = Verification(header.producer_epoch, header.base_sequence, support)
        known.lowest_sequence = earlier(known.lowest_sequence, header.base_sequence)
        self._by_producer[header.producer_id] = known
        if len(self._by_producer) > _MAX_VERIFICATIONS:
            del self._by_producer[next(iter(self._by_producer))]
        return known

    def check(self, header: BatchHeader, *, known: bool) -> None:
        """Raises `ApiError` if the batch may not open a transaction. `known` is True if the log has this producer."""
        found = self._by_producer.get(header.producer_id)
        if found is not None and found.refusal is not None:
            raise ApiError(found.refusal.code, found.refusal.message)
        if found is None or not found.verified or found.producer_epoch != header.producer_epoch:
            raise ApiError(
                ErrorCode.NOT_LEADER_OR_FOLLOWER,
                f"the coordinator has not confirmed a transaction of producer {header.producer_id} since the "
                "partition's last marker or leader epoch: retry",
            )

        if known:
            return  # the log has checked the sequence, and the lowest one here may be that of a repeated batch
        first = found.lowest_sequence
        overtakes = is_later(header.base_sequence, first)
        if found.support is TransactionSupport.ADDED:
            first = 0
            overtakes = header.base_sequence > 0
        if overtakes:
            raise ApiError(
                ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
                f"producer {header.producer_id} sent sequence {header.base_sequence}, but sequence {first} must "
                "come first",
            )

    def appended(self, producer_id: int) -> None:
        """Clears the verification, because the log now tracks the open transaction."""
        self._by_producer.pop(producer_id, None)

    def ended(self, producer_id: int, marker_epoch: int) -> None:
        """Clears the verification after a marker.

        In transaction version 2, the marker has the next transaction's epoch, whose verification is kept.
        """
        known = self._by_producer.get(producer_id)
        if known is None or (known.support is TransactionSupport.ADDED and known.producer_epoch == marker_epoch):
            return
        del self._by_producer[producer_id]


class TransactionGuard:
    """Verifies with the coordinator the batches that would open a transaction."""

    def __init__(self, verifier: TransactionVerifier, settings: Callable[[], TransactionConfig], clock: Clock) -> None:
        self._verifier = verifier
        self._settings = settings
        self._clock = clock

    async def admit(
        self, transactional_id: str, batches: Iterable[tuple[Partition, BatchHeader]], support: TransactionSupport
    ) -> None:
        """Returns once the coordinator has responded for all batches, which share one producer and epoch.

        `Partition.append` then accepts each of them, or rejects it with the coordinator's error.
        """
        pending = [
            (partition, partition.verifications.begin(header, support), header)
            for partition, header in batches
            if partition.must_verify(header)
        ]
        if not pending:
            return

        header = pending[0][2]
        errors: Mapping[TopicPartition, ErrorCode] = {}
        if support is TransactionSupport.ADDED or self._settings().transaction_partition_verification_enable:
            partitions = [(partition.topic, partition.index, partition.topic_id) for partition, *_ in pending]
            errors = await self._verify_with_retries(
                transactional_id, header, partitions, add=support is TransactionSupport.ADDED
            )

        for partition, verification, _ in pending:
            code = errors.get((partition.topic, partition.index, partition.topic_id), ErrorCode.NONE)
            verification.verified = code is ErrorCode.NONE
            verification.refusal = None if verification.verified else _client_error(code, support, partition)

    async def _verify_with_retries(
        self, transactional_id: str, header: BatchHeader, partitions: Sequence[TopicPartition], *, add: bool
    ) -> Mapping[TopicPartition, ErrorCode]:
        """Retries adding partitions while the coordinator is completing the previous transaction, which is quick."""
        settings = self._settings()
        deadline = self._clock.monotonic() + settings.add_partitions_to_txn_retry_backoff_max_ms / 1000
        while True:
            try:
                errors = await self._verifier.verify(
                    transactional_id, header.producer_id, header.producer_epoch, partitions, add=add
                )
            except ApiError as error:
                errors = dict.fromkeys(partitions, error.code)

            busy = add and ErrorCode.CONCURRENT_TRANSACTIONS in errors.values()
            if not busy or self._clock.monotonic() >= deadline:
                return errors
            await sleep(settings.add_partitions_to_txn_retry_backoff_ms / 1000)


def _client_error(code: ErrorCode, support: TransactionSupport, partition: Partition) -> ApiError:
    """Returns an error that the client handles correctly. Old ones retry NOT_ENOUGH_REPLICAS without new metadata."""
    client_code = code
    if code in _UNAVAILABLE or (code is ErrorCode.CONCURRENT_TRANSACTIONS and support is not TransactionSupport.ADDED):
        client_code = ErrorCode.NOT_ENOUGH_REPLICAS
    elif code is ErrorCode.PRODUCER_FENCED:
        client_code = ErrorCode.INVALID_PRODUCER_EPOCH
    elif code is ErrorCode.CLUSTER_AUTHORIZATION_FAILED or (
        code is ErrorCode.TRANSACTION_ABORTABLE and support is TransactionSupport.VERIFIED
    ):
        client_code = ErrorCode.INVALID_TXN_STATE
    return ApiError(client_code, f"{partition}: the transaction coordinator rejects this partition: {code.name}")
