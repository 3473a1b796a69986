"""Fetches the records of mirrors from one source broker, using one fetch session.

It covers the partitions that this broker leads locally and that the source broker leads remotely, and appends their
batches unchanged. The high watermark, followers and consumers work as they do for produced records.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.client.topic_client import EARLIEST, LATEST, Leader, check, error_code, fetch_of, offsets_of
from sprawl.base.contract.link_calls import MirrorGap
from sprawl.base.runtime import Clock
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.fetch_requests import (
    FetchKey,
    FetchRequests,
    ReplicaFetchSettings,
    fetch_key,
    topic_id_of,
)
from sprawl.broker.partitions.fetcher import append_fetched, begin_with_batch, fill_gap
from sprawl.broker.partitions.followed import SESSION_LOST, FollowedPartitions
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.features.links.arrivals import Arrivals
from sprawl.features.links.epoch_shift import EpochShift
from sprawl.features.links.mirror_steps import (
    Append,
    BeginAt,
    FetchBounds,
    FillGap,
    LocateAgain,
    MirrorEnd,
    RecordEpoch,
    SkipTo,
    Step,
    StopMirroring,
    Truncate,
    TryLater,
    next_step,
    within_bounds,
)
from sprawl.features.links.old_formats import converted, has_old_format
from sprawl.features.links.rate import LinkRate
from sprawl.features.links.source import SourceCluster
from sprawl.features.links.staleness import LOST_SUCCESSORS, MirrorFreshness, why_stale
from sprawl_protocol.batches import LOG_OVERHEAD, end_of_whole, headers, stamp
from sprawl_protocol.errors import ApiError, ProtocolError
from sprawl_protocol.messages import (
    FetchRequest,
    FetchResponse,
    PartitionData,
)
from sprawl_protocol.records import read_header

log = logging.getLogger(__name__)

_CHANNEL: Final = "fetch"
_WAIT_MS: Final = 500
_TIMEOUT: Final = 30.0
_BACKOFF: Final = 0.5
"""Seconds until a partition is fetched again after an error."""
_MAX_BYTES: Final = 16 * 1024 * 1024
_PARTITION_MAX_BYTES: Final = 1024 * 1024
_BYTES_PER_YIELD: Final = 64 * 1024
"""Bytes appended before yielding to the event loop. With the smallest batches, that takes about 5 ms."""
_PARTITION_BYTES: Final = 512
"""Fixed cost per partition in bytes, because an empty response takes time too."""


@dataclass(frozen=True, slots=True)
class MirrorEvents:
    """The callbacks through which a fetcher reports to its owner."""

    moved: Callable[[TopicIdPartition], None]
    """Called if the broker no longer leads the partition at the source, or does not respond."""
    new_epoch: Callable[[Partition], Awaitable[None]]
    """Asks the controller for a new leader epoch of this node. Raises `ApiError`, `ClientError`."""
    stop: Callable[[Partition, str], Awaitable[None]]
    """Stops a mirror that cannot continue without an operator. Raises `ApiError`, `ClientError`."""
    record: Callable[[str, str, str], None]
    """Records an event with its kind, subject and reason."""
    follows_start: Callable[[str], bool]
    """Returns True if the topic follows the source's log start offset, instead of its own retention."""
    stale: Callable[[Partition, str], Awaitable[None]]
    """Marks a mirror that may have missed deletions. Raises `ApiError`, `ClientError`."""
    gap: Callable[[MirrorGap], Awaitable[None]]
    """Stores a gap through the controller. Raises `ApiError`, `ClientError`."""


@dataclass(slots=True)
class MirrorPartition:
    """The source-side state of a mirror partition that this broker leads."""

    partition: Partition
    shift: EpochShift = field(default_factory=EpochShift)
    """Maps local leader epochs to those of the source."""
    last_epoch: int | None = None
    """The source's epoch for the last local record, if the source reported it. If None, it is derived from the log."""
    epoch: int = -1
    """The local leader epoch."""
    source_epoch: int = -1
    """Leader epoch at the source."""
    skip_to: int = 0
    """The next fetch offset, if the local log ends before it. The batch at that offset may begin earlier."""
    source_end: int = -1
    """High watermark at the source, as of the latest response; -1: unknown."""
    problem: str = ""
    """Reason why the latest records could not be appended."""
    arrivals: Arrivals = field(default_factory=Arrivals)
    """Records that arrived at the source while this broker was mirroring it."""
    progress: MirrorFreshness = field(init=False)
    behind_since: float | None = None
    """Time since which the mirror has been lagging, as of the last check."""

    def __post_init__(self) -> None:
        self.progress = MirrorFreshness(self.partition.log)

    @property
    def last_fetched_epoch(self) -> int:
        """Returns the source's leader epoch of the last record here; -1 if there is none."""
        if self.last_epoch is not None:
            return self.last_epoch
        epoch = self.partition.log.last_epoch
        return epoch if epoch < 0 else self.shift.to_there(epoch)

    @property
    def next_offset(self) -> int:
        return max(self.partition.log.log_end_offset, self.skip_to)

    def seconds_behind(self, now: float) -> float:
        """Returns the seconds for which the mirror has been lagging."""
        if not self.problem and self.partition.log.log_end_offset >= self.source_end >= 0:
            self.behind_since = None
        elif self.behind_since is None:
            self.behind_since = now
        return 0.0 if self.behind_since is None else now - self.behind_since


