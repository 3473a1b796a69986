"""The metadata image: everything that the brokers of a cluster agree on, as of one offset of the metadata log.

An image is immutable, and `delta.py` builds the next one, sharing all unchanged parts. A reader may therefore keep an
image indefinitely, and use `is` to detect whether a topic or a resource's settings have changed. This module contains
only data.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, KeysView, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from types import MappingProxyType
from typing import Any, Final, cast
from uuid import UUID

from sprawl.cluster.metadata.security_image import NO_SECURITY, SecurityImage
from sprawl_protocol.primitives import NO_ID

METADATA_TOPIC: Final = "__cluster_metadata"
METADATA_TOPIC_ID: Final = UUID(int=1)
"""Kafka's reserved id of the metadata topic."""
EVENTS_TOPIC: Final = "__sprawl_events"
TIER_TOPIC: Final = "__sprawl_tier"
LOAD_TOPIC: Final = "__sprawl_load"
INTERNAL_TOPICS: Final = frozenset(
    {"__consumer_offsets", "__transaction_state", "__share_group_state", EVENTS_TOPIC, TIER_TOPIC, LOAD_TOPIC}
)
SCHEMAS_TOPIC: Final = "_schemas"
"""The registry's topic. Clients may write to it, so it is not an internal topic for them."""
LOST: Final = UUID(int=1)
"""Directory ID of a replica that has lost some or all of its data. Kafka reserves this ID (KIP-858)."""
OFFLINE: Final = UUID(int=2)
"""Directory ID of a replica whose log cannot be opened, although it may be intact. Kafka reserves this ID."""
FORMER_REPLICAS: Final = "sprawl.former.replicas"
"""The name under which DescribeConfigs reports the number of replicas that a recovered topic waits for."""
CLUSTER_WIDE: Final = ""
"""The resource name of cluster-wide broker settings."""
TopicIdPartition = tuple[UUID, int]
"""A partition: the id of its topic, and its index."""


class StoredSettings(dict[str, str]):
    """The settings of one resource, as text. Images share the object until a setting changes, and never modify it."""

    __slots__ = ("_parsed",)

    def __init__(self, texts: Mapping[str, str]) -> None:
        super().__init__(texts)
        self._parsed: dict[object, Any] = {}

    def parsed[T](self, parse: Callable[[Mapping[str, str]], T]) -> T:
        """Returns the result of `parse`, which runs only once."""
        if parse not in self._parsed:
            self._parsed[parse] = parse(dict(self))  # a copy, so that no cycle keeps replaced settings alive
        return cast(T, self._parsed[parse])


NO_SETTINGS: Final = StoredSettings({})
NO_RESOURCES: Final[Mapping[str, StoredSettings]] = MappingProxyType({})


def is_own_topic(name: str | None, is_internal: bool) -> bool:
    """Returns True for the topics that the cluster creates for itself, which listings show as internal."""
    return is_internal or name == SCHEMAS_TOPIC


class ConfigKind(IntEnum):
    """Kinds of resources that have settings. The numbers are Kafka's."""

    TOPIC = 2
    BROKER = 4
    BROKER_LOGGER = 8
    """Logger levels are not stored. This resource type holds the entries of `metadata_map.py` instead."""
    CLIENT_METRICS = 16
    GROUP = 32
    LINK = 64
    """Links to other clusters. The AlterConfigs APIs cannot change them."""


@dataclass(frozen=True, slots=True)
class PartitionImage:
    index: int
    leader: int
    """-1 if there is none."""
    leader_epoch: int
    partition_epoch: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    eligible_leader_replicas: tuple[int, ...] = ()
    last_known_elr: tuple[int, ...] = ()
    """The last replica that had all committed records, while it is damaged and the partition is offline."""
    directories: tuple[UUID, ...] = ()
    """The directory id of each replica, in the order of `replicas`."""
    adding_replicas: tuple[int, ...] = ()
    removing_replicas: tuple[int, ...] = ()
    recovering: bool = False
    """True if the leader was elected uncleanly and has not recovered yet."""
    unclean_epoch: int = field(default=-1, compare=False)
    """The latest leader epoch whose leader was allowed to lack committed records, as after an unclean election or a
    recovery. It is higher than necessary on a broker that has loaded a snapshot of release 0.8.0 or earlier."""

    @property
    def lost(self) -> tuple[int, ...]:
        """The replicas that have lost data, and have not caught up yet."""
        return self._replicas_in(LOST)

    @property
    def offline(self) -> tuple[int, ...]:
        """The replicas whose logs cannot currently be opened."""
        return self._replicas_in(OFFLINE)

    def awaits(self, broker_id: int) -> bool:
        """Returns True if the partition is offline, because its last complete replica is damaged on this broker."""
        has_candidates = self.isr or self.eligible_leader_replicas
        return not has_candidates and broker_id in self.last_known_elr and broker_id in self.lost

    def directory_of(self, broker_id: int) -> UUID:
        """Returns the directory ID that is recorded for a replica, or `NO_ID` if there is none."""
        return dict(zip(self.replicas, self.directories, strict=False)).get(broker_id, NO_ID)

    def _replicas_in(self, directory: UUID) -> tuple[int, ...]:
        if directory not in self.directories:
            return ()
        return tuple(
            replica for replica, location in zip(self.replicas, self.directories, strict=True) if location == directory
        )


