"""Deletes the local segments that a log no longer needs:

- with `cleanup.policy=delete`, committed segments that exceed `retention.ms` or `retention.bytes`;
- under any policy, segments below the log start offset, which DeleteRecords advances;
- segments that are also in the cloud tier, once they exceed local retention or have been idle.

The files are removed after `file.delete.delay.ms`.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import FileSystem
from sprawl.storage.files.segment import Segment
from sprawl.storage.log.log import Log
from sprawl_protocol.errors import ApiError
from sprawl_protocol.primitives import INT64_MAX

log_ = logging.getLogger(__name__)

_MAX_AHEAD_MS: Final = 3_600_000
"""How far an ordinary timestamp may be in the future: the default of `message.timestamp.after.max.ms`."""
_MERGE_WINDOWS: Final = 10
"""Number of windows into which `retention.ms` is divided. Merging delays a deletion by at most one."""


def aging_since(newest_ms: int, written_ms: int, now_ms: int) -> int:
    """Returns the time from which a segment's age counts: its newest timestamp, unless that is far in the future.

    Such a timestamp would stop retention and compaction of all later segments, so the time of writing replaces it.
    That time decides nothing else, because copies of a file and wrong clocks change it.
    """
    return written_ms if newest_ms - now_ms > _MAX_AHEAD_MS else newest_ms


def expires_by_age(config: TopicConfig) -> bool:
    return config.deletes and config.retention_ms >= 0


def must_stay_apart(config: TopicConfig, newest_ms: int, now_ms: int) -> bool:
    """Returns True if retention counts from the time when a segment was written, which every merge would renew."""
    return expires_by_age(config) and newest_ms - now_ms > _MAX_AHEAD_MS


def expire_together(config: TopicConfig, newest_ms: int, other_newest_ms: int) -> bool:
    """Returns True if two segments with these newest timestamps may be merged.

    The result has the age of the younger one. The windows are fixed, so that repeated merges do not add up.
    """
    if not config.deletes or config.retention_ms < 0:
        return True
    window_ms = max(config.retention_ms // _MERGE_WINDOWS, 1)
    return newest_ms // window_ms == other_newest_ms // window_ms


@dataclass(frozen=True, slots=True)
class RetentionLimits:
    """Constraints on retention in addition to a log's own settings."""

    producer_expiration_ms: Callable[[], int]
    """Returns `producer.id.expiration.ms`."""
    high_watermark_of: Callable[[Log], int]
    """Returns the end of a log's committed records. Retention deletes no others."""
    tiered_until: Callable[[Log], int]
    """Returns the end of the records that the cloud tier has too. Local retention deletes only these."""
    unwritten: Callable[[Log], int | None]
    """Returns the first offset not yet in the topic's Iceberg table, if retention must wait for it."""


