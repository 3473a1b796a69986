"""The rules of log compaction (`cleanup.policy=compact`), which keeps the latest record of each key.

A `KeyMap` first reads the dirty batches to find each key's latest offset. The compactor then takes all batches of the
log in order, and returns the bytes that replace them. Neither does I/O.

- A record is removed if a later one has its key, or if it has no key.
- Before a coordinator's snapshot (`snapshots.py`), only tombstones remain. Its keys do not identify the state that a
  record changes, so the latest record of a key could restore state that a record with another key has deleted.
- A tombstone stays until its batch's delete horizon, `delete.retention.ms` after it was first compacted, so that an
  active consumer sees the deletion. The horizon is stored in the batch's base timestamp, flagged by attribute bit 6
  (KIP-534). A tombstone also stays while older records of its key may remain (`tiers/upload/compacting.py`).
- Offsets are preserved. A batch with remaining records keeps its offset range, and fully removed batches are replaced
  by an empty batch that spans their offsets. A compacted log therefore has no gaps, a missing batch can be
  distinguished from a compacted one, and the rest of the storage engine needs no special case. Kafka leaves gaps
  instead, but its clients handle empty batches, because it keeps one for each producer's latest sequence number.
- The batch with a producer's latest sequence number leaves an empty batch with that number (KIP-98), so that producer
  state can be rebuilt from the files.

An erasure uses the same mechanics on any log, but removes only the records that it lists (`Rules.for_erasure`).

Transactions follow Kafka's `CleanedTransactionMetadata`. Compaction stops at the last stable offset, so every
transaction that it sees is complete:

- Aborted records are removed, and never count as the latest of their key. Committed records count like any others.
- A marker stays as long as any batch of its transaction, which would otherwise appear to be open. It then gets a delete
  horizon like a tombstone, and is removed once that has passed.
- The index lists an aborted transaction until its marker's horizon has passed. The marker is removed one run later,
  because a consumer that has received the aborted transaction skips the producer's records until it sees the marker.
- The marker with a producer's latest epoch stays if the producer has no later batch. So does the last record before the
  last stable offset, because consumers wait for the end of the log.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Self

from sprawl.base.contract.unread import TombstoneSpan
from sprawl.storage.cleanup.key_map import KeyMap
from sprawl.storage.files.tombstones import TombstoneTally
from sprawl.storage.files.transactions import AbortedBatches, TransactionIndexEntry
from sprawl_protocol.batches import CODEC_MASK, DELETE_HORIZON, HEADER_SIZE, NO_TIMESTAMP, empty_batches, pack_batch
from sprawl_protocol.compression import Codec, compress
from sprawl_protocol.keyed_records import keyed_records, with_times_from
from sprawl_protocol.primitives import INT64_MAX, Buffer
from sprawl_protocol.records import BatchHeader, content_of
from sprawl_protocol.transaction_markers import read_marker


@dataclass(frozen=True, slots=True)
class Rules:
    """The settings of one compaction run over one log."""

    newest: KeyMap
    until: int
    """End offset of the range to compact, exclusive."""
    now_ms: int
    delete_retention_ms: int
    dated_from: int
    """Offset below which stored delete horizons are trusted, because an earlier compaction assigned them."""
    dated_until: int
    """Offset below which tombstones get a delete horizon, and are removed once it has passed."""
    producer_last_offsets: Container[int]
    """The last offset of each producer's latest batch, which holds its current sequence number."""
    epochs_without_batches: Mapping[int, int]
    """Latest epochs, by producer ID, of the producers that have a marker but no later batch."""
    stable_end: int
    """The last stable offset."""
    tombstones_kept_from: int = INT64_MAX
    """Offset from which tombstones are kept, because the topic's table or an awaited group has not read them."""
    tally: TombstoneTally = field(default_factory=TombstoneTally)
    keeps_markers: bool = False
    """True if transaction markers must be kept.

    That applies to a tiered log's local segments, because a new replica needs the markers of tiered transactions.
    """
    precedes_snapshot: bool = False
    """True if a later snapshot contains all live state of the range to compact."""
    erased: Set[int] | None = None
    """If set, the records at these offsets are removed, whether aborted or not, and all others are kept."""

    @classmethod
    def for_erasure(cls, offsets: Set[int], producer_last_offsets: Container[int]) -> Self:
        """Returns rules under which no tombstone or marker expires, and no delete horizon changes."""
        return cls(
            newest=KeyMap(0),
            until=INT64_MAX,
            now_ms=0,
            delete_retention_ms=0,
            dated_from=INT64_MAX,
            dated_until=0,
            producer_last_offsets=producer_last_offsets,
            epochs_without_batches={},
            stable_end=0,
            erased=offsets,
        )

    def retained(self, keys: Sequence[bytes | None], offsets: Iterable[int], base: int) -> list[int]:
        """Returns the zero-based indices of the records to keep. `offsets` are relative to `base`."""
        if self.erased is None:
            return self.newest.newest_of(keys, offsets, base)
        return [index for index, offset in enumerate(offsets) if base + offset not in self.erased]

    def mark_waiting(self, header: BatchHeader) -> None:
        """Records a batch whose tombstones are retained."""
        waiting = self.tally.waiting
        horizon = self.horizon_of(header) or self.new_horizon
        if header.last_offset >= self.dated_until:
            waiting.first_undated = min(waiting.first_undated, header.last_offset)
        elif horizon >= self.now_ms and not self.newest.has_skipped_records:
            waiting.last_horizon_ms = max(waiting.last_horizon_ms or 0, horizon)

    def may_expire(self, header: BatchHeader) -> bool:
        """Returns True if the batch's tombstones or marker get a delete horizon, and are removed once it has passed."""
        return header.last_offset < self.dated_until and not self.newest.has_skipped_records

    @property
    def new_horizon(self) -> int:
        """The delete horizon that this run assigns. `delete.retention.ms` may be as large as the maximum long."""
        return min(self.now_ms + self.delete_retention_ms, INT64_MAX)

    def horizon_of(self, header: BatchHeader) -> int | None:
        """Returns the batch's delete horizon, or None if it has no plausible one."""
        return header.base_timestamp if header.has_delete_horizon and header.last_offset < self.dated_from else None


