"""Reads and changes ACLs.

Values use Kafka's terms in lower case, such as `read`, `describe-configs`, `topic`, `prefixed` and `deny`.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from sprawl.base.config.definitions import parses
from sprawl.base.contract.access import ListedAcl
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Operation, ResourceType, word
from sprawl.base.security.acl import ANY_HOST, ANY_NAME, ANY_PRINCIPAL, AclEntry, Pattern, Permission
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import NOT_FOUND, USAGE, ClusterRefusedError, must_all_succeed, must_succeed
from sprawl_protocol.messages import (
    AclCreation,
    CreateAclsRequest,
    CreateAclsResponse,
    DeleteAclsFilter,
    DeleteAclsRequest,
    DeleteAclsResponse,
    DescribeAclsRequest,
    DescribeAclsResource,
    DescribeAclsResponse,
)


@dataclass(frozen=True, slots=True)
class What:
    """A resource, or all resources with a prefix. Without a name, all resources of the type."""

    type: ResourceType
    name: str | None
    pattern: Pattern = Pattern.LITERAL


_RESOURCES_AT_ONCE: Final = 100
"""Resources whose entries are listed in one iteration of the event loop."""
_PRINCIPAL_KINDS: Final = ("User", "Group")
EVERYTHING: Final = What(ResourceType.ANY, None, Pattern.ANY)
THE_CLUSTER: Final = What(ResourceType.CLUSTER, CLUSTER.name)


@dataclass(frozen=True, slots=True)
class Rule:
    """One ACL or, if some parts are unset, a filter for all matching ACLs."""

    what: What
    principal: str | None = None
    operation: Operation = Operation.ANY
    permission: Permission = Permission.ANY
    host: str | None = None

    @classmethod
    def of(cls, entry: AclEntry) -> Rule:
        return cls(
            What(entry.type, entry.name, entry.pattern), entry.principal, entry.operation, entry.permission, entry.host
        )

    def entry(self) -> AclEntry:
        """Returns the entry of a rule that leaves only the host open."""
        what, host = self.what, self.host or ANY_HOST
        return AclEntry(
            what.type, what.name or "", what.pattern, self.principal or "", host, self.operation, self.permission
        )


def operation_named(text: str) -> Operation:
    """Parses an operation, as `describe-configs` or in the spelling of Kafka's tools, `DescribeConfigs`."""
    known = {word(each): each for each in Operation if each is not Operation.ANY}
    plain = {name.replace("-", ""): each for name, each in known.items()}
    found = plain.get(text.strip().lower().replace("-", "").replace("_", ""))
    if found is None:
        raise ClusterRefusedError(f"{text}: the operation must be one of {', '.join(known)}", USAGE)
    return found


@dataclass(frozen=True, slots=True)
class Grant:
    """Topics that an application reads and writes. `rules` returns the entries that it needs for that."""

    reads: tuple[str, ...] = ()
    group: str | None = None
    """The consumer group as which it reads."""
    writes: tuple[str, ...] = ()
    transactional_id: str | None = None
    pattern: Pattern = Pattern.LITERAL
    """With `PREFIXED`, all names are prefixes."""

    def rules(self, principal: str) -> list[Rule]:
        """Returns the ACL rules that grant this access to a principal. Raises `ClusterRefusedError`."""
        if not self.reads and not self.writes:
            raise ClusterRefusedError("specify a topic to read or write", USAGE)
        if self.group is not None and not self.reads:
            raise ClusterRefusedError(f"group {self.group} needs a topic to read", USAGE)
        wanted = [(ResourceType.TOPIC, name, Operation.READ) for name in self.reads]
        wanted += [(ResourceType.GROUP, self.group, Operation.READ)] if self.group is not None else []
        wanted += [(ResourceType.TOPIC, name, Operation.WRITE) for name in self.writes]
        if self.transactional_id is not None:
            wanted.append((ResourceType.TRANSACTIONAL_ID, self.transactional_id, Operation.WRITE))
        rules = [
            Rule(
                What(kind, name, Pattern.LITERAL if name == ANY_NAME else self.pattern),
                principal,
                operation,
                Permission.ALLOW,
            )
            for kind, name, operation in wanted
        ]
        for rule in rules:
            check_meant(rule.entry())
            if "," in (rule.what.name or ""):
                raise ClusterRefusedError(
                    f"{rule.what.name}: commas do not separate names. Grant each name separately, or use `acl "
                    "create` for a name that contains a comma",
                    USAGE,
                )
        return rules


def check_meant(entry: AclEntry) -> None:
    """Rejects wildcards and lists, which brokers treat as literal names that match nothing.

    Raises `ClusterRefusedError`.
    """
    problem = _problem_of_principal(entry.principal) or _problem_of_name(entry) or _problem_of_host(entry.host)
    if problem:
        raise ClusterRefusedError(problem, USAGE)


def _problem_of_principal(principal: str) -> str | None:
    kind, _, name = principal.partition(":")
    if not kind or not name:
        return f"{principal}: a principal needs a type, such as User:{principal.strip(':') or 'alice'}"
    if kind.strip().capitalize() in _PRINCIPAL_KINDS and (kind not in _PRINCIPAL_KINDS or name != name.strip()):
        return f"{principal!r} matches no client: write {kind.strip().capitalize()}:{name.strip()}"
    if ANY_NAME in name and principal != ANY_PRINCIPAL and "=" not in name:  # certificates may be for CN=*.example.com
        return f"{principal} matches no client: the only pattern for principals is {ANY_PRINCIPAL}"
    if "," in name and "=" not in name and kind == "User":
        return f"{principal} would be treated as a single name: create separate ACLs for each principal"
    return None