class MirrorFetcher:
    def __init__(self, source: SourceCluster, broker: int, events: MirrorEvents, clock: Clock, rate: LinkRate) -> None:
        self._rate = rate
        self._source = source
        self._broker = broker
        self._events = events
        self._clock = clock
        pace = ReplicaFetchSettings(
            _WAIT_MS, max_bytes=rate.max_bytes(_MAX_BYTES), partition_max_bytes=rate.max_bytes(_PARTITION_MAX_BYTES)
        )
        self._requests = FetchRequests(-1, pace)
        self._followed = FollowedPartitions[MirrorPartition](self._requests, clock, _BACKOFF)
        self._names: dict[UUID, str] = {}
        self._ids: dict[str, UUID] = {}
        self._pending_log_starts: dict[FetchKey, int] = {}
        """The source's log start offsets that have not been applied locally yet."""
        self._removed_partitions: set[FetchKey] = set()
        """Partitions removed since the last request, which are still in the source's fetch session."""

    def follow(self, key: TopicIdPartition, mirror: MirrorPartition) -> None:
        self._followed.add(fetch_key(*key), mirror)
        self._names[key[0]] = mirror.partition.topic
        self._ids[mirror.partition.topic] = key[0]

    def leave(self, key: TopicIdPartition) -> None:
        self._followed.remove(fetch_key(*key))
        self._removed_partitions.add(fetch_key(*key))

    async def run(self) -> None:
        """Fetches until it is cancelled."""
        requests = self._requests
        while True:
            self._check_changes()
            if not requests.positions:
                await self._followed.back_off()
                continue
            if not requests.positions.keys().isdisjoint(self._removed_partitions):
                requests.forget()  # in the old session, the source would not tell the end of an idle partition again
            self._removed_partitions.clear()
            request = self._with_names(requests.request(-1))
            try:
                answer = await self._source.ask(
                    request, FetchResponse, self._broker, channel=_CHANNEL, timeout=_TIMEOUT
                )
            except ClientError as problem:
                await self._fail_all(str(problem))
                continue
            if answer.error_code in SESSION_LOST:
                requests.forget()
                await sleep(0)
                continue
            if answer.error_code:
                await self._fail_all(f"the source returned {error_code(answer.error_code).name}")
                continue
            await self._handle_response(answer)
            self._follow_starts()
            requests.answered(answer.session_id)
            copied = sum(len(data.records or b"") for topic in answer.responses for data in topic.partitions)
            pause = max(self._rate.spend(copied, self._clock.monotonic()), answer.throttle_time_ms / 1000)
            if pause:
                await sleep(pause)

    async def _fail_all(self, reason: str) -> None:
        """Ends the session after a fetch that failed as a whole. The lag of its partitions is unknown now."""
        log.debug("cannot fetch from broker %d of the source, retrying: %s", self._broker, reason)
        self._requests.forget()
        for key, mirror in list(self._followed.all.items()):
            mirror.problem = reason
            self._events.moved((topic_id_of(key), key[1]))
        await sleep(_BACKOFF)

    def _with_names(self, request: FetchRequest) -> FetchRequest:
        """Adds the names of topics, which Kafka before 3.1 needs."""
        for topic in request.topics:
            topic.topic = self._names[topic.topic_id]
        for forgotten in request.forgotten_topics_data:
            forgotten.topic = self._names[forgotten.topic_id]
        return request

    def _check_changes(self) -> None:
        for key, mirror in self._followed.take_changes().items():
            if key in self._followed.paused or not mirror.partition.leading:
                self._requests.remove(key)
                continue
            self._requests.fetch_from(key, mirror.next_offset, mirror.source_epoch, mirror.last_fetched_epoch, -1)

    # -- responses --------------------------------------------------------------------------------------------------

    async def _handle_response(self, answer: FetchResponse) -> None:
        for topic in answer.responses:
            if topic.topic:  # Kafka before 3.1 responds with names
                topic.topic_id = self._ids[topic.topic]
        size = 0
        for key, mirror, place, data in self._followed.answered(answer):
            self._followed.changed(key)
            size += _PARTITION_BYTES + len(data.records or b"")
            if size > _BYTES_PER_YIELD:
                size = 0
                await sleep(0)
            partition = mirror.partition
            try:
                is_old = has_old_format(data.records)
                if is_old:
                    epoch = mirror.shift.to_there(max(partition.log.last_epoch, 0))  # these records have none
                    data.records = await self._source.in_thread(
                        partial(converted, data.records or b"", place.fetch_offset, epoch)
                    )
                step = next_step(_end_of(mirror), data)
                bounds = None
                if isinstance(step, FetchBounds):  # runs without the lock, which blocks all local metadata changes
                    bounds = await self._bounds(partition, mirror.source_epoch)
                    if await self._ends_in_old_format(mirror, *bounds):
                        mirror.last_epoch = -1
                        continue
                async with partition.replica.lock:
                    follows = partition.leading and partition.config.sprawl_link  # it may have been promoted
                    if follows and mirror.next_offset == place.fetch_offset:
                        end = _end_of(mirror)
                        step = next_step(end, data) if bounds is None else within_bounds(end, *bounds)
                        if bounds is not None and isinstance(step, Append):
                            self._followed.pause(key)  # the source's log has changed meanwhile
                        else:
                            await self._apply_step(key, mirror, step, data)
                        if is_old:
                            mirror.last_epoch = -1
            except (ApiError, ClientError, ProtocolError, OSError, ValueError) as problem:
                reason = problem.message if isinstance(problem, ApiError) else str(problem)
                if mirror.problem != reason:
                    log.warning("%s: fetch from the source failed, retrying: %s", partition, reason)
                mirror.problem = reason
                self._followed.pause(key)

    async def _apply_step(self, key: FetchKey, mirror: MirrorPartition, step: Step, data: PartitionData) -> None:
        """Executes one mirroring step for a partition.

        Raises `ApiError`, `ClientError`, `ProtocolError`, `OSError`, `ValueError`.
        """
        partition = mirror.partition
        match step:
            case Append():
                records = whole_batches(memoryview(data.records or b""))
                if not records:
                    _reject_unreadable(memoryview(data.records or b""))
                else:
                    records = _with_local_epochs(records, mirror.shift)
                    mirror.last_epoch = None
                    if reason := await why_stale(partition, records, mirror.progress, self._clock.wall_ms()):
                        await self._events.stale(partition, reason)
                    await begin_with_batch(partition, records)
                    if mirror.skip_to > partition.log.log_end_offset:
                        await self._fill_gap(partition, read_header(records).base_offset)
                    await append_fetched(partition, records, fills_gaps=True)
                mirror.source_end = max(data.high_watermark, -1)
                mirror.arrivals.record_end(mirror.source_end, self._clock.monotonic())
                mirror.progress.observe(partition.log.log_end_offset, mirror.source_end, self._clock.wall_ms())
                mirror.problem = ""
                self._pending_log_starts[key] = data.log_start_offset
            case RecordEpoch(epoch):
                mirror.last_epoch = epoch
            case Truncate(offset):
                await self._truncate(partition, offset)
            case BeginAt(offset):
                if offset < partition.log.log_end_offset:
                    await self._events.new_epoch(partition)
                await self._record_gap(partition, partition.log.log_end_offset, offset)
                await partition.replica.reset_to(offset)
            case SkipTo(offset):
                mirror.skip_to = offset
            case FillGap(offset):
                await self._fill_gap(partition, offset)
            case LocateAgain(error):
                self._followed.pause(key)
                self._events.moved((topic_id_of(key), key[1]))
                mirror.problem = f"the source returned {error.name}"
            case TryLater(error):
                raise ApiError(error, f"the source returned {error.name}")
            case StopMirroring(reason):
                self._followed.pause(key)
                await self._events.stop(partition, reason)

    def _follow_starts(self) -> None:
        """Advances each log start offset to the source's, once the high watermark has passed it."""
        for key, start in list(self._pending_log_starts.items()):
            mirror = self._followed.all.get(key)
            if mirror is not None and mirror.partition.leading:
                partition = mirror.partition
                reached = min(start, partition.high_watermark)
                if reached > partition.log.log_start_offset and self._events.follows_start(partition.topic):
                    try:
                        partition.log.start.advance(reached)
                    except ApiError as problem:
                        log.warning("%s: cannot delete old records yet, retrying: %s", partition, problem)
                        continue
                    partition.watchers.changed()
                if reached > partition.trimmed_until and self._events.follows_start(partition.topic):
                    partition.trimmed_until = reached  # the source may have erased these records
                if reached < start:
                    continue
            del self._pending_log_starts[key]

    async def _truncate(self, partition: Partition, offset: int) -> None:
        """Truncates records that the source has lost, in a new leader epoch so that followers and consumers detect it.

        The caller holds the partition's lock, so the partition enters the new epoch only after the truncation.
        """
        log_ = partition.log
        offset = max(min(offset, log_.log_end_offset), log_.log_start_offset)
        lost = f"records from offset {offset} to {log_.log_end_offset - 1} are removed"
        if partition.config.compacts and not partition.config.sprawl_link_stale and offset < log_.log_end_offset:
            await self._events.stale(partition, LOST_SUCCESSORS)
        await self._events.new_epoch(partition)
        await partition.replica.truncate_to(offset)
        self._events.record("mirror-truncated", str(partition), f"{lost}, because the source has lost them")

    async def _fill_gap(self, partition: Partition, offset: int) -> None:
        """Records a gap up to `offset`, and advances the log past it. Raises `ApiError`, `ClientError`."""
        await self._record_gap(partition, partition.log.log_end_offset, offset)
        fill_gap(partition, offset)

    async def _record_gap(self, partition: Partition, begin: int, offset: int) -> None:
        """Stores a gap before the log changes, because the change would hide it from a later leader.

        Raises `ApiError`, `ClientError`.
        """
        if not 0 < begin < offset:
            return  # records before the first copied one are not a gap
        await self._events.gap(MirrorGap(partition.topic_id, partition.index, begin, offset - 1))
        reason = (
            f"offsets {begin} to {offset - 1} are missing: the source deleted these records before they were copied"
        )
        self._events.record("mirror-gap", str(partition), reason)

    async def _bounds(self, partition: Partition, epoch: int) -> tuple[int, int]:
        """Returns the source's log start and end offsets. Raises `ApiError`, `ClientError`."""
        place = partition.topic, partition.index
        leaders = {place: Leader(self._broker, epoch)}
        start, end = [(await offsets_of(self._source, leaders, which))[place] for which in (EARLIEST, LATEST)]
        check(start.error_code or end.error_code, "the source did not report its offsets")
        return start.offset, end.offset

    async def _ends_in_old_format(self, mirror: MirrorPartition, first: int, last: int) -> bool:
        """Returns True if the source rejects a fetch only because its records have no leader epochs.

        Raises `ApiError`, `ClientError`.
        """
        if mirror.last_fetched_epoch < 0 or not first <= mirror.next_offset <= last:
            return False
        place = mirror.partition.topic, mirror.partition.index
        offsets = {place: max(mirror.next_offset - 1, first)}
        answer = await fetch_of(
            self._source, {place: Leader(self._broker)}, offsets, committed=False, partition_bytes=1
        )
        return has_old_format(answer[place].records)


