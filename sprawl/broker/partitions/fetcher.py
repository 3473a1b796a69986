"""The replica fetcher, which fetches all partitions that this broker follows from one leader, on one connection.

It appends to their logs, or truncates them at the diverging epoch in the fetch response (KIP-595). A partition is
fetched from an offset only once everything below is durable here, because the leader treats the fetch as an
acknowledgement. An error in one partition does not block the others.

Partitions that have not changed since the last fetch cost nothing. Fetched records and new roles count as changes, and
the log reports its own (`LogOwner.log_changed`).
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import Final

from sprawl.base.contract.diagnosis import counted
from sprawl.base.runtime import Clock
from sprawl.base.runtime.tasks import cancel_all, restarting
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.peers import PeerConnections
from sprawl.base.wire.produce_window import ProduceWindow
from sprawl.broker.partitions.fetch_requests import FetchKey, FetchRequests, ReplicaFetchSettings, fetch_key
from sprawl.broker.partitions.followed import SESSION_LOST, FollowedPartitions
from sprawl.broker.partitions.insync import DISK_FULL_EPOCH
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.replica import NO_LEADER, Replica
from sprawl.broker.partitions.throttle import ReplicationThrottle
from sprawl.storage.cleanup.snapshots import SNAPSHOT_TOPICS, find_replay_range
from sprawl.storage.files.volume import SLICE_BYTES
from sprawl.storage.log.log import Log
from sprawl_protocol.batches import HEADER_SIZE, empty_batch, empty_batches
from sprawl_protocol.buffers import cut
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.messages import FetchPartition, FetchResponse, PartitionData
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import BatchHeader, check_crc, read_header

log = logging.getLogger(__name__)

CHANNEL: Final = "replicas"
_TIMEOUT_MARGIN: Final = 2.0
"""Seconds beyond `max_wait_ms` after which a fetch times out."""
_SMALL_FETCH_SECONDS: Final = 5.0
"""Time for which fetch sizes stay limited after in-sync partitions received records.

