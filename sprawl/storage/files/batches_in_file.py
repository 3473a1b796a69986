"""Lets another process on this host read a log's batches directly from their file."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from sprawl.base.runtime.real.files import read_part
from sprawl_protocol.batches import in_a_row
from sprawl_protocol.primitives import Buffer

_AT_ONCE: Final = 4 * 1024 * 1024


class BatchesInFile(NamedTuple):
    """The location of contiguous whole batches from one leader epoch."""

    path: str
    position: int
    size: int
    begin: int
    """Offset of the first record."""
    end: int
    """Offset behind the last one."""
    epoch: int

    def read(self) -> Iterator[Buffer]:
        """Yields a few megabytes at a time. It stops early if the file is damaged, or no longer has the batches."""
        at, behind, due, room = self.position, self.position + self.size, self.begin, _AT_ONCE
        while due < self.end:
            try:
                data = memoryview(read_part(self.path, at, min(room, behind - at)))
            except OSError:
                return
            size, due = in_a_row(data, 0, len(data), due, self.epoch, self.end)
            if size:
                yield data[:size]
                at, room = at + size, _AT_ONCE
            elif len(data) < room:
                return
            else:
                room *= 2  # for a large batch
