"""Tracks each producer's latest batches and open transaction in one log, to detect duplicates and gaps.

It follows KIP-98 and KIP-360, and does no I/O. It takes batch headers in log order, and keeps each producer's last five
batches, which is as many as a client may have in flight.

    incoming batch                                    decision
    epoch below the current one                       INVALID_PRODUCER_EPOCH
    one of the last five, before an abort marker      UNKNOWN_PRODUCER_ID
    one of the last five, same epoch, same sequences  duplicate: return the original offsets
    next sequence after the last                      append
    newer epoch, sequence 0                           append
    sequence 0 after a marker that bumped the epoch   append
    unknown producer                                  append (its state may have expired), if there is room
    any other sequence                                OUT_OF_ORDER_SEQUENCE_NUMBER
    not transactional, while a transaction is open    INVALID_TXN_STATE

An older sequence is also out of order, because it may carry new records: Sarama up to 1.46.2 restarts at 0 after a
broken connection.

librdkafka keeps its epoch when it aborts, and reuses the sequences of unacknowledged batches for new records. Apache
Kafka treats those as duplicates, so the next transaction commits without them. UNKNOWN_PRODUCER_ID instead makes the
client abort that transaction and bump its epoch (KIP-360).

A transaction starts with its producer's first transactional batch, and ends with a marker. In transaction version 2,
the marker also bumps the producer's epoch, so that late batches are rejected (KIP-890).

A dump is version 1 followed by the producers or, if there are transactions, version 2 followed by the transactions and
the producers.
"""

from __future__ import annotations

import struct
from itertools import islice
from typing import Final

from librt.vecs import vec
from mypy_extensions import i64

from sprawl.storage.files.producer_state import REMEMBERED_BATCHES, Batch, Producer
from sprawl.storage.files.transactions import EndedTransaction, TransactionIndexEntry, UnstableTransactions
from sprawl_protocol.batches import CONTROL, TRANSACTIONAL
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import BatchHeader
from sprawl_protocol.transaction_markers import TransactionMarker, read_marker

_VERSION_1: Final = b"\x01"
_VERSION_2: Final = b"\x02"
_COUNTS: Final = struct.Struct(">II")
_TRANSACTION: Final = struct.Struct(">qiq")
_ENDED: Final = struct.Struct(">qq")
_EPOCH_BUMP_VERSION: Final = 2
"""First transaction version whose markers raise the epoch (KIP-1228)."""
_MAX_EPOCH: Final = 2**15 - 1
MAX_PRODUCERS: Final = 20_000
"""Maximum producers per log, which take about 7 MB. Only producers with an open transaction can exceed it."""
_EVICTION_BATCH: Final = 1000
RETRY_WINDOW_MS: Final = 300_000
"""Time in which a client may retry a batch: the longest default delivery timeout, which is librdkafka's."""
MAX_SHORT_LIVED: Final = 1000
SHORT_LIVED_MS: Final = 600_000
"""Expiration of short-lived producers: twice librdkafka's default delivery timeout, and five times Java's."""
_NONE: Final = -1
_ENTRY: Final = struct.Struct(">qhiqB")
_BATCH: Final = "iqiq"


