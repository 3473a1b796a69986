"""Records that await delivery: in share groups, as dead letters, and in delay topics."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final

from msgspec import UNSET, Struct, field

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.fields import INT32, INT64, Omittable, Spec
from sprawl.base.contract.groups import OneGroup
from sprawl.base.contract.topics import OneTopic


class DeliveryCount(Struct):
    count: Annotated[int, "Deliveries so far."]
    records: Annotated[int, "Unfinished records with this count."]


class PartitionDeliveries(Struct):
    topic: str
    partition: int
    locked: Annotated[int, "Records currently acquired by members."]
    oldest_lock_seconds: Annotated[float | None, "Age of the oldest locked delivery. Null if no record is locked."]
    deliveries: list[DeliveryCount]


class WaitReason(StrEnum):
    KEY = "key"
    PAUSE = "pause"


class WaitingRecord(Struct):
    topic: str
    partition: int
    offset: int
    key: Annotated[
        str | None, "Key of the record, or null if it is absent or hidden. Invalid UTF-8 bytes are escaped as `\\xNN`."
    ]
    written_ms: Annotated[int, "Timestamp of the record: milliseconds since 1970."] = field(name="written")
    reason: Annotated[
        WaitReason,
        (
            "`key`: an earlier record of the key is unfinished. `pause`: the record is backing off after a failed "
            "delivery."
        ),
    ]
    deliveries: Annotated[int, "Deliveries so far."]
    pause_seconds: Annotated[float | None, "Remaining backoff of this record, or of the record that blocks it."]
    behind: Annotated[int | None, "Offset of the key's first unfinished record, which blocks this one."]
    member_id: Annotated[str | None, "Member that has acquired the blocking record. Null if there is none."] = field(
        name="member"
    )
    held_seconds: Annotated[float | None, "Time since the member acquired it."]


class WaitingQuery(OneGroup):
    maximum: int = field(name="most")
    """Maximum number of records per partition."""
    idle: list[tuple[str, int]] = field(default_factory=list)
    """Partitions with lag, whose state a leader may not have loaded because the group has no members."""


class ListedLetter(Struct):
    id: str
    time: str
    origin: str = field(name="from")
    by: str
    tries: int | None
    redriven: Annotated[bool | None, "Null if the progress of redrives cannot be read."]
    why: str


class LetterPlace(Struct, frozen=True):
    partition: Annotated[int, Spec(0, INT32)]
    offset: Annotated[int, Spec(0, INT64)]


class ChosenLetters(Struct):
    letters: Annotated[
        Omittable[list[LetterPlace]],
        "Default: the next letters that were not redriven, about 1,000. Repeat the request until it sends none.",
        Spec(1, 1000),
    ] = UNSET
    group: Annotated[str, "Without `letters`: only the dead letters of this group."] = ""
    again: Annotated[bool, "With `letters`: also send those that were already redriven."] = False


class RedrivenRange(Struct):
    partition: int
    start: int
    end: Annotated[int, "The offset after the last one."]


class RedriveProgress(Struct):
    redriven: Annotated[list[RedrivenRange], "Offsets that need no redrive, because they were sent or deleted."]
    pending: Annotated[int | None, "The group's dead letters that were not redriven. Null without `group`."] = None
    has_more: Annotated[bool, "True if the count has stopped early, so that `pending` is a lower bound."] = False


class ReturnedLetter(Struct, kw_only=True):
    id: Annotated[str, "The dead letter: TOPIC-PARTITION@OFFSET."]
    origin: Annotated[str, "The original record: TOPIC-PARTITION@OFFSET."] = field(name="from")
    into: Annotated[str | None, "Topic of the original."]
    why: Annotated[
        Omittable[str],
        "Reason why the record became a dead letter. Never sent over HTTP, because the reason may quote masked fields.",
    ] = UNSET
    problem: Annotated[str | None, "Reason why the dead letter was not redriven; null if it was."]


class DueQuery(Struct):
    topic: str
    maximum: int = field(name="most")
    """Number of hours."""
    now: bool
    """True delivers the records immediately."""


class DuePartition(Struct):
    id: int
    records: int | None
    """None while the leader counts them."""
    hours: list[tuple[int, int]]
    late_seconds: float | None
    problem: str
    refused: str = ""


class DueHour(Struct):
    start: Annotated[int, "Start of the hour: milliseconds since 1970."] = field(name="from")
    records: int


class DueProblem(Struct):
    partition: int
    problem: str


class DueRecords(Struct):
    target: Annotated[str, "Topic that gets the records."]
    records: Annotated[int, "Pending records, excluding partitions that `problems` lists as not counted."]
    hours: Annotated[list[DueHour], "Pending records by the hour in which they are due, earliest first."]
    later: Annotated[int, "Records that are due after these hours."]
    late_seconds: Annotated[float | None, "Longest delay of an overdue record. Null if unknown."]
    problems: Annotated[list[DueProblem], "Partitions that could not be counted, or cannot deliver their due records."]


DELIVERIES: Final = NodeCall[OneGroup, list[PartitionDeliveries]]("deliveries", seconds=10)
WAITING: Final = NodeCall[WaitingQuery, list[WaitingRecord]]("waiting", seconds=10)
DUE: Final = NodeCall[DueQuery, list[DuePartition]]("due-records", seconds=9)
WAITING_COUNT: Final = NodeCall[OneTopic, list[tuple[int, int | None]]](
    "waiting-count", seconds=5, channel="key promises"
)
"""Returns each led partition of a delay topic with its waiting records; None while the leader counts them."""
