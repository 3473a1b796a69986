"""Decides which records of a delay topic partition to copy next. It has no I/O and no clock.

Progress is a few numbers, regardless of the backlog: *exactly the records before offset `read` that are due up to
`place` have been copied.* It is committed in the same transaction as the copies. A new leader reads the log from
`start`, and uses the progress to determine which records are still waiting.

Overdue records may arrive after their place has passed. They are copied before `read` moves past them.

Records before `start` are ignored. A transaction can therefore also *clear* the first waiting records, regardless of
their due times, by raising `start`: it either delivers them early or appends them to the log again.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Final, Self

from sprawl.features.delays.delay_index import DelayedRecord, DelayIndex, DuePlace, hour_of

_MAX_RECORDS: Final = 1000
_MAX_OVERDUE_BYTES: Final = 1024 * 1024
_NEVER_MS: Final = 2**62
_SPARSE_RATIO: Final = 10


@dataclass(frozen=True, slots=True)
class CopyProgress:
    start: int = 0
    """No record before this offset is waiting."""
    read: int = 0
    place: DuePlace = field(default=DuePlace(-1, -1))
    epoch: int = -1
    """Leader epoch of the last record before `read`. It tells whether an unclean election has removed that record."""
    early: int = 0
    """An operator wants the records before this offset delivered immediately."""

    @classmethod
    def parse(cls, start: int, text: str) -> Self:
        """Parses a committed offset (`start`) and its metadata (`text`). Raises `ValueError`."""
        if not text:  # a restore has rewound the group to before its first commit
            return cls(start, start)
        read, due_ms, order, epoch, early = map(int, text.split()[:5])  # later versions may add numbers
        return cls(start, read, DuePlace(due_ms, order), epoch, early)

    def __str__(self) -> str:
        return f"{self.read} {self.place.due_ms} {self.place.order} {self.epoch} {self.early}"

    def up_to(self, end: int) -> Self:
        """Returns the progress in a log that has lost the records from `end` on."""
        return replace(self, start=min(self.start, end), read=min(self.read, end), early=min(self.early, end))


@dataclass(frozen=True, slots=True)
class Copies:
    """Records for one transaction, and the progress that it commits."""

    records: list[DelayedRecord]
    """In the order in which they are written."""
    overdue: int
    """Number of records that were overdue when they arrived."""
    due: list[DelayedRecord]
    """The records that were not overdue."""
    progress: CopyProgress


class CopyPlan:
    def __init__(self, progress: CopyProgress, waiting: DelayIndex, *, compacted: bool) -> None:
        self.progress = progress
        self.read_until = progress.start
        """Next offset to read."""
        self.waiting = waiting
        self.early_until = progress.early
        """Records before this offset are delivered immediately. The next transaction stores it."""
        self._cleared = 0
        """No record before this offset is waiting, although the committed progress may not show that yet."""
        self._compacted = compacted
        self._overdue: list[DelayedRecord] = []
        """Records whose place had passed when they arrived, in log order."""
        self._newest_overdue: dict[bytes, int] = {}
        """In a compacted topic, the offset of each overdue record that is still the latest for its key."""

    @property
    def may_read(self) -> bool:
        """Returns True unless the overdue records in memory have reached their limit."""
        overdue = self._overdue
        return len(overdue) < _MAX_RECORDS and sum(len(record.rest) for record in overdue) < _MAX_OVERDUE_BYTES

    def __len__(self) -> int:
        return len(self.waiting) + len(self._overdue)

    def hours(self) -> Counter[int]:
        """Returns the number of waiting records by the start of the hour in which they are due."""
        return self.waiting.hours + Counter(hour_of(record.place.due_ms) for record in self._overdue)

    def learn(self, records: Iterable[DelayedRecord], next_offset: int) -> None:
        """Adds the committed records from `read_until` up to `next_offset`."""
        progress = self.progress
        new: list[DelayedRecord] = []
        for record in records:
            if self._compacted and (key := record.key) is not None:
                self.waiting.add(new)  # so that the store knows the latest record of each key
                new.clear()
                self.waiting.cancel(key)
                self._newest_overdue.pop(key, None)
                if not record.has_value:
                    continue
            if record.place > progress.place:
                new.append(record)
            elif record.offset >= progress.read:
                self._overdue.append(record)
                if self._compacted and (key := record.key) is not None:
                    self._newest_overdue[key] = record.offset
        self.waiting.add(new)
        self.read_until = next_offset

    def next(self, now_ms: int, max_bytes: int) -> Copies | None:
        """Returns the next transaction; None if nothing is due.

        All committed records must have been passed to `learn`, unless `may_read` is False.
        """
        overdue = _first_that_fit(self._overdue, max_bytes)
        start = self.start()
        if len(overdue) < len(self._overdue):
            progress = self._progress(start, self._overdue[len(overdue)].offset, self.progress.place)
            return Copies(sorted(overdue), len(overdue), [], progress)
        size = sum(record.size for record in overdue)
        place = self.progress.place
        due: list[DelayedRecord] = []
        for record in self.waiting.due(self.progress.place, now_ms):
            size += record.size
            is_full = len(overdue) + len(due) >= _MAX_RECORDS or size > max_bytes
            if is_full and (overdue or due) and record.place != place:
                break
            due.append(record)
            place = record.place
        if not overdue and not due:
            return None
        return Copies(sorted(overdue + due), len(overdue), due, self._progress(start, self.read_until, place))

    def mark_copied(self, copies: Copies) -> None:
        """Advances the plan after a transaction has been committed."""
        self.waiting.remove(copies.due)
        for record in self._overdue[: copies.overdue] if self._newest_overdue else ():
            if (key := record.key) is not None and self._newest_overdue.get(key) == record.offset:
                del self._newest_overdue[key]
        del self._overdue[: copies.overdue]
        self.progress = copies.progress

    def is_replaced(self, record: DelayedRecord) -> bool:
        """Returns True if a record of the next transaction has a newer one of its key before `read_until`.

        Only an overdue record can have one, because others leave the index when they are replaced.
        """
        key = record.key
        if not self._compacted or key is None:
            return False
        return record not in self.waiting and self._newest_overdue.get(key) != record.offset

    def next_due_ms(self) -> int | None:
        """Returns the time at which the next record is due; None if none waits."""
        if self._overdue:
            return min(self._overdue).place.due_ms
        first = next(self.waiting.due(self.progress.place, _NEVER_MS), None)
        return None if first is None else first.place.due_ms

    def may_clear(self, until: int) -> bool:
        """Returns True if records before `until` may still be waiting, and the index has all of them."""
        return not self._overdue and self.progress.read <= self.read_until and self.start() < until <= self.read_until

    def clear(self, records: Iterable[DelayedRecord], next_offset: int, max_bytes: int) -> Copies | None:
        """Returns a transaction with the first waiting records, in log order; None if none of `records` waits.

        `records`: all from `start()` up to `next_offset`, for which `may_clear` holds."""
        place = self.progress.place
        waiting = [
            record for record in records if record.place > place and (not self._compacted or record in self.waiting)
        ]
        if not waiting:
            self._cleared = next_offset
            return None
        first = _first_that_fit(waiting, max_bytes)
        start = next_offset if len(first) == len(waiting) else waiting[len(first)].offset
        return Copies(first, 0, first, self._progress(start, self.read_until, place))

    def is_sparse(self, until: int) -> bool:
        """Returns True if few of the records before `until` are still waiting, and needlessly keep the rest on disk."""
        return 0 < self.waiting.before(until) * _SPARSE_RATIO <= until - self.start()

    def start(self) -> int:
        """Returns a lower bound for the offsets of the waiting records."""
        first = self.waiting.first_offset()
        offsets = [self.read_until if first is None else first, *(record.offset for record in self._overdue[:1])]
        return max(self.progress.start, self._cleared, min(offsets))

    def _progress(self, start: int, read: int, place: DuePlace) -> CopyProgress:
        return CopyProgress(start, read, place, early=self.early_until)


def _first_that_fit(records: list[DelayedRecord], max_bytes: int) -> list[DelayedRecord]:
    """Returns the first records that fit into a transaction, and at least one."""
    size = 0
    for count, record in enumerate(records):
        size += record.size
        if count and (count == _MAX_RECORDS or size > max_bytes):
            return records[:count]
    return records[:]
