"""The typed overrides of a topic or a group, and the records that change stored settings.

A resource's settings are parsed on first use after a change. `settings.py` adds the brokers' defaults.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, cast

from sprawl.base.config.definitions import parse_value
from sprawl.base.config.delays import DELIVER_TO
from sprawl.base.config.groups import GROUP_DEFINITIONS
from sprawl.base.config.tables import TABLE_MODE
from sprawl.base.config.topics import TOPIC_DEFINITIONS, WAIT_GROUPS, TopicConfig, TopicDefaults, accepted_values
from sprawl.cluster.metadata.image import NO_RESOURCES, ConfigKind, MetadataImage, TopicImage
from sprawl.cluster.metadata.mirrors import EPOCHS, RETENTION, LinkedTopic
from sprawl.cluster.metadata.records import ConfigRecord, MetadataRecord

PROTECTION: Final = "sprawl.delete.protection"
TAKES_DEAD_LETTERS: Final = "errors.deadletterqueue.group.enable"


@dataclass(frozen=True, slots=True)
class OwnTopicSettings:
    """A topic's overrides. The properties give its kind, which no broker default affects. Otherwise use `in_force`."""

    values: Mapping[str, Any]
    linked: LinkedTopic
    stored_text: Mapping[str, str]
    """The unparsed settings, only for storing and describing them, which `make lint` enforces."""

    @classmethod
    def parse(cls, texts: Mapping[str, str]) -> OwnTopicSettings:
        return cls(accepted_values(texts), LinkedTopic.of(texts), texts)

    @classmethod
    def described(cls, texts: Mapping[str, str]) -> OwnTopicSettings:
        """Parses the response of any Kafka broker, which may have settings of its own."""
        return cls.parse({name: text for name, text in texts.items() if name in TOPIC_DEFINITIONS})

    def __contains__(self, name: str) -> bool:
        return name in self.values

    def in_force(self, broker: TopicDefaults | None) -> TopicConfig:
        """Adds the broker's defaults. A mirror inherits no retention, because its source may keep records longer."""
        unlimited = dict.fromkeys(RETENTION, -1) if self.linked.is_mirror else {}
        return TopicConfig.over({**unlimited, **self.values}, broker)

    @property
    def is_diskless(self) -> bool:
        """True if the records are only in the object store, so that the topic's replicas hold no data."""
        return bool(self.values.get("diskless.enable"))

    @property
    def is_tiered(self) -> bool:
        return bool(self.values.get("remote.storage.enable"))

    @property
    def has_table(self) -> bool:
        return bool(self.values.get(TABLE_MODE, "off") != "off")

    @property
    def delivers_to(self) -> str:
        """The target of a delay topic; empty for other topics."""
        return str(self.values.get(DELIVER_TO, ""))

    @property
    def takes_dead_letters(self) -> bool:
        return bool(self.values.get(TAKES_DEAD_LETTERS))

    @property
    def awaited_groups(self) -> tuple[str, ...]:
        return tuple(self.values.get(WAIT_GROUPS, ()))

    @property
    def follows_retention(self) -> bool:
        """True if the topic is a mirror that follows the retention of its source."""
        return self.linked.is_mirror and not any(name in self for name in RETENTION)

    @property
    def epoch_shifts(self) -> str:
        """See `features/links/epoch_shift.py`; empty unless the topic has returned to its source."""
        return str(self.values.get(EPOCHS, ""))

    @property
    def protection(self) -> bool | None:
        return self.values.get(PROTECTION)

    @property
    def min_insync_replicas(self) -> int | None:
        return self.values.get("min.insync.replicas")


@dataclass(frozen=True, slots=True)
class OwnGroupSettings:
    values: Mapping[str, Any]

    @classmethod
    def parse(cls, texts: Mapping[str, str]) -> OwnGroupSettings:
        """Parses stored settings, ignoring those that this version does not support."""
        known = (name for name in texts if name in GROUP_DEFINITIONS)
        return cls({name: parse_value(GROUP_DEFINITIONS[name].type, texts[name]) for name in known})

    def get[T](self, name: str, default: T) -> T:
        return cast(T, self.values.get(name, default))


def topic_settings(image: MetadataImage, topic: str) -> OwnTopicSettings:
    """Returns a topic's overrides, as the same object until one of them changes."""
    return image.config(ConfigKind.TOPIC, topic).parsed(OwnTopicSettings.parse)


def group_settings(image: MetadataImage, group: str) -> OwnGroupSettings:
    """Returns a group's overrides, as the same object until one of them changes."""
    return image.config(ConfigKind.GROUP, group).parsed(OwnGroupSettings.parse)


def groups_with_settings(image: MetadataImage) -> list[str]:
    return [group for group, stored in image.configs.get(ConfigKind.GROUP, NO_RESOURCES).items() if stored]


def topics_that_set(image: MetadataImage, key: str) -> Iterator[tuple[TopicImage, OwnTopicSettings]]:
    """Yields the topics that override a setting, without parsing the settings of other topics."""
    for name, stored in image.configs.get(ConfigKind.TOPIC, NO_RESOURCES).items():
        if key in stored and name in image.topics:
            yield image.topics[name], stored.parsed(OwnTopicSettings.parse)


def setting_records(kind: ConfigKind, resource: str, changes: Mapping[str, str | None]) -> list[MetadataRecord]:
    """Returns the records for changed settings.

    None removes a setting. Changes of topics get their records from `cluster/controller/topic_rules/gate.py`.
    """
    return [
        ConfigRecord(resource_type=kind, resource_name=resource, name=name, value=value)
        for name, value in changes.items()
    ]


def changes_between(current: Mapping[str, str], desired: Mapping[str, str]) -> dict[str, str | None]:
    return {name: desired.get(name) for name in {**desired, **current} if current.get(name) != desired.get(name)}


def with_changes(current: Mapping[str, str], changes: Mapping[str, str | None]) -> dict[str, str]:
    return {name: value for name, value in {**current, **changes}.items() if value is not None}
