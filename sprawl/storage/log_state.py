"""The state of one log that its parts share: the files, the index, and what is known of the records in them."""

from __future__ import annotations

from dataclasses import dataclass

from sprawl.runtime import Clock, FileSystem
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
    directory: str
    segments: Segments
    index: LogIndex
    epochs: LeaderEpochs
    producers: ProducerStates
    aborted: AbortedTransactions
    """Aborted transactions whose markers are on this node."""
