"""Decisions on links and mirrors: the effect of a request, or of the source's topics, on the metadata.

Pure: an image and facts in, records out, or an `ApiError`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final
from uuid import UUID

from sprawl.config.delays import target_of
from sprawl.config.topics import TOPIC_DEFINITIONS
from sprawl.controller.topic_changes import Ground, NewPartitions, WantedTopic, create_partitions, create_topic
from sprawl.controller.topic_policy import check_unprotected
from sprawl.links.epoch_shift import EpochShift
from sprawl.links.facts import remember_earlier_topics, remember_retention, taken_retention
from sprawl.links.producer_ids import RANGE, first_producer_id, has_older_ids
from sprawl.links.settings import LinkSettings, check_link_name
from sprawl.metadata.capabilities import Capability, require
from sprawl.metadata.deleted_topics import find_kept
from sprawl.metadata.features import LINKS, UNIQUE_PRODUCERS_SINCE
from sprawl.metadata.image import INTERNAL_TOPICS, METADATA_TOPIC, ConfigKind, MetadataImage, TopicIdPartition
from sprawl.metadata.mirrors import (
    BEGUN,
    EPOCHS,
    FOLLOWED,
    LINK,
    PROMOTED,
    RETENTION,
    STOP_REASONS,
    LinkedTopic,
    MirrorState,
    follows_retention,
)
from sprawl.metadata.records import (
    ConfigRecord,
    FeatureLevelRecord,
    MetadataRecord,
    PartitionChangeRecord,
    PartitionRecord,
    ProducerIdsRecord,
    RemoveTopicRecord,
)
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.primitives import NO_ID

PAUSED: Final = "paused"
EPOCHS_AHEAD: Final = 10
"""Distance by which a mirror's leader epoch is raised above its source's, so that few elections there need a change
here."""
_LARGEST_EPOCH: Final = 2**31 - 1


@dataclass(frozen=True, slots=True)
class SourceTopic:
    """A topic as its source tells it."""

    name: str
    id: UUID
    epochs: tuple[int, ...]
    """The leader epoch of each partition."""
    settings: Mapping[str, str] | None = None
    """Settings that differ from Kafka's defaults; None: not known now."""


def link_settings(image: MetadataImage, name: str) -> Mapping[str, str]:
    """Raises `ApiError` if there is no such link."""
    settings = image.config(ConfigKind.LINK, name)
    if not settings:
        known = ", ".join(sorted(image.configured(ConfigKind.LINK))) or "none"
        raise ApiError(ErrorCode.RESOURCE_NOT_FOUND, f"There is no link {name!r}; there are: {known}.")
    return settings


def linked_topic(image: MetadataImage, topic: str) -> LinkedTopic:
    return LinkedTopic.of(image.config(ConfigKind.TOPIC, topic))


def create_link(image: MetadataImage, name: str, settings: Mapping[str, str]) -> list[MetadataRecord]:
    """Raises `ApiError`."""
    check_link_name(name)
    LinkSettings.of(settings)
    if image.config(ConfigKind.LINK, name):
        raise ApiError(ErrorCode.DUPLICATE_RESOURCE, f"The link {name!r} already exists.")
    require(image, Capability.LINKS)
    records: list[MetadataRecord] = []
    if not image.features.get(LINKS):
        records.append(
            FeatureLevelRecord(name=LINKS, feature_level=1 if has_older_ids(image) else UNIQUE_PRODUCERS_SINCE)
        )
    if image.next_producer_id < RANGE:  # a restored cluster has kept its range
        records.append(ProducerIdsRecord(next_producer_id=first_producer_id(image.cluster_id)))
    return records + [_setting(ConfigKind.LINK, name, key, value) for key, value in settings.items()]


