"""Compares the topics of both sides: their existence, their settings, and the bounds of their partitions. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from sprawl.config.definitions import text_of
from sprawl.config.delays import DELIVER_TO
from sprawl.config.topics import TOPIC_DEFINITIONS, TopicConfig
from sprawl.links.changes import is_followed, linked_topic
from sprawl.links.facts import earlier_topics, gaps_of
from sprawl.links.settings import FORWARD, LinkSettings, is_service_topic
from sprawl.links.survey import missing_rights, why_not_copied
from sprawl.links.topic_settings import SourceSettings, is_allowed, is_in_force, why_unknown
from sprawl.links.verify.findings import FindingKind, LinkFinding, some_names
from sprawl.quorum.config_descriptions import ConfigSource
from sprawl.quorum.image import ConfigKind, MetadataImage
from sprawl.quorum.mirrors import FOLLOWED, LINKS_OWN, MirrorState, follows_retention
from sprawl.quorum.topic_changes import Ground
from sprawl.routing.topic_client import error_code
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import MetadataResponseTopic

_RETENTION: Final = ("retention.ms", "retention.bytes")
_OF_ONE_CLUSTER: Final = LINKS_OWN | {
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
}
_EXCLUDE: Final = "add it to topics.exclude"


@dataclass(frozen=True, slots=True)
class PartitionBounds:
    """The source's end was read first and its start last, so that records on their way are no difference."""

    source_start: int
    source_end: int
    start: int
    end: int
    written_back: int
    """The source's end, read again after `end`."""


