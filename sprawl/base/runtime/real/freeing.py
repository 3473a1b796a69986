"""Keeps the kernel's work of freeing a deleted file off the event loop.

The kernel frees a file's pages and blocks in the call that drops its last name or its last descriptor, which can take a
second per gigabyte. The event loop therefore leaves the last descriptor of a large file to a thread. Other threads free
their files themselves, so that the space is available when they return.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

from sprawl.base.runtime.real.threads import WorkThreads

log = logging.getLogger(__name__)

MAX_INLINE_BYTES: Final = 256 * 1024
"""Freeing a smaller file takes about as long as passing it to a thread."""


class FileFreer:
    def __init__(self, threads: WorkThreads) -> None:
        self._threads = threads

    def close(self, descriptor: int) -> None:
        """Closes a descriptor, in a thread if that may free a large file. Any thread may call it."""
        if _is_on_event_loop() and not self._threads.is_closed and _is_large_and_deleted(descriptor):
            self._threads.run(lambda: None, done=partial(_close_deleted, descriptor))  # `done` also runs at shutdown
        else:
            os.close(descriptor)

    @contextmanager
    def holding(self, path: str) -> Iterator[None]:
        """Keeps a large file open while the event loop removes or replaces it."""
        descriptor = None
        with suppress(OSError):  # the operation reports a missing file itself, and needs no spare descriptor
            if _is_on_event_loop() and os.lstat(path).st_size > MAX_INLINE_BYTES:
                descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)

        try:
            yield
        finally:
            if descriptor is not None:
                self.close(descriptor)


def _is_on_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def _is_large_and_deleted(descriptor: int) -> bool:
    try:
        status = os.fstat(descriptor)
    except OSError:
        return False  # the descriptor of a failed file system must still be closed
    return status.st_nlink == 0 and status.st_size > MAX_INLINE_BYTES


def _close_deleted(descriptor: int) -> None:
    try:
        os.close(descriptor)
    except OSError as error:
        log.warning("cannot close a deleted file: %s", error)
