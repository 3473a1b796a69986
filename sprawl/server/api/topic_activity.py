"""Lists topics with their size, records, traffic and groups over HTTP, sorted by any of these."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from operator import itemgetter
from typing import Annotated, Any, Final, Literal

from msgspec import structs

from sprawl.base.contract.fields import Spec
from sprawl.base.contract.topic_activity import (
    TOPIC_ACTIVITY,
    TOPIC_WRITERS,
    ActivityQuery,
    RecentWriter,
    TierSums,
    TopicClients,
    TopicSums,
)
from sprawl.base.contract.topics import ActiveTopic, OneTopic
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.operations.http.asking import ClusterClient, RecentFacts
from sprawl.operations.http.declarations import ApiCall, Caller, HttpRoutes, LongRunning, route
from sprawl.operations.http.visible_topics import TopicHealth
from sprawl.server.api.topics import Only, Search, add_traits, summary_of


@dataclass(frozen=True, slots=True)
class TopicActivity:
    sums: Mapping[str, TopicSums]
    groups: Mapping[str, Sequence[str]]
    silent: frozenset[int] = frozenset()
    """Brokers that did not respond."""
    tiers: Mapping[str, TierSums] = field(default_factory=dict)
    partitions: Mapping[str, int] = field(default_factory=dict)
    """The number of partitions in each sum."""
    unknown_rates: frozenset[str] = frozenset()

    def tiers_of(self, health: TopicHealth) -> TierSums | None:
        return self.tiers.get(health.topic.name, TierSums()) if _is_told(health, self.silent) else None

    def of(self, health: TopicHealth) -> TopicSums | None:
        """Returns None if a partition is missing or counted twice, as it can be while its leader changes."""
        sums = self.sums.get(health.topic.name)
        is_complete = self.partitions.get(health.topic.name) == len(health.topic.partitions)
        return sums if is_complete and _is_told(health, self.silent) else None


def _is_told(health: TopicHealth, silent: frozenset[int]) -> bool:
    """Returns False if a partition has no leader or a silent one, because a sum would then be too small."""
    if health.leaderless:
        return False
    return not silent or all(partition.leader not in silent for partition in health.topic.partitions)


_NOTHING: Final = TopicSums("")
_UNKNOWN: Final = TopicActivity({}, {})
_IN_IMAGE: Final = ("name", "health", "partitions")
"""Sort orders that need only the metadata image, so other brokers are queried only for the topics shown."""
_SORTS: Final[Mapping[str, Callable[[TopicHealth, TopicActivity], Any]]] = {
    "name": lambda health, _: health.topic.name,
    "health": lambda health, _: (health.leaderless, health.under_replicated),
    "partitions": lambda health, _: len(health.topic.partitions),
    "groups": lambda health, known: len(known.groups.get(health.topic.name, ())),
    "newest": lambda health, known: max((known.of(health) or _NOTHING).newest, 0),
    "bytes": lambda health, known: (known.of(health) or _NOTHING).bytes,
    "memory_bytes": lambda health, known: (known.tiers_of(health) or TierSums()).memory,
    "bucket_bytes": lambda health, known: (known.tiers_of(health) or TierSums()).bucket,
    "records": lambda health, known: (known.of(health) or _NOTHING).records,
    "bytes_in": lambda health, known: (known.of(health) or _NOTHING).bytes_in,
}


class TopicActivityRoutes(HttpRoutes):
    def __init__(self, cluster: ClusterClient) -> None:
        super().__init__(cluster)
        self._recent = RecentFacts[TopicActivity](cluster.runtime.clock.monotonic, lambda facts: not facts.silent)

    @route("GET", "/v1/topic-activity", long=LongRunning(WorkKind.REPORT))
    async def list_topic_activity(
        self,
        call: ApiCall,
        search: Search = "",
        only: Only = "all",
        name: Annotated[str, "Lists only the topic with this name.", Spec(maximum=249)] = "",
        sort: Annotated[str, "Column to sort by.", Spec(choices=tuple(_SORTS))] = "name",
        order: Annotated[Literal["up", "down"], "`down` sorts in descending order."] = "up",
        first: Annotated[int, "Number of topics to skip, for pagination.", Spec(0)] = 0,
        limit: Annotated[int, "Maximum number of topics.", Spec(1, 1000)] = 100,
    ) -> list[ActiveTopic]:
        """Topics with their size, records, traffic and groups."""
        is_down = order == "down"
        end = first + limit
        known = _UNKNOWN
        if sort not in _IN_IMAGE:  # the order depends on all topics
            known = await self._recent.of(call.caller, partial(self._collect, call.caller))
        value, in_order = _SORTS[sort], sort == "name" and not is_down
        matching = []
        async for health in self._cluster.visible.by_name(call.caller):
            if health.is_wanted(search, only) and name in ("", health.topic.name):
                matching.append((value(health, known), health))
                if in_order and len(matching) == end:
                    break
        if not in_order:
            matching.sort(key=itemgetter(0), reverse=is_down)
        shown = [shown_health for _, shown_health in matching[first:end]]
        if sort in _IN_IMAGE:
            known = await self._collect(call.caller, [shown_health.topic.name for shown_health in shown])
        call.silent.update(known.silent)
        return [self._row(call.caller, health, known) async for health in cooperatively(shown)]

    def _row(self, caller: Caller, health: TopicHealth, known: TopicActivity) -> ActiveTopic:
        row = ActiveTopic(**structs.asdict(summary_of(health)), groups=list(known.groups.get(health.topic.name, ())))
        add_traits(self._cluster, caller, row)
        if sums := known.of(health):
            row.bytes, row.records = sums.bytes, sums.records
            if sums.name not in known.unknown_rates:
                row.bytes_in = round(sums.bytes_in, 1)
                row.records_in = round(sums.records_in, 1)
            row.newest = max(sums.newest, 0) if sums.records else None
        if tiers := known.tiers_of(health):
            row.memory_bytes, row.bucket_bytes = tiers.memory, tiers.bucket
            row.memory_records, row.disk_records = tiers.memory_records, tiers.disk_records
        return row

    @route("GET", "/v1/topics/{topic}/clients", problems=(404,))
    async def list_topic_clients(self, call: ApiCall, topic: str) -> TopicClients:
        """Groups that read a topic, and clients that have written to it lately."""
        self._cluster.visible.one(call.caller, topic)  # raises a problem if the caller may not see it
        known = await self._recent.of(call.caller, partial(self._collect, call.caller))
        answers = await self._cluster.calls.ask(TOPIC_WRITERS, OneTopic(topic), call.caller)
        call.silent.update(answers.silent, known.silent)
        latest: dict[tuple[str, str, str], RecentWriter] = {}
        for writer in sorted(answers.rows(), key=lambda writer: -writer.latest):
            latest.setdefault((writer.client_id, writer.principal, writer.host), writer)
        return TopicClients(list(known.groups.get(topic, ())), list(latest.values()))

    async def _collect(self, caller: Caller, names: list[str] | None = None) -> TopicActivity:
        """Adds up the responses of all brokers about the named topics, or about all."""
        answers = await self._cluster.calls.ask(TOPIC_ACTIVITY, ActivityQuery(names), caller)
        sums: dict[str, TopicSums] = {}
        partitions: Counter[str] = Counter()
        tiers: defaultdict[str, TierSums] = defaultdict(TierSums)
        groups: defaultdict[str, list[str]] = defaultdict(list)
        for answer in answers.by_node.values():
            async for part in cooperatively(answer.topics):
                sums.setdefault(part.name, TopicSums(part.name)).add(part)
                partitions[part.name] += answer.partitions[part.name]
                tiers[part.name].add(answer.tiers[part.name])
            for group, topics in answer.groups.items():
                for name in topics:
                    groups[name].append(group)
        return TopicActivity(
            sums,
            {name: sorted(readers) for name, readers in groups.items()},
            frozenset(answers.silent),
            tiers,
            partitions,
            frozenset(name for answer in answers.by_node.values() for name in answer.unknown_rates),
        )
