"""The model of one log: its batches, and the promises that the log has made about them.

`LogModel.compare` judges a log that was opened after a crash. It raises `AssertionError` for a broken promise.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from uuid import UUID

from sprawl.base.config.topics import TopicConfig
from sprawl.storage.log.log import Log
from sprawl_protocol.records import BatchHeader, headers, read_header, records_of
from sprawl_protocol.transaction_markers import read_marker

Content = tuple[int, bytes, bytes]
"""Timestamp, key and value of a record."""


@dataclass(frozen=True, slots=True)
class ModelBatch:
    data: bytes
    header: BatchHeader
    records: dict[int, Content]
    """By offset; empty for a transaction marker."""
    commits: bool | None
    """The decision of a marker; None for other batches."""

    @classmethod
    def of(cls, data: bytes) -> ModelBatch:
        header = read_header(data)
        marker = read_marker(data, 0, header) if header.is_control else None
        return cls(data, header, _contents(data, 0, header), None if marker is None else marker.commit)


@dataclass(slots=True)
class LogModel:
    topic_id: UUID
    topic: str
    config: TopicConfig
    batches: tuple[ModelBatch, ...] = ()
    first_offset: int = 0
    """Offset at which the log was begun."""
    survives_kill: int = 0
    survives_power_failure: int = 0
    """Least ends of the log."""
    starts: range = field(default_factory=lambda: range(1))
    """Possible log start offsets."""
    may_restart_at: int | None = None
    """Offset at which an unfinished reset or deletion may have left the log empty."""
    may_be_cut_at: int | None = None
    """Offset of an unfinished truncation."""
    may_be_damaged: bool = False
    has_copies: bool = False
    """True while the log is damaged, but every record is in one of the copies in its directory."""
    is_kept: bool = False
    """True while the log belongs to a deleted topic, and the storage has promised that it can come back."""

    @property
    def end(self) -> int:
        return self.batches[-1].header.next_offset if self.batches else self.first_offset

    def promise(self, end: int, *, is_synced: bool) -> None:
        if self.may_be_cut_at is not None:
            end = min(end, self.may_be_cut_at)
        self.survives_kill = max(self.survives_kill, end)
        if is_synced:
            self.survives_power_failure = max(self.survives_power_failure, end)

    def may_end_at(self, offset: int) -> None:
        self.may_be_cut_at = offset
        self.survives_kill = min(self.survives_kill, offset)
        self.survives_power_failure = min(self.survives_power_failure, offset)

    def cut(self, offset: int) -> None:
        self.may_end_at(offset)
        self.may_be_cut_at = None
        self.batches = tuple(batch for batch in self.batches if batch.header.next_offset <= offset)

    def restart_at(self, offset: int) -> None:
        self.batches = ()
        self.first_offset = self.survives_kill = self.survives_power_failure = offset
        self.starts = range(offset, offset + 1)
        self.may_restart_at = None

    def next_sequence(self, producer_id: int) -> int:
        last = self._last_batches().get(producer_id)
        return 0 if last is None else last.last_sequence + 1

    def _last_batches(self) -> dict[int, BatchHeader]:
        """Returns each producer's last batch of records."""
        return {batch.header.producer_id: batch.header for batch in self.batches if batch.records}

    def _transactions(self) -> tuple[set[int], list[int]]:
        """Returns the offsets of aborted records, and those of the open transaction. One producer has transactions."""
        aborted: set[int] = set()
        pending: list[int] = []
        for batch in self.batches:
            if batch.commits is not None:
                aborted.update(() if batch.commits else pending)
                pending = []
            elif batch.header.is_transactional:
                pending += batch.records
        return aborted, pending

    async def compare(self, log: Log, *, power_failed: bool) -> None:
        """Judges an undamaged log, and then takes over its start and its end."""
        start, end = log.log_start_offset, log.log_end_offset
        if self.may_restart_at == start == end:
            self.restart_at(end)
        self.may_restart_at = None
        assert start in self.starts, f"{log} starts at {start}, not from {self.starts[0]} to {self.starts[-1]}"
        promised = self.survives_power_failure if power_failed else self.survives_kill
        assert end >= promised, f"{log} ends at {end}, but acknowledged records up to {promised}"
        assert end <= self.end, f"{log} ends at {end}, behind its last record at {self.end}"
        self.cut(end)
        self.survives_kill = end
        stored = await read_all(log)
        self._compare_records(log, stored)
        self._compare_states(log, stored)
        for offset, (timestamp, _, _) in list(stored.items())[::4]:
            located = await log.reader.offset_for_timestamp(timestamp)
            assert located is not None and located[0] == offset, f"{log}: a search by time misses offset {offset}"

    def _compare_records(self, log: Log, stored: dict[int, Content]) -> None:
        written = {offset: content for batch in self.batches for offset, content in batch.records.items()}
        changed = [offset for offset, content in stored.items() if written.get(offset) != content]
        assert not changed, f"{log} has other records than were written at offsets {changed}"
        needed = {offset for offset in written if offset >= log.log_start_offset}
        if self.config.compacts:
            aborted, pending = self._transactions()
            newest = {written[offset][1]: offset for offset in sorted(needed - aborted - set(pending))}
            needed &= {*newest.values(), *pending}
        assert needed <= stored.keys(), f"{log} lacks the records at offsets {sorted(needed - stored.keys())}"

    def _compare_states(self, log: Log, stored: dict[int, Content]) -> None:
        aborted, pending = self._transactions()
        for batch in self.batches:
            header = batch.header
            for offset in batch.records.keys() & stored.keys():
                assert log.epochs.epoch_of(offset) == header.partition_leader_epoch, f"{log}: wrong epoch of {offset}"
                listed = log.aborted_transactions(offset, offset + 1)
                is_listed = any(entry.producer_id == header.producer_id for entry in listed)
                assert is_listed == (offset in aborted), f"{log}: wrong outcome of the transaction at offset {offset}"
        for producer_id, header in self._last_batches().items():
            if header.base_offset >= log.log_start_offset:
                known = log.producers[producer_id].batches if producer_id in log.producers else ()
                assert known and known[-1].last_offset == header.last_offset, f"{log} forgot producer {producer_id}"
        if not pending or pending[0] >= log.log_start_offset:
            log.transactions_replicated(self.end)
            stable = log.last_stable_offset(self.end)
            assert stable == min([*pending, self.end]), f"{log} has the wrong last stable offset {stable}"


async def read_all(log: Log) -> dict[int, Content]:
    """Returns the records from the log's start on, by offset. Raises `ApiError` for damage."""
    stored: dict[int, Content] = {}
    offset = log.log_start_offset
    while offset < log.log_end_offset:
        read = await log.reader.read(offset, 1 << 20, log.log_end_offset)
        assert read.next_offset > offset, f"{log}: a read at offset {offset} gets nothing"
        for buffer in read.buffers:
            for position, header in headers(buffer):
                stored |= _contents(buffer, position, header)
        offset = read.next_offset
    return {offset: content for offset, content in stored.items() if offset >= log.log_start_offset}


def _contents(data: bytes, position: int, header: BatchHeader) -> dict[int, Content]:
    records = () if header.is_control else records_of(data, position)
    return {record.offset: (record.timestamp, bytes(record.key), bytes(record.value)) for record in records}