class LogRetention:
    def __init__(
        self,
        files: FileSystem,
        remove_later: Callable[[int, Callable[[], None]], None],
        tier_idle_ms: int,
        limits: RetentionLimits,
    ) -> None:
        """Creates the retention policy for all of a broker's logs.

        `remove_later` runs work after a delay in ms, or immediately if disk space is low. See `StorageSettings` for
        `tier_idle_ms`.
        """
        self._files = files
        self._remove_later = remove_later
        self._tier_idle_ms = tier_idle_ms
        self._limits = limits
        self._idle = IdleSegments()

    def limit(self, limits: RetentionLimits) -> None:
        """Sets the retention limits. They are not available at construction, because the metadata log opens first."""
        self._limits = limits

    def forget_all_but(self, logs: Iterable[Log]) -> None:
        """Discards the read statistics of deleted logs."""
        self._idle.keep((log.topic_id, log.partition) for log in logs)

    async def apply(self, log: Log, now_ms: int) -> None:
        """Deletes one log's expired segments, and expires its producers.

        `now_ms` is 0 while the broker's clock is untrusted, in which case only size limits apply.
        """
        if len(log.producers):
            log.producers.expire(now_ms, self._limits.producer_expiration_ms())
        if log.failed is not None:
            return

        # Batches in memory belong to the newest segment, whose age and size depend on them.
        _run_logging_errors(log, log.flusher.write_buffered)
        if log.config.remote_storage_enable:
            await self._retain_locally(log, now_ms)
            if not log.config.remote_log_copy_disable:
                return  # records stay until they are in the tier

        await self.drop_below_start(log)  # needs no high watermark: the metadata log has none here
        if not log.config.deletes or log.closed:
            return
        count = self._count_expired(log, now_ms, self._limits.high_watermark_of(log))
        if count:
            await self._drop(log, count)

    async def drop_below_start(self, log: Log) -> None:
        """Deletes the segments below the log start offset, regardless of `cleanup.policy`."""
        count = _count_below_start(log)
        if count == len(log.segments):
            _run_logging_errors(log, log.write_pending)  # records in memory belong to the newest segment
            count = _count_below_start(log)
        if count and log.failed is None and not log.closed:
            await self._drop(log, count)

    async def drop_damaged(self, log: Log, *, with_older: bool) -> None:
        """Deletes damaged segments that need no repair, because they are below the log start or in the cloud tier.

        A log has no gaps, so a segment after an intact one is deleted only `with_older` ones.
        """
        await self.drop_below_start(log)
        if not log.config.remote_storage_enable or log.closed:
            return

        until = min(self._limits.high_watermark_of(log), self._limits.tiered_until(log))
        count = 0
        for number, segment in enumerate(log.segments.all[:-1], 1):
            is_damaged = segment.base_offset in log.damaged_segments
            if segment.next_offset > until or not (is_damaged or with_older):
                break
            if is_damaged:
                count = number
        if count:
            await self._drop(log, count, tiered=True)

    async def _retain_locally(self, log: Log, now_ms: int) -> None:
        """Removes local segments that are also in the cloud tier, or that are below the log start offset."""
        await self.drop_below_start(log)
        if log.closed:
            return

        retention_ms = log.config.local_ms
        if (
            0 <= retention_ms < now_ms - extent_of(log.segments.active, now_ms).newest_ms
            and not log.config.diskless_enable
        ):
            _run_logging_errors(log, log.roll)  # only closed segments are uploaded, and deleted then

        until = min(self._limits.high_watermark_of(log), self._limits.tiered_until(log))
        idle_ms = self._tier_idle_ms
        count = self._count_expired(log, now_ms, until, local=True)
        if now_ms:
            key = (log.topic_id, log.partition)
            idle = self._idle.count(key, log.segments.all, until=until, idle_ms=idle_ms, now_ms=now_ms)
            count = max(idle, count)
        if count:
            await self._drop(log, count, tiered=True)

    def _count_expired(self, log: Log, now_ms: int, until: int, *, local: bool = False) -> int:
        """Returns the number of segments that may be deleted, none of which ends after `until`."""
        config = log.config
        count = expired(
            [extent_of(segment, now_ms) for segment in log.segments.all],
            retention_ms=config.local_ms if local else config.retention_ms,
            retention_bytes=config.local_bytes if local else config.retention_bytes,
            now_ms=now_ms,
            high_watermark=until,
            log_start_offset=log.log_start_offset,
            table_end_offset=None if local else self._limits.unwritten(log),
            wait=None if local else retention_hold_of(log),
        )

        if log.tail.unwritten_bytes:  # the newest segment's age does not include these records yet
            count = min(count, len(log.segments) - 1)
        return 0 if count == 1 and log.segments.active.is_empty and len(log.segments) == 1 else count

    async def _drop(self, log: Log, count: int, *, tiered: bool = False) -> None:
        try:
            removed = await log.start.drop_segments(count, tiered=tiered)
        except (ApiError, OSError) as error:
            if not log.closed:  # or else it was deleted meanwhile
                log_.error("%s: %s", log, error)
            return
        if not removed:
            return

        if tiered:
            log_.info(
                "%s: deleted %d uploaded segments from the disk; the local log starts at offset %d",
                log,
                len(removed),
                log.local_start_offset,
            )
        else:
            log_.info(
                "%s: %d segments deleted by retention; the log starts at offset %d",
                log,
                len(removed),
                log.log_start_offset,
            )

        self._remove_later(log.config.file_delete_delay_ms, lambda: self._remove_segments(removed))

    def _remove_segments(self, removed: list[Segment]) -> None:
        for segment in removed:
            segment.file.close()
            path = f"{segment.file.path}.deleted"
            if self._files.exists(path):
                self._files.remove(path)


def _run_logging_errors(log: Log, work: Callable[[], None]) -> None:
    try:
        work()
    except (ApiError, OSError) as error:
        log_.error("%s: %s", log, error)


def _count_below_start(log: Log) -> int:
    """Returns the number of segments that end before the log's start."""
    active = log.segments.active
    if active.next_offset <= log.log_start_offset and not active.is_empty:
        return len(log.segments)
    return log.segments.index_for_offset(log.log_start_offset)


