"""Pauses of groups, and moves of their offsets while the members run."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Annotated, Final

from msgspec import Struct

from sprawl.contract.calls import NodeCall
from sprawl.contract.diagnosis import some_names
from sprawl.contract.fields import INT32, INT64, OnlyPlan, Spec
from sprawl.contract.groups import OneGroup, RebalanceMember

LONGEST_PAUSE_SECONDS: Final = 365 * 86_400

MoveId = Annotated[
    str, "Names the pause of one live move. Such a pause neither replaces nor ends that of an operator.", Spec(0, 64)
]


class GroupPause(Struct, frozen=True):
    """The names of its fields are stored."""

    user: str
    reason: str
    since: Annotated[int, "Milliseconds since 1970."]
    until: Annotated[int | None, "The group resumes by itself at this time; null: never."]

    def __str__(self) -> str:
        end = "a resume" if self.until is None else f"{datetime.fromtimestamp(self.until // 1000, UTC):%F %T} UTC"
        return f"paused by {self.user} until {end}" + (self.reason and f" ({self.reason})")


class PauseStatus(Struct):
    group: str
    pause: Annotated[GroupPause | None, "null: the group is not paused."]
    members: int
    holders: Annotated[list[RebalanceMember], "Members that have partitions. In a rebalance, those that hold it up."]
    open_offsets: Annotated[int, "Partitions with an offset in an open transaction."]
    uncommitted: Annotated[
        dict[str, list[int]],
        "Subscribed partitions without a committed offset, by the topics that the user may see. "
        "Consumers with `auto.offset.reset=latest` skip the records that arrive there during a pause.",
    ] = {}

    @property
    def stands_still(self) -> bool:
        return self.pause is not None and not self.holders and not self.open_offsets

    @property
    def risk_of_skips(self) -> str:
        names = some_names([f"{topic}-{index}" for topic, indexes in self.uncommitted.items() for index in indexes])
        return (
            f"the group has committed no offset in {names}. "
            "Consumers with auto.offset.reset=latest may skip the records that arrive there during the pause"
        )


class PauseOptions(Struct, omit_defaults=True):
    seconds: Annotated[Annotated[int, Spec(1, LONGEST_PAUSE_SECONDS)] | None, "Length; null: until a resume."] = None
    reason: Annotated[str, Spec(0, 500)] = ""
    move_id: MoveId = ""
    plan: OnlyPlan = False


class MovedOffset(Struct):
    topic: Annotated[str, Spec(1, 249)]
    partition: Annotated[int, Spec(0, INT32)]
    offset: Annotated[Annotated[int, Spec(0, INT64)] | None, "null deletes the offset."]


class MovedOffsets(Struct):
    offsets: list[MovedOffset]


class PauseQuery(OneGroup):
    options: PauseOptions


class ResumeQuery(OneGroup):
    move_id: str


class PausedMoveQuery(OneGroup):
    offsets: list[MovedOffset]


PAUSE_STATUS: Final = NodeCall[OneGroup, PauseStatus]("pause status")
PAUSE_GROUP: Final = NodeCall[PauseQuery, PauseStatus]("pause group", lane="pauses")
RESUME_GROUP: Final = NodeCall[ResumeQuery, PauseStatus]("resume group", lane="pauses")
MOVE_PAUSED: Final = NodeCall[PausedMoveQuery, PauseStatus]("move paused group", lane="pauses")
RELOAD_SHARES: Final = NodeCall[OneGroup, None]("reload share partitions")
