"""Manages topics and their partitions over HTTP, and lists their segments and schemas."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Annotated, Final

from msgspec import UNSET, structs

from sprawl.base.config.topics import TopicConfig
from sprawl.base.contract.cures import UnreadWarning
from sprawl.base.contract.fields import Spec
from sprawl.base.contract.partitions import ReplicaCount, ReplicaPlan
from sprawl.base.contract.schemas import SchemaMessage, TopicSchema
from sprawl.base.contract.topics import (
    GROW_TOPICS,
    ActiveTopic,
    DescribedPartition,
    GrowingTopic,
    GrowthOrder,
    LocatedSegment,
    PartitionCount,
    PartitionDetails,
    TopicCreation,
    TopicDetails,
    TopicMark,
    TopicSelection,
    TopicSummary,
)
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.cluster.metadata.image import TopicImage
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.operations.groups.unread import TopicReaders
from sprawl.operations.http.asking import ClusterClient
from sprawl.operations.http.declarations import ApiCall, Caller, HttpRoutes, LongRunning, PathNumber, route
from sprawl.operations.http.visible_topics import TopicHealth
from sprawl.operations.layout import Placed
from sprawl.operations.topics.partitions import set_replicas
from sprawl.operations.topics.topic_description import describe_partitions, describe_topic
from sprawl.operations.topics.topics import add_partitions, create_topic, delete_topics
from sprawl.records.schemas.schema_fields import messages_of
from sprawl.records.schemas.topic_subjects import TopicPart

_MARKS: Final[Mapping[TopicMark, Callable[[TopicConfig], object]]] = {
    "compacted": lambda config: config.compacts,
    "protected": lambda config: config.sprawl_delete_protection,
    "validated": lambda config: config.schema_rules and config.may_validate_schemas,
    "delayed": lambda config: config.sprawl_deliver_to,
    "diskless": lambda config: config.diskless_enable,
    "tiered": lambda config: config.remote_storage_enable and not config.diskless_enable,
    "table": lambda config: config.sprawl_table_mode != "off",
    "mirror": lambda config: config.sprawl_link,
}


_ALL: Final = 1_000_000
Search = Annotated[str, "Case-insensitive substring of the name.", Spec(maximum=249)]
Only = Annotated[
    TopicSelection,
    "`own` excludes internal topics. `unhealthy` lists topics with offline or under-replicated partitions.",
]


class TopicRoutes(HttpRoutes):
    @route("GET", "/v1/topics")
    async def list_topics(
        self,
        call: ApiCall,
        search: Search = "",
        after: Annotated[str, "List only topics that sort after this name, for pagination.", Spec(maximum=249)] = "",
        limit: Annotated[int, "Maximum number of topics.", Spec(1, _ALL)] = _ALL,
        only: Only = "all",
    ) -> list[TopicSummary]:
        """All topics, by name."""
        rows = []
        async for health in self._cluster.visible.by_name(call.caller):
            if health.topic.name > after and health.is_wanted(search, only):
                rows.append(summary_of(health))
                if len(rows) == limit:
                    break
        return rows

    @route("POST", "/v1/topics", status=201, problems=(409, 422))
    async def create_topic(self, call: ApiCall, body: TopicCreation) -> TopicSummary:
        """Create a topic."""
        created = await create_topic(self._cluster.of(call.caller), body, only_check=body.validate_only)
        return TopicSummary(**structs.asdict(created), internal=False)

    @route("POST", "/v1/topic-growth", problems=(404, 422, 501))
    async def grow_topics(self, call: ApiCall, body: GrowthOrder) -> list[GrowingTopic]:
        """Give topics a replica on each host, up to `replicas`, now and as hosts join."""
        return await self._cluster.calls.ask_controller(GROW_TOPICS, body, call.caller)

    @route("GET", "/v1/topics/{topic}", problems=(404,))
    async def describe_topic(self, call: ApiCall, topic: str) -> TopicDetails:
        """One topic."""
        cluster = self._cluster
        health = cluster.visible.one(call.caller, topic)
        sees_settings = cluster.visible.may_see_settings(call.caller, topic)
        facts = await describe_topic(cluster.of(call.caller), await _placed(health.topic), with_settings=sees_settings)
        summary = summary_of(health)
        details = TopicDetails(
            **structs.asdict(facts),
            internal=summary.internal,
            partitions=summary.partitions,
            replicas=summary.replicas,
            leaderless_partitions=health.leaderless,
            under_replicated_partitions=health.under_replicated,
            delivers_to=topic_settings(cluster.services.image(), topic).delivers_to or UNSET,
        )
        add_traits(cluster, call.caller, details)
        return details

    @route("DELETE", "/v1/topics/{topic}", problems=(404, 422))
    async def delete_topic(self, call: ApiCall, topic: str) -> None:
        """Delete a topic. It can be undeleted for `sprawl.deleted.topic.retention.ms`."""
        await delete_topics(self._cluster.of(call.caller), [topic])

    @route("GET", "/v1/topics/{topic}/unread", problems=(404,), long=LongRunning(WorkKind.REPORT))
    async def list_unread(
        self,
        call: ApiCall,
        topic: str,
        setting: Annotated[str, "A new setting as `KEY=VALUE`, or `KEY` for its default.", Spec(maximum=2000)] = "",
    ) -> list[UnreadWarning]:
        """Groups that have not read records which deleting the topic, or a new setting, would delete."""
        self._cluster.visible.one(call.caller, topic)  # raises a problem if the caller may not see the topic
        readers = TopicReaders(self._cluster.of(call.caller), complete=True)
        if not setting:
            return await readers.before_deletion(topic)
        key, is_set, value = setting.partition("=")
        return await readers.before_settings(topic, {key: value if is_set else None})

    @route("GET", "/v1/topics/{topic}/partitions", problems=(404,))
    async def list_partitions(
        self,
        call: ApiCall,
        topic: str,
        first: Annotated[int, "Number of the first partition.", Spec(0)] = 0,
        limit: Annotated[int, "Number of partitions.", Spec(1, _ALL)] = _ALL,
    ) -> list[PartitionDetails]:
        """Partitions of a topic, with their first and next offsets."""
        placed = await _placed(self._cluster.visible.one(call.caller, topic).topic, first, first + limit)
        is_diskless = topic_settings(self._cluster.services.image(), topic).is_diskless
        rows = await describe_partitions(self._cluster.of(call.caller), placed, is_diskless=is_diskless)
        return [_partition_details(row) async for row in cooperatively(rows)]

    @route("POST", "/v1/topics/{topic}/partitions", problems=(404, 422))
    async def add_partitions(self, call: ApiCall, topic: str, body: PartitionCount) -> TopicDetails:
        """Increase the number of partitions to `count`. This cannot be reverted."""
        await add_partitions(self._cluster.of(call.caller), topic, body.count, only_check=False)
        return await self.describe_topic(call, topic)

    @route("POST", "/v1/topics/{topic}/replicas", problems=(404, 409))
    async def set_replicas(self, call: ApiCall, topic: str, body: ReplicaCount) -> list[ReplicaPlan]:
        """Change the replication factor. Returns the partitions that are reassigned."""
        return await set_replicas(self._cluster.of(call.caller), topic, body.count, execute=not body.plan)


def summary_of(health: TopicHealth) -> TopicSummary:
    topic = health.topic
    replicas = len(topic.partitions[0].replicas) if topic.partitions else 0
    return TopicSummary(
        name=topic.name,
        id=topic.id,
        internal=topic.is_own,
        partitions=len(topic.partitions),
        replicas=replicas,
        leaderless_partitions=health.leaderless,
        under_replicated_partitions=health.under_replicated,
    )


def add_traits(cluster: ClusterClient, caller: Caller, topic: TopicDetails | ActiveTopic) -> None:
    """Sets marks and retention from the topic's effective settings, if the caller may see the settings."""
    if cluster.visible.may_see_settings(caller, topic.name):
        config = cluster.services.settings.log_config(cluster.services.image(), topic.name)
        topic.marks = [mark for mark, applies in _MARKS.items() if applies(config)]
        topic.retention_ms = config.retention_ms if config.deletes else -1
        topic.retention_bytes = max(config.retention_bytes, -1) if config.deletes else -1


