"""Resolves the effective settings: the static ones from startup, overridden by those in the metadata image.

It returns the broker's `BrokerConfig` and each topic's `TopicConfig` for an image. Results are cached while their
inputs are unchanged, so that resolving 10,000 topics is cheap. The cache covers two images, because validating a change
compares the settings before and after it.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError, attribute
from sprawl.base.config.topics import FOREVER, Durability, TopicConfig
from sprawl.cluster.metadata.cluster_state import is_protected
from sprawl.cluster.metadata.image import (
    CLUSTER_WIDE,
    INTERNAL_TOPICS,
    NO_SETTINGS,
    SCHEMAS_TOPIC,
    TIER_TOPIC,
    ConfigKind,
    MetadataImage,
)
from sprawl.cluster.metadata.own_settings import (
    OwnTopicSettings,
    topic_settings,
)
from sprawl.storage.cleanup.snapshots import SNAPSHOT_TOPICS
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

LEADERSHIP_SETTINGS: Final = frozenset({"min.insync.replicas", "unclean.leader.election.enable"})
"""The settings that `leadership_rules` depend on. They have the same names on brokers and on topics."""
COORDINATOR_TOPICS: Final = SNAPSHOT_TOPICS | {TIER_TOPIC}
_DEFAULTS: Final = TopicConfig()


@dataclass(slots=True)
class _Settings:
    """The settings that result from the dynamic settings of all brokers and of this broker."""

    cluster_wide: Mapping[str, str]
    own: Mapping[str, str]
    broker: BrokerConfig
    topic_defaults: TopicConfig
    """Settings of a topic that has none of its own."""
    topics: dict[str, tuple[OwnTopicSettings, TopicConfig]] = field(default_factory=dict)


class ClusterSettings:
    def __init__(self, static: BrokerConfig, node_id: int) -> None:
        self.static = static
        self.node_name = str(node_id)
        """The resource name of this broker's dynamic settings."""
        self._latest = self._earlier = _Settings(NO_SETTINGS, NO_SETTINGS, static, TopicConfig.of({}, static))

    def broker(self, image: MetadataImage) -> BrokerConfig:
        """Returns the broker's settings, without dynamic values that contradict its static values.

        The controller checks a change against its own static settings, which may differ from this node's."""
        return self._resolve(image).broker

    def _resolve(self, image: MetadataImage) -> _Settings:
        cluster_wide = image.config(ConfigKind.BROKER, CLUSTER_WIDE)
        own = image.config(ConfigKind.BROKER, self.node_name)
        latest, cached = self._latest, self._earlier
        if latest.cluster_wide is cluster_wide and latest.own is own:
            return latest
        if cached.cluster_wide is not cluster_wide or cached.own is not own:
            broker = self._with_dynamic({**cluster_wide, **own})
            cached = _Settings(cluster_wide, own, broker, TopicConfig.accepted({}, broker))
        self._latest, self._earlier = cached, latest
        return cached

    def _with_dynamic(self, changes: Mapping[str, str]) -> BrokerConfig:
        if not changes:
            return self.static
        try:
            return self.static.with_dynamic(changes)
        except ConfigError:
            broker, accepted = self.static, dict[str, str]()
        for key, value in changes.items():
            try:
                broker = self.static.with_dynamic({**accepted, key: value})
                accepted[key] = value
            except ConfigError as problem:
                log.error("dynamic setting %s is invalid for this broker, and is ignored: %s", key, problem)
        return broker

    def log_config(self, image: MetadataImage, topic: str) -> TopicConfig:
        """Returns the settings that apply to a topic's logs. Internal topics ignore some of their overrides."""
        config = with_fixed_settings(topic, self.topic(image, topic))
        if topic not in INTERNAL_TOPICS:
            config = suspend_unconfirmed_cleanup(config, topic_settings(image, topic), self.broker(image))
        if self.static.sprawl_diskless_node and topic in INTERNAL_TOPICS:
            segment_bytes = min(config.segment_bytes, _COPIED_SEGMENT_BYTES)
            return replace(config, sprawl_durability=Durability.STORE, segment_bytes=segment_bytes)
        if topic == SCHEMAS_TOPIC:
            config = replace(config, sprawl_delete_protection=is_protected(topic, topic_settings(image, topic)))
        return config

    def topic(self, image: MetadataImage, name: str) -> TopicConfig:
        """Returns a topic's effective settings: its overrides, applied to the broker's defaults."""
        settings = self._resolve(image)
        own = topic_settings(image, name)
        if not own.values:
            settings.topics.pop(name, None)
            return settings.topic_defaults
        cached = settings.topics.get(name)
        if cached is None or cached[0] is not own:
            cached = settings.topics[name] = (own, own.in_force(settings.broker))
        return cached[1]


