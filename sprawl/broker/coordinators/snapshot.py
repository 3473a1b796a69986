"""Divides a coordinator's snapshot into chunks, which its writer appends between other entries. It does no I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from sprawl.broker.internal_topics.keyed_log import KeyValue

SnapshotParts = Iterator[Sequence[KeyValue] | None]
"""The live state, as groups of records that belong in one append. None means that the rest waits for a transaction."""

CHUNK_BYTES: Final = 20_000
CHUNK_RECORDS: Final = 250
"""A chunk ends at either limit, so that it takes a few milliseconds to encode."""


class SnapshotChunks:
    def __init__(self, parts: SnapshotParts) -> None:
        self._parts = parts
        self.is_complete = False
        """True once the last chunk has been taken."""
        self.is_waiting = False
        """True if the next chunk cannot be taken before a transaction ends."""

    def take(self) -> list[KeyValue]:
        """Returns the next chunk, which may be empty. It holds the state at the time of this call."""
        chunk: list[KeyValue] = []
        size = 0
        self.is_waiting = False
        for part in self._parts:
            if part is None:
                self.is_waiting = True
                return chunk
            chunk.extend(part)
            size += sum(len(key) + len(value or b"") for key, value in part)
            if size >= CHUNK_BYTES or len(chunk) >= CHUNK_RECORDS:
                return chunk

        self.is_complete = True
        return chunk
