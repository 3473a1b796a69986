"""Compares the topics of both clusters: their existence and their partitions' offset ranges. It does no I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.base.client.topic_client import error_code
from sprawl.base.config.delays import DELIVER_TO
from sprawl.base.contract.diagnosis import counted, some_names
from sprawl.base.contract.link_calls import WrittenBackPartition
from sprawl.base.contract.link_findings import FindingKind, LinkAspect, LinkFinding, MoveStep, unchecked
from sprawl.cluster.controller.topic_changes import DecisionContext
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl.cluster.metadata.link_settings import FORWARD, LinkSettings, is_followed, is_service_topic
from sprawl.cluster.metadata.mirrors import LinkedTopic, MirrorState
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.features.links.changes import linked_topic
from sprawl.features.links.facts import earlier_topics, gaps_of
from sprawl.features.links.survey import missing_permissions, why_not_copied
from sprawl.features.links.topic_settings import SourceSettings, why_unknown
from sprawl.features.links.verify.settings import SettingComparison
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import MetadataResponseTopic

_EXCLUDE: Final = "add it to topics.exclude"
_SCHEMAS: Final = "_schemas"
_KEEP: Final = "this may be the last copy of its records: `link failover` makes it an ordinary topic"
_REFRESH: Final = "`link refresh` replaces the copy"
_REMEDIES: Final = {
    MirrorState.SOURCE_GONE: (
        f"if the topic still exists at the source, grant READ on it to the link's user. Otherwise {_KEEP}"
    ),
    MirrorState.RECREATED: f"{_KEEP}, whereas `link refresh` deletes it and copies the new topic",
    MirrorState.DIVERGED: f"{_KEEP}, whereas `link refresh` deletes it and copies the source's records",
}


@dataclass(frozen=True, slots=True)
class PartitionBounds:
    """A partition's offsets in both clusters.

    The source's end is read before the local end, and its start after the local start, so that in-flight records and
    deletions do not appear as differences.
    """

    source_start: int
    source_end: int
    start: int
    end: int
    written_back: int
    """The source's end, read again after `end`."""

    def only_there_since(self, offset: int) -> int:
        return self.source_end - max(offset, self.source_start)


