"""Builds load reports, and the metadata to which they refer."""

from __future__ import annotations

from uuid import UUID

from sprawl.cluster.metadata.image import BrokerImage, MetadataImage, PartitionImage, TopicImage
from sprawl.intelligence.load.meter import PartitionTraffic, Span
from sprawl.intelligence.load.report import pack

ORDERS, USERS = UUID(int=7), UUID(int=8)
MINUTE = 29_000_000


def image(*leaders: int) -> MetadataImage:
    partitions = tuple(PartitionImage(index, leader, 1, 1, (1, 2), (1, 2)) for index, leader in enumerate(leaders))
    topic = TopicImage("orders", ORDERS, partitions, internal=False)
    brokers = {node: BrokerImage(node, (), None, 1, fenced=False, incarnation=UUID(int=node)) for node in (1, 2)}
    return MetadataImage("a", topics={"orders": topic}, topics_by_id={ORDERS: topic}, brokers=brokers)


def told(node: int, minute: int, partitions: dict[int, PartitionTraffic], cpu: float | None = None) -> bytes:
    return pack(node, minute, Span(60, cpu, {(ORDERS, index): each for index, each in partitions.items()}))


def busy(rate: float, requests: float = 0) -> PartitionTraffic:
    return PartitionTraffic(int(60 * rate), 0, int(60 * requests), 0)