Producers wait for each such fetch.
"""
_BATCHES_PER_ITERATION: Final = 500
"""Number of batches appended per event loop iteration, which takes about 3 ms even if they are small."""
_FAST_PATH_BYTES: Final = _BATCHES_PER_ITERATION * HEADER_SIZE
"""A size up to which records cannot contain more than `_BATCHES_PER_ITERATION` batches."""
_NO_DIVERGENCE: Final = PartitionData().diverging_epoch
"""The default `diverging_epoch`, which all rows without that tagged field share."""
_STALE_METADATA_ERRORS: Final = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
    }
)
"""Errors that are normal for a moment while a topic is created or deleted, or a leader changes."""


class ReplicaFetcher:
    """Replicates partitions from one leader."""

    def __init__(
        self,
        node_id: int,
        leader: int,
        peers: PeerConnections,
        clock: Clock,
        broker_epoch: Callable[[], int],
        throttle: ReplicationThrottle,
        pace: ReplicaFetchSettings,
        window: ProduceWindow,
    ) -> None:
        self._window = window
        self._leader = leader
        self._throttle = throttle
        self._peers = peers
        self._clock = clock
        self._broker_epoch = broker_epoch
        self._pace = pace
        self._requests = FetchRequests(node_id, pace)
        self._followed = FollowedPartitions[Partition](self._requests, clock, pace.backoff)
        self._catching_up: dict[FetchKey, Partition] = {}
        """Partitions that are not in the ISR yet, and may be throttled."""
        self._throttle_state = throttle.state
        """The throttle's state at the last check. A change rechecks all partitions in `_catching_up`."""
        self._full: set[FetchKey] = set()
        """Partitions whose appends failed because the disk is full."""
        self._in_sync_bytes = 0
        self._in_sync_at = -inf
        """Size and time of the latest records for in-sync partitions, tracked while others are catching up."""

    def __len__(self) -> int:
        return len(self._followed.all)

    def add(self, partition: Partition) -> None:
        """Starts following a partition, or continues in a new role."""
        self._followed.add(fetch_key(partition.topic_id, partition.index), partition)
        self._followed.expect_new_leader()

    def remove(self, partition: Partition) -> None:
        key = fetch_key(partition.topic_id, partition.index)
        self._followed.remove(key)
        self._catching_up.pop(key, None)
        self._full.discard(key)

    def log_changed(self, key: FetchKey) -> None:
        """Rechecks a partition before the next fetch, because its log has changed locally."""
        self._followed.changed(key)

    async def run(self) -> None:
        requests = self._requests
        while True:
            undurable = self._check_changes()
            if not requests.positions:
                await self._followed.back_off()
                continue

            request = requests.request(DISK_FULL_EPOCH if self._full else self._broker_epoch())
            if self._catching_up and self._clock.monotonic() - self._in_sync_at < _SMALL_FETCH_SECONDS:
                request.max_bytes = min(request.max_bytes, 2 * (SLICE_BYTES + self._in_sync_bytes))

            response: FetchResponse | None
            try:
                if undurable:
                    self._peers.prepare(self._leader, request, channel=CHANNEL)  # while the disk syncs
                    if not await self._are_durable(undurable):
                        requests.forget()
                        continue
                response = await self._peers.request(
                    self._leader,
                    request,
                    expect=FetchResponse,
                    timeout=self._pace.max_wait_ms / 1000 + _TIMEOUT_MARGIN,
                    channel=CHANNEL,
                )
            except ClientError as problem:
                log.debug(
                    "broker %d, the leader of %s, does not respond, retrying: %s",
                    self._leader,
                    counted(len(self), "partition"),
                    problem,
                )
                response = None

            if response is None:
                requests.forget()
                await self._followed.back_off()
                continue
            if response.error_code:
                requests.forget()
                error = ErrorCode(response.error_code)
                if error not in SESSION_LOST:
                    log.warning("leader %d rejects fetches, retrying: %s", self._leader, error.name)
                    await self._followed.back_off()
                continue

            if response.throttle_time_ms < 0:
                self._window.record_leader_state(-response.throttle_time_ms, self._clock.monotonic())
            await self._apply_response(response)
            requests.answered(response.session_id)

    def _check_changes(self) -> list[tuple[Partition, int]]:
        """Computes the fetch positions of changed partitions.

        Returns the partitions that must be fsynced first, because a fetch acknowledges all records below its position.
        That includes records that this broker recently appended as the leader.
        """
        undurable: list[tuple[Partition, int]] = []
        changes = self._followed.take_changes()
        paused = self._followed.paused
        if self._catching_up:
            before = self._throttle_state
            self._throttle_state = self._throttle.state
            if self._throttle_state != before:
                changes = {**self._catching_up, **changes}

        for key, partition in changes.items():
            replica = partition.replica
            log_ = partition.log
            if log_.full:
                self._full.add(key)
            elif self._full:
                self._full.discard(key)

            if not replica.in_isr:
                if not self._catching_up:
                    self._throttle_state = self._throttle.state
                self._catching_up[key] = partition
            elif self._catching_up:
                self._catching_up.pop(key, None)

            if (
                replica.leader != self._leader
                or (paused and key in paused)
                or log_.damaged is not None  # `Repair` comes first
                or replica.disputed is not None
                or replica.awaits_loss_check
                or self._throttle.is_throttled(partition)
            ):
                self._requests.remove(key)
                continue

            end = log_.log_end_offset
            limit = self._throttle.max_fetch_bytes(partition)
            self._requests.fetch_from(key, end, replica.leader_epoch, log_.last_epoch, replica.start_for_leader, limit)
            if log_.durable_offset < end:
                undurable.append((partition, end))
        return undurable

    async def _are_durable(self, fetched: Sequence[tuple[Partition, int]]) -> bool:
        """Waits for fsyncs. Returns False if a log then lacks records below its fetch offset."""
        durable = True
        for partition, end in fetched:
            if partition.log.durable_offset >= end and partition.log.failed is None:
                continue  # one fsync usually covers all partitions

            key = fetch_key(partition.topic_id, partition.index)
            try:
                await partition.replica.until_durable()
            except ApiError as problem:
                log.warning("%s: %s", partition, problem)
                self._followed.pause(key)
            else:
                if partition.log.durable_offset >= end:
                    continue
            self.log_changed(key)
            durable = False
        return durable

    # -- processing responses ---------------------------------------------------------------------------------------

    async def _apply_response(self, response: FetchResponse) -> None:
        """Appends the batches of all partitions in one pass. Only appends that may wait take their replica's lock."""
        failed: dict[object, list[tuple[Partition, Exception]]] = {}
        last_seen_ms = self._clock.expiry_ms()
        steps = 0
        in_sync_bytes = 0
        for key, partition, position, data in self._followed.answered(response):
            if self._catching_up and data.records:
                if key in self._catching_up:
                    partition.log.flusher.is_catching_up = True
                else:
                    in_sync_bytes += len(data.records)

            if steps >= _BATCHES_PER_ITERATION:
                steps = 0
                await sleep(0)
            steps += 2  # a partition takes as long as two batches

            try:
                if not _only_appends(partition, data) or not self._matches_request(partition, position):
                    self._followed.changed(key)
                    async with partition.replica.lock:
                        steps += await self._apply_partition(partition, position, data)
                    continue
                if data.records:  # a high watermark alone does not change what is fetched next
                    self._followed.changed(key)
                    self._throttle.record_fetched(partition, len(data.records))
                    steps += _append_some(partition, data.records, 0, fills_gaps=False, last_seen_ms=last_seen_ms)[1]
                partition.replica.adopt_leader_offsets(data.high_watermark, data.log_start_offset)
            except (ApiError, ProtocolError, OSError, ValueError) as problem:
                kind = problem.code if isinstance(problem, ApiError) else type(problem)
                failed.setdefault(kind, []).append((partition, problem))
                self._followed.changed(key)
                self._followed.pause(key)

        if in_sync_bytes:
            self._in_sync_bytes = in_sync_bytes
            self._in_sync_at = self._clock.monotonic()
        for cause, failures in failed.items():  # thousands of log lines would block the event loop
            first, reason = failures[0]
            others = f" and {len(failures) - 1} others" if len(failures) > 1 else ""
            level = logging.INFO if cause in _STALE_METADATA_ERRORS else logging.WARNING
            log.log(level, "%s%s: fetch from the leader failed, retrying: %s", first, others, reason)

    def _matches_request(self, partition: Partition, position: FetchPartition) -> bool:
        """Returns False if the leader has changed since the request, or a full disk has rolled back records."""
        replica = partition.replica
        if (
            replica.leader != self._leader
            or replica.leader_epoch != position.current_leader_epoch
            or replica.insync is not None
        ):
            return False
        return partition.log.log_end_offset == position.fetch_offset

    async def _apply_partition(self, partition: Partition, position: FetchPartition, data: PartitionData) -> int:
        """Applies one partition's response, and returns its batch count.

        Raises `ApiError`, `ProtocolError`, `OSError`.
        """
        if not self._matches_request(partition, position):
            return 0
        if data.error_code:
            await self._handle_error(partition, data)
            return 0
        if data.diverging_epoch.epoch >= 0 or data.diverging_epoch.end_offset >= 0:
            await self._truncate(partition, data.diverging_epoch.epoch, data.diverging_epoch.end_offset)
            return 0

        batches = 0
        if data.records:
            self._throttle.record_fetched(partition, len(data.records))
            if partition.log.full:
                # The leader's log start still counts: deleting records makes room.
                self._followed.pause(fetch_key(partition.topic_id, partition.index))
            else:
                await begin_with_batch(partition, data.records, data.log_start_offset)
                batches = await append_fetched(partition, data.records)
        partition.replica.adopt_leader_offsets(data.high_watermark, data.log_start_offset)
        return batches

    async def _handle_error(self, partition: Partition, data: PartitionData) -> None:
        """Recovers from a partition's fetch error, if possible. Raises `ApiError`, `OSError`."""
        match ErrorCode(data.error_code):
            case ErrorCode.OFFSET_OUT_OF_RANGE:
                await self._out_of_range(partition, data)
            case ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE:
                await self._restart_at_tier_end(partition, data)
            case error:
                raise ApiError(error, f"broker {self._leader} returned {error.name}")

    async def _truncate(self, partition: Partition, epoch: int, end_offset: int) -> None:
        """Truncates the log where it diverges from the leader's, and first saves any committed records."""
        found, end = partition.unified_log.epoch_end(epoch)
        target = min(end, end_offset) if found == epoch else end
        target = max(min(target, partition.log.log_end_offset), partition.log.log_start_offset)
        partition.replica.check_truncation(target)
        lost = partition.log.log_end_offset - target
        log.info(
            "%s: truncated %d records from offset %d onward, because the leader does not have them",
            partition,
            lost,
            target,
        )

        leader_epoch = partition.leader_epoch
        # The high watermark may be outdated, so that an unclean leader can also lack committed records above it.
        is_committed = target < partition.high_watermark
        if is_committed or (lost and partition.log.last_epoch < partition.replica.unclean_epoch):
            if partition.log.damaged is not None:
                return  # `Repair` comes first, and keeps a copy
            copy = await partition.log.truncation.export_from(target)
            if partition.leader_epoch != leader_epoch:
                return  # the next leader may have the records
            log.log(
                logging.ERROR if is_committed else logging.WARNING,
                "%s: %s from offset %d to %d are lost, because the new leader lacks them after an unclean election, a "
                "recovery or a power failure. A copy for `sprawl-admin topic import` is in: %s",
                partition,
                "committed records" if is_committed else "records that may have been committed",
                target,
                partition.high_watermark if is_committed else target + lost,
                copy,
            )

        # Only committed tombstones expire, so an in-sync follower has seen them all. A later recorded expiry is left
        # over from before an unclean election.
        misses_expiry = partition.log.log_start_offset < target < partition.log.bounds.current.expired_until
        misses_expiry = misses_expiry and (is_committed or not partition.replica.in_isr)
        loses_state = misses_expiry or await _truncation_loses_state(partition, target)
        if partition.leader_epoch != leader_epoch:
            return  # the next leader may have the records
        if loses_state:
            await self._refetch(partition)
        else:
            await partition.replica.truncate_to(target)

    async def _refetch(self, partition: Partition) -> None:
        start = partition.log.log_start_offset
        copy = await partition.log.damage.copies.begin()
        log.warning(
            "%s: fetching the whole log from broker %d, which may lack records that compaction has relied on; "
            "the old segments are in %s",
            partition,
            self._leader,
            copy,
        )
        await partition.replica.reset_to(start, keep_in=copy)

    async def _out_of_range(self, partition: Partition, data: PartitionData) -> None:
        """Restarts the log if the leader's starts past this one's end, because the gap can never be fetched.

        After an unclean election, the leader's log may instead end before this one starts. An empty log is restarted
        then too, because it would otherwise count as in sync without the records in between.
        """
        may_restart = partition.log.log_start_offset == partition.log.log_end_offset and data.log_start_offset >= 0
        if data.log_start_offset <= partition.log.log_end_offset and not may_restart:
            raise ApiError(
                ErrorCode.OFFSET_OUT_OF_RANGE,
                f"the leader does not have offset {partition.log.log_end_offset}, and did not report its log start "
                "offset",
            )

        log.info(
            "%s: replaced by an empty log at offset %d, where the leader's log begins", partition, data.log_start_offset
        )
        await partition.replica.reset_to(data.log_start_offset)

    async def _restart_at_tier_end(self, partition: Partition, data: PartitionData) -> None:
        """Continues at the end of the cloud tier, because the next records exist only there."""
        remote_log = partition.unified_log.remote_log
        beginning = None if remote_log is None else remote_log.resume_point_now()
        if beginning is None or beginning.offset <= partition.log.log_end_offset:
            raise ApiError(
                ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE,
                f"records after offset {partition.log.log_end_offset} are in the cloud tier; looking up the tier's "
                "end offset",
            )

        start = max(partition.log.local_start_offset, data.log_start_offset)
        if remote_log is not None and not remote_log.can_replace(start, partition.high_watermark):
            raise ApiError(
                ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE,
                f"waiting until the cluster's bucket has the records from offset {start} onward",
            )

        if all(epoch < partition.replica.unclean_epoch for epoch, _ in beginning.epochs):
            # The leader may lack their markers. They have ended, and the tier lists those that were aborted.
            beginning.producers.end_open_transactions()

        log.info(
            "%s: starting at offset %d, because earlier records are in the cloud tier", partition, beginning.offset
        )
        await partition.replica.reset_to_tier_end(beginning, max(data.log_start_offset, 0))


