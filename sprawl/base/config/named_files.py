"""Reads files that users name in options and settings: regular files, pipes and standard input."""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import Final

_STANDARD_INPUT: Final = ("-", "/dev/stdin", "/dev/fd/0")
_streams: dict[tuple[int, int], bytes] = {}
"""Content of the pipes that were read, by device and inode."""


def read_file(path: str) -> bytes:
    """Returns the content of a file, or of standard input for `-`.

    A pipe such as `<(...)` can be read only once, so its content is cached. Raises `OSError`, also for a pipe that is
    empty on the first read.
    """
    from_input = path in _STANDARD_INPUT
    with os.fdopen(os.dup(0), "rb") if from_input else Path(path).open("rb") as file:
        about = os.fstat(file.fileno())
        if stat.S_ISREG(about.st_mode) and not from_input:
            return file.read()
        stream = about.st_dev, about.st_ino
        if stream not in _streams:
            content = file.read()
            if not content and stat.S_ISFIFO(about.st_mode):
                raise OSError("the pipe is empty, so the program that writes it has probably failed")
            _streams[stream] = content
        return _streams[stream]


def was_read(descriptor: int) -> bool:
    """Returns True if `read_file` has read this pipe, or standard input."""
    about = os.fstat(descriptor)
    return (about.st_dev, about.st_ino) in _streams
