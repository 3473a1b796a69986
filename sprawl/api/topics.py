"""Manages topics and their partitions over HTTP, and tells their segments, tables and schemas."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import asdict
from functools import partial
from typing import Any, Final

from sprawl.api.asking import ClusterClient
from sprawl.api.declarations import ONLY_PLAN, ApiCall, Caller, HttpRoutes, Parameter, route
from sprawl.api.problems import Problem
from sprawl.api.shapes import INT16, INT32, array, boolean, integer, nullable, obj, plain, settings, text
from sprawl.api.visible_topics import TopicHealth
from sprawl.config.delays import target_of
from sprawl.config.topics import TopicConfig
from sprawl.objects.errors import StoreError
from sprawl.operations.offsets import EARLIEST, LATEST
from sprawl.operations.partitions import set_replicas
from sprawl.operations.tiered import LATEST_TIERED
from sprawl.operations.topics import NewTopic, add_partitions, create_topic, delete_topics
from sprawl.quorum.image import ConfigKind
from sprawl.runtime.turns import in_turns
from sprawl.schemas.schema_fields import messages_of
from sprawl.schemas.topic_subjects import TopicPart
from sprawl.tiers.segment_locations import Tier

TOPIC = obj(
    {
        "name": text(),
        "id": text("Topic id, a UUID.", format="uuid"),
        "internal": boolean("True for topics that the cluster creates for itself, `_schemas` too."),
        "partitions": integer(),
        "replicas": integer("Number of replicas of the first partition."),
        "replication_factor": integer("The same as `replicas`.", deprecated=True),
    },
    {
        "leaderless_partitions": integer("Partitions without a leader."),
        "under_replicated_partitions": integer("Partitions with replicas out of sync."),
    },
)
_MARKS: Final[Mapping[str, Callable[[TopicConfig], object]]] = {
    "compacted": lambda config: config.compacts,
    "protected": lambda config: config.sprawl_delete_protection,
    "validated": lambda config: config.schema_rules and config.may_validate_schemas,
    "delayed": lambda config: config.sprawl_deliver_to,
    "diskless": lambda config: config.diskless_enable,
    "tiered": lambda config: config.remote_storage_enable and not config.diskless_enable,
    "table": lambda config: config.sprawl_table_mode != "off",
    "mirror": lambda config: config.sprawl_link,
}
TRAITS: Final = {
    "marks": array(text(enum=list(_MARKS)), "Kinds of the topic. Missing if the caller may not see its settings."),
    "retention_ms": integer("Age at which records are deleted; -1: never. Missing like `marks`."),
    "retention_bytes": integer("Size of a partition at which records are deleted; -1: never. Missing like `marks`."),
}
ONE_TOPIC = obj(TOPIC["properties"], {"delivers_to": text("Target of a delay topic."), **TRAITS})
PARTITION = obj(
    {
        "id": integer("Partition number."),
        "leader": integer("Node id; -1: no leader."),
        "leader_epoch": integer(),
        "replicas": array(integer()),
        "in_sync": array(integer()),
    },
    {
        "oldest_offset": integer("Offset of the oldest record; missing if the leader did not answer."),
        "in_segments_to": integer(
            "Of a diskless topic: end of the records that are in segments. Later ones are in the journal."
        ),
        "next_offset": integer("Offset of the next committed record; missing if the leader did not answer."),
    },
)
_BROKERS: Final = array(integer())
MOVE = obj({"id": text("Topic and partition."), "replicas": _BROKERS, "target": _BROKERS})
NEW_TOPIC = obj(
    {"name": text(minLength=1, maxLength=249)},
    {
        "partitions": integer("Default: the cluster's setting.", minimum=1, maximum=INT32),
        "replicas": integer("Default: the cluster's setting.", minimum=1, maximum=INT16),
        "replication_factor": integer("The same as `replicas`.", minimum=1, maximum=INT16, deprecated=True),
        "configs": settings("Topic settings by Kafka's names."),
        "validate_only": boolean("Only check the request, create nothing."),
    },
)


_ALL: Final = 1_000_000
SEARCH: Final = Parameter("search", text(maxLength=249), "Part of the name, in any case.", "")
ONLY: Final = Parameter(
    "only",
    text(enum=["all", "own", "unhealthy"]),
    "`own`: without internal topics. `unhealthy`: with partitions that lack a leader or replicas.",
    "all",
)
_LIST_QUERY: Final = (
    SEARCH,
    Parameter("after", text(maxLength=249), "Lists only topics behind this name, to continue a list.", ""),
    Parameter("limit", integer(minimum=1, maximum=_ALL), "Number of topics.", _ALL),
    ONLY,
)
_PARTITIONS_QUERY: Final = (
    Parameter("first", integer(minimum=0), "Number of the first partition.", 0),
    Parameter("limit", integer(minimum=1, maximum=_ALL), "Number of partitions.", _ALL),
)


class TopicRoutes(HttpRoutes):
    @route("GET", "/v1/topics", array(TOPIC), query=_LIST_QUERY)
    async def list_topics(self, call: ApiCall) -> list[dict[str, Any]]:
        """All topics, by name."""
        search, after, only = call.query["search"], call.query["after"], call.query["only"]
        rows: list[dict[str, Any]] = []
        async for health in self._cluster.visible.by_name(call.caller):
            if health.topic.name > after and health.is_wanted(search, only):
                rows.append(topic_json(health))
                if len(rows) == call.query["limit"]:
                    break
        return rows

    @route("POST", "/v1/topics", TOPIC, status=201, body=NEW_TOPIC, problems=(409, 422))
    async def create_topic(self, call: ApiCall) -> dict[str, Any]:
        """Create a topic."""
        body = call.body
        replicas = body.get("replicas", body.get("replication_factor", -1))
        if body.get("replication_factor", replicas) != replicas:
            raise Problem(400, "`replicas` and `replication_factor` differ: give only `replicas`")
        wanted = NewTopic(body["name"], body.get("partitions", -1), replicas, body.get("configs", {}))
        made = await create_topic(self._cluster.of(call.caller), wanted, only_check=body.get("validate_only", False))
        return {**made, "internal": False, "replication_factor": made["replicas"]}

    @route("GET", "/v1/topics/{topic}", ONE_TOPIC, problems=(404,))
    async def describe_topic(self, call: ApiCall) -> dict[str, Any]:
        """One topic."""
        description = topic_json(self._cluster.visible.one(call.caller, call.path["topic"]))
        description |= traits_json(self._cluster, call.caller, description["name"])
        target = target_of(self._cluster.services.image().config(ConfigKind.TOPIC, description["name"]))
        return {**description, "delivers_to": target} if target else description

    @route("DELETE", "/v1/topics/{topic}", problems=(404, 422))
    async def delete_topic(self, call: ApiCall) -> None:
        """Delete a topic. It can be undeleted for `sprawl.deleted.topic.retention.ms`."""
        await delete_topics(self._cluster.of(call.caller), [call.path["topic"]])

    @route("GET", "/v1/topics/{topic}/partitions", array(PARTITION), query=_PARTITIONS_QUERY, problems=(404,))
    async def list_partitions(self, call: ApiCall) -> list[dict[str, Any]]:
        """Partitions of a topic, with their first and next offsets."""
        name, first = call.path["topic"], call.query["first"]
        shown = self._cluster.visible.one(call.caller, name).topic.partitions[first : first + call.query["limit"]]
        leaders = {(name, shown_partition.index): shown_partition.leader for shown_partition in shown}
        oldest = await self._cluster.offsets(call.caller, leaders, EARLIEST)
        newest = await self._cluster.offsets(call.caller, leaders, LATEST)
        is_diskless = self._cluster.services.image().is_diskless(name)
        tiered = await self._cluster.offsets(call.caller, leaders, LATEST_TIERED) if is_diskless else {}
        described = []
        async for partition in in_turns(shown):
            row: dict[str, Any] = {
                "id": partition.index,
                "leader": partition.leader,
                "leader_epoch": partition.leader_epoch,
                "replicas": list(partition.replicas),
                "in_sync": list(partition.isr),
            }
            if partition.index in oldest and partition.index in newest:
                row |= {"oldest_offset": oldest[partition.index], "next_offset": newest[partition.index]}
                if is_diskless:
                    row["in_segments_to"] = max(tiered.get(partition.index, -1) + 1, oldest[partition.index])
            described.append(row)
        return described

    @route(
        "POST",
        "/v1/topics/{topic}/partitions",
        ONE_TOPIC,
        body=obj({"count": integer("New total number of partitions.", minimum=1, maximum=INT32)}),
        problems=(404, 422),
    )
    async def add_partitions(self, call: ApiCall) -> dict[str, Any]:
        """Increase the number of partitions to `count`. This cannot be reverted."""
        await add_partitions(self._cluster.of(call.caller), call.path["topic"], call.body["count"], only_check=False)
        return await self.describe_topic(call)

    @route(
        "POST",
        "/v1/topics/{topic}/replicas",
        array(MOVE),
        body=obj({"count": integer("Replicas of each partition.", minimum=1, maximum=INT16)}, ONLY_PLAN),
        problems=(404, 409),
    )
    async def set_replicas(self, call: ApiCall) -> list[dict[str, Any]]:
        """Change the number of replicas of each partition. Returns the partitions that get others."""
        queries, execute = self._cluster.of(call.caller), not call.body.get("plan", False)
        moves = await set_replicas(queries, call.path["topic"], call.body["count"], execute=execute)
        return [{name: move[name] for name in MOVE["properties"]} for move in moves]


def topic_json(health: TopicHealth) -> dict[str, Any]:
    topic = health.topic
    replicas = len(topic.partitions[0].replicas) if topic.partitions else 0
    return {
        "name": topic.name,
        "id": str(topic.id),
        "internal": topic.is_own,
        "partitions": len(topic.partitions),
        "replicas": replicas,
        "replication_factor": replicas,
        "leaderless_partitions": health.leaderless,
        "under_replicated_partitions": health.under_replicated,
    }


def traits_json(cluster: ClusterClient, caller: Caller, name: str) -> dict[str, Any]:
    """Returns the fields of `TRAITS`, from the settings that the topic obeys."""
    if not cluster.visible.may_see_settings(caller, name):
        return {}
    config = cluster.services.settings.log_config(cluster.services.image(), name)
    return {
        "marks": [mark for mark, applies in _MARKS.items() if applies(config)],
        "retention_ms": config.retention_ms if config.deletes else -1,
        "retention_bytes": max(config.retention_bytes, -1) if config.deletes else -1,
    }


SEGMENT = obj(
    {
        "id": integer("Base offset."),
        "end_offset": integer("Offset after the last record."),
        "bytes": integer(),
        "newest": nullable("integer", "Time of the newest record, in milliseconds since 1970; null: no records."),
        "tier": text("Location of the segment.", enum=[str(tier) for tier in Tier]),
        "active": boolean("True for the segment that receives new records."),
    }
)


class SegmentRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/partitions/{partition}/segments", array(SEGMENT), problems=(404,))
    async def list_segments(self, call: ApiCall) -> Any:
        """Segments of a partition's log, oldest first."""
        return await self._cluster.segments(call.caller, call.path["topic"], call.path["partition"])


