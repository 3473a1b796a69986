"""Describes the effective settings and their sources, for DescribeConfigs.

Each setting becomes one `ConfigEntry` with all its synonyms, in Kafka 4.4's order of precedence. Sensitive values are
never returned.

Kafka lists a default only under the setting's own name, for example not `log.retention.hours` for `log.retention.ms`,
and also hides values that were set under such an alias. Sprawl lists them, because they are in effect.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum
from typing import Final

from sprawl.base.config.balance import BALANCER_MODE
from sprawl.base.config.broker import BROKER_DEFINITIONS, BrokerConfig
from sprawl.base.config.definitions import ConfigType, Definition, text_of
from sprawl.base.config.groups import GROUP_DEFINITIONS, MAX_DELAY
from sprawl.base.config.ignored_settings import custom_definition, inert_definitions
from sprawl.base.config.listeners import plain_key
from sprawl.base.config.telemetry import CLIENT_METRICS_DEFINITIONS
from sprawl.base.config.topics import MIN_IN_SYNC, TOPIC_DEFINITIONS, TopicConfig
from sprawl.cluster.controller.wanted_replicas import fewest_replicas, former_replicas_of
from sprawl.cluster.metadata.addresses import host_label, start_command
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.cluster.metadata.image import CLUSTER_WIDE, FORMER_REPLICAS, BrokerImage, ConfigKind, MetadataImage
from sprawl.cluster.metadata.machines import machine_key
from sprawl.cluster.metadata.mirrors import LINK, RETENTION
from sprawl.cluster.metadata.new_cluster_defaults import balancer_mode, default_balancer_mode
from sprawl.cluster.metadata.own_settings import (
    PROTECTION,
)
from sprawl.cluster.metadata.settings import ClusterSettings


class ConfigSource(IntEnum):
    """The numbers are those of DescribeConfigs responses."""

    TOPIC = 1
    DYNAMIC_BROKER = 2
    DYNAMIC_DEFAULT_BROKER = 3
    STATIC_BROKER = 4
    DEFAULT = 5
    BROKER_LOGGER = 6
    CLIENT_METRICS = 7
    GROUP = 8


@dataclass(frozen=True, slots=True)
class ConfigOrigin:
    """One source of a setting's value, with the setting's name in that source."""

    name: str
    value: str | None
    source: ConfigSource


@dataclass(frozen=True, slots=True)
class ConfigEntry:
    name: str
    value: str | None
    """None if the setting has no value, or a secret one."""
    source: ConfigSource
    type: ConfigType
    documentation: str
    read_only: bool
    sensitive: bool
    origins: tuple[ConfigOrigin, ...]


class TopicDescriptions:
    """Describes topic settings. The entries that all topics inherit from the broker are cached."""

    def __init__(self, settings: ClusterSettings) -> None:
        self._settings = settings
        self._broker: BrokerConfig | None = None
        """The settings of this node that `_inherited` describes."""
        self._inherited: Mapping[str, ConfigEntry] = {}

    def of_topic(self, image: MetadataImage, name: str) -> list[ConfigEntry]:
        overrides = image.config(ConfigKind.TOPIC, name)
        entries = self.of(image, self._settings.topic(image, name), overrides, fewest_replicas(image.topics[name]))
        if name not in STATE_TOPICS or PROTECTION in overrides:
            return entries
        protected = _entry(TOPIC_DEFINITIONS[PROTECTION], "true", (), read_only=False)
        return [protected if entry.name == PROTECTION else entry for entry in entries]

    def of(
        self, image: MetadataImage, config: TopicConfig, overrides: Mapping[str, str], replicas: int
    ) -> list[ConfigEntry]:
        """Describes the settings of a topic that may not exist yet. `config` is the effect of `overrides`."""
        broker = self._settings.broker(image)
        if broker is not self._broker:
            self._inherited = {entry.name: entry for entry in self._describe_inherited(image, broker)}
            self._broker = broker
        entries = dict(self._inherited)
        for name in RETENTION if LINK in overrides else ():  # see `OwnTopicSettings.in_force`
            unlimited = [ConfigOrigin(name, "-1", ConfigSource.DEFAULT)]
            entries[name] = _entry(TOPIC_DEFINITIONS[name], "-1", unlimited, read_only=False)
        if (min_isr := config.min_insync_replicas_for(replicas)) != config.min_insync_replicas:
            origins = [ConfigOrigin(MIN_IN_SYNC, str(min_isr), ConfigSource.DEFAULT)]
            entries[MIN_IN_SYNC] = _entry(TOPIC_DEFINITIONS[MIN_IN_SYNC], str(min_isr), origins, read_only=False)
        for name in overrides:
            if name in TOPIC_DEFINITIONS:  # internal ones are described once they are set
                value = text_of(config.value_of(name))
                inherited = entries[name].origins if name in entries else ()
                origins = [ConfigOrigin(name, value, ConfigSource.TOPIC), *inherited]
                entries[name] = _entry(TOPIC_DEFINITIONS[name], value, origins, read_only=False)
        return list(entries.values())

    def _describe_inherited(self, image: MetadataImage, broker: BrokerConfig) -> Iterator[ConfigEntry]:
        config, layers = TopicConfig.accepted({}, broker), _config_layers(self._settings, image)
        for name, definition in TOPIC_DEFINITIONS.items():
            if not definition.internal:
                origins = _broker_origins(layers, [synonym.name for synonym in definition.synonyms])
                yield _entry(definition, text_of(config.value_of(name)), origins, read_only=False)


def describe_broker(settings: ClusterSettings, image: MetadataImage) -> list[ConfigEntry]:
    """Describes the settings of this node."""
    broker = settings.broker(image)
    entries, layers = [], _config_layers(settings, image)
    custom = _custom_definitions(layers) | _listener_definitions(broker)
    for name, definition in {**custom, **inert_definitions(), **BROKER_DEFINITIONS}.items():
        if definition.internal and all(name not in values for values, _ in layers):
            continue
        plain = plain_key(name)
        names = _BROKER_SYNONYMS.get(name, [name]) if plain is None else [name, plain]
        origins = _broker_origins(layers, names)
        if name in _NODE_ID:
            value: str | None = settings.node_name
        elif name == BALANCER_MODE:
            origins[-1] = replace(origins[-1], value=default_balancer_mode(image).value)
            value = balancer_mode(broker, image).value
        elif name in BROKER_DEFINITIONS:
            value = text_of(broker.value_of(name))
        else:
            value = origins[0].value if origins else None
        read_only = not definition.dynamic or name in custom
        entries.append(_entry(definition, value, origins, read_only=read_only))
    return entries


def describe_fenced_broker(broker: BrokerImage) -> list[ConfigEntry]:
    """Describes the start command of a fenced broker, which cannot respond itself."""
    definition = BROKER_DEFINITIONS["sprawl.start.command"]
    origin = ConfigOrigin(definition.name, start_command(broker), ConfigSource.STATIC_BROKER)
    return [_entry(definition, origin.value, [origin], read_only=True)]


def describe_all_brokers(settings: ClusterSettings, image: MetadataImage) -> list[ConfigEntry]:
    """Describes the dynamic cluster-wide settings."""
    entries = []
    for name, value in _cluster_wide(settings, image).items():
        known = BROKER_DEFINITIONS.get(name) or inert_definitions().get(name)
        definition = known or custom_definition(name)
        if definition is not None:
            origin = ConfigOrigin(name, value, ConfigSource.DYNAMIC_DEFAULT_BROKER)
            entries.append(_entry(definition, value, [origin], read_only=known is None))
    return entries


def describe_former_replicas(image: MetadataImage, topic: str) -> list[ConfigEntry]:
    """Describes the replica count before a recovery, until it is restored. Requests must ask for it explicitly."""
    count = former_replicas_of(image, image.topics[topic].id)
    text = "Number of replicas before the cluster was recovered or restored."
    entry = ConfigEntry(FORMER_REPLICAS, str(count), ConfigSource.DEFAULT, ConfigType.INT, text, True, False, ())
    return [entry] if count else []


def describe_machines(image: MetadataImage, keys: Container[str]) -> Iterator[ConfigEntry]:
    """Describes the brokers' hosts that `keys` request, including those of offline brokers."""
    for broker in image.brokers.values():
        if (key := machine_key(broker.id)) in keys:
            origin = ConfigOrigin(key, host_label(broker), ConfigSource.STATIC_BROKER)
            yield replace(_entry(BROKER_DEFINITIONS["sprawl.host"], origin.value, [origin], read_only=True), name=key)