def promote_topic(
    image: MetadataImage, topic: str, ends: Sequence[int], retention: Mapping[str, str], *, lost: bool = False
) -> list[MetadataRecord]:
    """Makes a mirror an ordinary topic. Producers may write from the next leader epoch of its partitions on.

    `ends`: the end of each partition. `retention`: the source's settings, which the topic gets unless it has its own.
    `lost`: a failover. Raises `ApiError` if the topic has changed meanwhile."""
    own = image.config(ConfigKind.TOPIC, topic)
    mirror = LinkedTopic.of(own)
    state = MirrorState.FAILED_OVER if lost else MirrorState.PROMOTED
    if not mirror.may_become(state) or len(image.topics[topic].partitions) != len(ends):
        raise _changed_meanwhile(topic)
    records = _store(image, topic, LinkedTopic(state, mirror.link, ends=tuple(ends)))
    if not lost and not _has_promoted(image, mirror.link):
        unlinked = [local.id for name, local in image.topics.items() if not linked_topic(image, name).link]
        records += remember_earlier_topics(image, mirror.link, unlinked)
    if BEGUN in own:
        records.append(_setting(ConfigKind.TOPIC, topic, BEGUN, None))
    if follows_retention(own):
        records += [_setting(ConfigKind.TOPIC, topic, name, value) for name, value in retention.items()]
        records += [] if lost else [remember_retention(mirror.link, image.topics[topic].id, retention)]
    else:  # an archive keeps what it has
        records += [_setting(ConfigKind.TOPIC, topic, name, "-1") for name in RETENTION if name not in own]
    present = image.topics[topic]
    least = {(present.id, partition.index): partition.leader_epoch + 1 for partition in present.partitions}
    return records + raise_epochs(image, least)


def _has_promoted(image: MetadataImage, link: str) -> bool:
    """Returns True if a topic of the link is promoted. Failovers do not count."""
    topics = (LinkedTopic.of(own) for own in image.configs.get(ConfigKind.TOPIC, {}).values() if PROMOTED in own)
    return any(topic.link == link and topic.state is MirrorState.PROMOTED for topic in topics)


def return_topic(image: MetadataImage, topic: str, link: str, source_epochs: Sequence[int]) -> list[MetadataRecord]:
    """Makes a promoted topic a mirror of its former source again, which has all of its records.

    `source_epochs`: the leader epochs there. Raises `ApiError` if the topic has changed meanwhile."""
    promoted = linked_topic(image, topic)
    present = image.topics[topic]
    if (promoted.state, promoted.link) != (MirrorState.PROMOTED, link) or len(present.partitions) != len(source_epochs):
        raise _changed_meanwhile(topic)
    shifts = [
        EpochShift(max(partition.leader_epoch + 1, there), there)
        for partition, there in zip(present.partitions, source_epochs, strict=True)
    ]
    return [
        *_store(image, topic, LinkedTopic(MirrorState.FOLLOWING, link)),
        *_follow_retention_again(image, topic, link),
        _setting(ConfigKind.TOPIC, topic, EPOCHS, EpochShift.written(shifts)),
        *(
            PartitionChangeRecord(topic_id=present.id, partition_id=partition.index, leader_epoch=shift.here)
            for partition, shift in zip(present.partitions, shifts, strict=True)
        ),
    ]


def _follow_retention_again(image: MetadataImage, topic: str, link: str) -> list[MetadataRecord]:
    """Removes the retention that the promotion took over, unless an operator has changed it since."""
    topic_id = image.topics[topic].id
    taken = taken_retention(image, link, topic_id)
    is_unchanged = taken.items() <= image.config(ConfigKind.TOPIC, topic).items()
    removed: list[MetadataRecord] = [_setting(ConfigKind.TOPIC, topic, name, None) for name in taken if is_unchanged]
    return [*removed, remember_retention(link, topic_id, None)] if taken else []


def delete_link(image: MetadataImage, name: str) -> list[MetadataRecord]:
    """Its mirrors stay, as read-only copies. Raises `ApiError`."""
    return [
        *(_setting(ConfigKind.LINK, name, key, None) for key in link_settings(image, name)),
        *(record for topic in promoted_topics(image, name) for record in _store(image, topic, LinkedTopic())),
    ]


def alter_link(image: MetadataImage, name: str, changes: Mapping[str, str | None]) -> list[MetadataRecord]:
    """None restores a default. Raises `ApiError`."""
    present = link_settings(image, name)
    wanted = {key: value for key, value in {**present, **changes}.items() if value is not None}
    LinkSettings.of(wanted)
    return [
        _setting(ConfigKind.LINK, name, key, wanted.get(key)) for key in changes if present.get(key) != wanted.get(key)
    ]


def refresh_topics(image: MetadataImage, checked: MetadataImage, topics: Sequence[str]) -> list[MetadataRecord]:
    """Deletes topics. The next look at the source creates them anew. Raises `ApiError` if they are not as `checked`."""
    for topic in topics:
        links = {version.config(ConfigKind.TOPIC, topic).get(LINK) for version in (image, checked)}
        if checked.topics[topic].id not in image.topics_by_id or len(links) > 1:
            raise _changed_meanwhile(topic)
        check_unprotected(image, topic)
    return [RemoveTopicRecord(topic_id=image.topics[topic].id) for topic in topics]


