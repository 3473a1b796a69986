"""The state of one log that its parts share: the files, the index, and what is known of the records in them."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

from sprawl.runtime import Clock, FileSystem
from sprawl.storage.disk_work import DiskWork
from sprawl.storage.epochs import LeaderEpochs
from sprawl.storage.index import LogIndex
from sprawl.storage.large_batches import InThread
from sprawl.storage.producers import ProducerStates
from sprawl.storage.segments import Segments
from sprawl.storage.transactions import AbortedTransactions


@dataclass(frozen=True, slots=True)
class LogState:
    files: FileSystem
    clock: Clock
    in_thread: InThread
    disk: DiskWork
    directory: str
    segments: Segments
    index: LogIndex
    epochs: LeaderEpochs
    producers: ProducerStates
    aborted: AbortedTransactions
    """Aborted transactions whose markers are on this node."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held by changes of the files that wait for the disk: truncation, replacement, retention, a new start offset."""

    async def sync_directory(self) -> None:
        """Raises `OSError`."""
        await self.disk.run(self.files.sync_dir, self.directory)
