"""Ensures that a RocksDB store opens with a gapless prefix of its writes that includes all flushed ones.

RocksDB takes a truncated MANIFEST or WAL for a torn write, skips zeroed WAL blocks, and replays later writes on top.
Every write has a sequence number, so both kinds of loss can be detected when the store opens, at no cost for writes.
"""

from __future__ import annotations

import logging
import os
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from crc32c import crc32c

from sprawl.base.runtime.checksums import checksummed, verified
from sprawl.base.runtime.interface import is_damage

log = logging.getLogger(__name__)

_FLUSHED_FILE: Final = "flushed-sequence"
_BLOCK_BYTES: Final = 32 * 1024
_FRAGMENT_HEADER: Final = struct.Struct("<IHB")
"""The checksum, length and type of a fragment in RocksDB's WAL."""
_FULL: Final = 1
_FIRST: Final = 2
_LAST: Final = 4
_BATCH_HEADER: Final = struct.Struct("<QI")
"""The first sequence number of a write batch, and its number of changes."""


def record_flushed(directory: str, sequence: int) -> None:
    """Stores the sequence number of a flushed write. It is a lower bound, so it needs no fsync. Raises `OSError`."""
    temporary = Path(directory, f"{_FLUSHED_FILE}.tmp")
    temporary.write_bytes(checksummed(b" %d\n" % sequence))
    Path(directory, _FLUSHED_FILE).unlink(missing_ok=True)  # ext4 would flush a file that replaces another
    temporary.rename(Path(directory, _FLUSHED_FILE))


def flushed_sequence(directory: str) -> int:
    """Returns the stored sequence number, or 0 if it is missing or damaged. Raises `OSError`."""
    try:
        return int(verified(Path(directory, _FLUSHED_FILE).read_bytes()) or 0)
    except OSError as error:
        if not is_damage(error):
            raise
        return 0


def nonempty_wal_files(directory: str) -> list[Path]:
    files = [file for file in Path(directory).glob("*.log") if file.stem.isdigit() and file.stat().st_size]
    return sorted(files, key=lambda file: int(file.stem))


def truncate_at_gap(wal_files: list[Path], last_sequence: int) -> None:
    """Keeps only the intact writes that continue the tables, which end at `last_sequence`. Raises `OSError`.

    RocksDB must not see a damaged fragment, because some invalid types send its recovery into an endless loop.
    """
    for file in wal_files:
        wal = file.read_bytes()
        valid_end = 0
        for end, sequence, count in _batches(wal):
            if sequence > last_sequence + 1:
                break
            last_sequence = max(last_sequence, sequence + count - 1)
            valid_end = end

        if valid_end < len(wal):
            log.info("%s: write %d is incomplete or missing; discarding the rest", file, last_sequence + 1)
            os.truncate(file, valid_end)


def _batches(wal: bytes) -> Iterator[tuple[int, int, int]]:
    """Yields the end position, first sequence number and number of changes of each batch, up to any damage."""
    header = b""
    for block in range(0, len(wal), _BLOCK_BYTES):
        end = block
        block_end = min(block + _BLOCK_BYTES, len(wal))
        while (start := end + _FRAGMENT_HEADER.size) <= block_end:
            checksum, length, kind = _FRAGMENT_HEADER.unpack_from(wal, end)
            end = start + length
            if end > block_end or checksum != _masked_checksum(wal[start - 1 : end]):
                return

            if kind in (_FULL, _FIRST):
                header = b""
            header += wal[start : min(end, start + _BATCH_HEADER.size)]
            if kind in (_FULL, _LAST) and len(header) >= _BATCH_HEADER.size:
                sequence, count = _BATCH_HEADER.unpack_from(header)
                yield end, sequence, count


def _masked_checksum(type_and_payload: bytes) -> int:
    checksum: int = crc32c(type_and_payload)
    return ((checksum >> 15 | checksum << 17) + 0xA282EAD8) & 0xFFFFFFFF