def mirrors_of(image: MetadataImage, link: str) -> dict[str, str]:
    """Returns the topics that belong to a link, each with the reason why it no longer follows, if there is one."""
    topics = image.configs.get(ConfigKind.TOPIC, {})
    return {name: LinkedTopic.of(own).stop_reason for name, own in topics.items() if own.get(LINK) == link}


def promoted_topics(image: MetadataImage, link: str) -> list[str]:
    """Returns the topics that followed through a link until they were promoted."""
    topics = image.configs.get(ConfigKind.TOPIC, {})
    return [name for name, own in topics.items() if PROMOTED in own and LinkedTopic.of(own).link == link]


def is_followed(settings: LinkSettings, topic: str) -> bool:
    return topic not in INTERNAL_TOPICS and topic != METADATA_TOPIC and settings.follows(topic)


def is_expected(links: Mapping[str, Mapping[str, str]], topic: str) -> bool:
    """Returns True if a link would follow a topic of this name. No client's question creates such a topic here, because
    the source may have it."""
    return any(is_followed(LinkSettings.of(settings), topic) for settings in links.values())


def why_not_followed(image: MetadataImage, link: str, topic: SourceTopic) -> str:
    """Returns the reason why a link cannot follow a topic; empty if it can."""
    if topic.id == NO_ID:
        return "the source has no id for this topic: it must run Apache Kafka 2.8 or newer, with its protocol"
    if topic.name not in image.topics:
        if find_kept(image, topic.id) is not None:  # a mirror has the id of its source, and would take the kept logs
            return "it was deleted here: `topic undelete` brings it back, and after `topic delete --purge` it is copied"
        if (renamed := image.topics_by_id.get(topic.id)) is not None:
            return f"it was undeleted here as {renamed.name}"
        target = target_of(topic.settings or {})
        return target and f"it is a delay topic, whose records come here when the source delivers them to {target}"
    here = linked_topic(image, topic.name)
    if here.is_promoted and here.link == link:
        return "it was promoted"
    if not here.is_mirror:
        return "a topic with this name exists here"
    if here.link != link and image.config(ConfigKind.LINK, here.link):
        return f"the link {here.link!r} follows a topic with this name"
    return ""


def follow_topic(ground: Ground, link: str, topic: SourceTopic, now_ms: int = 0) -> list[MetadataRecord]:
    """Creates the mirror of a topic, or brings it in line with the source. Raises `ApiError`."""
    image = ground.image
    if problem := why_not_followed(image, link, topic):
        raise ApiError(ErrorCode.TOPIC_ALREADY_EXISTS, problem)
    present = image.topics.get(topic.name)
    if present is None:
        return _create_mirror(ground, link, topic, now_ms)
    own = image.config(ConfigKind.TOPIC, topic.name)
    if present.id != topic.id:
        return stop_mirror(image, topic.name, MirrorState.RECREATED)
    mirror = LinkedTopic.of(own)
    if mirror.state is not MirrorState.FOLLOWING and not mirror.may_become(MirrorState.FOLLOWING):
        return []
    records = _store(image, topic.name, LinkedTopic(MirrorState.FOLLOWING, link, stale=mirror.stale))
    if len(topic.epochs) > len(present.partitions):
        added = create_partitions(ground, NewPartitions(topic.name, len(topic.epochs)))
        records += _with_epochs(added, topic)
    if topic.settings is not None:
        records += _followed_settings(own, topic)
    return records


def _create_mirror(ground: Ground, link: str, topic: SourceTopic, now_ms: int) -> list[MetadataRecord]:
    settings = {name: value for name, value in (topic.settings or {}).items() if _fits(name, value)}
    wanted = WantedTopic(topic.name, partitions=len(topic.epochs), configs=settings)
    records = _with_epochs(create_topic(ground, wanted, topic.id), topic)
    if ("remote.storage.enable", "true") in [
        (record.name, record.value) for record in records if isinstance(record, ConfigRecord)
    ]:
        _raise_above_former(records, ground.image.offset)
    if now_ms and "compact" in settings.get("cleanup.policy", ""):
        records.append(_setting(ConfigKind.TOPIC, topic.name, BEGUN, str(now_ms)))
    return records + _store(ground.image, topic.name, LinkedTopic(MirrorState.FOLLOWING, link))


