"""Checks topics that are to be deleted here and copied anew.

Besides mirrors, these may be topics that both clusters took records for after a failover: one cluster gives up its own.
"""

from __future__ import annotations

from collections.abc import Sequence

from sprawl.links.changes import is_followed, linked_topic
from sprawl.links.homes.failover import ends_of
from sprawl.links.source import SourceCluster
from sprawl.quorum.image import MetadataImage
from sprawl.quorum.mirrors import LINK, PROMOTED, LinkedTopic, MirrorState
from sprawl.routing.topic_client import BrokerRequests
from sprawl_protocol.errors import ApiError, ErrorCode


async def plan_refresh(
    image: MetadataImage, link: str, topics: Sequence[str], source: SourceCluster, nodes: BrokerRequests, *, force: bool
) -> list[dict[str, str]]:
    """Returns each topic with the reason why it may not be refreshed, and a note. Raises `ApiError`, `ClientError`."""
    rows = []
    for topic in topics:
        here = linked_topic(image, topic)
        if here.is_mirror and here.link == link:
            rows.append({"topic": topic, "problem": "", "note": here.stop_reason or here.stale})
        else:
            there = await _state_there(image, topic, source)
            ends = (await ends_of(image, [topic], nodes))[topic]
            problem = why_it_stays(here, there, force=force)
            rows.append({"topic": topic, "problem": problem, "note": own_records(here, there, ends)})
    return rows


async def _state_there(image: MetadataImage, topic: str, source: SourceCluster) -> LinkedTopic:
    """Raises `ApiError` unless the link could follow this very topic. Raises `ClientError`."""
    if topic in image.topics and is_followed(source.settings, topic):
        (metadata,) = (await source.metadata([topic])).topics
        (described,) = await source.topic_settings([topic], (LINK, PROMOTED))
        if metadata.topic_id == image.topics[topic].id and not described.error_code:
            return LinkedTopic.of({setting.name: setting.value for setting in described.configs if setting.value})
    raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic {topic!r} is no topic of the link's source.")


def why_it_stays(here: LinkedTopic, there: LinkedTopic, *, force: bool) -> str:
    """Decides on a topic that is no mirror of this link."""
    if here.is_mirror:
        return f"it belongs to the link {here.link!r}"
    if there.is_mirror or there.state is MirrorState.PROMOTED:
        return "the source has a link for it, which may lead here: fail over there, or delete that link"
    return "" if force else "its home is here: save what the source lacks (`topic consume`), then use --force"


def own_records(here: LinkedTopic, there: LinkedTopic, ends: Sequence[int]) -> str:
    """Names the records that came here after both clusters had parted."""
    parted = here.ends or there.ends
    if not parted:
        return "records that the source lacks will be lost; their number is unknown"
    starts = [*parted, *[0] * len(ends)]
    lost = [
        f"{end - starts[index]} of partition {index} from offset {starts[index]} on"
        for index, end in enumerate(ends)
        if end > starts[index]
    ]
    return f"records that the source may lack: {', '.join(lost) or 'none'}"
