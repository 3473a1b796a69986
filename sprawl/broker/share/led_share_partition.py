"""Runs a share partition on its leader: loads its state, stores changes, and expires acquisition locks.

`SharePartition` makes the decisions. Changes are stored in order, and those that queue up during a write are sent
together. Fetches that found nothing wait here for records that other members release.

A queue also stores each lock before its member receives the records. A former leader therefore cannot deliver a record
that the next one would take for available.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from math import isinf
from typing import TYPE_CHECKING, Final, NamedTuple

from sprawl.base.contract.client_facts import LONGEST_NAME, ClientFact, ClientFactKind
from sprawl.base.contract.deliveries import WaitingRecord
from sprawl.base.reporting.client_counters import ClientCounters
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import InThread, without_thread
from sprawl.broker.coordinators.writer import settle
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.watchers import Watchers
from sprawl.broker.share.dead_letter_queue import DeadLetterSender
from sprawl.broker.share.open_delivery import AcquiredRange, FetchedRecords
from sprawl.broker.share.partition_state import (
    PAGE_BATCHES,
    UNKNOWN_OFFSET,
    SharePartitionKey,
    StateUpdate,
    apply_changes,
)
from sprawl.broker.share.queued_share_partition import NO_RETRIES, OutOfOrderError, QueuedSharePartition
from sprawl.broker.share.record_states import (
    Acknowledgement,
    DeadLetters,
    DeliverySettings,
    RecordStateBatch,
    RetryChoice,
    StateWrite,
)
from sprawl.broker.share.settings import OffsetReset, ResetPoint, ShareSettings
from sprawl.broker.share.share_partition import DeliverySummary, SharePartition, unsent_dead_letters
from sprawl.broker.share.state_client import ShareStateClient
from sprawl.broker.share.stored_holds import restored_states, stored_batches
from sprawl.broker.share.waiting_records import StuckKey, waiting_records
from sprawl.records.reading.mask_rules import MaskRules
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.primitives import INT32_MAX

if TYPE_CHECKING:
    from sprawl.broker.share.queue_reading import QueueReader

log: Final = logging.getLogger(__name__)

_STALE_STATE_ERRORS: Final = frozenset(
    {ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.FENCED_STATE_EPOCH, ErrorCode.INVALID_REQUEST}
)
"""Errors that mean that another leader or an administrator has changed or deleted the state."""
_RETRY_SECONDS: Final = 1.0
_START_DELAY_SECONDS: Final = 2.0
"""Time for which a queue's new start offset waits for another write to store it."""
"""Seconds before a failed write of releases is retried."""
NOT_A_QUEUE: Final = "cannot retry records at a chosen time: set its share.release.backoff.mode, or release them"


class _PendingWrite(NamedTuple):
    write: StateWrite
    batches: Sequence[RecordStateBatch]
    """What the share coordinator gets."""
    stored: asyncio.Future[None] | None
    """The request that waits for the write. Releases have none, because they take effect immediately."""
    is_delivery: bool = False


