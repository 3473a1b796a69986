"""Remembers batches of idempotent producers that were rejected through no fault of the producer.

A producer has several batches in flight. The first may be rejected because too few replicas are in sync, and the next
may arrive once there are enough, which leaves a sequence gap that the producer did not cause. After
OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka bumps its epoch and resends all unacknowledged batches of all partitions, which
duplicates records. After the original error, every client retries both batches in order.

A new leader has no record of the batches that its predecessor rejected, and forwarded batches may arrive out of order.
For a while, it therefore returns a retriable error instead of reporting a gap.

The class has no I/O or clock; it takes headers and `now` in seconds.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from math import inf
from typing import Final

from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import BatchHeader

WAIT_LIMIT_SECONDS: Final = 10.0
"""Time in which a client is expected to retry rejected batches. Afterwards, a sequence gap is reported as such."""
TAKEOVER_GRACE_SECONDS: Final = 30.0
"""Seconds for which a new leader expects such retries, which is the clients' timeout for its predecessor."""
_MAX_PRODUCERS: Final = 1000
_NEW_LEADER_ERROR: Final = ApiError(
    ErrorCode.NOT_ENOUGH_REPLICAS,
    "the partition has a new leader, and an earlier batch from this producer may still be in flight",
)


@dataclass(frozen=True, slots=True)
class _Rejection:
    epoch: int
    first: int
    last: int
    """Base sequences of the first and the last rejected batch."""
    reason: ApiError
    at: float


class RejectedBatches:
    def __init__(self) -> None:
        self.refused: dict[int, _Rejection] = {}
        """Rejected batches by producer ID, oldest first."""
        self._took_over_at = -inf

    def took_over(self, now: float) -> None:
        """Records that this broker has taken over from another leader."""
        self._took_over_at = now

    def observe(self, header: BatchHeader, reason: ApiError, now: float) -> None:
        if header.producer_id < 0:
            return
        first = last = header.base_sequence
        before = self._recent_rejection(header, now)
        if before is not None:
            first = earlier(before.first, first)
            last = later(before.last, last)

        self.refused.pop(header.producer_id, None)
        self.refused[header.producer_id] = _Rejection(header.producer_epoch, first, last, reason, now)
        if len(self.refused) > _MAX_PRODUCERS:
            del self.refused[next(iter(self.refused))]

    def taken(self, header: BatchHeader) -> None:
        refused = self.refused.get(header.producer_id) if self.refused else None
        if refused is not None and (
            refused.epoch != header.producer_epoch or not is_later(refused.last, header.base_sequence)
        ):
            del self.refused[header.producer_id]

    def forwarded(self, header: BatchHeader) -> None:
        """Records that a batch was forwarded to another cluster, so that the next one may follow."""
        self.taken(header)
        if (refused := self.refused.get(header.producer_id)) is not None:
            first = later(refused.first, (header.last_sequence + 1) & _MAX_SEQUENCE)
            self.refused[header.producer_id] = replace(refused, first=first)

    def error_for_gap(self, header: BatchHeader, now: float) -> ApiError | None:
        """Returns the error of the missing batch before this one, if it was rejected here.

        This batch is then rejected with the same error.
        """
        reason = self.earlier_batch_error(header, now)
        if reason is None and now - self._took_over_at < TAKEOVER_GRACE_SECONDS:
            return _NEW_LEADER_ERROR
        return reason

    def error_for_first_batch(self, header: BatchHeader, now: float) -> ApiError | None:
        """Like `error_for_gap`, for the first batch of a producer that is unknown to this log.

        Its earlier batches may have arrived before this broker was ready to lead, and their absence leaves no gap in
        the log.
        """
        if header.base_sequence < 0:
            return None  # a coordinator's batches have no sequence, and so no gaps
        return self.error_for_gap(header, now) if header.base_sequence else self.earlier_batch_error(header, now)

    def earlier_batch_error(self, header: BatchHeader, now: float) -> ApiError | None:
        """Returns the error of an earlier batch that was rejected here and has not been retried yet."""
        refused = self._recent_rejection(header, now)
        if refused is None or not is_later(header.base_sequence, refused.first):
            return None
        self.refused[header.producer_id] = replace(refused, last=later(refused.last, header.base_sequence))
        return refused.reason

    def _recent_rejection(self, header: BatchHeader, now: float) -> _Rejection | None:
        refused = self.refused.get(header.producer_id)
        if refused is None or refused.epoch != header.producer_epoch or now - refused.at > WAIT_LIMIT_SECONDS:
            return None
        return refused


_MAX_SEQUENCE: Final = 2**31 - 1


def is_later(sequence: int, other: int) -> bool:
    """Returns whether the producer sent `sequence` after `other`, given that both batches are in flight."""
    return 0 < (sequence - other) & _MAX_SEQUENCE <= _MAX_SEQUENCE // 2


def earlier(sequence: int, other: int) -> int:
    return other if is_later(sequence, other) else sequence


def later(sequence: int, other: int) -> int:
    return sequence if is_later(sequence, other) else other