@dataclass(frozen=True, slots=True)
class TopicImage:
    name: str
    id: UUID
    partitions: tuple[PartitionImage, ...]
    internal: bool

    @property
    def is_own(self) -> bool:
        return is_own_topic(self.name, self.internal)


@dataclass(frozen=True, slots=True)
class ListenerImage:
    name: str
    host: str
    port: int
    security_protocol: int
    """Kafka's numbers: 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL."""


@dataclass(frozen=True, slots=True)
class BrokerImage:
    id: int
    listeners: tuple[ListenerImage, ...]
    rack: str | None
    epoch: int
    """The metadata offset of the registration, so it increases each time the broker registers."""
    fenced: bool
    incarnation: UUID
    """Id of the process; each start has a new one."""
    directories: tuple[UUID, ...] = ()
    features: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """The minimum and maximum supported level, by feature."""
    shutting_down: bool = False

    @property
    def host(self) -> str:
        return self.listeners[0].host if self.listeners else ""

    @property
    def port(self) -> int:
        return self.listeners[0].port if self.listeners else 0

    @property
    def active(self) -> bool:
        """True if the broker may lead and get replicas."""
        return not self.fenced and not self.shutting_down


@dataclass(frozen=True, slots=True, eq=False)
class TopicsChanged:
    """The topics that one delta changed. Compared by identity, because an equal delta may replace a reverted one."""

    names: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class MetadataImage:
    cluster_id: str
    controller_id: int = -1
    """Node id of the quorum's leader; -1 if unknown."""
    offset: int = -1
    """Offset of the last record in the image."""
    epoch: int = 0
    """The quorum's epoch in which that record was written."""
    topics: Mapping[str, TopicImage] = field(default_factory=dict)
    topics_by_id: Mapping[UUID, TopicImage] = field(default_factory=dict)
    brokers: Mapping[int, BrokerImage] = field(default_factory=dict)
    configs: Mapping[ConfigKind, Mapping[str, StoredSettings]] = field(default_factory=dict)
    features: Mapping[str, int] = field(default_factory=dict)
    """The level each feature is finalized at."""
    next_producer_id: int = 0
    partition_count: int = 0
    lookalikes: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Topics with '.' or '_' in their names, by the name they would have in a metric (`_` for `.`)."""
    security: SecurityImage = NO_SECURITY
    """ACLs, SCRAM credentials, quotas and delegation tokens. The same object as long as none of them changes."""
    steps: tuple[TopicsChanged, ...] = field(default=(), compare=False, repr=False)
    """The most recent changes that led to this image, oldest first. See `changed_topics`."""
    maps_version: int = field(default=-1, compare=False, repr=False)
    """Increases with every committed change to a `MetadataMap`, even one that is later undone. It differs between
    brokers."""

    def changed_topics(self, before: MetadataImage | None) -> KeysView[str]:
        """Returns the names of the topics that were created, deleted, changed or reconfigured since `before`.

        The cost is proportional to the changes, unless `before` is older than `steps`. The order is the same on every
        broker.
        """
        if before is None:
            return dict.fromkeys(self.topics).keys()
        if before.steps:
            last = before.steps[-1]
            for newer_steps, step in enumerate(reversed(self.steps)):
                if step is last:
                    since = self.steps[len(self.steps) - newer_steps :]
                    return dict.fromkeys(name for change in since for name in change.names).keys()
        return dict.fromkeys(self._different_topics(before)).keys()

    def _different_topics(self, before: MetadataImage) -> Iterator[str]:
        old, new = before.topics, self.topics
        if old is not new:
            yield from (name for name, topic in new.items() if old.get(name) is not topic)
            yield from (name for name in old if name not in new)
        old_configs, new_configs = (image.configs.get(ConfigKind.TOPIC, {}) for image in (before, self))
        if old_configs is not new_configs:
            names = (*new_configs, *old_configs)
            yield from (name for name in names if old_configs.get(name) is not new_configs.get(name))

    def config(self, kind: ConfigKind, name: str) -> StoredSettings:
        """Returns a resource's unparsed settings. For decisions, use `own_settings.py` or `settings.py` instead."""
        of_kind = self.configs.get(kind)
        return NO_SETTINGS if of_kind is None else of_kind.get(name, NO_SETTINGS)

    def revision(self, kind: ConfigKind) -> object:
        """Returns the same object for two images if no setting of this kind has changed between them."""
        return self.configs.get(kind, NO_RESOURCES)

    def configured(self, kind: ConfigKind) -> Iterator[str]:
        """The resources of a kind that have settings."""
        return iter(self.configs.get(kind, ()))

    def only_directory(self, broker_id: int) -> UUID:
        """Returns the id of the broker's only log directory; `NO_ID` if it has none or several."""
        broker = self.brokers.get(broker_id)
        return broker.directories[0] if broker is not None and len(broker.directories) == 1 else NO_ID

    def has_new_disk(self, partition: PartitionImage, broker_id: int) -> bool:
        """Returns True if a replica's broker has another data directory than when the replica was last in sync."""
        recorded = partition.directory_of(broker_id)
        current = self.only_directory(broker_id)
        return recorded not in (NO_ID, LOST, OFFLINE) and current not in (NO_ID, recorded)

    def partition(self, topic_id: UUID, index: int) -> PartitionImage | None:
        topic = self.topics_by_id.get(topic_id)
        if topic is None or not 0 <= index < len(topic.partitions):
            return None
        return topic.partitions[index]


