"""Repairs a broker's damaged replicas from other replicas.

It first reports them to the controller (`directory_reports.py`), so that other replicas lead meanwhile. The order
matters, because a truncated replica that still counted as in sync could be elected. Once the leader has confirmed that
its own log is intact, the repair takes the first step that works:

1. Delete the damaged segments, if they are below the leader's log start or in the cloud tier.
2. Fetch only the damaged batches (`segment_repair.py`).
3. Truncate the log at the damage, unless that leaves a transaction open. The fetcher replicates the rest.
4. Fetch the whole log again, and keep the old segments until the replica is in sync.

Each replica compacts its log independently, so a log that was ever compacted skips steps 2 and 3, which mix replicas.

If no other replica is known to be complete, only the first two steps are tried, because they discard no records.
Otherwise the log rejects writes until an operator accepts the loss: with an unclean election if an intact replica
exists, and with `storage/salvage.py` if not.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.directory_reports import is_unreported_damage
from sprawl.broker.partitions.leader_checks import LeaderChecks
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.replica import NO_LEADER
from sprawl.broker.partitions.segment_repair import SegmentRepair
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.storage.files.log_bounds import TierEnd
from sprawl.storage.manager import LogManager
from sprawl_protocol.errors import ApiError

log_ = logging.getLogger("sprawl.partitions.repair")

_RETRY_SECONDS: Final = 1.0
"""Seconds until a failed report or repair is tried again."""
_MAX_BACKOFF_SECONDS: Final = 30.0
_BACKOFF_PER_SECOND_OF_WORK: Final = 10
"""Limits the disk time of attempts that keep failing, because each may copy most of a segment."""


class Repair:
    def __init__(
        self,
        partitions: Callable[[], Iterable[Partition]],
        logs: LogManager,
        image: Callable[[], MetadataImage],
        report: Callable[[], Awaitable[bool]],
        patching: SegmentRepair,
        leaders: LeaderChecks,
    ) -> None:
        """Creates the repair service.

        `report` sends the state of this broker's replicas to the controller, and returns False on failure.
        """
        self._partitions = partitions
        self._logs = logs
        self._image = image
        self._report = report
        self._patching = patching
        self._leaders = leaders
        self._report_due = asyncio.Event()
        self._repair_due = asyncio.Event()
        self._attempts: dict[Partition, tuple[float, float]] = {}
        """Times of the first and the next attempt, for damaged replicas that have no leader to repair them."""

    def due(self) -> None:
        """Schedules a repair, because damage was found or the controller's view of a replica has changed."""
        self._report_due.set()
        self._repair_due.set()

    async def run(self) -> None:
        """Reports and repairs damaged replicas until the broker stops. A long repair delays no report."""
        async with asyncio.TaskGroup() as group:
            group.create_task(_repeat(self._report_all, self._report_due), name="report damage")
            group.create_task(_repeat(self._repair_all, self._repair_due), name="repair damage")

    async def _report_all(self) -> bool:
        for partition in list(filter(_is_last_in_sync, self._partitions())):
            await self._restore(partition)  # first, because the partition would otherwise go offline
        is_reported = await self._report()

        disputed = [partition for partition in self._partitions() if partition.replica.disputed is not None]
        for partition in disputed:
            await self._leaders.dispute(partition)
        return is_reported and not disputed

    async def _repair_all(self) -> bool:
        """Returns False if any replica needs another attempt."""
        pending = list(filter(_needs_repair, self._partitions()))
        self._attempts = {partition: self._attempts[partition] for partition in pending if partition in self._attempts}
        for partition in pending:
            try:
                await self._remove_copy_if_due(partition)
                if has_no_source(partition):
                    await self._restore_with_backoff(partition)
                elif _may_truncate(partition):
                    await self._repair_from_leader(partition)
            except (ApiError, ClientError, OSError, ValueError) as problem:
                log_.warning("%s: repair failed, retrying: %s", partition, problem)
            await sleep(0)
        return not any(map(_needs_repair, pending))

    # -- without a complete replica -------------------------------------------------------------------------

    async def _restore_with_backoff(self, partition: Partition) -> None:
        loop = asyncio.get_running_loop()
        began = loop.time()
        first, due = self._attempts.get(partition, (began, began))
        log = partition.log
        if self._has_intact_replica(partition):
            log.damage.forbid_salvage()  # it would make that replica delete the lost records too
            command = f"sprawl-admin partition elect {partition.topic} {partition.index} --unclean"
        else:
            await log.bounds.record_tier_end(_tier_end_after_damage(partition))
            log.damage.permit_salvage(partition.leader_epoch)
            command = f"{self._logs.accept_loss_command}, while the broker is stopped"
        if began < due:
            return

        if await self._restore(partition):
            self._attempts.pop(partition, None)
            self._report_due.set()
            return

        if partition not in self._attempts:
            log_.error(
                "%s: %s are damaged or missing, and no other replica is known to be complete; retrying. If this "
                "persists, check `sprawl-admin cluster doctor`, and accept the loss with: %s",
                partition,
                log.damage.describe_offsets(),
                command,
            )
        now = loop.time()
        backoff = max(min((now - first) / 4, _MAX_BACKOFF_SECONDS), _BACKOFF_PER_SECOND_OF_WORK * (now - began))
        self._attempts[partition] = first, now + backoff

    def _has_intact_replica(self, partition: Partition) -> bool:
        """Returns True if another registered broker has a replica without known damage, although it may be lagging."""
        image = self._image()
        state = image.partition(partition.topic_id, partition.index)
        if state is None or partition.replica.is_sole_replica:
            return False
        return any(broker in image.brokers and broker not in (*state.lost, *state.offline) for broker in state.replicas)

    async def _restore(self, partition: Partition) -> bool:
        """Tries the repairs that discard no records. Returns True if the log is now intact."""
        log = partition.log
        damage = log.damaged
        await self._logs.retention.drop_damaged(log, with_older=False)
        if not await self._patching.patch(partition):
            await self._logs.retention.drop_damaged(log, with_older=True)

        if log.damaged is None and not partition.replica.lost:  # otherwise the controller writes the event
            self._logs.repairs.record(str(log), f"repaired a damaged segment: {damage}")
        return log.damaged is None

    # -- from the leader ------------------------------------------------------------------------------------

    async def _repair_from_leader(self, partition: Partition) -> None:
        """Takes the first step that works. Raises `ApiError`, `ClientError`, `OSError`, `ValueError`."""
        log = partition.log
        replica = partition.replica
        leader_epoch = replica.leader_epoch
        log.damage.forbid_salvage()
        await log.damage.check_files()

        log.start.advance(min(await self._leaders.log_start(partition), replica.high_watermark))
        await self._logs.retention.drop_damaged(log, with_older=False)
        if log.damaged is None or (not log.bounds.current.was_compacted and await self._patching.patch(partition)):
            return

        await self._leaders.log_start(partition)  # again, because the patch may have found damage there too
        can_truncate = await self._can_truncate(partition)
        async with replica.lock:
            if _may_truncate(partition) and replica.leader_epoch == leader_epoch:
                await (self._truncate(partition) if can_truncate else self._refetch(partition))

    async def _can_truncate(self, partition: Partition) -> bool:
        """Returns True if the records before the damage fit the leader's later ones, even if it has compacted them."""
        log = partition.log
        if log.bounds.current.was_compacted or _follows_unclean_leader(partition) or log.damage.lacks_files:
            return False
        start = log.damaged_from
        return start > log.local_start_offset and not await log.truncation.splits_transaction(start)

    async def _truncate(self, partition: Partition) -> None:
        start = partition.log.damaged_from
        log_.warning(
            "%s: truncated at offset %d because of damage; fetching later records from broker %d",
            partition,
            start,
            partition.replica.leader,
        )
        await partition.replica.truncate_to(start)

    async def _refetch(self, partition: Partition) -> None:
        log = partition.log
        start = max(log.log_start_offset, log.bounds.current.start)
        if _follows_unclean_leader(partition):  # the leader may lack records that only this copy has
            copy = log.truncation.stray_path(start)
        else:
            copy = log.damage.copy_path
            log.damage.has_copy = True

        log_.warning(
            "%s: fetching the whole log from broker %d because of damage; the old segments are in %s",
            partition,
            partition.replica.leader,
            copy,
        )
        await partition.replica.reset_to(start, keep_in=copy)

    async def _remove_copy_if_due(self, partition: Partition) -> None:
        """Removes the segments from before a refetch once it is complete, or would otherwise fill the disk."""
        log = partition.log
        replica = partition.replica
        if not log.damage.has_copy or log.closed or log.damaged is not None:
            return

        if replica.in_isr:
            await log.damage.remove_copy()
        elif replica.leader != NO_LEADER and self._logs.is_low_on_space():
            log_.warning("%s: the disk is nearly full, so the old segments are removed before the refetch ends", log)
            await log.damage.remove_copy()


