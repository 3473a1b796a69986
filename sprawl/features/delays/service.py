"""Runs a copier for each delay topic partition that this broker leads."""

from __future__ import annotations

import asyncio
import logging
import posixpath
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from heapq import nsmallest
from typing import Final, NamedTuple
from uuid import UUID

from sprawl.base.config.delays import DELIVER_TO
from sprawl.base.config.topics import TopicConfig
from sprawl.base.contract.deliveries import DuePartition
from sprawl.base.reporting.repairs import FileRepairs
from sprawl.base.runtime import KeyValueStore, Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.durations import duration_text
from sprawl.base.runtime.tasks import shielded
from sprawl.broker.internal_topics.common_topic import TopicDependencies
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl.cluster.metadata.own_settings import topic_settings, topics_that_set
from sprawl.features.delays.copier import DelayCopier
from sprawl.features.delays.copy_producer import HANDOVER_SECONDS, CoordinatorLocator, CopyProducer
from sprawl.features.delays.delay_index import DelayIndex
from sprawl_protocol.errors import ApiError, ErrorCode

log: Final = logging.getLogger(__name__)

_REBUILD_DELAY_SECONDS: Final = 1.0
"""Limits the rate of rebuilds on a disk that keeps failing."""
_LATE_SECONDS: Final = 10.0
_ORDER_SECONDS: Final = 4.0
"""Timeout for committing a request for immediate delivery. The calling broker waits slightly longer."""


class LedDelayPartition(NamedTuple):
    topic_id: UUID
    topic: str
    partition: int
    leader_epoch: int


