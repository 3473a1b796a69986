"""A partition as clients use it: append, read and delete, with traffic counters for metrics.

An append takes batches that `append.py` has validated, and returns their offsets and a `Commit` that completes once
they are as durable as `acks` requires. Each batch of an idempotent producer is appended once and in order. Reads are
limited to the offset that the reader may see. The partition's `Replica` tracks the leader and the high watermark.
"""

from __future__ import annotations

from typing import Final, NoReturn

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Clock
from sprawl.broker.partitions.client_tally import PartitionClientCounters
from sprawl.broker.partitions.reader_symptoms import ReaderSymptoms
from sprawl.broker.partitions.rejected_batches import RejectedBatches
from sprawl.broker.partitions.replica import Replica
from sprawl.broker.partitions.transaction_verification import Verifications
from sprawl.broker.partitions.unified_log import RemoteLog, UnifiedLog
from sprawl.broker.partitions.waiting import Appended
from sprawl.cluster.metadata.image import PartitionImage
from sprawl.storage.files.producer_state import Batch, Producer
from sprawl.storage.log.reading import LogRead, LogRegion
from sprawl_protocol.batches import TRANSACTIONAL
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import BatchHeader, headers, stamp
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker

READ_COMMITTED: Final = 1


class Partition:
    def __init__(self, replica: Replica, clock: Clock, remote_log: RemoteLog | None = None) -> None:
        """Wraps a replica.

        `remote_log` has the records that exist only in the cloud tier, and is None without a tier.
        """
        log = replica.log
        self.topic = log.topic
        self.topic_id = log.topic_id
        self.index = log.partition
        self.replica = replica
        self.log = log
        """The local log, without the cloud tier."""
        self.unified_log = UnifiedLog(log, remote_log)
        self.waiting = replica.waiting
        """Requests that are waiting for records to be committed or durable."""
        self.watchers = replica.watchers
        self.verifications = Verifications()
        """Transaction verifications of producers that have not yet appended in their transaction."""

        self._epoch_start_offset = 0
        """The log end offset at which this broker started leading in the current epoch."""
        self._inherited: dict[int, Producer] = {}
        """Producer states as of `_epoch_start_offset`, for the producers that have written since."""

        self.appends = 0
        self.records_in = 0
        self.bytes_in = 0
        """Produce counters since the partition was opened."""
        self.reads = 0
        self.bytes_out = 0
        """Fetch counters since the partition was opened."""
        self.replicated_batches = 0
        self.replicated_bytes = 0
        """Counters of follower appends since the partition was opened."""
        self.tally: PartitionClientCounters | None = None
        """Traffic by client, while the partition is being sampled as a hotspot."""
        self.latest_producer = 0
        """The connection ID of the latest single-batch produce request, or 0."""

        self.trimmed_until = 0
        """The highest offset of a DeleteRecords request to this replica."""
        self._clock = clock
        self.rejected = RejectedBatches()
        self.readers = ReaderSymptoms(clock.monotonic)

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
        """Becomes or remains the leader, according to the metadata image."""
        if not self.replica.leads_in(image.leader_epoch):
            self.verifications = Verifications()
            self._epoch_start_offset = self.log.log_end_offset
            self._inherited.clear()
            diskless = self.config.diskless_enable
            others = len(image.replicas) > 1
            # The same leader may reopen a diskless partition, even in its first epoch.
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
        self, batch: Buffer, header: BatchHeader, *, all_replicas: bool, last_seen_ms: int | None = None
    ) -> Appended:
        """Appends a validated batch, and returns immediately. See `Log.append_batch` for `last_seen_ms`.

        The result completes once the high watermark has passed the last record or, unless `all_replicas`, once the
        batch is durable locally and this broker holds the leader lease. A duplicate batch is not appended again; it
        waits for the original, and returns its offsets. A batch that opens a transaction must have been verified
        (`TransactionGuard.admit`). Raises `ApiError` if nothing was appended.
        """
        log = self.log
        replica = self.replica
        if not replica.accepts_records(all_replicas=all_replicas):
            self._reject(header)
        if header.producer_id >= 0 and (duplicate := self._find_duplicate(header)) is not None:
            return self._acknowledge_duplicate(duplicate, all_replicas=all_replicas)

        now_ms = self._clock.agreed_ms() if log.rules.log_append_time else -1
        log.append_batch(batch, header, replica.leader_epoch, now_ms, last_seen_ms)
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

    def _acknowledge_duplicate(self, duplicate: Batch, *, all_replicas: bool) -> Appended:
        """Returns the original offsets of a batch that the producer has retried."""
        time_ms = duplicate.timestamp if self.config.log_append_time else -1
        appended = Appended(duplicate.base_offset, duplicate.last_offset, time_ms, self.log.log_start_offset)
        self.replica.settle_when_safe(appended, all_replicas=all_replicas)
        return appended

    def _reject(self, header: BatchHeader) -> NoReturn:
        """Raises the `ApiError` for a replica that cannot accept records now."""
        if self.leading:
            self.replica.reject_if_mirror()  # not recorded, because another cluster may accept the batch
        try:
            self.replica.reject_unless_leading()
            self.replica.reject_if_under_min_isr()
        except ApiError as error:
            self.rejected.observe(header, error, self._clock.monotonic())
            raise
        raise AssertionError("expected the replica to reject the batch")

    def _find_duplicate(self, header: BatchHeader) -> Batch | None:
        """Returns the batch's offsets if it is a duplicate. Raises `ApiError`."""
        producers = self.log.producers
        try:
            duplicate = producers.check(header)
            if (producer := producers.get(header.producer_id)) is not None:
                self._remember_inherited(header.producer_id, producer)
            else:
                self._check_new_producer(header)
            if duplicate is None and header.attributes & TRANSACTIONAL:
                self._check_verified(header)
            return duplicate
        except ApiError as problem:
            # If the broker rejected the previous batch, it caused the gap itself (`rejected_batches.py`).
            self.log.check_appendable()
            is_gap = problem.code is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
            if is_gap and (duplicate := self._inherited_batch(header)) is not None:
                return duplicate
            if is_gap and (reason := self.rejected.error_for_gap(header, self._clock.monotonic())) is not None:
                raise ApiError(
                    reason.code, f"an earlier batch of this producer was rejected: {reason.message}"
                ) from None
            raise

    def _remember_inherited(self, producer_id: int, producer: Producer) -> None:
        if 0 <= producer.last_offset < self._epoch_start_offset:
            self._inherited[producer_id] = producer.sealed()

    def _inherited_batch(self, header: BatchHeader) -> Batch | None:
        """Finds a batch among the last five that the previous leader stored, even if more have been appended since.

        A client whose leader hung retries such a batch after it has written later ones here. If that were rejected as
        out of order, the client would bump its epoch and write the records twice.
        """
        producer = self._inherited.get(header.producer_id)
        if producer is None or producer.epoch != header.producer_epoch or header.attributes & TRANSACTIONAL:
            return None
        return producer.batch_with(header.base_sequence, header.last_offset_delta)

    def _check_new_producer(self, header: BatchHeader) -> None:
        """Raises `ApiError` if the log has no room for a producer, or cannot detect the gap of its rejected batch."""
        if header.base_sequence or self.rejected.refused:
            reason = self.rejected.error_for_first_batch(header, self._clock.monotonic())
            if reason is not None and reason.code.retriable:  # otherwise the producer does not retry it
                raise ApiError(reason.code, f"the first batch of this producer was rejected: {reason.message}")

        if header.base_sequence >= 0:  # a coordinator's batches have none
            try:
                self.log.producers.check_room(self._clock.expiry_ms())
            except ApiError as error:
                self.rejected.observe(header, error, self._clock.monotonic())
                raise

    def _check_verified(self, header: BatchHeader) -> None:
        """Raises `ApiError` if the batch would open a transaction that the coordinator has not verified."""
        producers = self.log.producers
        if self._continues_transaction(header):
            return
        try:
            self.verifications.check(header, known=header.producer_id in producers)
        except ApiError as error:
            if error.code is not ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
                self.rejected.observe(header, error, self._clock.monotonic())
            raise

    def must_verify(self, header: BatchHeader) -> bool:
        """Returns whether a transactional batch must be verified with the coordinator before it is appended.

        A batch with a stale epoch needs no verification, because `append` rejects it anyway.
        """
        producers = self.log.producers
        producer_id = header.producer_id
        epoch = header.producer_epoch
        if producer_id in producers and producers[producer_id].epoch > epoch:
            return False
        return not self._continues_transaction(header) and not self.verifications.is_verified(producer_id, epoch)

    def _continues_transaction(self, header: BatchHeader) -> bool:
        """Returns True if the batch continues a transaction that is open in this log.

        The first batch in a leader epoch does not, because the transaction may have ended while the topic was deleted.
        """
        if not self.log.producers.in_transaction(header.producer_id, header.producer_epoch):
            return False
        producer = self.log.producers[header.producer_id]
        return not producer.batch_count or producer.last_offset >= self._epoch_start_offset

    def append_marker(
        self,
        producer_id: int,
        producer_epoch: int,
        coordinator_epoch: int,
        *,
        commit: bool,
        transaction_version: int,
        decided_ms: int = -1,
    ) -> Appended:
        """Appends a WriteTxnMarkers marker, which ends the producer's transaction, with acks=all.

        `transaction_version` is 2 if the coordinator bumped the epoch for the marker, and otherwise 0 or 1 (KIP-1228).
        Raises `ApiError` if nothing was appended: INVALID_PRODUCER_EPOCH, TRANSACTION_COORDINATOR_FENCED, or any error
        of `append`.
        """
        self.replica.reject_unless_leading()
        self.replica.reject_if_mirror()
        self.replica.reject_if_under_min_isr()
        self.log.producers.check_marker(producer_id, producer_epoch, coordinator_epoch, transaction_version)

        marker = TransactionMarker(commit, coordinator_epoch)
        now_ms = self._clock.wall_ms()
        batch = memoryview(build_marker(marker, producer_id, producer_epoch, now_ms if decided_ms < 0 else decided_ms))
        info = self.log.append(batch, headers(batch), self.leader_epoch, now_ms)
        self.verifications.ended(producer_id, producer_epoch)

        appended = Appended(info.base_offset, info.last_offset, info.log_append_time_ms, self.log.log_start_offset)
        self.replica.settle_when_safe(appended, all_replicas=True)
        return appended

    def append_imported(self, buffer: memoryview, batches: list[tuple[int, BatchHeader]]) -> Appended:
        """Appends batches that passed `check_import` at their own offsets, with acks=all. Raises like `append`."""
        self.replica.reject_unless_leading()
        self.replica.reject_if_mirror()
        self.replica.reject_if_under_min_isr()

        log = self.log
        first = batches[0][1].base_offset
        leader_epoch = self.replica.leader_epoch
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
        """Raises `ApiError` if the client's leader epoch differs (KIP-320). -1 means that the client sent none."""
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
            f"{self} has leader epoch {here} on this broker, but the request has the newer epoch "
            f"{current_leader_epoch}: retry",
        )

    def epoch_at(self, offset: int) -> int:
        """Returns the leader epoch that wrote, or will write, the record at `offset`."""
        return self.unified_log.epoch_of(offset) if offset < self.log.log_end_offset else self.replica.leader_epoch

    def read_now(
        self, offset: int, max_bytes: int, until: int, minimum_one: bool, with_aborted: bool = False
    ) -> LogRead | None:
        """Calls `UnifiedLog.read_now`, as long as this broker hosts the partition."""
        self.replica.reject_if_closed()
        return self.unified_log.read_now(offset, max_bytes, until, minimum_one, with_aborted)

    def file_region_now(
        self, offset: int, max_bytes: int, until: int, minimum_one: bool, with_aborted: bool, verify: bool
    ) -> LogRegion | LogRead | None:
        """Calls `UnifiedLog.file_region_now`, as long as this broker hosts the partition."""
        self.replica.reject_if_closed()
        now_ms = self._clock.wall_ms()
        return self.unified_log.file_region_now(offset, max_bytes, until, now_ms, minimum_one, with_aborted, verify)

    async def read(
        self, offset: int, max_bytes: int, until: int, minimum_one: bool, with_aborted: bool = False
    ) -> LogRead:
        self.replica.reject_if_closed()
        return await self.unified_log.read(offset, max_bytes, until, minimum_one, with_aborted)

    def count_fetch(self, size: int) -> None:
        """Counts a response with `size` bytes from this partition."""
        self.reads += 1
        self.bytes_out += size

    def delete_records(self, before_offset: int) -> int:
        """Advances the log start offset, to the high watermark if -1. Returns the new log start offset."""
        self.replica.reject_unless_leading()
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
        self.replica.reject_unless_leading()
        await self.replica.until_deleted(before_offset)

    async def until_established(self) -> None:
        """Waits until everything that earlier leaders committed can be read here. Raises `ApiError`."""
        self.replica.reject_if_following()
        if not self.replica.established:
            await self.waiting.until_established()

    def reject_unless_readable(self) -> None:
        """Raises `ApiError` if consumers may not read from this follower (KIP-392)."""
        self.replica.reject_if_closed()
        if self.replica.lost or self.log.damaged is not None:
            raise ApiError(
                ErrorCode.NOT_LEADER_OR_FOLLOWER,
                f"this broker does not have all records of {self}: read from the leader",
            )
