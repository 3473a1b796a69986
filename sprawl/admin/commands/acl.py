"""`sprawl-admin acl ...`: lists, adds and removes ACLs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import click

from sprawl.admin import completion
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import CommandExit, fail, fail_by
from sprawl.admin.options import Output, OutputOption, Watch, Yes, chosen, listed, show_rows
from sprawl.admin.output import Cells
from sprawl.admin.plan_output import print_plan
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.base.contract.access import ExplainedAccess, ListedAcl
from sprawl.base.security.access import GROUP_PREFIX, Operation, ResourceType
from sprawl.base.security.acl import Pattern, Permission
from sprawl.operations.access.acl_reasons import explain, questions
from sprawl.operations.access.acls import (
    EVERYTHING,
    THE_CLUSTER,
    Grant,
    Rule,
    What,
    create_acls,
    delete_acls,
    list_acls,
    operation_named,
)
from sprawl.operations.errors import DENIED, USAGE, ClusterRefusedError
from sprawl.operations.plans.access import acl_deletion_plan

if TYPE_CHECKING:
    from sprawl.admin.session import Session

app = CommandSet()

Principal = Annotated[str, Argument(help="For example User:alice or Group:billing. User:* stands for all users.")]
ByPrincipal = Annotated[str | None, Option("--principal", help="Only this principal, such as User:alice.")]
Topics = Annotated[
    list[str] | None,
    Option("--topic", help="A topic, * for all; may be repeated.", complete=completion.topics),
]
Groups = Annotated[
    list[str] | None,
    Option("--group", help="A group, * for all; may be repeated.", complete=completion.groups),
]
Transactions = Annotated[list[str] | None, Option("--txn", help="A transactional ID; may be repeated.")]
Cluster = Annotated[bool, Option("--cluster", help="The cluster itself.")]
Prefixed = Annotated[bool, Option("--prefixed", help="Treat the names as prefixes.")]
Host = Annotated[str | None, Option("--host", help="Only from this address or range, such as 10.0.0.0/8.")]


Reads = Annotated[
    list[str] | None,
    Option("--read", help="A topic to read, * for all; may be repeated.", complete=completion.topics),
]
AsGroup = Annotated[
    str | None,
    Option("--group", help="The consumer group that the user reads with.", complete=completion.groups),
]
Writes = Annotated[
    list[str] | None,
    Option("--write", help="A topic to write, * for all; may be repeated.", complete=completion.topics),
]
InTransaction = Annotated[str | None, Option("--txn", help="A transactional ID, for producers that use one.")]


@app.command("list")
def acl_list(
    where: Target,
    principal: ByPrincipal = None,
    topics: Topics = None,
    groups: Groups = None,
    transactions: Transactions = None,
    cluster: Cluster = False,
    matching: Annotated[
        bool, Option("--matching", help="Also list prefixed and wildcard (*) ACLs that match the given names.")
    ] = False,
    output: OutputOption = None,
    watch: Watch = None,
) -> None:
    """List ACLs: all, or those of a principal or a resource.

    Example: `sprawl-admin acl list --topic orders --matching`
    """
    pattern = Pattern.MATCH if matching else Pattern.ANY
    wanted = _resources(topics, groups, transactions, cluster, pattern) or [EVERYTHING]
    rules = [Rule(each, principal) for each in wanted]
    listed(where, lambda session: list_acls(session, rules), output, watch)


@app.command("create")
def acl_create(
    where: Target,
    principal: Principal,
    operations: Annotated[str, Argument(help="Operations, separated by commas: read, write, describe, all, ...")],
    topics: Topics = None,
    groups: Groups = None,
    transactions: Transactions = None,
    cluster: Cluster = False,
    prefixed: Prefixed = False,
    deny: Annotated[
        bool, Option("--deny", help="Deny the operations. This has priority over ACLs that allow them.")
    ] = False,
    host: Host = None,
    output: OutputOption = None,
) -> None:
    """Allow or deny operations on resources.

    Example: `sprawl-admin acl create User:alice read,describe --topic orders --group billing`
    """

    async def work(session: Session) -> list[ListedAcl]:
        wanted = _resources(topics, groups, transactions, cluster, _pattern(prefixed))
        return await create_acls(session, _rules(wanted, principal, operations, deny, host))

    show_rows(run(where, work), output)


@app.command("grant")
def acl_grant(
    where: Target,
    principal: Principal,
    reads: Reads = None,
    group: AsGroup = None,
    writes: Writes = None,
    transaction: InTransaction = None,
    prefixed: Prefixed = False,
    output: OutputOption = None,
) -> None:
    """Allow a user to consume topics in a group, or to produce to topics, by creating the ACLs that clients need.

    Example: `sprawl-admin acl grant User:billing --read orders --group billing`
    """
    rules = granted(principal, reads, group, writes, transaction, prefixed)
    show_rows(run(where, lambda session: create_acls(session, rules)), output)


def granted(
    principal: str,
    reads: list[str] | None,
    group: str | None,
    writes: list[str] | None,
    transaction: str | None,
    prefixed: bool = False,
) -> list[Rule]:
    """Returns the ACLs for these options. Exits if they are invalid."""
    try:
        return Grant(tuple(reads or ()), group, tuple(writes or ()), transaction, _pattern(prefixed)).rules(principal)
    except ClusterRefusedError as problem:
        fail_by(problem)


@app.command("delete")
def acl_delete(
    where: Target,
    principal: ByPrincipal = None,
    operations: Annotated[
        list[str] | None,
        Option("--operation", help="Only these operations, separated by commas; may be repeated."),
    ] = None,
    topics: Topics = None,
    groups: Groups = None,
    transactions: Transactions = None,
    cluster: Cluster = False,
    prefixed: Prefixed = False,
    deny: Annotated[bool, Option("--deny", help="Only ACLs that deny operations.")] = False,
    host: Host = None,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Delete the ACLs that match all options. Without `--yes`, only show them.

    Example: `sprawl-admin acl delete --principal User:alice --topic orders --yes`
    """
    wanted = _resources(topics, groups, transactions, cluster, _pattern(prefixed))
    if not wanted and principal is None:
        fail("Select ACLs with --principal, --topic, --group, --txn or --cluster.", USAGE)

    async def work(session: Session) -> list[ListedAcl]:
        some = ",".join(operations or ())
        rules = _rules(wanted or [EVERYTHING], principal, some, deny or None, host)
        return await delete_acls(session, rules, execute=yes)

    acls = run(where, work)
    show_rows(acls, output)
    if not yes:
        print_plan(acl_deletion_plan(acls))
    click.echo("deleted" if yes else "nothing was deleted; add --yes to proceed", err=True)


