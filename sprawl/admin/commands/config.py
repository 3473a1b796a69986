"""`sprawl-admin config ...`: settings of topics, brokers and groups, and how they differ from their defaults."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Annotated

import click

from sprawl.admin import completion
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail
from sprawl.admin.options import DryRun, OutputOption, settings_in, show_rows
from sprawl.admin.plan_output import print_plan
from sprawl.admin.session import Session, run
from sprawl.admin.target import Target
from sprawl.operations.configs import alter_settings, check_dead_letter_topic, describe_settings
from sprawl.operations.errors import CONFLICT, USAGE, ClusterRefusedError
from sprawl.operations.plans.settings import settings_plan, settings_risks

app = CommandSet()


class ResourceKind(enum.StrEnum):
    TOPIC = "topic"
    BROKER = "broker"
    GROUP = "group"


Name = Annotated[
    str,
    Argument(help="Name of the topic, broker or group; '' stands for all brokers.", complete=completion.named),
]


@app.command("describe")
def config_describe(
    where: Target,
    kind: ResourceKind,
    name: Name,
    everything: Annotated[bool, Option("--all", help="Include settings with their default values.")] = False,
    output: OutputOption = None,
) -> None:
    """Show changed settings and their sources.

    Example: `sprawl-admin config describe topic orders`
    """
    rows = run(where, lambda session: describe_settings(session, kind, name, everything=everything))
    show_rows(rows, output)
    if not rows:
        click.echo("all settings have their defaults; --all shows them", err=True)


@app.command("alter")
def config_alter(
    where: Target,
    kind: ResourceKind,
    name: Name,
    settings: Annotated[
        list[str] | None, Option("--set", "-s", help="Set a value; may be repeated.", metavar="KEY=VALUE")
    ] = None,
    unset: Annotated[
        list[str] | None,
        Option("--unset", "-u", help="Restore the default of this setting; may be repeated.", metavar="KEY"),
    ] = None,
    append: Annotated[
        list[str] | None,
        Option("--append", help="Add items to a list setting; may be repeated.", metavar="KEY=ITEM[,...]"),
    ] = None,
    dry_run: DryRun = False,
    yes: Annotated[bool, Option("--yes", "-y", help="Apply a change that deletes existing records.")] = False,
) -> None:
    """Change settings, or restore their defaults. A change that deletes existing records requires `--yes`.

    Example: `sprawl-admin config alter topic orders --set retention.ms=86400000 --unset cleanup.policy`
    """
    changes: dict[str, str | None] = dict.fromkeys(unset or ())
    changes.update(settings_in(settings or ()))
    if append and changes:
        fail("--append cannot be combined with --set or --unset: run two commands.", USAGE)
    for addition in append or ():
        for key, items in settings_in([addition]).items():
            changes[key] = f"{changes[key]},{items}" if key in changes else items
    if not changes:
        fail("Nothing to change: add --set KEY=VALUE or --unset KEY.", USAGE)

    if dry_run:
        print_plan(run(where, lambda session: settings_plan(session, kind, name, changes, append=bool(append))))
    else:
        run(where, lambda session: _alter(session, kind, name, changes, append=bool(append), is_confirmed=yes))
    click.echo(f"{kind} {name or '(all)'}: " + ("would be changed" if dry_run else "changed"))


async def _alter(
    session: Session, kind: str, name: str, changes: Mapping[str, str | None], *, append: bool, is_confirmed: bool
) -> None:
    await check_dead_letter_topic(session, kind, changes)
    risks = await settings_risks(session, kind, name, changes, append=append)
    is_held = risks.deletes_records and not is_confirmed
    print_plan(risks)
    await alter_settings(session, kind, name, changes, only_check=is_held, append=append)
    if is_held:
        raise ClusterRefusedError("Nothing was changed. To delete these records, add --yes.", CONFLICT)
