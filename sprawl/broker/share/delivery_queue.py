"""Decides which records of a share partition are deliverable, for groups with key ordering or retry backoff.

Each unfinished record in the queue is acquired by a member, deliverable, backing off after a failed delivery, or
waiting for an earlier record with the same key. A record releases its key only once its final state is stored, so that
a crash cannot redeliver it after its successor.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from heapq import heappop, heappush
from math import inf
from typing import Final
from zlib import crc32

from sprawl.broker.share.key_order import KeyOrder
from sprawl.broker.share.record_states import Hold, HoldKind, KeyOrderMode, QueueSettings, ReleaseBackoff

MAX_RUNS: Final = 100_000
"""Limit on runs of consecutive offsets in all key backlogs (1.6 MB). Beyond it, the broker stops reading."""
MAX_BACKOFFS: Final = 100_000
"""Limit on the records in backoff, which take about 500 bytes each. Beyond it, the broker stops reading."""
_BUSY_KEY_THRESHOLD: Final = 9_000
"""Number of waiting records at which a busy key is reported, as in `deploy/prometheus/rules.yaml`."""
_BUSY_KEY_DIVISOR: Final = 10
"""A key is busy if it has more than one in this many waiting records. A backlog of many keys blocks no consumer."""
_JITTER: Final = 0.2
"""Jitter as a fraction of the backoff, so that failed records are not all redelivered together."""


class DeliveryQueue:
    """Tracks which unfinished records are deliverable. Times are monotonic milliseconds."""

    def __init__(self, settings: QueueSettings, held: Collection[int]) -> None:
        """Creates an empty queue. `held` is a live view of the records that members have acquired."""
        self.settings: Final = settings
        self.order: Final = KeyOrder()
        self._held = held
        self._is_batch_mode: Final = settings.order is KeyOrderMode.BATCH
        self._ready: list[int] = []
        """Deliverable records. Those that were added last may be out of order."""
        self._acquired_out_of_order: dict[int, int] = {}
        """The keys of records that were acquired before the queue was created, while an earlier record with the key
        was unfinished. A key is blocked until all such records are finished."""
        self._backoff_heap: list[tuple[float, int]] = []
        """A heap of backoff deadlines, which may include backoffs that have ended early."""
        self._backoff_ends: dict[int, float] = {}
        """Records in backoff, with the time at which they become deliverable."""

    # Queries

    @property
    def ready(self) -> Sequence[int]:
        """The deliverable records, unsorted."""
        return self._ready

    @property
    def room(self) -> int:
        """Returns how many more waiting records are guaranteed to fit."""
        return MAX_RUNS - self.order.backlog_runs

    @property
    def is_full(self) -> bool:
        """Returns whether so many records wait for their keys or backoffs that the broker reads no further ones."""
        return self.room <= 0 or len(self._backoff_ends) > MAX_BACKOFFS

    def busy_record(self) -> int | None:
        """Returns the first record of a key for which many records wait, or the oldest one of too many backoffs."""
        order = self.order
        if len(self._backoff_ends) > MAX_BACKOFFS:
            return order.oldest(0)
        first = order.busiest() if order.waiting >= _BUSY_KEY_THRESHOLD else None
        return first if first is not None and order.waiting_for(first) * _BUSY_KEY_DIVISOR > order.waiting else None

    @property
    def backoffs(self) -> Mapping[int, float]:
        """The end of each record's backoff, by offset."""
        return self._backoff_ends

    @property
    def wake_at_ms(self) -> float:
        return self._backoff_heap[0][0] if self._backoff_heap else inf

    def next(self, count: int, *, failed: Container[int]) -> list[int]:
        """Returns the next records that are deliverable to one member, in order: at most `count` of them.

        `failed` has the records that were delivered before. They are redelivered without the later records of their
        key, because clients hand these to the application although the earlier record fails again.
        """
        self._ready.sort()
        firsts = self._ready[:count]
        if not self._is_batch_mode or not self.order.waiting or not firsts:
            return firsts
        candidates = [(offset, 0) for offset in firsts]
        chosen: list[int] = []
        while candidates and len(chosen) < count:
            offset, index = heappop(candidates)
            chosen.append(offset)
            chain = self.order.chain_of(offset)
            if offset not in failed and index + 1 < len(chain) and chain[index + 1] not in self._held:
                heappush(candidates, (chain[index + 1], index + 1))
        return chosen

    # Changes

    def add(self, first: int, keys: Sequence[int | None]) -> None:
        """Adds records that were never delivered, after all others."""
        self._ready += self.order.add(first, keys)

    def add_delivered(self, offset: int, key: int | None, deliveries: int, hold: Hold | None, now_ms: float) -> None:
        """Appends a record that is acquired, or was delivered before."""
        is_first = bool(self.order.add(offset, [key]))
        if offset not in self._held:
            if is_first:
                self._release(offset, deliveries, hold, now_ms)
        elif key is not None and not is_first:
            self.order.move_backlog_to_chain(key)
            self._acquired_out_of_order[offset] = key
            self._withdraw({self.order.first_of(key)})

    def taken(self, offsets: Sequence[int]) -> None:
        """Marks records from `next` as acquired by a member."""
        if self._ready[: len(offsets)] == offsets:
            del self._ready[: len(offsets)]
        else:
            self._withdraw(frozenset(offsets))

    def released(self, offsets: Iterable[int], deliveries: int, hold: Hold, now_ms: float) -> None:
        """Makes released records available to other members once their hold has ended."""
        for offset in offsets:
            if self._acquired_out_of_order:
                self._forget_out_of_order(offset)
            if not self.order.is_waiting(offset):
                self._release(offset, deliveries, hold, now_ms)

    def ended(self, offsets: Sequence[int]) -> None:
        """Removes records whose final state is stored, or that are no longer in the log."""
        freed = self.order.remove(offsets)
        if not self._acquired_out_of_order and not self._is_batch_mode:
            self._ready += freed
            return
        for offset in freed:
            self._offer(offset)
        for offset in offsets:
            self._forget_out_of_order(offset)

    def reclaimed(self, offsets: Sequence[int]) -> None:
        """Marks records that are deliverable or in backoff as acquired."""
        self._withdraw(frozenset(offsets))
        for offset in offsets:
            self._backoff_ends.pop(offset, None)

    def lost(self, offsets: Sequence[int]) -> None:
        """Removes records that are neither in the log nor acquired by a member."""
        self.reclaimed(offsets)
        self.ended(offsets)

    def resume(self, now_ms: float) -> None:
        """Makes the records deliverable whose backoff has ended."""
        while self._backoff_heap and self._backoff_heap[0][0] <= now_ms:
            end_ms, offset = heappop(self._backoff_heap)
            if self._backoff_ends.get(offset) == end_ms:
                del self._backoff_ends[offset]
                self._offer(offset)

    # Steps that several changes share

    def _release(self, offset: int, deliveries: int, hold: Hold | None, now_ms: float) -> None:
        """Starts or continues a backoff. A record has no hold if it was released before its group had a queue."""
        end_ms = now_ms if hold is None else hold.since_ms + hold.duration_ms
        backoff = self.settings.backoff
        if backoff is not None and deliveries and (hold is None or hold.kind is HoldKind.BACKOFF):
            end_ms += _backoff_ms(backoff, offset, deliveries)
        if end_ms <= now_ms:
            self._offer(offset)
        else:
            self._backoff_ends[offset] = end_ms
            heappush(self._backoff_heap, (end_ms, offset))

    def _offer(self, offset: int) -> None:
        """Makes the first record of a key deliverable, unless a member holds a record with that key."""
        if offset in self._held or (
            self._acquired_out_of_order and self.order.key_of(offset) in self._acquired_out_of_order.values()
        ):
            return
        self._ready.append(offset)

    def _forget_out_of_order(self, offset: int) -> None:
        key = self._acquired_out_of_order.pop(offset, None)
        if key is None:
            return
        first = self.order.first_of(key)
        if first is not None and first != offset and first not in self._backoff_ends and first not in self._ready:
            self._offer(first)

    def _withdraw(self, offsets: Collection[int | None]) -> None:
        self._ready = [offset for offset in self._ready if offset not in offsets]


def _backoff_ms(backoff: ReleaseBackoff, offset: int, deliveries: int) -> float:
    """Returns the backoff in milliseconds. The jitter is deterministic for each delivery of a record."""
    delay_ms = float(backoff.ms)
    if backoff.grows:
        delay_ms = min(delay_ms * 2 ** min(deliveries - 1, 32), backoff.max_ms)
    jitter = crc32(b"%d %d" % (offset, deliveries)) / 2**32
    return min(delay_ms * (1 - _JITTER + 2 * _JITTER * jitter), backoff.max_ms)
