"""Runs fsync in kernel threads (Linux AIO, `io_submit(2)`), which wake the event loop through an eventfd.

An fsync in a Python thread takes 0.1 ms more CPU time, because the thread and the event loop wake each other and
compete for the GIL.
"""

from __future__ import annotations

import asyncio
import ctypes
import os
import sys
from collections.abc import Callable
from functools import partial
from struct import Struct
from typing import Final
from weakref import finalize

_SYSCALL_NUMBERS: Final = {"x86_64": (206, 207, 208, 209), "aarch64": (0, 1, 4, 2)}
"""Numbers of io_setup, io_destroy, io_getevents and io_submit, for which the C library has no functions."""
_QUEUE_DEPTH: Final = 64
"""The number of concurrent syncs that the kernel is guaranteed to accept."""
_REQUEST: Final = Struct("=QQHhIQQqQII")
"""`struct iocb` of `linux/aio_abi.h`."""
_FDSYNC: Final = 3
_WAKE_EVENTFD: Final = 1
_EVENT: Final = Struct("=QQqq")
"""`struct io_event`."""


class KernelSyncs:
    """Submits syncs through Linux AIO. It is bound to the first event loop that uses it."""

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._queue: _Queue | None = None
        self._in_flight: dict[int, asyncio.Future[None]] = {}
        self._last_request_id = 0

    def start(self, fd: int) -> asyncio.Future[None] | None:
        """Starts an fdatasync, which completes even if the file is closed or the future is canceled.

        The future raises `OSError`. Returns None if the caller must use a thread instead: on unsupported platforms and
        file systems, if a system call filter denies AIO, or while the queue is full.
        """
        loop = asyncio.get_running_loop()
        if self._loop is None:
            self._loop = loop
            self._queue = _open_queue()
            if self._queue is not None:
                loop.add_reader(self._queue.eventfd, self._reap_completions)
        if self._queue is None or loop is not self._loop:
            return None

        self._last_request_id += 1
        if not self._queue.submit(self._last_request_id, fd):
            return None
        future = loop.create_future()
        self._in_flight[self._last_request_id] = future
        return future

    def _reap_completions(self) -> None:
        assert self._queue is not None, "its eventfd is watched"
        for _ in range(os.eventfd_read(self._queue.eventfd)):
            number, error = self._queue.take()
            future = self._in_flight.pop(number)
            if future.done():  # cancelled
                continue
            if error:
                future.set_exception(OSError(error, os.strerror(error)))
            else:
                future.set_result(None)

    def close(self) -> None:
        """Waits for the syncs in flight, and closes the queue."""
        queue = self._queue
        if queue is None:
            return

        assert self._loop is not None, "it watches the eventfd"
        if not self._loop.is_closed():
            self._loop.remove_reader(queue.eventfd)
            os.set_blocking(queue.eventfd, True)
            while self._in_flight:
                self._reap_completions()

        self._queue = None
        queue.close()


class _Queue:
    """The kernel's queue of syncs. Raises `OSError` if there is none."""

    def __init__(self, setup: int, destroy: int, getevents: int, submit: int) -> None:
        def call(library: type[ctypes.CDLL], number: int, *arguments: object) -> Callable[[], int]:
            function = library(None).syscall
            function.restype = ctypes.c_long
            return partial(function, ctypes.c_long(number), *arguments)

        context = ctypes.c_ulong()
        one = ctypes.c_long(1)
        if call(ctypes.PyDLL, setup, ctypes.c_long(_QUEUE_DEPTH), ctypes.byref(context))():
            raise OSError("rejected by the kernel")

        self._request = ctypes.create_string_buffer(_REQUEST.size)
        self._event = ctypes.create_string_buffer(_EVENT.size)
        requests = (ctypes.c_void_p * 1)(ctypes.addressof(self._request))
        # These two calls never block, so they keep the GIL.
        self._submit = call(ctypes.PyDLL, submit, context, one, requests)
        self._get_events = call(ctypes.PyDLL, getevents, context, one, one, self._event, None)

        self.eventfd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        """Counts the syncs that have ended."""
        self.close: Final = finalize(self, _free, call(ctypes.CDLL, destroy, context), self.eventfd)
        """Waits for the syncs in flight, and frees the queue.

        Garbage collection also calls it, because all processes share 1024 queues.
        """

    def submit(self, number: int, fd: int) -> bool:
        """Submits an fdatasync. Returns False if the kernel rejects it."""
        _REQUEST.pack_into(self._request, 0, number, 0, _FDSYNC, 0, fd, 0, 0, 0, 0, _WAKE_EVENTFD, self.eventfd)
        return self._submit() == 1

    def take(self) -> tuple[int, int]:
        """Returns the request number and errno of a completed sync. The errno is 0 on success."""
        self._get_events()
        number, _, result, _ = _EVENT.unpack(self._event)
        return number, -result


def _free(destroy: Callable[[], int], eventfd: int) -> None:
    destroy()
    os.close(eventfd)


def _open_queue() -> _Queue | None:
    calls = _SYSCALL_NUMBERS.get(os.uname().machine) if sys.platform == "linux" and sys.maxsize > 2**32 else None
    if calls is None:
        return None
    try:
        return _Queue(*calls)
    except OSError:
        return None
