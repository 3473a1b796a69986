"""Decides which users of an identity provider may use the console.

Having an account is not enough, because anyone can get one from a public provider such as Google.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from uuid import UUID

from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.security.acl import ANY_PRINCIPAL, AclEntry, Permission


class ConsoleAdmission:
    def __init__(
        self, allowed: frozenset[str], super_users: frozenset[str], acls: Callable[[], Mapping[UUID, AclEntry]]
    ) -> None:
        """Creates the admission rules.

        `allowed` is `sprawl.openid.allowed`. `acls` returns a new object after each change.
        """
        self._allowed = allowed
        self._domains = tuple(rule.removeprefix("User:*").lower() for rule in allowed if rule.startswith("User:*@"))
        self._super_users = super_users
        self._acls = acls
        self._indexed: Mapping[UUID, AclEntry] | None = None
        self._granted: frozenset[str] = frozenset()
        """Principals that have any permission."""
        self._denied: frozenset[str] = frozenset()

    def admits(self, person: Principal, *, has_password: bool) -> bool:
        """Returns True if a user of the identity provider may log in.

        `has_password` means that a Kafka user has the same name. The person would get that user's permissions, and some
        providers let people choose names such as `admin`, so only a rule with the exact name admits them.
        """
        if person == ANONYMOUS:
            return False
        if has_password:
            return str(person) in self._allowed
        names = {str(person), *person.groups}
        if self._allowed:
            is_named = not self._allowed.isdisjoint({*names, ANY_PRINCIPAL})
            return is_named or person.name.lower().endswith(self._domains)
        self._follow_changes()
        return not self._granted.isdisjoint(names)

    def groups_in_use(self, groups: frozenset[str]) -> frozenset[str]:
        """Returns the groups that an ACL or a setting names."""
        self._follow_changes()
        return groups & (self._allowed | self._granted | self._denied)

    def _follow_changes(self) -> None:
        acls = self._acls()
        if acls is not self._indexed:
            granted = {entry.principal for entry in acls.values() if entry.permission is Permission.ALLOW}
            self._granted = (self._super_users | granted) - {ANY_PRINCIPAL}
            self._denied = frozenset(entry.principal for entry in acls.values() if entry.permission is Permission.DENY)
            self._indexed = acls
