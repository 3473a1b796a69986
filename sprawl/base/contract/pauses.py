"""Pauses of groups, and moves of their offsets while the members run."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Struct

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.fields import INT32, INT64, OnlyPlan, Spec
from sprawl.base.contract.groups import OneGroup, RebalanceMember
from sprawl.base.contract.units import moment

LONGEST_PAUSE_SECONDS: Final = 365 * 86_400

MoveId = Annotated[
    str,
    "ID of a temporary pause for a live offset reset. It is independent of any pause that an operator has set.",
    Spec(0, 64),
]


class GroupPause(Struct, frozen=True):
    """The names of its fields are stored."""

    user: str
    reason: str
    since: Annotated[int, "Milliseconds since 1970."]
    until: Annotated[int | None, "Time at which the group resumes automatically. Null for an indefinite pause."]

    def __str__(self) -> str:
        end = "a resume" if self.until is None else f"{moment(self.until):%F %T} UTC"
        return f"paused by {self.user} until {end}" + (self.reason and f" ({self.reason})")


class PauseStatus(Struct):
    group: str
    pause: Annotated[GroupPause | None, "Null if the group is not paused."]
    members: int
    holders: Annotated[
        list[RebalanceMember],
        "Members that still have partitions. During a rebalance, the members that delay the rebalance.",
    ]
    open_offsets: Annotated[int, "Number of partitions with an offset commit that is pending in an open transaction."]
    uncommitted: Annotated[
        dict[str, list[int]],
        "Subscribed partitions without a committed offset, for the topics that the user may describe. A pause is "
        "rejected unless they are empty.",
    ] = {}

    @property
    def stands_still(self) -> bool:
        return self.pause is not None and not self.holders and not self.open_offsets


class PauseOptions(Struct, omit_defaults=True):
    seconds: Annotated[
        Annotated[int, Spec(1, LONGEST_PAUSE_SECONDS)] | None,
        "Duration of the pause. Null pauses the group until it is resumed.",
    ] = None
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
PAUSE_GROUP: Final = NodeCall[PauseQuery, PauseStatus]("pause group", channel="pauses")
RESUME_GROUP: Final = NodeCall[ResumeQuery, PauseStatus]("resume group", channel="pauses")
MOVE_PAUSED: Final = NodeCall[PausedMoveQuery, PauseStatus]("move paused group", channel="pauses")
RELOAD_SHARES: Final = NodeCall[OneGroup, None]("reload share partitions")
