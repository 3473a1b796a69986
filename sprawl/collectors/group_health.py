"""Judges the groups that this node coordinates, and reports the verdicts as metrics and events."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence, Set
from contextlib import suppress
from typing import Final

from sprawl.contract.diagnosis import Level
from sprawl.contract.verdicts import Verdict
from sprawl.events.event_log import RECORDS_SKIPPED, UNREAD_DELETED, EventLog
from sprawl.groups.classic import ClassicGroup
from sprawl.groups.coordinator import GroupCoordinator
from sprawl.groups.health.activity import member_facts
from sprawl.groups.health.facts import BEHIND_SECONDS, GroupEvent, GroupFacts, PartitionLag
from sprawl.groups.health.judge import GroupJudge
from sprawl.groups.health.losses import UnreadLoss
from sprawl.groups.share.group import ShareGroup
from sprawl.groups.streams.group import StreamsGroup
from sprawl.groups.subscription import SUBSCRIBING
from sprawl.quorum.image import MetadataImage
from sprawl.reporting.metrics import Registry
from sprawl.runtime import Clock
from sprawl.runtime.turns import in_turns
from sprawl.security.reserved_names import TABLE_GROUP
from sprawl_protocol.errors import ApiError

_GROUPS_PER_TURN: Final = 20
_STREAMS_ASSIGNOR: Final = "stream"
_NAMED_MOST: Final = 5
_LISTED_MOST: Final = 1000


class GroupHealth:
    def __init__(
        self,
        registry: Registry,
        coordinator: GroupCoordinator,
        image: Callable[[], MetadataImage],
        clock: Clock,
        events: EventLog,
    ) -> None:
        self._coordinator = coordinator
        self._image = image
        self._clock = clock
        self._events = events
        self._judges: dict[str, GroupJudge] = {}
        self.verdicts: Sequence[Verdict] = ()
        self.wanted_keys: Set[tuple[str, int]] = frozenset()
        coordinator.activity.watch(clock.monotonic)
        registry.table(
            "sprawl_consumergroup_warning",
            "1 for each group and topic whose verdict is a warning.",
            ("consumergroup", "topic", "verdict"),
            lambda: [((verdict.group, verdict.topic, str(verdict.kind)), 1) for verdict in self.warnings()],
        )
        registry.table(
            "sprawl_consumergroup_loses_in_seconds",
            "Time until retention deletes the first record that the group has not read, if that is foreseen.",
            ("consumergroup", "topic"),
            lambda: [
                ((verdict.group, verdict.topic), verdict.loses_in_seconds)
                for verdict in self.verdicts
                if verdict.loses_in_seconds is not None
            ],
        )

    async def judge(
        self, groups: Sequence[str], lags: Sequence[PartitionLag], unknown: Mapping[str, Set[tuple[str, int]]]
    ) -> None:
        """Takes one measurement of all groups. Leaves out the groups of tables, which have an alert of their own."""
        by_group: defaultdict[str, dict[str, list[PartitionLag]]] = defaultdict(dict)
        async for lag in in_turns(lags):
            by_group[lag.group].setdefault(lag.topic, []).append(lag)
        names = [name for name in groups if not name.startswith(TABLE_GROUP)]
        self._judges = {name: self._judges.get(name) or GroupJudge(name) for name in names}
        events = self._coordinator.activity.take()
        verdicts: list[Verdict] = []
        wanted_keys: set[tuple[str, int]] = set()
        async for name, judge in in_turns(self._judges.items(), _GROUPS_PER_TURN):
            with suppress(ApiError):  # moved away, or deleted, meanwhile
                judgement = judge.judge(
                    self._facts(name, by_group[name], unknown.get(name, set()), events.get(name, ()))
                )
                verdicts += judgement.verdicts
                wanted_keys.update(judgement.wanted_keys)
                self._report(name, judgement.losses)
        self.verdicts, self.wanted_keys = verdicts, wanted_keys

    def _facts(
        self,
        name: str,
        partitions: Mapping[str, Sequence[PartitionLag]],
        unknown: Set[tuple[str, int]],
        events: Sequence[GroupEvent],
    ) -> GroupFacts:
        """Raises `ApiError`."""
        group, now = self._coordinator.any_group(name), self._clock.monotonic()
        is_behind = any((lag.seconds or 0.0) >= BEHIND_SECONDS for lags in partitions.values() for lag in lags)
        is_share = isinstance(group, ShareGroup)
        return GroupFacts(
            now=now,
            wall_ms=self._clock.agreed_ms(),
            partitions=partitions,
            members=member_facts(group, self._image(), now * 1000, with_partitions=is_behind),
            subscribed=self._coordinator.subscribed_topics(name),
            unanswered=Counter(topic for topic, _ in unknown),
            events=events,
            is_share=is_share,
            is_streams=isinstance(group, StreamsGroup)
            or (isinstance(group, ClassicGroup) and group.protocol_name == _STREAMS_ASSIGNOR),
            chooses_partitions=not is_share and group.protocol_type not in SUBSCRIBING,
        )

    def _report(self, group: str, losses: Sequence[UnreadLoss]) -> None:
        for kind, was_skipped, verb in ((RECORDS_SKIPPED, True, "skipped"), (UNREAD_DELETED, False, "has lost")):
            if some := [loss for loss in losses if loss.was_skipped is was_skipped]:
                more = f" and {len(some) - _NAMED_MOST} more ranges" if len(some) > _NAMED_MOST else ""
                reason = f"{verb} {', '.join(map(str, some[:_NAMED_MOST]))}{more}: its next record was deleted"
                offsets = [
                    {"topic": loss.topic, "partition": loss.partition, "first": loss.first, "last": loss.last}
                    for loss in some[:_LISTED_MOST]
                ]
                self._events.note(kind, f"group {group}", reason, offsets=offsets)

    def warnings(self) -> list[Verdict]:
        return [verdict for verdict in self.verdicts if verdict.level is Level.WARNING]
