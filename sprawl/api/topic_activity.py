"""Lists topics with their size, records, traffic and groups over HTTP, sorted by any of these."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from operator import itemgetter
from typing import Any, Final

from sprawl.api.asking import ClusterClient, RecentFacts
from sprawl.api.declarations import ApiCall, Caller, HttpRoutes, Parameter, route
from sprawl.api.shapes import array, integer, nullable, obj, text
from sprawl.api.topics import ONLY, SEARCH, TOPIC, TRAITS, topic_json, traits_json
from sprawl.api.visible_topics import TopicHealth
from sprawl.handlers.local_queries import TOPIC_ACTIVITY, TOPIC_WRITERS
from sprawl.runtime.turns import in_turns

ACTIVE_TOPIC = obj(
    {
        **TOPIC["properties"],
        "bytes": nullable(
            "integer", "Size on the disks of the leaders, without other replicas; null: a leader does not answer."
        ),
        "records": nullable(
            "integer", "Offsets between the oldest record and the end, over all partitions; null: as for `bytes`."
        ),
        "newest": nullable(
            "integer", "Time of the newest record, in milliseconds since 1970; null: no records, or as for `bytes`."
        ),
        "bytes_in": nullable("number", "Bytes from producers per second, in the last minute; null: as for `bytes`."),
        "records_in": nullable(
            "number", "Records from producers per second, in the last minute; null: as for `bytes`."
        ),
        "groups": array(text(), "Groups that have committed offsets of the topic."),
    },
    TRAITS,
)
WRITER = obj(
    {
        "client_id": text(),
        "principal": text(),
        "host": text(),
        "latest": integer("Time of a recent record, in milliseconds since 1970."),
    }
)
TOPIC_CLIENTS = obj({"groups": array(text()), "writers": array(WRITER)})


@dataclass(frozen=True, slots=True)
class TopicSums:
    """Size, records and traffic of a topic, summed over all nodes."""

    bytes: int = 0
    records: int = 0
    newest: int | None = None
    bytes_in: float = 0.0
    records_in: float = 0.0


@dataclass(frozen=True, slots=True)
class TopicActivity:
    sums: Mapping[str, TopicSums]
    groups: Mapping[str, Sequence[str]]
    silent: frozenset[int] = frozenset()
    """Nodes that did not answer."""

    def of(self, health: TopicHealth) -> TopicSums | None:
        """Returns None if a leader of the topic did not answer."""
        if self.silent and any(partition.leader in self.silent for partition in health.topic.partitions):
            return None
        return self.sums.get(health.topic.name, _NOTHING)


_NOTHING: Final = TopicSums()
_UNKNOWN: Final = TopicActivity({}, {})
_IN_IMAGE: Final = ("name", "health", "partitions")
"""Orders that this node knows without others. So it asks them only about the shown topics."""
_SORTS: Final[Mapping[str, Callable[[TopicHealth, TopicActivity], Any]]] = {
    "name": lambda health, _: health.topic.name,
    "health": lambda health, _: (health.leaderless, health.under_replicated),
    "partitions": lambda health, _: len(health.topic.partitions),
    "groups": lambda health, known: len(known.groups.get(health.topic.name, ())),
    "newest": lambda health, known: (known.of(health) or _NOTHING).newest or 0,
    "bytes": lambda health, known: (known.of(health) or _NOTHING).bytes,
    "records": lambda health, known: (known.of(health) or _NOTHING).records,
    "bytes_in": lambda health, known: (known.of(health) or _NOTHING).bytes_in,
}


class TopicActivityRoutes(HttpRoutes):
    def __init__(self, cluster: ClusterClient) -> None:
        super().__init__(cluster)
        self._recent = RecentFacts[TopicActivity](cluster.runtime.clock.monotonic, lambda facts: not facts.silent)

    @route(
        "GET",
        "/v1/topic-activity",
        array(ACTIVE_TOPIC),
        query=(
            SEARCH,
            ONLY,
            Parameter("name", text(maxLength=249), "Lists only the topic with this name.", ""),
            Parameter("sort", text(enum=list(_SORTS)), "Column that decides the order.", "name"),
            Parameter("order", text(enum=["up", "down"]), "`down`: the largest first.", "up"),
            Parameter("first", integer(minimum=0), "Number of topics to leave out, to continue a list.", 0),
            Parameter("limit", integer(minimum=1, maximum=1000), "Number of topics.", 100),
        ),
    )
    async def list_topic_activity(self, call: ApiCall) -> list[dict[str, Any]]:
        """Topics with their size, records, traffic and groups."""
        search, only, sort = call.query["search"], call.query["only"], call.query["sort"]
        first, is_down = call.query["first"], call.query["order"] == "down"
        end = first + call.query["limit"]
        known = _UNKNOWN
        if sort not in _IN_IMAGE:  # the order depends on all topics
            known = await self._recent.of(call.caller, partial(self._collect, call.caller))
        value, in_order = _SORTS[sort], sort == "name" and not is_down
        matching = []
        async for health in self._cluster.visible.by_name(call.caller):
            if health.is_wanted(search, only) and call.query["name"] in ("", health.topic.name):
                matching.append((value(health, known), health))
                if in_order and len(matching) == end:
                    break
        if not in_order:
            matching.sort(key=itemgetter(0), reverse=is_down)
        shown = [shown_health for _, shown_health in matching[first:end]]
        if sort in _IN_IMAGE:
            known = await self._collect(call.caller, [shown_health.topic.name for shown_health in shown])
        call.silent.update(known.silent)
        return [
            {
                **topic_json(shown_health),
                **traits_json(self._cluster, call.caller, shown_health.topic.name),
                **_fields(known.of(shown_health)),
                "groups": list(known.groups.get(shown_health.topic.name, ())),
            }
            async for shown_health in in_turns(shown)
        ]

    @route("GET", "/v1/topics/{topic}/clients", TOPIC_CLIENTS, problems=(404,))
    async def list_topic_clients(self, call: ApiCall) -> dict[str, Any]:
        """Groups that read a topic, and clients that have written to it lately."""
        name = call.path["topic"]
        self._cluster.visible.one(call.caller, name)  # raises a problem if the caller may not see it
        known = await self._recent.of(call.caller, partial(self._collect, call.caller))
        answers, silent = await self._cluster.every_node(call.caller, TOPIC_WRITERS, topic=name)
        call.silent.update(silent, known.silent)
        latest: dict[tuple[str, ...], dict[str, Any]] = {}
        for writer in sorted((row for answer in answers for row in answer), key=lambda row: int(row["latest"])):
            latest[writer["client_id"], writer["principal"], writer["host"]] = writer
        writers = sorted(latest.values(), key=lambda row: -int(row["latest"]))
        return {"groups": list(known.groups.get(name, ())), "writers": writers}

    async def _collect(self, caller: Caller, names: Sequence[str] | None = None) -> TopicActivity:
        """`names`: only these topics."""
        answers, silent = await self._cluster.every_node(caller, TOPIC_ACTIVITY, topics=names)
        sums: dict[str, TopicSums] = {}
        groups: defaultdict[str, list[str]] = defaultdict(list)
        for answer in answers:
            async for name, size, records, newest, bytes_in, records_in in in_turns(answer["topics"]):
                before = sums.get(name, _NOTHING)
                sums[name] = TopicSums(
                    before.bytes + size,
                    before.records + records,
                    before.newest if not records else max(newest, before.newest or 0),
                    round(before.bytes_in + bytes_in, 1),
                    round(before.records_in + records_in, 1),
                )
            for group, topics in answer["groups"].items():
                for name in topics:
                    groups[name].append(group)
        return TopicActivity(sums, {name: sorted(some) for name, some in groups.items()}, frozenset(silent))


def _fields(sums: TopicSums | None) -> dict[str, Any]:
    return {name: getattr(sums, name, None) for name in ("bytes", "records", "newest", "bytes_in", "records_in")}
