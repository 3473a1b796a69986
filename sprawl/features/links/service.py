"""Runs a broker's links: follows the mirrors that it leads and, on the active controller, watches the sources.

It keeps one follower and one watcher for each link in the metadata image, and reports their progress.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from sprawl.base.contract.link_calls import (
    FollowedPartition,
    KnownLink,
    LinkProgress,
    LowProducer,
    NotReady,
    PreparePartitions,
    Readiness,
    WrittenBackPartition,
    WrittenEnd,
)
from sprawl.base.contract.link_findings import NodeFindings, RecordRange
from sprawl.base.runtime import Clock, Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.tasks import cancel_all, restarting
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.link_settings import FORWARD, LinkSettings, link_settings, stored_link
from sprawl.cluster.metadata.mirrors import LINK, LinkedTopic, MirrorState
from sprawl.cluster.metadata.own_settings import topic_settings, topics_that_set
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.features.links.acl_follower import AclFollower
from sprawl.features.links.changes import mirrors_of
from sprawl.features.links.epoch_shift import EpochShift
from sprawl.features.links.follower import FollowerServices, LinkFollower
from sprawl.features.links.group_follower import GroupFollower, GroupServices
from sprawl.features.links.homes.promoting_leader import PromotingLeader
from sprawl.features.links.homes.returning_leader import ReturningLeader
from sprawl.features.links.producer_ids import low_ids
from sprawl.features.links.secrets import LinkSecrets
from sprawl.features.links.source import SourceCluster
from sprawl.features.links.survey import Survey, wait_until_copyable
from sprawl.features.links.verify.topics import way_back_findings
from sprawl.features.links.watcher import LinkWatcher
from sprawl.features.links.writes.back_writer import BackWriter, WrittenPartition
from sprawl.features.links.writes.forwarder import WriteForwarder
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

_OFFSET_REFRESH_SECONDS: Final = 2.0
"""Timeout for refreshing a group's offsets before its first member joins."""
_UNREADY_SECONDS: Final = 0.5
"""Delay before rechecking partitions that were still opening."""


class _RunningLink:
    """One link on this node, with its tasks."""

    def __init__(
        self,
        name: str,
        stored: Mapping[str, str],
        source: SourceCluster,
        services: FollowerServices,
        group_services: GroupServices,
        cluster_id: str,
    ) -> None:
        self._name = name
        self.stored = stored
        """The settings as stored in the metadata, with sealed secrets."""
        self.source = source
        self.follower = LinkFollower(self.source, services)
        self.groups = GroupFollower(name, self.source, group_services)
        self.back_writer = BackWriter(self.source, cluster_id, services.clock)
        self.forwarder = WriteForwarder(self.source, self.follower, services.clock)
        self.promoting = PromotingLeader(
            self.source, self.follower, self.forwarder, services.raise_epochs, services.clock
        )
        self.returning = ReturningLeader(self.back_writer, self.promoting.hold)
        self.watcher: LinkWatcher | None = None
        self.acls: AclFollower | None = None
        self._following = (
            restarting(self.follower.run, f"link {name}"),
            restarting(self.forwarder.run, f"writes of link {name}"),
            restarting(self.groups.run, f"groups of link {name}"),
            restarting(self.back_writer.run, f"write-back of link {name}"),
        )
        self._watching: list[asyncio.Task[None]] = []

    def watch(self, image: Callable[[], MetadataImage], controller: Controller, clock: Clock, poll: Survey) -> None:
        """Starts the link's tasks that run only on the active controller."""
        watcher = self.watcher = LinkWatcher(self._name, self.source, controller, image, clock)

        async def run() -> None:
            await wait_until_copyable(self._name, self.source, image, poll, partial(setattr, watcher, "problem"))
            await watcher.run()

        self._watching = [restarting(run, f"topics of link {self._name}")]
        if self.source.settings.acls_include:
            self.source.clear_response_digests()
            self.acls = AclFollower(self._name, self.source, controller, image)
            self._watching.append(restarting(self.acls.run, f"ACLs of link {self._name}"))

    def written_back(self) -> list[WrittenPartition]:
        """Returns the promoted partitions that are still being written back. The others have an alert of their own."""
        return [written for written in self.back_writer.partitions.values() if not written.stopped]

    async def stop_watching(self) -> None:
        await cancel_all(self._watching)
        self._watching = []
        self.watcher = None
        self.acls = None

    async def stop(self) -> None:
        await self.stop_watching()
        for task in self._following:
            task.cancel()
        await asyncio.wait(self._following)
        self.back_writer.close()
        await self.promoting.close()
        self.forwarder.close()
        await self.source.close()