class TopicComparison:
    def __init__(self, ground: Ground, link: str, settings: LinkSettings) -> None:
        self._ground = ground
        self._image = ground.image
        self._link = link
        self._settings = settings
        self._differing = defaultdict[tuple[bool, str, str, str], list[str]](list)
        """Topics by a setting that differs: whether it matters, its name, its value at the source and here."""
        self._known: dict[object, list[tuple[bool, str, str, str]]] = {}
        """Differences by the settings on both sides, which most topics share."""

    def is_linked(self, topic: MetadataResponseTopic) -> bool:
        """Returns True if both sides must have the same records."""
        here = self._image.topics.get(topic.name or "")
        if here is None or here.id != topic.topic_id:
            return False
        linked = linked_topic(self._image, here.name)
        return linked.link == self._link and linked.state in (MirrorState.FOLLOWING, MirrorState.PROMOTED)

    def of_source_topic(
        self, topic: MetadataResponseTopic, described: SourceSettings | ErrorCode | None
    ) -> Iterator[LinkFinding]:
        """Compares a topic that the link's settings include. `settings_findings` has the differences of settings."""
        name = topic.name or ""
        linked = linked_topic(self._image, name)
        if topic.error_code:
            text = f"the source answers {error_code(topic.error_code).name}"
            yield _finding(FindingKind.UNCHECKED, name, text, "try again")
        elif self.is_linked(topic):
            yield from self._of_linked(topic, described)
        elif linked.link != self._link:
            yield self._not_copied(topic, described)
        elif linked.state is MirrorState.PROMOTED:
            text = "the source has another topic of this name now, whose records are not copied"
            yield _finding(FindingKind.RECORDS_ONLY_AT_SOURCE, name, text, "copy them with `topic consume`")
        elif linked.state is MirrorState.FOLLOWING:
            yield _finding(FindingKind.TOPIC_STOPPED, name, "was created again at the source", "use `link refresh`")
        elif linked.state is MirrorState.FAILED_OVER:
            text = "failed over, so the link copies nothing of it, and it is not compared"
            yield _finding(
                FindingKind.NOTE, name, text, "save the records that only the source has with `topic consume`"
            )

    def _not_copied(self, topic: MetadataResponseTopic, described: SourceSettings | ErrorCode | None) -> LinkFinding:
        name = topic.name or ""
        reason = why_not_copied(self._image, self._link, topic, described, self._settings)
        if not reason:
            remedy = "wait ten seconds; `link describe` has the reason if it does not come"
            return _finding(FindingKind.TOPIC_PENDING, name, "is not here yet", remedy)
        here = self._image.topics.get(name)
        if here is not None and here.id == topic.topic_id:
            return _finding(FindingKind.NOTE, name, f"is not copied: {reason}, which came from the source earlier", "")
        if here is None and isinstance(described, Mapping) and DELIVER_TO in described and described[DELIVER_TO].value:
            return _finding(
                FindingKind.NOTE, name, f"is not copied: {reason}", "keep the source until all are delivered"
            )
        remedy = f"remove that cause, or {_EXCLUDE}"
        if here is not None and not linked_topic(self._image, name).is_mirror:
            remedy = f"to copy it, delete the topic here, with its records (`topic delete {name}`); or {_EXCLUDE}"
        return _finding(FindingKind.TOPIC_NOT_COPIED, name, f"is not copied: {reason}", remedy)

    def _of_linked(
        self, topic: MetadataResponseTopic, described: SourceSettings | ErrorCode | None
    ) -> Iterator[LinkFinding]:
        name = topic.name or ""
        is_mirror = linked_topic(self._image, name).is_mirror
        if lacks := missing_rights(topic, self._settings):
            yield _finding(FindingKind.RIGHT_MISSING, name, lacks, "grant that there")
        elif described is None or isinstance(described, ErrorCode):
            yield _finding(FindingKind.UNCHECKED, name, why_unknown(described), "try again")
        if isinstance(described, Mapping):
            self._note_settings(name, described)
        there = len(topic.partitions)
        here = len(self._image.topics[name].partitions)
        counts = f"has {there} partitions at the source, and {here} here"
        if there > here and is_mirror:
            yield _finding(FindingKind.TOPIC_PENDING, name, counts, "wait ten seconds")
        elif there > here:
            remedy = "add the partitions here, and copy the records that they have there with `topic consume`"
            yield _finding(FindingKind.RECORDS_ONLY_AT_SOURCE, name, counts, remedy)
        elif there < here and self._settings.writes == FORWARD:
            yield _finding(FindingKind.WAY_BACK_BROKEN, name, counts, "for a way back, add the partitions there, too")

    def of_topics_here(self, at_source: Collection[str]) -> Iterator[LinkFinding]:
        """`at_source`: the names of all topics that the source shows."""
        own = self._image.configs.get(ConfigKind.TOPIC, {})
        linked = {name: topic for name in own if (topic := linked_topic(self._image, name)).link == self._link}
        promoted = sorted(name for name, topic in linked.items() if topic.state is MirrorState.PROMOTED)
        for name, topic in sorted(linked.items()):
            reason = topic.stop_reason or topic.stale
            if reason and topic.state is not MirrorState.EXCLUDED:
                yield _finding(FindingKind.TOPIC_STOPPED, name, reason, "`link refresh` replaces the copy")
            elif name not in at_source and topic.state in (MirrorState.FOLLOWING, MirrorState.PROMOTED):
                text = "the source no longer has it, or the link's user may not see it"
                yield _finding(FindingKind.TOPIC_STOPPED, name, text, "grant READ on it there if it exists")
        yield from self._gaps()
        if promoted and self._settings.writes != FORWARD:
            text = f"new records of {some_names(promoted)} do not reach the source, so there is no way back"
            yield LinkFinding(FindingKind.NOTE, f"link {self._link}", text, "set writes=forward", tuple(promoted))
        elif promoted:
            yield from self._only_here(at_source)

    def _only_here(self, at_source: Collection[str]) -> Iterator[LinkFinding]:
        """A topic that is older than the first promotion is no part of the move, and gets only a note."""
        earlier_ids = earlier_topics(self._image, self._link)
        earlier = []
        for name in sorted(self._image.topics.keys() - at_source):
            if linked_topic(self._image, name).link or not is_followed(self._settings, name):
                continue
            if self._image.topics[name].id in earlier_ids:
                earlier.append(name)
            else:
                text = "exists only here, so its clients cannot go back"
                yield _finding(FindingKind.TOPIC_ONLY_HERE, name, text, f"if they need no way back, {_EXCLUDE}")
        if earlier:
            text = f"{some_names(earlier)}: only here since before the promotion, and not written back"
            yield LinkFinding(FindingKind.NOTE, "topics", text, "", tuple(earlier))

    def _gaps(self) -> Iterator[LinkFinding]:
        for gap in gaps_of(self._image, self._link):
            yield _finding(
                FindingKind.RECORDS_MISSING,
                self._image.topics_by_id[gap.topic_id].name,
                f"the source deleted records of partition {gap.partition} before they were copied, between offsets "
                f"{gap.first} and {gap.last}",
                "tell the owners of its consumers, then use `link verify --accept-gaps`",
            )

    def of_excluded(self, names: Sequence[str]) -> Iterator[LinkFinding]:
        """Names the topics of the source that the link's settings leave out."""
        of_service = [name for name in names if is_service_topic(name)]
        others = [name for name in names if not is_service_topic(name)]
        for left_out, reason, remedy in (
            (
                others,
                "the link's settings exclude them",
                "change topics.include or topics.exclude if clients need them",
            ),
            (of_service, "they belong to the source itself", "to copy one, add its very name to topics.include"),
        ):
            if left_out:
                text = f"{some_names(left_out)}: not copied, because {reason}"
                yield LinkFinding(FindingKind.NOTE, "topics", text, remedy, tuple(left_out))

    # -- settings ---------------------------------------------------------------------------------------------------

    def _note_settings(self, topic: str, described: SourceSettings) -> None:
        own = self._image.config(ConfigKind.TOPIC, topic)
        is_mirror = linked_topic(self._image, topic).is_mirror
        key = is_mirror, tuple(described.items()), tuple(pair for pair in own.items() if pair[0] not in LINKS_OWN)
        if key not in self._known:
            self._known[key] = list(self._setting_differences(own, described, is_mirror=is_mirror))
        for difference in self._known[key]:
            self._differing[difference].append(topic)

    def _setting_differences(
        self, own: Mapping[str, str], described: SourceSettings, *, is_mirror: bool
    ) -> Iterator[tuple[bool, str, str, str]]:
        config = TopicConfig.accepted(own, self._ground.broker)
        for name, setting in described.items():
            definition = TOPIC_DEFINITIONS.get(name)
            if name in _OF_ONE_CLUSTER or (name in _RETENTION and follows_retention(own)):
                continue
            if definition is None or definition.inert:
                if setting.origin == ConfigSource.TOPIC and definition is None:
                    yield False, name, setting.value, "unknown"
            elif not is_in_force(config, name, setting.value):
                must_follow = is_mirror and name in FOLLOWED and is_allowed(name, setting.value)
                yield must_follow, name, setting.value, text_of(config.value_of(name)) or ""

    def settings_findings(self) -> Iterator[LinkFinding]:
        """Returns one finding for all topics that differ alike."""
        for (must_follow, name, there, here), topics in sorted(self._differing.items()):
            text = f"is {there} at the source and {here} here, for {some_names(topics)}"
            if must_follow:
                kind, remedy = FindingKind.SETTING_DIFFERS, "the link copies it within ten seconds while it runs"
            elif is_allowed(name, there):
                kind, remedy = FindingKind.NOTE, "it is not copied; `config alter topic` sets it if you need the same"
            else:
                kind, remedy = FindingKind.NOTE, "topics here cannot have that value"
            yield LinkFinding(kind, f"setting {name}", text, remedy, tuple(topics))

    # -- records ----------------------------------------------------------------------------------------------------

    def of_partitions(self, topic: str, partitions: Mapping[int, PartitionBounds]) -> Iterator[LinkFinding]:
        def count(counts: Mapping[int, int]) -> str:
            where = some_names([str(index) for index, number in counts.items() if number > 0])
            return (
                f"{sum(max(number, 0) for number in counts.values()):,} records of partition {where}" if where else ""
            )

        own = self._image.config(ConfigKind.TOPIC, topic)
        is_mirror = linked_topic(self._image, topic).is_mirror
        newer = count({index: bounds.source_end - bounds.end for index, bounds in partitions.items()})
        if newer and is_mirror:
            remedy = "wait; `link describe` shows the lag and its reason"
            yield _finding(FindingKind.RECORDS_BEHIND, topic, f"{newer} are not here yet", remedy)
        elif newer:
            text = f"at least {newer} were written at the source after the promotion, and are not here"
            remedy = "stop their producer, and copy them with `topic consume`"
            yield _finding(FindingKind.RECORDS_ONLY_AT_SOURCE, topic, text, remedy)
        lacking = count({index: bounds.end - bounds.written_back for index, bounds in partitions.items()})
        if lacking and is_mirror:
            text = f"the source does not have {lacking}, which are here"
            yield _finding(FindingKind.RECORDS_DIFFER, topic, text, "if that stays, use `link refresh`")
        elif lacking and self._settings.writes == FORWARD:
            text = f"{lacking} have not reached the source, so clients cannot go back now"
            yield _finding(FindingKind.WAY_BACK_BEHIND, topic, text, "`link describe` shows the reason")
        older = count({index: bounds.start - bounds.source_start for index, bounds in partitions.items()})
        if older and follows_retention(own) and TopicConfig.accepted(own, self._ground.broker).compacts:
            text = f"is compacted, but the oldest {older} are only at the source"
            yield _finding(FindingKind.RECORDS_MISSING, topic, text, "`link refresh` copies the topic anew")
        elif older:
            text = f"the oldest {older} are only at the source, because of the link's start or a deletion here"
            yield _finding(FindingKind.NOTE, topic, text, "")