def describe_group(settings: ClusterSettings, image: MetadataImage, name: str) -> list[ConfigEntry]:
    overrides = image.config(ConfigKind.GROUP, name)
    entries, layers = [], _config_layers(settings, image)
    for key, definition in GROUP_DEFINITIONS.items():
        if definition.internal and key not in overrides:
            continue
        origins = _broker_origins(layers, [_GROUP_SYNONYMS.get(key, f"group.{key}")])
        origins = origins or [ConfigOrigin(key, text_of(definition.default), ConfigSource.DEFAULT)]
        if key in overrides:
            origins.insert(0, ConfigOrigin(key, overrides[key], ConfigSource.GROUP))
        entries.append(_entry(definition, origins[0].value, origins, read_only=False))
    return entries


def describe_client_metrics(image: MetadataImage, name: str) -> list[ConfigEntry]:
    overrides = image.config(ConfigKind.CLIENT_METRICS, name)
    return [
        _entry(
            definition,
            overrides.get(key, text_of(definition.default)),
            [ConfigOrigin(key, overrides[key], ConfigSource.CLIENT_METRICS)] if key in overrides else [],
            read_only=False,
        )
        for key, definition in CLIENT_METRICS_DEFINITIONS.items()
    ]


def _entry(
    definition: Definition, value: str | None, origins: Sequence[ConfigOrigin], *, read_only: bool
) -> ConfigEntry:
    if definition.sensitive:
        value = None
        origins = [ConfigOrigin(origin.name, None, origin.source) for origin in origins]
    return ConfigEntry(
        name=definition.name,
        value=value,
        source=origins[0].source if origins else ConfigSource.DEFAULT,
        type=definition.type,
        documentation=definition.doc,
        read_only=read_only,
        sensitive=definition.sensitive,
        origins=tuple(origins),
    )


