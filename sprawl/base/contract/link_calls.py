"""The calls between brokers about links: commands to the controller, and its queries to partition leaders.

Brokers of version 0.1 use the same fields, so a new field needs a default.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal
from uuid import UUID

import msgspec
from msgspec import Struct

from sprawl.base.contract.calls import CONTROLLER, NodeCall, NoQuery
from sprawl.base.contract.link_findings import LinkVerification, NodeFindings, RecordRange
from sprawl.base.contract.links import LinkPlan, TopicOutcome


class LinkQuery(Struct, frozen=True):
    link_name: str

    def changed_topics(self) -> Sequence[str] | None:
        """Returns the topics for this command's audit record, or None if the command changes nothing."""
        return ()


class NewLinkOrder(LinkQuery, frozen=True):
    settings: dict[str, str]


class AlterLinkOrder(LinkQuery, frozen=True):
    settings: dict[str, str | None]
    plan: bool | None = None

    def changed_topics(self) -> Sequence[str] | None:
        return None if self.plan else ()


class HomeOrder(LinkQuery, frozen=True):
    """An operator's request to promote, fail over, return, or refresh topics."""

    topics: list[str]
    """Empty: all topics of the link."""
    plan: bool = False
    """True: only check, and change nothing."""
    quiet: int = 60
    """Seconds for which no record may have reached the source without this link."""
    force: bool = False
    """True: open transactions do not prevent a promotion, and are aborted."""

    def changed_topics(self) -> Sequence[str] | None:
        return None if self.plan else self.topics


class MirrorProblem(Struct, frozen=True):
    """A leader's report that its mirror is stale, or cannot continue."""

    topic: str
    reason: str


class MinEpochs(Struct, frozen=True):
    epochs: list[tuple[UUID, int, int]]
    """Topic id, partition, and the minimum leader epoch."""


class KnownLink(Struct):
    """A link as the controller knows it. Each mapping of topics has reasons as its values."""

    name: str
    settings: dict[str, str]
    topics: dict[str, str]
    """Maps each topic to a reason, which is empty while the topic is being mirrored."""
    stale: dict[str, str]
    refusals: dict[str, str]
    promoted: list[str]
    problem: str
    excluded: list[str] = []
    """Topics that the link's settings have stopped."""
    source_id: str | None = None
    looked_at: int | None = None
    left_out: dict[str, str] = {}
    acl_problem: str = ""
    without_login: list[str] = []


LIST_LINKS: Final = NodeCall[NoQuery, list[KnownLink]]("links", variant=("order", "list"), answered_by=CONTROLLER)
DESCRIBE_LINK: Final = NodeCall[LinkQuery, KnownLink]("links", variant=("order", "describe"), answered_by=CONTROLLER)
PLAN_LINK: Final = NodeCall[NewLinkOrder, LinkPlan]("links", variant=("order", "plan"), answered_by=CONTROLLER)
CREATE_LINK: Final = NodeCall[NewLinkOrder, KnownLink]("links", variant=("order", "create"), answered_by=CONTROLLER)
DELETE_LINK: Final = NodeCall[LinkQuery, KnownLink]("links", variant=("order", "delete"), answered_by=CONTROLLER)
ALTER_LINK: Final = NodeCall[AlterLinkOrder, KnownLink]("links", variant=("order", "alter"), answered_by=CONTROLLER)
REFRESH: Final = NodeCall[HomeOrder, list[TopicOutcome]]("links", variant=("order", "refresh"), answered_by=CONTROLLER)
PROMOTE: Final = NodeCall[HomeOrder, list[TopicOutcome]]("links", variant=("order", "promote"), answered_by=CONTROLLER)
RETURN: Final = NodeCall[HomeOrder, list[TopicOutcome]]("links", variant=("order", "return"), answered_by=CONTROLLER)
FAILOVER: Final = NodeCall[HomeOrder, list[TopicOutcome]](
    "links", variant=("order", "failover"), answered_by=CONTROLLER
)
MARK_STALE: Final = NodeCall[MirrorProblem, None]("links", variant=("order", "stale"), answered_by=CONTROLLER)
STOP_MIRROR: Final = NodeCall[MirrorProblem, None]("links", variant=("order", "stop"), answered_by=CONTROLLER)
RAISE_EPOCHS: Final = NodeCall[MinEpochs, None]("links", variant=("order", "raise"), answered_by=CONTROLLER)


class PreparePartitions(Struct, frozen=True):
    """Asks a leader to prepare partitions for a change of their home. The response has one item per partition."""

    link_name: str
    topic_id: UUID
    partitions: tuple[int, ...]
    hold: bool
    """True: new batches of producers wait until the next leader epoch. False: only check."""
    returning: bool = False
    quiet: int = 0
    force: bool = False


class NotReady(Struct, frozen=True):
    problem: str
    transactions: tuple[int, ...] = ()
    """Ids of the producers with an open transaction."""


