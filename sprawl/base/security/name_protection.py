"""Finds the protection that records would lose under a new topic name, because masks and ACLs apply to names.

Every operation that renames records uses this rule: `topic undelete --as`, `tier undelete`, `topic import --to` and
`topic redrive --into`. It stops and lists the losses, unless the user accepts them.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.http_settings import MaskedField
from sprawl.base.security.access import Operation, topic, word
from sprawl.base.security.acl import (
    ANY_HOST,
    ANY_PRINCIPAL,
    AccessQuestion,
    AclEntry,
    Permission,
    allowed,
    effect_of,
    matches_resource,
)

OVERRIDE: Final = "--drop-protection"
_MAX_LISTED: Final = 20


@dataclass(frozen=True, slots=True)
class ProtectionLoss:
    description: str
    commands: tuple[str, ...] = ()
    """Commands that give the new name the same protection; empty if only another name helps."""


@dataclass(frozen=True, slots=True)
class NameProtection:
    masks: Sequence[str]
    """The rules of `sprawl.masked.fields`."""
    acls: Sequence[AclEntry]
    """At least the entries that apply to the compared names."""
    is_open_by_default: bool
    """The value of `allow.everyone.if.no.acl.found`."""

    def losses(self, old: str, new: str) -> list[ProtectionLoss]:
        return [*self.mask_losses(old, new), *self.acl_losses(old, new)]

    def mask_losses(self, old: str, new: str) -> list[ProtectionLoss]:
        kept = self._masks_of(new)
        paths = [
            ".".join((mask.part, *mask.steps))
            for mask in self._masks_of(old)
            if not any(other.part == mask.part and _hides_all_of(other, mask) for other in kept)
        ]
        if not paths:
            return []
        # The current rules are repeated, because a dynamic value replaces those in the brokers' configuration files.
        rules = ",".join([*self.masks, *(f"{new}:{path}" for path in paths)])
        command = shlex.join(
            ["sprawl-admin", "config", "alter", "broker", "", "--append", f"sprawl.masked.fields={rules}"]
        )
        return [ProtectionLoss(f"the mask of {', '.join(paths)} would no longer apply", (command,))]

    def acl_losses(self, old: str, new: str) -> list[ProtectionLoss]:
        """Compares READ, and for a masked topic also ALTER, which exempts a user from masks."""
        old_acls, new_acls = ([acl for acl in self.acls if matches_resource(acl, topic(name))] for name in (old, new))
        operations = [Operation.READ, Operation.ALTER] if self._masks_of(old) else [Operation.READ]
        if self.is_open_by_default and not old_acls:
            return []
        if self.is_open_by_default and not new_acls:
            is_public = all(_decision(old_acls, ANY_PRINCIPAL, ANY_HOST, operation, old) for operation in operations)
            if is_public and all(acl.permission is Permission.ALLOW for acl in old_acls):
                return []
            copies = tuple(_create(acl.principal, acl.host, acl.operation, new, acl.permission) for acl in old_acls)
            return [ProtectionLoss(f"every user could read {new}, because it has no ACLs", copies)]
        losses = (loss for operation in operations for loss in _compare(old_acls, new_acls, operation, old, new))
        return list(dict.fromkeys(losses))

    def _masks_of(self, name: str) -> list[MaskedField]:
        return [mask for mask in map(MaskedField.parse, self.masks) if mask.is_in(name)]


def explain_losses(old: str, new: str, losses: Sequence[ProtectionLoss]) -> str:
    """Returns the error message of an operation that stops because of these losses."""
    lines = [f"The records of {old} would lose protection under the name {new}, so nothing was changed:"]
    for loss in losses[:_MAX_LISTED]:
        lines += [f"- {loss.description}", *(f"    {command}" for command in loss.commands)]
    if len(losses) > _MAX_LISTED:
        lines.append(f"- and {len(losses) - _MAX_LISTED} more")
    carry_over = "Run these commands first, choose" if any(loss.commands for loss in losses) else "Choose"
    return "\n".join([*lines, f"{carry_over} a name that has the same protection, or add {OVERRIDE}."])


def _compare(
    old_acls: Sequence[AclEntry], new_acls: Sequence[AclEntry], operation: Operation, old: str, new: str
) -> Iterator[ProtectionLoss]:
    """A DENY counts even without a matching ALLOW, because the groups of a user are not known here."""
    for acl in [*old_acls, *new_acls]:
        if acl.operation not in (operation, Operation.ALL):
            continue
        before = _decision(old_acls, acl.principal, acl.host, operation, old)
        after = _decision(new_acls, acl.principal, acl.host, operation, new)
        deny = _create(acl.principal, acl.host, operation, new, Permission.DENY)
        if acl.permission is Permission.DENY and before is False and after is not False:
            yield ProtectionLoss(f'the ACL "{acl}" would no longer apply', (deny,))
        elif acl.permission is Permission.ALLOW and before is None and after:
            description = f'the ACL "{acl}" would let {acl.principal} {word(operation)} {new}, unlike {old}'
            yield ProtectionLoss(description, () if acl.principal == ANY_PRINCIPAL else (deny,))


def _decision(acls: Sequence[AclEntry], principal: str, host: str, operation: Operation, name: str) -> bool | None:
    """Returns None if no entry applies."""
    question = AccessQuestion(principal, operation, topic(name), host)
    return allowed(effect_of(acl, question) for acl in acls)


def _hides_all_of(mask: MaskedField, other: MaskedField) -> bool:
    if mask.part == "headers" and mask.steps:  # the steps are one name, which may contain dots
        return mask.steps == other.steps
    return other.steps[: len(mask.steps)] == mask.steps


def _create(principal: str, host: str, operation: Operation, name: str, permission: Permission) -> str:
    words = ["sprawl-admin", "acl", "create", principal, word(operation), "--topic", name]
    words += [] if host == ANY_HOST else ["--host", host]
    return shlex.join([*words, "--deny"] if permission is Permission.DENY else words)
