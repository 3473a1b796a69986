"""Images of a topic `t` on brokers 1 to 6, built from what a test says of each partition."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from uuid import UUID

from sprawl.base.contract.replica_status import ReplicaExtent, ReplicaReport, ReplicaStatus, ReportOutcome
from sprawl.cluster.controller.demotion import mark_slow
from sprawl.cluster.controller.elections import Election, ElectionType
from sprawl.cluster.controller.isr_changes import ANY_EPOCH, IsrChange
from sprawl.cluster.controller.leadership import LeadershipRules
from sprawl.cluster.controller.unclean_choice import ReplicaSurvey, choose_unclean_leader
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.features import REGISTERED
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage, PartitionImage, TopicImage
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl_protocol.errors import ApiError

TOPIC = UUID(int=7)


def directory(broker: int) -> UUID:
    return UUID(int=200 + broker)


def at(replicas: Sequence[int], leader: int, isr: Sequence[int]) -> PartitionImage:
    """Returns a partition at leader epoch 4; `placed` sets its number."""
    return PartitionImage(0, leader, 4, 10, tuple(replicas), tuple(isr), directories=tuple(map(directory, replicas)))


def placed(*partitions: PartitionImage, fenced: Collection[int] = ()) -> MetadataImage:
    brokers = {
        each: BrokerImage(each, (), None, each, each in fenced, UUID(int=100 + each), (directory(each),))
        for each in range(1, 7)
    }
    numbered = []
    for index, each in enumerate(partitions):
        numbered.append(
            PartitionImage(index, each.leader, 4, 10, each.replicas, each.isr, directories=each.directories)
        )
    topic = TopicImage("t", TOPIC, tuple(numbered), internal=False)
    return MetadataImage("cluster", offset=10, topics={"t": topic}, topics_by_id={TOPIC: topic}, brokers=brokers)


def then(image: MetadataImage, records: Sequence[MetadataRecord]) -> MetadataImage:
    return apply(image, records, offset=image.offset + len(records))


def first(image: MetadataImage) -> PartitionImage:
    return image.topics["t"].partitions[0]


def isr_change(image: MetadataImage, isr: Sequence[int]) -> IsrChange:
    """Returns the request that the leader of the first partition would send."""
    now = first(image)
    return IsrChange(TOPIC, 0, now.leader_epoch, now.partition_epoch, tuple((each, ANY_EPOCH) for each in isr))


def rules(min_isr: int = 1, *, unclean: bool = False) -> LeadershipRules:
    return LeadershipRules(min_isr, unclean_elections=unclean)


def report(
    broker: int, end: int = 10, last_epoch: int = 1, *, start: int = 0, leader_epoch: int = 4, **fields
) -> ReplicaReport:
    """Returns a broker's report of its open replica of the first partition."""
    extent = ReplicaExtent(start=start, end=end, last_epoch=last_epoch if end else -1, leader_epoch=leader_epoch)
    status = ReplicaStatus(topic_id=TOPIC, partition=0, extent=extent, **fields)
    return ReplicaReport(broker, ReportOutcome.REPORTED, (status,))


def unclean_request(image: MetadataImage, reports: Sequence[ReplicaReport] | None = None) -> Election:
    """Returns a prepared unclean election of the first partition. By default, all replicas have the same offsets."""
    topic = image.topics_by_id[TOPIC]
    partition = topic.partitions[0]
    if reports is None:
        epoch = partition.leader_epoch
        reports = [
            report(broker, leader_epoch=epoch, is_damaged=broker in partition.lost) for broker in partition.replicas
        ]
    try:
        choice = choose_unclean_leader(image, topic, partition, ReplicaSurvey(reports))
    except ApiError as error:
        return Election(topic.name, 0, ElectionType.UNCLEAN, error)
    return Election(topic.name, 0, ElectionType.UNCLEAN, choice)


def with_slow(slow: set[int], *partitions: PartitionImage) -> MetadataImage:
    image = placed(*partitions)
    image = replace(image, brokers={id_: replace(broker, features=REGISTERED) for id_, broker in image.brokers.items()})
    return then(image, mark_slow(image, slow, dict.fromkeys(slow, 400.0)))
