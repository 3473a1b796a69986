"""A runtime that can be killed: after `die`, nothing that the broker does reaches the disk, the network or the log.

As after kill -9, earlier writes persist whether or not they were fsynced, because the host keeps running. Later
operations fail with `OSError`. `release` closes whatever the broker left open. Call all methods on the broker's event
loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import errno
import logging
import ssl
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, Protocol, runtime_checkable
from weakref import WeakSet

from sprawl.base.runtime import Datagram, KeyValueStore, ListeningSocket, SmallState
from sprawl.base.runtime.interface import AcceptedSocket, Buffer, Preamble, ProtocolFactory
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.runtime.real.directories import RealFileSystem
from sprawl.base.runtime.real.files import RealFile
from sprawl.base.runtime.real.keyvalue import SqliteState
from sprawl.base.runtime.real.network import RealNetwork
from sprawl.base.runtime.real.runtime import RealClock
from sprawl.base.wire.connection import Connection

_of_thread: Final = threading.local()
"""Has a `life` on the thread of a node."""


class Life:
    """Tells whether the node has been killed."""

    __slots__ = ("over",)

    def __init__(self) -> None:
        self.over = False

    def begin(self) -> None:
        """Marks the calling thread as the node's own."""
        _of_thread.life = self

    def end(self) -> None:
        """Any thread may call this. Mutes the node, because its last tasks would log their lost files and sockets."""
        for name, logger in logging.root.manager.loggerDict.copy().items():
            if name.startswith("sprawl.") and isinstance(logger, logging.Logger):
                logger.addFilter(_is_not_killed)  # a parent's filter does not apply to its children
        self.over = True

    def check(self) -> None:
        if self.over:
            raise OSError(errno.ESHUTDOWN, "this broker was killed")


def _is_not_killed(_: logging.LogRecord) -> bool:
    life: Life | None = getattr(_of_thread, "life", None)
    return life is None or not life.over


class KillableRuntime(RealRuntime):
    def __init__(self, is_behind_cut: Callable[[int], bool] = lambda port: False) -> None:
        """Wraps the network and the file system.

        `is_behind_cut` returns True for the port of a broker that is currently partitioned from this one.
        """
        super().__init__()
        self.clock = SystemClock()
        self.life = Life()
        self.reachable = self.network = KillableNetwork(self.life, is_behind_cut)
        self._files = self.files = KillableFileSystem(self.files, self.life)
        self._kept: list[KeyValueStore | SmallState] = []

    def open_kv(self, path: str) -> KeyValueStore:
        self.life.check()
        store = super().open_kv(path)
        self._kept.append(store)
        return store

    def open_state(self, path: str) -> SmallState:
        self.life.check()
        state = KillableState(path, self.life)
        self._kept.append(state)
        return state

    def die(self) -> None:
        self.life.end()
        self.reachable.cut_all()

    def release(self) -> None:
        """Closes files and stores that the node left open, and ends its threads. Call it after the node's tasks have
        ended."""
        self.reachable.cut_all()
        self.close()
        for file in list(self._files.opened):
            file.close()
        for resource in self._kept:
            with contextlib.suppress(OSError):
                resource.close()
        for unlock in self._files.locks:
            unlock()


@runtime_checkable
class _Abortable(Protocol):
    """An incoming connection of Kafka's protocol or of HTTP."""

    def abort(self) -> None: ...


class KillableNetwork(RealNetwork):
    """A network that can close all connections of its node."""

    __slots__ = ("_datagrams", "_incoming", "_is_behind_cut", "_life", "_listeners", "_outgoing")

    def __init__(self, life: Life, is_behind_cut: Callable[[int], bool]) -> None:
        super().__init__()
        self._life = life
        self._is_behind_cut = is_behind_cut
        self._incoming: WeakSet[_Abortable] = WeakSet()
        self._outgoing: dict[asyncio.Transport, int] = {}
        """Connections, with the port at their other end."""
        self._listeners: list[ListeningSocket] = []
        self._datagrams: list[Datagram] = []

    async def listen(
        self,
        factory: Callable[[], asyncio.BaseProtocol],
        host: str,
        port: int,
        *,
        backlog: int = 1024,
        tls: ssl.SSLContext | None = None,
        preamble: Preamble | None = None,
    ) -> ListeningSocket:
        def recorded(make: ProtocolFactory = factory) -> asyncio.BaseProtocol:
            protocol = make()
            if isinstance(protocol, _Abortable):
                self._incoming.add(protocol)
            return protocol

        async def tracked_after(read: Preamble, accepted: AcceptedSocket) -> ProtocolFactory:
            return partial(recorded, await read(accepted))

        self._life.check()
        tracking = None if preamble is None else partial(tracked_after, preamble)
        listener = await super().listen(recorded, host, port, backlog=backlog, tls=tls, preamble=tracking)
        self._listeners.append(listener)
        return listener

    async def connect[P: asyncio.BaseProtocol](
        self, factory: Callable[[], P], host: str, port: int, *, tls: ssl.SSLContext | None = None
    ) -> tuple[asyncio.Transport, P]:
        self._life.check()
        if self._is_behind_cut(port):
            raise OSError(errno.EHOSTUNREACH, "injected fault: cut off")
        transport, protocol = await super().connect(factory, host, port, tls=tls)
        self._outgoing = {other: peer for other, peer in self._outgoing.items() if not other.is_closing()}
        self._outgoing[transport] = port
        self.close_across_cuts()  # a network partition may have begun meanwhile
        return transport, protocol

    async def datagram(self, host: str, port: int) -> Datagram:
        self._life.check()
        datagram = await super().datagram(host, port)
        self._datagrams.append(datagram)
        return CuttableDatagram(datagram, self._is_behind_cut)

    def close_across_cuts(self) -> None:
        for transport, port in self._outgoing.items():
            if self._is_behind_cut(port):
                transport.abort()

    def clients(self) -> list[Connection]:
        """Returns the incoming connections, without those of other nodes."""
        return [each for each in self._incoming if isinstance(each, Connection) and each.principal.kind != "Node"]

    def cut_all(self) -> None:
        for listener in self._listeners:
            listener.close()
        for connection in list(self._incoming):
            connection.abort()
        for transport in self._outgoing:
            transport.abort()
        for datagram in self._datagrams:
            datagram.close()