class IdleSegments:
    """Finds the segments, across a broker's logs, that have not been read from disk for a while.

    A segment counts as read when it is first seen, so none is idle right after startup.
    """

    def __init__(self) -> None:
        self._read_stats: dict[Hashable, dict[int, tuple[int, int]]] = {}
        """Each segment's read count and the time at which that count last changed, by log and base offset."""

    def count(self, log: Hashable, segments: Sequence[Segment], *, until: int, idle_ms: int, now_ms: int) -> int:
        """Counts a log's oldest closed segments that end by `until` and have not been read for `idle_ms`.

        The last of `segments` is the active one. If `idle_ms` is -1, no segment is ever idle.
        """
        if idle_ms < 0:
            self._read_stats.pop(log, None)
            return 0

        before = self._read_stats.get(log, {})
        stats: dict[int, tuple[int, int]] = {}
        for segment in segments[:-1]:
            reads, since_ms = before.get(segment.base_offset, (segment.reads, now_ms))
            stats[segment.base_offset] = segment.reads, since_ms if reads == segment.reads else now_ms
        self._read_stats[log] = stats

        count = 0
        for segment in segments[:-1]:
            if segment.next_offset > until or now_ms - stats[segment.base_offset][1] < idle_ms:
                break
            count += 1
        return count

    def keep(self, logs: Iterable[Hashable]) -> None:
        """Discards the read statistics of all logs except the given ones."""
        if not self._read_stats:
            return
        kept = set(logs)
        for deleted in [log for log in self._read_stats if log not in kept]:
            del self._read_stats[deleted]


class Extent(Protocol):
    """The properties of a segment that retention depends on."""

    @property
    def size(self) -> int: ...

    @property
    def newest_ms(self) -> int:
        """The largest record timestamp, or the file's modification time if no record has one."""
        ...

    @property
    def next_offset(self) -> int: ...


@dataclass(frozen=True, slots=True)
class SegmentExtent:
    size: int
    newest_ms: int
    next_offset: int


def extent_of(segment: Segment, now_ms: int) -> SegmentExtent:
    return SegmentExtent(segment.size, aging_since(segment.newest_ms, segment.modified_ms, now_ms), segment.next_offset)


@dataclass(frozen=True, slots=True)
class RetentionHold:
    """A retention hold for consumer groups.

    It keeps the records from `offset` onward, up to a log size of `max_bytes`.
    """

    offset: int
    max_bytes: int


def retention_hold_of(log: Log) -> RetentionHold | None:
    """Returns the log's retention hold, or None if retention is not waiting for any consumer group."""
    if not log.config.sprawl_retention_wait_groups:
        return None
    return RetentionHold(log.retention_hold_offset, log.config.sprawl_retention_wait_bytes)


def tombstones_kept_from(log: Log, table_end_offset: int | None) -> int:
    """Returns the offset from which compaction keeps tombstones, because the table or an awaited group lacks them."""
    wait = retention_hold_of(log)
    for_groups = INT64_MAX if wait is None or log.size_bytes > wait.max_bytes else wait.offset
    return for_groups if table_end_offset is None else min(for_groups, table_end_offset)


def expired(
    segments: Sequence[Extent],
    *,
    retention_ms: int,
    retention_bytes: int,
    now_ms: int,
    high_watermark: int,
    log_start_offset: int,
    table_end_offset: int | None = None,
    wait: RetentionHold | None = None,
) -> int:
    """Returns the number of oldest segments to delete. A limit of -1 means unlimited.

    A segment is deleted if all its records are too old, if the log is large enough without it, or if DeleteRecords has
    moved the log start past it, but never before it is fully committed.

    `table_end_offset` is the first offset that is not yet in the topic's Iceberg table. Those records are kept
    under both the time and the size limit.
    """
    total = sum(segment.size for segment in segments) if retention_bytes >= 0 or wait is not None else 0
    count = 0
    for segment in segments:
        too_old = retention_ms >= 0 and now_ms - segment.newest_ms > retention_ms
        too_large = retention_bytes >= 0 and total - segment.size >= retention_bytes
        is_below_start = segment.next_offset <= log_start_offset
        is_awaited = wait is not None and segment.next_offset > wait.offset and total <= wait.max_bytes
        is_awaited |= table_end_offset is not None and segment.next_offset > table_end_offset

        if segment.next_offset > high_watermark or not (is_below_start or ((too_old or too_large) and not is_awaited)):
            break
        total -= segment.size
        count += 1
    return count