def _raise_above_former(records: Iterable[MetadataRecord], offset: int) -> None:
    """Adds the metadata's offset to the leader epochs, which puts them above those of any earlier topic.

    A deleted mirror may have had the same id, and `__sprawl_tier` refuses leaders with lower epochs than that had."""
    for record in records:
        if isinstance(record, PartitionRecord):
            record.leader_epoch = min(record.leader_epoch + max(offset, 0), _LARGEST_EPOCH)


def _with_epochs(records: list[MetadataRecord], topic: SourceTopic) -> list[MetadataRecord]:
    """Consumers that know the source's leader epochs ignore metadata with lower ones."""
    for record in records:
        if isinstance(record, PartitionRecord):
            record.leader_epoch = _ahead_of(topic.epochs[record.partition_id])
    return records


def _ahead_of(epoch: int) -> int:
    return min(max(epoch, 0) + EPOCHS_AHEAD, _LARGEST_EPOCH)


def _followed_settings(own: Mapping[str, str], topic: SourceTopic) -> list[MetadataRecord]:
    wanted = {name: value for name, value in (topic.settings or {}).items() if _fits(name, value)}
    names = sorted(FOLLOWED & {*own, *wanted})
    return [
        _setting(ConfigKind.TOPIC, topic.name, name, wanted.get(name))
        for name in names
        if own.get(name) != wanted.get(name)
    ]


def _fits(name: str, value: str) -> bool:
    """Returns True if a mirror takes the setting over, and this version allows the value."""
    try:
        return name in FOLLOWED and TOPIC_DEFINITIONS[name].parse(value) is not None
    except ValueError:
        return False


def stop_mirror(image: MetadataImage, topic: str, state: MirrorState, reason: str = "") -> list[MetadataRecord]:
    """Notes that a mirror no longer follows, unless it has stopped for good before. It stays readable."""
    mirror = linked_topic(image, topic)
    if not mirror.may_become(state):
        return []
    return _store(image, topic, replace(mirror, state=state, stop_reason=reason or STOP_REASONS[state]))


def mark_stale(image: MetadataImage, topic: str, reason: str) -> list[MetadataRecord]:
    """Notes that a mirror may have missed deletions. It still follows."""
    mirror = linked_topic(image, topic)
    return _store(image, topic, replace(mirror, stale=reason)) if mirror.is_mirror and not mirror.stale else []


def raise_epochs(image: MetadataImage, least: Mapping[TopicIdPartition, int]) -> list[MetadataRecord]:
    """Begins a new leader epoch of the same leader, where the present one is below `least`."""
    records: list[MetadataRecord] = []
    for (topic_id, index), epoch in least.items():
        partition = image.partition(topic_id, index)
        if partition is not None and partition.leader_epoch < epoch:
            raised = _ahead_of(epoch)
            records.append(PartitionChangeRecord(topic_id=topic_id, partition_id=index, leader_epoch=raised))
    return records


def leave_topics(
    image: MetadataImage, link: str, settings: LinkSettings, present: Iterable[str]
) -> list[MetadataRecord]:
    """Stops mirrors that the link no longer includes, or whose source is gone. `present`: topics at the source."""
    known = set(present)
    records: list[MetadataRecord] = []
    for name in mirrors_of(image, link):
        if not is_followed(settings, name):
            records += stop_mirror(image, name, MirrorState.EXCLUDED)
        elif name not in known:
            records += stop_mirror(image, name, MirrorState.SOURCE_GONE)
    return records


def _store(image: MetadataImage, topic: str, after: LinkedTopic) -> list[MetadataRecord]:
    """Returns the records that give a topic another state. All changes of a state go through here."""
    before = linked_topic(image, topic)
    assert before.state is after.state or before.may_become(after.state), f"{before.state} to {after.state}"
    stored = before.settings()
    changed = {name: value for name, value in after.settings().items() if value != stored[name]}
    return [_setting(ConfigKind.TOPIC, topic, name, value) for name, value in changed.items()]


def _changed_meanwhile(topic: str) -> ApiError:
    return ApiError(ErrorCode.POLICY_VIOLATION, f"The topic {topic!r} has changed meanwhile: try again.")


def _setting(kind: ConfigKind, resource: str, name: str, value: str | None) -> ConfigRecord:
    return ConfigRecord(resource_type=kind, resource_name=resource, name=name, value=value)
