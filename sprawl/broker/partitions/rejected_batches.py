"""Remembers batches of idempotent producers that were refused for a reason that is not the producer's.

A producer has several batches under way. The first may be refused because too few replicas are in sync, and the next
may arrive when there are enough. Its sequence then has a gap that the producer did not make. After
OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka raises its epoch and repeats all unanswered batches on all partitions, so
that records are stored twice. After the original error, any client sends both batches again, in order.

A new leader does not know the batches that its predecessor refused, and forwarded batches may arrive out of order.
So for a while it reports no gaps, and has producers retry.

A plain class: headers and `now` in seconds go in.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from math import inf
from typing import Final

from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import BatchHeader

PATIENCE: Final = 10.0
"""Seconds in which a client repeats refused batches. After that it is told of the gap."""
LATECOMERS: Final = 30.0
"""Seconds for which a new leader expects them: as long as clients wait for an answer from its predecessor."""
_MOST: Final = 1000
_NEW_LEADER: Final = ApiError(
    ErrorCode.NOT_ENOUGH_REPLICAS, "the partition has a new leader, and an earlier batch may still be on its way to it"
)


@dataclass(frozen=True, slots=True)
class _Refused:
    epoch: int
    first: int
    last: int
    """Base sequences of the first batch that was refused, and of the last."""
    reason: ApiError
    at: float


class RejectedBatches:
    def __init__(self) -> None:
        self.refused: dict[int, _Refused] = {}
        """Refused batches by producer id, the latest last. Empty if there are none."""
        self._took_over = -inf

    def took_over(self, now: float) -> None:
        """This node leads from now on, after another."""
        self._took_over = now

    def note(self, header: BatchHeader, reason: ApiError, now: float) -> None:
        if header.producer_id < 0:
            return
        first = last = header.base_sequence
        before = self._known(header, now)
        if before is not None:
            first, last = earlier(before.first, first), later(before.last, last)
        self.refused.pop(header.producer_id, None)
        self.refused[header.producer_id] = _Refused(header.producer_epoch, first, last, reason, now)
        if len(self.refused) > _MOST:
            del self.refused[next(iter(self.refused))]

    def taken(self, header: BatchHeader) -> None:
        refused = self.refused.get(header.producer_id) if self.refused else None
        if refused is not None and (
            refused.epoch != header.producer_epoch or not is_later(refused.last, header.base_sequence)
        ):
            del self.refused[header.producer_id]

    def passed_on(self, header: BatchHeader) -> None:
        """A batch is on its way to another cluster, so the one behind it may follow."""
        self.taken(header)
        if (refused := self.refused.get(header.producer_id)) is not None:
            first = later(refused.first, (header.last_sequence + 1) & _LAST)
            self.refused[header.producer_id] = replace(refused, first=first)

    def reason_for_gap(self, header: BatchHeader, now: float) -> ApiError | None:
        """Returns the error of the batch that is missing before this one, if it was rejected here.

        This batch is then refused with the same error.
        """
        reason = self.reason_before(header, now)
        if reason is None and now - self._took_over < LATECOMERS:
            return _NEW_LEADER
        return reason

    def reason_for_first(self, header: BatchHeader, now: float) -> ApiError | None:
        """Returns as `reason_for_gap`, for the first batch of a producer that this log does not know.

        Its first batches may have come before this node was ready to lead. A log without them has no gap."""
        if header.base_sequence < 0:
            return None  # a coordinator's batches have no sequence, and so no gaps
        return self.reason_for_gap(header, now) if header.base_sequence else self.reason_before(header, now)

    def reason_before(self, header: BatchHeader, now: float) -> ApiError | None:
        """Returns the error of an earlier batch that was rejected here, and has not come again yet."""
        refused = self._known(header, now)
        if refused is None or not is_later(header.base_sequence, refused.first):
            return None
        self.refused[header.producer_id] = replace(refused, last=later(refused.last, header.base_sequence))
        return refused.reason

    def _known(self, header: BatchHeader, now: float) -> _Refused | None:
        refused = self.refused.get(header.producer_id)
        if refused is None or refused.epoch != header.producer_epoch or now - refused.at > PATIENCE:
            return None
        return refused


_LAST: Final = 2**31 - 1


def is_later(sequence: int, other: int) -> bool:
    """Returns whether the producer sent `sequence` after `other`. Both batches are under way together."""
    return 0 < (sequence - other) & _LAST <= _LAST // 2


def earlier(sequence: int, other: int) -> int:
    return other if is_later(sequence, other) else sequence


def later(sequence: int, other: int) -> int:
    return sequence if is_later(sequence, other) else other