class LinkService:
    def __init__(
        self,
        quorum: MetadataQuorum,
        controller: Controller,
        partitions: PartitionManager,
        runtime: Runtime,
        services: FollowerServices,
        group_services: GroupServices,
        secrets: LinkSecrets,
        survey: Survey,
    ) -> None:
        self._survey = survey
        self._secrets = secrets
        self._quorum = quorum
        self._controller = controller
        self._partitions = partitions
        self._runtime = runtime
        self._services = services
        self._group_services = group_services
        self._links: dict[str, _RunningLink] = {}
        self._unusable: dict[str, str] = {}
        """Links that cannot run with their settings, with the reasons."""
        self._failing_since: dict[str, float] = {}
        self._led: dict[str, tuple[LinkFollower | BackWriter, list[TopicIdPartition]]] = {}
        """The partitions of links that this node leads, by topic, with the object that copies them."""
        self._opening_topics: set[str] = set()
        """Topics with partitions that were still opening."""

    async def run(self, changed: asyncio.Event) -> None:
        """Follows the metadata until it is cancelled. `changed` is set with each new image, and if the controller
        changes."""
        before: MetadataImage | None = None
        self._group_services.coordinator.before_first_member = self.before_first_member
        try:
            while True:
                changed.clear()
                image = self._quorum.image
                await self._partitions.settled(image.offset)
                if await self._change_links(image):
                    before = None
                for name in {*image.changed_topics(before), *self._opening_topics}:
                    self._change_topic(image, name)
                for link in self._links.values():
                    link.forwarder.recheck()
                before = image
                self._share_limits(image)
                with suppress(TimeoutError):
                    async with asyncio.timeout(_UNREADY_SECONDS if self._opening_topics else None):
                        await changed.wait()
        finally:
            for link in self._links.values():
                await link.stop()

    async def _change_links(self, image: MetadataImage) -> bool:
        """Starts and stops links to match the image. Returns True if the running links have changed."""
        wanted = {
            name: stored_link(image, name)
            for name in image.configured(ConfigKind.LINK)
            if not link_settings(image, name).paused
        }
        changed = False
        self._unusable = {}
        for name in [name for name, link in self._links.items() if wanted.get(name) != link.stored]:
            await self._links.pop(name).stop()
            changed = True
        for name, stored in wanted.items():
            if name not in self._links:
                try:
                    source = SourceCluster(
                        name, LinkSettings.of(self._secrets.open(stored)), self._runtime, lambda: self._quorum.image
                    )
                except ApiError as problem:
                    log.error("link %s cannot run with its settings: %s", name, problem)
                    self._unusable[name] = problem.message
                    continue
                self._links[name] = _RunningLink(
                    name, stored, source, self._services, self._group_services, image.cluster_id
                )
                changed = True
        for link in self._links.values():
            if not self._quorum.is_active_controller:
                await link.stop_watching()
            elif link.watcher is None:
                link.watch(lambda: self._quorum.image, self._controller, self._runtime.clock, self._survey)
        return changed

    def _change_topic(self, image: MetadataImage, name: str) -> None:
        self._opening_topics.discard(name)
        own = topic_settings(image, name)
        linked = own.linked
        copier = self._copier_of(linked)
        shifts = EpochShift.read(own.epoch_shifts)
        former_copier, former = self._led.pop(name, (None, []))
        led: list[TopicIdPartition] = []
        if copier is not None:
            topic = image.topics[name]
            for index in (
                partition.index for partition in topic.partitions if partition.leader == self._quorum.node_id
            ):
                partition = self._partitions.find_by_id(topic.id, index)
                if partition is None or not partition.leading:
                    self._opening_topics.add(name)
                    continue
                key = topic.id, index
                led.append(key)
                if isinstance(copier, LinkFollower):
                    copier.follow(key, partition, shifts[index] if index < len(shifts) else EpochShift())
                else:  # a partition added after the promotion is written back from its start
                    copier.write(key, partition, linked.ends[index] if index < len(linked.ends) else 0)
        if former_copier is not None:
            for key in former:
                if former_copier is not copier or key not in led:
                    former_copier.leave(key)
        if copier is not None and led:
            self._led[name] = copier, led

    def _copier_of(self, topic: LinkedTopic) -> LinkFollower | BackWriter | None:
        """Returns the object that copies a topic from its source, or back to the source; None if nothing is copied."""
        link = self._links.get(topic.link)
        if link is None:
            return None
        if topic.state is MirrorState.FOLLOWING:
            return link.follower
        if topic.state is MirrorState.PROMOTED and link.source.settings.writes == FORWARD:
            return link.back_writer
        return None

    def _share_limits(self, image: MetadataImage) -> None:
        """Sets this broker's share of each link's rate limit."""
        for name, link in self._links.items():
            if link.source.settings.bytes_per_second >= 0 and link.follower.mirrors:
                whole = sum(len(image.topics[topic].partitions) for topic in mirrors_of(image, name))
                link.follower.rate.share = min(len(link.follower.mirrors) / max(whole, 1), 1.0)

    async def before_first_member(self, group: str, subscribed: Collection[str]) -> None:
        """Refreshes the offsets of a group that starts consuming here, if the sources respond in time.

        Raises `ApiError` if the group would skip records.
        """
        links = list(self._links.values())
        asking = [asyncio.create_task(link.groups.bring_up_to_date(group)) for link in links]
        if not asking:
            return
        done, late = await asyncio.wait(asking, timeout=_OFFSET_REFRESH_SECONDS)
        await cancel_all(late)
        problems = [problem for task in done if (problem := task.exception()) is not None]
        for problem in problems:
            if not isinstance(problem, ApiError | ClientError):
                raise problem
        if late or problems:
            why = "; ".join(map(str, problems)) or "the source does not respond, or its records are not mirrored yet"
            for link, task in zip(links, asking, strict=True):
                failure = None if task in late else task.exception()
                if (task in late or failure is not None) and await link.groups.must_wait(group, subscribed, failure):
                    waits = f"group {group} is waiting for its offsets from the source of a link: {why}"
                    log.warning(
                        "%s. If the source is lost, run `link failover`, or `link delete` after a promotion", waits
                    )
                    raise ApiError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, waits)
            log.warning("group %s starts here with the most recently copied offsets, if any: %s", group, why)

    def forwarder_of(self, partition: Partition) -> WriteForwarder | None:
        """Returns the object that forwards or holds produced records; None if no running link does that."""
        if partition.replica.holds_producers:
            return next((link.forwarder for link in self._links.values() if link.forwarder.holds(partition)), None)
        link = self._links.get(partition.config.sprawl_link)
        return None if link is None or link.source.settings.writes != FORWARD else link.forwarder

    async def prepare_change(self, question: PreparePartitions) -> Sequence[Readiness]:
        """Prepares the partitions that this node leads for a promotion or its rollback."""
        link = self._links.get(question.link_name)
        keys = [(question.topic_id, index) for index in question.partitions]
        if link is None:
            return [NotReady("the link is not running on its leader")] * len(keys)
        if question.returning:
            return await asyncio.gather(*(link.returning.prepare(key, hold=question.hold) for key in keys))
        return await asyncio.gather(*(link.promoting.prepare(key, question) for key in keys))

    async def low_producers(self) -> list[LowProducer]:
        return await low_ids(self._partitions, self._runtime.clock.wall_ms())

    def written_ends(self, name: str) -> list[WrittenEnd]:
        """Returns the offsets up to which the source has the promoted partitions that this node leads."""
        link = self._links.get(name)
        return [
            WrittenEnd(written.place, end)
            for written in (() if link is None else link.back_writer.partitions.values())
            if (end := written.end if written.left_behind is None else written.left_behind.first) is not None
        ]

    # -- for operators ----------------------------------------------------------------------------------------------

    def add_source_status(self, known: KnownLink) -> None:
        """Adds the controller's observations of the source to a link's description."""
        link = self._links.get(known.name)
        if link is None or link.watcher is None:
            known.problem = self._unusable.get(known.name, known.problem)
            return
        known.source_id = link.watcher.source_id or None
        known.looked_at = link.watcher.looked_at
        known.problem = link.watcher.problem
        promoted = set(known.promoted)
        known.left_out = {topic: why for topic, why in link.watcher.left_out.items() if topic not in promoted}
        if link.acls is not None:
            known.acl_problem = link.acls.problem
            known.without_login = link.acls.without_login()

    def lags(self) -> dict[str, float]:
        """Returns the seconds for which records of each link have been missing here, or at a former source.

        A link that cannot poll its source counts as lagging, because it may miss whole topics.
        """
        now = self._runtime.clock.monotonic()
        failing = [
            *self._unusable,
            *(name for name, link in self._links.items() if link.watcher and link.watcher.problem),
        ]
        self._failing_since = {name: self._failing_since.get(name, now) for name in failing}
        lags = {name: now - since for name, since in self._failing_since.items()}
        for name, link in self._links.items():
            here = (mirror.seconds_behind(now) for mirror in link.follower.mirrors.values())
            there = (written.lag.seconds(now) for written in link.written_back())
            lags[name] = max([lags.get(name, 0.0), *here, *there])
        return lags

    def missing_records(self) -> dict[str, int]:
        """Returns the records that are missing here or at a former source, of the partitions that this node leads.

        Leaves out links for which some lag is unknown."""
        missing = {}
        for name, link in self._links.items():
            mirrors = link.follower.mirrors.values()
            there = [written.lag.records for written in link.written_back()]
            if None not in there and all(mirror.source_end >= 0 and not mirror.problem for mirror in mirrors):
                here = sum(max(mirror.source_end - mirror.next_offset, 0) for mirror in mirrors)
                missing[name] = here + sum(filter(None, there))
        return missing

    def copied_bytes(self) -> dict[str, int]:
        return {name: link.follower.rate.total for name, link in self._links.items()}

    def stopped(self) -> dict[str, tuple[str, str]]:
        """Returns the stopped and stale mirrors with their link and reason, except those that an operator excluded.

        Only the controller reports them.
        """
        topics = topics_that_set(self._quorum.image, LINK) if self._quorum.is_active_controller else ()
        mirrors = {topic.name: own.linked for topic, own in topics}
        return {
            name: (mirror.link, reason)
            for name, mirror in mirrors.items()
            if (reason := mirror.stop_reason or mirror.stale) and mirror.state is not MirrorState.EXCLUDED
        }

    def left_behind(self) -> dict[tuple[str, int], tuple[str, str]]:
        """Returns partitions that are no longer written back to their former source, with the link and the reason."""
        return {
            written.place: (name, written.stopped)
            for name, link in self._links.items()
            for written in link.back_writer.partitions.values()
            if written.stopped
        }

    async def findings(self, name: str, only_there: Sequence[RecordRange]) -> NodeFindings:
        """Returns this node's part of `link verify`. Raises `ApiError`, `ClientError`."""
        link = self._links.get(name)
        if link is None:
            raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE, "the link is not running on this broker")
        groups, findings = await link.groups.verify(only_there)
        return NodeFindings(
            findings + way_back_findings((await self.progress(name)).written_back), groups, knows_starts=True
        )

    async def progress(self, name: str) -> LinkProgress:
        """Returns the partitions that this node follows through a link, and the groups that it coordinates."""
        link = self._links.get(name)
        now = self._runtime.clock.monotonic()
        if link is None:
            return LinkProgress()
        partitions = [
            FollowedPartition(
                topic=mirror.partition.topic,
                partition=mirror.partition.index,
                end=mirror.next_offset,
                source_end=None if mirror.source_end < 0 else mirror.source_end,
                seconds=mirror.seconds_behind(now),
                direct=mirror.arrivals.rate(now),
                problem=mirror.problem,
            )
            async for mirror in cooperatively(list(link.follower.mirrors.values()))
        ]
        written_back = [
            WrittenBackPartition(
                topic=written.partition.topic,
                partition=written.partition.index,
                end=written.partition.high_watermark,
                source_end=written.end,
                problem=written.problem,
                stopped=written.stopped,
                left_behind=written.left_behind,
            )
            for written in link.back_writer.partitions.values()
        ]
        return LinkProgress(partitions, written_back, link.groups.sides(), link.groups.problem)
