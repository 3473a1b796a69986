"""Describes a link for commands, the HTTP API and the console: the lag of each topic, and the next step."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from shlex import join, quote
from typing import Any, Final

_NAMED: Final = 3
_CURRENT_SECONDS: Final = 5


def with_progress(
    link: Mapping[str, Any], told: Sequence[Mapping[str, Any]] = (), silent: Sequence[int] = ()
) -> dict[str, Any]:
    """Returns a link with the lag of each topic, and the sides on which its groups read.

    `link`: as the controller knows it. `told`: what the nodes know of their partitions and groups. `silent`: nodes that
    did not answer, so that the lag of their partitions is unknown."""
    parts = _by_topic(told)
    groups = [{"group": each["group"], "reads": _side(each)} for node in told for each in node["groups"]]
    others = (link.get("acl_problem"), *(node.get("group_problem") for node in told))
    found = {
        **{name: link[name] for name in ("name", "settings", "source_id", "looked_at", "problem", "promoted")},
        "warnings": [
            *dict.fromkeys(each for each in others if each and each != link["problem"]),
            *(f"node {each} does not answer" for each in silent),
        ],
        "topics": [_mirror(link, name, parts[name], whole=not silent) for name in sorted(link["topics"])],
        "written_back": _written_back(link, [each for node in told for each in node["written_back"]]),
        "left_out": [{"topic": name, "reason": reason} for name, reason in sorted(link["left_out"].items())],
        "groups": sorted(groups, key=lambda each: each["group"]),
        "without_login": link.get("without_login", []),
    }
    return {**found, "next_step": next_step(found)}


def _by_topic(told: Sequence[Mapping[str, Any]]) -> Mapping[str, Sequence[Mapping[str, Any]]]:
    parts = defaultdict[str, list[Mapping[str, Any]]](list)
    for each in (partition for node in told for partition in node["partitions"]):
        parts[each["topic"]].append(each)
    return parts


def _mirror(link: Mapping[str, Any], name: str, parts: Sequence[Mapping[str, Any]], *, whole: bool) -> dict[str, Any]:
    stopped = link["topics"][name]
    parts = () if stopped else parts
    told = whole and bool(parts)
    current = told and not any(each["source_end"] is None or each["problem"] for each in parts)
    counted = current and all(each["direct"] is not None for each in parts)
    problems = (link["stale"].get(name), *(each["problem"] for each in parts), link["refusals"].get(name))
    return {
        "topic": name,
        "partitions": len(parts),
        "lag": _lag(parts) if current else None,
        "lag_seconds": round(max(each["seconds"] for each in parts), 1) if told else None,
        "direct_per_second": round(sum(each["direct"] for each in parts), 2) if counted else None,
        "stale": name in link["stale"],
        "stopped": stopped,
        "problem": next(filter(None, problems), ""),
    }


def _lag(parts: Sequence[Mapping[str, Any]]) -> int:
    return sum(max(each["source_end"] - each["end"], 0) for each in parts if each["source_end"] is not None)


def next_step(link: Mapping[str, Any]) -> dict[str, Any]:
    """Returns what an operator does next on the way to this cluster: a text, and a command if one does it."""

    def step(text: str, action: str = "", topics: Sequence[str] = ()) -> dict[str, Any]:
        words = ["alter", link["name"], "--set", "writes=forward"] if action == "forward" else [action, link["name"]]
        everything = action == "promote" and len(topics) == len(link["topics"])
        words += ["--all"] if everything else ["--topics", ",".join(topics)] if topics else []
        command = f"sprawl-admin link {join(words)}" if action else ""
        return {"text": text, "action": action, "topics": list(topics), "command": command}

    def topics(holds: Callable[[Mapping[str, Any]], object]) -> list[str]:
        return [each["topic"] for each in link["topics"] if holds(each)]

    following = topics(lambda each: not each["stopped"])
    if link["settings"].get("paused") == "true":
        return step("Resume the link.", "resume")
    if link["problem"] and (following or not link["promoted"]):
        lost = " If the source is lost for good, use `link failover`." if following else ""
        return step(f"Remove the cause of the problem; the link continues by itself.{lost}")
    if stale := topics(lambda each: each["stale"] and not each["stopped"]):
        return step("Copy stale topics anew.", "refresh", stale)
    if following and link["settings"].get("writes") != "forward":
        return step("Move consumers at any time. To move producers, let the link pass their records on.", "forward")
    if ready := topics(lambda each: each["direct_per_second"] == 0 and each["lag_seconds"] < _CURRENT_SECONDS):
        return step("Promote the topics to which no producer writes at the source.", "promote", ready)
    if written := topics(lambda each: each["direct_per_second"]):
        return step(f"Move the producers of {some_names(written)} to this cluster, and wait a minute.")
    if following or not (link["promoted"] or link["topics"]):
        return step("Wait until the topics are here.")
    there = [each["group"] for each in link["groups"] if each["reads"] in ("source", "both")]
    if there and not link["problem"]:
        return step(f"Move the consumers of {some_names(there)} to this cluster.")
    if link["warnings"] and not link["problem"]:
        return step("See the warnings: consumers may still read at the source.")
    if link["topics"]:
        return step("Use `link refresh` or `link failover` for the topics that no longer follow.")
    return step("Delete the link once you need no way back. Then turn the source off.", "delete")


def some_names(names: Sequence[str]) -> str:
    return ", ".join(names[:_NAMED]) + (f" and {len(names) - _NAMED} more" if len(names) > _NAMED else "")


def with_losses(rows: Sequence[Mapping[str, Any]], told: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Adds the records that would be lost to the plan of a failover. `told`: as for `with_progress`."""
    parts = _by_topic(told)
    return [{**row, "note": "; ".join(filter(None, (_loss(parts[row["topic"]]), row["note"])))} for row in rows]


def _loss(parts: Sequence[Mapping[str, Any]]) -> str:
    if not parts or any(each["source_end"] is None for each in parts):
        return "loses an unknown number of records"
    if not any(each["problem"] for each in parts):
        return f"loses {_lag(parts)} records; the source still answers, and `link promote` would lose none"
    seconds = max(each["seconds"] for each in parts)
    return f"loses {_lag(parts)} records, and all that the source took in the last {seconds:.0f} s or more"


def _written_back(link: Mapping[str, Any], partitions: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Returns the promoted topics whose records also go to the former source."""
    topics: dict[str, dict[str, Any]] = {}
    for each in sorted(partitions, key=lambda one: (one["topic"], one["partition"])):
        new = {"topic": each["topic"], "lag": 0, "problem": "", "next_steps": []}
        topic = topics.setdefault(each["topic"], new)
        problem = each["stopped"] or each["problem"]
        if problem and not topic["problem"]:
            topic["problem"] = f"partition {each['partition']}: {problem}"
        if each["source_end"] is None or each["stopped"] or topic["lag"] is None:
            topic["lag"] = None
        else:
            topic["lag"] += max(each["end"] - each["source_end"], 0)
        if each["left_behind"] is not None:
            topic["next_steps"].append(_copying(link["settings"]["bootstrap.servers"], each))
    return list(topics.values())


def _copying(source: str, partition: Mapping[str, Any]) -> str:
    """Returns a command for records that another producer wrote to the former source."""
    topic, left = quote(partition["topic"]), partition["left_behind"]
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
