"""The controller's rules for delay topics."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from uuid import UUID

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller.config_changes import ConfigChange, ConfigOperation, ConfigTarget, alter, replace_all
from sprawl.cluster.controller.topic_changes import (
    DecisionContext,
    NewPartitions,
    WantedTopic,
    create_partitions,
    create_topic,
    delete_topic,
)
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.features import REGISTERED
from sprawl.cluster.metadata.image import BrokerImage, ConfigKind, MetadataImage
from sprawl.cluster.metadata.records import ConfigRecord, MetadataRecord
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.primitives import NO_ID
from tests.api_errors import raises_code

LATER = {"sprawl.deliver.to": "orders"}


class OnBroker1:
    def propose(
        self, topic_id: UUID, partitions: range, replication_factor: int, brokers: Sequence[BrokerImage]
    ) -> list[tuple[int, ...]]:
        return [(1,)] * len(partitions)


class Topics:
    def __init__(self) -> None:
        broker = BrokerImage(1, (), None, 0, fenced=False, incarnation=NO_ID, features=REGISTERED)
        self.image = MetadataImage("c", brokers={1: broker})

    @property
    def context(self) -> DecisionContext:
        return DecisionContext(self.image, BrokerConfig(), OnBroker1())

    def take(self, records: Sequence[MetadataRecord]) -> None:
        self.image = apply(self.image, records, offset=self.image.offset + len(records))

    def create(self, name: str, configs: Mapping[str, str] | None = None, partitions: int = -1) -> None:
        wanted = WantedTopic(name, partitions, configs=configs or {})
        self.take(create_topic(self.context, wanted, UUID(int=100 + self.image.offset)))

    def alter(self, name: str, key: str, value: str | None) -> None:
        change = ConfigChange(key, ConfigOperation.DELETE if value is None else ConfigOperation.SET, value)
        self.take(alter(self.image, BrokerConfig(), ConfigTarget(ConfigKind.TOPIC, name), [change]))


@pytest.fixture
def topics() -> Topics:
    found = Topics()
    found.create("orders", partitions=3)
    found.create("orders.later", LATER)
    return found


def test_delay_topic_has_the_partition_count_of_its_target(topics: Topics) -> None:
    assert len(topics.image.topics["orders.later"].partitions) == 3
    topics.take(create_partitions(topics.context, NewPartitions("orders", 5)))
    assert [len(each.partitions) for each in topics.image.topics.values()] == [5, 5]
    with raises_code(ErrorCode.INVALID_PARTITIONS, "orders"):
        create_partitions(topics.context, NewPartitions("orders.later", 6))
    with raises_code(ErrorCode.INVALID_PARTITIONS, "orders", "5", "2"):
        topics.create("more", LATER, partitions=2)


def test_delay_topic_requires_unlimited_retention(topics: Topics) -> None:
    assert topics.image.config(ConfigKind.TOPIC, "orders.later")["retention.ms"] == "-1"
    for value in ("1000", None):
        with raises_code(ErrorCode.INVALID_CONFIG, "retention.ms", "-1"):
            topics.alter("orders.later", "retention.ms", value)
    with raises_code(ErrorCode.INVALID_CONFIG, "retention.bytes", "-1"):
        topics.create("more", {**LATER, "retention.bytes": "1000"})


@pytest.mark.parametrize(
    ("name", "configs", "facts"),
    [
        ("more", {"sprawl.deliver.to": "nowhere"}, ["sprawl.deliver.to=nowhere", "exist"]),
        ("more", {"sprawl.deliver.to": "more"}, ["sprawl.deliver.to=more", "to itself"]),
        ("more", {"sprawl.deliver.to": "orders.later"}, ["sprawl.deliver.to=orders.later", " orders "]),
        ("more", {"sprawl.deliver.after.ms": "5"}, ["sprawl.deliver.after.ms", "sprawl.deliver.to"]),
        ("more", {**LATER, "message.timestamp.type": "LogAppendTime"}, ["message.timestamp.type", "CreateTime"]),
    ],
)
def test_invalid_delay_topic_configs_are_rejected(
    topics: Topics, name: str, configs: dict[str, str], facts: list[str]
) -> None:
    with raises_code(ErrorCode.INVALID_CONFIG, *facts):
        topics.create(name, configs)


def test_recreated_target_must_keep_its_partition_count_and_cannot_be_a_delay_topic(topics: Topics) -> None:
    orders = topics.image.topics["orders"]
    topics.create("invoices", partitions=3)
    topics.take(delete_topic(topics.context, orders.id))
    with raises_code(ErrorCode.INVALID_CONFIG, "orders.later"):
        topics.create("orders", {"sprawl.deliver.to": "invoices"})
    with raises_code(ErrorCode.INVALID_PARTITIONS, "orders.later", "3", "4"):
        topics.create("orders", partitions=4)
    topics.create("orders")
    assert len(topics.image.topics["orders"].partitions) == 3


def test_config_changes_that_affect_pending_records_are_rejected(topics: Topics) -> None:
    with raises_code(ErrorCode.INVALID_CONFIG, "sprawl.deliver.to"):
        topics.alter("orders", "sprawl.deliver.to", "orders.later")
    with raises_code(ErrorCode.INVALID_CONFIG, "sprawl.deliver.to", "orders.later", "removed"):
        topics.alter("orders.later", "sprawl.deliver.to", None)
    with raises_code(ErrorCode.INVALID_CONFIG, "sprawl.deliver.after.ms", "deliverAfter"):
        topics.alter("orders.later", "sprawl.deliver.after.ms", "5")
    with raises_code(ErrorCode.INVALID_CONFIG, "cleanup.policy", "canceled"):
        topics.alter("orders.later", "cleanup.policy", "compact")
    topics.create("invoices", partitions=3)
    topics.alter("orders.later", "sprawl.deliver.to", "invoices")
    topics.create("small", partitions=1)
    with raises_code(ErrorCode.INVALID_CONFIG, "sprawl.deliver.to=small", "1 partition", "3"):
        topics.alter("orders.later", "sprawl.deliver.to", "small")


def test_legacy_alter_configs_keeps_the_delay_settings(topics: Topics) -> None:
    target = ConfigTarget(ConfigKind.TOPIC, "orders.later")
    records = replace_all(topics.image, BrokerConfig(), target, {"max.message.bytes": "2000"})
    assert {each.name for each in records if isinstance(each, ConfigRecord)} == {"max.message.bytes", "segment.ms"}
