"""Lists transactions, ACLs, users and quotas like their commands, and explains why access is denied.

Uses Kafka's protocol. A view is hidden if the broker does not serve its request.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from shlex import quote, split
from typing import Any, Final, Self

from msgspec import structs

from sprawl.admin.operations.access.acl_reasons import OPTIONS, Answer, explain, option, questions
from sprawl.admin.operations.access.acls import EVERYTHING, THE_CLUSTER, Rule, What, create_acls, list_acls
from sprawl.admin.operations.access.users import list_quotas, list_users
from sprawl.admin.operations.cluster.features import list_features, set_levels
from sprawl.admin.operations.errors import CONFLICT, ClusterRefusedError
from sprawl.admin.operations.groups.transactions import list_transactions
from sprawl.admin.session import Session
from sprawl.admin.tui.listing import Cell, Row, Tone, header
from sprawl.admin.tui.view import Change, ClusterAccess, Note, OneRowView, Plan, Turn, View, ViewContent
from sprawl.base.contract.quotas import QUOTA_LIMITS
from sprawl.base.security.access import Resource, word
from sprawl.base.security.acl import ANY_HOST, Permission


class ListedView(View):
    """Rows of a `list` command, under its names."""

    every = 5.0

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        """Returns the values of each row, in the order of the columns."""
        raise NotImplementedError

    async def look(self, access: ClusterAccess) -> ViewContent:
        rows = [tuple(map(_cell, values)) for values in await self.cells(access.session)]
        return ViewContent(tuple(Row(" ".join(map(str, cells)), cells) for cells in rows))


class TransactionsView(ListedView):
    name = "transactions"
    command = "txn list"
    empty = "there are no transactions"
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
        return (Change("U", "highest levels", _raise_levels, anywhere=True),)


async def _raise_levels(access: ClusterAccess, row: Row, _: str) -> Plan:
    changes = await set_levels(access.session, {}, execute=False)
    if not changes:
        raise ClusterRefusedError("all features have their highest level", CONFLICT)
    return Plan(
        "Raise the levels of features?",
        [
            *(f"{change.name}: {change.level} -> {change.target}" for change in changes),
            "Older brokers can no longer join.",
        ],
        "feature alter --yes",
        lambda access: set_levels(access.session, {}, execute=True),
        "the features have their highest levels",
    )


class AclsView(ListedView):
    name = "acls"
    command = "acl list"
    empty = "there are no rules"
    columns = header("PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST")

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        return [
            (acl.principal, acl.permission, acl.operation, acl.resource, acl.name, acl.pattern, acl.host)
            for acl in await list_acls(session, [Rule(EVERYTHING)])
        ]

    def open(self, row: Row) -> View | None:
        principal, _, _, resource, name, _, host = map(str, row.cells)
        one = None if host == ANY_HOST or "/" in host else host
        return SecurityView(principal, What(KINDS[resource], name), one) if resource in KINDS else None

    def turns(self) -> Sequence[Turn]:
        return (Turn("w", "why denied?", lambda _, answer: SecurityView.of(answer), WHO_AND_WHAT),)


class UsersView(ListedView):
    name = "users"
    command = "user list"
    empty = "there are no users with passwords"
    columns = header("NAME", "MECHANISMS", "ITERATIONS")

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        return [(user.name, user.mechanisms, user.iterations) for user in await list_users(session)]


class QuotasView(ListedView):
    name = "quotas"
    command = "quota list"
    empty = "there are no quotas"
    columns = header("NAME", *(f"({limit.upper()}>)" for limit in QUOTA_LIMITS))

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        return map(structs.astuple, await list_quotas(session, {}))


def _cell(value: Any) -> Cell:
    if isinstance(value, list):
        return ",".join(map(str, value))
    return value if value is None or isinstance(value, (str, float)) else str(value)


WHO_AND_WHAT: Final = "Who, and what: User:alice topic orders, and an address if it matters"
KINDS: Final = {word(each): each for each in OPTIONS}
_CLUSTER: Final = str(THE_CLUSTER.name)
_ALLOWED: Final = {True: ("yes", Tone.GOOD), False: ("no", Tone.BAD), None: ("not known", Tone.WARNING)}


class SecurityView(View):
    """Explains which operations a user may do on a topic, group, transaction or the cluster, and names the entries."""

    name = "security"
    every = 5.0
    columns = header("OPERATION", "ALLOWED", "WHY")

    def __init__(self, principal: str, what: What, host: str | None = None) -> None:
        self._rule = Rule(what, principal, host=host, permission=Permission.ALLOW)
        self._answers: dict[str, Answer] = {}
        self.title = f"{principal} on {word(what.type)}" + ("" if what == THE_CLUSTER else f" {what.name}")
        resource = option(Resource(what.type, str(what.name)))
        self.command = f"acl explain {quote(principal)} {resource}" + (f" --host {host}" if host else "")

    @classmethod
    def of(cls, text: str) -> Self:
        """`User:alice topic orders`, `User:alice cluster`, an address behind it or not; names with blanks in quotes.
        Raises `ValueError`."""
        words = split(text)
        principal, kind, *rest = words if len(words) > 1 else ("", "")
        if kind == "cluster":
            rest = [_CLUSTER, *(each for each in rest if each != _CLUSTER)]
        if not all(principal.partition(":")) or kind not in KINDS or len(rest) not in (1, 2):
            raise ValueError(f"say who and what, such as `User:alice topic orders`; what is one of {', '.join(KINDS)}")
        return cls(principal, What(KINDS[kind], rest[0]), *rest[1:])

    async def look(self, access: ClusterAccess) -> ViewContent:
        answers = await explain(access.session, questions([self._rule]))
        self._answers = {word(each.question.operation): each for each in answers}
        rows = tuple(
            Row(key, (key, _ALLOWED[each.allowed][0], each.why), _ALLOWED[each.allowed][1])
            for key, each in self._answers.items()
        )
        return ViewContent(rows, (Note("from", self._rule.host or "any address"),))

    def open(self, row: Row) -> View:
        commands = "; ".join(f"sprawl-admin {each}" for each in self._answers[row.key].commands)
        columns = (*self.columns, *header("TO ALLOW IT"))
        return OneRowView(row.key, columns, Row(row.key, (*row.cells, commands or None)), self.command)

    def changes(self) -> Sequence[Change]:
        return (Change("A", "allow", self._allow),)

    async def _allow(self, access: ClusterAccess, row: Row, _: str) -> Plan:
        answer = self._answers[row.key]
        if answer.allowed:
            raise ClusterRefusedError(f"it is allowed already: {answer.why}", CONFLICT)
        *deletes, create = answer.commands
        if deletes or not create.startswith("acl create"):
            raise ClusterRefusedError(
                f"{answer.why}: delete that first, by sprawl-admin {answer.commands[0]}", CONFLICT
            )
        rule = replace(self._rule, operation=answer.question.operation)
        return Plan(
            f"Allow {rule.principal} to {row.key}?",
            [f"on {word(rule.what.type)} {rule.what.name}, from {rule.host or 'any address'}"],
            create,
            lambda access: create_acls(access.session, [rule]),
            f"{rule.principal} may {row.key}",
        )
