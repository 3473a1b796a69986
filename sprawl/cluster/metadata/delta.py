"""Applies metadata records to an image and returns the next image.

The old image stays unchanged. The cost follows the size of the change, except that each touched map is copied once per
delta (one change among 10,000 topics: 0.09 ms), and so are the partitions of a touched topic (10,000: 0.04 ms). A
record that does not fit the image, such as a change to a missing topic, is a bug or a damaged log: `DeltaError`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any, Final
from uuid import UUID

from sprawl.cluster.metadata.image import (
    INTERNAL_TOPICS,
    BrokerImage,
    ConfigKind,
    ListenerImage,
    MetadataImage,
    PartitionImage,
    StoredSettings,
    TopicImage,
    TopicsChanged,
)
from sprawl.cluster.metadata.records import (
    NO_CHANGE,
    NO_LEADER,
    BrokerRegistrationChangeRecord,
    ConfigRecord,
    FeatureLevelRecord,
    FenceBrokerRecord,
    MetadataRecord,
    NoOpRecord,
    PartitionChangeRecord,
    PartitionRecord,
    ProducerIdsRecord,
    RegisterBrokerRecord,
    RemoveTopicRecord,
    TopicRecord,
    UnfenceBrokerRecord,
    UnregisterBrokerRecord,
)
from sprawl.cluster.metadata.security_image import CopyOnWrite, SecurityDelta


class DeltaError(Exception):
    """A record that cannot follow the records before it."""


_MAX_EARLIER_CHANGES: Final = 31
"""Number of earlier topic changes that an image retains. A reader that lags further compares all topics."""


def apply(
    image: MetadataImage, records: Iterable[MetadataRecord], *, offset: int, epoch: int | None = None
) -> MetadataImage:
    """Returns a new image with the records applied. Raises `DeltaError`."""
    delta = ImageDelta(image)
    for record in records:
        delta.add(record)
    return delta.finish(offset, image.epoch if epoch is None else epoch)


def metric_name(topic: str) -> str:
    """Returns a topic's name in metrics, which do not distinguish '.' from '_'."""
    return topic.replace(".", "_")


