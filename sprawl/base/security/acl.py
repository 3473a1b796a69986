"""Evaluates ACLs by the rules of Kafka's `StandardAuthorizer`.

`effect_of` returns whether one ACL denies a request, allows it, or does not apply, and why. A deny overrides an allow,
and the caller decides if neither applies. Resource names match literally, by `*` or by prefix. Principals match
exactly, by `User:*` or by group. Hosts match exactly, by `*` or by a CIDR range such as 10.0.0.0/8. An IPv4-mapped
address (`::ffff:10.0.0.1`) matches IPv4 entries. Super users are handled in `authorizer.py`.
"""

from __future__ import annotations

import enum
import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from sprawl.base.security.access import GROUP_PREFIX, UNKNOWN_GROUPS, Operation, Resource, ResourceType, word

ANY_NAME: Final = "*"
ANY_HOST: Final = "*"
ANY_PRINCIPAL: Final = "User:*"
_IMPLY: Final = {
    Operation.DESCRIBE: frozenset({Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER}),
    Operation.DESCRIBE_CONFIGS: frozenset({Operation.ALTER_CONFIGS}),
}
"""Implied operations: an ALLOW for any of the values also allows the key. A DENY implies nothing."""


class Pattern(enum.IntEnum):
    ANY = 1
    MATCH = 2
    LITERAL = 3
    PREFIXED = 4


class Permission(enum.IntEnum):
    ANY = 1
    DENY = 2
    ALLOW = 3


@dataclass(frozen=True, slots=True)
class AclEntry:
    type: ResourceType
    name: str
    pattern: Pattern
    principal: str
    host: str
    operation: Operation
    permission: Permission

    def __str__(self) -> str:
        """Returns, for example, `allow User:alice read on topic orders* from 10.0.0.0/8`."""
        what = word(self.type)
        if self.type is not ResourceType.CLUSTER:
            what += f" {self.name}*" if self.pattern is Pattern.PREFIXED else f" {self.name}"
        where = "" if self.host == ANY_HOST else f" from {self.host}"
        return f"{word(self.permission)} {self.principal} {word(self.operation)} on {what}{where}"


@dataclass(frozen=True, slots=True)
class AccessQuestion:
    principal: str
    operation: Operation
    resource: Resource
    host: str | None = None
    """None stands for an address that no entry names."""
    groups: frozenset[str] = frozenset()
    """Groups of the principal, such as `Group:billing`."""


class AclEffect(enum.Enum):
    """The effect of an ACL on an authorization request."""

    FORBIDS = "forbids it"
    ALLOWS = "allows it"
    OTHER_RESOURCE = "another resource"
    OTHER_PRINCIPAL = "another principal"
    OTHER_OPERATION = "another operation"
    OTHER_HOST = "another host"
    """Only the host does not match."""


def effect_of(entry: AclEntry, question: AccessQuestion) -> AclEffect:
    if not matches_resource(entry, question.resource):
        return AclEffect.OTHER_RESOURCE
    if entry.principal not in (question.principal, ANY_PRINCIPAL) and not is_for_groups(entry, question.groups):
        return AclEffect.OTHER_PRINCIPAL
    allows = entry.permission is Permission.ALLOW
    same = entry.operation in (Operation.ALL, question.operation)
    if not same and not (allows and entry.operation in _IMPLY.get(question.operation, ())):
        return AclEffect.OTHER_OPERATION
    if not matches_host(entry.host, question.host):
        return AclEffect.OTHER_HOST
    return AclEffect.ALLOWS if allows else AclEffect.FORBIDS


def allowed(effects: Iterable[AclEffect]) -> bool | None:
    """Returns None if no entry applies."""
    found = None
    for effect in effects:
        if effect is AclEffect.FORBIDS:
            return False
        if effect is AclEffect.ALLOWS:
            found = True
    return found


def matches_resource(entry: AclEntry, resource: Resource) -> bool:
    if entry.type is not resource.type:
        return False
    if entry.pattern is Pattern.PREFIXED:
        return resource.name.startswith(entry.name)
    return entry.name in (resource.name, ANY_NAME)


def is_for_groups(entry: AclEntry, groups: frozenset[str]) -> bool:
    """Returns True if the entry applies to a member of these groups."""
    denies_a_group = entry.permission is Permission.DENY and entry.principal.startswith(GROUP_PREFIX)
    return entry.principal in groups or (denies_a_group and UNKNOWN_GROUPS in groups)


def matches_host(hosts: str, host: str | None) -> bool:
    """Returns True if `host` matches `hosts`, which is an address, a range such as 10.0.0.0/8, or `*`."""
    if hosts in (ANY_HOST, host):
        return True
    address = None if host is None else _address(host)
    if address is None:
        return False
    if "/" not in hosts:
        return _address(hosts) == address
    network = _network(hosts)
    return network is not None and address in network


@lru_cache(maxsize=4096)
def _address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Returns an IPv4 address also for one that is mapped to IPv6; None if `text` is no address."""
    try:
        found = ipaddress.ip_address(text)
    except ValueError:
        return None
    mapped = found.ipv4_mapped if isinstance(found, ipaddress.IPv6Address) else None
    return mapped or found


@lru_cache(maxsize=4096)
def _network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    """Returns None for an invalid range, which matches no host, as in Kafka."""
    try:
        return ipaddress.ip_network(text, strict=False)
    except ValueError:
        return None


@dataclass(frozen=True, slots=True)
class AclFilter:
    """An ACL filter, in which None and ANY match everything.

    The pattern MATCH selects all entries that apply to a resource of this name: literal, `*` and prefixed ones.
    """

    type: ResourceType = ResourceType.ANY
    name: str | None = None
    pattern: Pattern = Pattern.ANY
    principal: str | None = None
    host: str | None = None
    operation: Operation = Operation.ANY
    permission: Permission = Permission.ANY

    def matches(self, entry: AclEntry) -> bool:
        return (
            (self.type is ResourceType.ANY or self.type is entry.type)
            and (self.principal is None or self.principal == entry.principal)
            and (self.host is None or self.host == entry.host)
            and (self.operation is Operation.ANY or self.operation is entry.operation)
            and (self.permission is Permission.ANY or self.permission is entry.permission)
            and self._matches_name(entry)
        )

    def _matches_name(self, entry: AclEntry) -> bool:
        if self.pattern not in (Pattern.ANY, Pattern.MATCH, entry.pattern):
            return False
        if self.name is None or self.name == entry.name:
            return True
        if self.pattern is not Pattern.MATCH:
            return False
        if entry.pattern is Pattern.PREFIXED:
            return self.name.startswith(entry.name)
        return entry.name == ANY_NAME
