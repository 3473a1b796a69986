"""Watches a source for new topics, new partitions, changed settings and deletions, on the active controller.

`changes.py` makes the decisions. Each poll costs one Metadata request, and one DescribeConfigs request per 200 topics.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Clock
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.topic_changes import DecisionContext
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage, TopicImage
from sprawl.cluster.metadata.link_settings import is_followed
from sprawl.cluster.metadata.metadata_map import all_map_entries
from sprawl.cluster.metadata.own_settings import OwnTopicSettings, topic_settings
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.features.links.changes import SourceTopic, follow_topic, stop_unfollowed_mirrors, why_not_followed
from sprawl.features.links.facts import SourceIdentity, remember_source, source_identity
from sprawl.features.links.group_settings import GroupSettingsFollower
from sprawl.features.links.source import SourceCluster, keep_polling, settings_requests
from sprawl.features.links.topic_settings import WATCHED, SourceSettings, read_settings, settings_to_copy, why_unknown
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    MetadataRequest,
    MetadataResponse,
    MetadataResponseTopic,
)

_POLL_SECONDS: Final = 5.0
"""Seconds between polls."""
_TOPICS_PER_COMMIT: Final = 50


@dataclass(frozen=True, slots=True)
class _SourceTopics:
    """The topics of a source at one poll."""

    answer: MetadataResponse
    """The Metadata response, without its topics."""
    followed: tuple[SourceTopic, ...]
    names: frozenset[str]
    """All topics."""


class LinkWatcher:
    def __init__(
        self,
        name: str,
        source: SourceCluster,
        controller: Controller,
        image: Callable[[], MetadataImage],
        clock: Clock,
    ) -> None:
        self._name = name
        self._source = source
        self._controller = controller
        self._image = image
        self._clock = clock
        self._seen: _SourceTopics | None = None
        self._settings: dict[str, SourceSettings | ErrorCode] = {}
        """Topic settings at the source, or the error that it returned for them."""
        self._defaults: tuple[BrokerConfig, TopicConfig] | None = None
        """The settings of this node, with what topics inherit from them."""
        self._polls = 0
        self._last_inputs: tuple[object, ...] = ()
        """Parts of the image at the end of the latest poll, if nothing was left to do."""
        self._unchanged_topics: dict[str, tuple[SourceTopic, TopicImage | None, OwnTopicSettings]] = {}
        """Topics that needed no change, with their source and local state at that time."""
        self.source_id = ""
        """Cluster id of the source; empty until it has responded."""
        self.looked_at: int | None = None
        """Time of the last successful poll, in milliseconds since 1970."""
        self.problem = ""
        """Reason why the latest poll failed."""
        self.left_out: dict[str, str] = {}
        """Topics that match, but are not followed, with the reasons."""

    async def run(self) -> None:
        """Polls until it is cancelled."""
        self._source.clear_response_digests()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(GroupSettingsFollower(self._name, self._source, self._controller).run())
            await keep_polling(self, _POLL_SECONDS, f"link {self._name}: the source currently cannot be mirrored")

    async def poll(self) -> None:
        """Polls the source once. Unchanged topics are skipped, because there may be thousands.

        Raises `ApiError`, `ClientError`.
        """
        request = MetadataRequest(topics=None, allow_auto_topic_creation=False)
        news = await self._source.news("topics", request, self._read_topics)
        if news is not None:
            self._forget_settings(news)
            self._seen = news
            self._source.observe_brokers(news.answer)
        seen = self._seen
        assert seen is not None, "the first answer is news"
        self.source_id = seen.answer.cluster_id or ""
        check_source(seen.answer, self._image().cluster_id)
        await self._remember_source(seen.answer)
        if await self._refresh_settings([topic.name for topic in seen.followed]) or news is not None:
            self._last_inputs = ()
        if not self._is_unchanged_since(self._last_inputs):
            await self._follow_all(seen)
        self.looked_at = self._clock.wall_ms()

    def _forget_settings(self, news: _SourceTopics) -> None:
        """Forgets the settings of deleted topics, because a new topic of the same name may have others."""
        ids = {topic.name: topic.id for topic in news.followed}
        for topic in () if self._seen is None else self._seen.followed:
            if ids.get(topic.name) != topic.id and self._settings.pop(topic.name, None) is not None:
                self._source.clear_response_digests()

    async def _remember_source(self, answer: MetadataResponse) -> None:
        """Stores the source's cluster ID and broker addresses if they have changed. Raises `ApiError`."""
        brokers = tuple(sorted((broker.host, broker.port) for broker in answer.brokers))
        identity = SourceIdentity(self._source.settings.bootstrap_servers, self.source_id, brokers)
        if answer.cluster_id and identity != source_identity(self._image(), self._name):
            await self._controller.commit(lambda context: remember_source(context.image, self._name, identity))

    async def _follow_all(self, seen: _SourceTopics) -> None:
        """Updates the mirrors to match the source's topics, in batches. Raises `ApiError`."""
        self._last_inputs = ()
        left_out: dict[str, str] = {}
        for first in range(0, len(seen.followed), _TOPICS_PER_COMMIT):
            left_out |= await self._follow(seen.followed[first : first + _TOPICS_PER_COMMIT])
        self.left_out = left_out
        settings = self._source.settings
        before = self._decision_inputs()
        await self._controller.commit(
            lambda context: stop_unfollowed_mirrors(context.image, self._name, settings, seen.names)
        )
        if self._is_unchanged_since(before):
            self._last_inputs = before

    def _decision_inputs(self) -> tuple[object, ...]:
        """Returns the parts of the image on which the decisions depend."""
        image = self._image()
        settings = image.revision(ConfigKind.TOPIC), image.revision(ConfigKind.BROKER)
        return image.topics, *settings, image.brokers, all_map_entries(image)

    def _is_unchanged_since(self, before: tuple[object, ...]) -> bool:
        """Returns True if the local metadata is unchanged since `before`."""
        return bool(before) and all(then is now for then, now in zip(before, self._decision_inputs(), strict=True))

    def _read_topics(self, answer: MetadataResponse) -> _SourceTopics:
        followed = tuple(source_topic(topic) for topic in topics_to_follow(self._source, answer))
        names = frozenset(topic.name or "" for topic in answer.topics)
        answer.topics = []
        return _SourceTopics(answer, followed, names)

    async def _follow(self, topics: Sequence[SourceTopic]) -> dict[str, str]:
        """Returns topics that cannot be followed, with the reasons. Raises `ApiError` if nothing can be changed now."""
        refused: dict[str, str] = {}
        under_way = []
        for topic in topics:
            try:
                under_way.append(self._controller.commit(partial(self._decide, topic=topic)))
            except ApiError as refusal:
                if refusal.code is ErrorCode.NOT_CONTROLLER:
                    raise
                refused[topic.name] = refusal.message
        await asyncio.gather(*under_way)  # retrieves all errors, which asyncio would otherwise log
        return refused

    def _decide(self, context: DecisionContext, topic: SourceTopic) -> list[MetadataRecord]:
        """Returns the records that update one mirror.

        It creates no mirror without the source's settings, because a compacted topic would lose its old keys.
        """
        image = context.image
        settings = self._settings.get(topic.name)
        if settings is not None and not isinstance(settings, ErrorCode):
            topic = replace(topic, settings=settings_to_copy(settings, self._default_topic_config(context.broker)))
        elif topic.name not in image.topics:
            reason = why_not_followed(image, self._name, topic) or why_unknown(settings)
            raise ApiError(ErrorCode.POLICY_VIOLATION, reason)
        before = self._unchanged_topics.get(topic.name)
        now = topic, image.topics.get(topic.name), topic_settings(image, topic.name)
        if before is not None and before[0] == topic and before[1] is now[1] and before[2] is now[2]:
            return []
        records = follow_topic(context, self._name, topic, self._clock.wall_ms())
        if not records:
            self._unchanged_topics[topic.name] = now
        return records

    def _default_topic_config(self, broker: BrokerConfig) -> TopicConfig:
        if self._defaults is None or self._defaults[0] is not broker:
            self._defaults = broker, TopicConfig.accepted({}, broker)
        return self._defaults[1]

    async def _refresh_settings(self, topics: Sequence[str]) -> bool:
        """Asks for the settings of new topics at each poll, and for those of all topics at every second poll.

        Returns True if some have changed. Raises `ClientError`.
        """
        self._polls += 1
        asks_all = self._polls % 2 == 1
        wanted = topics if asks_all else [topic for topic in topics if not isinstance(self._settings.get(topic), dict)]
        changed = False
        for at, request in enumerate(settings_requests(wanted, WATCHED)):
            news = await self._source.news(f"settings {asks_all} {at}", request, read_settings)
            if news is not None:
                self._settings |= news
                changed = True
        return changed


def check_source(answer: MetadataResponse, own_cluster: str) -> None:
    """Rejects a link from a cluster to itself with `ApiError`."""
    if answer.cluster_id == own_cluster:
        raise ApiError(
            ErrorCode.INVALID_REQUEST, "the link points to this cluster itself: specify the brokers of another cluster"
        )


def topics_to_follow(source: SourceCluster, answer: MetadataResponse) -> list[MetadataResponseTopic]:
    """Returns the topics that match the link's settings, as far as the source knows all of their partitions."""
    return [
        topic
        for topic in answer.topics
        if topic.name and not topic.is_internal and not topic.error_code and is_followed(source.settings, topic.name)
    ]


def source_topic(topic: MetadataResponseTopic) -> SourceTopic:
    epochs = {partition.partition_index: partition.leader_epoch for partition in topic.partitions}
    return SourceTopic(topic.name or "", topic.topic_id, tuple(epochs[index] for index in range(len(epochs))))
