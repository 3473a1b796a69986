"""Tracks the data loss that repair plans have reported. No other loss is allowed."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final, NamedTuple

from sprawl.base.contract.restore import RestoreReport
from tools.history.entries import Entry
from tools.simulated_runtime import Simulation

log = logging.getLogger(__name__)

CLOCKS_DIFFER_MS: Final = 1000


class ValuePlace(NamedTuple):
    topic: str
    partition: int


@dataclass(frozen=True, slots=True)
class WrittenValue:
    value: bytes = field(repr=False)
    place: ValuePlace
    offset: int
    sent_at: float
    acknowledged_at: float


@dataclass(slots=True)
class WrittenTransaction:
    """The records and commit times of one transaction."""

    producer_id: int
    parts: list[WrittenValue] = field(default_factory=list)
    commit_sent_at: float = math.inf
    committed_at: float = math.inf


@dataclass(frozen=True, slots=True)
class PlanPromise:
    """The guarantees of a repair plan, in simulation time. The defaults allow no loss."""

    at: float = -math.inf
    """Time of the repair. The plan excuses nothing that was sent later."""
    keeps: Callable[[WrittenValue], bool] = lambda _: True
    may_split: Callable[[WrittenTransaction], bool] = lambda _: False
    schemas_until: float = math.inf
    commits_until: float = math.inf
    moved_offsets: Mapping[tuple[str, str, int], int] = field(default_factory=dict)
    """New offsets by group, topic and partition."""
    may_skip: Callable[[str], bool] = lambda group: False
    complete_until: Callable[[str], float] = lambda topic: math.inf
    has_topic: Callable[[str], bool] = lambda topic: True
    may_abort: Callable[[WrittenTransaction], bool] = lambda _: False

    def covers(self, written: WrittenValue) -> bool:
        return written.acknowledged_at > self.at or self.keeps(written)


class NamedLosses:
    """The plans of all repairs in a world. It is falsy if there are none.

    Each `at` parameter is a time on the clients' monotonic clock.
    """

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._plans: list[PlanPromise] = []

    def __bool__(self) -> bool:
        return bool(self._plans)

    def add(self, plan: PlanPromise) -> None:
        self._plans.append(plan)

    def keeps(self, written: WrittenValue) -> bool:
        return all(plan.covers(written) for plan in self._plans)

    def keeps_record(self, topic: str, partition: int, offset: int, at: float) -> bool:
        time = self._world_time(at)
        return self.keeps(WrittenValue(b"", ValuePlace(topic, partition), offset, time, time))

    def without_lost(self, topic: str, journal: list[Entry]) -> list[Entry]:
        """Returns a producer's history without the acknowledgments of records that may be lost."""
        return [
            entry for entry in journal if entry[0] != "ack" or self.keeps_record(topic, entry[2], entry[4], entry[1])
        ]

    def kept_offsets(self, topic: str, journal: list[Entry]) -> dict[int, int]:
        """Returns the offset of each value that a producer has written and that must have survived."""
        return {entry[3]: entry[4] for entry in self.without_lost(topic, journal) if entry[0] == "ack"}

    def keeps_change(self, topic: str, at: float) -> bool:
        return all(self._world_time(at) < plan.complete_until(topic) for plan in self._plans)

    def keeps_commit(self, at: float) -> bool:
        return all(self._world_time(at) < plan.commits_until for plan in self._plans)

    def keeps_schema(self, at: float) -> bool:
        return all(self._world_time(at) < plan.schemas_until for plan in self._plans)

    def moved_offsets(self, group: str, topic: str, partition: int) -> list[int]:
        key = group, topic, partition
        return [plan.moved_offsets[key] for plan in self._plans if key in plan.moved_offsets]

    def may_split(self, transaction: WrittenTransaction) -> bool:
        return any(plan.may_split(transaction) for plan in self._plans)

    def may_abort(self, transaction: WrittenTransaction) -> bool:
        return any(plan.may_abort(transaction) for plan in self._plans)

    def may_skip(self, group: str) -> bool:
        return any(plan.may_skip(group) for plan in self._plans)

    def has_topic(self, topic: str) -> bool:
        return all(plan.has_topic(topic) for plan in self._plans)

    def _world_time(self, at: float) -> float:
        return self._simulation.now - (self._simulation.driver.runtime.clock.monotonic() - at)


def world_time(simulation: Simulation, wall_seconds: float, wrong_ms: int = CLOCKS_DIFFER_MS) -> float:
    """Returns the earliest simulation time at which a node's clock can have shown `wall_seconds`."""
    age = simulation.driver.runtime.clock.wall_ms() / 1000 - wall_seconds
    return simulation.now - age - wrong_ms / 1000


def promise_of_restore(
    simulation: Simulation, report: RestoreReport, is_diskless: Callable[[str], bool], wrong_ms: int = CLOCKS_DIFFER_MS
) -> PlanPromise:
    def time_of(text: object) -> float:
        if not isinstance(text, str):
            return -math.inf
        return world_time(simulation, datetime.fromisoformat(text).timestamp(), wrong_ms)

    log.info("%s", report)
    rows = {ValuePlace(row.topic, row.partition): row for row in report.partitions}
    complete_until = time_of(report.complete_until)

    def keeps(written: WrittenValue) -> bool:
        row = rows.get(written.place)
        if row is None:
            return False
        names_records = any("transaction" not in gap for gap in row.missing)  # aborted records are still there
        if not names_records and written.acknowledged_at < time_of(row.known_until):
            return True
        if row.topic in report.topics_without_backup:
            return False
        is_promised = is_diskless(row.topic) or written.acknowledged_at < complete_until
        return is_promised or row.start <= written.offset < row.next_offset

    def is_listed(transaction: WrittenTransaction) -> bool:
        return any(
            (named.producer_id, named.topic, named.partition) == (transaction.producer_id, *part.place)
            and named.first_offset <= part.offset <= named.last_offset
            for named in report.split_transactions.transactions
            for part in transaction.parts
        )

    def may_split(transaction: WrittenTransaction) -> bool:
        has_backup = all(part.place.topic not in report.topics_without_backup for part in transaction.parts)
        return is_listed(transaction) and not (report.split_transactions.aborted and has_backup)

    moves = (*report.commits_drawn_back, *report.commits_rewound)
    return PlanPromise(
        simulation.now,
        keeps,
        may_split,
        schemas_until=complete_until,
        commits_until=complete_until,
        moved_offsets={(move.group, move.topic, move.partition): move.restored for move in moves},
        may_skip=lambda group: group in report.groups_that_may_skip,
        complete_until=lambda topic: min(complete_until, time_of(report.known_until)),
        has_topic=lambda topic: ValuePlace(topic, 0) in rows,
        may_abort=is_listed,
    )