class CuttableDatagram:
    """Drops datagrams for brokers on the other side of a network partition."""

    def __init__(self, datagram: Datagram, is_behind_cut: Callable[[int], bool]) -> None:
        self._datagram = datagram
        self._is_behind_cut = is_behind_cut

    @property
    def port(self) -> int:
        return self._datagram.port

    async def send(self, payload: bytes, host: str, port: int) -> None:
        if not self._is_behind_cut(port):
            await self._datagram.send(payload, host, port)

    async def receive(self) -> tuple[bytes, tuple[str, int]]:
        return await self._datagram.receive()

    def close(self) -> None:
        self._datagram.close()


class KillableFileSystem(RealFileSystem):
    def __init__(self, real: RealFileSystem, life: Life) -> None:
        super().__init__(real._readers, real._syncers, real._kernel, real._freer)
        self._life = life
        self.opened: WeakSet[KillableFile] = WeakSet()
        self.locks: list[Callable[[], None]] = []

    def open(self, path: str, *, create: bool = False) -> RealFile:
        self._life.check()
        file = KillableFile(
            path,
            create=create,
            readers=self._readers,
            syncers=self._syncers,
            kernel=self._kernel,
            meter=self.syncs,
            freer=self._freer,
        )
        file.life = self._life
        self.opened.add(file)
        return file

    def lock(self, path: str) -> Callable[[], None]:
        self._life.check()
        release = super().lock(path)
        self.locks.append(release)
        return release

    def make_dirs(self, path: str) -> None:
        self._life.check()
        super().make_dirs(path)

    def rename(self, old: str, new: str) -> None:
        self._life.check()
        super().rename(old, new)

    def remove(self, path: str) -> None:
        self._life.check()
        super().remove(path)

    def remove_tree(self, path: str) -> None:
        self._life.check()
        super().remove_tree(path)

    def write_atomic(self, path: str, data: Buffer) -> None:
        self._life.check()
        super().write_atomic(path, data)


class KillableFile(RealFile):
    __slots__ = ("__weakref__", "life")

    life: Life

    def append(self, buffers: Sequence[Buffer]) -> int:
        self.life.check()
        return super().append(buffers)

    def _truncate_on_disk(self, size: int) -> None:
        self.life.check()
        super()._truncate_on_disk(size)


class KillableState(SqliteState):
    __slots__ = ("_life",)

    def __init__(self, path: str, life: Life) -> None:
        super().__init__(path)
        self._life = life

    def __setitem__(self, name: str, value: Any) -> None:
        self._life.check()
        super().__setitem__(name, value)

    def __delitem__(self, name: str) -> None:
        self._life.check()
        super().__delitem__(name)


class _TimeSpec(ctypes.Structure):
    _fields_ = (("seconds", ctypes.c_long), ("nanoseconds", ctypes.c_long))


_REALTIME: Final = 0
"""CLOCK_REALTIME, on Linux and macOS."""
_SYSTEM: Final = ctypes.PyDLL(None)
_STEADY: Final = getattr(time, "CLOCK_UPTIME_RAW", time.CLOCK_MONOTONIC)
"""The clock of uvloop's timers; macOS has another name for it."""
_KEPT_SECONDS: Final = 1.0
"""Time for which the difference of the two clocks is kept, because a call by ctypes takes microseconds."""


class SystemClock(RealClock):
    """The machine's clocks, read directly from the system.

    Test suites replace Python's clocks with freezegun or time-machine. Nodes must not notice that: a client in another
    language has the real time, and a node whose clock is frozen rejects its records.
    """

    __slots__ = ("_ahead", "_due")

    monotonic = staticmethod(partial(time.clock_gettime, _STEADY))

    def __init__(self) -> None:
        self._ahead = self._due = 0.0

    def wall_ms(self) -> int:
        now = self.monotonic()
        if now >= self._due:
            self._ahead, self._due = _wall_seconds() - now, now + _KEPT_SECONDS
        return int((now + self._ahead) * 1000)


def _wall_seconds() -> float:
    now = _TimeSpec()
    _SYSTEM.clock_gettime(_REALTIME, ctypes.byref(now))
    return float(now.seconds) + float(now.nanoseconds) / 1e9
