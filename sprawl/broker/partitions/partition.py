"""Serves clients from a partition on this node: append, read, delete. It counts what they do, for metrics.

In: batches that `append.py` has checked, offsets, transaction markers. Out: the offsets of records, and a `Commit` that
is settled once they are as safe as the producer asked for; records, up to where the reader may see. Each batch of an
idempotent producer is appended once, and in its order. The partition's `Replica` knows who leads, and how far the log
is committed.
"""

from __future__ import annotations

from typing import Final, NoReturn

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Clock
from sprawl.broker.partitions.client_tally import PartitionTally
from sprawl.broker.partitions.reader_notes import ReaderNotes
from sprawl.broker.partitions.rejected_batches import RejectedBatches
from sprawl.broker.partitions.replica import Replica
from sprawl.broker.partitions.transaction_verification import Verifications
from sprawl.broker.partitions.unified_log import RemoteLog, UnifiedLog
from sprawl.broker.partitions.waiting import Appended
from sprawl.cluster.metadata.image import PartitionImage
from sprawl.storage.files.producer_state import Batch, Producer
from sprawl.storage.log.reading import LogPart, LogRead
from sprawl_protocol.batches import TRANSACTIONAL
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import BatchHeader, headers, stamp
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker

READ_COMMITTED: Final = 1


