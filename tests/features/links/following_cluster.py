"""The metadata of a cluster that follows a link."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from uuid import UUID

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller import config_changes
from sprawl.cluster.controller.config_changes import ConfigChange, ConfigOperation, ConfigTarget
from sprawl.cluster.controller.topic_changes import DecisionContext
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.features import REGISTERED
from sprawl.cluster.metadata.image import BrokerImage, ConfigKind, MetadataImage
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.features.links import changes
from sprawl.features.links.changes import SourceTopic
from tests.cluster.controller.world import Spread

SETTINGS = {"bootstrap.servers": "kafka-1:9092"}
ORDERS = SourceTopic("orders", UUID(int=7), (0, 4), {"cleanup.policy": "compact", "retention.ms": "5"})
BROKER = BrokerImage(1, (), None, 1, fenced=False, incarnation=UUID(int=1), features=REGISTERED)


class Cluster:
    """One broker, with the link `old`."""

    def __init__(self) -> None:
        self.image = MetadataImage("here", offset=0, brokers={1: BROKER})
        self.change(lambda context: changes.create_link(context.image, "old", SETTINGS))

    def context(self) -> DecisionContext:
        return DecisionContext(self.image, BrokerConfig(), Spread())

    def change(self, decide: Callable[[DecisionContext], list[MetadataRecord]]) -> None:
        records = decide(self.context())
        self.image = apply(self.image, records, offset=self.image.offset + len(records))

    def follow(self, topic: SourceTopic, link: str = "old") -> None:
        self.change(lambda context: changes.follow_topic(context, link, topic))

    def settings(self, topic: str = "orders") -> Mapping[str, str]:
        return self.image.config(ConfigKind.TOPIC, topic)

    def epochs(self) -> list[int]:
        return [each.leader_epoch for each in self.image.topics["orders"].partitions]

    def alter(self, name: str, value: str) -> None:
        change = ConfigChange(name, ConfigOperation.SET, value)
        target = ConfigTarget(ConfigKind.TOPIC, "orders")
        self.change(lambda context: config_changes.alter(context.image, BrokerConfig(), target, [change]))
