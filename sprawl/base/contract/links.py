"""Links to other clusters, as the HTTP API and `sprawl-admin link` show and change them."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Literal

from msgspec import UNSET, Struct

from sprawl.base.contract.fields import Omittable, OnlyPlan, Spec
from sprawl.base.contract.link_findings import AspectOutcomes, LinkFindingRow, RecordRange

_SourceId = Annotated[str | None, "Cluster ID of the source. Null if it has not responded yet."]
_Settings = Annotated[
    dict[str, str], "`bootstrap.servers`, `topics.include` and others. Secrets are masked in responses."
]
_Problem = Annotated[str, "Reason why the source currently cannot be mirrored; empty if it can."]
ReadingSide = Literal["source", "here", "both", "none"]


class LinkName(Struct, frozen=True):
    name: str


class LinkSummary(LinkName, frozen=True):
    source: Annotated[str, "Bootstrap servers of the source."]
    source_id: _SourceId
    topics: Annotated[int, "Number of topics that belong to the link."]
    stopped: Annotated[int, "Number of the link's topics that have stopped mirroring."]
    left_out: Annotated[int, "Number of source topics that the link selects, but cannot mirror."]
    problem: _Problem


class MirrorProgress(Struct, frozen=True):
    topic: str
    partitions: Annotated[int, "Number of partitions that are currently being mirrored."]
    lag: Annotated[int | None, "Replication lag in records. Null if unknown."]
    lag_seconds: Annotated[float | None, "Replication lag as a time. Null if unknown."]
    direct_per_second: Annotated[
        float | None, "Records/s that producers still write directly to the source. Null if unknown."
    ]
    stale: Annotated[bool, "True if the mirror may have missed deletions."]
    stopped: Annotated[str, "Reason why the topic has stopped mirroring; empty if it is mirroring."]
    problem: Annotated[str, "Reason why the mirror is lagging; empty if it is up to date or catching up."]


class WrittenBackTopic(Struct):
    topic: str
    lag: Annotated[int | None, "Records that the former source does not have yet. Null if unknown."] = 0
    problem: Annotated[str, "Reason why the former source is lagging; empty if it is up to date or catching up."] = ""
    next_steps: Annotated[list[str], "Commands that copy records which only the former source has."] = []


class LeftOutTopic(Struct, frozen=True):
    topic: str
    reason: str


class LinkGroup(Struct, frozen=True):
    group: str
    reads: Annotated[ReadingSide, "Clusters in which the group has members."]


class LinkAction(StrEnum):
    NONE = ""
    RESUME = "resume"
    REFRESH = "refresh"
    VERIFY = "verify"
    FORWARD = "forward"
    PROMOTE = "promote"
    DELETE = "delete"


class LinkAdvice(Struct, frozen=True):
    text: str
    action: Annotated[LinkAction, "Action that performs this step; empty if there is none."] = LinkAction.NONE
    topics: list[str] = []
    command: str = ""


class LinkDetails(LinkName, frozen=True, kw_only=True):
    settings: _Settings
    source_id: _SourceId
    looked_at: Annotated[
        int | None,
        "Time of the last check of the source's topics, in milliseconds since 1970. Null if there is none yet.",
    ]
    problem: _Problem
    promoted: Annotated[list[str], "Topics that have been promoted on this cluster."]
    warnings: Annotated[list[str], "Problems with groups, ACLs or brokers."]
    topics: list[MirrorProgress]
    written_back: Annotated[
        list[WrittenBackTopic], "Promoted topics whose records are written back to the former source."
    ]
    left_out: list[LeftOutTopic]
    groups: list[LinkGroup]
    without_login: Annotated[
        list[str], "Principals that appear in copied ACLs, but have no SCRAM password on this cluster."
    ]
    findings: Annotated[list[LinkFindingRow] | None, "Findings of the latest `verify`. Null if not verified yet."] = (
        None
    )
    all_compared_at: Annotated[
        int | None,
        "Time at which the last full record comparison finished, in milliseconds since 1970. Null if none has "
        "run, or if the last one found differences.",
    ] = None
    next_step: LinkAdvice


class PlannedMirror(Struct, frozen=True):
    topic: str
    partitions: int
    bytes: Annotated[int | None, "Size at the source. Null if unknown."]
    problem: Annotated[str, "Reason why the link cannot mirror the topic; empty if it can."]


class LinkPlan(LinkName, frozen=True):
    source_id: Annotated[str | None, "Cluster ID of the source."]
    topics: list[PlannedMirror]
    summary: Annotated[str, "Number and size of the topics, and the estimated time to copy them."]
    problem: Annotated[str, "Reason why the link would copy nothing. Empty if it can copy."]


class TopicOutcome(Struct, frozen=True):
    topic: str
    problem: Annotated[
        str, "Reason why the change failed, or the step that is needed to complete it. Empty on success."
    ]
    note: Annotated[str, "Effect of a planned change; empty if there is no significant effect."] = ""
    elsewhere: Annotated[
        Omittable[str], "Warning about topics that are not in this response. It is repeated in every entry."
    ] = UNSET


class VerificationReport(Struct, frozen=True, kw_only=True):
    outcomes: AspectOutcomes
    resumed_offsets: Annotated[
        int, "Number of offsets that an earlier, interrupted run has compared. They are not in `unread`."
    ] = 0
    findings: list[LinkFindingRow]
    topics: Annotated[int, "Number of topics that were compared."]
    groups: Annotated[int, "Number of groups that were compared."]
    equal_records: Annotated[int, "Number of records that were compared and are equal."]
    unread: Annotated[list[RecordRange], "Offset ranges that have not been compared yet, as input for `compare`."]


class NewLink(LinkName, frozen=True):
    settings: _Settings
    plan: Annotated[bool, "If true, only list the source's topics, without creating the link."]


class LinkPlanRequest(Struct, frozen=True):
    settings: _Settings


class LinkChanges(Struct, frozen=True):
    settings: Annotated[dict[str, str | None], "The new values. Null for the default."]


class LinkPause(Struct, frozen=True, omit_defaults=True):
    plan: OnlyPlan = False


class MirrorAction(StrEnum):
    PROMOTE = "promote"
    RETURN = "return"
    REFRESH = "refresh"
    FAILOVER = "failover"


class MirrorPlanRequest(Struct, frozen=True):
    action: MirrorAction
    topics: Annotated[list[str], "An empty list selects all topics of the link, but is invalid for `refresh`."]


class TopicsToFailOver(Struct, frozen=True, omit_defaults=True):
    topics: Annotated[list[str], "An empty list selects all topics of the link."]
    plan: OnlyPlan


class TopicsToReturn(TopicsToFailOver, frozen=True):
    force: Annotated[bool, "If true, proceed even if `verify` reports blocking issues."] = False


class TopicsToPromote(TopicsToFailOver, frozen=True):
    quiet: Annotated[
        int,
        "Minimum number of seconds that must have passed since a producer last wrote directly to the source cluster.",
        Spec(0),
    ] = 60
    force: Annotated[
        bool,
        "If true, abort open transactions, and proceed despite stale topics, producer ID conflicts and issues "
        "that `verify` reports.",
    ] = False


class TopicsToRefresh(Struct, frozen=True):
    topics: Annotated[list[str], Spec(1)]
    plan: OnlyPlan = False
    force: Annotated[
        bool, "If true, also refresh promoted topics, and mirrors that hold the only remaining copy of some records."
    ] = False


class TopicsToVerify(Struct, frozen=True, omit_defaults=True):
    topics: Annotated[list[str], "Empty or absent: everything that the source has."] = []
    accept_gaps: Annotated[bool, "If true, stop reporting records that expired before they were copied."] = False
    accept: Annotated[
        list[str],
        "Issues to accept, each identified by the `subject` that `verify` reports; `*` matches any text. Not all "
        "issues can be accepted.",
    ] = []


class RangesToCompare(Struct, frozen=True):
    ranges: Annotated[list[RecordRange], Spec(maximum=1000)]