def _only_appends(partition: Partition, data: PartitionData) -> bool:
    """Returns True if the fast path applies: the response has only a few batches, and the log can append them now."""
    log_ = partition.log
    if data.error_code or data.diverging_epoch is not _NO_DIVERGENCE or log_.full or partition.replica.lock.locked():
        return False
    return not data.records or (len(data.records) <= _FAST_PATH_BYTES and _has_records(log_, data.log_start_offset))


def _has_records(log_: Log, leader_start: int) -> bool:
    return max(log_.log_start_offset, leader_start) < log_.log_end_offset


async def _truncation_loses_state(partition: Partition, target: int) -> bool:
    """Returns True if a truncation may remove the snapshot that has replaced the earlier records of a coordinator.

    The replica would then lack state that the leader has. Raises `ApiError`, `ProtocolError`.
    """
    log_ = partition.log
    has_all_history = len(log_.segments) == 1 and log_.log_start_offset == 0  # the active segment is never compacted
    if log_.topic not in SNAPSHOT_TOPICS or has_all_history or target <= log_.log_start_offset:
        return False
    if target < partition.high_watermark:
        return True  # even without gaps, because a compaction may be running
    if partition.replica.in_isr or log_.damaged is not None:
        return False  # the leader has all committed records, or the repair fetches the whole log
    # After a crash, the high watermark may be lower than it was during a compaction.
    return (await find_replay_range(log_, target)).has_gaps


