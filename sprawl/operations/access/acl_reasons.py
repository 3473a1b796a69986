"""Explains an authorization decision, and the ACL behind it, for `sprawl-admin acl explain` and the TUI.

It reads the ACLs (DescribeAcls) and the relevant broker settings, and applies the rules of Kafka's authorizer. Apache
Kafka does not expose `super.users` and `allow.everyone.if.no.acl.found`, so the result states when it depends on them.
"""

from __future__ import annotations

import ipaddress
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from sprawl.base.config.access import AUTHORIZER
from sprawl.base.config.listeners import has_logins
from sprawl.base.contract.access import ExplainedAccess
from sprawl.base.security.access import (
    CLUSTER,
    GROUP_PREFIX,
    OPERATIONS_ON,
    Operation,
    Resource,
    ResourceType,
    topic,
    word,
)
from sprawl.base.security.acl import (
    ANY_HOST,
    ANY_NAME,
    AccessQuestion,
    AclEffect,
    AclEntry,
    Pattern,
    Permission,
    allowed,
    effect_of,
)
from sprawl.base.security.authorizer import RECORD_OPERATIONS
from sprawl.cluster.metadata.topic_copies import delay_targets
from sprawl.operations.access.acls import Rule, What, entries
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import copy_holders_among, settings_of
from sprawl.operations.errors import DENIED, USAGE, ClusterRefusedError
from sprawl_protocol.messages import DescribeAclsRequest

OPTIONS: Final = {
    ResourceType.TOPIC: "--topic",
    ResourceType.GROUP: "--group",
    ResourceType.TRANSACTIONAL_ID: "--txn",
    ResourceType.CLUSTER: "--cluster",
}
"""Names of the resource types in commands."""
_OF_LOGINS: Final = ("listeners", "listener.security.protocol.map", "ssl.client.auth")
_SUPER_USERS: Final = "super.users"
_OPEN: Final = (False, None, True)
_EVERYONE: Final = "allow.everyone.if.no.acl.found"


@dataclass(frozen=True, slots=True)
class Settings:
    """Broker settings that affect authorization. None means that the brokers do not report the value."""

    checked: bool = True
    """False: the cluster has no authorizer and allows everything."""
    super_users: frozenset[str] | None = frozenset()
    everyone: bool | None = False
    """True if resources without an entry are open to all."""
    has_logins: bool = False


@dataclass(frozen=True, slots=True)
class Answer:
    question: AccessQuestion
    allowed: bool | None
    """None if the result depends on a setting that the brokers do not report."""
    why: str
    commands: tuple[str, ...] = ()
    """Commands that would allow it, without `sprawl-admin`."""

    def row(self) -> ExplainedAccess:
        resource = self.question.resource
        return ExplainedAccess(
            name=resource.name,
            resource=word(resource.type),
            operation=word(self.question.operation),
            allowed=self.allowed,
            why=self.why,
            to_allow=[f"sprawl-admin {command}" for command in self.commands],
            through=[],
        )


def option(resource: Resource) -> str:
    """Returns the option that names the resource in a command."""
    name = OPTIONS[resource.type]
    return name if resource.type is ResourceType.CLUSTER else f"{name} {shlex.quote(resource.name)}"


def questions(rules: Iterable[Rule], groups: frozenset[str] = frozenset()) -> list[AccessQuestion]:
    """Returns each rule's authorization checks, one per operation. `groups` are those of the principal."""
    found = []
    for rule in rules:
        resource = Resource(rule.what.type, rule.what.name or "")
        known = OPERATIONS_ON[resource.type]
        if rule.operation not in (Operation.ANY, *known):
            can = ", ".join(map(word, known))
            raise ClusterRefusedError(
                f"{word(rule.operation)} does not apply to a {word(resource.type)}; valid operations: {can}", USAGE
            )
        if rule.host not in (None, ANY_HOST):
            _must_be_address(str(rule.host))
        some = known if rule.operation is Operation.ANY else (rule.operation,)
        found += [AccessQuestion(rule.principal or "", operation, resource, rule.host, groups) for operation in some]
    return found


def _must_be_address(host: str) -> None:
    """Checks that `host` is one IP address, because a name or range would miss address-specific ACLs.

    Raises `ClusterRefusedError`.
    """
    try:
        ipaddress.ip_address(host)
    except ValueError:
        raise ClusterRefusedError(f"{host}: specify the IP address of one client, such as 10.0.0.7", USAGE) from None


async def explain(cluster: ClusterQueries, asked: Sequence[AccessQuestion]) -> list[Answer]:
    cluster.must_offer(DescribeAclsRequest)
    settings = await access_settings(cluster)
    if not settings.checked:
        return [
            Answer(each, True, f"all operations are allowed, because the brokers have no {AUTHORIZER}")
            for each in asked
        ]
    names = {question.resource.name for question in asked if _is_about_records(question)}
    targets = delay_targets(await copy_holders_among(cluster, names))
    resources = {*(way.resource for each in asked for way in _ways(each)), *map(topic, targets.values())}
    found = await entries(cluster, [Rule(What(resource.type, resource.name, Pattern.MATCH)) for resource in resources])
    return [_with_target(answered(question, found, settings), targets, found, settings) for question in asked]


def _is_about_records(question: AccessQuestion) -> bool:
    return question.resource.type is ResourceType.TOPIC and question.operation in RECORD_OPERATIONS


