"""Validates every creation, change, expansion, promotion, deletion, undelete and restore of a topic. It does no I/O.

It checks the resulting effective settings, so that a new code path needs no checks of its own. Only new violations are
rejected: a topic that a changed default has made invalid still accepts unrelated changes. A repair is never rejected;
it adjusts the settings where that is safe, and reports each violation.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import attribute, canonical
from sprawl.base.config.delays import DELIVER_AFTER, DELIVER_TO
from sprawl.base.config.topics import TOPIC_DEFINITIONS, TopicConfig, parse_topic_setting
from sprawl.cluster.controller.topic_rules import all_topics, delays, diskless, mirrors, tables, tiered
from sprawl.cluster.controller.topic_rules.outcome import Actor, CandidateTopic, RuleViolation
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl.cluster.metadata.kept_settings import defaults_by_broker
from sprawl.cluster.metadata.own_settings import (
    OwnTopicSettings,
    changes_between,
    setting_records,
)
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl_protocol.errors import ApiError

_CHANGE_RULES: Final = (
    mirrors.change_violations,
    delays.change_violations,
    diskless.change_violations,
    tiered.change_violations,
    tables.change_violations,
    all_topics.change_violations,
)
_STATE_RULES: Final = (
    delays.state_violations,
    diskless.state_violations,
    tiered.state_violations,
    tables.state_violations,
    all_topics.state_violations,
)
_PERMISSIVE_BROKER_SETTINGS: Final = {
    "remote.log.storage.system.enable": "true",
    "diskless.storage.system.enable": "true",
    "sprawl.tier.url": "file:///any",
    "log.retention.hours": "-1",
    "log.cleanup.policy": "compact,delete",
}
"""Static settings that allow any topic, because a restore runs before the brokers start with their own."""


@dataclass(frozen=True, slots=True)
class TopicAdmission:
    records: list[MetadataRecord]
    """The changes of the topic's settings. Values are canonical, because older nodes compare text."""
    report: list[str]
    """The violations that a repair found, each with its adjustment."""


def admit(before: CandidateTopic | None, after: CandidateTopic | None, by: Actor) -> TopicAdmission:
    """Validates a topic change, and returns its config records and a report of any adjustments.

    `before` is None for a new topic, and `after` is None for a deletion. A new violation raises `ApiError`, unless `by`
    is a repair, in which case the settings are adjusted.
    """
    report: dict[Hashable, str] = {}
    while violation := next((new for new in _new_violations(before, after, by) if new.key not in report), None):
        if after is None or not by.is_repair:
            raise ApiError(violation.code, violation.message)
        report[violation.key] = _report_line(violation)
        after = after.changed(violation.adjustment)
    if after is None:
        return TopicAdmission([], [])
    current = {} if before is None else before.own.stored_text
    changes = changes_between(current, canonical(TOPIC_DEFINITIONS, after.own.stored_text))
    return TopicAdmission(setting_records(ConfigKind.TOPIC, after.name, changes), list(report.values()))


def admit_restored(image: MetadataImage, settings: Mapping[str, Mapping[str, str]]) -> TopicAdmission:
    """Gives the topics in the first image of a restored cluster their `settings` from the backup."""
    broker = ClusterSettings(BrokerConfig.of(_PERMISSIVE_BROKER_SETTINGS), node_id=-1).broker(image)
    restored = TopicAdmission([], [])
    for name, texts in settings.items():
        own = OwnTopicSettings.parse(texts)
        topic = replace(CandidateTopic.from_image(image, broker, name), own=own, config=own.in_force(broker))
        admission = admit(None, topic, Actor.RESTORE)
        restored.records.extend(admission.records)
        restored.report.extend(f"{name}: {line}" for line in admission.report)
    return restored


def violations(topic: CandidateTopic) -> list[RuleViolation]:
    by_key = {
        violation.key: violation
        for variant in _on_each_broker(topic)
        for rules in _STATE_RULES
        for violation in rules(variant)
    }
    return list(by_key.values())


def _on_each_broker(topic: CandidateTopic) -> Iterator[CandidateTopic]:
    """Yields the topic, and then its variant for each broker if the brokers' defaults differ."""
    yield topic
    brokers = list(defaults_by_broker(topic.image).values())
    if topic.own.linked.is_mirror or all(defaults == brokers[0] for defaults in brokers):
        return
    differing = {name for name, value in brokers[0].items() if any(defaults[name] != value for defaults in brokers)}
    inherited = {
        attribute(name): synonym.name
        for name, definition in TOPIC_DEFINITIONS.items()
        for synonym in definition.synonyms
        if synonym.name in differing and name not in topic.own
    }
    for defaults in brokers:
        yield replace(topic, config=replace(topic.config, **{key: defaults[name] for key, name in inherited.items()}))


def _new_violations(before: CandidateTopic | None, after: CandidateTopic | None, by: Actor) -> Iterator[RuleViolation]:
    if after is None:
        assert before is not None
        yield from all_topics.deletion_violations(before, by)
        return
    for rules in _CHANGE_RULES:
        yield from rules(before, after, by)
    for violation in violations(after):
        if before is None or all(violation.key != old.key for old in violations(before)):
            yield violation


def _report_line(violation: RuleViolation) -> str:
    changes = [f"{name} is {'removed' if text is None else text}" for name, text in violation.adjustment.items()]
    return f"{violation.message} Adjusted: {', '.join(changes)}." if changes else violation.message


def settings_to_keep(topic: CandidateTopic) -> dict[str, str]:
    """Returns the settings that AlterConfigs preserves if omitted, because tools that set one value would fail."""
    kept = {
        *mirrors.preserved_settings(topic.own),
        *delays.preserved_settings(topic.own),
        *diskless.preserved_settings(topic.own),
        *tiered.preserved_settings(topic),
    }
    return {name: text for name, text in topic.own.stored_text.items() if name in kept}


def without_repeated_defaults(
    broker: BrokerConfig, own: OwnTopicSettings, desired: Mapping[str, str]
) -> dict[str, str]:
    """Returns `desired` without the defaults of settings that clients may not add to a topic. Raises `ApiError`.

    Tools describe a topic and send all its values back, to change one value or to create the topic again."""
    guarded = {*mirrors.preserved_settings(own), DELIVER_TO, DELIVER_AFTER} - own.values.keys()
    if guarded.isdisjoint(desired):
        return dict(desired)
    defaults = TopicConfig.of({}, broker)
    return {
        name: text
        for name, text in desired.items()
        if name not in guarded or parse_topic_setting(name, text) != defaults.value_of(name)
    }