async def begin_with_batch(partition: Partition, records: Buffer, leader_start: int = -1) -> None:
    """Makes an empty log start at its first batch. Raises `ApiError`, `ProtocolError`, `OSError`.

    The leader's log start offset may be inside a batch, because DeleteRecords accepts any offset. A log whose records
    the leader has deleted counts as empty, because its batch boundaries may differ after an unclean election.
    """
    log_ = partition.log
    if _has_records(log_, leader_start):
        return
    first = read_header(records)
    if 0 <= first.base_offset < log_.log_end_offset < first.next_offset and not _is_compacted_away(first):
        await partition.replica.reset_to(first.base_offset)


async def append_fetched(partition: Partition, records: Buffer, *, fills_gaps: bool = False) -> int:
    """Appends whole batches from the log end offset, yielding to other tasks in between, and returns their count.

    Kafka's compaction leaves gaps between batches. With `fills_gaps`, an empty batch fills each one, as in Sprawl's own
    compacted logs, so that the rest of the broker needs no special case.

    Raises `ApiError` or `ProtocolError`, in which case the batches before the invalid one may have been appended.
    """
    buffer = memoryview(records)  # the log copies batches that would keep much more memory alive
    position = 0
    batches = 0
    while position < len(buffer):
        if position:
            end = partition.log.log_end_offset
            await sleep(0)
            if partition.log.log_end_offset != end:
                break  # a full disk has rolled records back, so the next fetch repeats them
        position, appended = _append_some(partition, buffer, position, fills_gaps=fills_gaps)
        batches += appended
    return batches