class DelayService:
    def __init__(
        self,
        runtime: Runtime,
        path: str,
        remove_store: Callable[[], Awaitable[None]],
        partitions: PartitionManager,
        dependencies: TopicDependencies,
        transactions: CoordinatorLocator,
        groups: CoordinatorLocator,
        topic_config: Callable[[MetadataImage, str], TopicConfig],
        changed: asyncio.Event,
        repairs: FileRepairs,
        backup_age_seconds: float,
    ) -> None:
        """Creates the service. `path` is the location of its key-value store, which `remove_store` deletes."""
        self._runtime = runtime
        self._path = path
        self._remove_store = remove_store
        self._partitions = partitions
        self._dependencies = dependencies
        self._transactions = transactions
        self._groups = groups
        self._topic_config = topic_config
        self._changed = changed
        """Set after each metadata change, and when the store is damaged."""
        self._repairs = repairs
        self._backup_age_seconds = backup_age_seconds
        self._store_damage = ""
        self._rebuilt: asyncio.Event | None = None
        """Exists while an erasure waits for `_discard_index` to begin."""
        self._has_old_store = False
        self._store: KeyValueStore | None = None
        self._opening: asyncio.Task[None] | None = None
        self._tasks: dict[LedDelayPartition, asyncio.Task[None]] = {}
        self.copiers: dict[LedDelayPartition, DelayCopier] = {}

    async def run(self) -> None:
        """Starts and stops copiers as topics and leaders change."""
        try:
            while True:
                self._changed.clear()
                if self._store_damage:
                    await self._discard_store()
                if self._rebuilt is not None:
                    await self._discard_index(self._rebuilt)
                await self._follow(frozenset(self._led(self._image)))
                if not self.copiers and self._store is not None:
                    await self._close_store()
                    await self._remove_store()
                await self._changed.wait()
        finally:
            await self._follow(frozenset())
            await self._close_store()

    async def rebuild_index(self) -> None:
        """Makes the copiers read their logs again, from which an erasure has removed records. Raises `OSError`."""
        rebuilt = self._rebuilt = self._rebuilt or asyncio.Event()
        self._changed.set()
        await rebuilt.wait()
        if self._has_old_store:
            raise OSError(f"{posixpath.basename(self._path)} cannot be removed")

    async def _discard_index(self, rebuilt: asyncio.Event) -> None:
        self._rebuilt = None
        await self._follow(frozenset())
        await self._close_store()
        await self._remove_store()
        self._has_old_store = self._runtime.files.exists(self._path)
        rebuilt.set()

    async def due(self, topic: str, maximum: int, *, now: bool) -> list[DuePartition]:
        """Describes the partitions of a topic that this node leads, each with its first `maximum` hours.

        With `now`, it then delivers their records immediately.
        """
        copiers = {led.partition: copier for led, copier in self.copiers.items() if led.topic == topic}
        partitions = [
            DuePartition(
                id=index,
                records=copier.records,
                hours=nsmallest(maximum, copier.hours().items()),
                late_seconds=copier.late_seconds,
                problem=copier.problem,
                refused=copier.refused or "",
            )
            async for index, copier in cooperatively(copiers.items(), 1)
        ]
        if now:
            await asyncio.gather(*(_deliver_now(copiers[row.id], row) for row in partitions if not row.problem))
        return partitions

    def late(self) -> dict[str, str]:
        """Returns the topics whose records are not delivered in time, each with the cause and the next step."""
        causes: dict[str, str] = {}
        for led, copier in self.copiers.items():
            if copier.problem:
                causes[led.topic] = (
                    f"partition {led.partition} cannot deliver its records, and keeps them: {copier.problem}"
                )
            elif copier.refused:
                causes.setdefault(led.topic, f"partition {led.partition}: {copier.refused}")
            elif (seconds := copier.late_seconds or 0.0) >= _LATE_SECONDS:
                cause = (
                    "records become due faster than they can be delivered: spread the due times, or add partitions "
                    "to the target unless it is compacted"
                )
                late = duration_text(seconds)
                causes.setdefault(led.topic, f"partition {led.partition} is {late} late, because {cause}")
        return causes

    @property
    def _image(self) -> MetadataImage:
        return self._dependencies.quorum.image

    def _led(self, image: MetadataImage) -> Iterator[LedDelayPartition]:
        me = self._dependencies.quorum.node_id
        for topic, own in topics_that_set(image, DELIVER_TO):
            if own.delivers_to:
                for partition in topic.partitions:
                    if partition.leader == me:
                        yield LedDelayPartition(topic.id, topic.name, partition.index, partition.leader_epoch)

    async def _follow(self, wanted: frozenset[LedDelayPartition]) -> None:
        """Lets running transactions end first, because some consumers would receive aborted copies twice."""
        stopping = sorted(self._tasks.keys() - wanted)
        with suppress(TimeoutError):
            async with asyncio.timeout(HANDOVER_SECONDS):
                await asyncio.gather(*(self.copiers[led].stop_delivering() for led in stopping))
        gone = [self._tasks.pop(led) for led in stopping]
        for task in gone:
            task.cancel()
        if gone:
            await asyncio.wait(gone)
        for led in self.copiers.keys() - wanted:
            try:
                self.copiers.pop(led).forget()
            except OSError as problem:
                log.warning(
                    "%s: cannot delete the index of delayed records until the next start: %s", led.topic, problem
                )
        for led in sorted(wanted - self._tasks.keys()):
            copier, name = self._copier(led), f"{led.topic}-{led.partition}"
            self.copiers[led] = copier
            self._tasks[led] = asyncio.create_task(copier.run(name, self._on_store_damage), name=f"delays of {name}")

    def _copier(self, led: LedDelayPartition) -> DelayCopier:
        def find() -> Partition:
            partition = self._partitions.find_by_id(led.topic_id, led.partition)
            if partition is None or partition.leader_epoch != led.leader_epoch:
                raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "this broker does not lead the partition yet")
            partition.replica.reject_unless_leading()
            return partition

        def target() -> tuple[TopicImage, TopicConfig]:
            image = self._image
            name = topic_settings(image, led.topic).delivers_to
            topic = image.topics.get(name)
            if topic is None:
                raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {name!r} was deleted: create it again")
            return topic, self._topic_config(image, name)

        async def open_index(compacted: bool) -> DelayIndex:
            return DelayIndex(await self._opened(), led.topic_id, led.partition, compacted=compacted)

        producer = CopyProducer(
            self._image.topics_by_id[led.topic_id],
            led.partition,
            self._dependencies,
            self._transactions,
            self._groups,
            self._runtime.in_thread,
        )
        return DelayCopier(
            find,
            target,
            producer,
            lambda: self._image.topics_by_id[led.topic_id],
            open_index,
            self._runtime,
            self._backup_age_seconds,
        )

    async def _opened(self) -> KeyValueStore:
        """Returns the store. The first call removes the old one in a thread, and opens an empty one.

        Raises `OSError`.
        """
        while self._store is None:
            if self._opening is None or self._opening.done():
                self._opening = asyncio.create_task(self._runtime.in_disk_thread(self._open), name="index of delays")
            await shielded(self._opening)
        return self._store

    def _on_store_damage(self, reason: str) -> None:
        if self._store is not None:
            self._store_damage = reason
            self._changed.set()

    async def _discard_store(self) -> None:
        """Stops all copiers. As after a leader change, the next ones continue from the committed progress."""
        await sleep(_REBUILD_DELAY_SECONDS)
        await self._follow(frozenset())
        await self._close_store()
        await self._remove_store()
        self._repairs.record(posixpath.basename(self._path), f"rebuilding it from the logs: {self._store_damage}")
        self._store_damage = ""

    async def _close_store(self) -> None:
        if self._opening is not None:
            await asyncio.gather(self._opening, return_exceptions=True)  # a store that failed needs no closing
        store, self._store = self._store, None
        if store is not None:
            try:
                await self._runtime.in_disk_thread(store.close)
            except OSError as problem:
                log.warning("%s: discarding it after a failed close: %s", self._path, problem)

    def _open(self) -> None:
        if self._runtime.files.exists(self._path):
            self._runtime.files.remove_tree(self._path)
        # If fsync hangs, it must block this thread here, because while the store opens it would block all threads.
        self._runtime.files.sync_dir(posixpath.dirname(self._path))
        self._store = self._runtime.open_kv(self._path)


async def _deliver_now(copier: DelayCopier, described: DuePartition) -> None:
    """Starts an early delivery. A failure goes into the partition's description, because others may succeed."""
    try:
        await asyncio.wait_for(copier.deliver_now(), _ORDER_SECONDS)
    except (ApiError, TimeoutError) as problem:
        described.problem = str(problem) or copier.problem or "its leader did not confirm the delivery in time"
