"""A cluster's metadata, on which the tests run the healing decisions step by step."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from uuid import UUID

from sprawl.broker.healing.healing import EndGrowth, Healing, HealingAction, MovePartition, SetRamp
from sprawl.cluster.controller import brokers, elections
from sprawl.cluster.controller.brokers import RAMP
from sprawl.cluster.controller.demotion import mark_slow
from sprawl.cluster.controller.isr_changes import IsrChange, alter_partition
from sprawl.cluster.controller.leadership import LeadershipRules
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.features import REGISTERED
from sprawl.cluster.metadata.image import ConfigKind, ListenerImage, MetadataImage
from sprawl.cluster.metadata.records import ConfigRecord, MetadataRecord, PartitionRecord, TopicRecord
from tests.cluster.controller.images import FIRST, IMAGE

TOPIC = UUID(int=7)
GRACE, STEP = 600.0, 60.0


def rules(_: object) -> LeadershipRules:
    return LeadershipRules(1, unclean_elections=False)


class World:
    def __init__(self, nodes: int, replicas: Iterable[tuple[int, ...]], at_once: int = 100) -> None:
        self.image: MetadataImage = IMAGE
        self.now = 0.0
        self.healing = self.controller(at_once)
        for node in range(1, nodes + 1):
            self.join(node)
        self.then([TopicRecord(name="orders", topic_id=TOPIC)])
        for index, nodes_of in enumerate(replicas):
            record = PartitionRecord(partition_id=index, topic_id=TOPIC, replicas=list(nodes_of), isr=list(nodes_of))
            self.then([replace_fields(record, leader=nodes_of[0])])

    @staticmethod
    def controller(at_once: int = 100) -> Healing:
        return Healing(lambda broker: str(broker.id), grace=GRACE, step=STEP, at_once=at_once)

    def then(self, records: list[MetadataRecord]) -> None:
        self.image = apply(self.image, records, offset=self.image.offset + len(records))

    def join(self, node: int, *labels: ListenerImage) -> None:
        registration = replace(
            FIRST,
            id=node,
            incarnation=UUID(int=100 + node),
            directories=(UUID(int=200 + node),),
            listeners=(ListenerImage("PLAINTEXT", f"h{node}", 9092, 0), *labels),
            rack=None,
        )
        self.then(brokers.register(self.image, registration, rules))
        self.then(brokers.unfence(self.image, node, self.image.brokers[node].epoch, rules))

    def fence(self, node: int) -> None:
        self.then(brokers.fence(self.image, node, rules))

    def set(self, node: int, key: str, value: str | None) -> None:
        self.then([ConfigRecord(resource_type=ConfigKind.BROKER, resource_name=str(node), name=key, value=value)])

    def limp(self, *nodes: int) -> None:
        """Exactly these nodes have stepped aside from now on."""
        upgraded = {node: replace(broker, features=REGISTERED) for node, broker in self.image.brokers.items()}
        self.image = replace(self.image, brokers=upgraded)
        self.then(mark_slow(self.image, set(nodes), dict.fromkeys(nodes, 400.0)))

    def set_topic(self, topic: str, key: str, value: str | None) -> None:
        self.then([ConfigRecord(resource_type=ConfigKind.TOPIC, resource_name=topic, name=key, value=value)])

    def step(self) -> list[HealingAction]:
        """Ask, do it, and let every copy catch up at once."""
        actions = self.healing.actions(self.image, self.now)
        for action in actions:
            match action:
                case MovePartition():
                    self.then(elections.reassign(self.image, action.reassignment, rules))
                    self.caught_up(action.reassignment.partition)
                case EndGrowth():
                    self.then([wanted.end() for wanted in action.notes])
                case SetRamp():
                    self.set(action.broker_id, RAMP, None if action.percent is None else str(action.percent))
        return actions

    def caught_up(self, index: int) -> None:
        partition = self.image.topics["orders"].partitions[index]
        members = [each for each in partition.replicas if self.image.brokers[each].active]
        isr = tuple((each, self.image.brokers[each].epoch) for each in members)
        change = IsrChange(TOPIC, index, partition.leader_epoch, partition.partition_epoch, isr)
        self.then(alter_partition(self.image, partition.leader, change, rules))

    def until_quiet(self) -> list[HealingAction]:
        done: list[HealingAction] = []
        for _ in range(100):
            actions = self.step()
            if not actions and self.now > 2000:
                return done
            done += actions
            self.now += STEP
        raise AssertionError("it never comes to rest")

    @property
    def held(self) -> Counter[int]:
        return Counter(each for partition in self.image.topics["orders"].partitions for each in partition.replicas)


def replace_fields(record: PartitionRecord, *, leader: int) -> PartitionRecord:
    record.leader = leader
    record.leader_epoch = record.partition_epoch = 0
    record.directories = [UUID(int=200 + each) for each in record.replicas]
    return record


THREE = [(1, 2, 3), (2, 3, 1), (3, 1, 2)] * 4
