"""Lists the topics that a caller may see, with their counts of offline and under-replicated partitions.

A topic's counts are cached until its partitions change, so that a console can poll every few seconds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass

from sprawl.base.contract.topics import TopicSelection
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import Authorizer, Operation, ResourceType, Scope, topic
from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl.operations.http.declarations import Caller
from sprawl.operations.http.problems import problem_of
from sprawl_protocol.errors import ApiError, ErrorCode


@dataclass(frozen=True, slots=True)
class TopicHealth:
    topic: TopicImage
    leaderless: int
    """Partitions without a leader."""
    under_replicated: int
    """Partitions with replicas out of sync."""

    def is_wanted(self, search: str, only: TopicSelection) -> bool:
        """Returns True if the topic matches the filter parameters of a topic listing."""
        fits = {"all": True, "own": not self.topic.is_own, "unhealthy": self.leaderless or self.under_replicated}
        return bool(fits[only]) and search.lower() in self.topic.name.lower()


@dataclass(frozen=True, slots=True)
class BrokerDuties:
    leaders: Mapping[int, int]
    """Number of led partitions, by node id."""
    replicas: Mapping[int, int]


@dataclass(frozen=True, slots=True)
class _Listing:
    """A cached listing, which is valid for all callers with the same permissions until a topic changes."""

    topics: Mapping[str, TopicImage]
    scope: Scope | None
    """The topics that the caller may see; None if its permissions cannot be compared."""
    found: Sequence[TopicHealth]


class VisibleTopics:
    def __init__(self, image: Callable[[], MetadataImage], authorizer: Authorizer) -> None:
        self._image = image
        self._authorizer = authorizer
        self._healths: dict[str, TopicHealth] = {}
        self._latest: _Listing | None = None
        self._duties: tuple[Mapping[str, TopicImage], BrokerDuties] | None = None

    async def all(self, caller: Caller) -> Sequence[TopicHealth]:
        """Returns the topics that the caller may describe, by name."""
        return self._known(caller) or [health async for health in self.by_name(caller)]

    async def by_name(self, caller: Caller) -> AsyncIterator[TopicHealth]:
        """Yields the topics that the caller may describe, by name. The first ones need no scan of all topics."""
        if known := self._known(caller):
            async for health in cooperatively(known):
                yield health
            return
        topics, scope, healths = self._image().topics, self._scope(caller), []
        async for name in cooperatively(sorted(topics)):
            if name in scope if scope is not None else self._may_see(caller, name, quiet=True):
                healths.append(self._health(topics[name]))
                yield healths[-1]
        self._latest = _Listing(topics, scope, healths)

    def _known(self, caller: Caller) -> Sequence[TopicHealth]:
        latest = self._latest
        if latest is None or latest.scope is None or latest.topics is not self._image().topics:
            return ()
        return latest.found if latest.scope == self._scope(caller) else ()

    def _scope(self, caller: Caller) -> Scope | None:
        return self._authorizer.scope(caller, Operation.DESCRIBE, ResourceType.TOPIC)

    def one(self, caller: Caller, name: str) -> TopicHealth:
        """Returns a topic's health, or raises `Problem`.

        As in Kafka's Metadata API, an unauthorized caller is denied even if the topic does not exist.
        """
        if not self._may_see(caller, name):
            message = f"{caller.principal} is not authorized to describe topic {name!r}"
            raise problem_of(ApiError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, message))
        topic = self._image().topics.get(name)
        if topic is None:
            message = f"topic {name!r}: unknown topic or partition"
            raise problem_of(ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, message))
        return self._health(topic)

    async def duties(self) -> BrokerDuties:
        """Counts the partitions that each broker leads and stores."""
        topics = self._image().topics
        if self._duties is None or self._duties[0] is not topics:
            leaders: Counter[int] = Counter()
            replicas: Counter[int] = Counter()
            async for partition in cooperatively(part for image in topics.values() for part in image.partitions):
                leaders[partition.leader] += 1
                replicas.update(partition.replicas)
            self._duties = topics, BrokerDuties(leaders, replicas)
        return self._duties[1]

    def may_see_settings(self, caller: Caller, name: str) -> bool:
        return self._authorizer.authorize(caller, Operation.DESCRIBE_CONFIGS, topic(name), quiet=True)

    def _may_see(self, caller: Caller, name: str, *, quiet: bool = False) -> bool:
        return self._authorizer.authorize(caller, Operation.DESCRIBE, topic(name), quiet=quiet)

    def _health(self, topic: TopicImage) -> TopicHealth:
        known = self._healths.get(topic.name)
        if known is None or known.topic is not topic:
            topics = self._image().topics
            if len(self._healths) > 2 * len(topics):
                self._healths = {name: health for name, health in self._healths.items() if name in topics}
            known = self._healths[topic.name] = TopicHealth(
                topic,
                sum(partition.leader < 0 for partition in topic.partitions),
                sum(len(partition.isr) < len(partition.replicas) for partition in topic.partitions),
            )
        return known
