"""A model of a group that reads `orders`, for scripts of events. Each step of ten seconds ends with a look."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from itertools import count

from msgspec import structs

from sprawl.base.contract.client_facts import ClientName, CountedFact, FetchPosition
from sprawl.base.contract.diagnosis import (
    Level,
)
from sprawl.base.contract.unread import KeySample, NextRecord, RetentionFacts, UnreadFacts
from sprawl.base.contract.verdicts import Verdict
from sprawl.broker.groups.health.arrivals import ExpectedArrivals
from sprawl.broker.groups.health.facts import (
    BEHIND_SECONDS,
    GroupEvent,
    GroupFacts,
    MemberFacts,
    MemberJoined,
    MemberLeft,
    PartitionLag,
    UnreadLoss,
)
from sprawl.broker.groups.health.judge import GroupJudge
from sprawl.broker.groups.history import GroupHistory, HistoryRecord
from sprawl.broker.groups.records import decode, encode

STEP = 10
MINUTE, HOUR, DAY = 60, 3600, 86_400
CLIENT = ClientName("app", "10.0.0.1")


@dataclass
class ModelLog:
    rate: Callable[[float], float]
    """Records per second at a time."""
    end: float = 0.0
    start: int = 0
    position: float = 0.0
    committed: int = 0
    committed_at: float = 0.0
    readable: float = float("inf")
    """The group reads no further."""
    keys: KeySample = field(default_factory=lambda: KeySample("customer-1", 0.01))
    told: dict[str, object] = field(default_factory=dict)
    """Further fields of the leader's answer."""
    ends: list[int] = field(default_factory=lambda: [0])
    """The end after each step."""

    def arrival(self, offset: int) -> float:
        return (bisect_right(self.ends, offset) - 0.5) * STEP


@dataclass
class ModelMember:
    facts: MemberFacts
    connection: int
    speed: float
    """Records per second."""
    partitions: list[int] = field(default_factory=list)


