"""`sprawl-admin user ...`: manages users with a password (SCRAM)."""

from __future__ import annotations

import enum
import sys
from typing import Annotated

import click

from sprawl.admin import completion
from sprawl.admin.commands.acl import AsGroup, InTransaction, Reads, Writes, granted
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail
from sprawl.admin.options import OutputOption, Watch, Yes, listed, show_one
from sprawl.admin.plan_output import print_plan
from sprawl.admin.session import run
from sprawl.admin.standard_input import first_line
from sprawl.admin.target import Target
from sprawl.base.config.text_files import EncodingError
from sprawl.base.contract.access import ChangedUser
from sprawl.operations.access.acls import create_acls
from sprawl.operations.access.users import DEFAULT_MECHANISM, delete_users, list_users, set_password
from sprawl.operations.errors import NOT_FOUND, USAGE
from sprawl.operations.plans.fixed import user_deletion_plan

app = CommandSet()


class Mechanism(enum.StrEnum):
    SHA_256 = "SCRAM-SHA-256"
    SHA_512 = "SCRAM-SHA-512"


User = Annotated[str, Argument(help="The user's name.", complete=completion.users)]
With = Annotated[Mechanism, Option("--mechanism", help="Mechanism that clients use.", case_sensitive=False)]
Iterations = Annotated[
    int,
    Option(
        help="Number of SCRAM iterations. Higher values slow down both password guessing and authentication.",
        min=4096,
        max=16384,
    ),
]


@app.command("list")
def user_list(where: Target, output: OutputOption = None, watch: Watch = None) -> None:
    """List users and their SASL mechanisms.

    Example: `sprawl-admin user list`
    """
    listed(where, list_users, output, watch)


@app.command("describe")
def user_describe(where: Target, name: User, output: OutputOption = None) -> None:
    """Show a user's mechanisms.

    Example: `sprawl-admin user describe alice`
    """
    rows = run(where, lambda session: list_users(session, name))
    if not rows:
        fail(f"user {name} does not exist", NOT_FOUND)
    show_one(rows[0], output)


@app.command("create")
def user_create(
    where: Target,
    name: Annotated[str, Argument(help="The user's name.")],
    mechanism: With = Mechanism.SHA_512,
    iterations: Iterations = 4096,
    reads: Reads = None,
    group: AsGroup = None,
    writes: Writes = None,
    transaction: InTransaction = None,
    output: OutputOption = None,
) -> None:
    """Create a user, optionally with access to topics. The password comes from a prompt, or from standard input.

    Example: `sprawl-admin user create billing --read orders --group billing < password.txt`
    """
    wants = any((reads, group, writes, transaction))
    rules = granted(f"User:{name}", reads, group, writes, transaction) if wants else []
    password = _read_password()
    run(where, lambda session: set_password(session, name, password, mechanism, iterations, new=True))
    rows = run(where, lambda session: create_acls(session, rules)) if rules else []
    if output is None:
        click.echo(f"created user {name}")
        for row in rows:
            click.echo(f"{name} may {row.operation} {row.resource} {row.name}")
        return
    show_one(ChangedUser(name, str(mechanism), rows), output)


@app.command("alter")
def user_alter(
    where: Target,
    name: User,
    mechanism: Annotated[
        Mechanism | None, Option(help="Set the password of this mechanism only.", case_sensitive=False)
    ] = None,
    iterations: Iterations = 4096,
    end_sessions: Annotated[
        bool, Option("--end-sessions", help="Close the user's connections, and delete its delegation tokens.")
    ] = False,
    output: OutputOption = None,
) -> None:
    """Replace a user's password for all mechanisms. The command reads it as `create` does.

    Example: `sprawl-admin user alter alice --end-sessions`
    """
    password = _read_password()
    unchanged = run(
        where,
        lambda session: set_password(
            session, name, password, mechanism, iterations, new=False, end_sessions=end_sessions
        ),
    )
    if output is None:
        click.echo(f"user {name} has a new password for {mechanism or 'all its mechanisms'}")
    else:
        show_one(ChangedUser(name, str(mechanism or DEFAULT_MECHANISM)), output)
    if unchanged:
        click.echo(f"The earlier password still works with {', '.join(unchanged)}.", err=True)
    if not end_sessions:
        click.echo("Open connections and delegation tokens stay valid; --end-sessions ends them.", err=True)


@app.command("delete")
def user_delete(
    where: Target, names: Annotated[list[str], Argument(complete=completion.users)], yes: Yes = False
) -> None:
    """Delete users, with their connections and delegation tokens. Their ACLs remain. Without `--yes`, only show them.

    Example: `sprawl-admin user delete alice --yes`
    """
    if not yes:
        for name in names:
            print_plan(user_deletion_plan(name))
        click.echo(f"would delete {', '.join(names)}; add --yes to proceed", err=True)
        return
    run(where, lambda session: delete_users(session, names))
    click.echo(f"deleted {', '.join(names)}")


def _read_password() -> str:
    if sys.stdin.isatty():
        password: str = click.prompt("Password", hide_input=True, confirmation_prompt=True)
    else:
        try:
            password = first_line()
        except EncodingError as problem:
            fail(f"The password on standard input {problem}.", USAGE)
    if not password:
        fail("The password is empty.", USAGE)
    return password
