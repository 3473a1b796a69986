"""Unnamed files of a query, which only its process can open, and which vanish with that process."""

from __future__ import annotations

import os
import shutil
from tempfile import TemporaryFile, gettempdir
from typing import BinaryIO, Final

from sprawl.base.runtime.real.libc import create_memory_file
from sprawl_protocol.primitives import Buffer

_DISK_SHARE: Final = 0.25


class NoTemporarySpace(Exception):
    """Data fits neither into memory nor into temporary files."""


def spill_limit(directory: str) -> int:
    """Returns the bytes that temporary files may take, so that the logs keep most of the free space."""
    return int(shutil.disk_usage(directory).free * _DISK_SHARE)


def check_space(size: int, max_bytes: int) -> None:
    """Raises `NoTemporarySpace` if `size` exceeds the result of `spill_limit`."""
    if size > max_bytes:
        raise NoTemporarySpace(f"they exceed {max_bytes >> 20:,} MB, a quarter of its free space")


class TemporaryFiles:
    """Keeps files open, and returns the paths by which DuckDB and Arrow find them."""

    def __init__(self, directory: str | None) -> None:
        self.directory = directory or gettempdir()
        self._files: dict[str, BinaryIO] = {}

    def in_memory(self, content: Buffer) -> str:
        return self._fill(os.fdopen(create_memory_file(), "wb"), content)

    def on_disk(self, content: Buffer) -> str:
        """Raises `NoTemporarySpace`."""
        try:
            check_space(len(content) + sum(file.tell() for file in self._files.values()), spill_limit(self.directory))
            return self._fill(TemporaryFile(dir=self.directory), content)
        except OSError as problem:
            raise NoTemporarySpace(str(problem)) from None

    def delete(self, path: str) -> None:
        self._files.pop(path).close()

    def close(self) -> None:
        for path in list(self._files):
            self.delete(path)

    def _fill(self, file: BinaryIO, content: Buffer) -> str:
        try:
            file.write(content)
            file.flush()
        except OSError:
            file.close()
            raise
        path = f"/dev/fd/{file.fileno()}"
        self._files[path] = file
        return path
