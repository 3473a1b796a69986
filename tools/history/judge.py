"""Checks the journals of all clients after a run. In each partition, the following must hold:

- All readers find the same record at an offset, and an acknowledged record is at its acknowledged offset.
- The records of an idempotent producer are stored once, and in order.
- A record that was sent after another one was acknowledged is stored after it, whichever producers sent them.
- The log has no record that was never sent, or whose send definitely failed.
- A record that was acknowledged or read stays in the log, unless compaction has replaced it with a later one.
- A record with acks=1 is lost only if the broker that acknowledged it was still the leader at that time.
- A consumer reads its partition without going backward, and without gaps.
- A group reads the whole partition, and a new owner starts at the committed offset or later.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from tools.history.entries import Entry
from tools.history.ledger import describe_problem

RecordId = tuple[int, int]
"""Partition and value."""

_SEND: Final = 0
_ACK: Final = 1
_KEY_FIELD: Final = 4
"""Index of the optional key in a "send" entry."""
_LEADER_FIELD: Final = 5
"""Index of the optional leader in an "ack" entry."""


@dataclass(slots=True)
class HistoryVerdict:
    problems: list[str] = field(default_factory=list)
    gaps: dict[int, float] = field(default_factory=dict)
    """The longest time between two acknowledgements, by partition."""
    repeated: int = 0
    """The number of duplicated records of non-idempotent producers, which is allowed."""


def judge(journals: Mapping[str, list[Entry]]) -> HistoryVerdict:
    """Checks journals, which are keyed by the name of their client."""
    logs = _ObservedLogs()
    for name, entries in journals.items():
        logs.add_journal(name, entries)

    verdict = HistoryVerdict(problems=list(logs.conflicting_reads))
    for name, entries in journals.items():
        kind = entries[0][2]["kind"]
        if "producer" in kind:
            producer = _ProducerHistory(name, entries)
            verdict.problems += producer.check(logs)
            verdict.repeated += 0 if producer.is_idempotent else len(producer.duplicates(logs))
        elif kind != "observer":
            verdict.problems += _check_read_order(name, entries, logs)

    verdict.problems += logs.check_all_records_were_sent()
    verdict.problems += logs.check_read_records_remain()
    verdict.problems += _check_real_time_order(journals, logs)
    verdict.problems += _check_groups(journals, logs)
    verdict.gaps = _longest_ack_gaps(entry for entries in journals.values() for entry in entries if entry[0] == "ack")
    return verdict


class _ObservedLogs:
    """The contents of all partitions, merged from all journals."""

    def __init__(self) -> None:
        self.values: dict[int, dict[int, int]] = defaultdict(dict)
        """By partition and offset."""
        self.offsets: dict[RecordId, list[int]] = defaultdict(list)
        """The offsets at which each record was read."""
        self.final_offsets: set[tuple[int, int]] = set()
        """The partitions and offsets that the final reader found."""
        self.end_offsets: dict[int, int] = {}
        """Only for the partitions that the final reader has read completely."""
        self.conflicting_reads: list[str] = []
        self._sent: set[RecordId] = set()
        self._acknowledged: set[RecordId] = set()
        self._keys: dict[RecordId, Hashable] = {}
        """Only for the records of compacted topics."""
        self._records_by_key: dict[tuple[int, Hashable], list[int]] = defaultdict(list)
        """The values that were sent with each key, by partition and key."""
        self._leaders: dict[int, list[tuple[float, int]]] = defaultdict(list)
        """By partition, the time of each election and the elected broker."""

    def add_journal(self, name: str, entries: list[Entry]) -> None:
        is_final_reader = entries[0][2]["kind"] == "reader"
        for entry in entries:
            match entry[0]:
                case "send":
                    self._sent.add((entry[2], entry[3]))
                    if len(entry) > _KEY_FIELD:
                        self._keys[entry[2], entry[3]] = entry[_KEY_FIELD]
                        self._records_by_key[entry[2], entry[_KEY_FIELD]].append(entry[3])
                case "ack":
                    self._acknowledged.add((entry[2], entry[3]))
                case "end":
                    self.end_offsets[entry[2]] = entry[3]
                case "leader":
                    self._leaders[entry[2]].append((entry[1], entry[3]))
                case "poll":
                    self._add_poll(name, entry[1], entry[2])
                    if is_final_reader:
                        self.final_offsets.update((partition, offset) for partition, offset, _ in entry[2])

    def _add_poll(self, name: str, time: float, records: list[list[int]]) -> None:
        for partition, offset, value in records:
            known = self.values[partition].setdefault(offset, value)
            if known != value:
                self.conflicting_reads.append(
                    f"partition {partition}: {name} read {value} at {offset} at {time:.3f}, others {known}"
                )
            elif offset not in self.offsets[partition, value]:
                self.offsets[partition, value].append(offset)

    def was_leader(self, partition: int, broker: int, start: float, end: float) -> bool:
        """Returns True if `broker` led the partition at some time from `start` to `end`."""
        terms = sorted(self._leaders[partition])
        term_ends = [*(elected_at for elected_at, _ in terms[1:]), float("inf")]
        return any(
            leader == broker and elected_at <= end and term_end >= start
            for (elected_at, leader), term_end in zip(terms, term_ends, strict=True)
        )

    def remaining_offsets(self, partition: int, value: int) -> list[int]:
        """Returns the offsets at which a record was read, and at which the final reader still found a record."""
        return [offset for offset in self.offsets.get((partition, value), ()) if not self._is_gone(partition, offset)]

    def is_compacted_away(self, partition: int, value: int) -> bool:
        """Returns True if the log still has a later record with this record's key."""
        key = self._keys.get((partition, value))
        same_key = () if key is None else self._records_by_key[partition, key]
        return any(other > value and self.remaining_offsets(partition, other) for other in same_key)

    def check_all_records_were_sent(self) -> Iterator[str]:
        unknown = [record for record in self.offsets if record not in self._sent]
        yield from describe_problem("records were never sent, by partition and value", unknown)

    def check_read_records_remain(self) -> Iterator[str]:
        """Checks that records which were read still exist. Acknowledged ones are checked with their producer."""
        missing = sorted(
            (partition, offset)
            for partition, log in self.values.items()
            for offset, value in log.items()
            if self._is_gone(partition, offset)
            and (partition, value) not in self._acknowledged
            and not self.is_compacted_away(partition, value)
        )
        yield from describe_problem("records were read but are missing at the end, by partition and offset", missing)

    def _is_gone(self, partition: int, offset: int) -> bool:
        return partition in self.end_offsets and (partition, offset) not in self.final_offsets


