"""Rules for mirrors. Their partitions and most of their settings are the source's, so only a link changes them."""

from __future__ import annotations

from collections.abc import Iterator

from sprawl.cluster.controller.topic_rules.outcome import Actor, CandidateTopic, RuleViolation
from sprawl.cluster.metadata.mirrors import LINK, LINK_MANAGED_SETTINGS, MIRRORED_SETTINGS
from sprawl.cluster.metadata.own_settings import (
    OwnTopicSettings,
)
from sprawl_protocol.errors import ErrorCode


def preserved_settings(own: OwnTopicSettings) -> frozenset[str]:
    return MIRRORED_SETTINGS | LINK_MANAGED_SETTINGS if own.linked.is_mirror else LINK_MANAGED_SETTINGS


def change_violations(before: CandidateTopic | None, after: CandidateTopic, by: Actor) -> Iterator[RuleViolation]:
    if by is not Actor.CLIENT:
        return
    present = {} if before is None else before.own.values
    changed = {name for name in {*present, *after.own.values} if present.get(name) != after.own.values.get(name)}
    if changed & LINK_MANAGED_SETTINGS:
        yield RuleViolation(LINK, f"{LINK} cannot be set: use `sprawl-admin link`.")
    if before is None or not before.own.linked.is_mirror:
        return
    follows = f"mirrors another cluster through the link {before.own.linked.link!r}"
    if followed := ", ".join(sorted(changed & MIRRORED_SETTINGS)):
        message = (
            f"{followed} of {after.name} cannot be changed here, because the topic {follows}: change it on the "
            "source cluster."
        )
        yield RuleViolation("followed setting", message, ErrorCode.POLICY_VIOLATION)
    if after.partitions != before.partitions:
        message = f"{after.name} {follows}: add the partitions on the source cluster."
        yield RuleViolation("mirror grows", message, ErrorCode.POLICY_VIOLATION)
