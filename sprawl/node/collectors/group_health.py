"""Diagnoses the groups that this broker coordinates, and reports the results as metrics and events."""

from __future__ import annotations

import logging
from collections import Counter, defaultdict
from collections.abc import Callable, Container, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import replace
from typing import Final

from sprawl.base.config.groups import MAX_DELAY
from sprawl.base.contract.client_facts import CLIENT_FACTS, ClientFactsQuery, ClientName, NodeClientFacts
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.verdicts import GroupMemberChange, Verdict
from sprawl.base.reporting.client_counters import ClientCounters
from sprawl.base.reporting.metrics import Registry
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.reserved_names import TABLE_GROUP
from sprawl.broker.events.event_log import EventLog
from sprawl.broker.groups.coordinator.coordinator import GroupCoordinator
from sprawl.broker.groups.coordinator.coordinator_shard import GroupCoordinatorShard
from sprawl.broker.groups.coordinator.pauses import is_streams
from sprawl.broker.groups.coordinator.retention_waits import is_awaited
from sprawl.broker.groups.health.activity import member_facts
from sprawl.broker.groups.health.client_index import ClientIndex
from sprawl.broker.groups.health.facts import BEHIND_SECONDS, GroupEvent, GroupFacts, PartitionLag
from sprawl.broker.groups.health.judge import GroupJudge
from sprawl.broker.groups.history import HistoryRecord
from sprawl.broker.groups.share.group import ShareGroup
from sprawl.broker.groups.subscription import SUBSCRIBING_PROTOCOL_TYPES
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.own_settings import group_settings
from sprawl.node.collectors.group_losses import GroupLosses
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

_GROUPS_PER_ITERATION: Final = 5
"""A group with 12 partitions takes up to a millisecond."""
_HISTORIES_PER_WRITE: Final = 20
_ANSWER_KEPT_SECONDS: Final = 60.0


