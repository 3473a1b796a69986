"""Keeps a broker's partitions in sync with the metadata image, like Kafka's ReplicaManager.

It opens, reconfigures and deletes partitions, applies new leader epochs, and looks partitions up by topic name or ID.
Opening a log may require recovery, so a dedicated task applies images in order, opening several logs concurrently.
`settled(offset)` waits until an image has been applied.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import zip_longest
from typing import Final, Protocol
from uuid import UUID

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.interface import is_out_of_files
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.runtime.tasks import cancel_all, until_first_ends
from sprawl.broker.partitions.directory_reports import is_unreported_damage
from sprawl.broker.partitions.fetcher import ReplicaFetchers
from sprawl.broker.partitions.handover import LeaderHandover
from sprawl.broker.partitions.leader_moves import LeaderMoves
from sprawl.broker.partitions.open_partitions import OpenPartitions
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.rejected_batches import RejectedBatches
from sprawl.broker.partitions.replica import Replica, ReplicaEvents
from sprawl.broker.partitions.unified_log import RemoteLog
from sprawl.cluster.metadata.deleted_topics import find_kept
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage, PartitionImage, TopicIdPartition, TopicImage
from sprawl.cluster.metadata.own_settings import OwnTopicSettings, topic_settings
from sprawl.storage.files.directories import PartitionDirectory, directory_name
from sprawl.storage.files.log_bounds import LogBounds
from sprawl.storage.log.log import Log
from sprawl.storage.log.rebuild import RebuildPlan
from sprawl.storage.manager import LogManager
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import BatchHeader

log_ = logging.getLogger(__name__)
_Assignments = dict[TopicIdPartition, tuple[TopicImage, PartitionImage]]

_RETRY_SECONDS: Final = 5.0
_OPEN_CONCURRENCY: Final = 8
"""Number of logs opened concurrently. Most of the time goes to fsyncs, and several take as long as one."""

_MAX_DELETED: Final = 10_000

_ROLES_PER_ITERATION: Final = 64
"""Number of role changes per event loop iteration, which takes 3 ms."""


class DisklessLeaders(Protocol):
    """Opens, leads and closes the partitions whose records are in the object store (`tiers/diskless`)."""

    def assign(self, topic: TopicImage, assignment: PartitionImage, config: TopicConfig) -> None:
        """Applies a changed partition, regardless of which broker leads it."""

    def remove(self, topic_id: UUID, index: int, reason: ApiError) -> None: ...

    async def until_taken_over(self, key: TopicIdPartition, seconds: float) -> None:
        """Waits up to `seconds` for a takeover that has started recently."""

    async def until_all_open(self) -> None:
        """Returns when all assigned partitions are open, or after a few seconds."""


class PartitionManager:
    def __init__(
        self,
        node_id: int,
        logs: LogManager,
        clock: Clock,
        config_of: Callable[[MetadataImage, str], TopicConfig],
        kept: frozenset[str],
        *,
        holds_lease: Callable[[], bool],
        fetchers: ReplicaFetchers | None = None,
        isr_due: Callable[[Replica], None] = lambda _: None,
        damaged: Callable[[], None] = lambda: None,
        remote_log: Callable[[UUID, int], RemoteLog | None] = lambda *_: None,
        diskless: Callable[[], DisklessLeaders | None] = lambda: None,
        config_from: Callable[[OwnTopicSettings], TopicConfig] = lambda own: own.in_force(None),
    ) -> None:
        """Creates a manager without partitions.

        `kept` lists topics that belong on this disk without being in the image, that is, the metadata log. `fetchers`
        follow remote leaders, and `isr_due` is called with leaders whose ISR may need to change.

        `damaged` is called when a replica is damaged or cannot be opened, when a damaged replica's role changes, and
        when the controller still considers an open replica unopenable. `remote_log` returns a partition's part in the
        cloud tier. See `Replica` for `holds_lease`. `diskless` returns None on a broker that leads no diskless topics,
        and `config_from` resolves a deleted topic's own settings.
        """
        self._node_id = node_id
        self._logs = logs
        self._clock = clock
        self._config_of = config_of
        self._config_from = config_from
        self._kept = kept
        self._fetchers = fetchers

        self.moves = LeaderMoves(node_id)
        self.queued_appends: set[asyncio.Future[None]] = set()
        """The produce requests that are waiting in an `AppendQueue`."""
        self._handover = LeaderHandover(self.moves, self.queued_appends, isr_due)
        self._events = ReplicaEvents(
            self.unconfirmed, isr_due, damaged, self._log_changed, self._handover.drain_for_reassignment
        )
        self._damaged = damaged
        self._remote_log = remote_log
        self._holds_lease = holds_lease
        self._diskless = diskless

        self._unconfirmed: dict[Replica, None] = {}
        """Replicas with requests that are waiting for the leader lease."""
        self.open_partitions = OpenPartitions()
        self._unopenable: dict[tuple[UUID, int], ApiError] = {}
        self._rebuilding: dict[TopicIdPartition, asyncio.Event] = {}
        """Replicas whose logs are being reopened, each with an event for the end of that."""
        self._without_role: set[TopicIdPartition] = set()
        """Reopened replicas, which get their role with the next application of an image."""
        self._awaited: dict[TopicIdPartition, asyncio.Future[None]] = {}
        """Partitions that requests are waiting for, which are opened first."""
        self._rejected_early: dict[TopicIdPartition, RejectedBatches] = {}
        """Batches that were rejected because their partitions were not open yet."""
        self._deleted: dict[str | UUID, None] = {}
        """Names and IDs of recently deleted topics."""

        self._applied: MetadataImage | None = None
        self._latest_image: MetadataImage | None = None
        self._changed = asyncio.Event()
        self._next_image = asyncio.Event()
        """An event that is set, and replaced, when the next image arrives."""
        self._settled = asyncio.Condition()
        self._worker: asyncio.Task[None] | None = None

    # -- lookups --------------------------------------------------------------------------------------------

    def find(self, topic: str, index: int) -> Partition | None:
        return self.open_partitions.find(topic, index)

    def find_by_id(self, topic_id: UUID, index: int) -> Partition | None:
        return self.open_partitions.all.get((topic_id.int, index))

    def was_deleted(self, topic: str | UUID) -> bool:
        """Returns whether a topic with this name or ID was deleted recently."""
        return topic in self._deleted

    def open_error(self, topic_id: UUID, index: int) -> ApiError | None:
        """Returns the client error for a partition that failed to open, or None if it did not fail."""
        return self._unopenable.get((topic_id, index))

    def directory_of(self, topic_id: UUID, index: int) -> str | None:
        """Returns the directory of a replica that is open or has failed to open, and otherwise None."""
        topic = None if self._applied is None else self._applied.topics_by_id.get(topic_id)
        if (partition := self.find_by_id(topic_id, index)) is not None:
            return partition.log.directory
        if topic is None or (topic_id, index) not in self._unopenable:
            return None
        return f"{self._logs.directory}/{directory_name(topic.name, index)}"

    @property
    def unopenable(self) -> Collection[tuple[UUID, int]]:
        """Replicas that could not be opened."""
        return self._unopenable.keys()

    def unreported_offline(self) -> list[tuple[UUID, int]]:
        """Returns the replicas to report as offline: they failed to open, have other copies, and are not marked yet."""
        image = self._latest_image
        unreported = []
        for topic_id, index in self._unopenable:
            partition = image.partition(topic_id, index) if image is not None else None
            if partition is None or partition.replicas == (self._node_id,):
                continue
            if self._node_id in (*partition.lost, *partition.offline):
                continue
            unreported.append((topic_id, index))
        return unreported

    @property
    def has_unreported_damage(self) -> bool:
        return any(map(is_unreported_damage, self))

    def __iter__(self) -> Iterator[Partition]:
        return iter(list(self.open_partitions.all.values()))

    def __len__(self) -> int:
        return len(self.open_partitions.all)

    def opened(self, partition: Partition) -> None:
        """Makes the partition visible to requests."""
        self.open_partitions.add(partition)
        if (early := self._rejected_early.pop((partition.topic_id, partition.index), None)) is not None:
            partition.rejected.refused.update(early.refused)
        self._handover.role_changed(partition.replica)

    def record_rejection(self, key: TopicIdPartition, header: BatchHeader, reason: ApiError) -> None:
        """Adds a batch to a partition's `RejectedBatches`, even if the partition is not open yet."""
        partition = self.find_by_id(*key)
        rejected = self._rejected_early.setdefault(key, RejectedBatches()) if partition is None else partition.rejected
        rejected.observe(header, reason, self._clock.monotonic())

    def closed(self, partition: Partition) -> None:
        self.open_partitions.remove(partition)

    async def rebuild(self, partition: Partition, plan: RebuildPlan, bounds: LogBounds) -> None:
        """Reopens a damaged replica with the segments of `plan`. Raises `OSError`, and then keeps trying to open it.

        Opening reads the whole log, so it runs beside the metadata changes of other partitions.
        """
        key = (partition.topic_id, partition.index)
        reason = ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{partition} is being repaired: retry")
        ended = self._rebuilding[key] = asyncio.Event()
        try:
            self._stop_serving(partition, reason)
            async with partition.replica.lock:
                self._add(await self._logs.rebuild(partition.log, plan, bounds))
        finally:
            del self._rebuilding[key]
            self._without_role.add(key)
            ended.set()
            self._changed.set()

    def high_watermark_of(self, log: Log) -> int:
        """Returns the high watermark of the log's partition, or 0 if there is none yet."""
        partition = self.find_by_id(log.topic_id, log.partition)
        return partition.high_watermark if partition is not None and partition.log is log else 0

    # -- following the image --------------------------------------------------------------------------------

    async def start(self, image: MetadataImage) -> None:
        """Opens all partitions that the image assigns to this broker. Raises `OSError`, `ApiError`."""
        worker = self._worker = asyncio.create_task(self._work(), name="partition manager")
        self.image_changed(None, image)
        settled = asyncio.create_task(self.settled(image.offset))
        try:
            await until_first_ends(worker, settled)
        finally:
            settled.cancel()

    async def until_failed(self) -> None:
        """Raises `OSError` once metadata changes can no longer be applied, for example because the disk has failed."""
        assert self._worker is not None, "start() comes first"
        await asyncio.wait({self._worker})
        reason = "stopped" if self._worker.cancelled() else repr(self._worker.exception())
        raise OSError(f"this broker cannot apply metadata changes to its partitions: {reason}")

    def image_changed(self, old: MetadataImage | None, new: MetadataImage) -> None:
        self._latest_image = new
        self._changed.set()
        arrived = self._next_image
        self._next_image = asyncio.Event()
        arrived.set()

    @property
    def applied_offset(self) -> int:
        """The metadata offset of the last image that this broker has applied."""
        return -1 if self._applied is None else self._applied.offset

    def unconfirmed(self, replica: Replica) -> None:
        """Registers a replica whose requests are waiting for the leader lease."""
        self._unconfirmed[replica] = None

    def _log_changed(self, replica: Replica) -> None:
        if self._fetchers is not None:
            self._fetchers.log_changed(replica)

    def leadership_confirmed(self) -> None:
        """Completes the requests that were waiting for the leader lease."""
        unconfirmed = self._unconfirmed
        self._unconfirmed = {}
        for replica in unconfirmed:
            replica.leadership_confirmed()

    async def hand_over(self, partitions: Iterable[TopicIdPartition]) -> list[TopicIdPartition]:
        """Drains partitions before a leadership transfer. Returns those that could not be drained in time."""
        leaders: list[Replica] = []
        async for topic_id, index in cooperatively(partitions):
            partition = self.find_by_id(topic_id, index)
            if partition is not None and partition.leading:
                leaders.append(partition.replica)
            elif (
                self._latest_image is not None and (topic := self._latest_image.topics_by_id.get(topic_id)) is not None
            ):
                self._handover.defer_handover(topic.name, topic_id, index)

        undrained = await self._handover.drain(leaders)
        return [(replica.log.topic_id, replica.log.partition) for replica in undrained]

    async def resign_lost_leaderships(self) -> None:
        """Redirects clients to the new leaders while changes are waiting for the disk, for example to create a log."""
        async for partition in cooperatively(self if self._applied is not self._latest_image else ()):
            assignment = (
                None
                if self._latest_image is None
                else self._latest_image.partition(partition.topic_id, partition.index)
            )
            if assignment is None or not partition.leading or partition.config.diskless_enable:
                continue
            is_replaced = assignment.leader != self._node_id and assignment.leader_epoch > partition.leader_epoch
            if is_replaced and not partition.replica.lock.locked():
                partition.follow(assignment)

    async def settled(self, offset: int) -> None:
        """Waits until the image at metadata offset `offset` has been applied on this broker."""
        if self.applied_offset >= offset:
            return
        async with self._settled:
            await self._settled.wait_for(lambda: self._applied is not None and self._applied.offset >= offset)

    async def until_in_image[T](self, find: Callable[[], T | None], seconds: float) -> T | None:
        """Returns the result of `find` for this or a later image, or None after `seconds`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while find() is None:
                    await self._next_image.wait()
        return find()

    async def until_open(self, topic_id: UUID, index: int, seconds: float) -> None:
        """Prioritizes a partition, and waits until this broker has assumed its role or failed to open it.

        It also returns after `seconds`, or if there are no image changes left to apply.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + seconds
        if self._applied is not self._latest_image:
            opened = self._awaited.setdefault((topic_id, index), loop.create_future())
            await asyncio.wait({opened}, timeout=seconds)
        if (leaders := self._diskless()) is not None:
            await leaders.until_taken_over((topic_id, index), deadline - loop.time())

    def _wake(self, key: TopicIdPartition) -> None:
        opened = self._awaited.pop(key, None)
        if opened is not None:
            opened.set_result(None)

    async def served(self, offset: int) -> None:
        """Waits like `settled`, and then for partitions that are still loading from the object store."""
        await self.settled(offset)
        if (leaders := self._diskless()) is not None:
            await leaders.until_all_open()

    async def stop(self) -> None:
        await cancel_all([self._worker])
        await self._handover.stop()
        self._wake_all()
        reason = ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "this broker is shutting down")
        for partition in self:
            partition.close(reason)
        self.open_partitions.clear()
        if self._fetchers is not None:
            await self._fetchers.stop()

    async def _work(self) -> None:
        while True:
            if not await wait_for_event(self._changed, _RETRY_SECONDS if self._unopenable else None):
                log_.debug("reopening %d logs", len(self._unopenable))  # the disk may have been full, for example

            self._changed.clear()
            image = self._latest_image
            assert image is not None
            await self._apply(image)
            async with self._settled:
                self._applied = image
                self._settled.notify_all()
            if self._latest_image is image:
                self._wake_all()

    def _wake_all(self) -> None:
        for key in tuple(self._awaited):
            self._wake(key)

    async def _apply(self, image: MetadataImage) -> None:
        """Applies the differences between the last applied image and this one."""
        before = self._applied
        if before is None:
            await self._set_stray_logs_aside(image)

        broker_settings = image.revision(ConfigKind.BROKER)
        settings_changed = before is not None and broker_settings is not before.revision(ConfigKind.BROKER)
        changed = image.changed_topics(before)
        if settings_changed:
            changed = dict.fromkeys([*image.topics, *changed]).keys()

        for name in changed:
            former = None if before is None else before.topics.get(name)
            present = image.topics.get(name)
            if former is not None and (present is None or present.id != former.id):
                await self._remove_topic(image, former)

        assigned: list[tuple[TopicImage, PartitionImage]] = []
        moved_away: list[Partition] = []
        topics = [image.topics[name] for name in changed if name in image.topics]
        for topic in topics:
            self._deleted.pop(topic.id, None)  # it may have been undeleted
        diskless = {topic.name for topic in topics if self._config_of(image, topic.name).diskless_enable}
        known = None if settings_changed else before
        partitions = (
            (topic, partition)
            for topic in topics
            for partition in (topic.partitions if topic.name in diskless else _changed_partitions(known, image, topic))
        )

        async for topic, partition in cooperatively(partitions):
            if topic.name in diskless:
                if (leaders := self._diskless()) is not None:
                    leaders.assign(topic, partition, self._config_of(image, topic.name))
            elif self._node_id in partition.replicas:
                assigned.append((topic, partition))
            else:
                reason = f"{topic.name}-{partition.index} has moved to other brokers"
                closed = await self._close(topic, partition.index, ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, reason))
                if closed is not None:
                    moved_away.append(closed)

        retried = dict.fromkeys([*self._unopenable, *sorted(self._without_role)])
        self._without_role.clear()
        named = {(topic.id, partition.index) for topic, partition in assigned} if retried else ()
        for topic_id, index in retried:
            current = image.topics_by_id.get(topic_id)
            is_here = current is not None and self._node_id in current.partitions[index].replicas
            if current is not None and is_here and (topic_id, index) not in named:
                assigned.append((current, current.partitions[index]))

        # Roles change before any disk I/O, because a handover holds producers until then.
        to_open = await self._change_roles(image, assigned)
        for removed in moved_away:
            await self._delete(removed, may_return=True)
        await self._open_all(image, to_open)

    async def _change_roles(
        self, image: MetadataImage, assigned: list[tuple[TopicImage, PartitionImage]]
    ) -> _Assignments:
        """Applies the roles of open partitions. Returns the partitions that must wait for the disk."""
        to_open: _Assignments = {}
        async for topic, partition in cooperatively(assigned, _ROLES_PER_ITERATION):
            key = (topic.id, partition.index)
            known = self.find_by_id(*key)
            if known is None or known.replica.lock.locked():
                to_open[key] = topic, partition
            else:
                await self._apply_assignment(image, topic, partition)
        return to_open

    async def _open_all(self, image: MetadataImage, to_open: _Assignments) -> None:
        if not to_open:
            return

        async def work() -> None:
            while to_open:
                first = next((key for key in self._awaited if key in to_open), None) or next(iter(to_open))
                await self._apply_assignment(image, *to_open.pop(first))

        async with asyncio.TaskGroup() as group:
            for _ in range(min(len(to_open), _OPEN_CONCURRENCY)):
                group.create_task(work(), name="open logs")

    async def _apply_assignment(self, image: MetadataImage, topic: TopicImage, assignment: PartitionImage) -> None:
        await self._open_or_change(image, topic, assignment)
        self._wake((topic.id, assignment.index))

    async def _open_or_change(self, image: MetadataImage, topic: TopicImage, assignment: PartitionImage) -> None:
        key = (topic.id, assignment.index)
        config = self._config_of(image, topic.name)
        partition = self.find_by_id(*key)
        if partition is not None:
            await self._apply_role(partition, assignment, config)
            return
        if key in self._rebuilding:
            return

        try:
            opened = await self._logs.open(topic.id, topic.name, assignment.index, config)
        except (ApiError, OSError) as error:
            first_time = key not in self._unopenable
            code = ErrorCode.NOT_LEADER_OR_FOLLOWER if is_out_of_files(error) else ErrorCode.KAFKA_STORAGE_ERROR
            self._unopenable[key] = ApiError(
                code, f"{topic.name}-{assignment.index} is offline on this broker: {error}"
            )
            self._damaged()
            log_.log(
                logging.ERROR if first_time else logging.DEBUG,
                "%s-%d: cannot open the log, so the replica is offline; retrying: %s",
                topic.name,
                assignment.index,
                error,
            )
            return

        self._unopenable.pop(key, None)
        opened.damage.check_epochs(assignment.leader_epoch)
        await self._apply_role(self._add(opened), assignment, config)

    def _add(self, log: Log) -> Partition:
        replica = Replica(
            log,
            node_id=self._node_id,
            clock=self._clock,
            holds_lease=self._holds_lease,
            events=self._events,
        )
        partition = Partition(replica, self._clock, self._remote_log(log.topic_id, log.partition))
        self.opened(partition)
        return partition

    async def _apply_role(self, partition: Partition, assignment: PartitionImage, config: TopicConfig) -> None:
        """Applies settings and role atomically, because min.insync.replicas and the ISR must be consistent."""
        async with partition.replica.lock:
            if partition.log.closed:
                return  # it has been rebuilt meanwhile
            if partition.log.config != config:
                self._logs.apply_config(partition.log, config)
            if assignment.leader_epoch < partition.leader_epoch:
                return  # `resign_lost_leaderships` has seen a later image
            lacks_end = partition.log.was_opened_damaged and assignment.replicas != (self._node_id,)
            if assignment.leader == self._node_id and not lacks_end:  # or clients would adopt its offsets
                partition.lead(assignment)
                self._handover.role_changed(partition.replica)
            else:
                partition.follow(assignment)

        if self._fetchers is not None:
            self._fetchers.update(partition)
        replica = partition.replica
        log = partition.log
        if log.damaged is not None or log.damage.copies.exist or replica.offline or replica.is_awaited:
            self._damaged()

    async def _remove_topic(self, image: MetadataImage, topic: TopicImage) -> None:
        """Removes a topic, but keeps its logs if it can be undeleted or already has been under another name."""
        self._deleted |= {topic.name: None, topic.id: None}
        while len(self._deleted) > _MAX_DELETED:
            del self._deleted[next(iter(self._deleted))]

        gone = ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {topic.name} has been deleted")
        to_keep: list[Partition] = []
        async for index in cooperatively(range(len(topic.partitions)), _ROLES_PER_ITERATION):
            if (leaders := self._diskless()) is not None:
                leaders.remove(topic.id, index, gone)
            partition = await self._close(topic, index, gone)
            if partition is None:
                continue
            if self._may_return_here(image, topic.id, index):
                to_keep.append(partition)
            else:
                await self._delete(partition, may_return=False)

        async def keep() -> None:
            while to_keep:
                partition = to_keep.pop()
                async with partition.replica.lock:
                    await self._logs.keep(partition.log)

        async with asyncio.TaskGroup() as group:
            for _ in range(min(len(to_keep), _OPEN_CONCURRENCY)):
                group.create_task(keep(), name="keep logs")

    def _may_return_here(self, image: MetadataImage, topic_id: UUID, index: int) -> bool:
        partition = image.partition(topic_id, index)
        return find_kept(image, topic_id) is not None if partition is None else self._node_id in partition.replicas

    async def _delete(self, partition: Partition, *, may_return: bool) -> None:
        async with partition.replica.lock:
            await self._logs.delete(partition.log, may_return=may_return)

    async def _close(self, topic: TopicImage, index: int, reason: ApiError) -> Partition | None:
        """Stops serving a partition, and returns it if it was open. Its log stays open."""
        if (rebuilt := self._rebuilding.get((topic.id, index))) is not None:
            await rebuilt.wait()
        partition = self.find_by_id(topic.id, index)
        self._unopenable.pop((topic.id, index), None)
        self._rejected_early.pop((topic.id, index), None)
        if partition is not None:
            self._stop_serving(partition, reason)
        return partition

    def _stop_serving(self, partition: Partition, reason: ApiError) -> None:
        self.closed(partition)
        if self._fetchers is not None:
            self._fetchers.remove(partition)
        partition.close(reason)

    async def _set_stray_logs_aside(self, image: MetadataImage) -> None:
        """Sets aside the logs of topics that were deleted, or replicas that were moved, while this broker was offline.

        Local logs of diskless topics are deleted, because their records are in the object store.
        """
        await self._logs.forget_unassigned(partial(self._may_return_here, image))
        directories = await self._logs.on_disk()
        copies = Counter((directory.topic_id, directory.partition) for directory in directories)
        for directory in directories:
            topic_id = directory.topic_id
            index = directory.partition
            if index in self._logs.kept(topic_id):
                if self._logs.is_recorded_as_kept(topic_id, index):
                    await self._logs.set_aside(directory)  # left over from an earlier copy of the data directory
                    continue
                await self._logs.free_kept(topic_id, [index])  # the replica has been recreated since

            known = image.topics_by_id.get(topic_id)
            deleted = find_kept(image, topic_id)
            config = None if deleted is None else self._config_from(deleted.settings)
            if known is not None:
                config = self._config_of(image, known.name)

            if directory.topic in self._kept:
                continue
            if config is None:
                await self._logs.set_aside(directory)
            elif config.diskless_enable:
                await self._logs.discard(directory)
            elif not self._may_return_here(image, topic_id, index):
                await self._logs.set_aside(directory)
            elif known is None or known.name != directory.topic:
                if copies[topic_id, index] == 1:
                    await self._keep(directory, config)
                else:
                    await self._logs.set_aside(directory)

    async def _keep(self, directory: PartitionDirectory, config: TopicConfig) -> None:
        """Retains the log of a topic that was deleted while this broker was offline.

        It recovers the log first, because only this startup can tell whether there was a power failure.
        """
        try:
            log = await self._logs.open(directory.topic_id, directory.topic, directory.partition, config)
        except (ApiError, OSError) as problem:
            log_.warning("%s: cannot open this replica of a deleted topic: %s", directory.path, problem)
            await self._logs.set_aside(directory)
        else:
            await self._logs.keep(log)


def _changed_partitions(
    before: MetadataImage | None, image: MetadataImage, topic: TopicImage
) -> Iterable[PartitionImage]:
    """Returns the partitions that have changed, or all of them if the topic is new or its settings have changed."""
    former = None if before is None else before.topics.get(topic.name)
    if former is None or before is None or former.id != topic.id:
        return topic.partitions
    if topic_settings(image, topic.name) is not topic_settings(before, topic.name):
        return topic.partitions
    both = zip_longest(topic.partitions, former.partitions)
    return [now for now, then in both if now is not None and now is not then]
