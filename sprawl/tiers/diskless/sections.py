"""A partition's section of a journal, which lasts from a takeover to the loss of leadership.

It yields the batches of the leader's log that the journal has not stored yet. It buffers nothing, because the log keeps
the batches in memory or in its file until they are stored.
"""

from __future__ import annotations

from collections.abc import Callable

from sprawl.base.runtime import Buffer
from sprawl.storage.log.log import Log
from sprawl_protocol.errors import ApiError


class JournalSection:
    def __init__(
        self, journal: str, number: int, log: Log, unreadable: Callable[[ApiError], None] | None = None
    ) -> None:
        """Starts a section at the log end offset.

        `unreadable` is called if the log cannot be read. Without this callback, `take` raises the `ApiError`.
        """
        self._unreadable = unreadable
        self.name = f"{journal}/{number}"
        """The section's name in `__sprawl_tier`."""
        self.number = number
        self.log = log
        self.next_offset = log.log_end_offset
        """Records below it are in an object that is stored or about to be."""
        self.unstored_bytes = 0
        """Size of the records that are not stored yet."""
        self.ended = False
        """True if this node takes no more records for the partition."""
        self._segment = log.segments.active.base_offset
        self._size = log.segments.active.size

    def grown(self) -> int:
        """Returns the number of bytes that were written to the log since the last call."""
        grown = -self._size
        for segment in reversed(self.log.segments.all):
            grown += segment.size
            if segment.base_offset <= self._segment:
                break
        active = self.log.segments.active
        self._segment, self._size = active.base_offset, active.size
        return max(grown, 0)

    @property
    def has_more(self) -> bool:
        return not self.ended and not self.log.closed and self.next_offset < self.log.written_offset

    async def take(self, max_bytes: int, *, minimum_one: bool) -> tuple[list[Buffer], int]:
        """Returns the next batches and their size. An empty list means that the next batch is larger, or that this node
        gave up the partition."""
        log, found, size = self.log, list[Buffer](), 0
        while self.has_more and size < max_bytes:
            until, minimum = log.written_offset, minimum_one and not found
            try:
                read = log.reader.read_now(self.next_offset, max_bytes - size, until, minimum)
                if read is None:
                    read = await log.reader.read(self.next_offset, max_bytes - size, until, minimum)
            except ApiError as problem:
                if self.ended or log.closed:
                    break
                if self._unreadable is None:
                    raise
                self._unreadable(problem)
                break
            if not read.size:
                break
            found += read.buffers
            size += read.size
            self.next_offset = read.next_offset
        return found, size
