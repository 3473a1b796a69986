"""Lists transactions, ACLs, users and quotas like their commands, and explains why access is denied.

Uses Kafka's protocol. A view is hidden if the broker does not serve its request.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from shlex import quote, split
from typing import Any, Final, Self

from msgspec import structs

from sprawl.admin.session import Session
from sprawl.admin.tui.cells import (
    Cell,
    marked,
)
from sprawl.admin.tui.listing import Row, header
from sprawl.admin.tui.view import Change, ClusterAccess, Jump, Note, Plan, TextView, View, ViewContent
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.plans import ActionPlan
from sprawl.base.contract.quotas import QUOTA_LIMITS
from sprawl.base.security.access import Resource, word
from sprawl.base.security.acl import ANY_HOST, Permission
from sprawl.operations.access.acl_reasons import OPTIONS, Answer, explain, option, questions
from sprawl.operations.access.acls import EVERYTHING, THE_CLUSTER, Rule, What, create_acls, list_acls
from sprawl.operations.access.users import list_quotas, list_users
from sprawl.operations.cluster.features import list_features, set_levels
from sprawl.operations.errors import CONFLICT, ClusterRefusedError
from sprawl.operations.groups.transactions import list_transactions
from sprawl.operations.plans.cluster import (
    feature_plan,
)
from sprawl_protocol.errors import ErrorCode


class ListedView(View):
    """Shows the rows of a `list` command."""

    interval = 5.0

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        """Returns the values of each row, in the order of the columns."""
        raise NotImplementedError

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        rows = [tuple(map(_cell, values)) for values in await self.cells(access.session)]
        return ViewContent(tuple(Row(" ".join(map(str, cells)), cells) for cells in rows))


class TransactionsView(ListedView):
    name = "transactions"
    command = "txn list"
    empty = "No transactions."
    columns = header("ID", "STATE", "PRODUCER", "COORDINATOR")

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        return [(txn.id, txn.state, txn.producer, txn.coordinator) for txn in await list_transactions(session)]


class FeaturesView(ListedView):
    name = "features"
    command = "feature list"
    columns = header("NAME", "LEVEL>", "LOWEST>", "HIGHEST>")

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        return [(row.name, row.level, row.lowest, row.highest) for row in await list_features(session)]

    def changes(self) -> Sequence[Change]:
        return (Change("U", "upgrade all", _raise_levels, anywhere=True),)


async def _raise_levels(access: ClusterAccess, row: Row, _: str) -> Plan:
    changes = await set_levels(access.session, {}, execute=False)
    if not changes:
        raise ClusterRefusedError("All features are at their highest level.", CONFLICT)
    return Plan(
        "Upgrade the feature levels?",
        feature_plan(changes),
        "feature alter --yes",
        lambda access: set_levels(access.session, {}, execute=True),
        "Upgraded the feature levels.",
    )


class AclsView(ListedView):
    name = "acls"
    command = "acl list"
    title = "ACLs"
    has_detail = True
    empty = "No ACLs."
    columns = header("PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST")

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        try:
            acls = await list_acls(session, [Rule(EVERYTHING)])
        except ClusterRefusedError as problem:
            if problem.code is not ErrorCode.SECURITY_DISABLED:
                raise
            self.empty, acls = "Authorization is disabled, so every client has full access.", []
        return [
            (acl.principal, acl.permission, acl.operation, acl.resource, acl.name, acl.pattern, acl.host)
            for acl in acls
        ]

    def open(self, row: Row) -> View | None:
        principal, _, _, resource, name, _, host = map(str, row.cells)
        one = None if host == ANY_HOST or "/" in host else host
        return SecurityView(principal, What(KINDS[resource], name), one) if resource in KINDS else None

    def jumps(self) -> Sequence[Jump]:
        return (Jump("w", "why denied?", lambda _, answer: SecurityView.of(answer), WHO_AND_WHAT),)


class UsersView(ListedView):
    name = "users"
    command = "user list"
    empty = "No SCRAM users."
    columns = header("NAME", "MECHANISMS", "ITERATIONS")

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        return [(user.name, user.mechanisms, user.iterations) for user in await list_users(session)]


class QuotasView(ListedView):
    name = "quotas"
    command = "quota list"
    empty = "No quotas."
    columns = header("NAME", *(f"({limit.upper()}>)" for limit in QUOTA_LIMITS))

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        return map(structs.astuple, await list_quotas(session, {}))


def _cell(value: Any) -> Cell:
    if isinstance(value, list):
        return ",".join(map(str, value))
    return value if value is None or isinstance(value, (str, float)) else str(value)


WHO_AND_WHAT: Final = "Principal, resource and optionally a client address, such as: User:alice topic orders"
KINDS: Final = {word(kind): kind for kind in OPTIONS}
_CLUSTER: Final = str(THE_CLUSTER.name)
_ALLOWED: Final = {
    True: marked(Level.OK, "yes"),
    False: marked(Level.CRITICAL, "no"),
    None: marked(Level.UNKNOWN, "unknown"),
}


class SecurityView(View):
    """Explains which operations a user may do on a topic, group, transaction or the cluster, and names the entries."""

    name = "security"
    interval = 5.0
    columns = header("OPERATION", "ALLOWED", "REASON")
    has_detail = True

    def __init__(self, principal: str, what: What, host: str | None = None) -> None:
        self._rule = Rule(what, principal, host=host, permission=Permission.ALLOW)
        self.title = f"{principal} on {word(what.type)}" + ("" if what == THE_CLUSTER else f" {what.name}")
        resource = option(Resource(what.type, str(what.name)))
        self.command = f"acl explain {quote(principal)} {resource}" + (f" --host {host}" if host else "")

    @classmethod
    def of(cls, text: str) -> Self:
        """Parses `User:alice topic orders` or `User:alice cluster`, with an optional address. Raises `ValueError`."""
        words = split(text)
        principal, kind, *rest = words if len(words) > 1 else ("", "")
        if kind == "cluster":
            rest = [_CLUSTER, *(part for part in rest if part != _CLUSTER)]
        if not all(principal.partition(":")) or kind not in KINDS or len(rest) not in (1, 2):
            raise ValueError(
                f"Specify a principal and a resource, such as `User:alice topic orders`. Types: {', '.join(KINDS)}."
            )
        return cls(principal, What(KINDS[kind], rest[0]), *rest[1:])

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        answers = await explain(access.session, questions([self._rule]))
        by_operation = {word(answer.question.operation): answer for answer in answers}
        rows = tuple(
            Row(key, (key, _ALLOWED[answer.allowed], answer.why), source=answer) for key, answer in by_operation.items()
        )
        return ViewContent(rows, (Note("Client address", self._rule.host or "any"),))

    def open(self, row: Row) -> View:
        commands = "; ".join(f"sprawl-admin {command}" for command in row.source.commands)
        columns = (*self.columns, *header("TO ALLOW"))
        return TextView.of_row(row.key, columns, Row(row.key, (*row.cells, commands or None)), self.command)

    def changes(self) -> Sequence[Change]:
        return (Change("A", "allow", self._allow),)

    async def _allow(self, access: ClusterAccess, row: Row, _: str) -> Plan:
        answer: Answer = row.source
        if answer.allowed:
            raise ClusterRefusedError(f"Already allowed: {answer.why}", CONFLICT)
        *deletes, create = answer.commands
        if deletes or not create.startswith("acl create"):
            raise ClusterRefusedError(
                f"{answer.why}. Delete that ACL first: sprawl-admin {answer.commands[0]}", CONFLICT
            )
        rule = replace(self._rule, operation=answer.question.operation)
        return Plan(
            f"Allow {rule.principal} to {row.key}?",
            ActionPlan([f"On {word(rule.what.type)} {rule.what.name}, from {rule.host or 'any address'}"]),
            create,
            lambda access: create_acls(access.session, [rule]),
            f"Allowed {rule.principal} to {row.key}.",
        )
