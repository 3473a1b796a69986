"""Looks at a source before a link copies from it: the topics, the rights of the link's user, and the space needed."""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from typing import Any, Final

from sprawl.config.delays import DELIVER_TO
from sprawl.links.changes import mirrors_of, promoted_topics, why_not_followed
from sprawl.links.settings import FORWARD, LinkSettings
from sprawl.links.source import SourceCluster, settings_requests
from sprawl.links.watcher import check_source, read_settings, source_topic, topics_to_follow
from sprawl.quorum.image import MetadataImage
from sprawl.quorum.topic_changes import Ground
from sprawl.routing.topic_client import BrokerRequests
from sprawl.runtime.turns import in_turns
from sprawl.security.access import Operation
from sprawl.wire.client import ClientError
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    MetadataRequest,
    MetadataResponse,
    MetadataResponseTopic,
)

log = logging.getLogger(__name__)

_ASSUMED_RATE: Final = 100_000_000
"""Bytes per second of a link without a limit: a gigabit network."""
_LONG_SECONDS: Final = 120
_EVERY: Final = 5.0

Survey = Callable[[str, SourceCluster], Awaitable[dict[str, Any]]]


async def survey(ground: Ground, nodes: BrokerRequests, link: str, source: SourceCluster) -> dict[str, Any]:
    """Returns the plan of a link. Its `problem` is the reason why nothing may be copied.

    Raises `ApiError`, `ClientError`."""
    image, settings = ground.image, source.settings
    request = MetadataRequest(topics=None, allow_auto_topic_creation=False, include_topic_authorized_operations=True)
    source.forget_answers()
    answer = await source.news("survey", request, _whole)  # a thread parses it
    assert answer is not None, "the first answer is news"
    source.note_brokers(answer)
    check_source(answer, image.cluster_id)
    sizes = await _sizes(source, [each.node_id for each in answer.brokers])
    matching = sorted(topics_to_follow(source, answer), key=lambda each: each.name or "")
    delays: dict[str, dict[str, str]] = {}
    for at, asked in enumerate(settings_requests([each.name or "" for each in matching], [DELIVER_TO])):
        delays |= await source.news(f"survey {at}", asked, read_settings) or {}
    topics: list[dict[str, Any]] = []
    async for told in in_turns(matching):
        topic = replace(source_topic(told), settings=delays.get(told.name or ""))
        why = why_not_followed(image, link, topic) or missing_rights(told, settings)
        size = None if sizes is None else sizes[topic.name]
        topics.append({"topic": topic.name, "partitions": len(topic.epochs), "bytes": size, "problem": why})
    followed = [each for each in topics if not each["problem"]]
    new = sum(each["bytes"] or 0 for each in followed if each["topic"] not in image.topics)
    needed = None if sizes is None else new
    room = None if ground.broker.log_diskless_enable else await _room(ground, nodes)
    return {
        "name": link,
        "source_id": answer.cluster_id,
        "topics": topics,
        "summary": summary(len(followed), needed, settings),
        "problem": why_no_room(needed, room, settings),
    }


def _whole(answer: MetadataResponse) -> MetadataResponse:
    return answer


def missing_rights(told: MetadataResponseTopic, settings: LinkSettings) -> str:
    """Names the rights that the link's user lacks for a topic; empty if it has all, or if that is unknown."""
    needed = (Operation.READ, Operation.DESCRIBE_CONFIGS, *([Operation.WRITE] if settings.writes == FORWARD else []))
    allowed = told.topic_authorized_operations
    lacks = " and ".join(each.name for each in needed if allowed >= 0 and not allowed >> each & 1)
    return lacks and f"the link's user lacks {lacks} at the source"


def summary(count: int, size: int | None, settings: LinkSettings) -> str:
    topics = f"{count:,} topic{'s' * (count != 1)}"
    if size is None:
        return f"{topics} of unknown size: the source tells sizes only to users with DESCRIBE on the cluster"
    if settings.start_ms is not None:
        return f"{topics} with {_bytes(size)}, of which the records from {settings.start} on are copied"
    rate = settings.bytes_per_second if settings.bytes_per_second > 0 else _ASSUMED_RATE
    seconds = max(size / rate, 1)
    lasts = f"{seconds:.0f} s" if seconds < _LONG_SECONDS else f"{seconds / 60:,.0f} min"
    return f"{topics} with {_bytes(size)}: all is here in about {lasts}, at {_bytes(rate)}/s"


def why_no_room(needed: int | None, room: int | None, settings: LinkSettings) -> str:
    if needed is None or room is None or needed <= room or settings.start_ms is not None:
        return ""
    return (
        f"the topics have {_bytes(needed)}, but the disks here have room for {_bytes(room)}, so nothing is copied: "
        "choose some (--set topics.include=PATTERN), leave out old records (--set start=latest), or keep them in a "
        "bucket (log.diskless.enable=true)"
    )


async def until_room(
    link: str, source: SourceCluster, image: Callable[[], MetadataImage], look: Survey, tell: Callable[[str], None]
) -> None:
    """Returns when a link may create its first mirrors, and logs its plan. `tell` gets the reason for waiting."""
    known = ""
    while not mirrors_of(image(), link) and not promoted_topics(image(), link):
        try:
            plan = await look(link, source)
        except (ApiError, ClientError) as refusal:
            plan = {"problem": str(refusal)}
        if not plan["problem"]:
            log.info("link %s follows %s. Next: sprawl-admin link describe %s", link, plan["summary"], link)
            for problem, count in Counter(each["problem"] for each in plan["topics"] if each["problem"]).items():
                log.warning("link %s cannot follow %d of the topics: %s", link, count, problem)
            return
        if not known:
            log.warning("link %s waits: %s. To change it: sprawl-admin link alter %s", link, plan["problem"], link)
        tell(known := plan["problem"])
        await sleep(_EVERY)


async def _sizes(source: SourceCluster, brokers: list[int]) -> Mapping[str, int] | None:
    """Returns the bytes of each topic, of one replica of each partition; None if the source does not tell them."""
    largest: Counter[tuple[str, int]] = Counter()
    for broker in brokers:
        try:
            answer = await source.ask(DescribeLogDirsRequest(topics=None), DescribeLogDirsResponse, broker)
        except ClientError:
            return None  # managed services do not offer this request
        if answer.error_code or not answer.results:
            return None
        async for topic in in_turns(each for directory in answer.results for each in directory.topics):
            for each in topic.partitions:
                place = topic.name, each.partition_index
                largest[place] = max(largest[place], each.partition_size)
    sizes: Counter[str] = Counter()
    for (name, _), size in largest.items():
        sizes[name] += size
    return sizes


async def _room(ground: Ground, nodes: BrokerRequests) -> int | None:
    """Returns the bytes of records that fit if replicas spread evenly; None if no node tells. Raises `ApiError`."""
    free, active = [], [each.id for each in ground.image.brokers.values() if not each.fenced]
    for node in active:
        try:
            answer = await nodes.ask(DescribeLogDirsRequest(topics=[]), DescribeLogDirsResponse, node)
        except ClientError as problem:
            raise ApiError(ErrorCode.BROKER_NOT_AVAILABLE, f"node {node} does not tell its space: {problem}") from None
        free += [each.usable_bytes for each in answer.results if each.usable_bytes >= 0]
    replicas = min(max(ground.broker.default_replication_factor, 1), len(active))
    return min(free) * len(active) // replicas if free else None


def _bytes(size: float) -> str:
    for unit in ("B", "kB", "MB", "GB"):
        if size < 999.5:
            return f"{size:.3g} {unit}"
        size /= 1000
    return f"{size:,.1f} TB"
