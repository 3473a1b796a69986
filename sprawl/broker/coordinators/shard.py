"""The interface that each kind of coordinator implements: the replicated state of one partition.

The state is the result of replaying the partition's records in order. A shard does not change it when it makes a
decision. It writes the decision, and changes the state in `apply` once the records are committed, so the next leader
reaches the same state by replaying them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from sprawl.broker.coordinators.snapshot import SnapshotParts
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.internal_topics.keyed_log import KeyedRecord
from sprawl_protocol.errors import ApiError


class CoordinatorShard(Protocol):
    """The state of one partition during one leader epoch. Each load attempt creates a new shard."""

    def replay(self, record: KeyedRecord) -> bool:
        """Applies one record of the log. Returns False if its kind is unknown or it is damaged."""

    async def loaded(self) -> None:
        """Finishes loading after the last record was replayed.

        The shard may use its writer from now on, and receives requests once this returns. It must yield to other tasks,
        because the state may be large.
        """

    def snapshot(self) -> SnapshotParts:
        """Yields all live state as records, in small parts. The state may change between two parts.

        Each part must hold the state at the time when it is yielded, because the writer writes it between two
        decisions. It must not contain a key that an open transaction has written, because readers take the record with
        the highest offset as a key's value.
        """

    def end(self, error: ApiError) -> None:
        """Fails all pending requests with `error` and stops all timers, because the broker has lost leadership.

        The writer fails everything that it has not written.
        """


type MakeShard[ShardT: CoordinatorShard] = Callable[[CoordinatorWriter], ShardT]