def _with_target(answer: Answer, targets: Mapping[str, str], acls: Sequence[AclEntry], settings: Settings) -> Answer:
    """Adds the decision of a delay topic's target, unless that allows the operation."""
    question = answer.question
    if not _is_about_records(question) or question.resource.name not in targets:
        return answer
    target = targets[question.resource.name]
    of_target = answered(replace(question, resource=topic(target)), acls, settings)
    if of_target.allowed:
        return answer
    why = f"{answer.why}; a delay topic also requires this permission on its target, {target}: {of_target.why}"
    is_allowed = min(answer.allowed, of_target.allowed, key=_OPEN.index)
    return Answer(question, is_allowed, why, (*answer.commands, *of_target.commands))


def answered(question: AccessQuestion, found: Iterable[AclEntry], settings: Settings) -> Answer:
    """Explains the first alternative that is or may be allowed, or else why the request itself is denied."""
    found = sorted(found, key=lambda each: (each.name == ANY_NAME, each.pattern, -len(each.name), each.principal))
    answers = [_judged(way, found, settings) for way in _ways(question)]
    return max(answers, key=lambda each: _OPEN.index(each.allowed))


async def access_settings(cluster: ClusterQueries) -> Settings:
    broker = str((await cluster.brokers())[0])
    keys = [AUTHORIZER, _SUPER_USERS, _EVERYONE, *_OF_LOGINS]
    try:
        known = {one.name: one.value for one in await settings_of(cluster, "broker", broker, keys)}
    except ClusterRefusedError as problem:
        if problem.exit_code != DENIED:
            raise
        return Settings(super_users=None, everyone=None)
    users = known.get(_SUPER_USERS, "")
    everyone = known.get(_EVERYONE, "false")
    return Settings(
        checked=known.get(AUTHORIZER) != "",
        super_users=None if users is None else frozenset(each.strip() for each in users.split(";")),
        everyone=None if everyone is None else everyone.strip().lower() == "true",
        has_logins=has_logins(*(known.get(key) or "" for key in _OF_LOGINS)),
    )


def _ways(question: AccessQuestion) -> Iterator[AccessQuestion]:
    """Yields the check and its alternatives: CREATE on the cluster also allows creating any topic."""
    yield question
    if question.operation is Operation.CREATE and question.resource.type is ResourceType.TOPIC:
        yield replace(question, resource=CLUSTER)


def _judged(question: AccessQuestion, found: Sequence[AclEntry], settings: Settings) -> Answer:
    for name in (question.principal, *sorted(question.groups)):
        if name in (settings.super_users or ()):
            return Answer(question, True, f"{name} is listed in {_SUPER_USERS}")
    meant = [(effect_of(entry, question), entry) for entry in found]
    verdict = allowed(each for each, _ in meant)
    if verdict is not None:
        decides = AclEffect.ALLOWS if verdict else AclEffect.FORBIDS
        why = next(str(entry) for each, entry in meant if each is decides)
    elif any(each is not AclEffect.OTHER_RESOURCE for each, _ in meant):
        verdict, why = False, "no ACL allows it"
        allows = (
            entry for each, entry in meant if each is AclEffect.OTHER_HOST and entry.permission is Permission.ALLOW
        )
        if elsewhere := next(allows, None):
            why += f" from here, but {elsewhere}"
    elif settings.everyone is None:
        why = f"no ACL matches the resource, so the result depends on {_EVERYONE}, which the brokers do not report"
    else:
        verdict, why = (
            settings.everyone,
            f"no ACL matches the resource, and {_EVERYONE} is {str(settings.everyone).lower()}",
        )
    if verdict and question.host in (None, ANY_HOST):
        why += _about_denied_hosts(meant)
    why += _about_other_groups(question, found, AclEffect.FORBIDS if verdict else AclEffect.ALLOWS)
    if verdict:
        return Answer(question, True, why)
    if settings.super_users is None and verdict is False:
        why += "; super users are still allowed"
    return Answer(question, verdict, why, tuple(_commands(question, meant)))


def _about_denied_hosts(effects: Sequence[tuple[AclEffect, AclEntry]]) -> str:
    """Lists the ACLs that deny the operation to some addresses, for a check without an address."""
    return "".join(
        f"; but {entry}"
        for effect, entry in effects
        if effect is AclEffect.OTHER_HOST and entry.permission is Permission.DENY
    )


def _about_other_groups(question: AccessQuestion, acls: Sequence[AclEntry], effect: AclEffect) -> str:
    """Names an entry with this effect on members of a group. Only the identity provider knows a user's groups."""
    groups = frozenset(entry.principal for entry in acls if entry.principal.startswith(GROUP_PREFIX))
    as_member = replace(question, groups=groups)
    for entry in acls:
        if effect_of(entry, question) is AclEffect.OTHER_PRINCIPAL and effect_of(entry, as_member) is effect:
            return f"; for members of {entry.principal} there is also: {entry}"
    return ""


def _commands(question: AccessQuestion, meant: Sequence[tuple[AclEffect, AclEntry]]) -> Iterator[str]:
    """Returns the commands that delete the denying ACLs, and add an ALLOW if there is none."""
    for each, entry in meant:
        if each is AclEffect.FORBIDS:
            prefixed = " --prefixed" if entry.pattern is Pattern.PREFIXED else ""
            whose = f"--principal {shlex.quote(entry.principal)} --operation {word(entry.operation)}"
            named = option(Resource(entry.type, entry.name))
            yield f"acl delete --deny {whose} {named}{prefixed} --host {shlex.quote(entry.host)}"
    if not any(each is AclEffect.ALLOWS for each, _ in meant):
        whom = f"{shlex.quote(question.principal)} {word(question.operation)}"
        where = f" --host {question.host}" if question.host else ""
        yield f"acl create {whom} {option(question.resource)}{where}"
