"""Links to other clusters, as the HTTP API and `sprawl-admin link` show and change them."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Literal

from msgspec import UNSET, Struct

from sprawl.base.contract.fields import Omittable, OnlyPlan, Spec
from sprawl.base.contract.link_findings import AspectOutcomes, LinkFindingRow, RecordRange

_SourceId = Annotated[str | None, "Cluster id of the source; null: it has not answered yet."]
_Settings = Annotated[dict[str, str], "`bootstrap.servers`, `topics.include` and others. Answers hide secrets."]
_Problem = Annotated[str, "Reason why the source cannot be followed now; empty: it can."]
ReadingSide = Literal["source", "here", "both", "none"]


class LinkName(Struct, frozen=True):
    name: str


class LinkSummary(LinkName, frozen=True):
    source: Annotated[str, "Addresses of its brokers."]
    source_id: _SourceId
    topics: Annotated[int, "Number of topics that belong to the link."]
    stopped: Annotated[int, "Number of these that no longer follow."]
    left_out: Annotated[int, "Number of topics at the source that match, but cannot be followed."]
    problem: _Problem


class MirrorProgress(Struct, frozen=True):
    topic: str
    partitions: Annotated[int, "Number of partitions that follow now."]
    lag: Annotated[int | None, "Records that are not here yet; null: unknown."]
    lag_seconds: Annotated[float | None, "Time for which records have been missing; null: unknown."]
    direct_per_second: Annotated[float | None, "Records that producers still write at the source; null: unknown."]
    stale: Annotated[bool, "True: the copy may have missed deletions."]
    stopped: Annotated[str, "Reason why the topic no longer follows; empty: it follows."]
    problem: Annotated[str, "Reason why the latest records are not here; empty: they are, or are on their way."]


class WrittenBackTopic(Struct):
    topic: str
    lag: Annotated[int | None, "Records that the former source does not have yet; null: unknown."] = 0
    problem: Annotated[str, "Reason why it does not have the latest records; empty: it has, or soon will."] = ""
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
    action: Annotated[LinkAction, "Empty: no command does it."] = LinkAction.NONE
    topics: list[str] = []
    command: str = ""


class LinkDetails(LinkName, frozen=True, kw_only=True):
    settings: _Settings
    source_id: _SourceId
    looked_at: Annotated[int | None, "Latest look at its topics, in milliseconds since 1970; null: none yet."]
    problem: _Problem
    promoted: Annotated[list[str], "Topics whose home is here by now."]
    warnings: Annotated[list[str], "Problems with groups, ACLs or nodes."]
    topics: list[MirrorProgress]
    written_back: Annotated[list[WrittenBackTopic], "Promoted topics whose records also go to the former source."]
    left_out: list[LeftOutTopic]
    groups: list[LinkGroup]
    without_login: Annotated[list[str], "Principals of copied ACLs that have no SCRAM password here."]
    findings: Annotated[list[LinkFindingRow] | None, "As `verify` has found lately; null: not verified yet."] = None
    all_compared_at: Annotated[int | None, "End of the last comparison of all records; null: none, or differing."] = (
        None
    )
    next_step: LinkAdvice


class PlannedMirror(Struct, frozen=True):
    topic: str
    partitions: int
    bytes: Annotated[int | None, "Size at the source; null: unknown."]
    problem: Annotated[str, "Reason why the link cannot follow it; empty: it can."]


class LinkPlan(LinkName, frozen=True):
    source_id: Annotated[str | None, "Cluster id of the source."]
    topics: list[PlannedMirror]
    summary: Annotated[str, "Number and size of the topics, and the time until all is here."]
    problem: Annotated[str, "Reason why the link would copy nothing; empty: there is none."]


class TopicOutcome(Struct, frozen=True):
    topic: str
    problem: Annotated[str, "Reason why the change is not possible now, or the step that is left; empty: all is well."]
    note: Annotated[str, "Effect of a planned change; empty: none that matters."] = ""
    elsewhere: Annotated[Omittable[str], "Warning about topics that have no row; the same in all rows."] = UNSET


class VerificationReport(Struct, frozen=True, kw_only=True):
    outcomes: Annotated[Omittable[AspectOutcomes], "Nodes before version 0.3.0 tell none."] = UNSET
    resumed_offsets: Annotated[int, "Offsets that `unread` lacks, because an interrupted run has compared them."] = 0
    findings: list[LinkFindingRow]
    topics: Annotated[int, "Number of topics that were compared."]
    groups: Annotated[int, "Number of groups that were compared."]
    equal_records: Annotated[int, "Number of records that were compared and are equal."]
    unread: Annotated[list[RecordRange], "Offsets whose records are not compared yet. `compare` takes them."]


class NewLink(LinkName, frozen=True):
    settings: _Settings
    plan: Annotated[bool, "True: only ask the source for its topics."]


class LinkChanges(Struct, frozen=True):
    settings: Annotated[dict[str, str | None], "The new values; null: the default."]


class LinkPause(Struct, frozen=True, omit_defaults=True):
    plan: OnlyPlan = False


class TopicsToFailOver(Struct, frozen=True, omit_defaults=True):
    topics: Annotated[list[str], "Empty: all topics of the link."]
    plan: OnlyPlan


class TopicsToReturn(TopicsToFailOver, frozen=True):
    force: Annotated[bool, "True: also if findings of `verify` stop this step."] = False


class TopicsToPromote(TopicsToFailOver, frozen=True):
    quiet: Annotated[int, "Seconds for which no record may have come but through the link.", Spec(0)] = 60
    force: Annotated[bool, "True: abort open transactions; accept stale topics, equal producer ids, findings."] = False


class TopicsToRefresh(Struct, frozen=True):
    topics: Annotated[list[str], Spec(1)]
    plan: OnlyPlan = False
    force: Annotated[bool, "True: also topics whose home is here, and the last copies of records."] = False


class TopicsToVerify(Struct, frozen=True, omit_defaults=True):
    topics: Annotated[list[str], "Empty or absent: everything that the source has."] = []
    accept_gaps: Annotated[bool, "True: forget the records that the source deleted before they were copied."] = False
    accept: Annotated[list[str], "Subjects of findings whose remedy allows to accept them; `*` is any text."] = []


class RangesToCompare(Struct, frozen=True):
    ranges: Annotated[list[RecordRange], Spec(maximum=1000)]
