"""The plan for deleting a link, which the command and the console share."""

from __future__ import annotations

from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.link_findings import MoveStep
from sprawl.base.contract.links import LinkDetails
from sprawl.base.contract.plans import ActionPlan


def link_deletion_plan(link: LinkDetails) -> ActionPlan:
    warnings = [str(finding) for finding in link.findings or () if finding.matters or MoveStep.DELETE in finding.stops]
    following = [topic.topic for topic in link.topics if not topic.stopped]
    if following and link.promoted:
        warnings.append(
            f"these topics are not promoted, and get no new records without the link: {some_names(following)}"
        )
    return ActionPlan(["Topics that are not promoted remain as read-only copies."], warnings)
