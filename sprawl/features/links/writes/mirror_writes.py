"""Tracks produced batches for one mirror partition, from their arrival to their response.

- If a batch is rejected locally, its producer's later batches are rejected too, until it is retried
  (`rejected_batches.py`).
- A producer gets a response only while this broker holds the leader lease, because another leader may have promoted the
  partition without the record.
- While the partition's home is changing, new batches are held. The next local leader epoch releases them, to be
  appended locally or forwarded as before.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from sprawl.base.runtime import Clock
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.waiting import Appended
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.features.links.writes.forward_queue import MAX_WAITING_BYTES, BatchRefusal, ForwardQueue, QueuedBatch
from sprawl_protocol.errors import ApiError, ErrorCode

_APPENDS_PER_YIELD: Final = 64
"""Held batches that are appended in one iteration of the event loop."""


class Sender(NamedTuple):
    """Producers that share a connection to the source."""

    client_id: str
    slot: int


def _pending_response() -> Appended:
    answer = Appended(-1, -1, -1, -1)
    answer.by_replicas = True
    return answer


@dataclass(slots=True, eq=False, kw_only=True)
class ForwardedBatch(QueuedBatch):
    records: memoryview
    append_here: Callable[[], Appended]
    """Appends the batch to the log of this node. Only for the time after a promotion."""
    leader_epoch: int = -1
    """Leader epoch here in which the batch was sent last."""
    answer: Appended = field(default_factory=_pending_response)

    def append(self) -> None:
        """Appends the batch to the local log, after this cluster has become the partition's home."""
        try:
            appended = self.append_here()
        except ApiError as refusal:
            self.answer.settle(refusal)
            return

        def answer() -> None:
            self.answer.base_offset = appended.base_offset
            self.answer.log_append_time_ms = appended.log_append_time_ms
            self.answer.log_start_offset = appended.log_start_offset
            self.answer.settle(appended.error)

        appended.when_settled(answer)


class MirrorWrites:
    def __init__(self, partition: Partition, clock: Clock) -> None:
        self._clock = clock
        self.partition = partition
        self.key: TopicIdPartition = (partition.topic_id, partition.index)
        self.place = partition.topic, partition.index
        self.queues: dict[Sender, ForwardQueue[ForwardedBatch]] = {}
        self.hold_epoch: int | None = None
        """Leader epoch here in which new batches are held; None: they are not held."""
        self.confirmed: deque[ForwardedBatch] = deque()
        """Batches that the source has. They wait here while another node might lead the partition."""

    @property
    def is_idle(self) -> bool:
        return self.hold_epoch is None and not self.queues and not self.confirmed

    @property
    def has_unanswered(self) -> bool:
        """Returns True if the source may have a batch whose producer has no response yet."""
        return bool(self.confirmed) or any(queue.has_unanswered for queue in self.queues.values())

    def add(self, sender: Sender, batch: ForwardedBatch) -> ForwardQueue[ForwardedBatch]:
        """Enqueues a batch, and returns its queue.

        Raises `ApiError` if that is full, or if the batch would overtake another.
        """
        now = self._clock.monotonic()
        queue = self.queues.get(sender)
        if queue is not None and queue.is_full:
            why = (
                f"{self.partition}: {MAX_WAITING_BYTES >> 20} MB from this producer are waiting to be forwarded to "
                "the source: reduce the producer's rate"
            )
            refusal = ApiError(ErrorCode.LEADER_NOT_AVAILABLE, why)
            self.partition.rejected.observe(batch.header, refusal, now)
            raise refusal
        if batch.is_idempotent:
            rejected = self.partition.rejected
            find = (
                rejected.earlier_batch_error
                if self._has_producer(batch.header.producer_id)
                else rejected.error_for_first_batch
            )
            if (reason := find(batch.header, now)) is not None and reason.code.retriable:
                raise ApiError(reason.code, f"an earlier batch of this producer is missing: {reason.message}")
            rejected.forwarded(batch.header)
        if queue is None:
            queue = self.queues[sender] = ForwardQueue()
        queue.add(batch, now)
        return queue

    def _has_producer(self, producer_id: int) -> bool:
        return producer_id in self.partition.log.producers or any(
            queue.knows(producer_id) for queue in self.queues.values()
        )

    def reject(self, refusals: Iterable[BatchRefusal[ForwardedBatch]]) -> None:
        for refusal in refusals:
            header = refusal.batch.header
            error = ApiError(refusal.code, f"{self.partition}: {refusal.reason}")
            if refusal.code is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
                error = self.partition.rejected.error_for_gap(header, self._clock.monotonic()) or error
            elif refusal.code.retriable:
                self.partition.rejected.observe(header, error, self._clock.monotonic())
            refusal.batch.answer.settle(error)

    def answer_confirmed(self) -> None:
        """Responds to producers whose records the source has, unless another node might lead the partition."""
        replica = self.partition.replica
        while self.confirmed:
            if not replica.leads_in(self.confirmed[0].leader_epoch):
                why = "a new leader epoch began before the source had responded: retry"
                self.reject([BatchRefusal(self.confirmed.popleft(), ErrorCode.NOT_LEADER_OR_FOLLOWER, why)])
            elif replica.has_leader_lease:
                self.confirmed.popleft().answer.settle(None)
            else:
                return

    def hold(self) -> None:
        self.hold_epoch = self.partition.leader_epoch
        self.partition.replica.hold_producers(True)

    def end_hold_if_due(self) -> bool:
        """Ends the hold once the leader epoch changes, and appends the held batches if the topic was promoted.

        Returns True if more batches are to be appended.
        """
        partition = self.partition
        if partition.leading and partition.replica.leader_epoch == self.hold_epoch:
            return False
        partition.replica.hold_producers(False)
        if partition.leading and not partition.config.sprawl_link:
            for _ in range(_APPENDS_PER_YIELD):
                queues = [queue for queue in self.queues.values() if queue.waiting]
                if not queues:
                    break
                queues[0].waiting.popleft().append()
            else:
                partition.replica.hold_producers(True)  # new batches must not overtake those that still wait
                return True
        self.hold_epoch = None
        return False

    def reject_all(self, reason: str) -> None:
        while self.confirmed:
            self.reject([BatchRefusal(self.confirmed.popleft(), ErrorCode.REQUEST_TIMED_OUT, reason)])
        for queue in list(self.queues.values()):
            self.reject(queue.close(ErrorCode.NOT_LEADER_OR_FOLLOWER, reason))
