"""The messages of a change of the home: from an operator to the controller, and between the controller and leaders.

They travel as JSON. Nodes of version 0.1 use the same fields, so a new field needs a default.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Literal, TypeVar
from uuid import UUID

import msgspec

from sprawl_protocol.errors import ApiError, ErrorCode

T = TypeVar("T")


class HomeOrder(msgspec.Struct, frozen=True):
    """An operator's request to promote, fail over, or return topics."""

    link_name: str
    topics: tuple[str, ...]
    """Empty: all topics of the link."""
    plan: bool
    """True: only check, and change nothing."""
    quiet: int = 60
    """Seconds for which no record may have reached the source without this link."""
    force: bool = False
    """True: open transactions do not prevent a promotion, and are aborted."""


class TopicOutcome(msgspec.Struct, frozen=True):
    """The answer to an operator's request, for one topic."""

    topic: str
    problem: str
    """Reason why the change is not possible now, or the step that is left; empty: all is well."""
    note: str = ""
    """Effect of the change that the operator should know."""


class PreparePartitions(msgspec.Struct, frozen=True):
    """Asks a leader to prepare partitions for a change of their home. The answer has an item for each."""

    link_name: str
    topic_id: UUID
    partitions: tuple[int, ...]
    hold: bool
    """True: new batches of producers wait until the next leader epoch. False: only check."""
    returning: bool = False
    quiet: int = 0
    force: bool = False


class NotReady(msgspec.Struct, frozen=True):
    problem: str
    transactions: tuple[int, ...] = ()
    """Ids of the producers with an open transaction."""


class ReadyToPromote(msgspec.Struct, frozen=True):
    leader_epoch: int
    end: int
    """End of the partition, here and at the source."""
    transactional: bool
    """True if the partition knows a producer with transactions."""
    problem: Literal[""] = ""


class ReadyToReturn(msgspec.Struct, frozen=True):
    """The former source has all records, and producers are held."""

    leader_epoch: int
    source_epoch: int
    """Leader epoch at the former source."""
    problem: Literal[""] = ""


class WayBackOpen(msgspec.Struct, frozen=True):
    """The former source has all records that were committed when the check began."""

    leader_epoch: int
    problem: Literal[""] = ""


Ready = TypeVar("Ready", ReadyToPromote, ReadyToReturn, WayBackOpen)


class ListLowProducers(msgspec.Struct, frozen=True, tag_field="question", tag="producers"):
    """Asks a node for the `LowProducer`s of the partitions that it leads."""


class LowProducer(msgspec.Struct, frozen=True):
    """A producer whose id another cluster may give out, too (`producer_ids.py`)."""

    topic: str
    id: int
    linked: bool
    """True if the topic belongs to a link."""
    transactional: bool


class ListWrittenEnds(msgspec.Struct, frozen=True, tag_field="question", tag="written"):
    """Asks a node for the `WrittenEnd`s of the promoted partitions that it leads."""

    link_name: str


class WrittenEnd(msgspec.Struct, frozen=True):
    place: tuple[str, int]
    end: int
    """Offset below which the former source has the same records."""


LeaderQuestion = PreparePartitions | ListLowProducers | ListWrittenEnds
AskLeader = Callable[[int, LeaderQuestion], Awaitable[list[Any]]]
"""Asks a node, and returns its answer as JSON values. Raises `ApiError`, `ClientError`."""


def parse(value: object, kind: type[T]) -> T:
    """Converts JSON values to a message. Raises `ApiError` if a field is missing or has another type."""
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError as problem:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"A message about links cannot be read: {problem}.") from None


def parse_question(fields: Mapping[str, Any]) -> LeaderQuestion:
    """Raises `ApiError`."""
    match fields.get("question"):
        case None:
            return parse(fields, PreparePartitions)
        case "producers":
            return parse(fields, ListLowProducers)
        case _:
            return parse(fields, ListWrittenEnds)


def parse_readiness(fields: Mapping[str, Any], ready: type[Ready]) -> Ready | NotReady:
    """Reads a leader's answer for one partition. Raises `ApiError`."""
    return parse(fields, NotReady) if fields.get("problem") else parse(fields, ready)
