"""Keeps one log's entry in the broker's record of log bounds (`files/log_bounds.py`) up to date."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from sprawl.base.contract.replica_loss import AcceptedLoss
from sprawl.storage.files.log_bounds import BoundsFile, LogBounds, TierEnd
from sprawl.storage.log.flusher import LogFlusher
from sprawl.storage.log.log_core import LogCore
from sprawl.storage.log.syncing import LogSync

_MAX_EPOCHS: Final = 8
"""Each write encodes the bounds of all logs. The index has the earlier epochs."""


class RecordedBounds:
    """The methods that wait return once the change is durable, and raise `OSError`."""

    __slots__ = ("_file", "_flusher", "_log", "_sync", "current")

    def __init__(
        self, log: LogCore, flusher: LogFlusher, sync: LogSync, bounds: LogBounds, file: BoundsFile | None
    ) -> None:
        """Adds the log to `file`, which is None for a log whose completeness is verified elsewhere."""
        self._log = log
        self._flusher = flusher
        self._sync = sync
        self._file = file
        self._put(bounds)

    def observe(self) -> None:
        """Updates what may be stored later: the end of the synced records, and the topic's settings."""
        log = self._log
        end = self._flusher.synced_offset
        if end > self.current.end and log.is_steady():
            self._put(replace(self.current, end=end, epochs=self._epochs_before(end)))
        in_segments = self._sync.stable_offset
        if in_segments > self.current.in_segments and log.is_steady():
            self._put(replace(self.current, in_segments=in_segments))
        if not self.current.was_compacted and log.config.compacts:
            self._put(replace(self.current, was_compacted=True))
        if self.current.is_tiered != log.config.remote_storage_enable:
            self._put(replace(self.current, is_tiered=log.config.remote_storage_enable))

    def seal(self, end: int) -> None:
        """Records, with the next write of the bounds, that the log is being closed cleanly."""
        self._put(replace(self.current, end=end, in_segments=end, is_sealed=True, epochs=self._epochs_before(end)))

    def record_check(self, leader_epoch: int, accepted_loss: AcceptedLoss | None) -> None:
        """Records, with the next write of the bounds, that the log has no records that its leader has given up."""
        accepted_loss = accepted_loss or self.current.accepted_loss
        self._put(replace(self.current, checked_epoch=leader_epoch, accepted_loss=accepted_loss))

    async def record_start(self, start: int, first_segment: int) -> None:
        lost_from = self.current.lost_from if start == self.current.start else None
        await self._store(replace(self.current, start=start, first_segment=first_segment, lost_from=lost_from))

    async def record_truncation(self, end: int) -> None:
        first_segment = self._log.segments[0].base_offset
        await self._store(self._ending_by(end, first_segment))

    async def record_compaction(self) -> None:
        """Records that the log's segments may differ from those of other replicas, whatever its `cleanup.policy`."""
        if not self.current.was_compacted:
            await self._store(replace(self.current, was_compacted=True))

    async def record_expiry(self, until: int) -> None:
        """Records that the log may lack tombstones and markers below `until`."""
        await self._store(replace(self.current, expired_until=max(self.current.expired_until, until)))

    async def record_tier_end(self, tier_end: TierEnd | None) -> None:
        if tier_end != self.current.tier_end:
            await self._store(replace(self.current, tier_end=tier_end))

    async def begin_reset(self, offset: int, start: int) -> None:
        emptied = replace(self._ending_by(offset, offset), start=start, end=offset, epochs=())
        await self._store(replace(emptied, is_resetting=True))

    async def finish_reset(self) -> None:
        await self._store(replace(self.current, is_resetting=False))

    def _ending_by(self, end: int, first_segment: int) -> LogBounds:
        bounds = self.current
        return replace(
            bounds,
            first_segment=first_segment,
            end=min(bounds.end, end),
            in_segments=min(bounds.in_segments, end),
            is_sealed=False,
            epochs=tuple(entry for entry in bounds.epochs if entry[1] < end),
        )

    def _epochs_before(self, end: int) -> tuple[tuple[int, int], ...]:
        recorded = self.current.epochs
        epochs = self._log.epochs
        if recorded and recorded[-1][0] == epochs.epoch_of(end - 1):
            return recorded
        return epochs.before(end)[-_MAX_EPOCHS:]

    def _put(self, bounds: LogBounds) -> None:
        self.current = bounds
        if self._file is not None and not self._log.closed:
            self._file.put(bounds)

    async def _store(self, bounds: LogBounds) -> None:
        self._put(bounds)
        if self._file is not None:
            await self._file.store()