def _append_some(
    partition: Partition, buffer: Buffer, position: int, *, fills_gaps: bool, last_seen_ms: int | None = None
) -> tuple[int, int]:
    """Appends up to `_BATCHES_PER_ITERATION` batches past the log end. Returns the next position and the count.

    See `Log.append_batch` for `last_seen_ms`. Raises like `append_fetched`.
    """
    if fills_gaps:
        fill_gap(partition, read_header(buffer, position).base_offset)

    end = partition.log.log_end_offset
    begin = position
    leader_epoch = partition.leader_epoch
    found: list[tuple[int, BatchHeader]] = []
    expected = end
    while position < len(buffer) and len(found) < _BATCHES_PER_ITERATION:
        header = read_header(buffer, position)
        if fills_gaps and header.base_offset > expected:
            break

        next_offset = header.next_offset
        is_new = next_offset > end or bool(found)
        if is_new and not check_crc(buffer, position, header):
            raise ProtocolError(f"the batch at offset {header.base_offset} has a wrong checksum")
        if header.partition_leader_epoch > leader_epoch:
            # The sender follows another leader by now, and may have truncated records that are still here.
            raise ApiError(
                ErrorCode.UNKNOWN_LEADER_EPOCH,
                f"the batch at offset {header.base_offset} has leader epoch {header.partition_leader_epoch}, which is "
                "newer than the follower's current leader epoch",
            )

        if not found and header.base_offset < end < next_offset and _is_compacted_away(header):
            _append_rest(partition, header)
            is_new = False
            end = next_offset
        if is_new:
            found.append((position - begin, header))
        else:
            begin = position + header.size
        expected = max(next_offset, end)
        position += header.size

    if found:
        partition.log.append_replicated(cut(buffer, begin, position), found, last_seen_ms=last_seen_ms)
        partition.replicated_batches += len(found)
        partition.replicated_bytes += position - begin
    return position, len(found)


