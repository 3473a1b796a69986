"""Chooses the operator's next step in a migration from a link's source. It does no I/O.

It never proposes a step that a verification issue blocks. "Move consumers at any time" is stricter: every aspect,
including the records' contents, must have been verified as equal.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from shlex import join
from typing import Final

from msgspec.structs import astuple

from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.link_findings import LinkAspect, LinkFinding, LinkOutcome, MoveStep, outcomes_of
from sprawl.base.contract.links import LinkAction, LinkAdvice, MirrorProgress

_MAX_CAUGHT_UP_LAG_SECONDS: Final = 5
_FORWARDING_ADVICE: Final = "To move producers, enable write forwarding on the link."


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkSituation:
    is_paused: bool
    forwards: bool
    has_problem: bool
    """True if the source cannot be followed now."""
    has_warnings: bool
    has_promoted: bool
    excluded: Collection[str]
    """Topics that the link's settings have stopped."""
    mirrors: Sequence[MirrorProgress]
    groups_at_source: Sequence[str]
    findings: Sequence[LinkFinding] | None
    """The verification's findings, or None if the link is not verified yet."""
    has_compared_records: bool

    @property
    def following(self) -> list[MirrorProgress]:
        return [mirror for mirror in self.mirrors if not mirror.stopped]


def next_step(name: str, link: LinkSituation) -> LinkAdvice:
    advice = _advice(link)
    if advice.action is LinkAction.NONE:
        return advice
    return with_fields(advice, command=link_command(name, advice, len(link.mirrors)))


def link_command(name: str, advice: LinkAdvice, mirrors: int) -> str:
    words = ["alter", name, "--set", "writes=forward"] if advice.action is LinkAction.FORWARD else [advice.action, name]
    if advice.action is LinkAction.PROMOTE and len(advice.topics) == mirrors:
        words.append("--all")
    elif advice.topics:
        words += ["--topics", ",".join(advice.topics)]
    return join(["sprawl-admin", "link", *words])


def _is_quiet(mirror: MirrorProgress) -> bool:
    """Returns True if the mirror is known to be current, and no producer writes at the source."""
    return (
        mirror.direct_per_second == 0
        and mirror.lag_seconds is not None
        and mirror.lag_seconds < _MAX_CAUGHT_UP_LAG_SECONDS
    )


def _advice(link: LinkSituation) -> LinkAdvice:
    if link.is_paused:
        return LinkAdvice("Resume the link.", LinkAction.RESUME)
    if link.has_problem and (link.following or not link.has_promoted):
        lost = " If the source is lost permanently, fail over the link." if link.following else ""
        return LinkAdvice(f"Remove the cause of the problem; the link continues automatically.{lost}")
    if stale := [mirror.topic for mirror in link.following if mirror.stale]:
        return LinkAdvice("Refresh the stale topics.", LinkAction.REFRESH, stale)
    if link.findings is None:
        return LinkAdvice("Wait until the link is verified, or verify it now.", LinkAction.VERIFY)
    if not link.following:
        return _after_the_move(link, link.findings)
    return _during_the_move(link, link.findings) if link.forwards else _before_the_move(link, link.findings)


def _before_the_move(link: LinkSituation, findings: Sequence[LinkFinding]) -> LinkAdvice:
    if obstacles := stopping(findings, MoveStep.MOVE_CLIENTS):
        return _advice_to_resolve(obstacles)
    compared = set(LinkAspect) - (set() if link.has_compared_records else {LinkAspect.RECORDS})
    if set(astuple(outcomes_of(findings, compared))) == {LinkOutcome.EQUAL}:
        text = "Move consumers at any time."
    elif mattering := [finding for finding in findings if finding.weight.matters]:
        text = f"Before you move consumers, review the findings: {summarize_findings(mattering)}."
    else:
        text = "The records have not been compared yet. Verify the link before you move consumers."
    return LinkAdvice(f"{text} {_FORWARDING_ADVICE}", LinkAction.FORWARD)


def _during_the_move(link: LinkSituation, findings: Sequence[LinkFinding]) -> LinkAdvice:
    before_move = stopping(findings, MoveStep.MOVE_CLIENTS)
    if quiet := [mirror.topic for mirror in link.mirrors if _is_quiet(mirror)]:
        obstacles = list(dict.fromkeys([*before_move, *stopping(findings, MoveStep.PROMOTE)]))
        blocked = concerned_topics(obstacles, quiet)
        ready = [topic for topic in quiet if topic not in blocked]
        text = "Promote the topics that no longer have producers at the source."
        return LinkAdvice(text, LinkAction.PROMOTE, ready) if ready else _advice_to_resolve(obstacles)
    if before_move:
        return _advice_to_resolve(before_move)
    if written := [mirror.topic for mirror in link.mirrors if mirror.direct_per_second]:
        return LinkAdvice(f"Move the producers of {some_names(written)} to this cluster, and wait a minute.")
    return LinkAdvice("Wait until the mirrors have caught up.")


def _after_the_move(link: LinkSituation, findings: Sequence[LinkFinding]) -> LinkAdvice:
    """Returns the advice once no topic is being mirrored."""
    if not link.has_problem:
        if obstacles := stopping(findings, MoveStep.MOVE_CLIENTS):
            return _advice_to_resolve(obstacles)
        if not (link.has_promoted or link.mirrors):
            return LinkAdvice("Wait until the mirrors have caught up.")
        if link.groups_at_source:
            return LinkAdvice(f"Move the consumers of {some_names(sorted(link.groups_at_source))} to this cluster.")
        if link.has_warnings:
            return LinkAdvice("Consumers may still be reading from the source; see the warnings.")
    if not link.has_promoted or any(mirror.topic not in link.excluded for mirror in link.mirrors):
        return LinkAdvice("Some topics have stopped mirroring. `link failover` converts them to ordinary topics.")
    if obstacles := stopping(findings, MoveStep.DELETE):
        return _advice_to_resolve(obstacles)
    if link.has_problem:
        return LinkAdvice(
            "The source does not respond, so nothing is verified. If you have shut the source down, delete the link."
        )
    return LinkAdvice(
        "Delete the link once you no longer need to roll back. Then shut down the source.", LinkAction.DELETE
    )


def _advice_to_resolve(obstacles: Sequence[LinkFinding]) -> LinkAdvice:
    return LinkAdvice(f"Resolve this first: {summarize_findings(obstacles)}.", LinkAction.VERIFY)


def stopping(findings: Iterable[LinkFinding], step: MoveStep) -> list[LinkFinding]:
    return [finding for finding in findings if step in finding.weight.stops]


def concerned_topics(findings: Sequence[LinkFinding], topics: Collection[str]) -> set[str]:
    if any(not finding.topics for finding in findings):
        return set(topics)
    return {topic for finding in findings for topic in finding.topics}.intersection(topics)


def summarize_findings(findings: Sequence[LinkFinding]) -> str:
    return str(findings[0]).rstrip(".") + (f" (and {len(findings) - 1} more)" if len(findings) > 1 else "")