class LedSharePartition:
    def __init__(
        self,
        key: SharePartitionKey,
        partition: Partition,
        states: ShareStateClient,
        dead_letters: DeadLetterSender,
        settings: Callable[[], ShareSettings],
        clock: Clock,
        drop: Callable[[LedSharePartition], None],
        counters: ClientCounters,
    ) -> None:
        """Starts loading the share partition's state.

        `drop` is called if the state must be reloaded, because another leader or an administrator has changed it.
        """
        self.key: Final = key
        self.partition: Final = partition
        self.leader_epoch: Final = partition.leader_epoch
        self._states = states
        self._dead_letters = dead_letters
        self._settings = settings
        self._clock = clock
        self._drop = drop
        self._counters = counters
        self._records: SharePartition | QueuedSharePartition | None = None
        self._state_epoch = 0
        self._stored: list[RecordStateBatch] = []
        """The ranges that the share coordinator has. Only groups with a queue add their writes, to limit the size."""
        self._stored_start = UNKNOWN_OFFSET
        self._hold_time_us = 0
        """The time of the latest hold that this or an earlier leader has written."""
        self.is_stalled = False
        """True from a delivery whose locks could not be stored until the next successful write."""
        self._stop_error: ApiError | None = None
        """Set once the share partition is not served any more."""
        self.watchers = Watchers()
        self._queue: list[_PendingWrite] = []
        self._in_flight: list[_PendingWrite] = []
        self._unstored: list[_PendingWrite] = []
        """Releases that the share coordinator failed to store. Every later write includes them."""
        self._timer: asyncio.TimerHandle | None = None
        self._retry: asyncio.TimerHandle | None = None
        self._start_timer: asyncio.TimerHandle | None = None
        self._loading = asyncio.create_task(self._load(), name=f"share partition {key}: loading")
        self._loading.add_done_callback(self._on_loading_ended)
        self._writing: asyncio.Task[None] | None = None
        self._sending: set[asyncio.Task[None]] = set()
        self.reader: QueueReader | None = None
        """Reads the log if the group has a queue."""

    # Lifecycle

    async def _load(self) -> None:
        """Reads the state from the share coordinator, and sets the start offset if it has none. Raises `ApiError`."""
        await self.partition.until_established()
        state = await self._states.read(self.key, self.leader_epoch)
        start = state.start_offset
        if start == UNKNOWN_OFFSET:
            start = await self._first_offset(self._settings().reset)
            # Stored immediately, because the next leader would otherwise choose again, and skip newer records.
            await self._states.write(self.key, state.state_epoch, StateUpdate(self.leader_epoch, start))
        self._state_epoch = state.state_epoch
        self._stored, self._stored_start = list(state.batches), start
        settings = self._delivery_settings()
        if settings.queue is None:
            self._records = SharePartition(self._delivery_settings, start, state.batches)
            states = self._records.states
        else:
            restored = await restored_states(start, state.batches, self._clock.agreed_ms(), self._now_ms())
            states, self._hold_time_us = restored.states, restored.latest_hold_us
            self._records = QueuedSharePartition(restored, settings.queue, self._delivery_settings, self._now_ms)
            self._records.stored_ranges = len(self._stored)
        self._send_dead_letters(unsent_dead_letters(states, settings.delivery_limit))
        self.arm()

    def verify(self) -> None:
        """Starts to reload a queue's state if an administrator has reset or deleted it."""
        if self._records is not None and self.is_stored:
            self._loading = asyncio.create_task(self._verify(), name=f"share partition {self.key}: verifying")
            self._loading.add_done_callback(self._on_loading_ended)

    async def _verify(self) -> None:
        expected = self._stored_start, self._stored[:1]
        try:
            state, _ = await self._states.read_page(self.key, self.leader_epoch, 0)
        except ApiError:
            self._drop(self)  # the next request loads the state, and reports the error
            return
        is_changing = self._writing is not None or (self._stored_start, self._stored[:1]) != expected
        differs = (state.start_offset, list(state.batches[:1])) != expected
        if state.state_epoch == self._state_epoch and (is_changing or not differs):
            return
        if self._writing is not None or self._unstored or self._sending:
            self._drop(self)
            return
        self._stop_timers_and_reader()
        self._records = self.reader = None
        await self._load()

    def _on_loading_ended(self, loading: asyncio.Task[None]) -> None:
        """Wakes the waiting fetches, for which `loaded` raises the error if loading has failed."""
        if not loading.cancelled():
            loading.exception()
        self.watchers.changed()

    @property
    def is_loading(self) -> bool:
        return not self._loading.done()

    @property
    def is_loaded(self) -> bool:
        """Returns False while the state is being loaded, and if that has failed."""
        return self._records is not None

    @property
    def is_stored(self) -> bool:
        """True if the share coordinator has stored everything that the next leader would need."""
        return self._loading.done() and self._writing is None and not self._unstored and not self._sending

    async def _first_offset(self, reset: OffsetReset) -> int:
        if reset.point is ResetPoint.EARLIEST:
            return self.partition.log.log_start_offset
        if reset.point is ResetPoint.BY_DURATION:
            first = await self.partition.unified_log.offset_for_timestamp(self._clock.wall_ms() - reset.duration_ms)
            if first is not None:
                return first[0]
        return self.partition.high_watermark

    async def loaded(self, *, is_verified: bool = False) -> None:
        """Waits until the state is loaded. Raises `ApiError`, also if this broker no longer serves it."""
        if self._records is None or is_verified:
            await asyncio.wait({self._loading})
            if self._stop_error is None:
                try:
                    self._loading.result()
                except ApiError:
                    self._drop(self)  # the next request tries again
                    raise
        if self._stop_error is not None:
            raise self._stop_error
        if not self.partition.leading or self.partition.leader_epoch != self.leader_epoch:
            raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{self.partition} has a new leader: retry")

    def stop(self, error: ApiError) -> None:
        """Fails all waiting requests with `error`.

        Deliveries whose locks are being written still get the result, because the next leader may restore these locks.
        """
        if self._stop_error is not None:
            return
        self._stop_error = error
        for task in (self._loading, *self._sending):
            task.cancel()
        _reject([entry for entry in self._in_flight if not entry.is_delivery], error)
        self._end_needless_write()
        self._stop_timers_and_reader()
        _reject(self._queue, error)
        self._queue.clear()
        self.watchers.changed()

    def _stop_timers_and_reader(self) -> None:
        for timer in (self._timer, self._retry, self._start_timer):
            if timer is not None:
                timer.cancel()
        self._start_timer = None
        if self.reader is not None:
            self.reader.stop()

    def _end_needless_write(self) -> None:
        is_awaited = any(entry.stored is not None and not entry.stored.done() for entry in self._in_flight)
        if self._stop_error is not None and self._writing is not None and not is_awaited:
            self._writing.cancel()

    # Deliveries

    @property
    def records(self) -> SharePartition | QueuedSharePartition:
        assert self._records is not None, "the share partition is loaded"
        return self._records

    def locked_records(self) -> int:
        return 0 if self._records is None else self._records.locked_records()

    @property
    def has_queue(self) -> bool:
        return self._records is not None and self._records.has_queue

    @property
    def has_locks_or_backoffs(self) -> bool:
        records = self._records
        if isinstance(records, QueuedSharePartition) and (records.queue.backoffs or records.has_unread_states):
            return True
        return self.locked_records() > 0

    @property
    def stuck(self) -> StuckKey | None:
        """The key that blocks many records of the partition, if there is one."""
        records = self._records
        if not isinstance(records, QueuedSharePartition) or (offset := records.blocking_record()) is None:
            return None
        return StuckKey(offset, records.queue.order.waiting_for(offset))

    def summary(self) -> DeliverySummary | None:
        """Summarizes the unfinished records, or returns None while the state is loading."""
        return None if self._records is None else self._records.summary(self._now_ms())

    def next_offset(self) -> int | None:
        """Returns the offset from which to read for a member; None at the limit of in-flight records."""
        records = self.records
        if not isinstance(records, SharePartition):
            if self._settings().delivery.queue is not None:
                return None
            records = SharePartition.with_states(self._delivery_settings, records.states, records.deleted_before)
            self._records = records
        log_start = self.partition.log.log_start_offset
        if log_start > records.start_offset:
            records.log_start_moved(log_start)
        return records.next_offset()

    async def waiting(
        self, maximum: int, masks: MaskRules, in_thread: InThread = without_thread
    ) -> list[WaitingRecord]:
        """Returns the oldest records that are blocked by their keys, or in backoff. Raises `ApiError`."""
        if self._records is None or self._stop_error is not None or not self.records.has_queue:
            return []

        records = self.queued()
        if records is None:
            return []
        return await waiting_records(self.partition, records, maximum, self._now_ms(), masks, in_thread)

    def acquire(
        self, member_id: str, fetched: FetchedRecords, *, max_records: int, batch_size: int, exact: bool
    ) -> list[AcquiredRange]:
        records = self.records
        if not isinstance(records, SharePartition):
            return []  # the settings have changed while the log was read
        acquired = records.acquire(
            member_id, fetched, max_records=max_records, batch_size=batch_size, exact=exact, now_ms=self._now_ms()
        )
        self.arm()
        return acquired

    def store_locks(self) -> asyncio.Future[None]:
        """Stores the locks of the records that a queue has just acquired. Call `end_delivery` afterwards."""
        self.arm()
        return self._store(StateWrite(), is_delivery=True)

    def end_delivery(self, member_id: str, acquired: Iterable[AcquiredRange], *, is_sent: bool) -> None:
        """Takes the records back unless they are sent to the member."""
        self._end_needless_write()
        records = self._records
        if not is_sent and self._stop_error is None and isinstance(records, QueuedSharePartition):
            records.undo_delivery(member_id, [offset for first, end, _ in acquired for offset in range(first, end)])
            self.is_stalled = True
            self._store_in_background(StateWrite())

    def queued(self) -> QueuedSharePartition | None:
        """Returns the share partition with a queue, or None if the group's settings ask for none.

        The queue is rebuilt if these settings have changed.
        """
        settings, records = self._settings().delivery.queue, self.records
        if settings is None:
            return None

        if not isinstance(records, QueuedSharePartition) or records.queue.settings != settings:
            records = self._records = QueuedSharePartition(records, settings, self._delivery_settings, self._now_ms)
            records.stored_ranges = len(self._stored)
        log_start = self.partition.log.log_start_offset
        if log_start > records.deleted_before:
            records.log_start_moved(log_start)
        return records

    def _delivery_settings(self) -> DeliverySettings:
        return self._settings().delivery

    def blocks_other_records(self, member_id: str) -> bool:
        """Returns whether records wait for one that the member has not acknowledged."""
        records = self._records
        if records is None or isinstance(records, SharePartition):
            return False
        return records.blocks_other_records(member_id)

    # Acknowledgements

    async def acknowledge(
        self,
        member_id: str,
        acknowledgements: Sequence[Acknowledgement],
        retries: Mapping[int, RetryChoice] = NO_RETRIES,
    ) -> None:
        """Returns once the new states are replicated. Only a queue accepts `retries`. Raises `ApiError`."""
        records = (self.queued() if retries else None) or self.records
        if isinstance(records, SharePartition):
            if retries:
                raise ApiError(ErrorCode.INVALID_CONFIG, f"group {self.key.group_id} {NOT_A_QUEUE}")
            if (write := records.acknowledge(member_id, acknowledgements, self._now_ms())) is not None:
                await self._store(write)
            return
        try:
            write = records.acknowledge(member_id, acknowledgements, self._now_ms(), retries)
        except OutOfOrderError as error:
            self.watchers.changed()  # records were taken back
            await self._store(error.write or StateWrite())
            raise
        except ApiError:
            self._store_holds()
            raise
        if write is not None or records.has_holds:
            await self._store(write or StateWrite())

    def is_acknowledging(self, member_id: str, offset: int) -> bool:
        """Returns whether a queue is storing the end of the member's delivery of a record."""
        if not isinstance(self._records, QueuedSharePartition) or self._stop_error is not None:
            return False
        status = self._records.status_of(offset)
        return status.write is not None and status.last is not None and status.last.member_id == member_id

    def release_member(self, member_id: str, *, closes: bool) -> None:
        """Releases the records of a member that has left."""
        if self._records is not None and self._stop_error is None:
            self._store_in_background(self._records.release_member(member_id, closes=closes))

    # Locks

    def arm(self) -> None:
        """Sets the timer for the next end of a lock or backoff."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        wake_at_ms = self.records.wake_at_ms
        if not isinf(wake_at_ms) and self._stop_error is None:
            delay = max(wake_at_ms - self._now_ms(), 1.0) / 1000  # a rounding error must not make the timer spin
            self._timer = asyncio.get_running_loop().call_later(delay, self._expire)

    def _expire(self) -> None:
        write = self.records.expire(self._now_ms())
        if write is not None and write.released:
            self._observe(ClientFactKind.LOCK_EXPIRED, write.released)
        self._store_in_background(write)
        if self.records.has_queue:
            self.watchers.changed()  # a backoff may have ended
        self.arm()

    def _now_ms(self) -> float:
        return self._clock.monotonic() * 1000

    # Writes

    def store_start(self) -> None:
        """Stores a start offset that has passed markers or gaps, so that they do not count as the group's lag."""
        self._store_in_background(StateWrite())

    def _store_in_background(self, write: StateWrite | None) -> None:
        """Stores states in the background that are already in effect, so that released records are not delayed."""
        if write is None:
            self._store_holds()
        elif self._stop_error is None:
            self._queue.append(_PendingWrite(write, self._batches_of(write), None))
            self._start_writing()
            self.watchers.changed()

    def _store_holds(self) -> None:
        """Stores the locks and backoffs that have changed without a write, because records were taken back."""
        if isinstance(self._records, QueuedSharePartition) and self._records.has_holds:
            self._store_in_background(StateWrite())

    def _batches_of(self, write: StateWrite) -> Sequence[RecordStateBatch]:
        """Returns the batches of a write that was just decided, with the holds of a queue."""
        if not isinstance(self._records, QueuedSharePartition):
            return write.batches
        gaps, holds = self._records.take_changes()
        self._hold_time_us = max(self._hold_time_us + 1, self._clock.agreed_ms() * 1000)
        return stored_batches((*gaps, *write.batches), holds, self._hold_time_us)

    def _store(self, write: StateWrite, *, is_delivery: bool = False) -> asyncio.Future[None]:
        stored: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        if self._stop_error is not None:
            stored.set_exception(self._stop_error)
            return stored
        self._queue.append(_PendingWrite(write, self._batches_of(write), stored, is_delivery))
        self._start_writing()
        return stored

    def _start_writing(self) -> None:
        if self._writing is None:
            self._writing = asyncio.create_task(self._write_all(), name=f"share partition {self.key}: storing")

    async def _write_all(self) -> None:
        while self._queue or self._unstored:
            entries, self._queue = self._queue, []
            self._in_flight = entries
            try:
                problem = await self._write(entries)
            except asyncio.CancelledError:
                _reject(entries, self._stop_error)
                raise
            finally:
                self._in_flight = []
            if self._stop_error is not None:
                _settle(entries, problem and self._stop_error)
                return
            for entry in entries:
                if (entry.write.released or entry.write.dead_letters) and (entry.stored is None or problem is None):
                    self._observe_releases(entry.write)
                if entry.stored is None and problem is not None:
                    self._unstored.append(entry)
                else:
                    self._send_dead_letters(self._apply_write_result(entry.write, problem))
            _settle(entries, problem)
            if problem is not None and self.records.has_queue:
                self._reject_queued_acknowledgements(problem)
            self._store_holds()
            self.arm()
            self.watchers.changed()
            if problem is not None and problem.code in _STALE_STATE_ERRORS:
                self._writing = None  # so that `drop` does not cancel this task
                self._drop(self)
                return
            if self._unstored and not self._queue:
                self._schedule_retry()
                break
        self._writing = None
        if self._start_timer is None and self._has_unstored_start():
            self._start_timer = asyncio.get_running_loop().call_later(_START_DELAY_SECONDS, self._store_last_start)

    def _has_unstored_start(self) -> bool:
        """An acknowledgement moves the start offset only after its own write. Retention waits for the stored one."""
        return isinstance(self._records, QueuedSharePartition) and self._records.start_offset > self._stored_start

    def _store_last_start(self) -> None:
        self._start_timer = None
        if self._writing is None and not self._unstored and self._has_unstored_start():
            self.store_start()

    def _observe_releases(self, write: StateWrite) -> None:
        letters = sum(run.end - run.first for run in write.dead_letters)
        for kind, count in (
            (ClientFactKind.RELEASED, write.released),
            (ClientFactKind.DEAD_LETTERED, letters),
            (ClientFactKind.DROPPED, 0 if letters else write.given_up),
        ):
            if count:
                self._observe(kind, count)

    def _observe(self, kind: ClientFactKind, count: int) -> None:
        self._counters.observe(ClientFact(kind, None, self.key.group_id[:LONGEST_NAME], self.partition.topic), count)

    def _reject_queued_acknowledgements(self, problem: ApiError) -> None:
        """Rejects the queued acknowledgements after a failed write, because they may depend on it for key order."""
        waiting, self._queue = self._queue, []
        for entry in waiting:
            if entry.stored is None:
                self._queue.append(entry)
            else:
                self.records.write_failed(entry.write)
                _reject([entry], problem)

    def _schedule_retry(self) -> None:
        if self._retry is not None:
            self._retry.cancel()
        self._retry = asyncio.get_running_loop().call_later(_RETRY_SECONDS, self._start_writing)

    async def _write(self, entries: Sequence[_PendingWrite]) -> ApiError | None:
        unstored = tuple(self._unstored)
        batches = tuple(batch for entry in (*unstored, *entries) for batch in entry.batches)
        start = self.records.start_offset
        finished = self.records.finished_records([entry.write for entry in entries])
        finished = min(finished, INT32_MAX)  # it includes gaps, but Kafka's field has 32 bits
        size = PAGE_BATCHES if self.records.has_queue else len(batches) + 1
        for at in range(0, len(batches) or 1, size):
            update = StateUpdate(self.leader_epoch, start, finished, batches=batches[at : at + size])
            try:
                await self._states.write(self.key, self._state_epoch, update)
            except ApiError as error:
                log.warning("share partition %s: cannot store its state: %s", self.key, error.message)
                return error
            if isinstance(self._records, QueuedSharePartition):
                apply_changes(self._stored, update.batches, start)
                self._stored_start, self._records.stored_ranges = start, len(self._stored)
        self.is_stalled = False
        del self._unstored[: len(unstored)]
        for entry in unstored if self._stop_error is None else ():
            self._send_dead_letters(self.records.written(entry.write))
        return None

    def _apply_write_result(self, write: StateWrite, problem: ApiError | None) -> list[DeadLetters]:
        return self.records.written(write) if problem is None else self.records.write_failed(write)

    # Dead letters

    def _send_dead_letters(self, letters: Iterable[DeadLetters]) -> None:
        for run in letters:
            task = asyncio.create_task(self._send(run), name=f"share partition {self.key}: dead letters")
            self._sending.add(task)
            task.add_done_callback(self._sending.discard)

    async def _send(self, letters: DeadLetters) -> None:
        """Sends dead letters at least once: if this broker stops before that is stored, the next leader repeats it."""
        await self._dead_letters.send(self.key.group_id, self.partition, letters)
        self._store_in_background(self.records.dead_letters_sent(letters))


def _settle(entries: Iterable[_PendingWrite], error: ApiError | None) -> None:
    for entry in entries:
        if entry.stored is not None:
            settle(entry.stored, error)


def _reject(entries: Iterable[_PendingWrite], error: ApiError | None) -> None:
    _settle(entries, error or ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "this broker is stopping"))
