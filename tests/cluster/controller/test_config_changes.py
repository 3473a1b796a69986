"""Changes of settings become records of the metadata."""

from __future__ import annotations

from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller.config_changes import ConfigChange, ConfigOperation, ConfigTarget, alter, replace_all
from sprawl.cluster.controller.config_descriptions import (
    TopicDescriptions,
    describe_broker,
    describe_client_metrics,
    describe_group,
)
from sprawl.cluster.controller.topic_changes import DecisionContext, WantedTopic, create_topic
from sprawl.cluster.metadata.features import REGISTERED
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl.cluster.metadata.records import ConfigRecord
from sprawl.cluster.metadata.settings import ClusterSettings
from tests.cluster.controller.placed import at, placed, then
from tests.cluster.controller.world import Spread


def test_whitespace_around_a_config_value_is_stripped() -> None:
    changes = [
        ConfigChange("share.isolation.level", ConfigOperation.SET, "read_committed "),
        ConfigChange("share.renew.acknowledge.enable", ConfigOperation.SET, " true"),
    ]
    records = alter(MetadataImage("c"), BrokerConfig(), ConfigTarget(ConfigKind.GROUP, "mails"), changes)
    assert [each.value for each in records if isinstance(each, ConfigRecord)] == ["read_committed", "true"]


def with_topic(own: dict[str, str]) -> MetadataImage:
    image = placed(at([1, 2], 1, [1, 2]))
    brokers = {number: replace(broker, features=REGISTERED) for number, broker in image.brokers.items()}
    image = replace(image, brokers=brokers)
    image = then(
        image, create_topic(DecisionContext(image, BrokerConfig(), Spread()), WantedTopic("target", 1), UUID(int=9))
    )
    settings = [ConfigRecord(resource_type=ConfigKind.TOPIC, resource_name="t", name=n, value=own[n]) for n in own]
    return then(image, settings)


DELAY_TOPIC = {"sprawl.deliver.to": "target", "retention.ms": "-1", "retention.bytes": "-1", "cleanup.policy": "delete"}


@pytest.mark.parametrize(
    "own",
    [{}, {"sprawl.link": "old"}, {"sprawl.link.promoted": "old:7", "sprawl.link.begun": "5"}, DELAY_TOPIC],
    ids=["ordinary", "mirror", "promoted", "delay topic"],
)
def test_described_topic_configs_can_be_applied_unchanged(own: dict[str, str]) -> None:
    image = with_topic(own)
    entries = TopicDescriptions(ClusterSettings(BrokerConfig(), 1)).of_topic(image, "t")
    described = {entry.name: entry.value for entry in entries}
    changed = then(image, replace_all(image, BrokerConfig(), ConfigTarget(ConfigKind.TOPIC, "t"), described))
    assert special(changed, "t") == special(image, "t")
    if "sprawl.link" not in own:
        wanted = WantedTopic("copy", configs=described)
        copied = then(image, create_topic(DecisionContext(image, BrokerConfig(), Spread()), wanted, UUID(int=8)))
        assert special(copied, "copy") == ({"sprawl.deliver.to": "target"} if own is DELAY_TOPIC else {})


def special(image: MetadataImage, topic: str) -> dict[str, str]:
    own = image.config(ConfigKind.TOPIC, topic)
    prefixes = ("sprawl.link", "sprawl.deliver.to", "sprawl.deliver.after")
    return {name: value for name, value in own.items() if name.startswith(prefixes)}


def test_described_group_metrics_and_broker_defaults_can_be_applied_unchanged() -> None:
    image, settings = with_topic({}), ClusterSettings(BrokerConfig(), 1)
    for target, entries in {
        ConfigTarget(ConfigKind.GROUP, "g"): describe_group(settings, image, "g"),
        ConfigTarget(ConfigKind.CLIENT_METRICS, "m"): describe_client_metrics(image, "m"),
        ConfigTarget(ConfigKind.BROKER, ""): describe_broker(settings, image),
    }.items():
        described = {entry.name: entry.value for entry in entries if entry.value is not None and not entry.read_only}
        assert len(replace_all(image, BrokerConfig(), target, described)) == len(described)
