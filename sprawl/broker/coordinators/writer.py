"""Writes a coordinator's records to its partition in order, with snapshots of its state in between.

Each entry has records and a `done` callback. One append writes all queued entries, so many small decisions cost one
write. The callbacks run after the append and in order, so the applied state is always a prefix of the log. An entry
that arrives while the writer is idle is appended immediately, in the same event loop iteration.

Once the log has grown enough since the last snapshot, the writer appends the live state again, in chunks between other
entries. The last chunk records the load offset, from which the next leader replays the log
(`sprawl/storage/cleanup/snapshots.py`), so an interrupted snapshot has no effect. Growth is measured as the cost of
replaying it, so the load time depends on the live state, not on history.

The records of a producer's transaction are in the log, but not in the live state or a snapshot until their marker
arrives. The load offset is therefore the start of the first transaction that was open when the snapshot began. Markers
are entries too, because a chunk that was appended after a marker, but shows the state before it, would undo the marker.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from sprawl.broker.coordinators.snapshot import SnapshotChunks, SnapshotParts
from sprawl.broker.internal_topics.keyed_log import KeyedLog, KeyValue, TransactionalProducer, TransactionEnd
from sprawl.broker.partitions.transaction_verification import TransactionSupport
from sprawl.broker.partitions.waiting import Commit
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.unencodable import UnencodableError

log: Final = logging.getLogger(__name__)

Build = Callable[[], Sequence[KeyValue]]
Done = Callable[[ApiError | None], None]
Apply = Callable[[], None]

_BATCH_BYTES: Final = 256 * 1024
_ENTRY_COST: Final = 500
"""Completing an entry takes as long as writing this many bytes."""
_QUEUE_BYTES: Final = 16 * 1024 * 1024
REPLAY_COST: Final = 256
"""Decoding a record or a batch header takes as long as replaying this many bytes."""
_GROWTH_FACTOR: Final = 2
"""Minimum growth between two snapshots, relative to the live state. Snapshots thus add at most 50% to the writes."""
SNAPSHOT_PAUSE_SECONDS: Final = 1.0
"""Minimum time between two snapshots, so that they add little to a burst of writes."""


@dataclass(frozen=True, slots=True)
class _QueuedWrite:
    records: Sequence[KeyValue]
    done: Done
    size: int = 0
    build: Build | None = None
    """Builds the records at write time, after all earlier entries are applied."""
    producer: TransactionalProducer | None = None
    """The records belong to a transaction of this producer."""
    end: TransactionEnd | None = None
    """The entry is a transaction marker."""

    @property
    def is_plain(self) -> bool:
        return self.producer is None and self.end is None


@dataclass(slots=True)
class _PendingAppend:
    """Entries that are appended together, and the result."""

    entries: list[_QueuedWrite]
    commit: Commit | None = None
    error: ApiError | None = None


class CoordinatorWriter:
    """Writes entries in order, either through the task in `run` or directly, with at most one direct write in
    flight."""

    def __init__(self, log: KeyedLog, topic: str, partition: int, epoch: int, snapshot_bytes: int) -> None:
        """Creates the writer for one leader epoch of a partition.

        A snapshot is written once the replay cost has grown by `snapshot_bytes` and by twice that of the live state.
        """
        self.partition: Final = partition
        self.epoch: Final = epoch
        self.name: Final = f"{topic}-{partition}"
        self._log = log
        self._snapshot_bytes = snapshot_bytes
        self._queue: deque[_QueuedWrite] = deque()
        self._queued_bytes = 0
        self._wake = asyncio.Event()
        self._is_idle = False
        """True while the task waits for work."""
        self._direct_write: _QueuedWrite | None = None
        """The entry that was appended without the task, until it is committed."""
        self._bug: Exception | None = None
        """An exception from the append or callback of a direct write. The task re-raises it."""
        self._close_error: ApiError | None = None
        self._cost_since_snapshot = 0
        self._last_snapshot_size = 0
        self._snapshot: SnapshotChunks | None = None
        self._snapshot_start = 0
        self._snapshot_size = 0
        self._snapshot_pause: asyncio.TimerHandle | None = None
        self._unrecorded_load_offset: int | None = None
        """The load offset of a complete snapshot, until the next append records it."""

    # Decisions

    async def commit(
        self, records: Sequence[KeyValue], apply: Apply, producer: TransactionalProducer | None = None
    ) -> None:
        """Writes the records, calls `apply` once they are committed, and returns. Raises `ApiError`.

        Without records, it waits for all earlier entries. If the caller is cancelled, the records are still written and
        applied. With a `producer`, the records belong to its transaction.
        """
        await self.put(records, apply, producer).wait()

    def put(self, records: Sequence[KeyValue], apply: Apply, producer: TransactionalProducer | None = None) -> Commit:
        """Commits like `commit`, but returns a future. The future is settled after `apply`."""
        self.check_queue_limit()
        written = Commit(-1)
        entry = _QueuedWrite(records, _apply_then_settle(written.settle, apply), _size(records), producer=producer)
        self._put(entry, may_complete_inline=True)
        return written

    async def commit_built(self, build: Build, apply: Apply) -> None:
        """Commits records that are built after all earlier entries are applied. Raises `ApiError`."""
        await self.put_built(build, apply).wait()

    def put_built(self, build: Build, apply: Apply, producer: TransactionalProducer | None = None) -> Commit:
        """Commits like `commit_built`, but returns a future."""
        self.check_queue_limit()
        written = Commit(-1)
        self._put(_QueuedWrite((), _apply_then_settle(written.settle, apply), build=build, producer=producer))
        return written

    async def verify(self, transactional_id: str, producer: TransactionalProducer, support: TransactionSupport) -> None:
        """Asks the transaction coordinator about the producer's transaction. Call it before `commit` with a producer.

        Raises `ApiError`.
        """
        try:
            await self._log.verify(self.partition, transactional_id, producer, support)
        except ApiError as error:
            raise client_error(error) from None

    def check_queue_limit(self) -> None:
        """Checks that the write queue has room. Raises `ApiError` if too many bytes are queued."""
        if self._queued_bytes > _QUEUE_BYTES:
            raise ApiError(
                ErrorCode.COORDINATOR_NOT_AVAILABLE,
                f"{self._queued_bytes} bytes are queued for {self.name}: try again later",
            )

    def write(self, records: Sequence[KeyValue], done: Done) -> None:
        """Calls `done` once the records are committed, or with the error for the client."""
        self._put(_QueuedWrite(records, done, _size(records)))

    def write_encoded(self, encode: Callable[[], KeyValue], done: Done) -> None:
        """Encodes and writes one record. `done` receives any error, including an `UnencodableError`."""
        try:
            record = encode()
        except UnencodableError as error:
            rejection = error
            self.write((), lambda _: done(rejection))
        else:
            self.write([record], done)

    def write_built(self, build: Build, done: Done) -> None:
        """Writes records that are built after all earlier entries are applied. `done` receives any `ApiError`."""
        self._put(_QueuedWrite((), done, build=build))

    def end_transaction(self, end: TransactionEnd, done: Done) -> None:
        """Writes a transaction marker, and calls `done` as `write` does."""
        self._put(_QueuedWrite((), done, end=end))

    def _put(self, entry: _QueuedWrite, *, may_complete_inline: bool = False) -> None:
        """Appends an entry immediately if possible, and queues it otherwise.

        With `may_complete_inline`, the entry is allowed to complete before this method returns.
        """
        if self._close_error is not None:
            entry.done(self._close_error)
            return
        can_append_directly = self._is_idle and self._direct_write is None and not self._queue
        if (
            can_append_directly
            and entry.records
            and entry.is_plain
            and self._append_directly(entry, may_complete_inline)
        ):
            return
        self._queue.append(entry)
        self._queued_bytes += entry.size
        self._wake_task()

    def _wake_task(self) -> None:
        """Wakes the task, unless a direct write is in flight."""
        if self._direct_write is None:
            self._is_idle = False
            self._wake.set()

    def _append_directly(self, entry: _QueuedWrite, may_complete_inline: bool) -> bool:
        """Appends an entry directly. Returns False if that fails, in which case the task handles the entry."""
        try:
            commit = self._put_records(entry.records, write=may_complete_inline)
        except ApiError:
            return False
        except Exception as bug:  # noqa: BLE001 - `run` raises it, so that the coordinator reloads its state
            self._bug = bug
            return False
        self._direct_write = entry
        if commit.settled and not may_complete_inline:
            asyncio.get_running_loop().call_soon(self._complete_direct_write, commit)
        else:
            commit.when_settled(partial(self._complete_direct_write, commit))
        return True

    def _complete_direct_write(self, commit: Commit) -> None:
        entry, self._direct_write = self._direct_write, None
        if entry is None:
            return  # the writer was closed
        error = self._record_result(_PendingAppend([entry], commit, commit.error))
        try:
            entry.done(error)
        except Exception as bug:  # noqa: BLE001 - the log calls this, and must not suffer from it
            self._bug = bug
        if self._queue or self._is_snapshot_due or self._bug is not None:
            self._wake_task()

    # The owner's side

    def close(self, error: ApiError) -> None:
        """Rejects further entries and fails all queued ones with `error`, in order."""
        self._close_error = error
        if self._snapshot_pause is not None:
            self._snapshot_pause.cancel()
        entry, self._direct_write = self._direct_write, None
        if entry is not None:
            entry.done(error)
        while self._queue:
            self._queue.popleft().done(error)
        self._queued_bytes = 0

    async def run(self, live_state: Callable[[], SnapshotParts], load_cost: int = 0) -> None:
        """Appends queued entries and snapshots until cancelled. `load_cost` is the replay cost of the log so far."""
        self._cost_since_snapshot = load_cost
        if self._is_snapshot_due:
            self._pause_snapshots()  # held requests and the loads of other partitions go first
        while True:
            if self._bug is not None:
                raise self._bug
            has_entries = bool(self._queue)
            if has_entries:
                await self._write_next()

            if self._snapshot is not None and (has_entries or not self._snapshot.is_waiting):
                await self._continue_snapshot(self._snapshot, live_state)
            elif self._is_snapshot_due:
                self._begin_snapshot(live_state)
            elif not self._queue:
                self._wake.clear()
                self._is_idle = True
                await self._wake.wait()

    async def _write_next(self) -> None:
        entries = self._take_batch()
        try:
            appends = self._append(entries)
            for append in appends:
                if append.commit is not None:
                    try:
                        await append.commit.wait()
                    except ApiError as failure:
                        append.error = failure
            for append in appends:
                error = self._record_result(append)
                for _ in append.entries:
                    entries.popleft().done(error)
        finally:
            # After a cancellation or a bug, `close` fails the entries that have not completed.
            self._queue.extendleft(reversed(entries))

    def _append(self, entries: Iterable[_QueuedWrite]) -> list[_PendingAppend]:
        """Appends plain entries together, and transactional ones alone, because the log may reject each of them."""
        appends: list[_PendingAppend] = []
        for entry in entries:
            if entry.is_plain and appends and appends[-1].entries[0].is_plain:
                appends[-1].entries.append(entry)
            else:
                appends.append(_PendingAppend([entry]))
        for append in appends:
            try:
                append.commit = self._put_in_log(append.entries)
            except ApiError as error:
                append.error = error
        return appends

    def _put_in_log(self, entries: list[_QueuedWrite]) -> Commit | None:
        first = entries[0]
        if first.end is not None:
            return self._log.put_marker(self.partition, first.end, self.epoch)
        records = [record for entry in entries for record in entry.records]
        return self._put_records(records, first.producer) if records else None

    def _put_records(
        self, records: Sequence[KeyValue], producer: TransactionalProducer | None = None, *, write: bool = False
    ) -> Commit:
        load_offset = self._unrecorded_load_offset
        commit = self._log.put(self.partition, records, self.epoch, producer, write=write, load_offset=load_offset)
        self._unrecorded_load_offset = None
        return commit

    def _record_result(self, append: _PendingAppend) -> ApiError | None:
        """Adds a successful append to the replay cost, or logs a failed one and returns the error for clients."""
        if append.error is None:
            self._cost_since_snapshot += REPLAY_COST + sum(
                entry.size + REPLAY_COST * len(entry.records) for entry in append.entries
            )
            return None
        level = logging.WARNING if append.entries[0].is_plain else logging.INFO
        log.log(level, "%s: write of %d entries failed: %s", self.name, len(append.entries), append.error.message)
        return client_error(append.error)

    def _take_batch(self) -> deque[_QueuedWrite]:
        """Dequeues the entries for one append. An entry with a `build` function is always dequeued alone."""
        batch: deque[_QueuedWrite] = deque()
        size = 0
        while self._queue and (not batch or size + self._queue[0].size + _ENTRY_COST <= _BATCH_BYTES):
            if self._queue[0].build is not None:
                return batch or self._take_built(self._queue.popleft())
            entry = self._queue.popleft()
            self._queued_bytes -= entry.size
            size += entry.size + _ENTRY_COST
            batch.append(entry)
        return batch

    def _take_built(self, entry: _QueuedWrite) -> deque[_QueuedWrite]:
        assert entry.build is not None, "the entry has no build function"
        try:
            records = list(entry.build())
        except ApiError as error:
            entry.done(error)
            return deque()
        except Exception as bug:
            # The coordinator loads its state again. UNKNOWN_SERVER_ERROR keeps clients from repeating the request.
            entry.done(
                ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"the coordinator failed to process this request: {bug!r}")
            )
            raise
        return deque([_QueuedWrite(records, entry.done, _size(records), producer=entry.producer)])

    # Snapshots

    @property
    def _is_snapshot_due(self) -> bool:
        has_grown = self._cost_since_snapshot > max(self._snapshot_bytes, _GROWTH_FACTOR * self._last_snapshot_size)
        return has_grown and self._snapshot is None and self._snapshot_pause is None

    def _pause_snapshots(self) -> None:
        self._snapshot_pause = asyncio.get_running_loop().call_later(SNAPSHOT_PAUSE_SECONDS, self._resume_snapshots)

    def _resume_snapshots(self) -> None:
        self._snapshot_pause = None
        self._wake_task()

    def _begin_snapshot(self, live_state: Callable[[], SnapshotParts]) -> None:
        self._cost_since_snapshot = 0
        try:
            open_since = self._log.stable_offset(self.partition)
            self._snapshot_start = min(open_since, self._log.end_offset(self.partition))
        except ApiError:
            return  # this node lost the leadership, and the writer will be closed
        self._snapshot = SnapshotChunks(live_state())
        self._snapshot_size = 0

    async def _continue_snapshot(self, snapshot: SnapshotChunks, live_state: Callable[[], SnapshotParts]) -> None:
        try:
            chunk = snapshot.take()
            self._snapshot_size += _size(chunk) + REPLAY_COST * len(chunk)
            if snapshot.is_complete:
                self._unrecorded_load_offset = self._snapshot_start
                # The load offset is a record header. Without any live record to repeat, the next entry gets it.
                chunk = chunk or SnapshotChunks(live_state()).take()[:1]
            if chunk:
                await self._put_records(chunk).wait()
            if not snapshot.is_complete:
                return
            self._last_snapshot_size = self._snapshot_size
        except ApiError as error:
            self._unrecorded_load_offset = None
            level = logging.DEBUG if error.code is ErrorCode.NOT_LEADER_OR_FOLLOWER else logging.WARNING
            log.log(level, "%s: snapshot failed, retrying later: %s", self.name, error.message)
        self._snapshot = None
        self._pause_snapshots()


def _apply_then_settle(settle: Done, apply: Apply) -> Done:
    def done(error: ApiError | None) -> None:
        if error is None:
            try:
                apply()
            except BaseException:
                message = "the change was written, but the coordinator failed and is reloading its state"
                settle(ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, message))
                raise
        settle(error)

    return done


def settle(written: asyncio.Future[None], error: ApiError | None) -> None:
    """Ends the wait for a write, unless the request was cancelled meanwhile."""
    if written.done():
        return
    if error is None:
        written.set_result(None)
    else:
        written.set_exception(error)


def _size(records: Sequence[KeyValue]) -> int:
    return sum(len(key) + len(value or b"") for key, value in records)


_CLIENT_ERRORS: Final = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.REQUEST_TIMED_OUT: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_LEADER_OR_FOLLOWER: ErrorCode.NOT_COORDINATOR,
    ErrorCode.KAFKA_STORAGE_ERROR: ErrorCode.NOT_COORDINATOR,
    ErrorCode.MESSAGE_TOO_LARGE: ErrorCode.UNKNOWN_SERVER_ERROR,
    ErrorCode.RECORD_LIST_TOO_LARGE: ErrorCode.UNKNOWN_SERVER_ERROR,
    ErrorCode.INVALID_FETCH_SIZE: ErrorCode.UNKNOWN_SERVER_ERROR,
}


def client_error(error: ApiError) -> ApiError:
    """Translates an error of the log into one that clients of a coordinator can handle."""
    return ApiError(_CLIENT_ERRORS.get(error.code, error.code), error.message)
