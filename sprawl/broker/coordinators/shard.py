"""The interface that each kind of coordinator implements: the replicated state of one partition.

The state is the result of replaying the partition's records in order. A shard does not change it when it makes a
decision. It writes the decision, and changes the state in `apply` once the records are committed, so the next leader
reaches the same state by replaying them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, Protocol, TypeVar

from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.internal_topics.keyed_log import KeyedRecord, KeyValue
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

    def snapshot(self) -> Iterator[Sequence[KeyValue]]:
        """Yields all live state as records, in chunks of some 100 KB. The state may change between two chunks.

        Each chunk must hold the state at the time when it is yielded, because the writer writes it between two
        decisions.
        """

    def end(self, error: ApiError) -> None:
        """Fails all pending requests with `error` and stops all timers, because the broker has lost leadership.

        The writer fails everything that it has not written.
        """


ShardT = TypeVar("ShardT", bound=CoordinatorShard)
MakeShard = Callable[[CoordinatorWriter], ShardT]


CHUNK_BYTES: Final = 100_000
_RECORD_COST: Final = 400
"""Encoding and writing a record takes as long as writing this many bytes. A chunk takes a few milliseconds."""


def in_chunks(parts: Iterable[Sequence[KeyValue]], chunk_bytes: int = CHUNK_BYTES) -> Iterator[Sequence[KeyValue]]:
    """Groups records into chunks of about `chunk_bytes` or a few hundred records, without splitting a part.

    Takes parts only when it fills a chunk, so that each chunk holds the state at the time when it is yielded.
    """
    chunk: list[KeyValue] = []
    size = 0
    for part in parts:
        chunk.extend(part)
        size += sum(_RECORD_COST + len(key) + len(value or b"") for key, value in part)
        if size >= chunk_bytes:
            yield chunk
            chunk, size = [], 0
    if chunk:
        yield chunk
