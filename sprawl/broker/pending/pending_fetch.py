"""One fetch from request to response: it scans the due partitions, waits for changes, and responds.

A fetch completes once it has `min_bytes`, an error, or more than its limits allow, and otherwise after `max_wait_ms`.
Records take one of two paths, under the same limits. The few new records of a caught-up reader come straight from
memory, without a task, and all others come from `slow_reads.py`. `fetch.py` decides what a reader may see.
"""

from __future__ import annotations

import asyncio
import struct
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Final

from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.security.access import Authorizer
from sprawl.base.wire.dispatch import Later, RequestContext
from sprawl.base.wire.memory import INITIAL_WINDOW, ResponseMemory
from sprawl.base.wire.produce_window import ProduceWindow
from sprawl.base.wire.scheduler import FETCH, IDLE_FETCH
from sprawl.broker.partitions.fetch_sessions import INITIAL_EPOCH, NOT_SENT, FetchSession, SessionPartition
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.throttle import LeaderThrottle
from sprawl.broker.partitions.topic_traffic import TrafficByTopic
from sprawl.broker.pending.read_scheduler import PASS_BYTES, ReadScheduler
from sprawl.broker.pending.request_timeouts import RequestTimeout, RequestTimeouts
from sprawl.broker.pending.slow_reads import SlowReads, aborted_of
from sprawl.broker.routing.leader_hints import LeaderHints
from sprawl.broker.routing.old_rights import OldRights
from sprawl.broker.routing.router import NearestReplica, Router, has_zero_topic_id
from sprawl.storage.log.reading import LogRegion
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import FetchRequest, FetchResponse, PartitionData
from sprawl_protocol.primitives import Buffer

_STORAGE_ERROR_SINCE: Final = 6
_SCAN_BYTES: Final = PASS_BYTES // ITEMS_PER_ITERATION
"""Bytes charged for scanning one partition, so that a fetch of many idle partitions also yields to other requests."""
BATCH_PREFIX: Final = struct.Struct(">qI")
"""A batch's offset and length fields. A relay gets only these if the batch exceeds its window."""
Work = Callable[[], Awaitable[None]]
"""A step that must be awaited before a fetch continues."""


@dataclass(frozen=True, slots=True)
class FetchServices:
    """The broker services that all fetches share."""

    router: Router
    authorizer: Authorizer
    old_rights: OldRights
    clock: Clock
    max_response_bytes: int
    memory: ResponseMemory
    read_scheduler: ReadScheduler
    traffic: TrafficByTopic
    nearest: NearestReplica | None
    hints: LeaderHints | None
    throttle: LeaderThrottle | None
    timeouts: RequestTimeouts
    window: ProduceWindow


