"""Reserves disk space for the operations that free space on a full disk.

The reserve is a ballast file in the data directory that can be released once. Deleting records, changing retention and
starting a broker all write a little before they free anything. After the release, no log accepts records until there is
enough space for both, so that nothing else uses it (`LogManager`).
"""

from __future__ import annotations

import hashlib
from contextlib import closing
from typing import Final

from sprawl.base.runtime import FileSystem

_FILE: Final = "disk-reserve"
RESERVE_BYTES: Final = 2 * 1024 * 1024
"""Enough space to store new log start offsets for 250 partitions concurrently, at one or two blocks each."""


class DiskReserve:
    def __init__(self, files: FileSystem, directory: str) -> None:
        self._files = files
        self._directory = directory
        self._path = f"{directory}/{_FILE}"

    @property
    def is_released(self) -> bool:
        """True if the reserve was released, and there has been no room to recreate it. This survives restarts."""
        return self._size() == 0

    def hold(self, min_free: int) -> bool:
        """Creates the reserve if more than `min_free` bytes remain free.

        Returns True if it exists. Raises `OSError`.
        """
        if self._size():
            return True
        if self._files.free_bytes(self._directory) <= min_free + RESERVE_BYTES:
            return False
        self._files.write_atomic(self._path, _incompressible())
        return True

    def release(self) -> bool:
        """Releases the reserve. Returns False if there is none. Raises `OSError`."""
        if not self._size():
            return False
        with closing(self._files.open(self._path)) as file:
            file.truncate(0)
        return True

    def _size(self) -> int | None:
        """Returns the file's size, or None if the reserve was never created."""
        if not self._files.exists(self._path):
            return None
        with closing(self._files.open(self._path)) as file:
            return file.size


def _incompressible() -> bytes:
    """Returns incompressible bytes, because a compressing file system would reserve no space for zeros."""
    return hashlib.shake_128(_FILE.encode()).digest(RESERVE_BYTES)
