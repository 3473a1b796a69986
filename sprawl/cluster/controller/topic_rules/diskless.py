"""Rules for diskless topics, whose records are in the object store only."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from sprawl.cluster.controller.topic_rules.outcome import Actor, CandidateTopic, RuleViolation
from sprawl.cluster.metadata.features import DISKLESS as DISKLESS_FEATURE
from sprawl.cluster.metadata.own_settings import (
    OwnTopicSettings,
)

_SETTINGS: Final = {"diskless.enable": "true", "remote.storage.enable": "true"}


def initial_settings(topic: CandidateTopic) -> Mapping[str, str]:
    """Returns a new topic's implicit overrides, so that it stays diskless if the default changes."""
    by_default = topic.broker.log_diskless_enable and not topic.is_internal and "diskless.enable" not in topic.own
    return _SETTINGS if by_default or topic.own.is_diskless else {}


def preserved_settings(own: OwnTopicSettings) -> set[str]:
    return set(_SETTINGS) if own.is_diskless else set()


def state_violations(topic: CandidateTopic) -> Iterator[RuleViolation]:
    if not topic.own.is_diskless:
        if topic.broker.sprawl_diskless_node and not topic.is_internal:
            yield RuleViolation(
                "no volume",
                "This broker has no persistent volume (sprawl.diskless.node=true), so all its topics are diskless: "
                "remove diskless.enable=false.",
            )
        return
    if unsupported := sorted(
        broker.id for broker in topic.image.brokers.values() if DISKLESS_FEATURE not in broker.features
    ):
        yield RuleViolation(
            DISKLESS_FEATURE,
            f"Broker {', '.join(map(str, unsupported))} cannot lead diskless topics: start it with "
            "diskless.storage.system.enable=true, or unregister it.",
        )
    if topic.is_internal:
        yield RuleViolation("diskless internal", "diskless.enable is not supported for internal topics.")
    if not topic.broker.diskless_storage_system_enable:
        yield RuleViolation(
            "diskless is off",
            "Diskless topics are disabled in the broker: diskless.enable needs diskless.storage.system.enable=true, "
            "remote.log.storage.system.enable=true and sprawl.tier.url on every broker.",
        )
    if not topic.own.is_tiered or topic.config.remote_log_copy_disable:
        yield RuleViolation(
            "diskless without uploads",
            "A diskless topic stores its records only in the cloud tier, so it requires remote.storage.enable=true "
            "and remote.log.copy.disable=false.",
        )


def change_violations(before: CandidateTopic | None, after: CandidateTopic, by: Actor) -> Iterator[RuleViolation]:
    if before is not None and before.own.is_diskless != after.own.is_diskless:
        yield RuleViolation(
            "diskless changes",
            "diskless.enable cannot be changed after the topic was created, because its records would have to move. "
            "Create another topic, and copy the records with MirrorMaker, or pipe `sprawl-admin topic consume` into "
            "`sprawl-admin topic produce`.",
        )