_COPIED_SEGMENT_BYTES: Final = 16 * 1024 * 1024
"""Segment size of internal topics on a diskless broker, which uploads whole segments, including obsolete records."""
_STATE_TOPIC_SETTINGS: Final[Mapping[str, Any]] = {
    "cleanup.policy": ("compact",),
    "retention.ms": -1,
    "retention.bytes": -1,
    "segment.ms": FOREVER,  # A quiet state topic gets no snapshots, and would gain an open file every week.
    "compression.type": "producer",
    "message.timestamp.type": "CreateTime",
    "message.timestamp.before.max.ms": FOREVER,
    "message.timestamp.after.max.ms": FOREVER,
}
"""Fixed settings of state topics. Other values could delete or reject live state, or let files accumulate."""
_RETENTION: Final = ("retention.ms", "retention.bytes")
_FIXED_ATTRIBUTES: Final = {attribute(name): value for name, value in _STATE_TOPIC_SETTINGS.items()}


def with_fixed_settings(topic: str, config: TopicConfig) -> TopicConfig:
    """Returns `config` with fixed values for the settings that an internal topic ignores.

    As in Kafka, any setting of an internal topic can be changed. Here some have no effect, because live offsets and
    tier metadata must never be deleted. A state topic holds live state: its writer appends snapshots, and the records
    before them are compacted, or trimmed in the tier's catalog. Every other internal topic holds history, and retention
    deletes it. Retention never deletes schemas, although a client may have created their topic with the default
    settings.
    """
    if topic in COORDINATOR_TOPICS:
        largest = max(config.max_message_bytes, _DEFAULTS.max_message_bytes)
        config = replace(config, max_message_bytes=largest, **_FIXED_ATTRIBUTES)
        return config if topic in SNAPSHOT_TOPICS else replace(config, cleanup_policy=("delete",))
    if topic == SCHEMAS_TOPIC:
        return replace(config, retention_ms=-1, retention_bytes=-1)
    if topic in INTERNAL_TOPICS and config.compacts:
        return replace(config, cleanup_policy=("delete",))
    return config


def suspend_unconfirmed_cleanup(config: TopicConfig, own: OwnTopicSettings, broker: BrokerConfig) -> TopicConfig:
    """Suspends compaction and inherited retention while the defaults may differ from those of the former cluster."""
    if not broker.sprawl_defaults_unconfirmed:
        return config
    inherited = (name for name in _RETENTION if name not in own or "cleanup.policy" not in own)
    unlimited: dict[str, Any] = {attribute(name): -1 for name in inherited}
    return replace(config, min_compaction_lag_ms=FOREVER, **unlimited)


def is_setting_applied(topic: str, name: str) -> bool:
    """Returns True if a setting affects the topic's logs. An ignored setting is still stored and described."""
    return (
        name not in _RETENTION
        if topic == SCHEMAS_TOPIC
        else topic not in COORDINATOR_TOPICS or name not in _STATE_TOPIC_SETTINGS
    )


def check_client_may_write(topic: str) -> None:
    """Rejects client writes to internal topics. Raises `ApiError`."""
    if topic in INTERNAL_TOPICS:
        raise ApiError(
            ErrorCode.INVALID_TOPIC_EXCEPTION,
            f"{topic} is an internal topic: clients can read it, but only brokers can write to it",
        )
