"""Describes a link for commands, the HTTP API and the console: the lag of each topic, findings, and the next step."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from shlex import quote
from typing import Any

import msgspec

from sprawl.links.verify.findings import FindingKind, LinkAspect, LinkFinding, LinkVerification, MoveStep, outcomes_of
from sprawl.operations.link_advice import LinkSituation, MirrorProgress, concerned_topics, first_of, next_step, stopping
from sprawl.runtime.durations import duration_text


def with_progress(
    link: Mapping[str, Any],
    nodes: Sequence[Mapping[str, Any]] = (),
    silent: Sequence[int] = (),
    findings: Sequence[LinkFinding] | None = None,
    all_compared_ms: int | None = None,
) -> dict[str, Any]:
    """Returns a link with the lag of each topic, and the sides on which its groups read.

    `link`: as the controller knows it. `nodes`: the partitions and groups of each node. `silent`: nodes that
    did not answer, so that the lag of their partitions is unknown. `findings`: None if the link is not verified yet."""
    parts = _by_topic(nodes)
    groups = [{"group": group["group"], "reads": _side(group)} for node in nodes for group in node["groups"]]
    problems = (link.get("acl_problem"), *(node.get("group_problem") for node in nodes))
    warnings = [
        *dict.fromkeys(problem for problem in problems if problem and problem != link["problem"]),
        *(f"node {node} does not answer" for node in silent),
    ]
    mirrors = [_mirror(link, name, parts[name], whole=not silent) for name in sorted(link["topics"])]
    situation = LinkSituation(
        is_paused=link["settings"].get("paused") == "true",
        forwards=link["settings"].get("writes") == "forward",
        has_problem=bool(link["problem"]),
        has_warnings=bool(warnings),
        has_promoted=bool(link["promoted"]),
        mirrors=mirrors,
        groups_at_source=[group["group"] for group in groups if group["reads"] in ("source", "both")],
        findings=findings,
        has_compared_records=all_compared_ms is not None,
    )
    step = next_step(situation)
    return {
        **{name: link[name] for name in ("name", "settings", "source_id", "looked_at", "problem", "promoted")},
        "warnings": warnings,
        "topics": msgspec.to_builtins(mirrors),
        "written_back": _written_back(link, [partition for node in nodes for partition in node["written_back"]]),
        "left_out": [{"topic": name, "reason": reason} for name, reason in sorted(link["left_out"].items())],
        "groups": sorted(groups, key=lambda group: group["group"]),
        "without_login": link.get("without_login", []),
        "findings": None if findings is None else [finding_row(finding) for finding in findings],
        "all_compared_at": all_compared_ms,
        "next_step": {
            "text": step.text,
            "action": step.action.value,
            "topics": list(step.topics),
            "command": step.command(link["name"], len(mirrors)),
        },
    }


def _by_topic(nodes: Sequence[Mapping[str, Any]]) -> Mapping[str, Sequence[Mapping[str, Any]]]:
    parts = defaultdict[str, list[Mapping[str, Any]]](list)
    for node in nodes:
        for partition in node["partitions"]:
            parts[partition["topic"]].append(partition)
    return parts


def _mirror(link: Mapping[str, Any], name: str, parts: Sequence[Mapping[str, Any]], *, whole: bool) -> MirrorProgress:
    stopped = link["topics"][name]
    parts = () if stopped else parts
    known = whole and bool(parts)
    current = known and not any(part["source_end"] is None or part["problem"] for part in parts)
    counted = current and all(part["direct"] is not None for part in parts)
    problems = (link["stale"].get(name), *(part["problem"] for part in parts), link["refusals"].get(name))
    return MirrorProgress(
        topic=name,
        partitions=len(parts),
        lag=_lag(parts) if current else None,
        lag_seconds=round(max(part["seconds"] for part in parts), 1) if known else None,
        direct_per_second=round(sum(part["direct"] for part in parts), 2) if counted else None,
        stale=name in link["stale"],
        stopped=stopped,
        problem=next(filter(None, problems), ""),
    )


def _lag(parts: Sequence[Mapping[str, Any]]) -> int:
    return sum(max(part["source_end"] - part["end"], 0) for part in parts if part["source_end"] is not None)


def obstacles_of(verification: LinkVerification, step: MoveStep, topics: Collection[str] = ()) -> list[LinkFinding]:
    """Returns the findings that refuse a step for these topics, or for all.

    A link without promoted topics can always be deleted, because a new link continues its copies."""
    changed = verification.mirrors if step is MoveStep.PROMOTE else verification.promoted
    chosen = set(changed).intersection(topics or changed)
    findings = stopping(verification.findings, step) if chosen else []
    return (
        findings
        if step is MoveStep.DELETE
        else [finding for finding in findings if concerned_topics([finding], chosen)]
    )


def refusal_of(obstacles: Sequence[LinkFinding], outcome: str) -> str:
    return f"{outcome}. {first_of(obstacles)}. `link verify` lists all findings, and --force overrides them."


def with_findings(
    rows: Sequence[Mapping[str, Any]], verification: LinkVerification, obstacles: Sequence[LinkFinding]
) -> list[dict[str, Any]]:
    """Adds findings to the rows of a promotion or a return: obstacles as problems, and warnings as notes.

    Warnings about other topics are in the field `elsewhere`, which is the same in all rows."""
    problems = _for_rows(obstacles, rows)
    warnings = [
        finding
        for finding in verification.findings
        if finding.weight.matters or finding.kind is FindingKind.GROUP_IN_TRANSACTIONS
    ]
    notes = _for_rows([finding for finding in warnings if finding not in obstacles], rows)
    names = {row["topic"] for row in rows}
    others = [finding for finding in warnings if not concerned_topics([finding], names)]
    elsewhere = {"elsewhere": first_of(others)} if others else {}
    return [
        {
            **row,
            "problem": row["problem"] or "; ".join(problems[row["topic"]]),
            "note": "; ".join(filter(None, (row["note"], *notes[row["topic"]]))),
            **elsewhere,
        }
        for row in rows
    ]


def _for_rows(findings: Sequence[LinkFinding], rows: Sequence[Mapping[str, Any]]) -> defaultdict[str, list[str]]:
    """Returns one text for each topic with findings."""
    by_topic = defaultdict[str, list[LinkFinding]](list)
    for finding in findings:
        for topic in finding.topics:
            by_topic[topic].append(finding)
    general = [finding for finding in findings if not finding.topics]
    concerned = {row["topic"]: [*by_topic[row["topic"]], *general] for row in rows}
    return defaultdict(list, {topic: [first_of(own)] for topic, own in concerned.items() if own})


def finding_row(finding: LinkFinding) -> dict[str, Any]:
    weight = finding.weight
    stops = [step.value for step in MoveStep if step in weight.stops]
    return {
        "kind": finding.kind.value,
        "subject": finding.subject,
        "text": finding.text,
        "remedy": finding.remedy,
        "topics": list(finding.topics),
        "aspect": None if len(finding.aspects) > 1 else finding.aspects[0].value,
        "matters": weight.matters,
        "stops": stops,
    }


def verification_report(verification: LinkVerification, *, only_records: bool = False) -> dict[str, Any]:
    """`only_records`: the verification has compared nothing else."""
    compared = {LinkAspect.RECORDS} if only_records else set(LinkAspect)
    outcomes = outcomes_of(verification.findings, compared - {LinkAspect.RECORDS} if verification.unread else compared)
    return {
        "outcomes": {aspect.value: outcome.value for aspect, outcome in outcomes.items()},
        "resumed_offsets": verification.resumed,
        "findings": [finding_row(finding) for finding in verification.findings],
        "topics": verification.topics,
        "groups": verification.groups,
        "equal_records": verification.compared,
        "unread": msgspec.to_builtins(verification.unread),
    }


def outcomes_in(rows: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    """Returns the outcomes after a comparison of all records. `rows`: all findings, as `finding_row` gives them."""
    outcomes = outcomes_of(msgspec.convert([row for row in rows if row["matters"]], list[LinkFinding]), LinkAspect)
    return {aspect.value: outcome.value for aspect, outcome in outcomes.items()}


def with_losses(rows: Sequence[Mapping[str, Any]], nodes: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Adds the records that would be lost to the plan of a failover. `nodes`: as for `with_progress`."""
    parts = _by_topic(nodes)
    return [{**row, "note": "; ".join(filter(None, (_loss(parts[row["topic"]]), row["note"])))} for row in rows]


