"""Plans for the actions on a link, which the commands and the console share."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import UNSET

from sprawl.base.contract.diagnosis import counted, some_names
from sprawl.base.contract.link_findings import MoveStep
from sprawl.base.contract.links import LinkDetails, LinkPlan, MirrorAction, TopicOutcome
from sprawl.base.contract.plans import ActionPlan
from sprawl.operations.plans.details import limited

_EFFECTS: Final = {
    MirrorAction.PROMOTE: "This cluster becomes the primary for {topics}. Producers that write here can keep running.",
    MirrorAction.RETURN: "The source becomes the primary for {topics}. Producers that write here can keep running.",
    MirrorAction.REFRESH: "Deletes {topics} in this cluster, and copies again what the source still has.",
    MirrorAction.FAILOVER: (
        "This cluster becomes the primary for {topics}. Do this only if the source is lost: it cannot be undone."
    ),
}


def link_creation_plan(link: LinkPlan) -> ActionPlan:
    topics = sorted(link.topics, key=lambda topic: not topic.problem)
    return ActionPlan(
        [link.summary],
        [link.problem] if link.problem else [],
        limited([f"{topic.topic}: {topic.problem or counted(topic.partitions, 'partition')}" for topic in topics]),
        blocked=bool(link.problem),
    )


def mirror_plan(action: MirrorAction, outcomes: Sequence[TopicOutcome]) -> ActionPlan:
    """Describes the result of a dry run. Problems and notes come first, because the details are limited."""
    rows = sorted(outcomes, key=lambda row: (not row.problem, not row.note))
    not_ready = [row.topic for row in rows if row.problem]
    warnings = [f"not ready: {some_names(not_ready)}"] if not_ready else []
    return ActionPlan(
        [_EFFECTS[action].format(topics=counted(len(rows), "topic"))],
        [*warnings, *warnings_about_other_topics(rows)],
        limited([f"{row.topic}: {'; '.join(filter(None, (row.problem, row.note))) or 'ready'}" for row in rows]),
        blocked=bool(not_ready),
    )


def warnings_about_other_topics(outcomes: Sequence[TopicOutcome]) -> list[str]:
    return sorted({row.elsewhere for row in outcomes if row.elsewhere is not UNSET})


def link_deletion_plan(link: LinkDetails) -> ActionPlan:
    warnings = [str(finding) for finding in link.findings or () if finding.matters or MoveStep.DELETE in finding.stops]
    following = [topic.topic for topic in link.topics if not topic.stopped]
    if following and link.promoted:
        warnings.append(
            f"these topics are not promoted, and get no new records without the link: {some_names(following)}"
        )
    return ActionPlan(["Topics that are not promoted remain as read-only copies."], warnings)