def fill_gap(partition: Partition, offset: int) -> None:
    """Advances the log end to `offset` by appending empty batches. Raises `ApiError`."""
    log_ = partition.log
    for batch in empty_batches(log_.log_end_offset, offset, max(log_.last_epoch, 0)):
        log_.append_replicated(memoryview(batch), [(0, read_header(batch, 0))])


def _is_compacted_away(header: BatchHeader) -> bool:
    """Returns True for the empty batch that compaction leaves in place of one or more whole batches."""
    return header.record_count == 0 and header.producer_id < 0


def _append_rest(partition: Partition, header: BatchHeader) -> None:
    """Appends the part of an empty batch that is past the log end.

    The leader has compacted several batches into this one, and this replica's log ends between them.
    """
    rest = memoryview(empty_batch(partition.log.log_end_offset, header.next_offset, header.partition_leader_epoch))
    partition.log.append_replicated(rest, [(0, read_header(rest, 0))])


class ReplicaFetchers:
    """Owns a broker's fetchers, one for each leader that it follows."""

    def __init__(self, node_id: int, new_fetcher: Callable[[int], ReplicaFetcher]) -> None:
        """Starts without fetchers. `new_fetcher` is called with the leader to follow."""
        self._node_id = node_id
        self._new_fetcher = new_fetcher
        self._running: dict[int, tuple[ReplicaFetcher, asyncio.Task[None]]] = {}
        self._leader_of: dict[Partition, int] = {}

    def update(self, partition: Partition) -> None:
        """Follows the partition's current leader, if that is another broker."""
        replica = partition.replica
        leader = NO_LEADER if partition.leading or replica.leader == self._node_id else replica.leader
        before = self._leader_of.get(partition, NO_LEADER)
        if before not in (NO_LEADER, leader):
            self.remove(partition)
        if leader != NO_LEADER:
            self._leader_of[partition] = leader
            self._fetcher(leader).add(partition)

    def remove(self, partition: Partition) -> None:
        """Stops fetching a partition that this broker no longer hosts."""
        leader = self._leader_of.pop(partition, NO_LEADER)
        if leader != NO_LEADER and leader in self._running:
            self._running[leader][0].remove(partition)

    def log_changed(self, replica: Replica) -> None:
        """Reports a local change of the log to the leader, with the next fetch."""
        running = self._running.get(replica.leader)
        if running is not None:
            running[0].log_changed(fetch_key(replica.log.topic_id, replica.log.partition))

    def _fetcher(self, leader: int) -> ReplicaFetcher:
        running = self._running.get(leader)
        if running is None:
            fetcher = self._new_fetcher(leader)
            task = restarting(partial(self._follow, leader), f"follow broker {leader}")
            running = self._running[leader] = (fetcher, task)
        return running[0]

    async def _follow(self, leader: int) -> None:
        """Runs a fetcher, and replaces it after a failure because it may have lost track of what is durable."""
        fetcher, task = self._running[leader]
        try:
            await fetcher.run()
        except Exception:
            successor = self._new_fetcher(leader)
            self._running[leader] = (successor, task)
            for partition, followed in self._leader_of.items():
                if followed == leader:
                    fetcher.remove(partition)
                    successor.add(partition)
            raise

    async def stop(self) -> None:
        tasks = [task for _, task in self._running.values()]
        self._running.clear()
        await cancel_all(tasks)
