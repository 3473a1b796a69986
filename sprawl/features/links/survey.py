"""Inspects a source before a link copies from it: its topics, the link user's permissions, and the space needed."""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from sprawl.base.client.topic_client import EARLIEST, LATEST, BrokerRequests, Leader, fetch_of, offsets_of
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.delays import DELIVER_TO
from sprawl.base.contract.diagnosis import counted, some_names
from sprawl.base.contract.links import LinkPlan, PlannedMirror
from sprawl.base.contract.units import size_text
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.durations import duration_text
from sprawl.base.security.access import Operation
from sprawl.base.wire.client import ClientError
from sprawl.cluster.controller.topic_changes import DecisionContext
from sprawl.cluster.controller.wanted_replicas import default_replicas
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.link_settings import FORWARD, LinkSettings
from sprawl.features.links.acl_follower import ALL_ACLS
from sprawl.features.links.changes import mirrors_of, promoted_topics, why_not_followed
from sprawl.features.links.fetcher import whole_batches
from sprawl.features.links.source import OPTIONAL, SourceCluster, settings_requests
from sprawl.features.links.topic_settings import SourceSettings, read_settings, why_unknown
from sprawl.features.links.watcher import check_source, source_topic, topics_to_follow
from sprawl_protocol.batches import headers
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    DescribeAclsRequest,
    DescribeAclsResponse,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    MetadataRequest,
    MetadataResponse,
    MetadataResponseTopic,
)
from sprawl_protocol.primitives import NO_ID

log = logging.getLogger(__name__)

_ASSUMED_RATE: Final = 100_000_000
"""Bytes per second of a link without a limit: a gigabit network."""
_POLL_SECONDS: Final = 5.0
_TIERED: Final = ("remote.storage.enable", "redpanda.remote.read")
_ESTIMATE_SECONDS: Final = 10.0
_SAMPLE_WAIT_MS: Final = 3000
_AUTHORIZED_OPERATIONS_VERSION: Final = 8
_TOPIC_IDS_VERSION: Final = 10
"""The first versions of Metadata with authorized operations and with topic IDs."""
_WITHOUT_IDS: Final = (
    "the source has no topic IDs, which a link needs to detect a re-created topic: upgrade the source to Apache "
    "Kafka 2.8 or newer with inter.broker.protocol.version 2.8 or higher, or use MirrorMaker"
)
_WITHOUT_AUTHORIZER: Final = (
    "the source enforces ACLs, but this cluster has no authorizer and accepts other hosts, so every client could read "
    "the mirrors: set authorizer.class.name=StandardAuthorizer and super.users on all brokers, and copy the ACLs with "
    "--set 'acls.include=User:.*'"
)

Survey = Callable[[str, SourceCluster], Awaitable[LinkPlan]]


async def survey(context: DecisionContext, nodes: BrokerRequests, link: str, source: SourceCluster) -> LinkPlan:
    """Returns the plan of a link. Its `problem` is the reason why nothing may be copied.

    Raises `ApiError`, `ClientError`."""
    image = context.image
    settings = source.settings
    answer = await all_topics(source)
    check_source(answer, image.cluster_id)
    matching = sorted(topics_to_follow(source, answer), key=lambda topic: topic.name or "")
    described: dict[str, SourceSettings | ErrorCode] = {}
    for request in settings_requests([topic.name or "" for topic in matching], [DELIVER_TO, *_TIERED]):
        described |= await source.read(request, read_settings)
    sizes = await local_sizes(source, [broker.node_id for broker in answer.brokers])
    tiered = [topic for topic in matching if sizes is not None and _is_tiered(described.get(topic.name or ""))]
    estimates = await _estimated_sizes(source, tiered)
    topics: list[PlannedMirror] = []
    async for topic in cooperatively(matching):
        name = topic.name or ""
        estimate = estimates.get(name, 0)
        size = None if sizes is None or estimate is None else max(sizes[name], estimate)
        problem = why_not_copied(image, link, topic, described.get(name), settings) or ""
        topics.append(PlannedMirror(name, len(topic.partitions), size, problem))
    followed = [row for row in topics if not row.problem]
    new = [row for row in followed if row.topic not in image.topics]
    needed = None if sizes is None else sum(row.bytes or 0 for row in new)
    room = None if context.broker.log_diskless_enable else await _free_capacity(context, nodes)
    has_ids = await source.version_of(MetadataRequest) >= _TOPIC_IDS_VERSION and not (
        matching and all(topic.topic_id == NO_ID for topic in matching)
    )
    return LinkPlan(
        name=link,
        source_id=answer.cluster_id,
        topics=topics,
        summary=summary(len(followed), needed, settings) + _tiered_size_note(estimates),
        problem=(await why_exposed(context.broker, source) or why_no_room(needed, room, settings) or "")
        if has_ids
        else _WITHOUT_IDS,
    )