def _problem_of_name(entry: AclEntry) -> str | None:
    name = entry.name
    if name == ANY_NAME:
        return "the prefix * matches only names that begin with *" if entry.pattern is Pattern.PREFIXED else None
    if not name or name != name.strip():
        return f"{name!r}: the name of a {word(entry.type)} is empty, or has leading or trailing whitespace"
    if ANY_NAME in name:
        prefix = name.partition(ANY_NAME)[0]
        remedy = f"to match all names that begin with {prefix}, use {prefix} as a prefixed name"
        return f"{name}: * is not a wildcard inside a name; {remedy if prefix else 'ACLs match names and prefixes'}"
    if "," in name and entry.type is ResourceType.TOPIC:
        return f"{name}: topic names cannot contain commas; specify each topic separately"
    return None


def _problem_of_host(host: str) -> str | None:
    if host == ANY_HOST or parses(partial(ipaddress.ip_network, strict=False), host):
        return None
    return f"{host} matches no client: a host is one IP address, a range such as 10.0.0.0/8, or *"


async def list_acls(cluster: ClusterQueries, wanted: Iterable[Rule]) -> list[ListedAcl]:
    return sorted(map(_row, await entries(cluster, wanted)))


async def entries(cluster: ClusterQueries, wanted: Iterable[Rule]) -> list[AclEntry]:
    """Returns the entries that fit one of the rules, in the order of their resources."""
    found: dict[AclEntry, None] = {}
    for rule in wanted:
        answer = await cluster.ask(_filter(DescribeAclsRequest, rule), DescribeAclsResponse)
        must_succeed("access control lists", answer)
        async for resource in cooperatively(sorted(answer.resources, key=_place_of), _RESOURCES_AT_ONCE):
            for acl in sorted(resource.acls, key=lambda each: (each.principal, each.host, each.operation)):
                entry = AclEntry(
                    ResourceType(resource.resource_type),
                    resource.resource_name,
                    Pattern(resource.pattern_type),
                    acl.principal,
                    acl.host,
                    Operation(acl.operation),
                    Permission(acl.permission_type),
                )
                found[entry] = None
    return list(found)


def _place_of(resource: DescribeAclsResource) -> tuple[str, str, int]:
    return word(ResourceType(resource.resource_type)), resource.resource_name, resource.pattern_type


def _filter[F: (DescribeAclsRequest, DeleteAclsFilter)](kind: type[F], rule: Rule) -> F:
    """Returns a request or filter that selects the entries of a rule."""
    return kind(
        resource_type_filter=int(rule.what.type),
        resource_name_filter=rule.what.name,
        pattern_type_filter=int(rule.what.pattern),
        principal_filter=rule.principal,
        host_filter=rule.host,
        operation=int(rule.operation),
        permission_type=int(rule.permission),
    )


async def create_acls(cluster: ClusterQueries, rules: Sequence[Rule]) -> list[ListedAcl]:
    """Creates the ACLs, or none if one of them would match nothing. Raises `ClusterRefusedError`."""
    wanted = [rule.entry() for rule in rules]
    for entry in wanted:
        check_meant(entry)
    return await create_entries(cluster, wanted)


async def create_entries(cluster: ClusterQueries, wanted: Sequence[AclEntry]) -> list[ListedAcl]:
    """Creates the entries as they are, in one request. Raises `ClusterRefusedError`."""
    creations = [
        AclCreation(
            resource_type=int(each.type),
            resource_name=each.name,
            resource_pattern_type=int(each.pattern),
            principal=each.principal,
            host=each.host,
            operation=int(each.operation),
            permission_type=int(each.permission),
        )
        for each in wanted
    ]
    answer = await cluster.ask(CreateAclsRequest(creations=creations), CreateAclsResponse)
    must_all_succeed(
        (f"{each.principal} on {each.name}", result) for each, result in zip(wanted, answer.results, strict=True)
    )
    return [_row(each) for each in wanted]


async def delete_acls(cluster: ClusterQueries, wanted: Sequence[Rule], *, execute: bool) -> list[ListedAcl]:
    """Deletes the matching entries and returns them. Without `execute`, it is a dry run.

    Raises `ClusterRefusedError`, also if no entry matches.
    """
    rows = await list_acls(cluster, wanted)
    if not rows:
        raise ClusterRefusedError("no such ACL", NOT_FOUND)
    if execute:
        filters = [_filter(DeleteAclsFilter, rule) for rule in wanted]
        answer = await cluster.ask(DeleteAclsRequest(filters=filters), DeleteAclsResponse)
        entries_of_all = (acl for result in answer.filter_results for acl in result.matching_acls)
        must_all_succeed(("entry", each) for each in (*answer.filter_results, *entries_of_all))
    return rows


def _row(entry: AclEntry) -> ListedAcl:
    return ListedAcl(
        name=entry.name,
        resource=word(entry.type),
        pattern=word(entry.pattern),
        principal=entry.principal,
        permission=word(entry.permission),
        operation=word(entry.operation),
        host=entry.host,
    )
