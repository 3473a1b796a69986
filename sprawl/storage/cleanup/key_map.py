"""Finds the latest offset of each key in the dirty batches of a log, within a memory limit. It does no I/O.

New keys go into a dict. When that has an eighth of the memory, its keys move into a `KeyTable`, which is several times
denser, but slower.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from hashlib import blake2b
from importlib.util import find_spec
from itertools import repeat
from typing import TYPE_CHECKING, Final

from sprawl_protocol.keyed_records import keyed_records
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import BatchHeader

if TYPE_CHECKING:
    from sprawl.storage.cleanup.key_table import KeyTable

_MAX_RAW_KEY_BYTES: Final = 40
"""Longest key that is stored unhashed. A UUID (36) fits, because hashing costs ten times all other work on a key."""
_DIGEST_BYTES: Final = 41
"""Size of a key's digest. It exceeds every unhashed key, so the two cannot collide."""
_DICT_BYTES_PER_KEY: Final = 200
"""Approximate memory of the key or its digest, the offset, and their dict entry."""
_MAX_TABLE_BYTES_PER_KEY: Final = _DIGEST_BYTES + 8
_HAS_NUMPY: Final = find_spec("numpy") is not None
"""False in `sprawl-testing`, where all keys stay in the dict."""


class KeyMap:
    """The latest offset of each key. Keys longer than 40 bytes are stored as a 41-byte BLAKE2b digest."""

    def __init__(self, memory_bytes: int) -> None:
        """Creates an empty map, which may exceed its memory by a few thousand keys."""
        self._recent: dict[bytes, int] = {}
        """Takes precedence over the table."""
        self._table: KeyTable | None = None
        self._dict_bytes = memory_bytes // 8 if _HAS_NUMPY else 0
        self._room = memory_bytes - self._dict_bytes * 3 // 2
        """Memory for the table. Packing takes half as much as the dict."""
        self._bytes_per_recent_key = _MAX_TABLE_BYTES_PER_KEY if _HAS_NUMPY else _DICT_BYTES_PER_KEY
        self.has_skipped_records = False
        """True if records were skipped. They may have any key, so later tombstones and markers must be kept."""
        self.full_at: int | None = None
        """The offset within a batch at which the map became full. The run must end there."""

    def has_room_for(self, header: BatchHeader) -> bool:
        """Returns whether a batch fits. The first batch always does, but only up to `full_at`."""
        is_empty = not self._recent and self._table is None
        return is_empty or self._fits(header.record_count)

    def _fits(self, new_keys: int) -> bool:
        table_bytes = 0 if self._table is None else self._table.size_bytes
        return table_bytes + (len(self._recent) + new_keys) * self._bytes_per_recent_key <= self._room

    @property
    def must_pack(self) -> bool:
        """True if `observe` would begin with `pack`, which takes too long for the event loop."""
        return _HAS_NUMPY and len(self._recent) * _DICT_BYTES_PER_KEY > self._dict_bytes

    def pack(self) -> None:
        """Moves the recent keys into the table."""
        from sprawl.storage.cleanup.key_table import KeyTable

        self._table = self._table or KeyTable()
        self._table.update(self._recent)
        self._recent.clear()

    def observe(self, content: Buffer, header: BatchHeader, start: int = 0) -> None:
        """Adds a batch's keys from about offset `start`. Batches must be in order. Raises `ProtocolError`."""
        recent = self._recent
        base = header.base_offset
        for chunk in keyed_records(bytes(content), header.record_count):
            if base + chunk.offsets[-1] < start:
                continue
            if self.must_pack:
                self.pack()
            if not self._fits(0):
                self.full_at = base + chunk.offsets[0]
                return
            for key, offset in zip(chunk.keys, chunk.offsets, strict=True):
                if key is not None:
                    recent[key if len(key) <= _MAX_RAW_KEY_BYTES else _digest(key)] = base + offset

    def newest_of(self, keys: Sequence[bytes | None], offsets: Iterable[int], base: int) -> list[int]:
        """Returns the zero-based indices of the records that are the latest of their key."""
        stored = [b"" if key is None else key if len(key) <= _MAX_RAW_KEY_BYTES else _digest(key) for key in keys]
        older = repeat(-1) if self._table is None else self._table.offsets_of(stored)
        latest = map(self._recent.get, stored, older, strict=False)
        return [
            index
            for index, (key, offset, newest) in enumerate(zip(keys, offsets, latest, strict=True))
            if key is not None and newest <= base + offset
        ]


def _digest(key: bytes) -> bytes:
    return blake2b(key, digest_size=_DIGEST_BYTES).digest()
