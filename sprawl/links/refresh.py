"""Checks topics that are to be deleted here and copied anew.

Besides mirrors, these may be topics that both clusters took records for after a failover: one cluster gives up its own.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from sprawl.links.changes import is_followed
from sprawl.links.homes.failover import ends_of
from sprawl.links.source import SourceCluster
from sprawl.quorum.image import ConfigKind, MetadataImage
from sprawl.quorum.mirrors import LINK, PROMOTED, STALE, STOPPED, has_failed_over, promoted_from
from sprawl.routing.topic_client import BrokerRequests
from sprawl_protocol.errors import ApiError, ErrorCode


async def plan_refresh(
    image: MetadataImage, link: str, topics: Sequence[str], source: SourceCluster, nodes: BrokerRequests, *, force: bool
) -> list[dict[str, str]]:
    """Returns each topic with the reason why it may not be refreshed, and a note. Raises `ApiError`, `ClientError`."""
    rows = []
    for topic in topics:
        own = image.config(ConfigKind.TOPIC, topic)
        if own.get(LINK) == link:
            problem, note = "", own.get(STOPPED) or own.get(STALE, "")
        else:
            there = await _settings_there(image, topic, source)
            ends = (await ends_of(image, [topic], nodes))[topic]
            problem, note = why_it_stays(own, there, force=force), own_records(own, there, ends)
        rows.append({"topic": topic, "problem": problem, "note": note})
    return rows


async def _settings_there(image: MetadataImage, topic: str, source: SourceCluster) -> dict[str, str]:
    """Raises `ApiError` unless the link could follow this very topic. Raises `ClientError`."""
    if topic in image.topics and is_followed(source.settings, topic):
        (told,), (found,) = (
            (await source.metadata([topic])).topics,
            await source.topic_settings([topic], (LINK, PROMOTED)),
        )
        if told.topic_id == image.topics[topic].id and not found.error_code:
            return {each.name: each.value for each in found.configs if each.value}
    raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic {topic!r} is no topic of the link's source.")


def why_it_stays(here: Mapping[str, str], there: Mapping[str, str], *, force: bool) -> str:
    """`here` and `there`: the settings of a topic that is no mirror of this link."""
    if LINK in here:
        return f"it belongs to the link {here[LINK]!r}"
    if LINK in there or (PROMOTED in there and not has_failed_over(there)):
        return "the source has a link for it, which may lead here: fail over there, or delete that link"
    return "" if force else "its home is here: save what the source lacks (`topic consume`), then use --force"


def own_records(here: Mapping[str, str], there: Mapping[str, str], ends: Sequence[int]) -> str:
    """Names the records that came here after both clusters had parted."""
    parted = promoted_from(here)[1] or promoted_from(there)[1]
    if not parted:
        return "records that the source lacks will be lost; their number is unknown"
    starts = [*parted, *[0] * len(ends)]
    lost = [
        f"{end - starts[index]} of partition {index} from offset {starts[index]} on"
        for index, end in enumerate(ends)
        if end > starts[index]
    ]
    return f"records that the source may lack: {', '.join(lost) or 'none'}"
