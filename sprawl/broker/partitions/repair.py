"""Repairs a broker's damaged replicas from other replicas.

It first reports them to the controller (`directory_reports.py`), so that other replicas lead meanwhile. The order
matters, because a truncated replica that still counted as in sync could be elected. Once the leader has confirmed that
its own log is intact, the repair takes the first step that works:

1. Delete the damaged segments, if they are below the leader's log start or in the cloud tier.
2. Fetch only the damaged batches (`segment_repair.py`).
3. Truncate the log at the damage, unless that leaves a transaction open. The fetcher replicates the rest.
4. Fetch the whole log again.

Each replica compacts its log independently, so a log that was ever compacted skips steps 2 and 3, which mix replicas.
Steps 3 and 4 keep the removed records until the replica is in sync, and then set them aside if a leader may lack them.

If no other replica is known to be complete, only the first two steps are tried, because they discard no records. If
they fail, the broker collects the surviving records of all copies (`copy_collector.py`), and rebuilds the log from
them. Only if some records exist nowhere does the log reject writes until an operator accepts the loss
(`storage/salvage.py`).
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from sprawl.base.contract.replica_loss import ReplicaLoss
from sprawl.base.runtime.pauses import backoff_delay, wait_for_event
from sprawl.base.runtime.tasks import for_each_concurrently
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.copy_collector import CopyCollector
from sprawl.broker.partitions.directory_reports import is_unreported_damage
from sprawl.broker.partitions.leader_checks import LeaderChecks
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.replica import NO_LEADER
from sprawl.broker.partitions.segment_repair import SegmentRepair
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.storage.log.opening import has_recorded_bounds
from sprawl.storage.manager import LogManager
from sprawl_protocol.errors import ApiError

log_ = logging.getLogger(__name__)

_RETRY_SECONDS: Final = 1.0
"""Seconds until a failed report or repair is tried again."""
_FIRST_CHECK_PAUSE: Final = 0.01
"""Short, because producers may be waiting for a follower whose leader has not applied its new epoch yet."""
_CONCURRENT_CHECKS: Final = 16
_MAX_BACKOFF_SECONDS: Final = 30.0
_BUCKET_UNREAD: Final = "the cloud tier may have missing records, but cannot be read: see `sprawl-admin tier status`"
_MAX_WAIT_SECONDS: Final = 300.0
_BACKOFF_PER_SECOND_OF_WORK: Final = 10
"""Limits the disk time of attempts that keep failing, because each may copy most of a segment."""


@dataclass(slots=True)
class _Attempts:
    """The attempts to repair a replica that has no leader to repair it."""

    collector: CopyCollector
    first_at: float
    next_at: float
    online: frozenset[int] = frozenset()
    """The brokers that were online at the last attempt. One that rejoins may have the missing records."""


class Repair:
    def __init__(
        self,
        partitions: PartitionManager,
        logs: LogManager,
        image: Callable[[], MetadataImage],
        report: Callable[[], Awaitable[bool]],
        patching: SegmentRepair,
        leaders: LeaderChecks,
        new_collector: Callable[[Partition], CopyCollector],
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
        self._new_collector = new_collector
        self._report_due = asyncio.Event()
        self._repair_due = asyncio.Event()
        self._checks_due = asyncio.Event()
        self._attempts: dict[Partition, _Attempts] = {}

    def due(self) -> None:
        """Schedules a repair, because damage was found or the controller's view of a replica has changed."""
        self._report_due.set()
        self._repair_due.set()
        self._checks_due.set()

    async def run(self) -> None:
        """Reports and repairs damaged replicas until the broker stops. A long repair delays no report."""
        async with asyncio.TaskGroup() as group:
            group.create_task(_repeat(self._report_all, self._report_due), name="report damage")
            group.create_task(_repeat(self._repair_all, self._repair_due), name="repair damage")
            checking = _repeat(self._check_all, self._checks_due, first_pause=_FIRST_CHECK_PAUSE)
            group.create_task(checking, name="check for accepted losses")

    async def _check_all(self) -> bool:
        async def check(partition: Partition) -> None:
            if partition.replica.awaits_loss_check and partition.log.damaged is None:
                await self._leaders.check_accepted_loss(partition)
                if partition.log.damage.copies.exist:
                    self._repair_due.set()
            await sleep(0)

        waiting = [partition for partition in self._partitions if partition.replica.awaits_loss_check]
        await for_each_concurrently(waiting, check, _CONCURRENT_CHECKS)
        return not any(partition.replica.awaits_loss_check for partition in waiting)

    async def _report_all(self) -> bool:
        for partition in list(filter(_is_last_in_sync, self._partitions)):
            await self._restore(partition)  # first, because the partition would otherwise go offline
        is_reported = await self._report()

        disputed = [partition for partition in self._partitions if partition.replica.disputed is not None]
        for partition in disputed:
            await self._leaders.dispute(partition)
        return is_reported and not disputed

    async def _repair_all(self) -> bool:
        """Returns False if any replica needs another attempt."""
        pending = list(filter(_needs_repair, self._partitions))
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
        if partition not in self._attempts:
            self._attempts[partition] = _Attempts(self._new_collector(partition), first_at=began, next_at=began)
        attempts = self._attempts[partition]
        online = frozenset(broker.id for broker in self._image().brokers.values() if not broker.fenced)
        if began < attempts.next_at and online <= attempts.online:
            return

        attempts.online = online
        try:
            if await self._restore(partition) or await self._rebuild(attempts.collector):
                self._report_due.set()
        except (ApiError, ClientError, OSError, ValueError) as problem:
            partition.log.damage.repair_error = str(problem)
            raise
        finally:
            now = loop.time()
            backoff = min((now - attempts.first_at) / 4, _MAX_BACKOFF_SECONDS)
            attempts.next_at = now + max(backoff, min(_BACKOFF_PER_SECOND_OF_WORK * (now - began), _MAX_WAIT_SECONDS))

    async def _rebuild(self, collector: CopyCollector) -> bool:
        """Rebuilds the log if every record has survived somewhere, and otherwise lets an operator accept the loss."""
        partition = collector.partition
        log = partition.log
        leader_epoch = partition.leader_epoch
        survey = await collector.collect(self._image())
        log.damage.repair_error = _BUCKET_UNREAD if survey.loss.is_bucket_unread else ""
        if not (survey.is_complete and _may_reopen(partition)):
            self._offer_loss(partition, survey.loss)
            return False

        log.damage.loss = None
        rebuilder = collector.rebuilder(survey)
        plan = await rebuilder.write()
        is_open = self._partitions.find_by_id(partition.topic_id, partition.index) is partition
        is_unchanged = (partition.leader_epoch, log.bounds.current) == (leader_epoch, survey.bounds)
        if not (is_open and is_unchanged and has_no_source(partition)):
            return False

        damage = log.damaged
        await self._partitions.rebuild(partition, plan, rebuilder.bounds)
        log_.warning("%s: rebuilt from all surviving copies, without loss. The damage was: %s", partition, damage)
        if not partition.replica.lost:  # otherwise the controller writes the event
            self._logs.repairs.record(str(log), f"rebuilt the damaged log: {damage}")
        return True

    def _offer_loss(self, partition: Partition, loss: ReplicaLoss) -> None:
        damage = partition.log.damage
        if not has_no_source(partition) or partition.log.closed:
            return
        damage.permit_salvage(partition.leader_epoch)
        if loss != damage.loss:
            damage.loss = loss
            log_.error(
                "%s: %s are damaged or missing, and no copy that the broker can use has them; retrying. Check "
                "`sprawl-admin cluster doctor` before you accept the loss with: %s, while the broker is stopped",
                partition,
                damage.describe_offsets(),
                self._logs.accept_loss_command,
            )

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
        await partition.log.damage.copies.keep_from(start)
        await partition.replica.truncate_to(start)

    async def _refetch(self, partition: Partition) -> None:
        log = partition.log
        start = max(log.log_start_offset, log.bounds.current.start)
        copy = await log.damage.copies.begin()
        log_.warning(
            "%s: fetching the whole log from broker %d because of damage; the old segments are in %s",
            partition,
            partition.replica.leader,
            copy,
        )
        await partition.replica.reset_to(start, keep_in=copy)

    async def _remove_copy_if_due(self, partition: Partition) -> None:
        """Disposes of a repair's copies once the replica is in sync, or before they fill the disk."""
        log = partition.log
        replica = partition.replica
        if not log.damage.copies.exist or log.closed or log.damaged is not None:
            return

        if _may_lack_former_records(partition):  # the copies may be the only ones, so even a full disk keeps them
            if replica.in_isr:
                await log.damage.copies.set_aside()
        elif replica.in_isr:
            await log.damage.copies.remove()
        elif replica.leader != NO_LEADER and self._logs.is_low_on_space():
            log_.warning("%s: the disk is nearly full, so the old segments are removed before the refetch ends", log)
            await log.damage.copies.remove()