class ImageDelta:
    def __init__(self, image: MetadataImage) -> None:
        self._image = image
        self._topics = CopyOnWrite(image.topics)
        self._topics_by_id = CopyOnWrite(image.topics_by_id)
        self._partitions: dict[UUID, list[PartitionImage]] = {}
        self._brokers = CopyOnWrite(image.brokers)
        self._settings: dict[tuple[ConfigKind, str], dict[str, str]] = {}
        self._features = CopyOnWrite(image.features)
        self._lookalikes = CopyOnWrite(image.lookalikes)
        self._next_producer_id = image.next_producer_id
        self._partition_count = image.partition_count
        self._changed_topics: dict[str, None] = {}
        """The names of the changed topics, as an ordered set."""
        self._security: SecurityDelta | None = None

    def add(self, record: MetadataRecord) -> None:
        """Raises `DeltaError`."""
        _APPLY.get(type(record), ImageDelta.security)(self, record)

    def finish(self, offset: int, epoch: int) -> MetadataImage:
        image = self._image
        for topic_id, partitions in self._partitions.items():
            self._put_topic(replace(self._topics_by_id.current[topic_id], partitions=tuple(partitions)))
        configs = self._configs()
        steps = image.steps
        if self._changed_topics:
            steps = (*steps[-_MAX_EARLIER_CHANGES:], TopicsChanged(tuple(self._changed_topics)))
        is_snapshot = image.offset < 0  # it hides the changes before it
        has_map_entries = any(kind is ConfigKind.BROKER_LOGGER for kind, _ in self._settings)
        return replace(
            image,
            offset=offset,
            epoch=epoch,
            topics=self._topics.current,
            topics_by_id=self._topics_by_id.current,
            brokers=self._brokers.current,
            configs=configs,
            features=self._features.current,
            lookalikes=self._lookalikes.current,
            next_producer_id=self._next_producer_id,
            partition_count=self._partition_count,
            security=image.security if self._security is None else self._security.finish(),
            steps=steps,
            maps_version=offset if has_map_entries or is_snapshot else image.maps_version,
        )

    # Topics and partitions

    def topic(self, record: TopicRecord) -> None:
        if record.name in self._topics.current or record.topic_id in self._topics_by_id.current:
            raise DeltaError(f"topic {record.name!r} ({record.topic_id}) already exists")
        self._put_topic(TopicImage(record.name, record.topic_id, (), record.name in INTERNAL_TOPICS))
        if "_" in (normalized := metric_name(record.name)):
            self._lookalikes.put(normalized, self._lookalikes.current.get(normalized, frozenset()) | {record.name})

    def _put_topic(self, topic: TopicImage) -> None:
        self._topics.mutable()[topic.name] = self._topics_by_id.mutable()[topic.id] = topic
        self._changed_topics[topic.name] = None

    def remove_topic(self, record: RemoveTopicRecord) -> None:
        topic = self._topics_by_id.mutable().pop(record.topic_id, None)
        if topic is None:
            raise DeltaError(f"cannot remove the topic with ID {record.topic_id}, which does not exist")
        del self._topics.mutable()[topic.name]
        self._changed_topics[topic.name] = None
        changed_partitions = self._partitions.pop(topic.id, None)
        self._partition_count -= len(topic.partitions if changed_partitions is None else changed_partitions)
        self._settings[(ConfigKind.TOPIC, topic.name)] = {}
        if "_" in (normalized := metric_name(topic.name)):
            self._lookalikes.put(normalized, self._lookalikes.current.get(normalized, frozenset()) - {topic.name})

    def partition(self, record: PartitionRecord) -> None:
        partitions = self._mutable_partitions(record.topic_id)
        if record.partition_id != len(partitions):
            raise DeltaError(
                f"partition {record.partition_id} of topic {record.topic_id} cannot follow {len(partitions)} others"
            )
        partitions.append(
            PartitionImage(
                index=record.partition_id,
                leader=record.leader,
                leader_epoch=record.leader_epoch,
                partition_epoch=record.partition_epoch,
                replicas=tuple(record.replicas),
                isr=tuple(record.isr),
                eligible_leader_replicas=tuple(record.eligible_leader_replicas or ()),
                last_known_elr=tuple(record.last_known_elr or ()),
                directories=tuple(record.directories),
                adding_replicas=tuple(record.adding_replicas),
                removing_replicas=tuple(record.removing_replicas),
                recovering=record.leader_recovery_state == 1,
                unclean_epoch=_serving_epoch(record) if record.unclean_epoch < 0 else record.unclean_epoch,
            )
        )
        self._partition_count += 1

    def partition_change(self, record: PartitionChangeRecord) -> None:
        partitions = self._mutable_partitions(record.topic_id)
        if not 0 <= record.partition_id < len(partitions):
            raise DeltaError(
                f"cannot change partition {record.partition_id} of topic {record.topic_id}: the partition does not "
                "exist"
            )
        before = partitions[record.partition_id]
        sets_leader = record.leader != NO_CHANGE
        after = PartitionImage(  # `replace` takes twice as long, and there may be thousands
            before.index,
            leader=record.leader if sets_leader else before.leader,
            leader_epoch=before.leader_epoch + sets_leader if record.leader_epoch < 0 else record.leader_epoch,
            partition_epoch=before.partition_epoch + 1,
            replicas=_updated(record.replicas, before.replicas),
            isr=_updated(record.isr, before.isr),
            eligible_leader_replicas=_updated(record.eligible_leader_replicas, before.eligible_leader_replicas),
            last_known_elr=_updated(record.last_known_elr, before.last_known_elr),
            directories=_updated(record.directories, before.directories),
            adding_replicas=_updated(record.adding_replicas, before.adding_replicas),
            removing_replicas=_updated(record.removing_replicas, before.removing_replicas),
            recovering=before.recovering if record.leader_recovery_state < 0 else record.leader_recovery_state == 1,
            unclean_epoch=before.unclean_epoch,
        )
        if record.leader_epoch >= 0 or _is_unclean(before, after):  # only recoveries and links skip epochs
            after = replace(after, unclean_epoch=_serving_epoch(after))
        partitions[record.partition_id] = after

    # Settings, features, producer ids

    def config(self, record: ConfigRecord) -> None:
        try:
            kind = ConfigKind(record.resource_type)
        except ValueError:
            raise DeltaError(f"settings of unknown resource type {record.resource_type}") from None
        key = (kind, record.resource_name)
        settings = self._settings.get(key)
        if settings is None:
            settings = self._settings[key] = dict(self._image.config(kind, record.resource_name))
        if record.value is None:
            settings.pop(record.name, None)
        else:
            settings[record.name] = record.value

    def feature_level(self, record: FeatureLevelRecord) -> None:
        self._features.put(record.name, record.feature_level)

    def producer_ids(self, record: ProducerIdsRecord) -> None:
        if record.next_producer_id <= self._next_producer_id:
            raise DeltaError(f"producer IDs would decrease from {self._next_producer_id} to {record.next_producer_id}")
        self._next_producer_id = record.next_producer_id

    def no_op(self, record: NoOpRecord) -> None:
        pass

    def security(self, record: MetadataRecord) -> None:
        if self._security is None:
            self._security = SecurityDelta(self._image.security)
        try:
            self._security.apply(record)
        except KeyError as missing:
            raise DeltaError(f"{type(record).__name__} removes {missing}, which does not exist") from None
        except ValueError as problem:
            raise DeltaError(f"{type(record).__name__}: {problem}") from None

    # Brokers

    def register_broker(self, record: RegisterBrokerRecord) -> None:
        self._brokers.mutable()[record.broker_id] = BrokerImage(
            id=record.broker_id,
            listeners=tuple(
                ListenerImage(endpoint.name, endpoint.host, endpoint.port, endpoint.security_protocol)
                for endpoint in record.end_points
            ),
            rack=record.rack,
            epoch=record.broker_epoch,
            fenced=record.fenced,
            incarnation=record.incarnation_id,
            directories=tuple(record.log_dirs),
            features={
                feature.name: (feature.min_supported_version, feature.max_supported_version)
                for feature in record.features
            },
            shutting_down=record.in_controlled_shutdown,
        )

    def unregister_broker(self, record: UnregisterBrokerRecord) -> None:
        self._registered_broker(record.broker_id, record.broker_epoch)
        del self._brokers.mutable()[record.broker_id]

    def fence_broker(self, record: FenceBrokerRecord) -> None:
        self._brokers.mutable()[record.id] = replace(self._registered_broker(record.id, record.epoch), fenced=True)

    def unfence_broker(self, record: UnfenceBrokerRecord) -> None:
        self._brokers.mutable()[record.id] = replace(self._registered_broker(record.id, record.epoch), fenced=False)

    def broker_change(self, record: BrokerRegistrationChangeRecord) -> None:
        broker = self._registered_broker(record.broker_id, record.broker_epoch)
        self._brokers.mutable()[broker.id] = replace(
            broker,
            fenced=broker.fenced if record.fenced == 0 else record.fenced > 0,
            shutting_down=broker.shutting_down or record.in_controlled_shutdown == 1,
            directories=tuple(record.log_dirs) or broker.directories,
        )

    # Copies that the delta changes

    def _registered_broker(self, broker_id: int, epoch: int) -> BrokerImage:
        broker = self._brokers.current.get(broker_id)
        if broker is None or broker.epoch != epoch:
            raise DeltaError(f"broker {broker_id} is not registered with epoch {epoch}")
        return broker

    def _mutable_partitions(self, topic_id: UUID) -> list[PartitionImage]:
        partitions = self._partitions.get(topic_id)
        if partitions is None:
            topic = self._topics_by_id.current.get(topic_id)
            if topic is None:
                raise DeltaError(f"no topic has the ID {topic_id}")
            partitions = self._partitions[topic_id] = list(topic.partitions)
        return partitions

    def _configs(self) -> Mapping[ConfigKind, Mapping[str, StoredSettings]]:
        configs = CopyOnWrite(self._image.configs)
        by_kind = {kind: CopyOnWrite(configs.current.get(kind, {})) for kind, _ in self._settings}
        for (kind, name), settings in self._settings.items():
            if settings != self._image.config(kind, name):
                by_kind[kind].put(name, StoredSettings(settings))
                configs.put(kind, by_kind[kind].current)
                if kind is ConfigKind.TOPIC:
                    self._changed_topics[name] = None
        return configs.current