class PendingFetch(Later):
    """A fetch in progress. Subclasses implement the rules for consumers and for followers."""

    def __init__(
        self, node: FetchServices, context: RequestContext, request: FetchRequest, session: FetchSession
    ) -> None:
        super().__init__()
        self.node = node
        self.context = context
        self.request = request
        self.session = session

        self.max_bytes = min(request.max_bytes, node.max_response_bytes)
        """Size limit of the response."""
        self.max_from_memory = self.max_bytes
        """Size limit of one partition's records on the fast path, which reads from memory."""
        self.size = 0
        self.with_aborted = False
        self.is_urgent = False
        """True if the response must not wait, because it has an error or a state change, or has reached a limit."""
        self.rows: dict[SessionPartition, PartitionData] = {}
        """The response rows of the partitions that have changed."""
        self.sent_until = session.sent_until
        """The end offsets of the fetched records.

        A newer fetch supersedes this one by replacing the session's dictionary.
        """
        self._yield_at_size = PASS_BYTES
        """The response size at which the fetch yields to other requests."""
        self._slow: SlowReads | None = None
        self._timeout: RequestTimeout | None = None
        """The `max_wait_ms` timeout, while the fetch is waiting without a task."""

    # -- implemented for consumers and followers --------------------------------------------------------------------

    def begin_scan(self) -> None:
        """Prepares a scan of all due partitions."""
        raise NotImplementedError

    def throttle_time_ms(self) -> int:
        return 0

    def examine(self, entry: SessionPartition) -> Work | None:
        """Adds one partition's changes to the response, or returns the work that does. Raises `ApiError`.

        A partition that needs another scan without having changed must be marked as due again.
        """
        raise NotImplementedError

    def new_slow_reads(self) -> SlowReads:
        raise NotImplementedError

    def count_slow_read(self, partition: Partition, size: int, *, is_first: bool) -> None:
        self.count_read(partition, size, is_first=is_first)

    def count_read(self, partition: Partition, size: int, *, is_first: bool) -> None:
        partition.bytes_out += size
        partition.reads += is_first

    # -- scanning and waiting ---------------------------------------------------------------------------------------

    def begin(self) -> FetchResponse | Awaitable[FetchResponse] | Later:
        return self.begin_with_wait(self.request.max_wait_ms)

    def begin_with_wait(self, wait_ms: int) -> FetchResponse | Awaitable[FetchResponse] | Later:
        outcome = self._proceed(wait_ms <= 0 or not self.session.partitions)
        if outcome is not None:
            return outcome
        self._timeout = self.node.timeouts.start(wait_ms / 1000, self._time_out)
        return self

    def cancel(self) -> None:
        if self._timeout is not None:
            self._timeout.cancel()
            self._timeout = None
        self._abandon()  # also after a wakeup, because a closed connection never starts `_proceed_slowly`

    def _time_out(self) -> None:
        scheduler = self.context.scheduler
        if scheduler is None:
            self._finish()
        else:
            scheduler.run(FETCH if self.size else IDLE_FETCH, _first_topic(self.rows), self._finish)

    def _finish(self) -> None:
        self._resume(is_last=True)

    def _wake(self) -> None:
        """Continues after a change in a partition. One record may wake hundreds of fetches, so they take turns."""
        scheduler = self.context.scheduler
        if scheduler is None:
            self._resume()
        else:
            scheduler.run(FETCH, _first_topic(self.session.due), self._resume)

    def _resume(self, is_last: bool = False) -> None:
        timeout = self._timeout
        if timeout is None:
            return
        try:
            outcome = self._proceed(is_last)
        except Exception as problem:  # noqa: BLE001 - the connection logs it
            self._abandon()
            outcome = _failed(problem)
        if outcome is not None:
            timeout.cancel()
            self._timeout = None
            self.settle(outcome)

    def _proceed(self, is_last: bool) -> FetchResponse | Awaitable[FetchResponse] | None:
        """Scans the due partitions. Returns None if the fetch must wait, which it never does if `is_last`."""
        session = self.session
        if session.sent_until is not self.sent_until:
            return FetchResponse(session_id=session.id)

        if session.due:
            self.begin_scan()
            due = session.take_due()
            work = self._scan(due)
            if work is not None:
                return self._proceed_slowly(due, work, session.latest_fetch.at + self.request.max_wait_ms / 1000)
        if is_last or self.size >= self.request.min_bytes or self.size >= self.max_bytes or self.is_urgent:
            return self._respond()

        self._yield_at_size = self.size + PASS_BYTES
        if self.size:
            self._hold_memory()
        session.resume = self._wake
        if session.has_changes:
            asyncio.get_running_loop().call_soon(self._wake)
        return None

    async def _proceed_slowly(self, due: list[SessionPartition], first_work: Work, deadline: float) -> FetchResponse:
        """Continues in a task, whose time is charged to the client's request quota."""
        session = self.session
        changed = asyncio.Event()
        enough = min(self.request.min_bytes, self.max_bytes)
        work: Work | None = first_work
        is_last = False
        try:
            while True:
                slow = self._hold_memory()
                if work is not None:
                    await work()
                elif is_last or self.size >= enough or self.is_urgent or slow.has_timed_out:
                    break
                elif not session.has_changes:
                    session.resume = changed.set
                    await wait_for_event(changed, deadline - self.node.clock.monotonic())
                    changed.clear()
                    self._yield_at_size = self.size + PASS_BYTES
                    is_last = not session.has_changes

                if session.sent_until is not self.sent_until:
                    return FetchResponse(session_id=session.id)
                is_last = is_last or self.node.clock.monotonic() >= deadline
                if work is None:
                    self.begin_scan()
                    due = session.take_due()
                work = self._scan(due)

            if slow.is_behind:
                await self.node.read_scheduler.acquire()  # sending old records costs as much as reading them
            return self._respond() if session.sent_until is self.sent_until else FetchResponse(session_id=session.id)
        finally:
            self._abandon()

    def _scan(self, due: list[SessionPartition]) -> Work | None:
        """Scans partitions until none is left, one needs a slow read, or it is time to yield to other requests."""
        while due:
            self._yield_at_size -= _SCAN_BYTES
            if self.size >= self._yield_at_size:
                return self._yield_to_others
            entry = due.pop()
            try:
                work = self.examine(entry)
                if work is not None:
                    return work
            except ApiError as error:
                self.reject(entry, error.code)
        return None

    async def _yield_to_others(self) -> None:
        await sleep(0)
        self._yield_at_size = self.size + PASS_BYTES

    def _hold_memory(self) -> SlowReads:
        """Charges the records that were read from memory, because the fetch holds them while it waits."""
        slow = self._slow = self._slow or self.new_slow_reads()
        slow.hold(self.size)
        return slow

    # -- reading ----------------------------------------------------------------------------------------------------

    def read(self, entry: SessionPartition, partition: Partition, until: int) -> Work | None:
        """Adds the records from the client's position up to `until`, or returns the work that adds some of them."""
        log = partition.log
        position = entry.position
        room = min(position.partition_max_bytes, self.max_bytes - self.size, self.max_from_memory)
        if self.size >= self.max_bytes > 0 and entry not in self.sent_until:
            self.session.due[entry] = False
            self.is_urgent = True
            self.put_changed_offsets(entry, partition)
            return None

        records = log.tail.newest(position.fetch_offset, until, room)
        if position.fetch_offset < log.fillers_until:
            records = None
        if records is None or position.fetch_offset < log.log_start_offset or entry in self.sent_until:
            return partial(self.read_slowly, entry, partition, until, self.max_bytes)

        row = self._put_row(entry, partition, records)
        if self.with_aborted:
            row.aborted_transactions = aborted_of(log.aborted_transactions(position.fetch_offset, until))
        self.sent_until[entry] = until
        size = len(records)
        self.size += size
        entry.topic.traffic.bytes_out += size
        self.count_read(partition, size, is_first=True)
        return None

    async def read_slowly(self, entry: SessionPartition, partition: Partition, until: int, max_bytes: int) -> None:
        """Adds the records that follow those already fetched, within the fetch's limits and `max_bytes`."""
        session = self.session
        slow = self._hold_memory()
        if session.sent_until is not self.sent_until:
            return

        offset = self.sent_until.get(entry, entry.position.fetch_offset)
        gathered = slow.records_of(entry, self.rows.get(entry))
        room = min(entry.position.partition_max_bytes - gathered.size, self.max_bytes - self.size, max_bytes)
        if self.context.has_window and not gathered.size and room < min(self.size, entry.position.partition_max_bytes):
            self.max_bytes = self.size  # otherwise the partition would spend its turn on a small remainder
            room = 0

        if offset != until and (room > 0 or not self.size):
            try:
                read = await slow.read(partition, offset, until, room, self.size)
            except ApiError as error:
                if session.sent_until is self.sent_until:
                    self.reject(entry, error.code)
                return
            if session.sent_until is not self.sent_until:
                return

            if self.context.has_window and read.size > max(self.request.max_bytes, INITIAL_WINDOW):
                self._put_row(entry, partition, BATCH_PREFIX.pack(offset, read.size - BATCH_PREFIX.size))
                self.size = self.max_bytes  # so that this batch stays first in line
            elif read.next_offset > offset:  # also true after a gap without records
                entry.topic.traffic.bytes_out += read.size
                self.count_slow_read(partition, read.size, is_first=entry not in self.sent_until)
                gathered.add(read.buffers, read.size, aborted_of(read.aborted))
                self._put_row(entry, partition, b"")
                offset = self.sent_until[entry] = min(read.next_offset, until)
                self.size += read.size
                if isinstance(read, LogRegion):  # the kernel sends it
                    self._yield_at_size += read.size
            if self.context.has_window and offset != until and self.size and room < entry.position.partition_max_bytes:
                self.max_bytes = self.size  # searching the other logs for a batch that fits costs more than a new piece

        if offset != until:
            session.due[entry] = False
            self.is_urgent = self.is_urgent or self.size > 0  # waiting would not bring the rest
        self.put_changed_offsets(entry, partition)

    # -- rows and the response --------------------------------------------------------------------------------------

    def put_changed_offsets(self, entry: SessionPartition, partition: Partition) -> None:
        """Adds a row without records, unless the client already has the partition's state."""
        if (
            partition.replica.high_watermark != entry.sent_high_watermark
            or partition.log.log_start_offset != entry.sent_log_start
        ):
            if entry in self.sent_until:
                self._hold_memory().records_of(entry, self.rows[entry])
            self._put_row(entry, partition, b"")

    def _put_row(self, entry: SessionPartition, partition: Partition, records: Buffer) -> PartitionData:
        entry.idle_row = None
        entry.sent_high_watermark = high_watermark = partition.replica.high_watermark
        entry.sent_log_start = log_start = partition.log.log_start_offset
        self.rows[entry] = row = PartitionData(
            partition_index=entry.position.partition,
            high_watermark=high_watermark,
            last_stable_offset=partition.log.last_stable_offset(high_watermark),
            log_start_offset=log_start,
            records=records,
        )
        return row

    def put_status_row(self, entry: SessionPartition, error: ErrorCode = ErrorCode.NONE) -> PartitionData:
        """Adds and returns a status-only row in place of the partition's records.

        Each scan repeats it while it applies.
        """
        self.sent_until.pop(entry, None)
        if self._slow is not None:
            self._slow.gathered.pop(entry, None)
        self.session.due[entry] = False

        if entry.partition is None:
            row = self.rows[entry] = PartitionData(partition_index=entry.position.partition)
        else:
            row = self._put_row(entry, entry.partition, b"")
        if error is not ErrorCode.NONE:
            row.error_code = int(error)
            row.high_watermark = entry.sent_high_watermark = NOT_SENT
        return row

    def reject(self, entry: SessionPartition, error: ErrorCode) -> None:
        """Responds immediately with an error. Old clients get a retriable one instead of KAFKA_STORAGE_ERROR."""
        if error is ErrorCode.KAFKA_STORAGE_ERROR and self.context.api_version < _STORAGE_ERROR_SINCE:
            error = ErrorCode.NOT_LEADER_OR_FOLLOWER
        elif has_zero_topic_id(entry.topic.name, entry.topic.id, self.context.api_version):
            error = ErrorCode.UNKNOWN_TOPIC_ID
        self.put_status_row(entry, error)
        entry.topic.traffic.failed_fetches += 1
        self.is_urgent = True

    def _respond(self) -> FetchResponse:
        if self._slow is not None:
            self._slow.finish(self.rows)
        if self.is_urgent:
            self.session.move_served_to_end()

        is_full = self.request.session_epoch <= INITIAL_EPOCH
        if self.rows:
            self.context.connection.fetched_topic = _first_topic(self.rows)
        self.session.answered_at = self.node.clock.monotonic()
        response = self.session.respond(self.rows, self.context.api_version, is_full=is_full)
        response.throttle_time_ms = self.throttle_time_ms()
        if self.is_urgent and self.node.hints is not None:
            self.node.hints.add_to_fetch(self.context, response)
        return response

    def _abandon(self) -> None:
        """Releases the session and memory of a fetch that ends without a response."""
        if self.session.sent_until is self.sent_until and self.session.has_pending_fetch:
            self.session.withdraw()
        if self._slow is not None:
            self._slow.held.clear()


def _first_topic(entries: Iterable[SessionPartition]) -> str | int | None:
    for entry in entries:
        return entry.topic.name or entry.topic.id.int
    return None


async def _failed(problem: Exception) -> FetchResponse:
    raise problem