class Partition:
    def __init__(self, replica: Replica, clock: Clock, cold: RemoteLog | None = None) -> None:
        """`cold`: the records that only the cloud tier has; None without a tier."""
        log = replica.log
        self.topic = log.topic
        self.topic_id = log.topic_id
        self.index = log.partition
        self.replica = replica
        self.log = log
        """The part of the log that is on this node."""
        self.whole_log = UnifiedLog(log, cold)
        self.waiting = replica.waiting
        """Requests that wait until their records are safe."""
        self.watchers = replica.watchers
        self.verifications = Verifications()
        """Producers that wait for their first transactional append here."""
        self._led_from = 0
        """End offset of the log when this node began to lead in the present epoch."""
        self._inherited: dict[int, Producer] = {}
        """The states at that offset of the producers that have written since."""
        self.appends = self.records_in = self.bytes_in = 0
        """Appends of producers since this object was made."""
        self.reads = self.bytes_out = 0
        """Answers to fetches since then, and their bytes."""
        self.tally: PartitionTally | None = None
        """Set while the clients of a hotspot are sampled."""
        self.latest_producer = 0
        """Id of the connection that the latest request with a single batch came by. 0: none yet."""
        self.trimmed_until = 0
        """The highest offset of a DeleteRecords request to this replica."""
        self._clock = clock
        self.rejected = RejectedBatches()
        self.readers = ReaderNotes(clock.monotonic)

    def __str__(self) -> str:
        return str(self.log)

    @property
    def config(self) -> TopicConfig:
        return self.log.config

    @property
    def leading(self) -> bool:
        return self.replica.insync is not None

    @property
    def leader_epoch(self) -> int:
        return self.replica.leader_epoch

    @property
    def high_watermark(self) -> int:
        return self.replica.high_watermark

    @property
    def last_stable_offset(self) -> int:
        return self.log.last_stable_offset(self.replica.high_watermark)

    def readable_until(self, isolation_level: int) -> int:
        return self.last_stable_offset if isolation_level == READ_COMMITTED else self.replica.high_watermark

    # -- roles ----------------------------------------------------------------------------------------------

    def lead(self, image: PartitionImage) -> None:
        """Leads from now on, or goes on leading, as the metadata image says."""
        if not self.replica.leads_in(image.leader_epoch):
            self.verifications = Verifications()
            self._led_from = self.log.log_end_offset
            self._inherited.clear()
            diskless, others = self.config.diskless_enable, len(image.replicas) > 1
            # The same leader may begin a diskless partition anew, also in its first epoch.
            if (image.leader_epoch and (others or diskless)) or (diskless and self.log.log_end_offset):
                self.rejected.took_over(self._clock.monotonic())
        self.replica.lead(image)

    def follow(self, image: PartitionImage) -> None:
        self._inherited.clear()
        self.replica.follow(image)

    def close(self, reason: ApiError) -> None:
        self.replica.close(reason)

    # -- appending ------------------------------------------------------------------------------------------

    def append(
        self, batch: Buffer, header: BatchHeader, *, all_replicas: bool, heard_ms: int | None = None
    ) -> Appended:
        """Appends a validated batch. `heard_ms`: see `Log.append_batch`.

        Returns at once; the result is settled once the high watermark has passed the last record, or, unless
        `all_replicas`, once it is durable here and this node surely leads. A batch that this producer sent before is
        not appended again: it waits for, and answers with, its first place.
        A batch that opens a transaction must be verified before (`TransactionGuard.admit`). Raises `ApiError` when
        nothing was appended.
        """
        log, replica = self.log, self.replica
        if not replica.takes_records(all_replicas=all_replicas):
            self._refuse(header)
        if header.producer_id >= 0 and (duplicate := self._earlier(header)) is not None:
            return self._repeated(duplicate, all_replicas=all_replicas)
        now_ms = self._clock.agreed_ms() if log.rules.log_append_time else -1
        log.append_batch(batch, header, replica.leader_epoch, now_ms, heard_ms)
        if self.rejected.refused:
            self.rejected.taken(header)
        if header.attributes & TRANSACTIONAL:
            self.verifications.appended(header.producer_id)
        self.appends += 1
        self.records_in += header.last_offset_delta + 1
        self.bytes_in += header.size
        appended = Appended(header.base_offset, log.log_end_offset - 1, now_ms, log.log_start_offset)
        replica.settle_when_safe(appended, all_replicas=all_replicas)
        return appended

    def _repeated(self, duplicate: Batch, *, all_replicas: bool) -> Appended:
        """Returns the first place of a batch that the producer has sent again."""
        time_ms = duplicate.timestamp if self.config.log_append_time else -1
        appended = Appended(duplicate.base_offset, duplicate.last_offset, time_ms, self.log.log_start_offset)
        self.replica.settle_when_safe(appended, all_replicas=all_replicas)
        return appended

    def _refuse(self, header: BatchHeader) -> NoReturn:
        """Raises the `ApiError` for a replica that takes no records now."""
        if self.leading:
            self.replica.refuse_if_mirror()  # other clusters may take what a mirror refuses, so this is not noted
        try:
            self.replica.refuse_unless_leading()
            self.replica.refuse_if_too_few()
        except ApiError as refusal:
            self.rejected.note(header, refusal, self._clock.monotonic())
            raise
        raise AssertionError("the replica takes records")

    def _earlier(self, header: BatchHeader) -> Batch | None:
        """Returns the place of the batch if this producer sent it before. Raises `ApiError`."""
        producers = self.log.producers
        try:
            earlier = producers.check(header)
            if (producer := producers.get(header.producer_id)) is not None:
                self._remember_inherited(header.producer_id, producer)
            elif header.base_sequence or self.rejected.refused:
                self._refuse_unless_first(header)
            if earlier is None and header.attributes & TRANSACTIONAL:
                self._check_verified(header)
            return earlier
        except ApiError as problem:
            # If the broker refused the batch before, the gap is not the producer's (`rejected_batches.py`).
            self.log.refuse_if_unfit()
            is_gap = problem.code is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
            if is_gap and (earlier := self._inherited_batch(header)) is not None:
                return earlier
            if is_gap and (reason := self.rejected.reason_for_gap(header, self._clock.monotonic())) is not None:
                raise ApiError(
                    reason.code, f"an earlier batch of this producer was refused: {reason.message}"
                ) from None
            raise

    def _remember_inherited(self, producer_id: int, producer: Producer) -> None:
        if 0 <= producer.last_offset < self._led_from:
            self._inherited[producer_id] = producer.sealed()

    def _inherited_batch(self, header: BatchHeader) -> Batch | None:
        """Finds a batch among the last five that the former leader stored, also if more have followed here.

        A client whose leader hung repeats such a batch after it has written later ones here. If the batch were out of
        order, the client would raise its epoch, and write the records twice.
        """
        producer = self._inherited.get(header.producer_id)
        if producer is None or producer.epoch != header.producer_epoch or header.attributes & TRANSACTIONAL:
            return None
        return producer.batch_with(header.base_sequence, header.last_offset_delta)

    def _refuse_unless_first(self, header: BatchHeader) -> None:
        """Raises `ApiError` if the first batch of a new producer was refused. The log does not know of the gap."""
        reason = self.rejected.reason_for_first(header, self._clock.monotonic())
        if reason is not None and reason.code.retriable:  # otherwise it does not come again
            raise ApiError(reason.code, f"the first batch of this producer was refused: {reason.message}")

    def _check_verified(self, header: BatchHeader) -> None:
        """Raises `ApiError` if the batch would open a transaction of which the coordinator does not know."""
        producers = self.log.producers
        if self._continues_transaction(header):
            return
        try:
            self.verifications.check(header, known=header.producer_id in producers)
        except ApiError as refusal:
            if refusal.code is not ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
                self.rejected.note(header, refusal, self._clock.monotonic())
            raise

    def must_verify(self, header: BatchHeader) -> bool:
        """Returns whether the transaction coordinator must be asked before a transactional batch is appended.

        It need not be asked about a batch with a stale epoch, which `append` refuses anyway.
        """
        producers, producer_id, epoch = self.log.producers, header.producer_id, header.producer_epoch
        if producer_id in producers and producers[producer_id].epoch > epoch:
            return False
        return not self._continues_transaction(header) and not self.verifications.is_verified(producer_id, epoch)

    def _continues_transaction(self, header: BatchHeader) -> bool:
        """Returns False for the first batch in a leader epoch, because the open transaction may have ended while the
        topic was deleted."""
        if not self.log.producers.in_transaction(header.producer_id, header.producer_epoch):
            return False
        producer = self.log.producers[header.producer_id]
        return not producer.batch_count or producer.last_offset >= self._led_from

    def append_marker(
        self, producer_id: int, producer_epoch: int, coordinator_epoch: int, *, commit: bool, transaction_version: int
    ) -> Appended:
        """End the producer's transaction, as the coordinator asks with WriteTxnMarkers. All replicas are to have it.

        `transaction_version`: 2 if the coordinator raised the epoch for the marker, else 0 or 1 (KIP-1228). Raises
        `ApiError` when nothing was appended: INVALID_PRODUCER_EPOCH, TRANSACTION_COORDINATOR_FENCED, or as `append`.
        """
        self.replica.refuse_unless_leading()
        self.replica.refuse_if_mirror()
        self.replica.refuse_if_too_few()
        self.log.producers.check_marker(producer_id, producer_epoch, coordinator_epoch, transaction_version)
        marker, now_ms = TransactionMarker(commit, coordinator_epoch), self._clock.wall_ms()
        batch = memoryview(build_marker(marker, producer_id, producer_epoch, now_ms))
        info = self.log.append(batch, headers(batch), self.leader_epoch, now_ms)
        self.verifications.ended(producer_id, producer_epoch)
        appended = Appended(info.base_offset, info.last_offset, info.log_append_time_ms, self.log.log_start_offset)
        self.replica.settle_when_safe(appended, all_replicas=True)
        return appended

    def append_imported(self, buffer: memoryview, batches: list[tuple[int, BatchHeader]]) -> Appended:
        """Append batches at the offsets they bear, as `check_import` lets them through; all replicas are to have them.

        Raises as `append`.
        """
        self.replica.refuse_unless_leading()
        self.replica.refuse_if_mirror()
        self.replica.refuse_if_too_few()
        log, first, leader_epoch = self.log, batches[0][1].base_offset, self.replica.leader_epoch
        for position, header in batches:
            stamp(buffer, position, header.base_offset, leader_epoch)
            header.partition_leader_epoch = leader_epoch
        try:
            log.append_replicated(buffer, batches)
        except ValueError as problem:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, str(problem)) from None
        self.appends += 1
        self.records_in += sum(header.record_count for _, header in batches)
        self.bytes_in += len(buffer)
        appended = Appended(first, batches[-1][1].last_offset, -1, log.log_start_offset)
        self.replica.settle_when_safe(appended, all_replicas=True)
        return appended

    # -- reading --------------------------------------------------------------------------------------------

    def check_epoch(self, current_leader_epoch: int) -> None:
        """Raises `ApiError` if a client knows another leader epoch (KIP-320). -1: the client names none."""
        here = self.replica.leader_epoch
        if current_leader_epoch < 0 or current_leader_epoch == here:
            return
        if current_leader_epoch < here:
            raise ApiError(
                ErrorCode.FENCED_LEADER_EPOCH,
                f"{self} has leader epoch {here}, but the request has the older epoch {current_leader_epoch}: "
                "refresh metadata",
            )
        raise ApiError(
            ErrorCode.UNKNOWN_LEADER_EPOCH,
            f"{self} has leader epoch {here} on this node, but the request has the newer epoch "
            f"{current_leader_epoch}: retry",
        )

    def epoch_at(self, offset: int) -> int:
        """Returns the leader epoch that wrote, or will write, the record at `offset`."""
        return self.whole_log.epoch_of(offset) if offset < self.log.log_end_offset else self.replica.leader_epoch

    def read_now(
        self, offset: int, max_bytes: int, until: int, minimum_one: bool, with_aborted: bool = False
    ) -> LogRead | None:
        """Reads as `UnifiedLog.read_now` does, while the partition is kept here."""
        self.replica.refuse_if_closed()
        return self.whole_log.read_now(offset, max_bytes, until, minimum_one, with_aborted)

    def part_now(
        self, offset: int, max_bytes: int, until: int, minimum_one: bool, with_aborted: bool, verify: bool
    ) -> LogPart | LogRead | None:
        """Returns what `UnifiedLog.part_now` does, while the partition is kept here."""
        self.replica.refuse_if_closed()
        now_ms = self._clock.wall_ms()
        return self.whole_log.part_now(offset, max_bytes, until, now_ms, minimum_one, with_aborted, verify)

    async def read(
        self, offset: int, max_bytes: int, until: int, minimum_one: bool, with_aborted: bool = False
    ) -> LogRead:
        self.replica.refuse_if_closed()
        return await self.whole_log.read(offset, max_bytes, until, minimum_one, with_aborted)

    def gave(self, size: int) -> None:
        """Counts a response with `size` bytes from here."""
        self.reads += 1
        self.bytes_out += size

    def delete_records(self, before_offset: int) -> int:
        """Moves the log start offset up; -1 means to the high watermark. Returns the new log start offset."""
        self.replica.refuse_unless_leading()
        high_watermark = self.replica.high_watermark
        target = high_watermark if before_offset == -1 else before_offset
        if not 0 <= target <= high_watermark:
            raise ApiError(
                ErrorCode.OFFSET_OUT_OF_RANGE,
                f"{self}: records can be deleted only up to the high watermark {high_watermark}, not up to {target}",
            )
        self.trimmed_until = max(self.trimmed_until, target)
        if target > self.log.log_start_offset:
            self.log.start.advance(target)
            self.watchers.changed()
        return self.log.log_start_offset

    async def until_deleted(self, before_offset: int) -> None:
        """Waits until every possible next leader has deleted the same records. Raises `ApiError`."""
        self.replica.refuse_unless_leading()
        await self.replica.until_deleted(before_offset)

    async def until_established(self) -> None:
        """Waits until everything that earlier leaders committed can be read here. Raises `ApiError`."""
        self.replica.refuse_if_following()
        if not self.replica.established:
            await self.waiting.until_established()

    def refuse_unless_readable(self) -> None:
        """Raises `ApiError` if consumers may not read from this follower (KIP-392)."""
        self.replica.refuse_if_closed()
        if self.replica.lost or self.log.damaged is not None:
            raise ApiError(
                ErrorCode.NOT_LEADER_OR_FOLLOWER, f"this node does not have all records of {self}: read from the leader"
            )