class Application:
    def __init__(self, *rates: float | Callable[[float], float], retention: float | None = None, **kind: bool) -> None:
        """`rates`: one for each partition. With `retention`, each segment has the records of a tenth of this time."""
        self.logs = [ModelLog(rate if callable(rate) else lambda _, rate=rate: rate) for rate in rates]
        self.members: list[ModelMember] = []
        self.events: list[GroupEvent] = []
        self.now = 0.0
        self.commit_every = STEP
        self.retention = retention
        self.unanswered = 0
        self.silent_partitions: set[int] = set()
        self.losses: list[UnreadLoss] = []
        self.warnings: list[tuple[float, Verdict]] = []
        self._kind = kind
        self._numbers = count(1)
        self.limit: float | None = 15 * MINUTE
        self.counters: list[CountedFact] = []
        self.fetch_offset: Callable[[ModelLog], float] | None = None
        """Returns the fetch position of members; None: no node knows it."""
        self.subscription = "orders"
        self.troubles: list[tuple[float, Verdict]] = []
        """Verdicts that are warnings or advice."""
        self.group = "billing"
        self.client = "app"
        self.pause = None
        self._judge = GroupJudge(self.group)
        self.change_coordinator()

    @property
    def history(self) -> GroupHistory:
        return self._judge.history

    def change_coordinator(self) -> None:
        self._judge = GroupJudge(self.group, decode(*encode(HistoryRecord("billing", self.history))).history)
        self._wanted_keys: list[tuple[str, int]] = []
        self.events.clear()

    def join(self, speed: float = 1000.0, poll_seconds: float = 300.0, connection: int | None = None) -> ModelMember:
        number = next(self._numbers)
        member = ModelMember(
            MemberFacts(f"m{number}", self.client, f"/10.0.0.{number}", poll_seconds), connection or number, speed
        )
        self.members.append(member)
        if not self._kind.get("uses_manual_assignment"):
            self.events.append(MemberJoined(self.now, member.connection, member.facts))
        self._assign()
        return member

    def leave(self, member: ModelMember, reason: str = "", *, killed: bool = False) -> None:
        self.members.remove(member)
        if not killed:
            self.events.append(MemberLeft(self.now, member.connection, member.facts.id, reason))
        self._assign()

    def _assign(self) -> None:
        for place, member in enumerate(self.members):
            member.partitions = list(range(place, len(self.logs), len(self.members)))

    def run(self, seconds: float) -> Verdict:
        for _ in range(int(seconds // STEP)):
            self._step()
            judgement = self._judge.judge(self._facts())
            self.events = []
            self._wanted_keys = judgement.wanted_keys
            self.losses += judgement.losses
            (self.verdict,) = judgement.verdicts
            if self.verdict.level in (Level.WARNING, Level.ADVICE):
                self.troubles.append((self.now, self.verdict))
            if self.verdict.level is Level.WARNING:
                self.warnings.append((self.now, self.verdict))
        return self.verdict

    def _step(self) -> None:
        self.now += STEP
        for log in self.logs:
            log.end += log.rate(self.now) * STEP
            log.ends.append(int(log.end))
            if self.retention is not None and self.now > self.retention:
                closed_at = (self.now - self.retention) // (self.retention / 10) * (self.retention / 10)
                log.start = log.ends[int(closed_at // STEP)]
        for member in self.members:
            self._read(member)

    def _read(self, member: ModelMember) -> None:
        if self.pause is not None:
            return
        """Reads one partition after the other, a thousand records of each, as clients do."""
        budget = member.speed * STEP
        for index in list(member.partitions):
            log = self.logs[index]
            before = log.position = max(log.position, log.start) if budget else log.position
            log.position = min(before + budget, int(log.end), max(log.readable, before))
            budget -= log.position - before
            if before // 1000 < log.position // 1000 or budget > 0:
                member.partitions.remove(index)
                member.partitions.append(index)
            if self.now % self.commit_every == 0:
                log.committed, log.committed_at = int(log.position), self.now

    def _facts(self) -> GroupFacts:
        members = [replace(member.facts, assigned={"orders": member.partitions}) for member in self.members]
        if self._kind.get("uses_manual_assignment"):
            members = []
        return GroupFacts(
            self.now,
            int(self.now * 1000),
            {"orders": [lag for lag in self._lags() if lag.partition not in self.silent_partitions]},
            members,
            frozenset({self.subscription} if members else ()),
            {"orders": self.unanswered} if self.unanswered else {},
            self.events,
            limit_seconds=self.limit,
            counters=self.counters,
            positions={
                ("orders", index): FetchPosition(CLIENT, "orders", index, int(self.fetch_offset(log)))
                for index, log in enumerate(self.logs)
                if self.fetch_offset and self.members
            },
            age_of=self._age_of,
            pause=self.pause,
            **self._kind,
        )

    def _age_of(self, _: str, partition: int, offset: int) -> float:
        log = self.logs[partition]
        return self.now - log.arrival(offset) if offset < int(log.end) else 0.0

    def _lags(self) -> Iterator[PartitionLag]:
        for index, log in enumerate(self.logs):
            offset, end = max(log.committed, log.start), int(log.end)
            seconds = self.now - log.arrival(offset) if offset < end else 0.0
            unread = None
            if seconds >= BEHIND_SECONDS or log.told or log.committed < log.start:
                keys = log.keys if ("orders", index) in self._wanted_keys else None
                record = NextRecord(offset, int(log.arrival(offset) * 1000), offset)
                unread = UnreadFacts(end, None, None, self._segment(log, offset), record, keys)
                unread = replace(unread, **log.told)
            lag = PartitionLag("billing", "orders", index, log.committed, end - offset, seconds, log.start, end)
            yield structs.replace(
                lag,
                committed_ms=int(log.committed_at * 1000),
                unread=unread,
                arrivals=ExpectedArrivals((log.rate(self.now),)),
            )

    def _segment(self, log: ModelLog, offset: int) -> RetentionFacts | None:
        if self.retention is None:
            return None
        length = self.retention / 10
        closes = (log.arrival(offset) // length + 1) * length
        closed = min(closes, self.now)
        facts = RetentionFacts(
            log.ends[int(closed // STEP)], int(closed * 1000), 0, 0, 100, int(self.retention * 1000), -1
        )
        return facts if closes <= self.now else replace(facts, closes_ms=int(closes * 1000), room_bytes=2**30)
