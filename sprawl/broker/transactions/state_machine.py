"""Decides on the requests of one transactional ID (KIP-98, KIP-360, KIP-890), without I/O or a clock.

Each method raises `ApiError`, or returns the metadata that the log must hold before the response is sent. None means
that the log already holds it. The caller reports the result of each write with `written` or `not_written`, and until
then only more partitions can be added.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from dataclasses import replace
from typing import Final

from sprawl.broker.transactions.metadata import (
    LAST_EPOCH,
    NO_EPOCH,
    NO_PRODUCER_ID,
    TRANSITIONS,
    ProducerIdentity,
    TransactionMetadata,
    TransactionPartition,
    TransactionProtocol,
    TransactionStatus,
)
from sprawl_protocol.errors import ApiError, ErrorCode

_PREPARED: Final = {True: TransactionStatus.PREPARE_COMMIT, False: TransactionStatus.PREPARE_ABORT}
_COMPLETED: Final = {True: TransactionStatus.COMPLETE_COMMIT, False: TransactionStatus.COMPLETE_ABORT}
_VERB: Final = {True: "committed", False: "aborted"}


class TransactionStateMachine:
    def __init__(self, metadata: TransactionMetadata | None = None, first_valid_id: int = 0) -> None:
        """Starts from `metadata`, the latest state in the log, which is None for a new transactional ID."""
        self._first_valid_id = first_valid_id
        self._written = metadata
        self._proposed = metadata
        """The latest state that the log holds, or will hold if no write fails."""
        self._pending_writes = 0
        """Number of writes in progress."""

    @property
    def metadata(self) -> TransactionMetadata | None:
        """The latest state in the log; None if the log has none."""
        return self._written

    @property
    def is_blank(self) -> bool:
        """True if the transactional ID has no stored state and no pending write."""
        return self._written is None and not self._pending_writes

    @property
    def predates_recovery(self) -> bool:
        """True if the producer ID predates a quorum recovery, so that its latest epoch is unknown."""
        return self._written is not None and self._written.producer_id < self._first_valid_id

    @property
    def needs_producer_id(self) -> bool:
        """True if the next request may use up the epochs of the producer ID, so that it needs a fresh ID."""
        return self._written is None or self._written.epoch >= LAST_EPOCH or self.predates_recovery

    # Writes

    def written(self, metadata: TransactionMetadata | None) -> None:
        """Records that `metadata` was written to the log. None is a tombstone."""
        self._written = metadata
        self._pending_writes -= 1

    def not_written(self) -> None:
        self._pending_writes -= 1
        if not self._pending_writes:
            self._proposed = self._written

    def _propose(self, metadata: TransactionMetadata) -> TransactionMetadata:
        before = self._proposed
        if before is not None:
            assert metadata.status in TRANSITIONS[before.status], f"no transition: {before} to {metadata}"
        self._proposed = metadata
        self._pending_writes += 1
        return metadata

    # InitProducerId

    def init_producer_id(
        self, timeout_ms: int, claimed: ProducerIdentity | None, fresh_id: int | None, now_ms: int
    ) -> TransactionMetadata:
        """Proposes the state after InitProducerId.

        `claimed` is the producer's previous ID and epoch, if it sent them. If a transaction is open, the result has the
        state PrepareAbort, and the producer must retry.
        """
        current = self._written
        if self._pending_writes:
            raise _concurrent_error("another request for this transactional ID is in progress")
        if current is None or (self.predates_recovery and current.is_finished):
            assert fresh_id is not None, "a new transactional id needs a producer id"
            new = TransactionMetadata(fresh_id, 0, timeout_ms, TransactionStatus.EMPTY, now_ms)
            return self._propose(new)
        if current.is_decided:
            raise _concurrent_error("the markers of the previous transaction are still being written")
        if self.predates_recovery:
            return self._propose(self._aborted(current, NO_EPOCH, fresh_id, now_ms, is_fence=True))
        is_retry = claimed is not None and _is_previous_identity(current, claimed)
        if claimed is not None and claimed != current.identity and not is_retry:
            raise _fenced_error(claimed, current)
        previous = NO_EPOCH if claimed is None else claimed.epoch
        if current.status is TransactionStatus.ONGOING:
            if is_retry:
                raise _fenced_error(claimed or current.identity, current)
            return self._propose(self._aborted(current, previous, fresh_id, now_ms, is_fence=True))
        ready = replace(
            current,
            status=TransactionStatus.EMPTY,
            timeout_ms=timeout_ms,
            started_ms=-1,
            updated_ms=now_ms,
            previous_producer_id=current.producer_id,
            previous_epoch=previous,
            is_fence=False,
        )
        if is_retry and not current.is_fence:
            return self._propose(replace(ready, previous_producer_id=current.previous_producer_id))
        if current.epoch < LAST_EPOCH:
            return self._propose(replace(ready, epoch=current.epoch + 1))
        assert fresh_id is not None, "the epochs are used up, so the producer needs a new id"
        return self._propose(replace(ready, producer_id=fresh_id, epoch=0))

    # AddPartitionsToTxn, AddOffsetsToTxn

    def add_partitions(
        self,
        identity: ProducerIdentity,
        partitions: AbstractSet[TransactionPartition],
        protocol: TransactionProtocol,
        now_ms: int,
    ) -> TransactionMetadata | None:
        """Adds partitions. Several additions may be in flight, because partition leaders send them concurrently."""
        latest = self._proposed
        if self._pending_writes and (latest is None or latest.status is not TransactionStatus.ONGOING):
            raise _concurrent_error("another request for this transactional ID is in progress")
        if latest is None:
            raise _unknown_id_error(identity)
        if latest.is_decided:  # checked before the identity, because the producer may already have the next one
            raise _concurrent_error("the markers of the previous transaction are still being written")
        _check_identity(identity, latest)
        written = self._written
        if written is not None and written.status is TransactionStatus.ONGOING and partitions <= written.partitions:
            return None
        is_open = latest.status is TransactionStatus.ONGOING
        return self._propose(
            replace(
                latest,
                status=TransactionStatus.ONGOING,
                partitions=latest.partitions | partitions,
                protocol=protocol,
                started_ms=latest.started_ms if is_open else now_ms,
                updated_ms=now_ms,
                previous_producer_id=latest.producer_id,
            )
        )

    def missing(
        self, identity: ProducerIdentity, partitions: AbstractSet[TransactionPartition]
    ) -> AbstractSet[TransactionPartition]:
        """Returns the partitions that do not take part in the open transaction. Raises `ApiError`."""
        current = self._written
        if current is None:
            raise _unknown_id_error(identity)
        _check_identity(identity, current)
        if current.is_decided:
            raise _concurrent_error("the markers of the previous transaction are still being written")
        return partitions - current.partitions

    # EndTxn

    def end(
        self,
        identity: ProducerIdentity,
        *,
        commit: bool,
        protocol: TransactionProtocol,
        fresh_id: int | None,
        now_ms: int,
    ) -> TransactionMetadata | None:
        """Commits or aborts the transaction. Returns None for a retry, if that is already done."""
        current = self._written
        if current is None:
            raise _unknown_id_error(identity)
        if protocol is TransactionProtocol.V2:
            return self._end_with_epoch_bump(current, identity, fresh_id, now_ms, commit=commit)
        _check_identity(identity, current)
        self._check_idle(current)
        if current.status is TransactionStatus.ONGOING:
            return self._propose(replace(current, status=_PREPARED[commit], protocol=protocol, updated_ms=now_ms))
        if current.status is _COMPLETED[commit]:
            return None
        raise _invalid_state_error(current, commit=commit)

    def _end_with_epoch_bump(
        self,
        current: TransactionMetadata,
        identity: ProducerIdentity,
        fresh_id: int | None,
        now_ms: int,
        *,
        commit: bool,
    ) -> TransactionMetadata | None:
        self._check_idle(current)  # checked before the identity, because the producer may already have the next one
        if (
            current.status in _COMPLETED.values()
            and current.protocol is TransactionProtocol.V2
            and not current.is_fence
            and _is_previous_identity(current, identity)
        ):
            _check_repeated(current, identity, commit=commit)
            return None
        _check_identity(identity, current)
        if current.status is TransactionStatus.ONGOING:
            return self._propose(_prepare_with_epoch_bump(current, commit=commit, fresh_id=fresh_id, now_ms=now_ms))
        if commit:
            raise _invalid_state_error(current, commit=commit)
        # The client may not know that the transaction has no partitions yet.
        begun = replace(current, started_ms=now_ms, partitions=frozenset())
        return self._propose(_prepare_with_epoch_bump(begun, commit=False, fresh_id=fresh_id, now_ms=now_ms))

    def complete(self, now_ms: int) -> TransactionMetadata:
        """Completes the transaction once all partitions have their markers."""
        current = self._written
        assert current is not None and current.is_decided, f"no decided transaction: {current}"
        next_identity = current.next_identity
        return self._propose(
            replace(
                current,
                status=_COMPLETED[current.status is TransactionStatus.PREPARE_COMMIT],
                producer_id=next_identity.producer_id,
                epoch=next_identity.epoch,
                previous_producer_id=current.producer_id,
                next_producer_id=NO_PRODUCER_ID,
                partitions=frozenset(),
                updated_ms=now_ms,
            )
        )

    # Timeouts

    def is_overdue(self, now_ms: int) -> bool:
        """True if the open transaction has timed out, or predates a quorum recovery."""
        current = self._written
        return (
            current is not None
            and current.status is TransactionStatus.ONGOING
            and not self._pending_writes
            and (current.started_ms + current.timeout_ms < now_ms or self.predates_recovery)
        )

    def abort_overdue(self, fresh_id: int | None, now_ms: int) -> TransactionMetadata | None:
        """Aborts a timed-out transaction, and bumps the epoch so that the producer cannot continue to write.

        Returns None if the transaction has ended meanwhile. The producer receives the new epoch when it recovers,
        through InitProducerId or, with transactions V2, through its abort.
        """
        current = self._written
        if current is None or not self.is_overdue(now_ms):
            return None
        return self._propose(self._aborted(current, current.epoch, fresh_id, now_ms, is_fence=False))

    def expire(self, unused_since_ms: int) -> bool:
        """Expires the ID if it was unused since the given time. Returns True if the caller must write a tombstone."""
        current = self._written
        if current is None or self._pending_writes or not current.is_finished or current.updated_ms > unused_since_ms:
            return False
        self._proposed = None
        self._pending_writes += 1
        return True

    def _aborted(
        self, current: TransactionMetadata, previous_epoch: int, fresh_id: int | None, now_ms: int, *, is_fence: bool
    ) -> TransactionMetadata:
        prepared = _prepare_with_epoch_bump(current, commit=False, fresh_id=fresh_id, now_ms=now_ms)
        return replace(prepared, protocol=current.protocol, previous_epoch=previous_epoch, is_fence=is_fence)

    def _check_idle(self, current: TransactionMetadata) -> None:
        if self._pending_writes or current.is_decided:
            raise _concurrent_error("the previous request or transaction is still in progress")


def _prepare_with_epoch_bump(
    current: TransactionMetadata, *, commit: bool, fresh_id: int | None, now_ms: int
) -> TransactionMetadata:
    """Decides a transaction with the next epoch. Its markers then fence all records that come late."""
    if current.epoch >= LAST_EPOCH:
        assert fresh_id is not None, "the epochs are used up, so the producer needs a new id"
    return replace(
        current,
        status=_PREPARED[commit],
        protocol=TransactionProtocol.V2,
        epoch=current.epoch + 1,
        next_producer_id=NO_PRODUCER_ID if current.epoch < LAST_EPOCH or fresh_id is None else fresh_id,
        previous_producer_id=current.producer_id,
        previous_epoch=current.epoch,
        updated_ms=now_ms,
        is_fence=False,
    )


def _is_previous_identity(current: TransactionMetadata, identity: ProducerIdentity) -> bool:
    """True if the producer had this identity until its last request, whose response may be lost."""
    if identity.epoch == NO_EPOCH or identity.epoch != current.previous_epoch:
        return False
    if current.epoch == 0 and identity.epoch == LAST_EPOCH:
        return identity.producer_id == current.previous_producer_id
    return identity.producer_id == current.producer_id


def _check_repeated(current: TransactionMetadata, identity: ProducerIdentity, *, commit: bool) -> None:
    if current.status is _COMPLETED[commit]:
        return
    if commit:
        # The transaction was aborted because of its timeout, while the commit was on its way. INVALID_TXN_STATE would
        # end a Kafka Streams thread for good (KAFKA-20785).
        raise _fenced_error(identity, current)
    raise _invalid_state_error(current, commit=commit)


def _check_identity(identity: ProducerIdentity, current: TransactionMetadata) -> None:
    if identity.producer_id != current.producer_id:
        raise ApiError(
            ErrorCode.INVALID_PRODUCER_ID_MAPPING,
            f"the transactional ID belongs to producer {current.producer_id}, not {identity.producer_id}",
        )
    if identity.epoch != current.epoch or current.is_fence or identity.epoch > LAST_EPOCH:
        raise _fenced_error(identity, current)


def _fenced_error(identity: ProducerIdentity, current: TransactionMetadata) -> ApiError:
    return ApiError(
        ErrorCode.PRODUCER_FENCED,
        f"{identity} is fenced: its transaction has timed out, or a newer producer uses the transactional ID (the "
        f"current epoch is {current.epoch})",
    )


def _unknown_id_error(identity: ProducerIdentity) -> ApiError:
    return ApiError(
        ErrorCode.INVALID_PRODUCER_ID_MAPPING,
        f"the transactional ID of producer {identity.producer_id} is unknown or has expired: initialize the producer",
    )


def _concurrent_error(reason: str) -> ApiError:
    return ApiError(ErrorCode.CONCURRENT_TRANSACTIONS, f"{reason}: try again")


def _invalid_state_error(current: TransactionMetadata, *, commit: bool) -> ApiError:
    return ApiError(
        ErrorCode.INVALID_TXN_STATE,
        f"no transaction can be {_VERB[commit]}: the state of the transactional ID is {current.status.label}",
    )
