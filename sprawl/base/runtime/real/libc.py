"""Linux calls that the `os` module lacks in portable builds of Python, such as those of uv and conda.

Those builds are compiled against an old C library, but run with the system's own, which has the calls.
"""

from __future__ import annotations

import ctypes
import os
from typing import Final

_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_RWF_NOWAIT: Final = 8
_MFD_CLOEXEC: Final = 1
_IoVector: Final = ctypes.c_size_t * 2

HAS_CACHED_READS: Final = hasattr(_LIBC, "preadv2")
HAS_MEMORY_FILES: Final = hasattr(_LIBC, "memfd_create")


def read_cached(descriptor: int, buffer: bytearray, offset: int) -> int:
    """Fills a buffer from the page cache, and returns the number of bytes. The buffer must be smaller than 2 GiB.

    Raises `BlockingIOError` if the first byte is not cached, or another `OSError`.
    """
    start = ctypes.c_char.from_buffer(buffer)
    vector = _IoVector(ctypes.addressof(start), len(buffer))
    return _checked(_LIBC.preadv2(descriptor, vector, 1, ctypes.c_int64(offset), _RWF_NOWAIT))


def create_memory_file() -> int:
    """Returns the descriptor of a new file that has no name and exists only in memory. Raises `OSError`."""
    return _checked(_LIBC.memfd_create(b"sprawl", _MFD_CLOEXEC))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
