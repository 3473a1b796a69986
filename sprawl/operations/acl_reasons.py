"""Explains access for `sprawl-admin acl explain` and the screen `security`: the decision, and the entry behind it.

Asks the brokers for their entries (DescribeAcls) and for the settings that count, and decides by the rules of
Kafka's authorizer. Changes nothing. Kafka does not reveal `super.users` and `allow.everyone.if.no.acl.found`. If the
decision depends on them, the answer says so.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from sprawl.operations.acls import Rule, What, entries
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import settings_of
from sprawl.operations.errors import DENIED, USAGE, ClusterRefusedError
from sprawl.security.access import CLUSTER, OPERATIONS_ON, Operation, Resource, ResourceType, word
from sprawl.security.acl import (
    ANY_NAME,
    AccessQuestion,
    AclEffect,
    AclEntry,
    Pattern,
    Permission,
    allowed,
    effect_of,
)
from sprawl_protocol.messages import DescribeAclsRequest

OPTIONS: Final = {
    ResourceType.TOPIC: "--topic",
    ResourceType.GROUP: "--group",
    ResourceType.TRANSACTIONAL_ID: "--txn",
    ResourceType.CLUSTER: "--cluster",
}
"""Names of the resource types in commands."""
_AUTHORIZER: Final = "authorizer.class.name"
_SUPER_USERS: Final = "super.users"
_OPEN: Final = (False, None, True)
_EVERYONE: Final = "allow.everyone.if.no.acl.found"


@dataclass(frozen=True, slots=True)
class Settings:
    """Settings that count beside the entries. None: the brokers do not tell."""

    checked: bool = True
    """False: the cluster has no authorizer and allows everything."""
    super_users: frozenset[str] | None = frozenset()
    everyone: bool | None = False
    """True if resources without an entry are open to all."""


@dataclass(frozen=True, slots=True)
class Answer:
    question: AccessQuestion
    allowed: bool | None
    """None: a setting decides that the brokers do not tell."""
    why: str
    commands: tuple[str, ...] = ()
    """Commands that would allow it, without `sprawl-admin`."""

    def row(self) -> dict[str, Any]:
        resource = self.question.resource
        return {
            "name": resource.name,
            "resource": word(resource.type),
            "operation": word(self.question.operation),
            "allowed": self.allowed,
            "why": self.why,
            "to_allow": [f"sprawl-admin {each}" for each in self.commands],
        }


def option(resource: Resource) -> str:
    """Returns the option that names the resource in a command."""
    name = OPTIONS[resource.type]
    return name if resource.type is ResourceType.CLUSTER else f"{name} {shlex.quote(resource.name)}"


def questions(rules: Iterable[Rule]) -> list[AccessQuestion]:
    """Returns the questions behind each rule, one per operation."""
    found = []
    for rule in rules:
        resource = Resource(rule.what.type, rule.what.name or "")
        known = OPERATIONS_ON[resource.type]
        if rule.operation not in (Operation.ANY, *known):
            can = ", ".join(map(word, known))
            raise ClusterRefusedError(
                f"{word(rule.operation)}: what is done to a {word(resource.type)} is {can}", USAGE
            )
        some = known if rule.operation is Operation.ANY else (rule.operation,)
        found += [AccessQuestion(rule.principal or "", operation, resource, rule.host) for operation in some]
    return found


async def explain(cluster: ClusterQueries, asked: Sequence[AccessQuestion]) -> list[Answer]:
    cluster.must_offer(DescribeAclsRequest)
    settings = await _settings(cluster)
    if not settings.checked:
        return [Answer(each, True, f"everybody may do everything: the brokers have no {_AUTHORIZER}") for each in asked]
    resources = {way.resource for each in asked for way in _ways(each)}
    found = await entries(cluster, [Rule(What(each.type, each.name, Pattern.MATCH)) for each in resources])
    return [answered(each, found, settings) for each in asked]


def answered(question: AccessQuestion, found: Iterable[AclEntry], settings: Settings) -> Answer:
    """Answers by the first way that is open or may be open. Without one, explains why the question itself is denied."""
    found = sorted(found, key=lambda each: (each.name == ANY_NAME, each.pattern, -len(each.name), each.principal))
    answers = [_judged(way, found, settings) for way in _ways(question)]
    return max(answers, key=lambda each: _OPEN.index(each.allowed))


async def _settings(cluster: ClusterQueries) -> Settings:
    broker = str((await cluster.brokers())[0])
    try:
        known = {one.name: one.value for one in await settings_of(cluster, "broker", broker)}
    except ClusterRefusedError as problem:
        if problem.exit_code != DENIED:
            raise
        return Settings(super_users=None, everyone=None)
    users = known.get(_SUPER_USERS, "")
    everyone = known.get(_EVERYONE, "false")
    return Settings(
        checked=known.get(_AUTHORIZER) != "",
        super_users=None if users is None else frozenset(each.strip() for each in users.split(";")),
        everyone=None if everyone is None else everyone.strip().lower() == "true",
    )


def _ways(question: AccessQuestion) -> Iterator[AccessQuestion]:
    """Yields the question and its alternatives: CREATE on the cluster also allows to create each topic."""
    yield question
    if question.operation is Operation.CREATE and question.resource.type is ResourceType.TOPIC:
        yield AccessQuestion(question.principal, Operation.CREATE, CLUSTER, question.host)


def _judged(question: AccessQuestion, found: Sequence[AclEntry], settings: Settings) -> Answer:
    if question.principal in (settings.super_users or ()):
        return Answer(question, True, f"{question.principal} is one of the {_SUPER_USERS}")
    meant = [(effect_of(entry, question), entry) for entry in found]
    verdict = allowed(each for each, _ in meant)
    if verdict is not None:
        decides = AclEffect.ALLOWS if verdict else AclEffect.FORBIDS
        why = next(str(entry) for each, entry in meant if each is decides)
    elif any(each is not AclEffect.OTHER_RESOURCE for each, _ in meant):
        verdict, why = False, "no entry allows it"
        allows = (
            entry for each, entry in meant if each is AclEffect.OTHER_HOST and entry.permission is Permission.ALLOW
        )
        if elsewhere := next(allows, None):
            why += f" from here, but {elsewhere}"
    elif settings.everyone is None:
        why = f"there is no entry about it: {_EVERYONE} decides, which brokers do not tell"
    else:
        verdict, why = (
            settings.everyone,
            f"there is no entry about it, and {_EVERYONE} is {str(settings.everyone).lower()}",
        )
    if verdict:
        return Answer(question, True, why)
    if settings.super_users is None and verdict is False:
        why += "; super users still may"
    return Answer(question, verdict, why, tuple(_commands(question, meant)))


def _commands(question: AccessQuestion, meant: Sequence[tuple[AclEffect, AclEntry]]) -> Iterator[str]:
    """Delete what forbids it; allow it, if then nothing does."""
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
