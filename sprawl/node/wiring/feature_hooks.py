"""The points at which optional features take part in the work of the core.

A feature sets its hooks in its constructor, which runs before the core builds its request handlers.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Protocol
from uuid import UUID

from sprawl.broker.handlers.produce import CheckSchemas, ForwardToSource
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.storage.log.log import Log


class SealedMetadata(Protocol):
    """Metadata that is encrypted with the cluster secret, and must be encrypted again during a rotation."""

    def resealing_records(self, image: MetadataImage) -> Iterable[MetadataRecord]: ...

    def secrets_in_use(self, image: MetadataImage) -> Iterable[bytes]: ...


class UnwrittenRecords:
    """Tracks how far each topic's table is written, so that retention and compaction keep the remaining records."""

    def __init__(self) -> None:
        self.next_offsets: Mapping[tuple[UUID, int], int] = {}
        """By topic ID and partition. An unknown offset counts as 0."""

    def begin(self, log: Log) -> int | None:
        """Returns the first offset that the topic's table lacks, or None if the topic has no table."""
        if log.config.sprawl_table_mode == "off":
            return None
        return 0 if log.topic_id is None else self.next_offsets.get((log.topic_id, log.partition), 0)


async def _nothing() -> None:
    pass


@dataclass(slots=True)
class FeatureHooks:
    check_schemas: CheckSchemas = lambda *_: None
    """Validates a produced batch before it is appended."""
    pass_on: ForwardToSource = lambda *_: None
    """Forwards a produced batch to another cluster, instead of appending it."""
    rebuild_delay_index: Callable[[], Awaitable[None]] = _nothing
    """Discards all copies of delayed records besides the logs. Raises `OSError`."""
    unwritten: UnwrittenRecords = field(default_factory=UnwrittenRecords)
    sealed_metadata: list[SealedMetadata] = field(default_factory=list)
