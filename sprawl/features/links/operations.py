"""Describes a link for the CLI, the HTTP API and the console: lag per topic, issues, and the next step."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from shlex import quote

from msgspec import UNSET

from sprawl.base.contract.link_calls import (
    FollowedPartition,
    GroupSides,
    KnownLink,
    LeftBehind,
    LinkProgress,
    WrittenBackPartition,
)
from sprawl.base.contract.link_findings import (
    FindingKind,
    LinkAspect,
    LinkFinding,
    LinkVerification,
    MoveStep,
    outcomes_of,
)
from sprawl.base.contract.links import (
    LeftOutTopic,
    LinkDetails,
    LinkGroup,
    LinkSummary,
    MirrorProgress,
    ReadingSide,
    TopicOutcome,
    VerificationReport,
    WrittenBackTopic,
)
from sprawl.base.runtime.durations import duration_text
from sprawl.features.links.advice import LinkSituation, concerned_topics, next_step, stopping, summarize_findings


def with_progress(
    link: KnownLink,
    nodes: Collection[LinkProgress] = (),
    silent: Sequence[int] = (),
    findings: Sequence[LinkFinding] | None = None,
    all_compared_ms: int | None = None,
) -> LinkDetails:
    """Returns a link's details, with the lag of each topic and the cluster from which each group consumes.

    `link` is the controller's view, and `nodes` has the partitions and groups of each broker. The `silent` brokers did
    not respond, so the lag of their partitions is unknown. `findings` is None if the link is not verified yet.
    """
    parts = _by_topic(nodes)
    groups = [LinkGroup(group.group, _reading_side(group)) for node in nodes for group in node.groups]
    problems = (link.acl_problem, *(node.group_problem for node in nodes))
    warnings = [
        *dict.fromkeys(problem for problem in problems if problem and problem != link.problem),
        *(f"broker {node} does not respond" for node in silent),
    ]
    mirrors = [_mirror_progress(link, name, parts[name], whole=not silent) for name in sorted(link.topics)]
    situation = LinkSituation(
        is_paused=link.settings.get("paused") == "true",
        forwards=link.settings.get("writes") == "forward",
        has_problem=bool(link.problem),
        has_warnings=bool(warnings),
        has_promoted=bool(link.promoted),
        excluded=set(link.excluded),
        mirrors=mirrors,
        groups_at_source=[group.group for group in groups if group.reads in ("source", "both")],
        findings=findings,
        has_compared_records=all_compared_ms is not None,
    )
    return LinkDetails(
        link.name,
        settings=link.settings,
        source_id=link.source_id,
        looked_at=link.looked_at,
        problem=link.problem,
        promoted=link.promoted,
        warnings=warnings,
        topics=mirrors,
        written_back=_written_back(link, [partition for node in nodes for partition in node.written_back]),
        left_out=[LeftOutTopic(name, reason) for name, reason in sorted(link.left_out.items())],
        groups=sorted(groups, key=lambda group: group.group),
        without_login=link.without_login,
        findings=None if findings is None else [finding.row() for finding in findings],
        all_compared_at=all_compared_ms,
        next_step=next_step(link.name, situation),
    )


def _by_topic(nodes: Collection[LinkProgress]) -> Mapping[str, Sequence[FollowedPartition]]:
    parts = defaultdict[str, list[FollowedPartition]](list)
    for node in nodes:
        for partition in node.partitions:
            parts[partition.topic].append(partition)
    return parts


def _mirror_progress(link: KnownLink, name: str, parts: Sequence[FollowedPartition], *, whole: bool) -> MirrorProgress:
    stopped = link.topics[name]
    parts = () if stopped else parts
    known = whole and bool(parts)
    current = known and not any(part.source_end is None or part.problem for part in parts)
    counted = current and all(part.direct is not None for part in parts)
    problems = (link.stale.get(name), *(part.problem for part in parts), link.refusals.get(name))
    return MirrorProgress(
        topic=name,
        partitions=len(parts),
        lag=_lag(parts) if current else None,
        lag_seconds=round(max(part.seconds for part in parts), 1) if known else None,
        direct_per_second=round(sum(part.direct or 0.0 for part in parts), 2) if counted else None,
        stale=name in link.stale,
        stopped=stopped,
        problem=next(filter(None, problems), ""),
    )


def _lag(parts: Sequence[FollowedPartition]) -> int:
    return sum(max(part.source_end - part.end, 0) for part in parts if part.source_end is not None)


def obstacles_of(verification: LinkVerification, step: MoveStep, topics: Collection[str] = ()) -> list[LinkFinding]:
    """Returns the findings that block a step for these topics, or for all.

    A link without promoted topics can always be deleted, because a new link continues its copies.
    """
    changed = verification.mirrors if step is MoveStep.PROMOTE else verification.promoted
    chosen = set(changed).intersection(topics or changed)
    findings = stopping(verification.findings, step) if chosen else []
    return (
        findings
        if step is MoveStep.DELETE
        else [finding for finding in findings if concerned_topics([finding], chosen)]
    )


def refusal_of(obstacles: Sequence[LinkFinding], outcome: str) -> str:
    step = "Verify the link to list all findings. `sprawl-admin` overrides them with --force"
    return f"{outcome}. {summarize_findings(obstacles)}. {step}."


def with_findings(
    rows: Sequence[TopicOutcome], verification: LinkVerification, obstacles: Sequence[LinkFinding]
) -> list[TopicOutcome]:
    """Adds findings to the rows of a promotion or a return: obstacles as problems, and warnings as notes.

    Warnings about other topics are in the field `elsewhere`, which is the same in all rows."""
    problems = _findings_by_topic(obstacles, rows)
    warnings = [
        finding
        for finding in verification.findings
        if finding.weight.matters or finding.kind is FindingKind.GROUP_IN_TRANSACTIONS
    ]
    notes = _findings_by_topic([finding for finding in warnings if finding not in obstacles], rows)
    names = {row.topic for row in rows}
    others = [finding for finding in warnings if not concerned_topics([finding], names)]
    return [
        TopicOutcome(
            row.topic,
            problem=row.problem or "; ".join(problems[row.topic]),
            note="; ".join(filter(None, (row.note, *notes[row.topic]))),
            elsewhere=summarize_findings(others) if others else UNSET,
        )
        for row in rows
    ]


def _findings_by_topic(findings: Sequence[LinkFinding], rows: Sequence[TopicOutcome]) -> defaultdict[str, list[str]]:
    """Returns one text for each topic with findings."""
    by_topic = defaultdict[str, list[LinkFinding]](list)
    for finding in findings:
        for topic in finding.topics:
            by_topic[topic].append(finding)
    general = [finding for finding in findings if not finding.topics]
    concerned = {row.topic: [*by_topic[row.topic], *general] for row in rows}
    return defaultdict(list, {topic: [summarize_findings(own)] for topic, own in concerned.items() if own})


def verification_report(verification: LinkVerification, *, only_records: bool = False) -> VerificationReport:
    """Reports a verification. `only_records`: the verification has compared nothing else."""
    compared = {LinkAspect.RECORDS} if only_records else set(LinkAspect)
    outcomes = outcomes_of(verification.findings, compared - {LinkAspect.RECORDS} if verification.unread else compared)
    return VerificationReport(
        outcomes=outcomes,
        resumed_offsets=verification.resumed,
        findings=[finding.row() for finding in verification.findings],
        topics=verification.topics,
        groups=verification.groups,
        equal_records=verification.compared,
        unread=verification.unread,
    )


def with_losses(rows: Sequence[TopicOutcome], nodes: Collection[LinkProgress]) -> list[TopicOutcome]:
    """Adds the records that would be lost to a failover's plan, from the progress that the `nodes` report."""
    parts = _by_topic(nodes)
    return [
        TopicOutcome(row.topic, row.problem, "; ".join(filter(None, (_describe_loss(parts[row.topic]), row.note))))
        for row in rows
    ]


