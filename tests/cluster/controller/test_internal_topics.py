"""Which configs take effect on internal topics."""

from __future__ import annotations

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.cluster.metadata.image import EVENTS_TOPIC, INTERNAL_TOPICS, LOAD_TOPIC, TIER_TOPIC
from sprawl.cluster.metadata.settings import COORDINATOR_TOPICS, is_setting_applied, with_fixed_settings

HARMFUL = {
    "retention.ms": "1",
    "retention.bytes": "1",
    "segment.ms": "1",
    "max.message.bytes": "10",
    "compression.type": "gzip",
    "message.timestamp.type": "LogAppendTime",
    "message.timestamp.before.max.ms": "1",
    "message.timestamp.after.max.ms": "1",
}


@pytest.mark.parametrize("topic", sorted(COORDINATOR_TOPICS))
@pytest.mark.parametrize("policy", ["delete", "compact", "compact,delete", ""])
def test_coordinator_topics_ignore_retention_and_compaction_configs(topic: str, policy: str) -> None:
    config = with_fixed_settings(
        topic, TopicConfig.of({"cleanup.policy": policy, "segment.bytes": "1048576", **HARMFUL})
    )
    assert config.cleanup_policy == (("delete",) if topic == TIER_TOPIC else ("compact",))
    assert (config.retention_ms, config.retention_bytes) == (-1, -1)
    assert config == with_fixed_settings(topic, TopicConfig.of({"segment.bytes": "1048576"})), (
        "only harmless settings count"
    )


@pytest.mark.parametrize("topic", [EVENTS_TOPIC, LOAD_TOPIC])
def test_history_topics_honor_retention_and_ignore_compaction(topic: str) -> None:
    config = with_fixed_settings(topic, TopicConfig.of({"cleanup.policy": "compact", "retention.ms": "1000"}))
    assert (config.cleanup_policy, config.retention_ms) == (("delete",), 1000)


def test_other_topics_obey_all_their_settings() -> None:
    config = TopicConfig.of({"cleanup.policy": "compact", **HARMFUL})
    assert with_fixed_settings("orders", config) is config
    assert all(is_setting_applied("orders", name) for name in HARMFUL)
    assert {topic for topic in INTERNAL_TOPICS if not is_setting_applied(topic, "retention.ms")} == COORDINATOR_TOPICS