async def _placed(topic: TopicImage, first: int = 0, end: int | None = None) -> list[Placed]:
    """Reads the layout from this node's image, which is cheaper than the requests of `layout`."""
    return [
        Placed(topic.name, topic.id, part.index, part.leader, part.leader_epoch, part.replicas, part.isr, topic.is_own)
        async for part in cooperatively(topic.partitions[first:end])
    ]


def _partition_details(row: DescribedPartition) -> PartitionDetails:
    details = PartitionDetails(row.id, row.leader, row.epoch, row.replicas, row.in_sync)
    if row.start is not None and row.end is not None:
        details.oldest_offset, details.next_offset = row.start, row.end
        details.in_segments_to = row.in_segments_to
    return details


class TopicContentRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/partitions/{partition}/segments", problems=(404,))
    async def list_segments(self, call: ApiCall, topic: str, partition: PathNumber) -> list[LocatedSegment]:
        """Segments of a partition's log, oldest first."""
        return await self._cluster.segments(call.caller, topic, partition)

    @route("GET", "/v1/topics/{topic}/schemas", problems=(404,))
    async def list_topic_schemas(self, call: ApiCall, topic: str) -> list[TopicSchema]:
        """The newest schemas of the topic's subjects, usually `TOPIC-key` and `TOPIC-value`."""
        self._cluster.visible.one(call.caller, topic)  # raises a problem if the caller may not see the topic
        schemas = []
        for part in ("key", "value"):
            place = TopicPart(topic, part)
            newest = await self._cluster.readers.schemas.newest(place)
            if newest is None:
                continue
            subject, schema, references = newest
            is_visible = subject == place.subject() or await self._cluster.readers.admits(call.caller, subject, place)
            if schema.id is None or not is_visible:
                continue
            by_name = await self._cluster.budget.in_thread(call.caller, partial(messages_of, schema, references))
            fields = next(iter(by_name.values()), ())
            messages = [SchemaMessage(*message) for message in by_name.items()] if schema.kind == "PROTOBUF" else []
            schemas.append(TopicSchema(part, subject, str(schema.id), schema.kind, fields, messages))
        return schemas
