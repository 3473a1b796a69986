"""The types that topic rules use: a topic before or after a change, the actor of the change, and a violation."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.topics import TopicConfig, parse_topic_setting
from sprawl.cluster.metadata.capabilities import Capability, upgrade_advice
from sprawl.cluster.metadata.image import INTERNAL_TOPICS, MetadataImage, Move
from sprawl.cluster.metadata.own_settings import (
    OwnTopicSettings,
    topic_settings,
    with_changes,
)
from sprawl_protocol.errors import ErrorCode


class Actor(Enum):
    CLIENT = auto()
    LINK = auto()
    FAILOVER = auto()
    UNDELETE = auto()
    RESTORE = auto()

    @property
    def is_repair(self) -> bool:
        """True if the change must not be rejected, because users would lose access to their records."""
        return self in (Actor.FAILOVER, Actor.UNDELETE, Actor.RESTORE)


@dataclass(frozen=True, slots=True)
class CandidateTopic:
    """A topic's current or proposed state, with the cluster state that its validation needs."""

    image: MetadataImage
    broker: BrokerConfig
    """The brokers' settings in force."""
    name: str
    partitions: int
    replicas: int
    own: OwnTopicSettings
    config: TopicConfig
    """The topic's overrides, applied to the brokers' defaults."""

    @classmethod
    def new(
        cls,
        image: MetadataImage,
        broker: BrokerConfig,
        name: str,
        partitions: int,
        replicas: int,
        own: OwnTopicSettings,
    ) -> CandidateTopic:
        return cls(image, broker, name, partitions, replicas, own, own.in_force(broker))

    @classmethod
    def from_image(cls, image: MetadataImage, broker: BrokerConfig, name: str) -> CandidateTopic:
        partitions = image.topics[name].partitions
        replicas = len(Move.of(partitions[0]).target)
        return cls.new(image, broker, name, len(partitions), replicas, topic_settings(image, name))

    def changed(self, changes: Mapping[str, str | None]) -> CandidateTopic:
        """Returns the topic with changed settings. None removes one. Raises `ApiError` for an invalid key or value."""
        for name, text in changes.items():
            if text is not None:
                parse_topic_setting(name, text)
        own = OwnTopicSettings.parse(with_changes(self.own.stored_text, changes))
        return replace(self, own=own, config=own.in_force(self.broker))

    @property
    def is_internal(self) -> bool:
        return self.name in INTERNAL_TOPICS


@dataclass(frozen=True, slots=True)
class RuleViolation:
    key: Hashable
    """Identifies the rule and the offending values. A change is not rejected for a key that the topic already had."""
    message: str
    code: ErrorCode = ErrorCode.INVALID_CONFIG
    adjustment: Mapping[str, str | None] = field(default_factory=dict)
    """The setting changes with which a repair resolves the violation. They never delete records."""


def capability_violations(
    topic: CandidateTopic, setting: str, capability: Capability, code: ErrorCode = ErrorCode.UNSUPPORTED_VERSION
) -> Iterator[RuleViolation]:
    """Yields a violation if a registered broker is too old for a setting."""
    if advice := upgrade_advice(topic.image, capability):
        yield RuleViolation((setting, capability), f"{setting}: {advice}", code)