class TopicComparison:
    def __init__(self, context: DecisionContext, link: str, settings: LinkSettings) -> None:
        self._context = context
        self._image = context.image
        self._link = link
        self._settings = settings
        self.settings = SettingComparison(context)

    def is_linked(self, topic: MetadataResponseTopic) -> bool:
        """Returns True if the records of both sides are compared."""
        here = self._image.topics.get(topic.name or "")
        if here is None or here.id != topic.topic_id:
            return False
        linked = linked_topic(self._image, here.name)
        return linked.link == self._link and linked.state in (
            MirrorState.FOLLOWING,
            MirrorState.PROMOTED,
            MirrorState.FAILED_OVER,
        )

    def of_source_topic(
        self, topic: MetadataResponseTopic, described: SourceSettings | ErrorCode | None
    ) -> Iterator[LinkFinding]:
        """Yields the findings for a source topic that the link includes, according to its local state."""
        name = topic.name or ""
        linked = linked_topic(self._image, name)
        if topic.error_code:
            text = f"the source returned {error_code(topic.error_code).name}"
            yield unchecked(LinkAspect.TOPICS, f"topic {name}", text, [name])
        elif self.is_linked(topic):
            yield from self._linked_topic_findings(topic, described)
        elif linked.link != self._link:
            yield self._not_copied(topic, described)
        elif linked.is_promoted:
            text = "the topic was re-created at the source, and the new topic's records are not copied"
            yield _finding(FindingKind.RECORDS_ONLY_AT_SOURCE, name, text, "copy them with `topic consume`")
        elif linked.state is MirrorState.FOLLOWING:
            remedy = _REMEDIES[MirrorState.RECREATED]
            yield _finding(FindingKind.TOPIC_STOPPED, name, "was created again at the source", remedy)
        elif linked.state is MirrorState.EXCLUDED:
            yield _finding(FindingKind.TOPIC_PENDING, name, "has not resumed mirroring yet", "wait ten seconds")
        else:
            yield _stopped(name, linked)

    def _not_copied(self, topic: MetadataResponseTopic, described: SourceSettings | ErrorCode | None) -> LinkFinding:
        name = topic.name or ""
        reason = why_not_copied(self._image, self._link, topic, described, self._settings)
        if not reason:
            remedy = "wait ten seconds; if it does not appear, `link describe` shows the reason"
            return _finding(FindingKind.TOPIC_PENDING, name, "is not mirrored yet", remedy)
        here = self._image.topics.get(name)
        if here is not None and here.id == topic.topic_id:
            text = f"is neither copied nor compared: {reason}, and it originally came from the source"
            finding = LinkFinding.of(FindingKind.UNCHECKED, f"topic {name}", text, _EXCLUDE, (name,), LinkAspect.TOPICS)
            return finding.acceptable(str(here.id), MoveStep.MOVE_CLIENTS, MoveStep.DELETE)
        if here is None and isinstance(described, Mapping) and DELIVER_TO in described and described[DELIVER_TO].value:
            remedy = f"keep the source running until it has delivered all delayed records, and then {_EXCLUDE}"
            finding = _finding(FindingKind.TOPIC_NOT_COPIED, name, f"is not copied: {reason}", remedy)
            return finding.acceptable(str(topic.topic_id), MoveStep.DELETE)
        remedy = f"remove that cause, or {_EXCLUDE}"
        if here is not None and not linked_topic(self._image, name).is_mirror:
            remedy = f"to copy it, delete the topic here, with its records (`topic delete {name}`); or {_EXCLUDE}"
        return _finding(FindingKind.TOPIC_NOT_COPIED, name, f"is not copied: {reason}", remedy)

    def _linked_topic_findings(
        self, topic: MetadataResponseTopic, described: SourceSettings | ErrorCode | None
    ) -> Iterator[LinkFinding]:
        name = topic.name or ""
        linked = linked_topic(self._image, name)
        is_mirror = linked.is_mirror
        if linked.state is MirrorState.FAILED_OVER:
            text = "failed over, so its group offsets are no longer copied or compared"
            finding = LinkFinding.of(
                FindingKind.UNCHECKED, f"topic {name}", text, "stop its clients at the source", (name,)
            )
            yield finding.acceptable(str(topic.topic_id), MoveStep.DELETE)
        elif lacks := missing_permissions(topic, self._settings):
            yield _finding(FindingKind.RIGHT_MISSING, name, lacks, "grant that permission at the source")
        elif described is None or isinstance(described, ErrorCode):
            yield unchecked(LinkAspect.SETTINGS, f"topic {name}", why_unknown(described), [name])
        if isinstance(described, Mapping):
            self.settings.observe_topic(topic, described)
        there = len(topic.partitions)
        here = len(self._image.topics[name].partitions)
        counts = f"has {counted(there, 'partition')} at the source, and {here} here"
        if there > here and is_mirror:
            yield _finding(FindingKind.TOPIC_PENDING, name, counts, "wait ten seconds")
        elif there > here:
            remedy = "add the partitions here, and copy their records from the source with `topic consume`"
            yield _finding(FindingKind.RECORDS_ONLY_AT_SOURCE, name, counts, remedy)
        elif there < here and self._is_written_back(linked):
            yield _finding(
                FindingKind.WAY_BACK_BROKEN, name, counts, "to allow a rollback, add the partitions at the source too"
            )

    def of_topics_here(self, at_source: Collection[str]) -> Iterator[LinkFinding]:
        """Yields the issues of the link's topics in this cluster. `at_source` has all topics visible at the source."""
        own = self._image.configured(ConfigKind.TOPIC)
        linked = {name: topic for name in own if (topic := linked_topic(self._image, name)).link == self._link}
        promoted = sorted(name for name, topic in linked.items() if topic.state is MirrorState.PROMOTED)
        for name, topic in sorted(linked.items()):
            if name not in at_source and topic.state in (MirrorState.FOLLOWING, MirrorState.PROMOTED):
                text = "the source no longer has it, or the link's user is not authorized to describe it"
                yield _finding(
                    FindingKind.TOPIC_STOPPED,
                    name,
                    text,
                    "if the topic still exists at the source, grant READ on it to the link's user",
                )
            elif (topic.stop_reason or topic.stale) and topic.state is not MirrorState.EXCLUDED:
                yield _stopped(name, topic)
        yield from self._gaps()
        if promoted and self._settings.writes != FORWARD:
            text = f"new records of {some_names(promoted)} do not reach the source, so a rollback is not possible"
            yield LinkFinding.of(FindingKind.NOTE, f"link {self._link}", text, "set writes=forward", tuple(promoted))
        elif promoted:
            yield from self._local_only_findings(at_source)

    def _local_only_findings(self, at_source: Collection[str]) -> Iterator[LinkFinding]:
        """Reports topics that exist only here.

        One that predates the first promotion is not part of the migration, and gets only a note.
        """
        earlier_ids = earlier_topics(self._image, self._link)
        earlier = []
        for name in sorted(self._image.topics.keys() - at_source):
            if linked_topic(self._image, name).link or not is_followed(self._settings, name):
                continue
            if self._image.topics[name].id in earlier_ids:
                earlier.append(name)
            else:
                text = "exists only here, so its clients cannot move back to the source"
                yield _finding(FindingKind.TOPIC_ONLY_HERE, name, text, f"if they need no rollback, {_EXCLUDE}")
        if earlier:
            text = (
                f"{some_names(earlier)}: not written back, because they existed only in this cluster before the "
                "promotion"
            )
            yield LinkFinding.of(FindingKind.NOTE, "topics", text, "", tuple(earlier))

    def _gaps(self) -> Iterator[LinkFinding]:
        for gap in gaps_of(self._image, self._link):
            yield _finding(
                FindingKind.RECORDS_MISSING,
                self._image.topics_by_id[gap.topic_id].name,
                f"the source deleted records of partition {gap.partition} before they were copied, between offsets "
                f"{gap.first} and {gap.last}",
                "notify the owners of the topic's consumers, then use `link verify --accept-gaps`",
            )

    def of_excluded(self, names: Sequence[str]) -> Iterator[LinkFinding]:
        """Reports the source's topics that the link's settings exclude."""
        of_service = [name for name in names if is_service_topic(name)]
        others = [name for name in names if not is_service_topic(name) and name != _SCHEMAS]
        if _SCHEMAS in names:
            text = (
                "is not copied, so this cluster's registry lacks the schemas of mirrored records, and may assign "
                "their IDs to other schemas"
            )
            finding = _finding(FindingKind.TOPIC_NOT_COPIED, _SCHEMAS, text, "add it to topics.include")
            yield finding.acceptable("", MoveStep.DELETE)
        for left_out, reason, remedy in (
            (
                others,
                "the link's settings exclude them",
                "change topics.include or topics.exclude if clients need them",
            ),
            (of_service, "they are internal topics of the source", "to copy one, add its exact name to topics.include"),
        ):
            if left_out:
                text = f"{some_names(left_out)}: not copied, because {reason}"
                yield LinkFinding.of(FindingKind.NOTE, "topics", text, remedy, tuple(left_out))

    # -- records ----------------------------------------------------------------------------------------------------

    def of_partitions(self, topic: str, partitions: Mapping[int, PartitionBounds]) -> Iterator[LinkFinding]:
        def count(counts: Mapping[int, int]) -> str:
            where = some_names([str(index) for index, number in counts.items() if number > 0])
            return (
                f"{sum(max(number, 0) for number in counts.values()):,} records of partition {where}" if where else ""
            )

        linked = linked_topic(self._image, topic)
        is_mirror = linked.is_mirror
        if linked.state is MirrorState.FAILED_OVER:
            if later := count(
                {
                    index: bounds.only_there_since(promoted_at(self._image, topic, index) or 0)
                    for index, bounds in partitions.items()
                }
            ):
                text = f"the source has {later} that were not copied before the failover"
                finding = _finding(FindingKind.RECORDS_ONLY_AT_SOURCE, topic, text, "copy them with `topic consume`")
                yield finding.acceptable(later, MoveStep.MOVE_CLIENTS, MoveStep.DELETE)
            return
        newer = count({index: bounds.source_end - bounds.end for index, bounds in partitions.items()})
        if newer and is_mirror:
            remedy = "wait; `link describe` shows the lag and its reason"
            yield _finding(FindingKind.RECORDS_BEHIND, topic, f"{newer} are not mirrored yet", remedy)
        elif newer:
            text = f"at least {newer} were written at the source after the promotion, and are not here"
            remedy = "stop their producer, and copy them with `topic consume`"
            yield _finding(FindingKind.RECORDS_ONLY_AT_SOURCE, topic, text, remedy)
        lacking = count({index: bounds.end - bounds.written_back for index, bounds in partitions.items()})
        if lacking and is_mirror:
            text = f"the source lacks {lacking} that this cluster has"
            remedy = f"if this persists, {_REMEDIES[MirrorState.DIVERGED]}"
            yield _finding(FindingKind.RECORDS_DIFFER, topic, text, remedy)
        elif lacking and self._settings.writes == FORWARD:
            text = f"{lacking} have not reached the source, so clients cannot move back yet"
            yield _finding(FindingKind.WAY_BACK_BEHIND, topic, text, "`link describe` shows the reason")
        older = count({index: bounds.start - bounds.source_start for index, bounds in partitions.items()})
        if older:
            yield self._missing_old_records(topic, older)

    def _missing_old_records(self, topic: str, records: str) -> LinkFinding:
        """Reports old records that only the source has.

        Old records may be missing on purpose. `groups.py` finds the groups that still need them.
        """
        own = topic_settings(self._image, topic)
        config = own.in_force(self._context.broker)
        text = f"the oldest {records} are only at the source"
        if config.compacts and own.follows_retention:
            return _finding(FindingKind.RECORDS_MISSING, topic, f"is compacted, but {text}", _REFRESH)
        if self._settings.start_ms is not None and not config.compacts:
            return _finding(FindingKind.NOTE, topic, f"{text}, because of the link's `start` setting", "")
        if not linked_topic(self._image, topic).is_mirror and config.deletes:
            return _finding(FindingKind.NOTE, topic, f"{text}, because each cluster applies its own retention", "")
        finding = _finding(
            FindingKind.RECORDS_MISSING,
            topic,
            text,
            "remove the topic's retention override, then copy the missing records with `link refresh`",
        )
        return finding.acceptable("older", MoveStep.PROMOTE, MoveStep.DELETE)

    def _is_written_back(self, linked: LinkedTopic) -> bool:
        return linked.state is MirrorState.PROMOTED and self._settings.writes == FORWARD


