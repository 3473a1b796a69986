"""Runs calls of the `requests` library in threads, and aborts a call when its caller is cancelled.

A thread cannot be cancelled, so its socket is shut down. Otherwise, requests to a stalled store would occupy all
threads until their own timeouts, long after the store has recovered.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import suppress
from contextvars import ContextVar, copy_context
from typing import Any, Final

from requests.adapters import HTTPAdapter
from urllib3.connection import HTTPConnection, HTTPSConnection


class _BlockingCall:
    """The state that a request's thread shares with the event loop, which may abort the request.

    Each thread sets its own field before it reads the other's, so at least one of them ends an aborted call.
    """

    def __init__(self) -> None:
        self._socket: socket.socket | None = None
        self._is_aborted = False

    def register(self, sock: socket.socket | None) -> None:
        """Registers the request's socket. Raises `OSError` if the caller was canceled."""
        self._socket = sock
        if self._is_aborted:
            raise ConnectionAbortedError("the caller has canceled the request")

    def abort(self) -> None:
        self._is_aborted = True
        if (sock := self._socket) is not None:
            with suppress(OSError):  # it is closed already
                # The override in TLS sockets is not thread-safe.
                socket.socket.shutdown(sock, socket.SHUT_RDWR)


_current_call: Final[ContextVar[_BlockingCall]] = ContextVar("blocking call")


async def abortable[R](threads: Executor, work: Callable[[], R]) -> R:
    """Calls `work` in a thread. Its requests must go through an `AbortableAdapter`."""
    call = _BlockingCall()
    context = copy_context()
    context.run(_current_call.set, call)
    try:
        return await asyncio.get_running_loop().run_in_executor(threads, context.run, work)
    except asyncio.CancelledError:
        call.abort()
        raise


def _register_socket(sock: socket.socket | None) -> None:
    if (call := _current_call.get(None)) is not None:
        call.register(sock)


class _AbortableConnection(HTTPConnection):
    def request(self, *arguments: Any, **options: Any) -> None:
        if self.sock is None:
            self.connect()
        _register_socket(self.sock)
        super().request(*arguments, **options)


class _AbortableTlsConnection(_AbortableConnection, HTTPSConnection):
    pass


_ABORTABLE: Final[dict[type, type]] = {HTTPConnection: _AbortableConnection, HTTPSConnection: _AbortableTlsConnection}


class AbortableAdapter(HTTPAdapter):
    def get_connection_with_tls_context(self, *arguments: Any, **options: Any) -> Any:
        """Returns a pool that opens abortable connections. A SOCKS pool keeps its own connection class."""
        pool: Any = super().get_connection_with_tls_context(*arguments, **options)
        pool.ConnectionCls = _ABORTABLE.get(pool.ConnectionCls, pool.ConnectionCls)
        return pool