EpochsWithin = Callable[[int, int], Iterable[tuple[int, int]]]
"""Returns the (leader epoch, first offset) pairs of an offset range, like `LeaderEpochs.within`."""


class Compactor:
    """Compacts a run of consecutive segments. Pass every batch to `take`, then call `finish` for the remainder."""

    def __init__(
        self, rules: Rules, start: int, epochs: EpochsWithin, aborted: AbortedBatches, unfinished: set[int]
    ) -> None:
        """Starts a run at offset `start`.

        `aborted` has the run's aborted transactions. `unfinished` has the IDs of producers with a retained batch before
        the run whose marker comes later, and is updated for the next run.
        """
        self._rules = rules
        self._epochs = epochs
        self._aborted = aborted if rules.erased is None else AbortedBatches(())
        self._unfinished = unfinished
        self._empty_start = start
        self._empty_end = start
        """The pending range of removed offsets, which becomes empty batches with leader epoch `_epoch`."""
        self._epoch = -1
        self.changed = False
        self.expired_until = 0
        """End of the last batch from which a tombstone or a marker was removed."""
        self.expired_aborts: list[TransactionIndexEntry] = []
        """Aborted transactions that can be removed from the index. A later run removes their markers."""
        self.removed_abort_markers: list[int] = []
        """Offsets of removed abort markers. The index must not list these transactions, or consumers would wait for
        the markers."""

    def must_read(self, header: BatchHeader) -> bool:
        """Returns True if the batch's records must be read and filtered by `compacted` before `take`.

        That includes a batch in which the run ends, because no later run maps its first keys again.
        """
        return (
            bool(header.record_count)
            and header.base_offset < self._rules.until
            and not header.is_control
            and self._aborted.transaction_of(header) is None
        )

    def take(self, batch: memoryview, header: BatchHeader, compacted: Buffer | None) -> Iterator[Buffer]:
        """Consumes the next batch, and yields the output that is ready to be written.

        `compacted` is the batch itself if its records were not inspected.
        """
        yield from self._fill_gap(header)

        is_cleanable = header.last_offset < self._rules.until
        if header.is_control:
            compacted = self._compact_marker(batch, header)
        elif is_cleanable and header.record_count and self._aborted.transaction_of(header) is not None:
            compacted = _without_records(header) if self._keeps_sequence(header) else None
        self.changed |= compacted is not batch

        if is_cleanable and not header.record_count and not header.is_control and not self._keeps_sequence(header):
            compacted = None
        if compacted is None:
            yield from self._extend_empty(header.base_offset, header.next_offset, header.partition_leader_epoch)
            return

        if header.is_transactional and not header.is_control and (compacted is batch or len(compacted) > HEADER_SIZE):
            self._unfinished.add(header.producer_id)
        yield from self.finish()
        self._empty_start = header.next_offset
        self._empty_end = self._empty_start
        yield compacted

    def _compact_marker(self, batch: memoryview, header: BatchHeader) -> Buffer | None:
        """Returns the control batch to keep, or None if it is removed."""
        rules = self._rules
        has_batches = header.producer_id in self._unfinished
        self._unfinished.discard(header.producer_id)
        if has_batches or rules.keeps_markers or header.producer_id < 0 or not rules.may_expire(header):
            return batch

        horizon = rules.horizon_of(header)
        if horizon is None:
            return _with_horizon(batch, header, rules.new_horizon)
        if horizon >= rules.now_ms:
            return batch

        transaction = self._aborted.transaction_of(header)
        if transaction is not None:
            self.expired_aborts.append(transaction)
            return batch

        has_newest_epoch = rules.epochs_without_batches.get(header.producer_id) == header.producer_epoch
        if has_newest_epoch or header.next_offset == rules.stable_end:
            return batch

        marker = read_marker(batch, 0, header)
        if marker is not None and not marker.commit:
            self.removed_abort_markers.append(header.base_offset)
        self.expired_until = header.next_offset
        return None

    def mark_skipped(self) -> None:
        """Records that a batch is kept unread. It may contain any key, so later tombstones must be kept."""
        self._rules.newest.has_skipped_records = True

    def finish(self) -> Iterator[Buffer]:
        yield from empty_batches(self._empty_start, self._empty_end, self._epoch)
        self._empty_start = self._empty_end

    def _fill_gap(self, header: BatchHeader) -> Iterator[Buffer]:
        """Fills the gap before a batch with empty batches. Kafka's compaction leaves such gaps."""
        end = header.base_offset
        if self._empty_end < end:
            epochs = list(self._epochs(self._empty_end, end)) or [(header.partition_leader_epoch, self._empty_end)]
            for (epoch, _), epoch_end in zip(epochs, [*(first for _, first in epochs[1:]), end], strict=True):
                yield from self._extend_empty(self._empty_end, epoch_end, epoch)

    def _extend_empty(self, start: int, end: int, epoch: int) -> Iterator[Buffer]:
        """Extends the pending empty batch, or starts a new one if the leader epoch changes."""
        if epoch != self._epoch:
            yield from self.finish()
        assert start == self._empty_end, "batches follow each other"
        self._empty_end = end
        self._epoch = epoch

    def _keeps_sequence(self, header: BatchHeader) -> bool:
        return header.producer_id >= 0 and header.last_offset in self._rules.producer_last_offsets

    def compacted(self, batch: memoryview, header: BatchHeader, content: Buffer) -> Buffer | None:
        """Returns the batch without its removed records, or None if none remain. It only records what expires.

        `content` is the decompressed records. Raises `ProtocolError`.
        """
        rules = self._rules
        stored_horizon = header.base_timestamp if header.has_delete_horizon else None
        horizon = rules.horizon_of(header)
        may_expire = rules.may_expire(header)
        is_expired = may_expire and horizon is not None and horizon < rules.now_ms
        is_expired = is_expired and header.last_offset < rules.tombstones_kept_from

        records = bytes(content)
        retained: list[bytes] = []
        count = 0
        first = 0
        newest = -INT64_MAX
        has_tombstones = False

        for chunk in keyed_records(records, header.record_count):
            begins = chunk.begins
            times = chunk.times
            kept = rules.retained(chunk.keys, chunk.offsets, header.base_offset)
            if rules.precedes_snapshot:
                kept = sorted(set(chunk.tombstones).intersection(kept))
            if chunk.tombstones:
                tombstones = set(chunk.tombstones)
                if may_expire and (deletions := tombstones.intersection(kept)):
                    horizon_ms = rules.new_horizon if horizon is None else horizon
                    last_offset = header.base_offset + chunk.offsets[max(deletions)]
                    dated_ms = horizon_ms - rules.delete_retention_ms
                    rules.tally.observe(TombstoneSpan(last_offset, dated_ms, horizon_ms, is_expired))
                    if is_expired:
                        self.expired_until = header.next_offset
                if is_expired:
                    kept = [index for index in kept if index not in tombstones]
                else:
                    has_tombstones = has_tombstones or not tombstones.isdisjoint(kept)

            if len(kept) == len(times):
                retained.append(records[begins[0] : begins[-1]])
            elif kept:
                retained += [records[begins[index] : begins[index + 1]] for index in kept]
                times = [times[index] for index in kept]
            else:
                continue

            first = first if count else times[0]
            count += len(kept)
            newest = max(newest, max(times))

        if has_tombstones:
            rules.mark_waiting(header)
        if horizon is None and has_tombstones and may_expire:
            horizon = rules.new_horizon
        elif count == header.record_count and horizon == stored_horizon:
            return batch

        if not count:
            return _without_records(header) if self._keeps_sequence(header) else None
        return rebuilt_batch(header, b"".join(retained), count, horizon, first, newest)


