"""Rules for mirrors. Their partitions and most of their settings are the source's, so only a link changes them."""

from __future__ import annotations

from collections.abc import Iterator

from sprawl.cluster.controller.topic_rules.outcome import Actor, JudgedTopic, RuleViolation
from sprawl.cluster.metadata.mirrors import FOLLOWED, LINK, LINKS_OWN
from sprawl.cluster.metadata.own_settings import (
    OwnTopicSettings,
)
from sprawl_protocol.errors import ErrorCode


def kept_names(own: OwnTopicSettings) -> frozenset[str]:
    return FOLLOWED | LINKS_OWN if own.linked.is_mirror else LINKS_OWN


def of_change(before: JudgedTopic | None, after: JudgedTopic, by: Actor) -> Iterator[RuleViolation]:
    if by is not Actor.CLIENT:
        return
    present = {} if before is None else before.own.values
    changed = {name for name in {*present, *after.own.values} if present.get(name) != after.own.values.get(name)}
    if changed & LINKS_OWN:
        yield RuleViolation(LINK, f"{LINK} cannot be set: use `sprawl-admin link`.")
    if before is None or not before.own.linked.is_mirror:
        return
    follows = f"mirrors another cluster through the link {before.own.linked.link!r}"
    if followed := ", ".join(sorted(changed & FOLLOWED)):
        message = (
            f"{followed} of {after.name} cannot be changed here, because the topic {follows}: change it on the "
            "source cluster."
        )
        yield RuleViolation("followed setting", message, ErrorCode.POLICY_VIOLATION)
    if after.partitions != before.partitions:
        message = f"{after.name} {follows}: add the partitions on the source cluster."
        yield RuleViolation("mirror grows", message, ErrorCode.POLICY_VIOLATION)
