"""Lets another process on this host read a log's batches directly from their file."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from sprawl.base.runtime.real.files import read_part
from sprawl_protocol.batches import in_a_row
from sprawl_protocol.primitives import Buffer

_CHUNK_BYTES: Final = 4 * 1024 * 1024


class BatchesInFile(NamedTuple):
    """The location of contiguous whole batches from one leader epoch."""

    path: str
    position: int
    size: int
    begin: int
    """Offset of the first record."""
    end: int
    """Offset after the last record."""
    epoch: int

    def read(self) -> Iterator[Buffer]:
        """Yields a few megabytes at a time. It stops early if the file is damaged, or no longer has the batches."""
        position = self.position
        end_position = self.position + self.size
        next_offset = self.begin
        read_size = _CHUNK_BYTES

        while next_offset < self.end:
            try:
                data = memoryview(read_part(self.path, position, min(read_size, end_position - position)))
            except OSError:
                return

            size, next_offset = in_a_row(data, 0, len(data), next_offset, self.epoch, self.end)
            if size:
                yield data[:size]
                position = position + size
                read_size = _CHUNK_BYTES
            elif len(data) < read_size:
                return
            else:
                read_size *= 2  # for a large batch