class _ProducerHistory:
    """What one producer sent, and the responses that it received."""

    def __init__(self, name: str, entries: list[Entry]) -> None:
        self._name = name
        self.is_idempotent = "idempotent" in entries[0][2]["kind"]
        self._grace: float = entries[0][2].get("grace", 0.0)
        self._instances: dict[RecordId, int] = {}
        """For each sent record, the number of fatal errors before it, which identifies the library's instance."""
        self._acknowledged: dict[RecordId, tuple[int, float]] = {}
        """The offset and the time of each acknowledgement."""
        self._acknowledging_leaders: dict[RecordId, int] = {}
        """Only for records with acks=1."""
        self._failed: set[RecordId] = set()

        instance = 0
        for entry in entries:
            match entry[0]:
                case "send":
                    self._instances[entry[2], entry[3]] = instance
                case "ack":
                    self._acknowledged[entry[2], entry[3]] = (entry[4], entry[1])
                    if len(entry) > _LEADER_FIELD:
                        self._acknowledging_leaders[entry[2], entry[3]] = entry[_LEADER_FIELD]
                case "fail":
                    self._failed.add((entry[2], entry[3]))
                case "fatal":
                    instance += 1

    def check(self, logs: _ObservedLogs) -> Iterator[str]:
        yield from self._check_acknowledged_records(logs)
        if self.is_idempotent:
            yield from describe_problem(f"{self._name}: idempotent records are duplicated", self.duplicates(logs))
            yield from describe_problem(f"{self._name}: idempotent records are reordered", self._reordered(logs))
        stored_failures = [record for record in self._failed if record in logs.offsets]
        yield from describe_problem(f"{self._name}: records are stored although they failed", stored_failures)

    def duplicates(self, logs: _ObservedLogs) -> list[str]:
        return [
            f"{value} of partition {partition} at {sorted(offsets)}"
            for partition, value in self._instances
            if len(offsets := logs.offsets.get((partition, value), [])) > 1
        ]

    def _check_acknowledged_records(self, logs: _ObservedLogs) -> Iterator[str]:
        lost = []
        moved = []
        for (partition, value), (offset, time) in self._acknowledged.items():
            offsets = logs.offsets.get((partition, value), [])
            leader = self._acknowledging_leaders.get((partition, value))
            was_leader = leader is not None and logs.was_leader(partition, leader, time - self._grace, time)
            if was_leader and offset not in offsets:
                continue  # it was lost with its leader, which acks=1 allows

            if logs.remaining_offsets(partition, value):
                if offset >= 0 and offset not in offsets:
                    moved.append(f"{value} of partition {partition}, acknowledged at {offset}, is at {offsets}")
            elif partition in logs.end_offsets and not logs.is_compacted_away(partition, value):
                lost.append(f"{value} of partition {partition}, acknowledged at {offset} at {time:.3f}")
        yield from describe_problem(f"{self._name}: acknowledged records are lost", lost)
        yield from describe_problem(f"{self._name}: records are not at their acknowledged offsets", moved)

    def _reordered(self, logs: _ObservedLogs) -> Iterator[str]:
        """Finds reordered records within each producer instance. A failed instance's requests may arrive later."""
        stored: dict[tuple[int, int], list[tuple[int, int]]] = defaultdict(list)
        for (partition, value), instance in self._instances.items():
            if offsets := logs.offsets.get((partition, value)):
                stored[partition, instance].append((offsets[0], value))

        for (partition, _), records in stored.items():
            for (_, previous), (offset, value) in itertools.pairwise(sorted(records)):
                if value < previous:
                    yield f"partition {partition}: {value} at {offset} after {previous}"