async def _repeat(work: Callable[[], Awaitable[bool]], due: asyncio.Event) -> None:
    """Runs `work` whenever it is due, and again after a pause while it returns False."""
    while True:
        due.clear()
        is_done = await work()
        await wait_for_event(due, None if is_done else _RETRY_SECONDS)


def _needs_repair(partition: Partition) -> bool:
    return partition.log.damaged is not None or partition.log.damage.has_copy


def _is_last_in_sync(partition: Partition) -> bool:
    """Returns True for a damaged leader without another in-sync replica that could lead."""
    insync = partition.replica.insync
    return is_unreported_damage(partition) and insync is not None and len(insync.isr) == 1


def has_no_source(partition: Partition) -> bool:
    """Returns True for a damaged replica if no other replica is known to have all committed records."""
    replica = partition.replica
    return partition.log.damaged is not None and (replica.is_sole_replica or replica.is_awaited)


def _tier_end_after_damage(partition: Partition) -> TierEnd | None:
    """Returns the end of the cloud tier, if it has damaged records and can replace the local log up to there."""
    log = partition.log
    remote_log = partition.unified_log.remote_log
    if remote_log is None or not log.config.remote_storage_enable or remote_log.end_offset <= log.damaged_from:
        return None
    if not remote_log.can_replace(log.local_start_offset, remote_log.end_offset):
        return None
    end = remote_log.end_offset
    return TierEnd(end, max((epoch for epoch, _ in remote_log.epochs_before(end)), default=0))


def _may_truncate(partition: Partition) -> bool:
    replica = partition.replica
    return partition.log.damaged is not None and replica.lost and not partition.leading and replica.leader != NO_LEADER


def _follows_unclean_leader(partition: Partition) -> bool:
    return 0 < partition.leader_epoch <= partition.replica.unclean_epoch
