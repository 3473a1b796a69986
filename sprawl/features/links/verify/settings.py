"""Compares the topic and broker settings of both clusters. It does no I/O.

Every difference is reported unless a rule here marks it as invisible to clients, so settings added by later versions
are covered automatically.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from enum import Enum, auto
from typing import Any, Final, NamedTuple

from sprawl.base.config.broker import BROKER_DEFINITIONS, BrokerConfig
from sprawl.base.config.definitions import text_of
from sprawl.base.config.topics import TOPIC_DEFINITIONS, Durability, TopicConfig
from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.link_findings import FindingKind, LinkFinding, MoveStep
from sprawl.cluster.controller.config_descriptions import ConfigSource
from sprawl.cluster.controller.topic_changes import DecisionContext
from sprawl.cluster.metadata.cluster_state import is_protected
from sprawl.cluster.metadata.mirrors import LINK_MANAGED_SETTINGS, MIRRORED_SETTINGS, RETENTION
from sprawl.cluster.metadata.own_settings import PROTECTION, OwnTopicSettings, topic_settings
from sprawl.features.links.topic_settings import SourceSettings, is_allowed, is_in_force
from sprawl_protocol.messages import MetadataResponseTopic

_CLUSTER_LOCAL_SETTINGS: Final = LINK_MANAGED_SETTINGS | {
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
}
_STORAGE_PREFIXES: Final = (
    *("segment.", "internal.segment.", "index.", "flush.", "file.", "local.", "remote.", "diskless."),
    *("compression.", "min.cleanable."),
)
"""Prefixes of settings that only decide how a cluster stores records."""
_VALIDATION_SETTINGS: Final = tuple(
    name for name in TOPIC_DEFINITIONS if name.startswith(("confluent.", "redpanda.", "sprawl.schema."))
)
_REPLICAS: Final = "replicas"
TRANSACTION_TIMEOUT: Final = "transaction.max.timeout.ms"
_UPPER_LIMITS: Final = (
    TRANSACTION_TIMEOUT,
    "transactional.id.expiration.ms",
    "producer.id.expiration.ms",
    "offsets.retention.minutes",
    "offset.metadata.max.bytes",
    "group.max.session.timeout.ms",
    "group.max.size",
    "group.consumer.max.size",
    "group.share.max.size",
    "group.streams.max.size",
    "socket.request.max.bytes",
)
"""Broker settings for which a lower local value rejects or expires something that the source would not."""
_MIN_SESSION: Final = "group.min.session.timeout.ms"
_DELETION: Final = "delete.topic.enable"
_MASKS: Final = "sprawl.masked.fields"
_AUTO_CREATION: Final = "auto.create.topics.enable"
BROKER_SETTINGS: Final = (*_UPPER_LIMITS, _MIN_SESSION, _DELETION, _MASKS, _AUTO_CREATION)


class _SettingWeight(Enum):
    FOLLOWS = auto()
    """The link copies the setting."""
    MATTERS = auto()
    HARMLESS = auto()


class _SettingDifference(NamedTuple):
    name: str
    there: str
    here: str
    weight: _SettingWeight


class SettingComparison:
    """Collects the setting differences of topics, and groups identical ones into one finding."""

    def __init__(self, context: DecisionContext) -> None:
        self._context = context
        self._topics = defaultdict[_SettingDifference, list[str]](list)
        self._known: dict[object, list[_SettingDifference]] = {}
        """Differences by the settings on both sides, which most topics share."""

    def observe_topic(self, topic: MetadataResponseTopic, described: SourceSettings) -> None:
        image = self._context.image
        name = topic.name or ""
        own = topic_settings(image, name)
        protected = is_protected(name, own)
        values = tuple(pair for pair in own.values.items() if pair[0] not in LINK_MANAGED_SETTINGS)
        key = own.linked.is_mirror, protected, tuple(described.items()), values
        if key not in self._known:
            config = replace(own.in_force(self._context.broker), sprawl_delete_protection=protected)
            self._known[key] = list(self._differences(own, config, described))
        for difference in self._known[key]:
            self._topics[difference].append(name)
        there = min((len(partition.replica_nodes) for partition in topic.partitions), default=0)
        here = min(len(partition.replicas) for partition in image.topics[name].partitions)
        if here < there and not own.is_diskless:
            self._topics[_SettingDifference(_REPLICAS, str(there), str(here), _SettingWeight.MATTERS)].append(name)

    def _differences(
        self, own: OwnTopicSettings, here: TopicConfig, described: SourceSettings
    ) -> Iterator[_SettingDifference]:
        values = {name: setting.value for name, setting in described.items()}
        there = TopicConfig.accepted(
            {name: value for name, value in values.items() if is_allowed(name, value)}, self._context.broker
        )
        unvalidated = {
            name: text_of(there.value_of(name)) or "" for name in _VALIDATION_SETTINGS
        }  # Kafka has none of them
        for name, value in (unvalidated | values).items():
            definition = TOPIC_DEFINITIONS.get(name)
            if name in _CLUSTER_LOCAL_SETTINGS or (name in RETENTION and own.follows_retention):
                continue
            if definition is None:
                if described[name].origin == ConfigSource.TOPIC:
                    yield _SettingDifference(name, value, "unknown", _SettingWeight.HARMLESS)
            elif not definition.inert and not is_in_force(here, name, value):
                if name in MIRRORED_SETTINGS and own.linked.is_mirror and is_allowed(name, value):
                    weight = _SettingWeight.FOLLOWS
                elif name.startswith(_STORAGE_PREFIXES) or (
                    is_allowed(name, value) and _is_harmless(name, there, here)
                ):
                    weight = _SettingWeight.HARMLESS
                else:
                    weight = _SettingWeight.MATTERS
                yield _SettingDifference(name, value, text_of(here.value_of(name)) or "", weight)

    def findings(self) -> Iterator[LinkFinding]:
        for (name, there, here, weight), topics in sorted(self._topics.items(), key=lambda pair: pair[0][:3]):
            text = f"is {there or 'empty'} at the source and {here or 'empty'} here, for {some_names(topics)}"
            if weight is _SettingWeight.FOLLOWS:
                remedy = "wait ten seconds for the running link to copy the setting"
            elif name == _REPLICAS:
                remedy = "add brokers if there are too few, then add replicas with `topic alter --replicas`"
            elif is_allowed(name, there):
                remedy = "it is not copied; set it with `config alter topic`"
            else:
                remedy = "topics here cannot have that value"
            kind = FindingKind.NOTE if weight is _SettingWeight.HARMLESS else FindingKind.SETTING_DIFFERS
            finding = LinkFinding.of(kind, f"setting {name}", text, remedy, tuple(topics))
            is_choice = weight is _SettingWeight.MATTERS
            yield finding.acceptable(f"{there} {here}", MoveStep.PROMOTE) if is_choice else finding


def _is_harmless(name: str, there: TopicConfig, here: TopicConfig) -> bool:
    """Returns True if this cluster promises at least as much as the source, although the setting differs."""
    if name in _VALIDATION_SETTINGS:
        return there.schema_rules == here.schema_rules
    if name in RETENTION:
        return not here.deletes or _as_limit(here.value_of(name)) > _as_limit(there.value_of(name))
    if name.startswith("sprawl.table."):
        return there.sprawl_table_mode == "off"
    return {
        "min.insync.replicas": here.diskless_enable or here.min_insync_replicas > there.min_insync_replicas,
        "unclean.leader.election.enable": not here.unclean_leader_election_enable,
        "sprawl.durability": here.durability in (Durability.FSYNC, Durability.STORE),
        PROTECTION: here.sprawl_delete_protection,
        "errors.deadletterqueue.group.enable": here.errors_deadletterqueue_group_enable,
    }.get(name, False)


def _as_limit(value: int) -> float:
    return math.inf if value < 0 else value


def broker_findings(
    described: SourceSettings, broker: BrokerConfig, longest_transaction_ms: int | None
) -> Iterator[LinkFinding]:
    """Yields the differences in broker settings that can affect clients.

    `longest_transaction_ms` is the longest transaction timeout in use at the source, or None if unknown.
    """
    for name in BROKER_SETTINGS:
        if name not in described:
            continue
        here = broker.value_of(name)
        try:
            there = BROKER_DEFINITIONS[name].parse(described[name].value)
        except ValueError:
            there = None  # no broker here can have that value
        if there is not None and not _is_worse(name, there, here):
            continue
        is_unused = (
            name == TRANSACTION_TIMEOUT and longest_transaction_ms is not None and longest_transaction_ms <= here
        )
        values = f"{described[name].value} at the source and {text_of(here) or 'empty'} here"
        remedy = "set it on all brokers"
        if name == _AUTO_CREATION or is_unused:
            yield LinkFinding.of(FindingKind.NOTE, f"setting {name}", f"is {values}", f"{remedy} if clients need it")
        else:
            yield LinkFinding.of(FindingKind.SETTING_DIFFERS, f"setting {name}", f"is {values}", remedy).acceptable(
                values
            )


def _is_worse(name: str, there: Any, here: Any) -> bool:
    """Returns True if this cluster rejects something that the source accepts, or lacks a guard of the source."""
    if name == _MASKS:
        return not set(there) <= set(here)
    return bool(here > there if name in (_MIN_SESSION, _DELETION) else here < there)
