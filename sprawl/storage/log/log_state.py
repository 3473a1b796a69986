"""The state that a log's components share: the files, the index, and the state derived from the records."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

from sprawl.base.runtime import Clock, FileSystem
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.index import LogIndex
from sprawl.storage.files.large_batches import InThread
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.segments import Segments
from sprawl.storage.files.transactions import AbortedTransactions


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
    """Serializes file changes that wait for the disk: truncation, replacement, retention, a new start offset."""

    async def sync_directory(self) -> None:
        """Fsyncs the log's directory. Raises `OSError`."""
        await self.disk.run(self.files.sync_dir, self.directory)