async def why_exposed(broker: BrokerConfig, source: SourceCluster) -> str | None:
    """Returns an obstacle if other hosts could read here what the source's ACLs protect. Raises `ClientError`."""
    if broker.has_authorizer or broker.is_local_only or await source.version_of(DescribeAclsRequest) < 0:
        return None
    return _WITHOUT_AUTHORIZER if await source.read(ALL_ACLS, _enforces_acls, channel=OPTIONAL) else None


def _enforces_acls(answer: DescribeAclsResponse) -> bool:
    return bool(answer.resources) or answer.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED


async def all_topics(source: SourceCluster) -> MetadataResponse:
    """Returns the metadata of all topics, with the permissions of the link's user. Raises `ClientError`."""
    with_rights = await source.version_of(MetadataRequest) >= _AUTHORIZED_OPERATIONS_VERSION
    request = MetadataRequest(
        topics=None, allow_auto_topic_creation=False, include_topic_authorized_operations=with_rights
    )
    answer = await source.read(request, _identity)
    source.observe_brokers(answer)
    return answer


def _identity(answer: MetadataResponse) -> MetadataResponse:
    return answer


def why_not_copied(
    image: MetadataImage,
    link: str,
    topic: MetadataResponseTopic,
    described: SourceSettings | ErrorCode | None,
    settings: LinkSettings,
) -> str | None:
    """Returns the reason why a link cannot follow a topic; None if it can."""
    if described is None or isinstance(described, ErrorCode):
        reason = why_not_followed(image, link, source_topic(topic))
        return reason or missing_permissions(topic, settings) or why_unknown(described) or None
    values = {name: setting.value for name, setting in described.items()}
    reason = why_not_followed(image, link, replace(source_topic(topic), settings=values))
    return reason or missing_permissions(topic, settings) or None


def _is_tiered(described: SourceSettings | ErrorCode | None) -> bool:
    if described is None or isinstance(described, ErrorCode):
        return False
    return any(described[name].value == "true" for name in _TIERED if name in described)


async def _estimated_sizes(source: SourceCluster, topics: Sequence[MetadataResponseTopic]) -> dict[str, int | None]:
    """Estimates the bytes of tiered topics, for which sources report only the local part. None: no estimate in time."""
    estimates: dict[str, int | None] = dict.fromkeys(topic.name or "" for topic in topics)
    with suppress(TimeoutError):
        async with asyncio.timeout(_ESTIMATE_SECONDS):
            for topic in topics:
                estimates[topic.name or ""] = await _estimated_size(source, topic)
    return estimates


async def _estimated_size(source: SourceCluster, topic: MetadataResponseTopic) -> int | None:
    """Multiplies the number of offsets by the size of the oldest records. Raises `ApiError`, `ClientError`."""
    leaders = {(topic.name or "", part.partition_index): Leader(part.leader_id) for part in topic.partitions}
    starts = await offsets_of(source, leaders, EARLIEST)
    ends = await offsets_of(source, leaders, LATEST)
    if any(answer.error_code for answer in (*starts.values(), *ends.values())):
        return None
    counts = {place: ends[place].offset - starts[place].offset for place in leaders}
    place = max(counts, key=lambda place: counts[place])
    if not counts[place]:
        return 0
    first = starts[place].offset
    answer = await fetch_of(source, {place: leaders[place]}, {place: first}, committed=False, wait_ms=_SAMPLE_WAIT_MS)
    batches = headers(sample := whole_batches(memoryview(answer[place].records or b"")))
    if not batches:
        return None
    return len(sample) * sum(counts.values()) // (batches[-1][1].next_offset - batches[0][1].base_offset)


def _tiered_size_note(estimates: Mapping[str, int | None]) -> str:
    unknown = [name for name, size in estimates.items() if size is None]
    if unknown:
        return f"; not counted, because their size in the source's tiered storage is unknown: {some_names(unknown)}"
    return "; sizes of tiered topics are estimates" if estimates else ""