def _loss(parts: Sequence[Mapping[str, Any]]) -> str:
    if not parts or any(part["source_end"] is None for part in parts):
        return "loses an unknown number of records"
    if not any(part["problem"] for part in parts):
        return f"loses {_lag(parts)} records; the source still answers, and `link promote` would lose none"
    seconds = max(part["seconds"] for part in parts)
    return f"loses {_lag(parts)} records, and all that the source took in the last {duration_text(seconds)} or more"


def _written_back(link: Mapping[str, Any], partitions: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Returns the promoted topics whose records also go to the former source."""
    topics: dict[str, dict[str, Any]] = {}
    for part in sorted(partitions, key=lambda part: (part["topic"], part["partition"])):
        new = {"topic": part["topic"], "lag": 0, "problem": "", "next_steps": []}
        topic = topics.setdefault(part["topic"], new)
        problem = part["stopped"] or part["problem"]
        if problem and not topic["problem"]:
            topic["problem"] = f"partition {part['partition']}: {problem}"
        if part["source_end"] is None or part["stopped"] or topic["lag"] is None:
            topic["lag"] = None
        else:
            topic["lag"] += max(part["end"] - part["source_end"], 0)
        if part["left_behind"] is not None:
            topic["next_steps"].append(_copying(link["settings"]["bootstrap.servers"], part))
    return list(topics.values())


def _copying(source: str, partition: Mapping[str, Any]) -> str:
    """Returns a command for records that another producer wrote to the former source."""
    topic = quote(partition["topic"])
    left = partition["left_behind"]
    count = "" if left["count"] is None else f" --count {left['count']}"
    return (
        f"sprawl-admin topic consume {topic} -b {quote(source)} --partition {partition['partition']} "
        f"--from {left['first']}{count} --raw --format json | sprawl-admin topic produce {topic} --format json"
    )


def _side(group: Mapping[str, Any]) -> str:
    if group["at_source"]:
        return "both" if group["here"] else "source"
    return "here" if group["here"] else "none"


def summary(link: Mapping[str, Any]) -> dict[str, Any]:
    """Returns one line about a link, as the controller knows it."""
    stopped = sum(1 for reason in link["topics"].values() if reason)
    return {
        "name": link["name"],
        "source": link["settings"]["bootstrap.servers"],
        "source_id": link["source_id"],
        "topics": len(link["topics"]),
        "stopped": stopped,
        "left_out": len(link["left_out"]),
        "problem": link["problem"],
    }