def hidden_topic(name: str) -> LinkFinding:
    text = "is not copied, because the link's user may not see it"
    return _finding(FindingKind.TOPIC_NOT_COPIED, name, text, f"grant READ and DESCRIBE_CONFIGS there, or {_EXCLUDE}")


def way_back_findings(written_back: Sequence[Mapping[str, Any]]) -> list[LinkFinding]:
    """Names the partitions that are no longer written back. `written_back`: as `LinkService.progress` has it."""
    stopped = defaultdict[tuple[str, bool], list[Mapping[str, Any]]](list)
    for partition in written_back:
        if partition["stopped"]:
            stopped[partition["topic"], partition["left_behind"] is not None].append(partition)
    findings = []
    for (topic, has_other_records), partitions in stopped.items():
        indexes = some_names([str(partition["partition"]) for partition in partitions])
        text = f"partition {indexes} has no way back: {partitions[0]['stopped']}"
        if has_other_records:
            remedy = "`link describe` shows the command that copies these records"
            findings.append(_finding(FindingKind.RECORDS_ONLY_AT_SOURCE, topic, text, remedy))
        else:
            remedy = "if no topic needs one, use `link alter --set writes=refuse`"
            findings.append(_finding(FindingKind.WAY_BACK_BEHIND, topic, text, remedy))
    return findings


def promoted_at(image: MetadataImage, topic: str, partition: int) -> int | None:
    """Returns where a partition ended at its promotion; 0 for a later partition, None for a mirror."""
    linked = linked_topic(image, topic)
    if not linked.is_promoted:
        return None
    return linked.ends[partition] if partition < len(linked.ends) else 0


def _finding(kind: FindingKind, topic: str, text: str, remedy: str) -> LinkFinding:
    return LinkFinding(kind, f"topic {topic}", text, remedy, (topic,))