def missing_permissions(topic: MetadataResponseTopic, settings: LinkSettings) -> str:
    """Lists the permissions that the link's user lacks for a topic; empty if it has all, or if that is unknown."""
    needed = (Operation.READ, Operation.DESCRIBE_CONFIGS, *([Operation.WRITE] if settings.writes == FORWARD else []))
    allowed = topic.topic_authorized_operations
    lacks = " and ".join(right.name for right in needed if allowed >= 0 and not allowed >> right & 1)
    return lacks and f"the link's user lacks {lacks} at the source"


def summary(count: int, size: int | None, settings: LinkSettings) -> str:
    topics = counted(count, "topic")
    if size is None:
        return f"{topics} of unknown size: the source reports sizes only to users with DESCRIBE on the cluster"
    if settings.start_ms is not None:
        return f"{topics} totaling {size_text(size)}; only records from {settings.start} onward are copied"
    rate = settings.bytes_per_second if settings.bytes_per_second > 0 else _ASSUMED_RATE
    lasts = duration_text(max(size / rate, 1))
    return f"{topics} totaling {size_text(size)}: the copy takes about {lasts} at {size_text(rate)}/s"


def why_no_room(needed: int | None, room: int | None, settings: LinkSettings) -> str | None:
    if needed is None or room is None or needed <= room or settings.start_ms is not None:
        return None
    return (
        f"the topics have {size_text(needed)}, but this cluster's disks have room for only "
        f"{size_text(room)}, so nothing is "
        "copied: select fewer topics (topics.include=PATTERN), skip old records (start=latest), or store "
        "the topics in a bucket (log.diskless.enable=true)"
    )


async def wait_until_copyable(
    link: str, source: SourceCluster, image: Callable[[], MetadataImage], poll: Survey, tell: Callable[[str], None]
) -> None:
    """Waits until nothing prevents a link's first mirrors, and logs its plan. `tell` receives the obstacle."""
    known = ""
    while not mirrors_of(image(), link) and not promoted_topics(image(), link):
        try:
            plan = await poll(link, source)
        except (ApiError, ClientError) as refusal:
            plan = LinkPlan(link, source_id=None, topics=[], summary="", problem=str(refusal))
        if not plan.problem:
            log.info("link %s is mirroring %s. Next: sprawl-admin link describe %s", link, plan.summary, link)
            for problem, count in Counter(row.problem for row in plan.topics if row.problem).items():
                log.warning("link %s cannot mirror %d of the topics: %s", link, count, problem)
            return
        if not known:
            log.warning("link %s is waiting: %s. To change it: sprawl-admin link alter %s", link, plan.problem, link)
        tell(known := plan.problem)
        await sleep(_POLL_SECONDS)


async def local_sizes(source: SourceCluster, brokers: list[int]) -> Mapping[str, int] | None:
    """Returns each topic's size, counting one replica per partition, or None if the source does not report sizes."""
    largest: Counter[tuple[str, int]] = Counter()
    for broker in brokers:
        try:
            answer = await source.read(DescribeLogDirsRequest(topics=None), _log_dirs, broker, channel=OPTIONAL)
        except ClientError:
            return None  # managed services do not offer this request
        if answer.error_code or not answer.results:
            return None
        async for topic in cooperatively(topic for directory in answer.results for topic in directory.topics):
            for partition in topic.partitions:
                place = topic.name, partition.partition_index
                largest[place] = max(largest[place], partition.partition_size)
    sizes: Counter[str] = Counter()
    for (name, _), size in largest.items():
        sizes[name] += size
    return sizes


def _log_dirs(answer: DescribeLogDirsResponse) -> DescribeLogDirsResponse:
    return answer


async def _free_capacity(context: DecisionContext, nodes: BrokerRequests) -> int | None:
    """Returns the free capacity for records if replicas are spread evenly, or None if no broker reports its space.

    Raises `ApiError`.
    """
    free = []
    active = [broker.id for broker in context.image.brokers.values() if not broker.fenced]
    for node in active:
        try:
            answer = await nodes.ask(DescribeLogDirsRequest(topics=[]), DescribeLogDirsResponse, node)
        except ClientError as problem:
            raise ApiError(
                ErrorCode.BROKER_NOT_AVAILABLE, f"broker {node} did not report its free disk space: {problem}"
            ) from None
        free += [directory.usable_bytes for directory in answer.results if directory.usable_bytes >= 0]
    replicas = min(max(default_replicas(context.image, context.broker), 1), len(active))
    return min(free) * len(active) // replicas if free else None
