"""Delivers the records of one delay topic partition that this broker leads.

It reads the log with `read_committed` isolation, asks `CopyPlan` what to copy, and writes through `CopyProducer`. After
any failure it starts a new transaction, which reveals whether the previous one was committed.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import Counter, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from math import inf
from typing import Final, Protocol

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Clock, Runtime
from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION
from sprawl.base.runtime.interface import is_damage
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.leader_proof import LeaderProof
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.watchers import FetchWait
from sprawl.cluster.metadata.image import TopicImage
from sprawl.features.delays.batches import (
    copies_of,
    delayed_in,
    first_batches,
    is_compressed,
    moved_batch,
    postponed_batch,
    waiting_in,
)
from sprawl.features.delays.copy_plan import Copies, CopyPlan, CopyProgress
from sprawl.features.delays.copy_producer import CopyProducer
from sprawl.features.delays.delay_index import DelayedRecord, DelayIndex
from sprawl.storage.log.reading import LogRead
from sprawl_protocol.errors import ApiError, ErrorCode, RecordsRefused

log: Final = logging.getLogger(__name__)

_READ_BYTES: Final = 256 * 1024
_FEW_BYTES: Final = 8 * 1024
"""Reads up to this size are decoded on the event loop."""
_BATCH_BYTES: Final = 512 * 1024
_SLOW_DISK_SECONDS: Final = 10.0
_MIN_TRANSACTION_INTERVAL: Final = 0.05
"""Minimum seconds between transactions, so that records due in quick succession share one."""
_FREE_SECONDS: Final = 60.0
"""Seconds between two deletions of copied records."""
_KEPT_BACKUP_AGES: Final = 4
"""Multiple of the backup's age for which a tiered topic keeps its copied records.

A restore rewinds the copier, and aborts its later copies. Open transactions and a slow store make it rewind further.
"""
_MOVED_AFTER_MS: Final = 12 * 3_600_000
_RECHECK_SECONDS: Final = 30.0
"""The maximum sleep, because the wall clock may jump."""
_BACKOFFS: Final = (0.1, 0.3, 1.0, 2.0)
"""The retry backoffs in seconds, of which the last one repeats."""
_LATE_PART: Final = 10
"""A copy keeps its due time as its timestamp if it is late by at most the target's retention divided by this."""


class DeliveryTarget(Protocol):
    def __call__(self) -> tuple[TopicImage, TopicConfig]:
        """Returns the topic that gets the records. Raises `ApiError`."""
        ...


