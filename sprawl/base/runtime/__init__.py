"""The interface to the outside world: clock, randomness, sockets, files, key-value stores and threads.

All other code gets a `Runtime`, and never imports `time`, `random`, `socket` or `os`, nor calls `open`.
`sprawl.base.runtime.real` is the real implementation. Tests have a simulated one, which runs on an asyncio loop with
virtual time, so that a whole cluster runs deterministically in one process. asyncio's timers, futures and tasks may be
used freely, because the simulated loop makes them virtual too.
"""

from sprawl.base.runtime.clock import Clock
from sprawl.base.runtime.interface import (
    Buffer,
    Datagram,
    File,
    FilePart,
    FileSystem,
    KeyValueStore,
    ListeningSocket,
    Network,
    Runtime,
    SmallState,
    Worker,
)

__all__ = [
    "Buffer",
    "Clock",
    "Datagram",
    "File",
    "FilePart",
    "FileSystem",
    "KeyValueStore",
    "ListeningSocket",
    "Network",
    "Runtime",
    "SmallState",
    "Worker",
]