TOPIC_TABLE = obj(
    {
        "mode": text("`sprawl.table.mode` of the topic; `off`: it has no table."),
        "location": nullable("string", "Directory or bucket with the table; null until a node has written it."),
        "rows": nullable("integer"),
        "files": nullable("integer"),
        "query": nullable("string", "For DuckDB: the newest rows."),
        "rest": plain(
            ["array", "null"],
            "Fields with values that do not fit their column, and are in the column `rest`: the 100 with most values.",
            items=obj({"field": text("Path of the field."), "values": integer()}),
        ),
    }
)


class TopicTableRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/table", TOPIC_TABLE, problems=(404,))
    async def get_topic_table(self, call: ApiCall) -> dict[str, Any]:
        """The Apache Iceberg table of the topic, and a query that reads it."""
        name, services = call.path["topic"], self._cluster.services
        self._cluster.visible.one(call.caller, name)  # raises a problem if the caller may not see the topic
        config = TopicConfig.accepted(services.image().config(ConfigKind.TOPIC, name), services.present())
        found: dict[str, Any] = {
            "mode": config.sprawl_table_mode,
            **dict.fromkeys(("location", "rows", "files", "query", "rest")),
        }
        if config.sprawl_table_mode == "off" or services.tables.service is None:
            return found
        try:
            table = await services.tables.service.table(name)
            version = None if table is None else await table.rows.newest()
        except StoreError as problem:
            raise Problem(503, str(problem)) from None
        if table is None or version is None:
            return found
        place = table.rows.location
        quoted = place.replace("'", "''")
        return {
            **found,
            "location": place,
            "rows": int(version.summary.get("total-records", 0)),
            "files": int(version.summary.get("total-data-files", 0)),
            "query": f"SELECT kafka.offset, * EXCLUDE (kafka) FROM iceberg_scan('{quoted}') "  # noqa: S608 - to copy
            "ORDER BY kafka.timestamp DESC LIMIT 20;",
            "rest": [{"field": name, "values": count} for name, count in version.rest.items()],
        }