class GroupHealth:
    def __init__(
        self,
        registry: Registry,
        coordinator: GroupCoordinator,
        image: Callable[[], MetadataImage],
        clock: Clock,
        events: EventLog,
        *,
        calls: NodeCalls,
        counters: ClientCounters,
        age_of: Callable[[str, int, int], float],
        max_delay_ms: int,
    ) -> None:
        self._calls = calls
        self._age_of = age_of
        self._max_delay_ms = max_delay_ms
        self._clients = ClientIndex()
        self._answers: dict[int, tuple[float, NodeClientFacts]] = {}
        """The latest response of each node, with its time. Causes must not come and go because one response is late."""
        self._overloaded: Set[int] = frozenset()
        self._fetched_topics: dict[str, list[str]] = {}
        """Topics in which the fetch positions of a group are wanted, by group."""
        self._coordinator = coordinator
        self._image = image
        self._clock = clock
        self._losses = GroupLosses(coordinator, image, events)
        self._judges: dict[str, GroupJudge] = {}
        self._last_facts: dict[str, GroupFacts] = {}
        self.verdicts: Sequence[Verdict] = ()
        self.wanted_keys: Set[tuple[str, int]] = frozenset()
        coordinator.activity.watch(clock.monotonic, counters)
        registry.table(
            "sprawl_consumergroup_consumers_wanted",
            "Members that the group needs for its incoming traffic and backlog. Reported once a member has been busy.",
            ("consumergroup",),
            lambda: [((name,), judge.demand.wanted) for name, judge in self._judges.items() if judge.demand.wanted],
        )
        registry.table(
            "sprawl_consumergroup_warning",
            "1 for each group and topic whose lag diagnosis is a warning.",
            ("consumergroup", "topic", "verdict"),
            lambda: [((verdict.group, verdict.topic, str(verdict.kind)), 1) for verdict in self.warnings()],
        )
        registry.table(
            "sprawl_consumergroup_loses_in_seconds",
            "Predicted time until retention deletes the group's oldest unread record, if a loss is predicted.",
            ("consumergroup", "topic"),
            lambda: [
                ((verdict.group, verdict.topic), verdict.loses_in_seconds)
                for verdict in self.verdicts
                if verdict.loses_in_seconds is not None
            ],
        )

    async def judge(
        self,
        groups: Sequence[str],
        lags: Sequence[PartitionLag],
        unknown: Mapping[str, Set[tuple[str, int]]],
        resting: Container[str],
    ) -> None:
        """Takes one measurement of all groups. Leaves out the groups of tables, which have an alert of their own.

        The `resting` groups were not measured, and keep their verdicts unless something has happened to them."""
        by_group: defaultdict[str, dict[str, list[PartitionLag]]] = defaultdict(dict)
        async for lag in cooperatively(lags):
            by_group[lag.group].setdefault(lag.topic, []).append(lag)
        judges = {}
        async for name in cooperatively(name for name in groups if not name.startswith(TABLE_GROUP)):
            with suppress(ApiError):  # moved away meanwhile
                judges[name] = self._judges.get(name) or GroupJudge(
                    name, self._coordinator.shard_of(name).history(name)
                )
        self._judges = judges
        if judges:
            await self._ask_about_clients(by_group)
        events = self._coordinator.activity.take()
        committers = self._coordinator.activity.take_committers()
        facts: dict[str, GroupFacts] = {}
        verdicts: list[Verdict] = []
        unchanged: set[str] = set()
        wanted_keys: set[tuple[str, int]] = set()
        async for name, judge in cooperatively(self._judges.items(), _GROUPS_PER_ITERATION):
            with suppress(ApiError):  # moved away, or deleted, meanwhile
                if name in resting and (last := self._last_facts.get(name)) is not None:
                    if name not in events and last.pause == self._coordinator.shard_of(name).pauses.of(name):
                        facts[name] = replace(last, wall_ms=self._clock.agreed_ms())
                        unchanged.add(name)
                        continue
                    by_group[name] = {topic: list(parts) for topic, parts in last.partitions.items()}
                facts[name] = self._facts(
                    name, by_group[name], unknown.get(name, set()), events.get(name, ()), committers.get(name, ())
                )
                judgement = judge.judge(facts[name])
                verdicts += judgement.verdicts
                wanted_keys.update(judgement.wanted_keys)
                self._losses.report(name, judgement.losses)
        verdicts += (verdict for verdict in self.verdicts if verdict.group in unchanged)
        places = {name: place for place, name in enumerate(self._judges)}
        verdicts.sort(key=lambda verdict: places[verdict.group])
        self._last_facts = facts
        self.verdicts, self.wanted_keys = verdicts, wanted_keys
        await self._losses.report_vanished(facts, resting)
        await self._store_histories()

    def member_changes(self, group: str) -> list[GroupMemberChange]:
        judge = self._judges.get(group)
        return [] if judge is None else judge.stays.changes(self._clock.monotonic(), self._clock.agreed_ms())

    async def _ask_about_clients(self, lags: Mapping[str, Mapping[str, Sequence[PartitionLag]]]) -> None:
        """Asks all nodes, because followers serve consumers, too."""
        self._fetched_topics = {}
        clients: dict[ClientName, None] = {}
        async for name, judge in cooperatively(self._judges.items()):
            if topics := [topic for topic, parts in lags.get(name, {}).items() if judge.wants_positions(topic, parts)]:
                self._fetched_topics[name] = topics
                clients |= judge.clients
        answers = await self._calls.ask(CLIENT_FACTS, ClientFactsQuery(list(clients)))
        self._overloaded = {node for node, answer in answers.by_node.items() if answer.is_overloaded}
        self._clients = ClientIndex()
        now = self._clock.monotonic()
        self._answers = {node: kept for node, kept in self._answers.items() if now - kept[0] < _ANSWER_KEPT_SECONDS}
        self._answers |= {node: (now, answer) for node, answer in answers.by_node.items()}
        for _, answer in self._answers.values():
            async for entry in cooperatively(answer.facts):
                self._clients.add_fact(entry)
            async for position in cooperatively(answer.positions):
                self._clients.add_position(position)

    async def _store_histories(self) -> None:
        """Writes the histories that differ from the stored ones. So the next poll repeats a write that fails."""
        changed: defaultdict[GroupCoordinatorShard, list[HistoryRecord]] = defaultdict(list)
        async for name, judge in cooperatively(self._judges.items()):
            with suppress(ApiError):  # moved away meanwhile
                shard = self._coordinator.shard_of(name)
                if judge.history.topics and judge.history != shard.history(name):
                    changed[shard].append(HistoryRecord(name, judge.history))
        for shard, records in changed.items():
            try:
                for first in range(0, len(records), _HISTORIES_PER_WRITE):
                    shard.store_histories(records[first : first + _HISTORIES_PER_WRITE])
            except ApiError as refusal:
                log.debug("cannot store the histories of %d groups, retrying: %s", len(records), refusal)

    def _overloaded_leaders(self, topic: str, lags: Sequence[PartitionLag]) -> list[int]:
        known = self._image().topics.get(topic)
        behind = {lag.partition for lag in lags if (lag.seconds or 0.0) >= BEHIND_SECONDS}
        leaders = {part.leader for part in known.partitions if part.index in behind} if known else set()
        return sorted(leaders & self._overloaded)

    def _facts(
        self,
        name: str,
        partitions: Mapping[str, Sequence[PartitionLag]],
        unknown: Set[tuple[str, int]],
        events: Sequence[GroupEvent],
        committers: Sequence[ClientName],
    ) -> GroupFacts:
        """Collects the inputs for a group's lag diagnosis. Raises `ApiError`."""
        group, now = self._coordinator.any_group(name), self._clock.monotonic()
        is_behind = any(
            lag.seconds is None or lag.seconds >= BEHIND_SECONDS for lags in partitions.values() for lag in lags
        )
        is_share = isinstance(group, ShareGroup)
        own = group_settings(self._image(), name)
        limit_ms = own.get(MAX_DELAY, self._max_delay_ms)
        clients = self._judges[name].clients
        return GroupFacts(
            now=now,
            wall_ms=self._clock.agreed_ms(),
            partitions=partitions,
            members=member_facts(group, self._image(), now * 1000, with_partitions=is_behind),
            subscribed=self._coordinator.subscribed_topics(name),
            unanswered=Counter(topic for topic, _ in unknown),
            events=events,
            is_share=is_share,
            is_streams=is_streams(group),
            pause=self._coordinator.shard_of(name).pauses.of(name),
            uses_manual_assignment=not is_share and group.protocol_type not in SUBSCRIBING_PROTOCOL_TYPES,
            limit_seconds=None if limit_ms < 0 else limit_ms / 1000,
            has_own_limit=MAX_DELAY in own.values,
            committers=committers,
            counters=self._clients.counters(name, clients),
            positions=self._clients.positions(self._fetched_topics.get(name, ()), clients),
            age_of=self._age_of,
            expiries=dict(self._coordinator.shard_of(name).expiries(name)) if is_behind else {},
            awaited_in=[topic for topic in partitions if is_awaited(self._image(), topic, name)] if is_behind else (),
            jumps=self._losses.jumps(name, partitions),
            overloaded={
                topic: self._overloaded_leaders(topic, lags) for topic, lags in partitions.items() if self._overloaded
            },
        )

    def warnings(self) -> list[Verdict]:
        return [verdict for verdict in self.verdicts if verdict.level is Level.WARNING]
