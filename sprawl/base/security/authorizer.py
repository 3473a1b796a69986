"""The authorizer, which follows the rules of Kafka's `StandardAuthorizer`.

A super user may do everything. Otherwise, any matching deny wins, and then any allow. `allow.everyone.if.no.acl.found`
decides for resources without ACLs, and everything else is denied. Decisions are cached until the ACLs change, so that a
Produce request costs one lookup regardless of their number.

A delay topic has the records of its target, so reading or writing it also requires that permission on the target.

With 10,000 ACLs, a cached decision takes 0.7 us, a new one 15 us, and the rebuild after a change 3 ms.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final
from uuid import UUID

from sprawl.base.security.access import (
    EVERYWHERE,
    NODE,
    NOWHERE,
    UNKNOWN_GROUPS,
    NameSet,
    Operation,
    Principal,
    Requester,
    Resource,
    ResourceType,
    Scope,
)
from sprawl.base.security.acl import (
    ANY_NAME,
    ANY_PRINCIPAL,
    AccessQuestion,
    AclEffect,
    AclEntry,
    Pattern,
    allowed,
    effect_of,
)

MAX_DECISIONS: Final = 50_000
"""Number of decisions kept: about 15 MB."""
MAX_SCOPES: Final = 1000
"""Number of scopes kept."""
_ANY_RESOURCE: Final = None
RECORD_OPERATIONS: Final = (Operation.READ, Operation.WRITE)
"""The operations on a delay topic that its target must allow too."""

Denied = Callable[[Requester, Operation, Resource], None]
"""Called for each denial of an explicit request."""
_DecisionKey = tuple[str, str, frozenset[str], str, Operation, ResourceType, str | None]
"""Kind, name and groups of the principal, its host, the operation, and the type and name of the resource."""
_NO_ENTRIES: Final[Mapping[UUID, AclEntry]] = {}


def is_super_user(super_users: frozenset[str], principal: Principal) -> bool:
    return principal.kind == NODE or not super_users.isdisjoint((str(principal), *principal.groups))


class AclAuthorizer:
    def __init__(
        self,
        acls: Callable[[], Mapping[UUID, AclEntry]],
        loaded: Callable[[], bool],
        super_users: frozenset[str],
        denied: Denied,
        *,
        open_by_default: bool = False,
    ) -> None:
        """Creates an authorizer that follows the cluster's ACLs.

        `acls` returns a new object after each change. Until `loaded` returns True, only super users are authorized.
        `open_by_default` allows requests for resources without ACLs.
        """
        self._acls = acls
        self._loaded = loaded
        self._super_users = super_users
        self._denied = denied
        self._open_by_default = open_by_default
        self._index = AclIndex()
        self._indexed: Mapping[UUID, AclEntry] = {}
        self._decisions: dict[_DecisionKey, bool] = {}
        self._scopes: dict[tuple[str, str, Operation, ResourceType, frozenset[str]], Scope] = {}
        self._version = 0
        self._delay_targets: Mapping[str, str] = {}

    def follow_delay_targets(self, targets: Mapping[str, str]) -> None:
        """Sets the target of each delay topic."""
        if targets != self._delay_targets:
            self._delay_targets = targets
            self._forget_decisions()

    @property
    def version(self) -> int:
        self._follow_changes()
        return self._version

    def authorize(self, requester: Requester, operation: Operation, resource: Resource, *, quiet: bool = False) -> bool:
        principal = requester.principal
        host = requester.client_host
        key = (principal.kind, principal.name, principal.groups, host, operation, resource.type, resource.name)
        decision = self._decisions.get(key) if self._acls() is self._indexed else None
        if decision is None:
            decision = self._decide(principal, key)
        if not decision and not quiet:
            self._denied(requester, operation, resource)
        return decision

    def _target_of(self, operation: Operation, kind: ResourceType, name: str | None) -> Resource | None:
        if kind is not ResourceType.TOPIC or operation not in RECORD_OPERATIONS or name is None:
            return None
        target = self._delay_targets.get(name)
        return None if target is None else Resource(kind, target)

    def authorize_any(self, requester: Requester, operation: Operation, kind: ResourceType) -> bool:
        principal = requester.principal
        key = (principal.kind, principal.name, principal.groups, requester.client_host, operation, kind, _ANY_RESOURCE)
        decision = self._decisions.get(key) if self._acls() is self._indexed else None
        return self._decide(principal, key) if decision is None else decision

    def _decide(self, principal: Principal, key: _DecisionKey) -> bool:
        name = str(principal)
        if self._is_super_user(principal):
            return True
        if not self._loaded():
            return False
        self._follow_changes()
        _, _, groups, host, operation, kind, resource = key
        if resource is _ANY_RESOURCE:
            verdict = self._index.allows_any(name, host, operation, kind, groups)
        else:
            verdict = self._index.allows(AccessQuestion(name, operation, Resource(kind, resource), host, groups))
        if len(self._decisions) >= MAX_DECISIONS:
            self._decisions.clear()
        decision = self._open_by_default if verdict is None else verdict
        if decision and (target := self._target_of(operation, kind, resource)) is not None:
            verdict = self._index.allows(AccessQuestion(name, operation, target, host, groups))
            decision = self._open_by_default if verdict is None else verdict
        self._decisions[key] = decision
        return decision

    def _is_super_user(self, principal: Principal) -> bool:
        return is_super_user(self._super_users, principal)

    def scope(self, requester: Requester, operation: Operation, kind: ResourceType) -> Scope | None:
        principal = requester.principal
        name = str(principal)
        if self._is_super_user(principal):
            return EVERYWHERE
        if not self._loaded():
            return NOWHERE
        if self._open_by_default or (self._delay_targets and operation in RECORD_OPERATIONS):
            return None
        self._follow_changes()
        key = (name, requester.client_host, operation, kind, principal.groups)
        scope = self._scopes.get(key)
        if scope is None:
            if len(self._scopes) >= MAX_SCOPES:
                self._scopes.clear()
            scope = self._scopes[key] = self._index.scope(*key)
        return scope

    def _follow_changes(self) -> None:
        acls = self._acls()
        if acls is not self._indexed:
            self._index.update(acls)
            self._indexed = acls
            self._forget_decisions()

    def _forget_decisions(self) -> None:
        self._decisions.clear()
        self._scopes.clear()
        self._version += 1


class AclIndex:
    """Finds the ACLs that apply to a request without scanning all of them.

    Entries are indexed by resource (type, pattern, name), and then by principal. A request for the topic `orders` looks
    up the literal names `orders` and `*`, and each prefix of `orders` whose length is in use. `effect_of` then
    evaluates the few remaining entries.
    """

    def __init__(self) -> None:
        self._entries: Mapping[UUID, AclEntry] = {}
        self._by_resource: dict[tuple[ResourceType, Pattern, str], dict[str, dict[UUID, AclEntry]]] = {}
        """The entries of each resource, by principal."""
        self._by_principal: dict[tuple[ResourceType, str], dict[UUID, AclEntry]] = {}
        self._prefix_lengths: dict[ResourceType, Counter[int]] = defaultdict(Counter)
        """Number of prefixes of each length."""

    def update(self, entries: Mapping[UUID, AclEntry]) -> None:
        """Updates the index incrementally, with a single pass over all entries.

        Unchanged entries are the same objects in the same order, because a metadata image is made from the one before.
        Any other order is indexed correctly too, but more slowly.
        """
        gone: list[tuple[UUID, AclEntry]] = []
        fresh = iter(entries.items())
        new = next(fresh, None)
        for old in self._entries.items():
            if new is not None and new[0] is old[0] and new[1] is old[1]:
                new = next(fresh, None)
            else:
                gone.append(old)
        for each in gone:
            self._remove(*each)
        while new is not None:
            self._add(*new)
            new = next(fresh, None)
        self._entries = entries

    def _add(self, acl_id: UUID, entry: AclEntry) -> None:
        key = (entry.type, entry.pattern, entry.name)
        by_principal = self._by_resource.get(key)
        if by_principal is None:
            by_principal = self._by_resource[key] = {}
            if entry.pattern is Pattern.PREFIXED:
                self._prefix_lengths[entry.type][len(entry.name)] += 1
        by_principal.setdefault(entry.principal, {})[acl_id] = entry
        self._by_principal.setdefault((entry.type, entry.principal), {})[acl_id] = entry

    def _remove(self, acl_id: UUID, entry: AclEntry) -> None:
        key = (entry.type, entry.pattern, entry.name)
        by_principal = self._by_resource[key]
        _drop(by_principal, entry.principal, acl_id)
        _drop(self._by_principal, (entry.type, entry.principal), acl_id)
        if by_principal:
            return
        del self._by_resource[key]
        if entry.pattern is Pattern.PREFIXED:
            lengths = self._prefix_lengths[entry.type]
            lengths[len(entry.name)] -= 1
            if not lengths[len(entry.name)]:
                del lengths[len(entry.name)]

    def allows(self, question: AccessQuestion) -> bool | None:
        """Returns the ACLs' decision, or None if the resource has no ACL for any principal."""
        about = list(self._about(question.resource))
        if not about:
            return None
        entries = (
            entry
            for by_principal in about
            for principal in self._principals(question.principal, question.groups)
            for entry in by_principal.get(principal, _NO_ENTRIES).values()
        )
        return allowed(effect_of(entry, question) for entry in entries) is True

    def _principals(self, principal: str, groups: frozenset[str]) -> Iterable[str]:
        """Returns the principals whose entries may apply to a user."""
        if UNKNOWN_GROUPS in groups:
            return dict.fromkeys(name for _, name in self._by_principal)
        return principal, ANY_PRINCIPAL, *groups

    def _about(self, resource: Resource) -> Iterator[Mapping[str, Mapping[UUID, AclEntry]]]:
        kind, name = resource.type, resource.name
        names = [(Pattern.LITERAL, name), (Pattern.LITERAL, ANY_NAME)]
        names += [(Pattern.PREFIXED, name[:size]) for size in self._prefix_lengths.get(kind, ()) if size <= len(name)]
        for pattern, each in names:
            found = self._by_resource.get((kind, pattern, each))
            if found is not None:
                yield found

    def allows_any(
        self, principal: str, host: str, operation: Operation, kind: ResourceType, groups: frozenset[str]
    ) -> bool | None:
        """Returns True if a name exists on which the operation is allowed (KIP-679).

        An ALLOW is ignored if a DENY covers all of its names. Returns None if only the default for resources without
        entries decides.
        """
        allows, forbids = self._applying(principal, host, operation, kind, groups)
        if (Pattern.LITERAL, ANY_NAME) in forbids:
            return False
        if any(not _covered(entry, forbids) for entry in allows):
            return True
        return False if (kind, Pattern.LITERAL, ANY_NAME) in self._by_resource else None

    def scope(
        self, principal: str, host: str, operation: Operation, kind: ResourceType, groups: frozenset[str]
    ) -> Scope:
        """Returns the names on which an entry allows the operation and none forbids it."""
        allows, forbids = self._applying(principal, host, operation, kind, groups)
        allowed = _names_of((entry.pattern, entry.name) for entry in allows)
        return Scope(allowed, _names_of(forbids)) if allows else NOWHERE

    def _applying(
        self, principal: str, host: str, operation: Operation, kind: ResourceType, groups: frozenset[str]
    ) -> tuple[list[AclEntry], set[tuple[Pattern, str]]]:
        """Returns the entries that allow the operation on some names, and the patterns of those that forbid it."""
        allows: list[AclEntry] = []
        forbids: set[tuple[Pattern, str]] = set()
        for name in self._principals(principal, groups):
            for entry in self._by_principal.get((kind, name), _NO_ENTRIES).values():
                question = AccessQuestion(principal, operation, Resource(kind, entry.name), host, groups)
                effect = effect_of(entry, question)
                if effect is AclEffect.ALLOWS:
                    allows.append(entry)
                elif effect is AclEffect.FORBIDS:
                    forbids.add((entry.pattern, entry.name))
        return allows, forbids


def _names_of(patterns: Iterable[tuple[Pattern, str]]) -> NameSet:
    names, prefixes = set(), set()
    for pattern, name in patterns:
        if pattern is Pattern.PREFIXED:
            prefixes.add(name)
        elif name == ANY_NAME:
            prefixes.add("")
        else:
            names.add(name)
    return NameSet(frozenset(), ("",)) if "" in prefixes else NameSet(frozenset(names), tuple(sorted(prefixes)))


def _covered(entry: AclEntry, forbids: set[tuple[Pattern, str]]) -> bool:
    """Returns True if one of the patterns in `forbids` matches all names that `entry` matches."""
    if entry.pattern is Pattern.LITERAL:
        if entry.name == ANY_NAME:
            return False
        if (Pattern.LITERAL, entry.name) in forbids:
            return True
    return any((Pattern.PREFIXED, entry.name[:size]) in forbids for size in range(1, len(entry.name) + 1))


def _drop[K](groups: dict[K, dict[UUID, AclEntry]], key: K, acl_id: UUID) -> None:
    group = groups[key]
    del group[acl_id]
    if not group:
        del groups[key]