def _describe_loss(parts: Sequence[FollowedPartition]) -> str:
    if not parts or any(part.source_end is None for part in parts):
        return "loses an unknown number of records"
    if not any(part.problem for part in parts):
        return f"loses {_lag(parts)} records; the source is still reachable, and `link promote` would lose none"
    seconds = max(part.seconds for part in parts)
    return (
        f"loses {_lag(parts)} records, plus all records that the source accepted during at least the last "
        f"{duration_text(seconds)}"
    )


def _written_back(link: KnownLink, partitions: Sequence[WrittenBackPartition]) -> list[WrittenBackTopic]:
    """Returns the promoted topics whose records also go to the former source."""
    topics: dict[str, WrittenBackTopic] = {}
    for part in sorted(partitions, key=lambda part: (part.topic, part.partition)):
        topic = topics.setdefault(part.topic, WrittenBackTopic(part.topic))
        problem = part.stopped or part.problem
        if problem and not topic.problem:
            topic.problem = f"partition {part.partition}: {problem}"
        if part.source_end is None or part.stopped or topic.lag is None:
            topic.lag = None
        else:
            topic.lag += max(part.end - part.source_end, 0)
        if part.left_behind is not None:
            topic.next_steps.append(_copy_command(link.settings["bootstrap.servers"], part, part.left_behind))
    return list(topics.values())


def _copy_command(source: str, partition: WrittenBackPartition, left: LeftBehind) -> str:
    """Returns a command that copies the records that another producer wrote to the former source."""
    topic = quote(partition.topic)
    count = "" if left.count is None else f" --count {left.count}"
    return (
        f"sprawl-admin topic consume {topic} -b {quote(source)} --partition {partition.partition} "
        f"--from {left.first}{count} --raw --format json | sprawl-admin topic produce {topic} --format json"
    )


def _reading_side(group: GroupSides) -> ReadingSide:
    if group.at_source:
        return "both" if group.here else "source"
    return "here" if group.here else "none"


def summary(link: KnownLink) -> LinkSummary:
    stopped = sum(1 for reason in link.topics.values() if reason)
    source = link.settings["bootstrap.servers"]
    return LinkSummary(link.name, source, link.source_id, len(link.topics), stopped, len(link.left_out), link.problem)
