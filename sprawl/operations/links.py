"""Describes a link for commands, the HTTP API and the console: the lag of each topic, findings, and the next step."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from shlex import join, quote
from typing import Any, Final

import msgspec

from sprawl.links.verify.findings import FindingKind, LinkFinding, LinkVerification, MoveStep, some_names
from sprawl.quorum.mirrors import STOP_REASONS, MirrorState

_CURRENT_SECONDS: Final = 5


def with_progress(
    link: Mapping[str, Any],
    nodes: Sequence[Mapping[str, Any]] = (),
    silent: Sequence[int] = (),
    findings: Sequence[LinkFinding] | None = None,
) -> dict[str, Any]:
    """Returns a link with the lag of each topic, and the sides on which its groups read.

    `link`: as the controller knows it. `nodes`: the partitions and groups of each node. `silent`: nodes that
    did not answer, so that the lag of their partitions is unknown. `findings`: None if the link is not verified yet."""
    parts = _by_topic(nodes)
    groups = [{"group": group["group"], "reads": _side(group)} for node in nodes for group in node["groups"]]
    problems = (link.get("acl_problem"), *(node.get("group_problem") for node in nodes))
    description = {
        **{name: link[name] for name in ("name", "settings", "source_id", "looked_at", "problem", "promoted")},
        "warnings": [
            *dict.fromkeys(problem for problem in problems if problem and problem != link["problem"]),
            *(f"node {node} does not answer" for node in silent),
        ],
        "topics": [_mirror(link, name, parts[name], whole=not silent) for name in sorted(link["topics"])],
        "written_back": _written_back(link, [partition for node in nodes for partition in node["written_back"]]),
        "left_out": [{"topic": name, "reason": reason} for name, reason in sorted(link["left_out"].items())],
        "groups": sorted(groups, key=lambda group: group["group"]),
        "without_login": link.get("without_login", []),
        "findings": None if findings is None else [finding_row(finding) for finding in findings],
    }
    return {**description, "next_step": next_step(description, findings)}


def _by_topic(nodes: Sequence[Mapping[str, Any]]) -> Mapping[str, Sequence[Mapping[str, Any]]]:
    parts = defaultdict[str, list[Mapping[str, Any]]](list)
    for node in nodes:
        for partition in node["partitions"]:
            parts[partition["topic"]].append(partition)
    return parts


def _mirror(link: Mapping[str, Any], name: str, parts: Sequence[Mapping[str, Any]], *, whole: bool) -> dict[str, Any]:
    stopped = link["topics"][name]
    parts = () if stopped else parts
    known = whole and bool(parts)
    current = known and not any(part["source_end"] is None or part["problem"] for part in parts)
    counted = current and all(part["direct"] is not None for part in parts)
    problems = (link["stale"].get(name), *(part["problem"] for part in parts), link["refusals"].get(name))
    return {
        "topic": name,
        "partitions": len(parts),
        "lag": _lag(parts) if current else None,
        "lag_seconds": round(max(part["seconds"] for part in parts), 1) if known else None,
        "direct_per_second": round(sum(part["direct"] for part in parts), 2) if counted else None,
        "stale": name in link["stale"],
        "stopped": stopped,
        "problem": next(filter(None, problems), ""),
    }


def _lag(parts: Sequence[Mapping[str, Any]]) -> int:
    return sum(max(part["source_end"] - part["end"], 0) for part in parts if part["source_end"] is not None)


def next_step(link: Mapping[str, Any], findings: Sequence[LinkFinding] | None) -> dict[str, Any]:
    """Returns what an operator does next on the way to this cluster: a text, and a command if one does it."""

    def step(text: str, action: str = "", topics: Sequence[str] = ()) -> dict[str, Any]:
        words = ["alter", link["name"], "--set", "writes=forward"] if action == "forward" else [action, link["name"]]
        everything = action == "promote" and len(topics) == len(link["topics"])
        words += ["--all"] if everything else ["--topics", ",".join(topics)] if topics else []
        command = f"sprawl-admin link {join(words)}" if action else ""
        return {"text": text, "action": action, "topics": list(topics), "command": command}

    def topics(holds: Callable[[Mapping[str, Any]], object]) -> list[str]:
        return [topic["topic"] for topic in link["topics"] if holds(topic)]

    def resolve(obstacles: Sequence[LinkFinding]) -> dict[str, Any]:
        return step(f"Resolve this first: {_first_of(obstacles)}.", "verify")

    following = topics(lambda topic: not topic["stopped"])
    if link["settings"].get("paused") == "true":
        return step("Resume the link.", "resume")
    if link["problem"] and (following or not link["promoted"]):
        lost = " If the source is lost for good, use `link failover`." if following else ""
        return step(f"Remove the cause of the problem; the link continues by itself.{lost}")
    if stale := topics(lambda topic: topic["stale"] and not topic["stopped"]):
        return step("Copy stale topics anew.", "refresh", stale)
    if findings is None:
        return step("Wait until the link is verified, or verify it now.", "verify")
    before_move = stopping(findings, MoveStep.MOVE_CLIENTS)
    if following and link["settings"].get("writes") != "forward":
        text = "Move consumers at any time. To move producers, let the link pass their records on."
        return resolve(before_move) if before_move else step(text, "forward")
    if quiet := topics(lambda topic: topic["direct_per_second"] == 0 and topic["lag_seconds"] < _CURRENT_SECONDS):
        obstacles = [*before_move, *stopping(findings, MoveStep.PROMOTE)]
        blocked = _concerned(obstacles, quiet)
        text = "Promote the topics to which no producer writes at the source."
        ready = [topic for topic in quiet if topic not in blocked]
        return step(text, "promote", ready) if ready else resolve(obstacles)
    if before_move and not link["problem"]:
        return resolve(before_move)
    if written := topics(lambda topic: topic["direct_per_second"]):
        return step(f"Move the producers of {some_names(written)} to this cluster, and wait a minute.")
    if following or not (link["promoted"] or link["topics"]):
        return step("Wait until the topics are here.")
    there = [group["group"] for group in link["groups"] if group["reads"] in ("source", "both")]
    if there and not link["problem"]:
        return step(f"Move the consumers of {some_names(there)} to this cluster.")
    if link["warnings"] and not link["problem"]:
        return step("See the warnings: consumers may still read at the source.")
    if topics(lambda topic: topic["stopped"] != STOP_REASONS[MirrorState.EXCLUDED]) or not link["promoted"]:
        return step("Use `link refresh` or `link failover` for the topics that no longer follow.")
    if obstacles := stopping(findings, MoveStep.DELETE):
        return resolve(obstacles)
    if link["problem"]:
        return step("The source does not answer, so nothing is verified. If you have turned it off, use `link delete`.")
    return step("Delete the link once you need no way back. Then turn the source off.", "delete")


def stopping(findings: Iterable[LinkFinding], step: MoveStep) -> list[LinkFinding]:
    return [finding for finding in findings if step in finding.weight.stops]


def _concerned(findings: Sequence[LinkFinding], topics: Collection[str]) -> set[str]:
    if any(not finding.topics for finding in findings):
        return set(topics)
    return {topic for finding in findings for topic in finding.topics}.intersection(topics)


def _first_of(findings: Sequence[LinkFinding]) -> str:
    return str(findings[0]).rstrip(".") + (f" (and {len(findings) - 1} more)" if len(findings) > 1 else "")


def obstacles_of(verification: LinkVerification, step: MoveStep, topics: Collection[str] = ()) -> list[LinkFinding]:
    """Returns the findings that refuse a step for these topics, or for all.

    A link without promoted topics can always be deleted, because a new link continues its copies."""
    changed = verification.mirrors if step is MoveStep.PROMOTE else verification.promoted
    chosen = set(changed).intersection(topics or changed)
    findings = stopping(verification.findings, step) if chosen else []
    return findings if step is MoveStep.DELETE else [finding for finding in findings if _concerned([finding], chosen)]


def refusal_of(obstacles: Sequence[LinkFinding], outcome: str) -> str:
    return f"{outcome}. {_first_of(obstacles)}. `link verify` lists all findings, and --force overrides them."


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
    others = [finding for finding in warnings if not _concerned([finding], names)]
    elsewhere = {"elsewhere": _first_of(others)} if others else {}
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
    return defaultdict(list, {topic: [_first_of(own)] for topic, own in concerned.items() if own})


def finding_row(finding: LinkFinding) -> dict[str, Any]:
    weight = finding.weight
    stops = [step.value for step in MoveStep if step in weight.stops]
    return {**msgspec.to_builtins(finding), "topics": list(finding.topics), "matters": weight.matters, "stops": stops}


def verification_report(verification: LinkVerification) -> dict[str, Any]:
    return {
        "findings": [finding_row(finding) for finding in verification.findings],
        "topics": verification.topics,
        "groups": verification.groups,
        "equal_records": verification.compared,
        "unread": msgspec.to_builtins(verification.unread),
    }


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
    return f"loses {_lag(parts)} records, and all that the source took in the last {seconds:.0f} s or more"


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