async def _repeat(work: Callable[[], Awaitable[bool]], due: asyncio.Event, first_pause: float = _RETRY_SECONDS) -> None:
    """Runs `work` whenever it is due, and again after growing pauses while it returns False."""
    failures = 0
    while True:
        due.clear()
        is_done = await work()
        was_due = await wait_for_event(due, None if is_done else backoff_delay(failures, first_pause, _RETRY_SECONDS))
        failures = 0 if was_due else failures + 1


def _needs_repair(partition: Partition) -> bool:
    return partition.log.damaged is not None or partition.log.damage.copies.exist


def _is_last_in_sync(partition: Partition) -> bool:
    """Returns True for a damaged leader without another in-sync replica that could lead."""
    insync = partition.replica.insync
    return is_unreported_damage(partition) and insync is not None and len(insync.isr) == 1


def has_no_source(partition: Partition) -> bool:
    """Returns True for a damaged replica if no other replica is known to have all committed records."""
    replica = partition.replica
    return partition.log.damaged is not None and (replica.is_sole_replica or replica.is_awaited)


def _may_reopen(partition: Partition) -> bool:
    """Returns False for the logs that a link or the object store writes, because those keep their first replica."""
    log = partition.log
    is_leading_mirror = partition.leading and bool(log.config.sprawl_link)
    return has_recorded_bounds(log.topic, log.config) and not is_leading_mirror


def _may_lack_former_records(partition: Partition) -> bool:
    """Returns True if a leader was allowed to lack committed records, since the log's oldest record was written."""
    entries = partition.log.epochs.entries
    has_records = partition.log.log_start_offset < partition.log.log_end_offset
    return (entries[0][0] if entries and has_records else 0) < partition.replica.unclean_epoch


def _may_truncate(partition: Partition) -> bool:
    replica = partition.replica
    return partition.log.damaged is not None and replica.lost and not partition.leading and replica.leader != NO_LEADER


def _follows_unclean_leader(partition: Partition) -> bool:
    return 0 < partition.leader_epoch <= partition.replica.unclean_epoch
