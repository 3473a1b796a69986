"""The only replica of a diskless partition, which commits the records that the object store has stored.

It differs from other replicas in five ways. It has no followers, regardless of the replication factor, and acks=1 is
the same as acks=all. Producers get an error while too many records are waiting for the store, and a timeout if the
store does not respond. DeleteRecords completes only once the next leader would see it. Finally, any broker can be that
leader.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace

from sprawl.base.runtime import Clock
from sprawl.broker.partitions.replica import Replica, ReplicaEvents
from sprawl.broker.partitions.waiting import Commit
from sprawl.cluster.metadata.image import PartitionImage
from sprawl.storage.log.log import Log
from sprawl.tiers.diskless.sections import JournalSection
from sprawl.tiers.diskless.writer import JournalWriter
from sprawl_protocol.errors import ApiError, ErrorCode


class DisklessReplica(Replica):
    def __init__(
        self,
        log: Log,
        *,
        node_id: int,
        clock: Clock,
        writer: JournalWriter,
        record_start: Callable[[int], Awaitable[None]],
        holds_lease: Callable[[], bool],
        events: ReplicaEvents,
    ) -> None:
        """Creates a replica that has no journal section yet.

        `record_start` stores the log start offset for later leaders, or raises `ApiError`. For `holds_lease`, see
        `Replica`.
        """
        super().__init__(log, node_id=node_id, clock=clock, holds_lease=holds_lease, events=events)
        self.section: JournalSection | None = None
        """The journal section that receives the log's records."""
        self._writer = writer
        self._record_start = record_start

    def lead(self, image: PartitionImage) -> None:
        me = (self._node_id,)
        super().lead(
            replace(
                image,
                replicas=me,
                isr=me,
                eligible_leader_replicas=(),
                directories=(),
                adding_replicas=(),
                removing_replicas=(),
            )
        )

    @property
    def has_leader_lease(self) -> bool:
        return self._is_confirmed  # other nodes can lead it, too

    def was_leader_at(self, time: float) -> bool:
        return self.insync is not None and self.has_leader_lease

    def has_silent_candidate(self, since: float) -> bool:
        return self.insync is not None and not self.has_leader_lease

    def accepts_records(self, *, all_replicas: bool) -> bool:
        return self.accepting is not None and not self._writer.full

    def reject_if_under_min_isr(self) -> None:
        if self._writer.full:
            raise ApiError(
                ErrorCode.NOT_ENOUGH_REPLICAS,
                f"{self}: {self._writer.unstored_bytes} bytes of new records are waiting for the object store, which "
                "is the broker's limit: retry",
            )

    def settle_when_safe(self, commit: Commit, *, all_replicas: bool) -> None:
        super().settle_when_safe(commit, all_replicas=True)
        commit.by_replicas = True  # the producer's timeout applies

    async def until_room(self) -> None:
        """Waits until more of the former leader's records may be appended."""
        await self._writer.half_empty.wait()

    async def until_deleted(self, before_offset: int) -> None:
        await self._record_start(self.log.log_start_offset)
