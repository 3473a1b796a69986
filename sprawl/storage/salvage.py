"""Makes a damaged log with no other replica usable again by discarding its damaged records, while the broker is down.

Every intact batch keeps its offsets. An empty batch replaces the lost ones, as after compaction, so that consumers skip
past them. Offsets that are known to have been used are never reused.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from sprawl.base.runtime import Buffer, FileSystem, Runtime
from sprawl.storage.files.damage_markers import forget_damage, lost_records, sole_replica_epoch
from sprawl.storage.files.directories import PartitionDirectory, partition_directories
from sprawl.storage.files.index import IndexStore, LogIndex, log_id
from sprawl.storage.files.log_start_file import saved_start
from sprawl.storage.files.segment import base_offsets_in, file_name, size_at
from sprawl.storage.files.segments import MAX_OFFSET_DELTA
from sprawl.storage.manager import INDEX_DIRECTORY
from sprawl.storage.wal.write_ahead_replay import Replay
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import HEADER_SIZE, MAGIC, BatchHeader, check_crc, read_header

_MAGIC_POSITION: Final = 16


@dataclass(frozen=True, slots=True)
class LogLoss:
    directory: PartitionDirectory
    lost: list[range]
    """The offset ranges whose records are lost."""
    end_offset: int
    may_lack_end: bool
    """True if records from `end_offset` onward may also be lost, in which case new records reuse their offsets."""


async def salvage_logs(runtime: Runtime, directory: str, *, dry_run: bool) -> list[LogLoss]:
    """Salvages the logs that the broker has marked as damaged and that have no other replica. Raises `OSError`."""
    files = runtime.files
    epochs = {
        log: epoch
        for log in partition_directories(files, directory)
        if (epoch := sole_replica_epoch(files, log.path)) is not None
    }
    if not epochs:
        return []

    replay = Replay(runtime, directory)
    await replay.run()
    store = IndexStore(lambda: runtime.open_kv(f"{directory}/{INDEX_DIRECTORY}"), runtime.in_disk_thread)
    try:
        losses = []
        for log, epoch in epochs.items():
            await replay.finish(log.path)  # or the next start would write to old positions
            index = LogIndex(store, log_id(log.topic_id, log.partition))
            checkpoint = index.last_checkpoint()
            if not dry_run:
                index.forget()
                await index.flush()
                if store.broken is not None:
                    raise OSError(store.broken)

            salvage = _LogSalvage(files, log, epoch, 0 if checkpoint is None else checkpoint[0].offset)
            losses.append(await salvage.run(dry_run=dry_run))
        return losses
    finally:
        await store.close()


class _LogSalvage:
    def __init__(self, files: FileSystem, log: PartitionDirectory, newest_epoch: int, stable_end: int) -> None:
        """Prepares to salvage one log. `stable_end` is the offset of the last checkpoint."""
        self._files = files
        self._log = log
        self._newest_epoch = newest_epoch
        self._min_end = max(stable_end, saved_start(files, log.path))
        self._epoch = 0
        """Leader epoch of the last intact batch."""
        self._next_offset = 0
        """Offset after the last batch."""
        self._lost: list[range] = []
        self._may_lack_end = lost_records(files, log.path) is not None

    async def run(self, *, dry_run: bool) -> LogLoss:
        files = self._files
        directory = self._log.path
        bases = base_offsets_in(files, directory)
        if not bases:
            self._lost.append(range(saved_start(files, directory), self._min_end))
            self._may_lack_end = True
            bases = [self._min_end]

        for base, next_base in zip(bases, [*bases[1:], None], strict=True):
            path = f"{directory}/{file_name(base)}"
            data = files.read_bytes(path) if files.exists(path) else b""
            self._next_offset = base
            repaired = b"".join(self._repaired_batches(data, next_base))
            if dry_run:
                continue
            if repaired != data or not repaired:
                files.write_atomic(path, repaired)
            else:  # without a checkpoint, the next start would take unsynced bytes for a torn end
                file = files.open(path)
                await file.sync()
                file.close()

        if not dry_run:
            forget_damage(files, directory)
            files.sync_dir(directory)
        return LogLoss(self._log, [offsets for offsets in self._lost if offsets], self._next_offset, self._may_lack_end)

    def _repaired_batches(self, data: bytes, next_base: int | None) -> Iterator[Buffer]:
        """Yields the batches of a segment. `next_base` is the base offset of the next segment."""
        batches = list(_intact_batches(data))
        headers: list[BatchHeader | None] = [header for _, header in batches]
        kept_end = 0
        for (position, header), next_header in zip(batches, [*headers[1:], None], strict=False):
            is_after_damage = position > kept_end
            if self._is_in_sequence(header, next_header, next_base, is_after_damage=is_after_damage):
                yield from self._fill(header.base_offset, is_loss=is_after_damage)
                yield memoryview(data)[position : position + header.size]
                self._next_offset = header.next_offset
                self._epoch = header.partition_leader_epoch
                kept_end = position + header.size

        if next_base is None and (kept_end < len(data) or self._next_offset < self._min_end):
            self._may_lack_end = True  # records after the checkpoint may have been lost too
        yield from self._fill(self._min_end if next_base is None else next_base, is_loss=True)

    def _is_in_sequence(
        self, header: BatchHeader, next_header: BatchHeader | None, next_base: int | None, *, is_after_damage: bool
    ) -> bool:
        """Returns whether a batch's offset and leader epoch, which no checksum covers, agree with its neighbors."""
        epoch = header.partition_leader_epoch
        if not self._epoch <= epoch <= self._newest_epoch:
            return False
        if next_header is not None and self._epoch <= next_header.partition_leader_epoch < epoch:
            return False

        if header.base_offset <= self._next_offset:
            return header.base_offset == self._next_offset
        if next_header is not None:
            return header.next_offset <= next_header.base_offset
        if next_base is not None:
            return header.next_offset <= next_base
        return is_after_damage or header.next_offset == self._min_end

    def _fill(self, end: int, *, is_loss: bool) -> Iterator[Buffer]:
        """Yields empty batches up to the offset `end`."""
        if is_loss:
            self._lost.append(range(self._next_offset, end))
        while self._next_offset < end:
            start = self._next_offset
            self._next_offset = min(end, self._next_offset + MAX_OFFSET_DELTA)
            yield empty_batch(start, self._next_offset, self._epoch)


def _intact_batches(data: bytes) -> Iterator[tuple[int, BatchHeader]]:
    """Yields the position and header of each batch with a valid checksum."""
    view = memoryview(data)
    position = 0
    while (magic_at := data.find(MAGIC, position + _MAGIC_POSITION)) >= 0:
        position = magic_at - _MAGIC_POSITION
        header = _intact_header(view, position)
        if header is not None:
            yield position, header
        position += 1 if header is None else header.size


def _intact_header(view: memoryview, position: int) -> BatchHeader | None:
    if not HEADER_SIZE <= size_at(view, position) <= len(view) - position:
        return None
    try:
        header = read_header(view, position)
    except ProtocolError:
        return None
    return header if check_crc(view, position, header) else None
