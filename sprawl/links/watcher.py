"""Watches the topics of a source: new ones, new partitions, other settings, deletions. The active controller does this.

The decisions are in `changes.py`. A look at the source costs one request for its metadata, and one for the settings of
200 topics.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from sprawl.config.delays import DELIVER_TO
from sprawl.links.changes import SourceTopic, follow_topic, is_followed, leave_topics
from sprawl.links.source import SourceCluster, keep_looking, settings_requests
from sprawl.quorum.controller import Controller
from sprawl.quorum.image import ConfigKind, MetadataImage, TopicImage
from sprawl.quorum.mirrors import FOLLOWED
from sprawl.quorum.records import MetadataRecord
from sprawl.quorum.topic_changes import Ground
from sprawl.runtime import Clock
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    DescribeConfigsResponse,
    MetadataRequest,
    MetadataResponse,
    MetadataResponseTopic,
)

_EVERY: Final = 5.0
"""Seconds between two looks."""
_COMMITTED_AT_ONCE: Final = 50
_DEFAULT: Final = 5
"""DescribeConfigs' number for a value that was not set."""


@dataclass(frozen=True, slots=True)
class _SourceTopics:
    """The topics of a source at one look."""

    answer: MetadataResponse
    """Without its topics."""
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
        self._told: dict[str, dict[str, str]] = {}
        """Settings of topics at the source."""
        self._looks = 0
        self._done: tuple[object, ...] = ()
        """Parts of the image at the end of the latest look, if nothing was left to do."""
        self._settled: dict[str, tuple[SourceTopic, TopicImage | None, Mapping[str, str]]] = {}
        """Topics that needed no change, with what was known of them at the source and here."""
        self.source_id = ""
        """Cluster id of the source; empty until it has answered."""
        self.looked_at: int | None = None
        """Time of the latest look that succeeded, in milliseconds since 1970."""
        self.problem = ""
        """Reason why the latest look failed."""
        self.left_out: dict[str, str] = {}
        """Topics that match, but are not followed, with the reasons."""

    async def run(self) -> None:
        """Looks until it is cancelled."""
        self._source.forget_answers()
        await keep_looking(self, _EVERY, f"link {self._name}: the source cannot be followed now")

    async def look(self) -> None:
        """Does nothing for topics that are as at the last look, because there may be thousands.

        Raises `ApiError`, `ClientError`."""
        request = MetadataRequest(topics=None, allow_auto_topic_creation=False)
        news = await self._source.news("topics", request, self._read_topics)
        if news is not None:
            self._seen = news
            self._source.note_brokers(news.answer)
        seen = self._seen
        assert seen is not None, "the first answer is news"
        self.source_id = seen.answer.cluster_id or ""
        check_source(seen.answer, self._image().cluster_id)
        if await self._ask_settings([each.name for each in seen.followed]) or news is not None:
            self._done = ()
        if not self._is_done(self._done):
            await self._follow_all(seen)
        self.looked_at = self._clock.wall_ms()

    async def _follow_all(self, seen: _SourceTopics) -> None:
        """Raises `ApiError`."""
        self._done = ()
        left_out: dict[str, str] = {}
        for first in range(0, len(seen.followed), _COMMITTED_AT_ONCE):
            left_out |= await self._follow(seen.followed[first : first + _COMMITTED_AT_ONCE])
        self.left_out = left_out
        settings, before = self._source.settings, self._relevant()
        await self._controller.commit(lambda ground: leave_topics(ground.image, self._name, settings, seen.names))
        if self._is_done(before):
            self._done = before

    def _relevant(self) -> tuple[object, ...]:
        """Returns the parts of the image on which the decisions depend."""
        image = self._image()
        return image.topics, image.configs.get(ConfigKind.TOPIC), image.brokers

    def _is_done(self, before: tuple[object, ...]) -> bool:
        """Returns True if nothing has changed here since `before`."""
        return bool(before) and all(then is now for then, now in zip(before, self._relevant(), strict=True))

    def _read_topics(self, answer: MetadataResponse) -> _SourceTopics:
        followed = tuple(source_topic(each) for each in topics_to_follow(self._source, answer))
        names = frozenset(each.name or "" for each in answer.topics)
        answer.topics = []
        return _SourceTopics(answer, followed, names)

    async def _follow(self, topics: Sequence[SourceTopic]) -> dict[str, str]:
        """Returns topics that cannot be followed, with the reasons. Raises `ApiError` if nothing can be changed now."""
        refused: dict[str, str] = {}
        under_way = []
        for each in topics:
            topic = replace(each, settings=self._told.get(each.name))
            try:
                under_way.append(self._controller.commit(partial(self._decide, topic=topic)))
            except ApiError as refusal:
                if refusal.code is ErrorCode.NOT_CONTROLLER:
                    raise
                refused[topic.name] = refusal.message
        await asyncio.gather(*under_way)  # takes the errors of all, which asyncio would log otherwise
        return refused

    def _decide(self, ground: Ground, topic: SourceTopic) -> list[MetadataRecord]:
        image = ground.image
        before = self._settled.get(topic.name)
        now = topic, image.topics.get(topic.name), image.config(ConfigKind.TOPIC, topic.name)
        if before is not None and before[0] == topic and before[1] is now[1] and before[2] is now[2]:
            return []
        records = follow_topic(ground, self._name, topic, self._clock.wall_ms())
        if not records:
            self._settled[topic.name] = now
        return records

    async def _ask_settings(self, topics: Sequence[str]) -> bool:
        """Asks for the settings of new topics at each look, and for those of all topics at each second one.

        Returns True if some have changed. Raises `ClientError`."""
        self._looks += 1
        asks_all = self._looks % 2 == 1
        asked = topics if asks_all else [each for each in topics if each not in self._told]
        changed = False
        for at, request in enumerate(settings_requests(asked, {*FOLLOWED, DELIVER_TO})):
            found = await self._source.news(f"settings {asks_all} {at}", request, read_settings)
            if found is not None:
                self._told |= found
                changed = True
        return changed


def read_settings(answer: DescribeConfigsResponse) -> dict[str, dict[str, str]]:
    """Returns the settings of each topic that differ from the defaults."""
    return {
        each.resource_name: {
            one.name: one.value for one in each.configs if one.config_source != _DEFAULT and one.value is not None
        }
        for each in answer.results
        if not each.error_code
    }


def check_source(answer: MetadataResponse, own_cluster: str) -> None:
    """Raises `ApiError` for a link from a cluster to itself."""
    if answer.cluster_id == own_cluster:
        raise ApiError(ErrorCode.INVALID_REQUEST, "the link leads to this cluster itself: name brokers of another one")


def topics_to_follow(source: SourceCluster, answer: MetadataResponse) -> list[MetadataResponseTopic]:
    """Returns the topics that match the link's settings, as far as the source knows all of their partitions."""
    return [
        each
        for each in answer.topics
        if each.name and not each.is_internal and not each.error_code and is_followed(source.settings, each.name)
    ]


def source_topic(told: MetadataResponseTopic) -> SourceTopic:
    epochs = {each.partition_index: each.leader_epoch for each in told.partitions}
    return SourceTopic(told.name or "", told.topic_id, tuple(epochs[index] for index in range(len(epochs))))