def _reject_unreadable(records: memoryview) -> None:
    """Checks records that `whole_batches` did not accept. Raises `ProtocolError` if the first batch is complete."""
    if len(records) >= LOG_OVERHEAD + max(int.from_bytes(records[8:LOG_OVERHEAD], signed=True), 1):
        header = read_header(records)
        raise ProtocolError(f"the batch at offset {header.base_offset} is damaged")


def whole_batches(records: memoryview) -> memoryview:
    """Returns the records without the last batch if it is incomplete: Kafka truncates responses at `max_bytes`."""
    return records[: end_of_whole(records, 0)]


def _with_local_epochs(records: memoryview, shift: EpochShift) -> memoryview:
    """Returns the batches with their leader epochs converted to local ones."""
    if not shift:
        return records
    records = memoryview(bytearray(records))
    for position, header in headers(records):
        stamp(records, position, header.base_offset, shift.to_here(header.partition_leader_epoch))
    return records


def _end_of(mirror: MirrorPartition) -> MirrorEnd:
    log_ = mirror.partition.log
    is_empty = log_.log_start_offset == log_.log_end_offset
    epoch_end = mirror.partition.unified_log.epoch_end
    return MirrorEnd(log_.log_end_offset, is_empty, epoch_end, log_.config.diskless_enable, mirror.shift)
