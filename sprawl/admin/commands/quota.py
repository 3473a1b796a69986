"""`sprawl-admin quota ...`: manages the quotas of users, clients and IP addresses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import click

from sprawl.admin import completion
from sprawl.admin.declarations import CommandSet, Option
from sprawl.admin.errors import fail
from sprawl.admin.options import DryRun, OutputOption, Watch, Yes, listed, settings_in, show_rows
from sprawl.admin.plan_output import print_plan
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.base.contract.quotas import ListedQuota
from sprawl.operations.access.users import alter_quota, delete_quota, list_quotas
from sprawl.operations.errors import USAGE
from sprawl.operations.plans.access import quota_plan

if TYPE_CHECKING:
    from sprawl.admin.session import Session

app = CommandSet()

User = Annotated[
    str | None,
    Option("--user", help="User name, or `*` for the default quota of all users.", complete=completion.users),
]
Client = Annotated[str | None, Option("--client", help="A client ID. `*` stands for all others.")]
Address = Annotated[str | None, Option("--ip", help="An address. `*` stands for all others.")]


@app.command("list")
def quota_list(
    where: Target,
    user: User = None,
    client: Client = None,
    ip: Address = None,
    output: OutputOption = None,
    watch: Watch = None,
) -> None:
    """List all quotas, or those of a user, client or address.

    Example: `sprawl-admin quota list --user alice`
    """
    whom = _whom(user, client, ip)
    listed(where, lambda session: list_quotas(session, whom), output, watch)


@app.command("alter")
def quota_alter(
    where: Target,
    user: User = None,
    client: Client = None,
    ip: Address = None,
    limits: Annotated[
        list[str] | None,
        Option(
            "--set", "-s", help="A limit, such as consumer_byte_rate=1000000; may be repeated.", metavar="KEY=NUMBER"
        ),
    ] = None,
    unset: Annotated[
        list[str] | None, Option("--unset", "-u", help="Remove this limit; may be repeated.", metavar="KEY")
    ] = None,
    dry_run: DryRun = False,
    output: OutputOption = None,
) -> None:
    """Set or remove limits. With both `--user` and `--client`, they apply to this client of this user.

    producer_byte_rate and consumer_byte_rate are bytes per second. request_percentage is a part of one core. Use
    connection_creation_rate with --ip.

    Example: `sprawl-admin quota alter --user alice --set producer_byte_rate=1000000`
    """
    whom = _whom(user, client, ip)
    changes: dict[str, float | None] = dict.fromkeys(unset or ())
    for key, text in settings_in(limits or ()).items():
        try:
            changes[key] = float(text)
        except ValueError:
            fail(f"{key}={text}: expected a number.", USAGE)
    if not whom or not changes:
        fail(
            "Select a user, client or address (--user, --client, --ip), and a limit: --set KEY=NUMBER or --unset KEY.",
            USAGE,
        )

    async def work(session: Session) -> list[ListedQuota]:
        if dry_run:
            print_plan(await quota_plan(session, whom, changes))
        else:
            await alter_quota(session, whom, changes, only_check=False)
        return [] if output is None else await list_quotas(session, whom)

    rows = run(where, work)
    if output is None:
        click.echo("the quota would be changed" if dry_run else "quota changed")
    else:
        show_rows(rows, output)


@app.command("delete")
def quota_delete(
    where: Target,
    user: User = None,
    client: Client = None,
    ip: Address = None,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Remove all limits of exactly this user, client or address. Without `--yes`, only show them.

    Example: `sprawl-admin quota delete --user alice --yes`
    """
    whom = _whom(user, client, ip)
    if not whom:
        fail("Select a user, client or address: --user, --client, --ip.", USAGE)
    show_rows(run(where, lambda session: delete_quota(session, whom, execute=yes)), output)
    click.echo("deleted" if yes else "nothing was deleted; add --yes to proceed", err=True)


def _whom(user: str | None, client: str | None, ip: str | None) -> dict[str, str]:
    if ip is not None and (user is not None or client is not None):
        fail("--ip cannot be combined with --user or --client.", USAGE)
    given = {"user": user, "client-id": client, "ip": ip}
    return {kind: name for kind, name in given.items() if name is not None}