class ReadyToPromote(Struct, frozen=True):
    leader_epoch: int
    end: int
    """End of the partition, here and at the source."""
    transactional: bool
    """True if the partition has state for a transactional producer."""
    problem: Literal[""] = ""


class ReadyToReturn(Struct, frozen=True):
    """The former source has all records, and producers are held."""

    leader_epoch: int
    source_epoch: int
    """Leader epoch at the former source."""
    problem: Literal[""] = ""


class WayBackOpen(Struct, frozen=True):
    """The former source has all records that were committed when the check began."""

    leader_epoch: int
    problem: Literal[""] = ""


class LowProducer(Struct, frozen=True):
    """A producer whose ID another cluster may also allocate (`features/links/producer_ids.py`)."""

    topic: str
    id: int
    linked: bool
    """True if the topic belongs to a link."""
    transactional: bool


class WrittenEnd(Struct, frozen=True):
    place: tuple[str, int]
    end: int
    """Offset below which the former source has the same records."""


Readiness = ReadyToPromote | ReadyToReturn | WayBackOpen | NotReady
_LEADERS: Final = "link-promotion"
PREPARE: Final = NodeCall[PreparePartitions, Sequence[object]](_LEADERS, seconds=15)
"""Each item of the response is a `Readiness`. The JSON has no type tag, so the caller uses `parse_readiness`."""
LOW_PRODUCERS: Final = NodeCall[NoQuery, list[LowProducer]](_LEADERS, variant=("question", "producers"), seconds=15)
WRITTEN_ENDS: Final = NodeCall[LinkQuery, list[WrittenEnd]](_LEADERS, variant=("question", "written"), seconds=15)


def parse_readiness[Ready: (ReadyToPromote, ReadyToReturn, WayBackOpen)](
    item: object, ready: type[Ready]
) -> Ready | NotReady:
    """Parses a leader's response for one partition. Raises `msgspec.ValidationError`."""
    refusal = msgspec.convert(item, NotReady)
    return refusal if refusal.problem else msgspec.convert(item, ready)


class CopiedPartition(Struct, frozen=True):
    topic: str
    partition: int
    end: int
    source_end: int | None
    problem: str


class FollowedPartition(CopiedPartition, frozen=True):
    seconds: float
    """Time for which records have been missing."""
    direct: float | None
    """Records/s that producers write at the source."""


class LeftBehind(Struct, frozen=True):
    """Records that another producer has written to the former source."""

    first: int
    """Offset of the first such record at the former source."""
    count: int | None
    """Number of such records; None if all records from `first` onward are affected."""

    def __str__(self) -> str:
        if self.count is None:
            return f"another producer has written to the former source, from offset {self.first} onward"
        last = self.first + self.count - 1
        return f"another producer has written to the former source, at offsets {self.first} to {last}"


class WrittenBackPartition(CopiedPartition, frozen=True):
    stopped: str
    left_behind: LeftBehind | None


class GroupSides(Struct, frozen=True):
    """The clusters in which a group has members."""

    group: str
    at_source: bool
    here: bool


class LinkProgress(Struct, frozen=True):
    """The partitions that a node leads for a link, and the groups that it coordinates."""

    partitions: list[FollowedPartition] = []
    written_back: list[WrittenBackPartition] = []
    groups: list[GroupSides] = []
    group_problem: str = ""


PROGRESS: Final = NodeCall[LinkQuery, LinkProgress]("link-progress")


class VerifyOrder(LinkQuery, frozen=True):
    topics: list[str] = []
    accept_gaps: bool = False
    accept: list[str] = []
    """Patterns for the subjects of findings."""


class CompareOrder(LinkQuery, frozen=True):
    ranges: list[RecordRange]


class MirrorGap(Struct, frozen=True):
    """Offsets of a partition between which the source deleted records before they were copied."""

    topic_id: UUID
    partition: int
    first: int
    last: int


class GapReport(Struct, frozen=True):
    gap: MirrorGap


class NodeFindingsQuery(LinkQuery, frozen=True):
    only_there: list[RecordRange] = []


_VERIFY: Final = "link-verify"
VERIFY: Final = NodeCall[VerifyOrder, LinkVerification](
    _VERIFY, variant=("order", "verify"), answered_by=CONTROLLER, cancellable=True
)
COMPARE: Final = NodeCall[CompareOrder, LinkVerification](
    _VERIFY, variant=("order", "compare"), answered_by=CONTROLLER, cancellable=True
)
RECENT: Final = NodeCall[LinkQuery, LinkVerification | None](
    _VERIFY, variant=("order", "recent"), answered_by=CONTROLLER
)
REPORT_GAP: Final = NodeCall[GapReport, None](_VERIFY, variant=("order", "gap"), answered_by=CONTROLLER)
NODE_FINDINGS: Final = NodeCall[NodeFindingsQuery, NodeFindings]("link-findings", seconds=15, channel="link-findings")