class DelayCopier:
    def __init__(
        self,
        find: Callable[[], Partition],
        target: DeliveryTarget,
        producer: CopyProducer,
        source: Callable[[], TopicImage],
        open_index: Callable[[bool], Awaitable[DelayIndex]],
        runtime: Runtime,
        backup_age_seconds: float,
    ) -> None:
        """Creates the copier for one partition.

        `find` returns the partition while this broker leads it, and otherwise raises `ApiError`. A diskless partition
        may be closed and reopened in the same leader epoch.
        """
        self._find = find
        self._target = target
        self._producer = producer
        self._source = source
        self._open_index = open_index
        self._runtime = runtime
        self._plan: CopyPlan | None = None
        self._sent: Copies | None = None
        """The last transaction, while its outcome is unknown."""
        self._in_transaction = asyncio.Lock()
        self._is_stopped = False
        self._freed = runtime.clock.monotonic()
        """Time of the last check for delivered records to delete."""
        self._kept_seconds = _KEPT_BACKUP_AGES * backup_age_seconds
        self._earlier_starts: deque[tuple[float, int]] = deque()
        """Each check's time and first waiting offset, until the records before that offset are deleted."""
        self._reported_loss = -1
        self._move_until = 0
        """Waiting records before this offset are being appended again at the end of the log."""
        self._log_start = 0
        """The log start offset that the plan is based on."""
        self._is_read = False
        """True if the plan had all committed records at the last read."""
        self._due_ms: int | None = None
        """Due time of the next record."""
        self._caught_up = -inf
        """The last time at which no due record was left."""
        self.problem = ""
        """Reason why records are not delivered now."""
        self._refusal = ""
        """Reason for which the target last rejected a record."""

    @property
    def records(self) -> int | None:
        """Returns the number of waiting records; None while some are not read yet."""
        return len(self._plan) if self._plan is not None and self._is_read else None

    @property
    def refused(self) -> str | None:
        """Describes the waiting records that the target has rejected; None if there are none."""
        count = 0 if self._plan is None else self._plan.waiting.postponed
        if not count:
            return None
        reason = self._refusal or "the reason is unknown until the next attempt"
        return f"the target rejects {count} of the partition's records, which are kept and retried: {reason}"

    def hours(self) -> Counter[int]:
        return Counter() if self._plan is None else self._plan.hours()

    @property
    def late_seconds(self) -> float | None:
        """Returns the seconds by which the next record is overdue, or None if that is not known yet."""
        clock = self._runtime.clock
        if self._due_ms is None:
            return None if self.records is None else 0.0
        return max(min((clock.agreed_ms() - self._due_ms) / 1000, clock.monotonic() - self._caught_up), 0.0)

    async def deliver_now(self) -> None:
        """Starts delivering all committed records immediately.

        Returns once the request would survive a leader change. Raises `ApiError`.
        """
        until = self._find().last_stable_offset
        while (plan := self._plan) is None or max(plan.progress.early, plan.start()) < until:
            if plan is not None and plan.early_until < until:
                plan.early_until = until
                self._find().watchers.changed()
            await sleep(_MIN_TRANSACTION_INTERVAL)

    async def stop_delivering(self) -> None:
        """Waits for the end of the current transaction, and prevents all further ones."""
        if not self._is_stopped:
            await self._in_transaction.acquire()
            self._is_stopped = True

    def forget(self) -> None:
        """Frees the space of the index. Call it only after `run` has ended. Raises `OSError`."""
        if self._plan is not None:
            self._plan.waiting.forget()

    async def run(self, name: str, on_store_damage: Callable[[str], None]) -> None:
        """Runs until it is cancelled. `name` identifies the partition in log messages."""
        failures = 0
        while True:
            try:
                partition = self._find()
                with FetchWait([partition.watchers]) as more:
                    await self._begin(partition)
                    async for _ in self._run_rounds(partition, more):
                        failures = 0
                        self.problem = ""
            except Exception as problem:
                pause = _BACKOFFS[min(failures, len(_BACKOFFS) - 1)]
                failures += 1
                is_news = str(problem) != self.problem
                self.problem = str(problem)
                if is_damage(problem):
                    log.error("%s: the index of its delayed records is damaged, rebuilding it: %s", name, problem)
                    self._plan = None
                    on_store_damage(str(problem))
                elif not isinstance(problem, ApiError | ClientError):
                    log.exception("%s: failed, reading its delayed records again", name)
                    self._plan = None  # the store may lack records
                elif is_news or failures == len(_BACKOFFS):
                    level = (
                        logging.INFO if failures < len(_BACKOFFS) else logging.WARNING
                    )  # a leader may just have moved
                    log.log(level, "%s: cannot deliver delayed records, retrying: %s", name, problem)
                await sleep(pause)

    async def _begin(self, partition: Partition) -> None:
        """Loads the committed progress. Raises `ApiError`, `ClientError`."""
        await partition.until_established()
        progress = await self._producer.begin()
        plan = self._plan
        sent, self._sent = self._sent, None
        self._move_until = 0
        if plan is not None and sent is not None and progress == sent.progress:
            plan.mark_copied(sent)
        elif plan is None or progress != plan.progress:
            self._plan = await self._new_plan(partition, progress)

    async def _new_plan(self, partition: Partition, progress: CopyProgress) -> CopyPlan:
        end = partition.unified_log.epoch_end(progress.epoch)[1]
        if 0 <= end < progress.read:
            if end != self._reported_loss:  # the plan is made again until its progress is committed
                log.warning(
                    "%s: records from offset %d onward were lost, and new records reuse their offsets", partition, end
                )
            self._reported_loss = end
            progress = progress.up_to(end)
        self._log_start = partition.log.log_start_offset
        self._is_read = False
        self._due_ms = None
        compacted = partition.config.compacts
        return CopyPlan(progress, await self._open_index(compacted), compacted=compacted)

    async def _run_rounds(self, partition: Partition, more: FetchWait) -> AsyncIterator[None]:
        """Yields after each successful round, and returns when it needs a new plan.

        Raises `ApiError`, `ClientError`.
        """
        plan = self._plan
        clock = self._runtime.clock
        assert plan is not None, "_begin has made it"
        while partition.log.log_start_offset <= max(self._log_start, plan.start()):
            if self._find() is not partition:
                raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{partition} was reopened")
            began = clock.monotonic()
            now_ms = present_ms(clock)  # first, so that no earlier cancellation is missed
            await self._read(partition, plan)
            if now_ms is None:
                raise ApiError(ErrorCode.BROKER_NOT_AVAILABLE, "no majority of the brokers agrees on the time")
            self._free_space(partition, plan)
            is_busy = await self._deliver(partition, plan, now_ms)
            if plan.start() < plan.early_until:
                is_busy |= await self._deliver_early(partition, plan, now_ms)
            else:
                is_busy |= await self._move(partition, plan)
            self._due_ms = plan.next_due_ms()
            if self._due_ms is None or self._due_ms > now_ms:
                self._caught_up = began
            yield
            if is_busy:
                await sleep(max(began + _MIN_TRANSACTION_INTERVAL - clock.monotonic(), 0))
            else:
                wait_ms = inf if self._due_ms is None else max(self._due_ms - clock.agreed_ms(), 1)
                await more.within(min(wait_ms / 1000, _RECHECK_SECONDS))
        self._plan = None  # a client has deleted records that may be waiting

    async def _deliver(self, partition: Partition, plan: CopyPlan, now_ms: int) -> bool:
        """Copies the next records that are due. Returns False if there are none. Raises `ApiError`, `ClientError`."""
        target, config = self._target()
        copies = plan.next(now_ms, _max_bytes(config, partition.config))
        if copies is not None:
            async with self._transaction(partition, plan, copies):
                await self._copy(partition, plan, copies.records, now_ms, target, config)
        return copies is not None

    async def _deliver_early(self, partition: Partition, plan: CopyPlan, now_ms: int) -> bool:
        """Copies the first waiting records for `deliver_now`. Returns False if other work must come first.

        Raises `ApiError`, `ClientError`.
        """
        if not plan.may_clear(plan.early_until):
            return False
        target, config = self._target()
        offset, read = await self._read_batches(partition, plan.start(), plan.early_until)
        after_ms = partition.config.sprawl_deliver_after_ms
        records = await self._runtime.in_thread(partial(delayed_in, read, offset, after_ms))
        if copies := plan.clear(records, read.next_offset, _max_bytes(config, partition.config)):
            async with self._transaction(partition, plan, copies):
                await self._copy(partition, plan, copies.records, now_ms, target, config)
        return True

    async def _move(self, partition: Partition, plan: CopyPlan) -> bool:
        """Appends the first waiting records again, so that their segment can be deleted.

        Returns False if none is to be moved. Raises `ApiError`, `ClientError`.
        """
        if not plan.may_clear(self._move_until):
            return False
        offset, read = await self._read_batches(partition, plan.start(), self._move_until)
        after_ms = partition.config.sprawl_deliver_after_ms
        waiting = await self._runtime.in_thread(partial(waiting_in, read, offset, after_ms, plan.progress.place))
        if copies := plan.clear([delayed for delayed, _ in waiting], read.next_offset, _max_bytes(partition.config)):
            moved = [record for _, record in waiting[: len(copies.records)]]
            async with self._transaction(partition, plan, copies):
                await self._producer.write(self._source(), partial(moved_batch, moved, copies.records[0].codec))
        return True

    @asynccontextmanager
    async def _transaction(self, partition: Partition, plan: CopyPlan, copies: Copies) -> AsyncIterator[None]:
        """Commits the progress of `copies` with the batches that the block writes. Raises `ApiError`, `ClientError`."""
        async with self._in_transaction:
            epoch = partition.epoch_at(max(copies.progress.read - 1, 0))
            self._sent = copies = replace(copies, progress=replace(copies.progress, epoch=epoch))
            await self._producer.store(copies.progress)
            try:
                self._find()
                await LeaderProof(partition.replica).wait()  # so a successor sees the transaction, and waits for it
            except ApiError:
                await self._producer.abort()
                raise
            yield
            await self._producer.commit()
            self._sent = None
            plan.mark_copied(copies)

    async def _copy(
        self,
        partition: Partition,
        plan: CopyPlan,
        records: Sequence[DelayedRecord],
        now_ms: int,
        target: TopicImage,
        config: TopicConfig,
    ) -> None:
        """Writes records to the target, and postpones the rejected ones. Raises `ApiError`, `ClientError`.

        Postponing comes first, because it may abort the transaction, whose copies some consumers would get twice.
        """
        oldest_ms = now_ms - _max_lateness_ms(config)
        postponed = 0
        while records:
            try:
                await self._producer.write(target, partial(copies_of, records, now_ms, oldest_ms))
                break
            except RecordsRefused as refusal:
                blamed = set(refusal.wrong or range(len(records)))
                self._refusal = f"{target.name} rejects offset {records[min(blamed)].offset}: {refusal.message}"
            refused = [records[index] for index in sorted(blamed)]
            records = [record for index, record in enumerate(records) if index not in blamed]
            postponed += await self._postpone(partition, plan, refused, now_ms, postponed)

    async def _postpone(
        self, partition: Partition, plan: CopyPlan, records: Sequence[DelayedRecord], now_ms: int, sequence: int
    ) -> int:
        """Appends rejected records again, and returns their number. Raises `ApiError`, `ClientError`.

        In a compacted topic, a record must not be appended after a newer one of its key, because it would replace that
        one. So replaced records are left out, and the transaction fails if a newer record arrives just before the
        append.
        """
        is_compacted = partition.config.compacts
        committed = partition.last_stable_offset
        if is_compacted:
            newer = await self._with_keys_of(records, partition, plan.read_until, committed)
            records = [record for record in records if record.key not in newer and not plan.is_replaced(record)]
        if not records:
            return 0
        offset = await self._producer.write(
            self._source(), partial(postponed_batch, records, now_ms, sequence=sequence)
        )
        if is_compacted:
            if not committed <= offset <= partition.high_watermark:
                raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{partition} has a new leader")
            if await self._with_keys_of(records, partition, committed, offset):
                message = f"{self._refusal}; a newer record of a rejected key is being written"
                raise ApiError(ErrorCode.CONCURRENT_TRANSACTIONS, message)
        return len(records)

    async def _with_keys_of(
        self, records: Sequence[DelayedRecord], partition: Partition, first: int, until: int
    ) -> set[bytes | None]:
        """Returns the keys of `records` that occur between two offsets, open transactions included.

        Raises `ApiError`.
        """
        wanted = {record.key for record in records}
        keys: set[bytes | None] = set()
        while first < until:
            offset, read = await self._read_batches(partition, first, until)
            later = await self._runtime.in_thread(partial(delayed_in, read, offset, 0))
            keys |= wanted.intersection(record.key for record in later)
            first = read.next_offset
        return keys

    async def _read(self, partition: Partition, plan: CopyPlan) -> None:
        """Reads the records that are committed now. Raises `ApiError`."""
        after_ms = partition.config.sprawl_deliver_after_ms
        until = partition.last_stable_offset
        while plan.read_until < until and plan.may_read:
            await self._wait_for_index(plan)
            offset, read = await self._read_batches(partition, plan.read_until, until)
            parse = partial(delayed_in, read, offset, after_ms)
            records = (
                parse() if read.size <= _FEW_BYTES and not is_compressed(read) else await self._runtime.in_thread(parse)
            )
            last = max(len(records) - 1, 0) // ITEMS_PER_ITERATION * ITEMS_PER_ITERATION
            for at in range(0, last, ITEMS_PER_ITERATION):
                plan.learn(records[at : at + ITEMS_PER_ITERATION], records[at + ITEMS_PER_ITERATION].offset)
                await sleep(0)
            plan.learn(records[last:], read.next_offset)
        self._is_read = plan.read_until >= until
        self._due_ms = plan.next_due_ms()

    async def _wait_for_index(self, plan: CopyPlan) -> None:
        """Waits until the index has caught up.

        Raises `ApiError` if that takes long, so that operators see the cause.
        """
        deadline = self._runtime.clock.monotonic() + _SLOW_DISK_SECONDS
        while plan.waiting.is_behind:
            if self._runtime.clock.monotonic() >= deadline:
                raise ApiError(
                    ErrorCode.KAFKA_STORAGE_ERROR,
                    "the leader's disk is too slow to index delayed records: check the disk",
                )
            await sleep(_MIN_TRANSACTION_INTERVAL)

    async def _read_batches(self, partition: Partition, first: int, until: int) -> tuple[int, LogRead]:
        """Returns the first offset from `first` on that the log has, and batches from there. Raises `ApiError`."""
        offset = max(first, partition.log.log_start_offset)
        read = await partition.read(offset, _READ_BYTES, until, minimum_one=True, with_aborted=True)
        if is_compressed(read):
            read = await self._runtime.in_thread(partial(first_batches, read, offset))
        return offset, read

    def _free_space(self, partition: Partition, plan: CopyPlan) -> None:
        """Periodically deletes delivered records. Raises `ApiError`.

        It also schedules old waiting records to be re-appended if most other records in their segments are delivered.
        It does not in a compacted topic, where that could replace newer records.
        """
        clock = self._runtime.clock
        log = partition.log
        if clock.monotonic() < self._freed + _FREE_SECONDS:
            return
        self._freed = clock.monotonic()
        if not partition.config.compacts:
            old_ms = clock.wall_ms() - _MOVED_AFTER_MS
            closed = [segment.next_offset for segment in log.segments.all[:-1] if segment.modified_ms < old_ms]
            self._move_until = max(filter(plan.is_sparse, (log.local_start_offset, *closed)), default=0)

        self._earlier_starts.append((self._freed, plan.start()))
        cutoff = self._freed - (self._kept_seconds if partition.config.remote_storage_enable else 0)
        start = 0
        while self._earlier_starts and self._earlier_starts[0][0] <= cutoff:
            start = min(self._earlier_starts.popleft()[1], plan.start())
        if start > log.log_start_offset:
            self._log_start = partition.delete_records(start)


def _max_bytes(*topics: TopicConfig) -> int:
    """Returns a batch size that all these topics accept."""
    return min(_BATCH_BYTES, *(topic.max_batch_bytes // 2 for topic in topics))


def _max_lateness_ms(target: TopicConfig) -> int:
    """Returns the maximum delay after which a copy may still use its due time as its timestamp."""
    limits = [target.message_timestamp_before_max_ms]
    if target.deletes and target.retention_ms >= 0:
        limits.append(target.retention_ms)
    return min(limits) // _LATE_PART


def present_ms(clock: Clock) -> int | None:
    """Returns the current time for delivery, or None while the brokers are unsure of it, so that no record is early."""
    if clock.in_doubt and clock.ahead_ms is None and not clock.has_plausible_jump:
        return None
    return clock.agreed_ms()
