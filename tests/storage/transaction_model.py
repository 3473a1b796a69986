"""Random histories of transactions, and what a consumer sees of them: a naive model for tests of compaction.

The consumer filters as clients do: from the first offset of an aborted transaction on it skips the producer's
transactional batches, until it comes to the abort marker.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl.storage.log.log import Log
from sprawl_protocol.records import Record, build_batch, headers, records_of
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker

ConsumedRecord = tuple[int, bytes, bytes | None]
"""Offset, key, value."""


def marker(producer_id: int, epoch: int, *, commit: bool) -> bytearray:
    return build_marker(TransactionMarker(commit, coordinator_epoch=0), producer_id, epoch, timestamp_ms=1_000)


def visible(
    batches: Iterable[bytes | bytearray | memoryview], aborted: Iterable[TransactionIndexEntry]
) -> list[ConsumedRecord]:
    """Returns the records that a read_committed application gets. `aborted`: the list that came with the batches."""
    coming = sorted(((each.first_offset, each.producer_id) for each in aborted), reverse=True)
    skipped: set[int] = set()
    seen: list[ConsumedRecord] = []
    for buffer in batches:
        for position, header in headers(buffer):
            while coming and coming[-1][0] <= header.last_offset:
                skipped.add(coming.pop()[1])
            records = list(records_of(buffer, position))
            if header.is_control:
                if records and bytes(records[0].key or b"") == b"\0\0\0\0":
                    skipped.discard(header.producer_id)
            elif not (header.is_transactional and header.producer_id in skipped):
                for one in records:
                    assert one.key is not None
                    seen.append((one.offset, bytes(one.key), None if one.value is None else bytes(one.value)))
    return seen


async def read_committed(log: Log, until: int, max_bytes: int = 1_000) -> list[ConsumedRecord]:
    """Returns the log's records below `until`, the last stable offset, as an application gets them."""
    seen: list[ConsumedRecord] = []
    offset = log.log_start_offset
    while offset < until:
        read = await log.reader.read(offset, max_bytes, until)
        aborted = log.aborted_transactions(offset, read.next_offset)
        seen += [each for each in visible(read.buffers, aborted) if each[0] >= offset]
        assert read.next_offset > offset
        offset = read.next_offset
    return seen


def table(seen: Iterable[ConsumedRecord]) -> dict[bytes, bytes]:
    """Returns the newest value of each key, as an application reads a changelog."""
    found: dict[bytes, bytes] = {}
    for _, key, value in seen:
        found.pop(key, None)
        if value is not None:
            found[key] = value
    return found


def check_compacted(
    before: Sequence[ConsumedRecord], after: Sequence[ConsumedRecord], until: int, surely: int | None = None
) -> None:
    """Checks that compaction up to `until` kept the newest record of each key, except tombstones, and added none.

    `surely`: only up to here all older records must be gone.
    """
    assert set(after) <= set(before), "compaction shows a record that consumers did not see before"
    newest = {key: offset for offset, key, _ in before if offset < until}
    for each in set(before) - set(after):
        offset, key, value = each
        assert offset < until, f"{each} is not compacted yet, and is gone"
        assert offset < newest[key] or value is None, f"{each} was the newest of its key"
    surely = until if surely is None else surely
    newest = {key: offset for offset, key, _ in before if offset < surely}
    for offset, key, _ in after:
        assert offset >= surely or offset >= newest[key], f"offset {offset} has a newer record at {newest[key]}"
    assert table(after) == table(before)


@dataclass
class Writer:
    """A producer, and its transaction if it has one open."""

    producer_id: int
    raises_epoch: bool
    """True for transactions of version 2, whose markers raise the epoch."""
    transactional: bool
    epoch: int = 0
    sequence: int = 0
    first_offset: int = -1


@dataclass
class History:
    """Writes random batches and markers through `append`, which returns the base offset."""

    append: Callable[[bytearray], int]
    rng: random.Random
    keys: int = 8
    aborted: list[TransactionIndexEntry] = field(default_factory=list)
    """In the order of the markers."""
    writers: list[Writer] = field(default_factory=list)

    def __post_init__(self) -> None:
        for n in range(5):
            self.writers.append(Writer(100 + n, raises_epoch=n % 2 == 0, transactional=n < 4))

    @property
    def first_unstable(self) -> int | None:
        """The first offset of the earliest open transaction."""
        return min((each.first_offset for each in self.writers if each.first_offset >= 0), default=None)

    def write(self, steps: int) -> None:
        for _ in range(steps):
            writer = self.rng.choice(self.writers)
            if writer.first_offset >= 0 and self.rng.random() < 0.4:
                self.end(writer, commit=self.rng.random() < 0.5)
            else:
                self.produce(writer)

    def produce(self, writer: Writer) -> None:
        count = self.rng.randrange(1, 4)
        records = [Record(0, 1_000 + n, b"key%d" % self.rng.randrange(self.keys), self._value()) for n in range(count)]
        offset = self.append(
            build_batch(
                records,
                producer_id=writer.producer_id,
                producer_epoch=writer.epoch,
                base_sequence=writer.sequence,
                transactional=writer.transactional,
            )
        )
        writer.sequence += count
        if writer.transactional and writer.first_offset < 0:
            writer.first_offset = offset

    def _value(self) -> bytes | None:
        return None if self.rng.random() < 0.15 else b"%030d" % self.rng.randrange(10**9)

    def end(self, writer: Writer, *, commit: bool) -> None:
        if writer.raises_epoch:
            writer.epoch, writer.sequence = writer.epoch + 1, 0
        offset = self.append(marker(writer.producer_id, writer.epoch, commit=commit))
        first, writer.first_offset = writer.first_offset, -1
        if not commit:
            stable = self.first_unstable
            self.aborted.append(
                TransactionIndexEntry(writer.producer_id, first, offset, offset + 1 if stable is None else stable)
            )

    def end_all(self) -> None:
        for writer in self.writers:
            if writer.first_offset >= 0:
                self.end(writer, commit=self.rng.random() < 0.5)