def _updated[V](value: list[V] | None, before: tuple[V, ...]) -> tuple[V, ...]:
    return before if value is None else tuple(value)


_APPLY: Final[Mapping[type[MetadataRecord], Callable[[ImageDelta, Any], None]]] = {
    RegisterBrokerRecord: ImageDelta.register_broker,
    UnregisterBrokerRecord: ImageDelta.unregister_broker,
    TopicRecord: ImageDelta.topic,
    PartitionRecord: ImageDelta.partition,
    ConfigRecord: ImageDelta.config,
    PartitionChangeRecord: ImageDelta.partition_change,
    FenceBrokerRecord: ImageDelta.fence_broker,
    UnfenceBrokerRecord: ImageDelta.unfence_broker,
    RemoveTopicRecord: ImageDelta.remove_topic,
    FeatureLevelRecord: ImageDelta.feature_level,
    ProducerIdsRecord: ImageDelta.producer_ids,
    BrokerRegistrationChangeRecord: ImageDelta.broker_change,
    NoOpRecord: ImageDelta.no_op,
}


def _is_unclean(before: PartitionImage, after: PartitionImage) -> bool:
    """Returns True if a change relies only on replicas that were not known to have all committed records."""
    if before.leader != NO_LEADER and not after.recovering:
        return False
    candidates = {*after.isr, *after.eligible_leader_replicas}
    return bool(candidates) and candidates.isdisjoint((*before.isr, *before.eligible_leader_replicas))


def _serving_epoch(partition: PartitionImage | PartitionRecord) -> int:
    """Returns the epoch of the current leader, or of the next one if there is none."""
    return partition.leader_epoch + (partition.leader == NO_LEADER)
