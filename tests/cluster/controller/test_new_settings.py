"""A setting that no release has yet needs a `Capability`, because older brokers would ignore it or fail on it."""

from dataclasses import replace
from uuid import UUID

import pytest
from packaging.version import Version

from sprawl import __version__
from sprawl.base.config.broker import BROKER_DEFINITIONS, BrokerConfig
from sprawl.base.config.definitions import text_of
from sprawl.base.config.groups import GROUP_DEFINITIONS
from sprawl.base.config.topics import TOPIC_DEFINITIONS
from sprawl.cluster.controller.config_changes import ConfigChange, ConfigOperation, ConfigTarget, alter
from sprawl.cluster.metadata.capabilities import Capability
from sprawl.cluster.metadata.image import (
    BrokerImage,
    ConfigKind,
    MetadataImage,
    PartitionImage,
    StoredSettings,
    TopicImage,
)
from sprawl_protocol.errors import ApiError
from tests.released import released

EXAMPLE_VALUES = {
    "sprawl.produce.forwarding.ms": "0",
    "sprawl.traffic.drop.level": "warning",
    "sprawl.accepted.loss": "00000000-0000-0000-0000-000000000001,0:0",
    "sprawl.key.format": "bytes",
    "sprawl.value.format": "row",
}
"""A valid value other than the default, for each new setting that is not a boolean."""
DEFINITIONS = {
    ConfigKind.TOPIC: TOPIC_DEFINITIONS,
    ConfigKind.GROUP: GROUP_DEFINITIONS,
    ConfigKind.BROKER: {name: definition for name, definition in BROKER_DEFINITIONS.items() if definition.dynamic},
}


def set_example(kind, name, capabilities):
    """Changes a setting in a cluster whose broker has only these capabilities."""
    features = {row.feature: (0, row.level) for row in sorted(capabilities, key=lambda row: row.level)}
    broker = BrokerImage(1, (), None, 0, fenced=False, incarnation=UUID(int=1), features=features)
    partition = PartitionImage(0, leader=1, leader_epoch=0, partition_epoch=0, replicas=(1,), isr=(1,))
    topic = TopicImage("orders", UUID(int=2), (partition,), internal=False)
    image = MetadataImage("c", brokers={1: broker}, topics={topic.name: topic}, topics_by_id={topic.id: topic})

    default = DEFINITIONS[kind][name].default
    value = text_of(not default) if isinstance(default, bool) else EXAMPLE_VALUES.get(name)
    assert value is not None, f"add a value for {name} to EXAMPLE_VALUES"
    target = ConfigTarget(kind, "" if kind is ConfigKind.BROKER else topic.name)
    if name == "sprawl.deliver.key.check":  # only for compacted delay topics
        own = {"sprawl.deliver.to": "target", "cleanup.policy": "compact"}
        image = replace(image, configs={kind: {topic.name: StoredSettings(own)}})
    return alter(image, BrokerConfig(), target, [ConfigChange(name, ConfigOperation.SET, value)])


def requires_upgrade(kind, name, release):
    assert set_example(kind, name, Capability), "upgraded brokers must accept the value"
    try:
        set_example(kind, name, [row for row in Capability if Version(row.release.split()[0]) <= Version(release)])
    except ApiError:
        return True
    return False


@pytest.mark.parametrize("kind", DEFINITIONS, ids=lambda kind: kind.name)
def test_a_new_setting_is_rejected_while_a_released_broker_is_registered(kind):
    prefix = f"{kind.name.lower()} setting "
    new_names = DEFINITIONS[kind].keys() - {name.removeprefix(prefix) for name in released(prefix)}
    unguarded = [name for name in sorted(new_names) if not requires_upgrade(kind, name, __version__)]
    assert unguarded == [], 'see "Adding a topic setting" in CONTRIBUTING.md'


def test_setting_requires_an_upgrade_only_before_the_release_that_added_it():
    assert requires_upgrade(ConfigKind.TOPIC, "sprawl.deliver.key.check", "0.10.0")
    assert not requires_upgrade(ConfigKind.TOPIC, "sprawl.deliver.key.check", "0.11.0")
