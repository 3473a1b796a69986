"""Validates a request to delete local topics and copy them again.

A mirror may be the last copy of records that its source has deleted. Deleting such a copy requires --force, unless the
source has other records at those offsets. After a failover, both clusters may have accepted records for a topic that is
no longer a mirror, and one of them must discard its records.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.base.client.topic_client import EARLIEST, BrokerRequests, Leader, check, error_code, offsets_of
from sprawl.base.contract.links import TopicOutcome
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.link_settings import is_followed
from sprawl.cluster.metadata.mirrors import LINK, PROMOTED, LinkedTopic, MirrorState
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.features.links.changes import linked_topic
from sprawl.features.links.homes.failover import ends_of
from sprawl.features.links.source import SourceCluster
from sprawl_protocol.errors import ApiError, ErrorCode

_FAILOVER_ADVICE: Final = "`link failover` keeps the records in an ordinary topic"


async def plan_refresh(
    image: MetadataImage, link: str, topics: Sequence[str], source: SourceCluster, nodes: BrokerRequests, *, force: bool
) -> list[TopicOutcome]:
    """Returns each topic with the reason why it may not be refreshed, and a note. Raises `ApiError`, `ClientError`."""
    rows = []
    for topic in topics:
        here = linked_topic(image, topic)
        if here.is_mirror and here.link == link:
            loss, is_avoidable = await _describe_unique_records(image, topic, source, nodes)
            problem = f"{loss}: {_FAILOVER_ADVICE}, and --force deletes them" if is_avoidable and not force else ""
            note = "; ".join(filter(None, (here.stop_reason or here.stale, "" if problem else loss)))
            rows.append(TopicOutcome(topic, problem, note))
        else:
            there = await _state_at_source(image, topic, source)
            ends = (await ends_of(image, [topic], nodes))[topic]
            problem = why_not_refreshable(here, there, force=force) or ""
            rows.append(TopicOutcome(topic, problem, describe_diverged_records(here, there, ends)))
    return rows


async def _describe_unique_records(
    image: MetadataImage, topic: str, source: SourceCluster, nodes: BrokerRequests
) -> tuple[str, bool]:
    """Describes the records that only this mirror has, and returns whether they block a refresh.

    Raises `ApiError`, `ClientError`.
    """
    here = image.topics[topic]
    (there,) = (await source.metadata([topic])).topics
    if there.error_code:
        return f"this may be the last copy, because the source returned {error_code(there.error_code).name}", True
    if there.topic_id != here.id:
        return (
            "this deletes the last copy of the records from before the topic was re-created at the source; `link "
            "failover` keeps that copy",
            False,
        )
    if linked_topic(image, topic).state is MirrorState.DIVERGED:
        return "this deletes the records that the source has lost; `link failover` keeps them", False
    if topic_settings(image, topic).follows_retention:
        return "", False
    starts = await offsets_of(nodes, {(topic, part.index): Leader(part.leader) for part in here.partitions}, EARLIEST)
    leaders = {(topic, part.partition_index): Leader(part.leader_id) for part in there.partitions}
    source_starts = await offsets_of(source, leaders, EARLIEST)
    for answer in (*starts.values(), *source_starts.values()):
        check(answer.error_code, f"the leader of a partition of {topic} did not report its log start offset")
    older = sum(max(source_starts[place].offset - starts[place].offset, 0) for place in starts.keys() & leaders.keys())
    return (f"only this mirror still has the oldest {older:,} records", True) if older else ("", False)


async def _state_at_source(image: MetadataImage, topic: str, source: SourceCluster) -> LinkedTopic:
    """Returns a topic's link state at the source.

    Raises `ApiError` unless the link selects the topic and its ID is the same in both clusters. Also raises
    `ClientError`.
    """
    if topic in image.topics and is_followed(source.settings, topic):
        (metadata,) = (await source.metadata([topic])).topics
        (described,) = await source.topic_settings([topic], (LINK, PROMOTED))
        if metadata.topic_id == image.topics[topic].id and not described.error_code:
            return LinkedTopic.of({setting.name: setting.value for setting in described.configs if setting.value})
    raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic {topic!r} does not exist at the link's source.")


def why_not_refreshable(here: LinkedTopic, there: LinkedTopic, *, force: bool) -> str | None:
    """Returns the reason, if any, why a topic that is not a mirror of this link cannot be refreshed."""
    if here.is_mirror:
        return f"it belongs to the link {here.link!r}"
    if there.is_mirror or there.state is MirrorState.PROMOTED:
        return "the source mirrors it through a link, possibly from this cluster: fail over there, or delete that link"
    return (
        None
        if force
        else "it has been promoted here: save the records that the source lacks (`topic consume`), then use --force"
    )


def describe_diverged_records(here: LinkedTopic, there: LinkedTopic, ends: Sequence[int]) -> str:
    """Describes the records that were written here after the clusters diverged."""
    parted = here.ends or there.ends
    if not parted:
        return "records that the source lacks will be lost; their number is unknown"
    starts = [*parted, *[0] * len(ends)]
    lost = [
        f"{end - starts[index]} of partition {index} from offset {starts[index]} onward"
        for index, end in enumerate(ends)
        if end > starts[index]
    ]
    return f"records that the source may lack: {', '.join(lost) or 'none'}"