def rebuilt_batch(
    header: BatchHeader, records: bytes, count: int, horizon: int | None, first: int, newest: int
) -> bytearray:
    """Rebuilds a batch from its retained records.

    `first` and `newest` are their first and largest timestamps, relative to the base timestamp.
    """
    codec = Codec(header.attributes & CODEC_MASK)
    base = header.base_timestamp
    if horizon is not None:
        base = horizon
    elif header.has_delete_horizon:
        base += first

    content: Buffer = records
    if base != header.base_timestamp:
        content = with_times_from(records, count, header.base_timestamp - base)

    largest = max(min(header.base_timestamp + newest, INT64_MAX), NO_TIMESTAMP)
    return pack_batch(
        compress(codec, content),
        base_offset=header.base_offset,
        leader_epoch=header.partition_leader_epoch,
        attributes=header.attributes & ~DELETE_HORIZON | (0 if horizon is None else DELETE_HORIZON),
        last_offset_delta=header.last_offset_delta,
        base_timestamp=base,
        max_timestamp=header.max_timestamp if header.log_append_time else largest,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=header.base_sequence,
        record_count=count,
    )


def _with_horizon(batch: memoryview, header: BatchHeader, horizon: int) -> bytearray:
    """Returns the marker with a delete horizon. Raises `ProtocolError`."""
    content = bytes(content_of(batch, 0, header))
    times = [time for chunk in keyed_records(content, header.record_count) for time in chunk.times] or [0]
    return rebuilt_batch(header, content, header.record_count, horizon, times[0], max(times))


def _without_records(header: BatchHeader) -> bytearray:
    """Returns an empty batch with the producer's sequence number. It is not transactional, so it needs no marker."""
    return pack_batch(
        b"",
        base_offset=header.base_offset,
        leader_epoch=header.partition_leader_epoch,
        attributes=0,
        last_offset_delta=header.last_offset_delta,
        base_timestamp=NO_TIMESTAMP,
        max_timestamp=header.max_timestamp,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=header.base_sequence,
        record_count=0,
    )