def _check_real_time_order(journals: Mapping[str, list[Entry]], logs: _ObservedLogs) -> Iterator[str]:
    """Checks that a record sent after another's acknowledgment is stored after it."""
    events: dict[int, list[tuple[float, int, int, int]]] = defaultdict(list)
    for entries in journals.values():
        for entry in entries:
            if entry[0] == "ack" and entry[4] >= 0 and len(entry) <= _LEADER_FIELD:
                events[entry[2]].append((entry[1], _ACK, entry[4], entry[3]))
            elif entry[0] == "send" and len(offsets := logs.offsets.get((entry[2], entry[3]), [])) == 1:
                events[entry[2]].append((entry[1], _SEND, offsets[0], entry[3]))

    violations = []
    for partition, partition_events in events.items():
        acked_offset = acked_value = -1
        for time, kind, offset, value in sorted(partition_events):  # at equal times, sends sort first
            if kind == _ACK and offset > acked_offset:
                acked_offset = offset
                acked_value = value
            elif kind == _SEND and offset < acked_offset:
                violations.append(
                    f"partition {partition}: {value}, sent at {time:.3f}, is at {offset}; before that {acked_value} "
                    f"was acknowledged at {acked_offset}"
                )
    yield from describe_problem("records precede others that were acknowledged before they were sent", violations)


def _check_read_order(name: str, entries: list[Entry], logs: _ObservedLogs) -> Iterator[str]:
    """Checks that a consumer's offsets increase without gaps, except after a seek or a new assignment."""
    last_offsets: dict[int, int] = {}
    rewinds = []
    skips = []
    for entry in entries:
        if entry[0] in ("assign", "revoke"):
            for partition in entry[2]:
                last_offsets.pop(partition, None)
        elif entry[0] == "seek":
            last_offsets[entry[2]] = entry[3] - 1
        elif entry[0] == "poll":
            for partition, offset, _ in entry[2]:
                previous = last_offsets.get(partition)
                last_offsets[partition] = offset
                if previous is None:
                    continue
                if offset <= previous:
                    rewinds.append(f"partition {partition}: {offset} after {previous} at {entry[1]:.3f}")
                if skipped := [between for between in range(previous + 1, offset) if between in logs.values[partition]]:
                    skips.append(f"partition {partition}: {skipped[:3]} between {previous} and {offset}")
    yield from describe_problem(f"{name}: went backward while reading", rewinds)
    yield from describe_problem(f"{name}: skipped records", skips)


def _check_groups(journals: Mapping[str, list[Entry]], logs: _ObservedLogs) -> Iterator[str]:
    """Checks that each group reads every record, and never restarts below a committed offset."""
    groups: dict[str, list[list[Entry]]] = defaultdict(list)
    for entries in journals.values():
        if "group" in entries[0][2]:
            groups[entries[0][2]["group"]].append(entries)

    for group, members in groups.items():
        polls = (entry[2] for entries in members for entry in entries if entry[0] == "poll")
        consumed = {(partition, offset) for records in polls for partition, offset, _ in records}
        unread = sorted(record for record in logs.final_offsets - consumed if record[0] in logs.end_offsets)
        yield from describe_problem(f"{group}: no member has read these records, by partition and offset", unread)
        yield from describe_problem(f"{group}: restarted below the committed offset", _starts_below_commits(members))


def _starts_below_commits(members: list[list[Entry]]) -> Iterator[str]:
    """Yields each first read after an assignment that is below the group's last commit before that assignment."""
    commits: dict[int, list[tuple[float, int]]] = defaultdict(list)
    for entries in members:
        for entry in entries:
            if entry[0] == "commit":
                for partition, offset in entry[2]:
                    commits[partition].append((entry[1], offset))

    for entries in members:
        assigned_at: dict[int, float] = {}
        for entry in entries:
            if entry[0] == "assign":
                assigned_at.update(dict.fromkeys(entry[2], entry[1]))
            elif entry[0] == "poll":
                for partition, offset, _ in entry[2]:
                    time = assigned_at.pop(partition, None)
                    if time is None:
                        continue
                    _, committed = max((commit for commit in commits[partition] if commit[0] < time), default=(0, -1))
                    if offset < committed:
                        yield f"partition {partition}: {offset} after {committed} was committed, at {time:.3f}"


def _longest_ack_gaps(acknowledgements: Iterable[Entry]) -> dict[int, float]:
    times: dict[int, list[float]] = defaultdict(list)
    for entry in acknowledgements:
        times[entry[2]].append(entry[1])
    return {
        partition: max((later - earlier for earlier, later in itertools.pairwise(sorted(ack_times))), default=0.0)
        for partition, ack_times in sorted(times.items())
    }
