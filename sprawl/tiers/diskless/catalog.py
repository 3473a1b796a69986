"""The interface between the journal and the `__sprawl_tier` topic, which records where a partition's data is.

A diskless partition consists of its tier segments and one section of one journal. `sprawl/tiers` implements the
interface.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Final, Protocol

from sprawl.broker.partitions.unified_log import ResumePoint
from sprawl.cluster.metadata.image import TopicIdPartition

PRODUCER_RETRY_SECONDS: Final = 300.0
"""How long clients retry an unacknowledged batch. The next leader must be able to recognize it for that long."""


class LeaderReplaced(Exception):
    """A later leader has claimed the partition, or the same leader has moved its records to another section."""


@dataclass(frozen=True, slots=True)
class PartitionStanding:
    """A partition as its former leaders left it."""

    section: str
    """The section with all records past the tier's end, or empty if no leader has accepted records yet."""
    beginning: ResumePoint
    """The end of the tier's records."""
    log_start: int
    deleted_until: int
    """DeleteRecords removed everything below."""
    restored: bool = False
    """True if the cluster was restored from the bucket since. No coordinator knows the open transactions."""


class PartitionCatalog(Protocol):
    """Methods that write raise `LeaderReplaced`, `ApiError`, `ClientError` and `TimeoutError`.

    After the last three, the record may still take effect."""

    async def claim(self, key: TopicIdPartition, leader_epoch: int) -> PartitionStanding:
        """Claims the partition, which invalidates all later records of former leaders. Also raises `StoreError`."""

    async def name_section(self, key: TopicIdPartition, leader_epoch: int, section: str, former: str) -> None:
        """Records that the section has all records of `former`.

        Raises `LeaderReplaced` if the newest records are in another section.
        """

    async def leave_section(self, key: TopicIdPartition, leader_epoch: int, section: str, until: int) -> None:
        """Records that this broker has ended the section. Journal objects from `until` on have none of its records."""

    async def record_start(self, key: TopicIdPartition, leader_epoch: int, log_start: int) -> None: ...

    def left_until(self, key: TopicIdPartition, section: str) -> int:
        """Returns the `until` that the section's owner passed to `leave_section`, or -1 if it has not left."""

    async def named_journals(self, exists: Callable[[TopicIdPartition], bool]) -> frozenset[str] | None:
        """Returns the journals with the newest records of any partition that `exists`, as of a moment after the call.

        Returns None if another broker is responsible for deleting journals, or if the result is unknown.
        """

    def needs(self, key: TopicIdPartition, section: str, end_offset: int, *, recent: bool) -> bool:
        """Returns False if nobody will read the section's records below `end_offset` again.

        Recent records are needed even after DeleteRecords, because their producers may retry them at the next leader.
        """


class JournalFence(Protocol):
    """Checks that the store is the cluster's bucket. See `tiers/bucket/fence.py`."""

    losses: int

    async def verify(self, *keys: str, cached: bool = False) -> None: ...

    async def confirm(self) -> None: ...


class FormerJournals(Protocol):
    """Keeps the journals of a former cluster, after a recovery or a restore. See `tiers/bucket/former_objects.py`."""

    def recovery_id(self) -> str: ...

    async def kept(self, ids: Collection[str]) -> frozenset[str]: ...