def _cluster_wide(settings: ClusterSettings, image: MetadataImage) -> Mapping[str, str]:
    """Returns the cluster-wide settings.

    As in Kafka 4.4, they always include `min.insync.replicas`, which must be the same on all brokers (KIP-966).
    """
    overrides = image.config(ConfigKind.BROKER, CLUSTER_WIDE)
    return {MIN_IN_SYNC: str(settings.static.min_insync_replicas), **overrides}


_ConfigLayers = Sequence[tuple[Mapping[str, str], ConfigSource]]


def _config_layers(settings: ClusterSettings, image: MetadataImage) -> _ConfigLayers:
    """Returns the sources of this broker's settings, in order of precedence."""
    return (
        (image.config(ConfigKind.BROKER, settings.node_name), ConfigSource.DYNAMIC_BROKER),
        (_cluster_wide(settings, image), ConfigSource.DYNAMIC_DEFAULT_BROKER),
        ({**settings.static.given, **dict.fromkeys(_NODE_ID, settings.node_name)}, ConfigSource.STATIC_BROKER),
    )


def _custom_definitions(layers: _ConfigLayers) -> dict[str, Definition]:
    """Describes dynamic keys that are not known settings. Kafka marks them as read-only, though they can change."""
    names = {name for values, source in layers if source is not ConfigSource.STATIC_BROKER for name in values}
    unknown = names - BROKER_DEFINITIONS.keys() - inert_definitions().keys()
    definitions = {name: custom_definition(name) for name in sorted(unknown)}
    return {name: definition for name, definition in definitions.items() if definition is not None}


def _listener_definitions(broker: BrokerConfig) -> dict[str, Definition]:
    """Describes Sprawl's own settings of single listeners, such as the routing."""
    keys = {name: plain_key(name) or "" for name in broker.given}
    return {
        name: replace(BROKER_DEFINITIONS[key], name=name) for name, key in keys.items() if key.startswith("sprawl.")
    }


def _broker_origins(layers: _ConfigLayers, keys: Sequence[str]) -> list[ConfigOrigin]:
    """Returns the values of the synonymous `keys`, by source."""
    origins = [ConfigOrigin(key, values[key], source) for values, source in layers for key in keys if key in values]
    for key in keys:
        definition = BROKER_DEFINITIONS.get(key) or inert_definitions().get(key)
        if definition is not None and definition.default is not None and (origins or key == keys[0]):
            origins.append(ConfigOrigin(key, text_of(definition.default), ConfigSource.DEFAULT))
    return origins


def _broker_synonyms() -> dict[str, list[str]]:
    """Returns the synonyms of each broker setting in order of precedence, with finer units first."""
    synonyms: dict[str, list[str]] = {}
    for definition in TOPIC_DEFINITIONS.values():
        names = [synonym.name for synonym in definition.synonyms]
        for index, name in enumerate(names):
            synonyms.setdefault(name, names[index:])
    return synonyms


_BROKER_SYNONYMS: Final = _broker_synonyms()
_GROUP_SYNONYMS: Final = {MAX_DELAY: "sprawl.group.max.delay.ms", "streams.assignor.name": "group.streams.assignors"}
"""Group settings whose broker setting is not just the same name with the prefix `group.`."""
_NODE_ID: Final = ("node.id", "broker.id")