@app.command("explain")
def acl_explain(
    where: Target,
    principal: Principal,
    operations: Annotated[
        str | None,
        Argument(help="Operations, separated by commas: read, write, ... Default: all."),
    ] = None,
    topics: Topics = None,
    groups: Groups = None,
    transactions: Transactions = None,
    cluster: Cluster = False,
    host: Annotated[str | None, Option("--host", help="The client's address. Default: any.")] = None,
    member_of: Annotated[
        list[str] | None,
        Option("--member-of", help="A group of the user at the identity provider; may be repeated."),
    ] = None,
    output: OutputOption = None,
) -> None:
    """Show whether a user may perform an operation, and which ACL decides. Exits with code 4 if one is denied.

    Example: `sprawl-admin acl explain User:alice read --topic orders --group billing`
    """

    async def work(session: Session) -> list[ExplainedAccess]:
        wanted = _resources(topics, groups, transactions, cluster, Pattern.LITERAL)
        memberships = frozenset(GROUP_PREFIX + name.removeprefix(GROUP_PREFIX) for name in member_of or ())
        asked = questions(_rules(wanted, principal, operations, None, host), memberships)
        return [answer.row() for answer in await explain(session, asked)]

    rows = run(where, work)
    show_rows(rows, output, narrow=_decision)
    if operations and chosen(output) is Output.TABLE:
        for command in dict.fromkeys(command for row in rows for command in row.to_allow):
            click.echo(f"to allow it: {command}", err=True)
    if not all(row.allowed for row in rows):
        raise CommandExit(DENIED)


def _decision(row: ExplainedAccess) -> Cells:
    return {
        "name": row.name,
        "resource": row.resource,
        "operation": row.operation,
        "allowed": row.allowed,
        "why": row.why,
    }


def _pattern(prefixed: bool) -> Pattern:
    return Pattern.PREFIXED if prefixed else Pattern.LITERAL


def _resources(
    topics: list[str] | None, groups: list[str] | None, transactions: list[str] | None, cluster: bool, pattern: Pattern
) -> list[What]:
    found = [
        What(kind, name, pattern)
        for kind, names in (
            (ResourceType.TOPIC, topics),
            (ResourceType.GROUP, groups),
            (ResourceType.TRANSACTIONAL_ID, transactions),
        )
        for name in names or ()
    ]
    return [*found, THE_CLUSTER] if cluster else found


def _rules(
    wanted: list[What], principal: str | None, operations: str | None, deny: bool | None, host: str | None
) -> list[Rule]:
    """Builds a rule for each resource and operation. Exits if no resource is selected. Raises `ClusterRefusedError`."""
    if not wanted:
        fail("Select a resource with --topic, --group, --txn or --cluster.", USAGE)
    if principal is not None and not all(principal.partition(":")):
        name = principal.removeprefix(":") if not principal.endswith(":") else ""
        fail(f"{principal}: a principal needs a type, such as User:{name or 'alice'}.", USAGE)
    permission = Permission.ANY if deny is None else Permission.DENY if deny else Permission.ALLOW
    some = [operation_named(each) for each in operations.split(",")] if operations else [Operation.ANY]
    return [Rule(what, principal, each, permission, host) for what in wanted for each in some]
