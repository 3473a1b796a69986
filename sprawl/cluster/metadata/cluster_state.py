"""Lists all of a cluster's state besides users' records, and what happens to each item in a restore.

The backup copies the `RESTORED` items, `cluster restore` reports the others, and the controller protects the topics of
all. `tests/cluster/metadata/test_cluster_state.py` fails if an internal topic, a metadata record or a kind of setting
is not listed here.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from sprawl.cluster.metadata import records
from sprawl.cluster.metadata.deleted_topics import deleted_topics
from sprawl.cluster.metadata.features import LINKS
from sprawl.cluster.metadata.image import EVENTS_TOPIC, LOAD_TOPIC, SCHEMAS_TOPIC, TIER_TOPIC, ConfigKind, MetadataImage
from sprawl.cluster.metadata.metadata_map import MetadataMap
from sprawl.cluster.metadata.own_settings import (
    OwnTopicSettings,
)
from sprawl.cluster.metadata.records import ConfigRecord, MetadataRecord
from sprawl.cluster.metadata.snapshots import records_of_image

_SCHEMA_IDS: Final = MetadataMap("schema ids", key_type=str, value_type=int)
_FLOOR: Final = "floor"


class AfterRestore(StrEnum):
    RESTORED = "restored"
    NEW = "new"
    """The restored cluster generates this state from scratch."""
    LOST = "lost"


@dataclass(frozen=True, slots=True)
class StateItem:
    key: str
    """Backups store the key, and `cluster restore` prints it. It must not change."""
    holds: str
    after_restore: AfterRestore
    advice: str = ""
    """The consequence if a restore lacks the item, and the next step."""
    topic: str = ""
    records: tuple[type[MetadataRecord], ...] = ()
    settings: tuple[ConfigKind, ...] = ()
    verbatim: bool = False
    """True if the backup has the item's records as they are. Backups of version 0.2.0 and older lack these items."""
    names: Callable[[MetadataImage], Iterable[str]] | None = None
    """Returns the names of the resources that a restore loses."""


_RESTORED, _NEW, _LOST = AfterRestore.RESTORED, AfterRestore.NEW, AfterRestore.LOST
CLUSTER_STATE: Final = (
    StateItem(
        "topics",
        "topics with their partitions and settings",
        _RESTORED,
        records=(records.TopicRecord, records.RemoveTopicRecord, records.PartitionRecord),
        settings=(ConfigKind.TOPIC,),
    ),
    StateItem(
        "settings",
        "settings of brokers, groups and client metrics",
        _RESTORED,
        records=(ConfigRecord,),
        settings=(ConfigKind.BROKER, ConfigKind.CLIENT_METRICS, ConfigKind.GROUP),
    ),
    StateItem("producer-ids", "the next producer ID", _RESTORED, records=(records.ProducerIdsRecord,)),
    StateItem("tier", "the locations of all records in the cloud tier", _RESTORED, topic=TIER_TOPIC),
    StateItem("offsets", "the committed offsets of all groups", _RESTORED, topic="__consumer_offsets"),
    StateItem(
        "schemas",
        "the schemas of records",
        _RESTORED,
        "records that use lost schemas cannot be decoded until you register the schemas in IMPORT mode with their "
        "former IDs",
        topic=SCHEMAS_TOPIC,
    ),
    StateItem(
        "features",
        "feature levels",
        _RESTORED,
        "the cluster uses the latest feature levels",
        records=(records.FeatureLevelRecord,),
        verbatim=True,
    ),
    StateItem(
        "acls",
        "access rules",
        _RESTORED,
        "add them again before clients connect",
        records=(records.AccessControlEntryRecord, records.RemoveAccessControlEntryRecord),
        verbatim=True,
    ),
    StateItem(
        "users",
        "SCRAM users and delegation tokens",
        _RESTORED,
        "create them again",
        records=(
            records.UserScramCredentialRecord,
            records.RemoveUserScramCredentialRecord,
            records.DelegationTokenRecord,
            records.RemoveDelegationTokenRecord,
        ),
        verbatim=True,
    ),
    StateItem("quotas", "quotas", _RESTORED, "set them again", records=(records.ClientQuotaRecord,), verbatim=True),
    StateItem(
        "nodes",
        "the cluster's ID and secret, its brokers, leaders and replicas",
        _NEW,
        records=(
            records.RegisterBrokerRecord,
            records.UnregisterBrokerRecord,
            records.BrokerRegistrationChangeRecord,
            records.FenceBrokerRecord,
            records.UnfenceBrokerRecord,
            records.PartitionChangeRecord,
            records.NoOpRecord,
        ),
    ),
    StateItem(
        "share-groups",
        "the progress of all share groups",
        _RESTORED,
        "before their workers start, set their offsets with `share seek`, or they may skip or repeat records",
        topic="__share_group_state",
    ),
    StateItem(
        "transactions",
        "the state of all transactions",
        _LOST,
        "restart transactional producers",
        topic="__transaction_state",
    ),
    StateItem(
        "links",
        "links to other clusters",
        _LOST,
        "their mirrors are read-only until you create the links again",
        settings=(ConfigKind.LINK,),
        names=lambda image: image.configured(ConfigKind.LINK),
    ),
    StateItem(
        "deleted-topics",
        "deleted topics that could be undeleted",
        _LOST,
        "they cannot be undeleted",
        settings=(ConfigKind.BROKER_LOGGER,),
        names=lambda image: (deleted.name for deleted in deleted_topics(image) if not deleted.obstacle),
    ),
    StateItem("events", "the history of events and the audit trail", _LOST, "it starts empty", topic=EVENTS_TOPIC),
    StateItem("loads", "the load history", _LOST, "forecasts are trained from scratch", topic=LOAD_TOPIC),
)
STATE_TOPICS: Final[Mapping[str, StateItem]] = {item.topic: item for item in CLUSTER_STATE if item.topic}
"""The topics that nodes create and write for themselves, by name."""
RESTORED_SETTINGS: Final = tuple(
    kind for item in CLUSTER_STATE if item.after_restore is _RESTORED for kind in item.settings
)
_VERBATIM: Final = tuple(kind for item in CLUSTER_STATE if item.verbatim for kind in item.records)


def is_protected(topic: str, own: OwnTopicSettings) -> bool:
    """Returns True if clients must not delete the topic or its records."""
    return topic in STATE_TOPICS if own.protection is None else own.protection


def verbatim_records(image: MetadataImage) -> list[MetadataRecord]:
    """Returns the records that the backup copies. It omits the feature level for links, which are not restored."""
    features = {name: level for name, level in image.features.items() if name != LINKS}
    without_topics = replace(image, topics={}, configs={}, features=features)
    return [record for record in records_of_image(without_topics) if isinstance(record, _VERBATIM)]


def lost_names(image: MetadataImage) -> dict[str, tuple[str, ...]]:
    """Returns the names of the resources that a restore would lose, by `StateItem.key`."""
    return {item.key: tuple(sorted(set(item.names(image)))) for item in CLUSTER_STATE if item.names is not None}


def schema_id_floor(image: MetadataImage) -> int:
    """Returns the ID above which new schemas are numbered, because records may still refer to lost schemas."""
    return _SCHEMA_IDS.get(image, _FLOOR) or 0


def schema_id_floor_record(floor: int) -> MetadataRecord:
    return _SCHEMA_IDS.put(_FLOOR, floor)