def _stopped(name: str, topic: LinkedTopic) -> LinkFinding:
    reason = topic.stop_reason or topic.stale
    return _finding(FindingKind.TOPIC_STOPPED, name, reason, _REMEDIES.get(topic.state, _REFRESH))


def hidden_topic(name: str) -> LinkFinding:
    text = "is not copied, because the link's user is not authorized to describe it"
    return _finding(
        FindingKind.TOPIC_NOT_COPIED, name, text, f"grant READ and DESCRIBE_CONFIGS at the source, or {_EXCLUDE}"
    )


def way_back_findings(written_back: Sequence[WrittenBackPartition]) -> list[LinkFinding]:
    """Reports the partitions that are no longer written back."""
    stopped = defaultdict[tuple[str, bool], list[WrittenBackPartition]](list)
    for partition in written_back:
        if partition.stopped:
            stopped[partition.topic, partition.left_behind is not None].append(partition)
    findings = []
    for (topic, has_other_records), partitions in stopped.items():
        indexes = some_names([str(partition.partition) for partition in partitions])
        text = f"partition {indexes} cannot be rolled back: {partitions[0].stopped}"
        if has_other_records:
            remedy = "`link describe` shows the command that copies these records"
            findings.append(_finding(FindingKind.RECORDS_ONLY_AT_SOURCE, topic, text, remedy))
        else:
            remedy = "if no topic needs a rollback, use `link alter --set writes=refuse`"
            findings.append(_finding(FindingKind.WAY_BACK_BEHIND, topic, text, remedy))
    return findings


def promoted_at(image: MetadataImage, topic: str, partition: int) -> int | None:
    """Returns a partition's end offset at its promotion, 0 if it was added later, or None for a mirror."""
    linked = linked_topic(image, topic)
    if not linked.is_promoted:
        return None
    return linked.ends[partition] if partition < len(linked.ends) else 0


def _finding(kind: FindingKind, topic: str, text: str, remedy: str) -> LinkFinding:
    return LinkFinding.of(kind, f"topic {topic}", text, remedy, (topic,))
