"""Decides when a producer's batches are forwarded to one source partition, and how to handle each response.

It does no I/O. Many batches are in flight on one connection, so that round-trip time does not limit throughput. These
rules preserve their order:

- Initially, and after any error, only one batch is in flight, so that a broker that is not ready yet cannot accept a
  later batch first.
- An idempotent producer has one batch in flight until the source has acknowledged one. After that, the source's
  sequence number check rejects any batch that follows a rejected one.
- Rejected batches are retried in order, once all in-flight batches have a response.
- If a response is lost, an idempotent batch is retried, and the source deduplicates it. Other producers get a retriable
  error and may write twice, as with any broker.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from itertools import chain, takewhile
from operator import attrgetter
from typing import Final

from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import BatchHeader

WAIT_LIMIT_SECONDS: Final = 5.0
"""Seconds for which batches wait while the source accepts none. After that, their producer must retry them."""
NOT_TAKEN: Final = frozenset(
    {
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
    }
)
"""Errors after which the batch can be sent again, because the source has not appended it."""
_UNCERTAIN: Final = frozenset({ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND})
_MAX_PRODUCERS: Final = 1000
MAX_WAITING_BYTES: Final = 256 * 1024 * 1024
"""Limit for producers with acks=0, which wait for no response. The request memory limit throttles all others."""
_BATCH_OVERHEAD_BYTES: Final = 1000


@dataclass(slots=True, eq=False)
class QueuedBatch:
    header: BatchHeader
    deadline: float
    """Time from which the batch is no longer sent, because its producer has given up."""
    position: int = 0
    """Bytes of all earlier batches of its queue."""
    attempts: int = 0
    may_be_appended: bool = False
    """True if the source may have appended an earlier attempt."""

    @property
    def is_idempotent(self) -> bool:
        return self.header.producer_id >= 0

    @property
    def producer(self) -> tuple[int, int]:
        return self.header.producer_id, self.header.producer_epoch


@dataclass(frozen=True, slots=True)
class BatchRefusal[B: QueuedBatch]:
    batch: B
    code: ErrorCode
    reason: str


class ForwardQueue[B: QueuedBatch]:
    def __init__(self) -> None:
        self.waiting: deque[B] = deque()
        """Batches to send, in their order."""
        self.in_flight: deque[B] = deque()
        self._to_retry: list[B] = []
        """Batches that return to the front of `waiting` once `in_flight` is empty."""
        self._last_succeeded = False
        """True if the latest response was a success."""
        self._confirmed: set[tuple[int, int]] = set()
        """Ids and epochs of producers whose sequence numbers the source checks."""
        self._added_bytes = 0
        self.progress_at = 0.0
        """Time of the latest success, or of the first batch after an idle period."""
        self.problem = ""
        """Reason why the latest attempt failed; empty after a success."""

    @property
    def is_empty(self) -> bool:
        return not self.waiting and not self.in_flight

    @property
    def is_full(self) -> bool:
        return bool(self.waiting) and self._added_bytes - self.waiting[0].position >= MAX_WAITING_BYTES

    @property
    def has_unanswered(self) -> bool:
        """Returns True if the source may have one of the batches."""
        return bool(self.in_flight) or self._must_retry()

    def batches(self) -> list[B]:
        return list(chain(self._to_retry, self.in_flight, self.waiting))

    def knows(self, producer_id: int) -> bool:
        """Returns True if the source has confirmed a batch of the producer, or if one is in flight."""
        return any(known == producer_id for known, _ in self._confirmed) or any(
            batch.header.producer_id == producer_id for batch in self.batches()
        )

    def add(self, batch: B, now: float) -> None:
        if self.is_empty:
            self.progress_at = now
        batch.position = self._added_bytes
        self._added_bytes += batch.header.size + _BATCH_OVERHEAD_BYTES
        self.waiting.append(batch)

    def may_send(self, *, held: bool) -> bool:
        """Returns True if the next batch may be sent.

        `held` means that the partition's home is changing, so only batches that the source may already have are sent.
        """
        if not self.waiting or (held and not self._must_retry()):
            return False
        if not self.in_flight:
            return True
        batch = self.waiting[0]
        return self._last_succeeded and (not batch.is_idempotent or batch.producer in self._confirmed)

    def send(self) -> B:
        batch = self.waiting.popleft()
        batch.attempts += 1
        self.in_flight.append(batch)
        return batch

    def _must_retry(self) -> bool:
        return any(batch.may_be_appended for batch in takewhile(attrgetter("attempts"), self.waiting))

    # -- the end of an attempt --------------------------------------------------------------------------------------

    def confirmed(self, batch: B, now: float) -> None:
        """Handles the source's acknowledgment of a batch."""
        if len(self._confirmed) >= _MAX_PRODUCERS:
            self._confirmed.clear()
        self._confirmed.add(batch.producer)
        self._last_succeeded = not self._to_retry
        self.progress_at = now
        self.problem = ""
        self._end_attempt(batch)

    def refused(self, batch: B, error: ErrorCode, reason: str) -> list[BatchRefusal[B]]:
        """Handles an error response from the source."""
        self._last_succeeded = False
        follows_gap = error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER and any(
            earlier.producer == batch.producer for earlier in self._to_retry
        )
        if follows_gap:
            return self._retry(batch, self.problem)
        if error in NOT_TAKEN:
            return self._retry(batch, reason)
        if error in _UNCERTAIN and batch.is_idempotent:
            batch.may_be_appended = True
            return self._retry(batch, reason)
        self._end_attempt(batch)
        if error in _UNCERTAIN:
            return [_unknown_outcome(batch, reason)]
        refusals = [BatchRefusal(batch, error, reason)]
        if error.retriable and batch.is_idempotent:  # later batches must not overtake the producer's next attempt
            refusals += self.reject_waiting(error, reason, lambda later: later.producer == batch.producer)
        return refusals

    def lost(self, batch: B, reason: str, *, was_sent: bool) -> list[BatchRefusal[B]]:
        """Handles a connection that closed without a response."""
        self._last_succeeded = False
        if batch.is_idempotent or not was_sent:
            batch.may_be_appended |= was_sent
            return self._retry(batch, reason)
        self._end_attempt(batch)
        behind = self.reject_waiting(ErrorCode.LEADER_NOT_AVAILABLE, reason, lambda later: not later.is_idempotent)
        return [_unknown_outcome(batch, reason), *behind]

    def _retry(self, batch: B, reason: str) -> list[BatchRefusal[B]]:
        self.problem = reason
        self._to_retry.append(batch)
        self._end_attempt(batch)
        return []

    def _end_attempt(self, batch: B) -> None:
        self.in_flight.remove(batch)
        if self._to_retry and not self.in_flight:
            self.waiting.extendleft(sorted(self._to_retry, key=attrgetter("position"), reverse=True))
            self._to_retry.clear()

    # -- giving up --------------------------------------------------------------------------------------------------

    def expire(self, now: float) -> list[BatchRefusal[B]]:
        """Rejects all waiting batches if the first one has waited too long, so that its producer retries them all."""
        if not self.waiting:
            return []
        is_stuck = not self.in_flight and now > self.progress_at + WAIT_LIMIT_SECONDS
        if not is_stuck and now <= self.waiting[0].deadline:
            return []
        reason = (
            "the source currently does not accept records: "
            f"{self.problem or 'it is slow, or its leader is not known yet'}"
        )
        return self.reject_waiting(ErrorCode.LEADER_NOT_AVAILABLE, reason)

    def close(self, code: ErrorCode, reason: str) -> list[BatchRefusal[B]]:
        """Rejects all batches. No response may be passed in afterwards."""
        refusals = [BatchRefusal(batch, code, reason) for batch in self._to_retry]
        refusals += [_unknown_outcome(batch, reason) for batch in self.in_flight]
        self._to_retry.clear()
        self.in_flight.clear()
        return refusals + self.reject_waiting(code, reason)

    def reject_waiting(
        self, code: ErrorCode, reason: str, applies: Callable[[B], bool] = lambda _: True
    ) -> list[BatchRefusal[B]]:
        refusals = [BatchRefusal(batch, code, reason) for batch in self.waiting if applies(batch)]
        self.waiting = deque(batch for batch in self.waiting if not applies(batch))
        return refusals


def _unknown_outcome[B: QueuedBatch](batch: B, reason: str) -> BatchRefusal[B]:
    return BatchRefusal(batch, ErrorCode.REQUEST_TIMED_OUT, f"the source may lack the records: {reason}")