@dataclass(frozen=True, slots=True)
class Move:
    """The replicas of a partition and their target during a move (KIP-455).

    During a move, `replicas` holds the target followed by the replicas to remove, and all of them fetch. The move is
    done once the target can serve the partition alone:

    - Every added replica is in sync.
    - Every other target replica whose broker is alive is in sync too, so that an early end costs no redundancy.
    - The in-sync set does not fall below min.insync.replicas.

    The other replicas are then removed together.
    """

    replicas: tuple[int, ...]
    adding: tuple[int, ...] = ()
    removing: tuple[int, ...] = ()

    @classmethod
    def of(cls, partition: PartitionImage) -> Move:
        return cls(partition.replicas, partition.adding_replicas, partition.removing_replicas)

    @property
    def under_way(self) -> bool:
        return bool(self.adding or self.removing)

    @property
    def target(self) -> tuple[int, ...]:
        return tuple(replica for replica in self.replicas if replica not in self.removing)

    @property
    def original(self) -> tuple[int, ...]:
        """Returns the replicas before the move. Their original order is lost."""
        return tuple(replica for replica in self.replicas if replica not in self.adding)

    def to(self, target: Sequence[int]) -> Move:
        """Returns the move with a new target, dropping any adding replicas that are not part of it."""
        before = self.original
        removing = tuple(replica for replica in before if replica not in target)
        return Move((*target, *removing), tuple(replica for replica in target if replica not in before), removing)

    def keeping(self, brokers: Sequence[int]) -> Move:
        """Postpones the removal of these replicas, so that the move stays in progress."""
        kept = tuple(broker for broker in brokers if broker not in self.replicas)
        return Move((*self.replicas, *kept), self.adding, (*self.removing, *kept)) if kept else self

    def cancelled(self) -> Move:
        return Move(self.original)

    def settled(self, in_sync: Sequence[int], active: Callable[[int], bool], min_insync_replicas: int) -> Move:
        """Returns what remains of the move for a given ISR. A completed move has no adding or removing replicas."""
        if not self.under_way:
            return self
        target = self.target
        in_sync_target = [replica for replica in target if replica in in_sync]
        required = [replica for replica in target if replica in self.adding or active(replica)]
        min_isr = min(len(in_sync), min_insync_replicas, len(target))
        is_complete = bool(in_sync_target) and set(required) <= set(in_sync_target) and len(in_sync_target) >= min_isr
        return Move(target) if is_complete else self
