"""Rules that an operator sets for topics, in place of Kafka's policy classes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from sprawl.config.broker import BrokerConfig
from sprawl.config.definitions import InvalidValueError
from sprawl.config.delays import DELIVER_AFTER, DELIVER_TO
from sprawl.config.topics import TOPIC_DEFINITIONS, TopicConfig
from sprawl.config.validation import SWITCHES
from sprawl.metadata.capabilities import Capability, supports
from sprawl.metadata.cluster_state import PROTECTION, STATE_TOPICS, is_protected
from sprawl.metadata.image import BrokerImage, ConfigKind, MetadataImage
from sprawl.metadata.mirrors import FOLLOWED, LINK, LINKS_OWN
from sprawl.metadata.records import ConfigRecord, MetadataRecord, PartitionRecord
from sprawl_protocol.errors import ApiError, ErrorCode


def without_repeated_defaults(
    broker: BrokerConfig, present: Mapping[str, str], wanted: Mapping[str, str]
) -> dict[str, str]:
    """Returns `wanted` without the defaults of settings that clients may not add to this topic.

    Tools describe a topic and send all its values back, to change one value or to create the topic again."""
    guarded = {*LINKS_OWN, DELIVER_TO, DELIVER_AFTER, *(FOLLOWED if LINK in present else ())} - present.keys()
    if guarded.isdisjoint(wanted):
        return dict(wanted)
    defaults = TopicConfig.accepted({}, broker)
    return {name: text for name, text in wanted.items() if not (name in guarded and _is_default(defaults, name, text))}


def _is_default(defaults: TopicConfig, name: str, text: str) -> bool:
    try:
        return bool(TOPIC_DEFINITIONS[name].parse(text) == defaults.value_of(name))
    except InvalidValueError:
        return False


def check_new_topic(broker: BrokerConfig, name: str, records: Sequence[MetadataRecord]) -> None:
    """`records` create the topic. Raises `ApiError`."""
    partitions = [record for record in records if isinstance(record, PartitionRecord)]
    check_partition_count(broker, name, len(partitions))
    settings = {record.name: record.value for record in records if isinstance(record, ConfigRecord)}
    replicas = min(len(partition.replicas) for partition in partitions)
    least = broker.sprawl_topic_replicas_min
    if replicas < least and name not in STATE_TOPICS and settings.get("diskless.enable") != "true":
        raise ApiError(
            ErrorCode.POLICY_VIOLATION,
            f"Topic '{name}' would have {replicas} replica(s), but sprawl.topic.replicas.min is {least}: ask for a "
            f"replication factor of at least {least}.",
        )


def check_partition_count(broker: BrokerConfig, name: str, count: int) -> None:
    """Raises `ApiError`."""
    most = broker.sprawl_topic_partitions_max
    if count > most and name not in STATE_TOPICS:
        raise ApiError(
            ErrorCode.POLICY_VIOLATION,
            f"Topic '{name}' would have {count} partitions, but sprawl.topic.partitions.max is {most}: ask for fewer.",
        )


def check_validation(
    brokers: Iterable[BrokerImage], name: str, present: Mapping[str, str], wanted: Mapping[str, str]
) -> None:
    """Refuses to turn on schema validation where it would not hold. Raises `ApiError`."""
    turned_on = [
        key for key in SWITCHES if wanted.get(key, "").strip().lower() == "true" and wanted[key] != present.get(key)
    ]
    if not turned_on:
        return
    if name in STATE_TOPICS:
        raise ApiError(ErrorCode.INVALID_CONFIG, f"{turned_on[0]}: the records of {name} have no schemas.")
    if older := sorted(broker.id for broker in brokers if not supports(broker, Capability.SCHEMA_VALIDATION)):
        raise ApiError(
            ErrorCode.INVALID_CONFIG,
            f"{turned_on[0]}: broker {', '.join(map(str, older))} runs an older version, which would take any record. "
            "Upgrade it first.",
        )


def check_protection(brokers: Iterable[BrokerImage], present: Mapping[str, str], wanted: Mapping[str, str]) -> None:
    """Refuses to turn on delete protection where it would not hold. Raises `ApiError`."""
    if (
        _is_protected(wanted)
        and not _is_protected(present)
        and (older := [broker.id for broker in brokers if not supports(broker, Capability.DELETE_PROTECTION)])
    ):
        raise ApiError(
            ErrorCode.INVALID_CONFIG,
            f"{PROTECTION}: broker {', '.join(map(str, older))} runs an older version, which would delete the topic "
            "all the same. Upgrade it first.",
        )


def check_unprotected(image: MetadataImage, name: str) -> None:
    """Raises `ApiError` if the topic must not be deleted."""
    if _is_protected(image.config(ConfigKind.TOPIC, name)):
        raise ApiError(
            ErrorCode.POLICY_VIOLATION, f"Topic '{name}' is protected from deletion: set {PROTECTION}=false first."
        )


def check_state_stays(image: MetadataImage, name: str) -> None:
    """Refuses to delete a topic with state of the cluster, unless its protection was lifted. Raises `ApiError`."""
    if name in STATE_TOPICS and is_protected(name, image.config(ConfigKind.TOPIC, name)):
        raise ApiError(
            ErrorCode.POLICY_VIOLATION,
            f"Topic '{name}' is protected from deletion, because it holds {STATE_TOPICS[name].holds}. To give them "
            f"up, set {PROTECTION}=false on the topic first.",
        )


def _is_protected(settings: Mapping[str, str]) -> bool:
    return settings.get(PROTECTION, "").strip().lower() == "true"
