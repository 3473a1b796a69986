"""Rules for topics in the cloud tier. They are Kafka's (KIP-405, KIP-950)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from sprawl.base.config.topics import TopicConfig
from sprawl.cluster.controller.topic_rules.outcome import Actor, CandidateTopic, RuleViolation
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.cluster.metadata.kept_settings import brokers_without_tier, defaults_by_broker

_ENABLE: Final = "remote.storage.enable"


def initial_settings(topic: CandidateTopic) -> Mapping[str, str]:
    """Returns a new topic's implicit overrides, so that a later change of the default does not affect its tiering."""
    may_be_tiered = topic.name not in STATE_TOPICS and not topic.own.delivers_to
    return {_ENABLE: "true"} if may_be_tiered and _is_tiered_by_default(topic) else {}


def preserved_settings(topic: CandidateTopic) -> set[str]:
    return {_ENABLE} if _is_tiered_by_default(topic) else set()


def _is_tiered_by_default(topic: CandidateTopic) -> bool:
    brokers = defaults_by_broker(topic.image).values()
    is_wanted = topic.broker.sprawl_tier_by_default or any(defaults["sprawl.tier.by.default"] for defaults in brokers)
    return is_wanted and topic.broker.remote_log_storage_system_enable and not brokers_without_tier(topic.image)


def state_violations(topic: CandidateTopic) -> Iterator[RuleViolation]:
    config = topic.config
    if not config.remote_storage_enable:
        return
    if topic.is_internal:
        yield RuleViolation("tiered internal", "remote.storage.enable is not supported for internal topics.")
    if not topic.broker.remote_log_storage_system_enable:
        yield RuleViolation(
            "no tier",
            "Tiered storage is disabled in the broker: remote.storage.enable needs "
            "remote.log.storage.system.enable=true, and sprawl.tier.url, on every broker.",
        )
    elif without_tier := brokers_without_tier(topic.image):
        yield RuleViolation(
            "no tier",
            f"Broker {', '.join(map(str, without_tier))} has no cloud tier: start it with the same --bucket or "
            "tier settings as the others, or unregister it.",
        )
    if config.deletes:
        yield from _limit_violations(config, "local.retention.ms", "retention.ms", config.retention_ms)
        yield from _limit_violations(config, "local.retention.bytes", "retention.bytes", config.retention_bytes)
    yield from _limit_violations(config, "remote.copy.lag.ms", "local.retention.ms", config.local_ms)
    yield from _limit_violations(config, "remote.copy.lag.bytes", "local.retention.bytes", config.local_bytes)


def change_violations(before: CandidateTopic | None, after: CandidateTopic, by: Actor) -> Iterator[RuleViolation]:
    leaves_tier = before is not None and before.own.is_tiered and not after.own.is_tiered
    if leaves_tier and not after.own.is_diskless and not after.config.remote_log_delete_on_disable:
        yield RuleViolation(
            "leaves the tier",
            "The topic has records in the cloud tier. To keep them and stop uploads, set "
            "remote.log.copy.disable=true, with remote.storage.enable=true. To delete them, set "
            "remote.storage.enable=false with remote.log.delete.on.disable=true.",
        )


def _limit_violations(config: TopicConfig, name: str, limit_name: str, limit: int) -> Iterator[RuleViolation]:
    """Yields a violation if a value is above its limit. -1 means no limit; a derived value always fits."""
    value = config.value_of(name)
    derived = -2 if name.startswith("local.") else -1
    if limit >= 0 and value != derived and not 0 <= value <= limit:
        shown = "-1, no limit" if value == -1 else value
        yield RuleViolation(
            (name, value, limit),
            f"{name} ({shown}) must not exceed {limit_name} ({limit}). Change either one, or set {name}={derived} to "
            "inherit that limit.",
            adjustment={name: str(derived)},
        )
