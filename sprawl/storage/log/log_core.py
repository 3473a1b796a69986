"""The offsets, settings and health of one log, which all its components read. `log.py` adds the components."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from sprawl.base.config.topics import TopicConfig
from sprawl.storage.files.directories import PartitionDirectory
from sprawl.storage.files.log_bounds import LogBounds
from sprawl.storage.files.volume import Volume
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.tail import Tail
from sprawl.storage.wal.generation import LogGeneration
from sprawl_protocol.errors import ApiError, ErrorCode

log_ = logging.getLogger(__name__)


class LogOwner:
    """Receives a log's events, each in the event loop iteration in which it happened."""

    def log_advanced(self) -> None:
        """`Log.durable_offset` has advanced, or the log has failed."""

    def log_written(self) -> None:
        """Records were written and are available to followers, but are not durable yet."""

    def log_rejected(self, first_offset: int, reason: ApiError) -> None:
        """The log rolled back all records from `first_offset` onward, because the disk is full."""

    def log_damaged(self) -> None:
        """A read has found new damage."""

    def log_changed(self) -> None:
        """Other replicated state has changed: the log start, the log end without an append, damage, or disk space."""


class LogCore:
    __slots__ = (
        "_on_full_or_failed",
        "aborted",
        "closed",
        "config",
        "damaged",
        "damaged_from",
        "damaged_segments",
        "directory",
        "durable_offset",
        "epochs",
        "failed",
        "fillers_until",
        "full",
        "generation",
        "high_watermark",
        "index",
        "is_checkpoint_outdated",
        "log_end_offset",
        "log_start_offset",
        "maintenance_faults",
        "make_room",
        "may_use_reserve",
        "owner",
        "partition",
        "producers",
        "retention_hold_offset",
        "rules",
        "segments",
        "stored_start_offset",
        "tail",
        "topic",
        "topic_id",
        "truncating",
        "volume",
        "was_opened_damaged",
    )

    def __init__(
        self,
        directory: PartitionDirectory,
        config: TopicConfig,
        state: LogState,
        *,
        bounds: LogBounds,
        damaged: str | None,
        full: bool,
        tail: Tail,
        volume: Volume,
        generation: LogGeneration,
        make_room: Callable[[], bool],
        may_use_reserve: Callable[[], bool],
        on_full_or_failed: Callable[[], None],
    ) -> None:
        self.topic_id = directory.topic_id
        self.topic = directory.topic
        self.partition = directory.partition
        self.directory = directory.path
        self.config = config
        self.rules = config.append_rules

        segments = state.segments
        self.segments = segments
        self.index = state.index
        self.epochs = state.epochs
        self.retention_hold_offset = 0
        """First offset that a group in `sprawl.retention.wait.groups` has not consumed."""
        self.producers = state.producers
        self.aborted = state.aborted
        self.log_start_offset = min(bounds.start, segments.active.next_offset)  # a damaged log may end earlier
        self.stored_start_offset = self.log_start_offset
        """The log start offset on stable storage. It trails `log_start_offset` by one fsync."""

        self.damaged = damaged
        """Description of the damage, or None if the log is intact. A damaged log rejects appends."""
        self.damaged_from = segments.active.next_offset if damaged is not None else -1
        """First damaged offset; -1 for an undamaged log."""
        self.damaged_segments: set[int] = set()
        """Base offsets of the segments in which damage was found since the log was opened."""
        self.was_opened_damaged = damaged is not None
        """True if the log was already damaged when it was opened.

        Either the segments after the damage are not open, or the last batches have an impossible leader epoch.
        """
        self.failed: str | None = None
        """Why the log is unusable until the broker restarts, or None if it has not failed."""
        self.full = full
        """True while the disk is full. The log then rejects appends, unless it `may_use_reserve`."""
        self.closed = False
        self.maintenance_faults: dict[str, str] = {}
        """The type of the exception with which each kind of background work has last failed (`cleanup/faults.py`)."""

        end = segments.active.next_offset
        self.log_end_offset = end
        self.durable_offset = end
        self.fillers_until = 0
        """End of the last empty batch that was appended since the log was opened. Later records in memory have none."""
        self.high_watermark = 0
        """End of the records that are known to be committed. The log's replica raises it, and the log stores it."""

        self.owner = LogOwner()
        """Receives the log's events. The log's single owner assigns itself here."""
        self.truncating: asyncio.Task[None] | None = None
        """The running truncation, during which the log neither accepts nor writes records."""
        self.is_checkpoint_outdated = True
        """True if the log may have changed since its last checkpoint."""
        self.tail = tail
        self.volume = volume
        self.generation = generation
        self.may_use_reserve = may_use_reserve
        self.make_room = make_room
        self._on_full_or_failed = on_full_or_failed

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"

    @property
    def location(self) -> PartitionDirectory:
        return PartitionDirectory(self.topic_id, self.topic, self.partition, self.directory)

    @property
    def size_bytes(self) -> int:
        return self.segments.size_bytes + self.tail.logged_bytes

    @property
    def local_start_offset(self) -> int:
        """Returns the offset of the first record on this broker's disk."""
        return max(self.log_start_offset, self.segments.all[0].base_offset)

    @property
    def written_offset(self) -> int:
        """Returns the end offset of the segments."""
        return self.tail.written_offset

    def mark_durable(self, end: int) -> None:
        """Sets `durable_offset`, which has no other writer. It decreases only together with the log end."""
        assert min(self.durable_offset, self.log_end_offset) <= end <= self.log_end_offset, f"{self}: durable at {end}"
        self.durable_offset = end

    def drop_unwritten(self, offset: int) -> None:
        """Drops the batches that are only in memory, starting with the first that ends after `offset`."""
        end = self.tail.drop_unlogged(offset)
        if end is not None:
            self.epochs.truncate_end(end)
            self.producers.roll_back(end)
            self.aborted.truncate(end)
            self.move_end(end)

    def move_end(self, end: int) -> None:
        self.log_end_offset = end
        self.mark_durable(min(self.durable_offset, end))

    def is_steady(self) -> bool:
        """Returns True if the log has not failed, is not damaged, and is not being truncated."""
        return self.failed is None and self.damaged is None and self.truncating is None

    def check_usable(self) -> None:
        """Checks that the log is open and has not failed. Raises `ApiError`."""
        if self.failed is not None or self.closed:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: {self.failed or 'the log is closed'}")

    def may_replace(self, *, is_repair: bool) -> bool:
        """Returns whether segments may be replaced now. A damaged log allows only a replacement that repairs it."""
        if self.closed or self.failed is not None or self.truncating is not None:
            return False
        return self.damaged is None or is_repair

    def mark_full(self) -> None:
        """Records that the disk is full, so that the log rejects appends."""
        self.full = True
        self._on_full_or_failed()
        self.owner.log_changed()

    def fail(self, reason: str) -> None:
        """Fails the log permanently, because the state of its files is unknown."""
        self.failed = reason
        self.index.forget_written()
        log_.critical("%s: %s", self, reason)
        self.owner.log_advanced()
        self._on_full_or_failed()