class ProducerStates:
    def __init__(self) -> None:
        self._producers: dict[int, Producer] = {}
        """States by producer ID, least recently active first."""
        self._undo: list[tuple[int, int, Producer | None]] = []
        """Offset, producer id and former state for each draft since the last `commit`."""
        self.unstable = UnstableTransactions()

    def __len__(self) -> int:
        return len(self._producers)

    def __getitem__(self, producer_id: int) -> Producer:
        return self._producers[producer_id]

    def __contains__(self, producer_id: int) -> bool:
        return producer_id in self._producers

    def get(self, producer_id: int) -> Producer | None:
        return self._producers.get(producer_id)

    def items(self) -> list[tuple[int, Producer]]:
        return list(self._producers.items())

    def last_offsets(self) -> set[int]:
        """Returns the last offset of each producer's latest batch."""
        return {producer.last_offset for producer in self._producers.values() if producer.batch_count}

    def epochs_without_batches(self) -> dict[int, int]:
        """Returns, by producer ID, the epochs of producers that have sent nothing since a marker bumped their epoch."""
        return {key: state.epoch for key, state in self._producers.items() if not state.batch_count}

    def in_transaction(self, producer_id: int, epoch: int) -> bool:
        """Returns whether the producer has an open transaction that started in this epoch."""
        current = self._producers.get(producer_id)
        return current is not None and current.transaction_start >= 0 and current.epoch == epoch

    # -- checking -------------------------------------------------------------------------------------------

    def check(self, header: BatchHeader) -> Batch | None:
        """Returns the original append of a duplicate batch, or None for a new one. Raises `ApiError`."""
        current = self._producers.get(header.producer_id)
        if current is None:
            return None
        if header.producer_epoch < current.epoch:
            raise _stale_epoch(header.producer_id, header.producer_epoch, current.epoch)

        duplicate = self._check_sequence(header, current) if header.base_sequence >= 0 else None
        if current.transaction_start >= 0 and duplicate is None and not header.attributes & TRANSACTIONAL:
            raise ApiError(
                ErrorCode.INVALID_TXN_STATE,
                f"producer {header.producer_id} has an open transaction since offset {current.transaction_start} and "
                "sent a batch outside of it: end the transaction first",
            )
        return duplicate

    def check_room(self, now_ms: int) -> None:
        """Rejects a new producer that would evict one whose batch could still be retried. Raises `ApiError`."""
        if len(self._producers) < MAX_PRODUCERS:
            return
        evicted = self._evictable(len(self._producers) + 1)
        if evicted and abs(now_ms - self._producers[evicted[-1]].last_seen_ms) < RETRY_WINDOW_MS:
            raise ApiError(
                ErrorCode.NOT_ENOUGH_REPLICAS,  # every idempotent client retries after it
                f"the partition has had {MAX_PRODUCERS:,} producers within {RETRY_WINDOW_MS // 60_000} minutes, and "
                "accepts more once those are idle: reuse one producer instead of creating one per record",
            )

    def _evictable(self, count: int) -> list[int]:
        """Returns the least recently used producers, which are evicted if the log has `count`."""
        candidates = (producer_id for producer_id, state in self._producers.items() if state.transaction_start < 0)
        return list(islice(candidates, count - MAX_PRODUCERS + _EVICTION_BATCH))

    def _check_sequence(self, header: BatchHeader, current: Producer) -> Batch | None:
        if header.producer_epoch > current.epoch:
            if header.base_sequence != 0:
                raise _out_of_order(header, "a new epoch must begin with sequence 0")
            return None

        expected = current.next_sequence
        if header.base_sequence == expected:
            return None
        if not current.batch_count:
            raise _out_of_order(header, "expected 0 after a transaction marker that raised the epoch")

        if header.attributes & TRANSACTIONAL and current.sent_before_abort(header.base_sequence):
            raise ApiError(
                ErrorCode.UNKNOWN_PRODUCER_ID,
                f"producer {header.producer_id} sent sequence {header.base_sequence} before it aborted a transaction, "
                "and now sends it again: abort this transaction too, which raises the epoch",
            )
        if (batch := current.batch_with(header.base_sequence, header.last_offset_delta)) is not None:
            return batch
        raise _out_of_order(header, f"expected {expected}")

    def check_marker(
        self, producer_id: int, producer_epoch: int, coordinator_epoch: int, transaction_version: int
    ) -> None:
        """Validates a transaction marker's epochs. Raises `ApiError` if the marker must not be appended.

        A version 2 marker has a higher epoch than its transaction. One with the same epoch is a retry if no transaction
        is open, because a coordinator writes it again after a restart (KAFKA-19999).
        """
        current = self._producers.get(producer_id)
        if current is None:
            return

        stale = producer_epoch < current.epoch
        if transaction_version >= _EPOCH_BUMP_VERSION and producer_epoch == current.epoch:
            # Epoch 32767 should never be in use; Kafka lets a transaction end that has it nonetheless.
            stale = current.transaction_start >= 0 and producer_epoch != _MAX_EPOCH
        if stale:
            raise _stale_epoch(producer_id, producer_epoch, current.epoch)

        if coordinator_epoch < current.coordinator_epoch:
            raise ApiError(
                ErrorCode.TRANSACTION_COORDINATOR_FENCED,
                f"the marker for producer {producer_id} has coordinator epoch {coordinator_epoch}, but a marker with "
                f"epoch {current.coordinator_epoch} was already written",
            )

    # -- updating -------------------------------------------------------------------------------------------

    def update(self, header: BatchHeader, now_ms: int) -> None:
        """Records a data batch that has been appended at the offset in its header."""
        producer_id = header.producer_id
        producer = self._pop(producer_id)
        is_outside_transaction = producer is None or producer.transaction_start < 0
        opens_transaction = header.is_transactional and is_outside_transaction
        if producer is None or not producer.is_draft or producer.epoch != header.producer_epoch or opens_transaction:
            producer = self._new_draft(producer, header, header.base_sequence)

        if header.base_sequence >= 0:  # a coordinator's batches have none
            producer.add(header)
        if opens_transaction:
            producer.transaction_start = header.base_offset
            self.unstable.begin(producer_id, header.base_offset)

        producer.last_seen_ms = now_ms
        self._producers[producer_id] = producer

    def _pop(self, producer_id: int) -> Producer | None:
        """Removes a producer, so that its next state is inserted as the most recent."""
        producer = self._producers.get(producer_id)
        if producer is not None:
            del self._producers[producer_id]
        return producer

    def _new_draft(self, current: Producer | None, header: BatchHeader, first_sequence: int) -> Producer:
        """Returns a mutable state for a batch or marker. `first_sequence` applies if the epoch is new."""
        self._undo.append((header.base_offset, header.producer_id, current))
        if current is not None and current.epoch == header.producer_epoch:
            draft = Producer(current.epoch, current.first_sequence, current.retained_fields(), current.last_seen_ms)
        else:
            draft = Producer(header.producer_epoch, first_sequence, vec[i64](), last_seen_ms=0)

        if current is not None:
            draft.coordinator_epoch = current.coordinator_epoch
            draft.transaction_start = current.transaction_start
        draft.is_draft = True
        return draft

    def end_transaction(
        self, header: BatchHeader, marker: TransactionMarker, now_ms: int
    ) -> TransactionIndexEntry | None:
        """Records an appended marker. Returns the transaction if it was aborted."""
        producer_id = header.producer_id
        offset = header.base_offset
        current = self._pop(producer_id)
        producer = self._new_draft(current, header, first_sequence=0)
        self._producers[producer_id] = producer
        if producer.batch_count and not marker.commit:
            producer.first_sequence = producer.next_sequence
        producer.last_seen_ms = now_ms
        producer.coordinator_epoch = marker.coordinator_epoch
        producer.transaction_start = _NONE

        if current is None or current.transaction_start < 0:
            return None
        stable = self.unstable.end(producer_id, offset)
        return None if marker.commit else TransactionIndexEntry(producer_id, current.transaction_start, offset, stable)

    def end_open_transactions(self) -> None:
        """Ends transactions without markers, because no coordinator would end those of a restored log."""
        for producer_id in self._open_transactions():
            producer = self._producers[producer_id].copy()
            self._producers[producer_id] = producer
            producer.transaction_start = _NONE
        self.unstable = UnstableTransactions()

    def observe(self, header: BatchHeader, buffer: Buffer, pos: int, now_ms: int) -> TransactionIndexEntry | None:
        """Records the data or control batch at `pos`, and returns the transaction that it aborts, if any.

        Raises `ProtocolError` for an unreadable marker.
        """
        if header.producer_id < 0:
            return None
        if header.attributes & CONTROL:
            marker = read_marker(buffer, pos, header)
            return None if marker is None else self.end_transaction(header, marker, now_ms)
        self.update(header, now_ms)
        return None

    def commit(self) -> None:
        """Discards the undo state, because the batches are in the file. Keeps at most `MAX_PRODUCERS` producers."""
        self._seal(self._draft_ids())
        if len(self._producers) > MAX_PRODUCERS:
            for producer_id in self._evictable(len(self._producers)):
                del self._producers[producer_id]

    def _draft_ids(self) -> set[int]:
        return {producer_id for _, producer_id, _ in self._undo}

    def _seal(self, draft_ids: set[int]) -> None:
        for producer_id in draft_ids:
            self._producers[producer_id] = self._producers[producer_id].sealed()
        self._undo.clear()

    def roll_back(self, offset: int) -> None:
        """Reverts the batches from `offset` onward since the last `commit`, and copies the remaining drafts."""
        undo = self._undo
        drafts = len(undo)
        while undo and undo[-1][0] >= offset:
            _, producer_id, before = undo.pop()
            if before is None:
                del self._producers[producer_id]
            else:
                self._producers[producer_id] = before

        for producer_id in self._draft_ids():
            self._producers[producer_id] = self._producers[producer_id].before(offset)
        if len(undo) < drafts:  # a transaction begins and ends with a new draft
            self.unstable = UnstableTransactions(self._open_transactions(), self.unstable.ended_before(offset))

    def _open_transactions(self) -> dict[int, int]:
        return {key: state.transaction_start for key, state in self._producers.items() if state.transaction_start >= 0}

    def restore(self, state: ProducerStates) -> None:
        """Adopts all producers of `state`. `roll_back` cannot revert this."""
        self._producers = dict(state._producers)
        self._seal(state._draft_ids())
        self.unstable = state.unstable.copy()

    def as_of(self, offset: int) -> ProducerStates:
        """Returns the states without the batches at or after `offset`, which must not precede the last `commit`."""
        state = ProducerStates()
        state._producers = dict(self._producers)
        state._undo = list(self._undo)
        state.unstable = self.unstable.copy()
        state.roll_back(offset)
        return state

    def expire(self, now_ms: int, expiration_ms: int) -> None:
        """Expires producers that have been idle for `producer.id.expiration.ms`, and have no open transaction.

        Dumps of earlier versions hold the record timestamp instead of the broker's time. If that is missing, the
        producer counts as active now.

        Some applications create a producer per record. Of the producers that sent only a few batches, all but the
        latest thousand are therefore expired once they have been idle for longer than clients retry.
        """
        short_lived = 0
        for producer_id, producer in reversed(list(self._producers.items())):
            max_idle_ms = expiration_ms
            if producer.batch_count < REMEMBERED_BATCHES and producer.coordinator_epoch == _NONE:
                short_lived += 1
                max_idle_ms = expiration_ms if short_lived <= MAX_SHORT_LIVED else min(expiration_ms, SHORT_LIVED_MS)

            if producer.last_seen_ms <= 0:
                updated = producer.copy()
                self._producers[producer_id] = updated
                updated.last_seen_ms = now_ms
            elif producer.is_idle_since(now_ms - max_idle_ms) and not producer.is_draft:
                del self._producers[producer_id]

    def clear(self) -> None:
        self._producers.clear()
        self._undo.clear()
        self.unstable = UnstableTransactions()

    # -- dumping --------------------------------------------------------------------------------------------

    def dump(self) -> bytes:
        """Serializes the states, as version 1 if possible, because older brokers read the tier's dumps."""
        out = self._dump_transactions()
        for producer_id, producer in self._producers.items():
            count = producer.batch_count
            out += _ENTRY.pack(producer_id, producer.epoch, producer.first_sequence, producer.last_seen_ms, count)
            out += struct.pack(">" + _BATCH * count, *list(producer.retained_fields()))
        return bytes(out)

    def _dump_transactions(self) -> bytearray:
        ended = self.unstable.ended
        transactional = [
            (producer_id, state.coordinator_epoch, state.transaction_start)
            for producer_id, state in self._producers.items()
            if state.transaction_start >= 0 or state.coordinator_epoch >= 0
        ]
        if not transactional and not ended:
            return bytearray(_VERSION_1 if self._producers else b"")

        out = bytearray(_VERSION_2)
        out += _COUNTS.pack(len(transactional), len(ended))
        for fields in transactional:
            out += _TRANSACTION.pack(*fields)
        for transaction in ended:
            out += _ENDED.pack(transaction.first_offset, transaction.last_offset)
        return out

    @classmethod
    def load(cls, data: bytes) -> ProducerStates:
        """Deserializes the output of `dump`. Raises `ValueError` for anything else."""
        if data and data[:1] not in (_VERSION_1, _VERSION_2):
            raise ValueError("the producer state has an unsupported version")

        states = cls()
        pos = len(_VERSION_1)
        transactions: dict[int, tuple[int, int]] = {}
        ended: list[EndedTransaction] = []

        try:
            if data.startswith(_VERSION_2):
                transaction_count, count = _COUNTS.unpack_from(data, pos)
                pos += _COUNTS.size
                for _ in range(transaction_count):
                    producer_id, *fields = _TRANSACTION.unpack_from(data, pos)
                    transactions[producer_id] = (fields[0], fields[1])
                    pos += _TRANSACTION.size
                for _ in range(count):
                    ended.append(EndedTransaction(*_ENDED.unpack_from(data, pos)))
                    pos += _ENDED.size

            while pos < len(data):
                producer_id, epoch, first_sequence, last_seen_ms, count = _ENTRY.unpack_from(data, pos)
                pos += _ENTRY.size
                layout = ">" + _BATCH * count
                producer = Producer(
                    epoch, first_sequence, vec[i64](struct.unpack_from(layout, data, pos)), last_seen_ms
                )
                pos += struct.calcsize(layout)
                producer.coordinator_epoch, producer.transaction_start = transactions.get(producer_id, (_NONE, _NONE))
                states._producers[producer_id] = producer
        except struct.error:
            raise ValueError("the producer state is truncated") from None

        states.unstable = UnstableTransactions(states._open_transactions(), ended)
        return states


def _stale_epoch(producer_id: int, epoch: int, current: int) -> ApiError:
    return ApiError(
        ErrorCode.INVALID_PRODUCER_EPOCH,
        f"producer {producer_id} is at epoch {current}, but the request has epoch {epoch}",
    )


def _out_of_order(header: BatchHeader, expected: str) -> ApiError:
    return ApiError(
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        f"producer {header.producer_id} epoch {header.producer_epoch} sent sequence {header.base_sequence}: {expected}",
    )
