"""Follows one link for the mirror partitions that this broker leads.

It runs one fetcher per source broker, and refreshes the source's metadata whenever a fetcher detects that a leader has
moved.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.client.topic_client import LATEST, Leader, check, error_code, offsets_of
from sprawl.base.contract.link_calls import MirrorGap
from sprawl.base.runtime import Clock
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.runtime.tasks import cancel_all
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.fetcher import fill_gap
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.features.links.epoch_shift import EpochShift
from sprawl.features.links.fetcher import MirrorEvents, MirrorFetcher, MirrorPartition
from sprawl.features.links.rate import LinkRate
from sprawl.features.links.source import SourceCluster
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

_LOOKUP_INTERVAL_SECONDS: Final = 0.5
"""Seconds between leader lookups at the source."""

_TOPICS_PER_LOOKUP: Final = 200
"""Topics per Metadata request, so that its response does not block the event loop for long."""

_SAME_EPOCHS: Final = EpochShift()

RaiseEpochs = Callable[[Mapping[TopicIdPartition, int]], Awaitable[None]]
"""Asks the controller for leader epochs of at least these numbers. Raises `ApiError`, `ClientError`."""


@dataclass(frozen=True, slots=True)
class FollowerServices:
    """The services of a node that a follower uses."""

    clock: Clock
    raise_epochs: RaiseEpochs
    stop: Callable[[Partition, str], Awaitable[None]]
    """Reports to the controller that a mirror cannot continue. Raises `ApiError`, `ClientError`."""
    note: Callable[[str, str, str], None]
    follows_start: Callable[[str], bool]
    stale: Callable[[Partition, str], Awaitable[None]]
    gap: Callable[[MirrorGap], Awaitable[None]]


class LinkFollower:
    def __init__(self, source: SourceCluster, services: FollowerServices) -> None:
        self._source = source
        self._services = services
        self._events = MirrorEvents(
            self.schedule_lookup,
            self._new_epoch,
            services.stop,
            services.note,
            services.follows_start,
            services.stale,
            services.gap,
        )
        self.mirrors: dict[TopicIdPartition, MirrorPartition] = {}
        """All partitions to follow."""
        self.rate = LinkRate(source.settings.bytes_per_second)
        self._source_brokers: dict[TopicIdPartition, int] = {}
        """The source broker from which each partition is fetched."""
        self._unlocated: set[TopicIdPartition] = set()
        """Partitions whose leader at the source is unknown, or whose epoch here is too low."""
        self._lookup_due = asyncio.Event()
        self._new_epochs = asyncio.Event()
        """Cuts the pause between leader lookups short, because producers are waiting for the result."""
        self._fetchers: dict[int, tuple[MirrorFetcher, asyncio.Task[None]]] = {}

    def follow(self, key: TopicIdPartition, partition: Partition, shift: EpochShift = _SAME_EPOCHS) -> None:
        """Starts mirroring a partition, or continues in a new leader epoch."""
        known = self.mirrors.get(key)
        if known is None or known.partition is not partition or known.shift != shift:
            self.leave(key)
            known = self.mirrors[key] = MirrorPartition(partition, shift)
        if known.epoch != partition.leader_epoch:
            known.epoch = partition.leader_epoch
            self._new_epochs.set()
            self.schedule_lookup(key)

    def leave(self, key: TopicIdPartition) -> None:
        self.mirrors.pop(key, None)
        self._unlocated.discard(key)
        broker = self._source_brokers.pop(key, None)
        if broker is not None:
            self._fetchers[broker][0].leave(key)

    def broker_of(self, key: TopicIdPartition) -> int | None:
        """Returns the broker that leads a partition at the source; None while that is not known."""
        return None if key in self._unlocated else self._source_brokers.get(key)

    async def run(self) -> None:
        """Follows until it is cancelled."""
        for key in self.mirrors:
            self.schedule_lookup(key)
        try:
            while True:
                await self._lookup_due.wait()
                self._lookup_due.clear()
                self._new_epochs.clear()
                try:
                    await self._locate()
                except (ApiError, ClientError) as problem:
                    log.debug("the source did not report its leaders, retrying: %s", problem)
                    for key in self._unlocated:
                        self.mirrors[key].problem = str(problem)
                if self._unlocated:
                    self._lookup_due.set()
                await wait_for_event(self._new_epochs, _LOOKUP_INTERVAL_SECONDS)
        finally:
            tasks = [task for _, task in self._fetchers.values()]
            self._fetchers.clear()
            self._source_brokers.clear()
            await cancel_all(tasks)

    def schedule_lookup(self, key: TopicIdPartition) -> None:
        """Schedules a new lookup of the partition's leader at the source."""
        if key in self.mirrors:
            self._unlocated.add(key)
            self._lookup_due.set()

    async def _locate(self) -> None:
        """Looks up the source's leaders for mirrors that have none, in batches. Raises `ApiError`, `ClientError`."""
        by_topic = defaultdict[str, list[TopicIdPartition]](list)
        for key in self._unlocated:
            by_topic[self.mirrors[key].partition.topic].append(key)
        names = list(by_topic)
        for start in range(0, len(names), _TOPICS_PER_LOOKUP):
            some = names[start : start + _TOPICS_PER_LOOKUP]
            await self._locate_some(some, [key for name in some for key in by_topic[name]])

    async def _locate_some(self, topics: Sequence[str], keys: Sequence[TopicIdPartition]) -> None:
        """Looks up the leaders for one batch of topics, and starts fetching from them.

        Raises `ApiError`, `ClientError`.
        """
        answer = await self._source.metadata(topics)
        leaders: dict[tuple[UUID, int], tuple[int, int]] = {
            (topic.topic_id, partition.partition_index): (partition.leader_id, partition.leader_epoch)
            for topic in answer.topics
            for partition in topic.partitions
        }
        refusals = {
            topic.name: f"the source returned {error_code(topic.error_code).name}"
            for topic in answer.topics
            if topic.error_code
        }
        await self._skip_to_start_time({key: leaders[key][0] for key in keys if leaders.get(key, (-1,))[0] >= 0})
        too_low: dict[TopicIdPartition, int] = {}
        for key in self._unlocated.intersection(keys):
            leader, epoch = leaders.get(key, (-1, -1))
            if leader < 0:
                mirror = self.mirrors[key]
                mirror.problem = refusals.get(mirror.partition.topic, "the partition has no leader at the source")
            elif (wanted := self.mirrors[key].shift.to_here(epoch)) > self.mirrors[key].partition.leader_epoch:
                too_low[key] = wanted
            else:
                self._unlocated.discard(key)
                self._fetch_from(key, leader, epoch)
        if too_low:
            await self._services.raise_epochs(too_low)

    async def _skip_to_start_time(self, brokers: Mapping[TopicIdPartition, int]) -> None:
        """Starts new mirrors at the link's `start` time, skipping older records. Raises `ApiError`, `ClientError`."""
        start_ms = self._source.settings.start_ms
        known = {key: self.mirrors[key] for key in brokers if key in self.mirrors}
        new = {
            key: mirror for key, mirror in known.items() if not (mirror.next_offset or mirror.partition.config.compacts)
        }
        if start_ms is None or not new:
            return
        leaders = {(mirror.partition.topic, key[1]): Leader(brokers[key]) for key, mirror in new.items()}
        ends = await offsets_of(self._source, leaders, LATEST)
        starts = await offsets_of(self._source, leaders, start_ms)
        for place, mirror in zip(leaders, new.values(), strict=True):
            check(ends[place].error_code or starts[place].error_code, "the source did not report the start offset")
            partition = mirror.partition
            first = starts[place].offset
            async with partition.replica.lock:
                if mirror.next_offset or not partition.leading or not partition.config.sprawl_link:
                    continue
                if not partition.config.diskless_enable:
                    await partition.replica.reset_to(ends[place].offset if first < 0 else first)
                elif first < 0:
                    fill_gap(partition, ends[place].offset)
                else:
                    mirror.skip_to = first

    def _fetch_from(self, key: TopicIdPartition, broker: int, epoch: int) -> None:
        before = self._source_brokers.get(key)
        mirror = self.mirrors[key]
        if before is not None and before != broker:
            self._fetchers[before][0].leave(key)
        mirror.source_epoch = epoch
        self._source_brokers[key] = broker
        self._fetcher(broker).follow(key, mirror)

    def _fetcher(self, broker: int) -> MirrorFetcher:
        running = self._fetchers.get(broker)
        if running is None:
            fetcher = MirrorFetcher(self._source, broker, self._events, self._services.clock, self.rate)
            task = asyncio.create_task(fetcher.run(), name=f"follow broker {broker} of a link")
            task.add_done_callback(partial(self._fetcher_ended, broker))
            running = self._fetchers[broker] = (fetcher, task)
        return running[0]

    def _fetcher_ended(self, broker: int, task: asyncio.Task[None]) -> None:
        """Reports a failed fetcher, and schedules its partitions for a new one."""
        report_bug(task)
        running = self._fetchers.get(broker)
        if running is not None and running[1] is task:
            del self._fetchers[broker]
            for key in [key for key, at in self._source_brokers.items() if at == broker]:
                del self._source_brokers[key]
                self.schedule_lookup(key)

    async def _new_epoch(self, partition: Partition) -> None:
        await self._services.raise_epochs({(partition.topic_id, partition.index): partition.leader_epoch + 1})


def report_bug(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and task.exception() is not None:
        log.critical("%s failed unexpectedly; this is a bug", task.get_name(), exc_info=task.exception())