_KINDS = ["text", "number", "boolean", "choice", "json"]
FIELD = obj(
    {
        "name": text(),
        "kind": text("`json`: lists, other records, and values of several types.", enum=_KINDS),
        "optional": boolean("The field may be null or missing."),
        "choices": array(text()),
        "note": text("Description in the schema."),
        "start": nullable("string", "JSON with which a form begins. Null: the field may be missing."),
    },
    {"fields": array({"type": "object"}, "Fields of another record. They look like this one.")},
)
TOPIC_SCHEMA = obj(
    {
        "part": text(enum=["key", "value"]),
        "subject": text(),
        "schema": text("Id in the registry."),
        "format": text(enum=["AVRO", "JSON", "PROTOBUF"]),
        "fields": array(FIELD, "Fields of the first level; none if the schema is no record."),
        "messages": array(
            obj({"name": text(), "fields": array(FIELD)}), "Messages of a Protobuf schema. `fields` are of the first."
        ),
    }
)


class TopicSchemaRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/schemas", array(TOPIC_SCHEMA), problems=(404,))
    async def list_topic_schemas(self, call: ApiCall) -> list[dict[str, Any]]:
        """The newest schemas of the topic's subjects, usually `TOPIC-key` and `TOPIC-value`."""
        name = call.path["topic"]
        self._cluster.visible.one(call.caller, name)  # raises a problem if the caller may not see the topic
        schemas = []
        for part in ("key", "value"):
            place = TopicPart(name, part)
            newest = await self._cluster.readers.schemas.newest(place)
            if newest is None:
                continue
            subject, schema, references = newest
            is_visible = subject == place.subject() or await self._cluster.readers.admits(call.caller, subject, place)
            if schema.id is None or not is_visible:
                continue
            messages = [
                {"name": message, "fields": [asdict(field) for field in fields]}
                for message, fields in (
                    await self._cluster.runtime.in_thread(partial(messages_of, schema, references))
                ).items()
            ]
            first = messages[0]["fields"] if messages else []
            about = {"part": part, "subject": subject, "schema": str(schema.id), "format": schema.kind, "fields": first}
            schemas.append(about | {"messages": messages if schema.kind == "PROTOBUF" else []})
        return schemas
