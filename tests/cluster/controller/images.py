"""A small metadata image, and the controller's rules for it."""

from __future__ import annotations

from uuid import UUID

from sprawl.cluster.controller import brokers
from sprawl.cluster.controller.brokers import BrokerRegistration
from sprawl.cluster.controller.leadership import LeadershipRules
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import ListenerImage, MetadataImage, TopicImage
from sprawl.cluster.metadata.records import MetadataRecord

IMAGE = MetadataImage("cluster", offset=10, features={"metadata.version": 29})
FIRST = BrokerRegistration(
    id=1,
    cluster_id="cluster",
    incarnation=UUID(int=100),
    listeners=(ListenerImage("PLAINTEXT", "a", 9092, 0),),
    directories=(UUID(int=200),),
    rack="r1",
)


def rules(topic: TopicImage) -> LeadershipRules:
    return LeadershipRules(1, unclean_elections=False)


def then(image: MetadataImage, records: list[MetadataRecord]) -> MetadataImage:
    return apply(image, records, offset=image.offset + len(records))


def alive(image: MetadataImage, *registrations: BrokerRegistration) -> MetadataImage:
    for each in registrations:
        image = then(image, brokers.register(image, each, rules))
        image = then(image, brokers.unfence(image, each.id, image.brokers[each.id].epoch, rules))
    return image
