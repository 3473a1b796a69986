"""Common options of `sprawl-admin` commands: the cluster, the output format, and repeated display."""

from __future__ import annotations

import sys
from asyncio import sleep
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial, wraps
from inspect import Parameter, Signature, signature
from os import environ
from typing import TYPE_CHECKING, Annotated, Any, Final

import click
from msgspec import Struct

from sprawl.admin.client_settings import ClientSettings
from sprawl.admin.declarations import Option
from sprawl.admin.errors import CommandExit, fail
from sprawl.admin.output import Columns
from sprawl.admin.output import Output as Output
from sprawl.admin.output import chosen as chosen
from sprawl.admin.output import for_people as for_people
from sprawl.admin.output import show as show
from sprawl.admin.output import show_one as show_one
from sprawl.admin.output import show_rows as show_rows
from sprawl.admin.session import run
from sprawl.admin.target import HERE, HTTP_VARIABLE, Target
from sprawl.admin.which_cluster import settings_for, settings_typed
from sprawl.operations.errors import USAGE

if TYPE_CHECKING:
    from sprawl.admin.session import Session

Bootstrap = Annotated[
    str,
    Option(
        "--bootstrap-server",
        "--bootstrap",
        "-b",
        help="Bootstrap servers.",
        metavar="HOST:PORT[,...]",
        show_default="SPRAWL_BOOTSTRAP, the default profile, or 127.0.0.1:9092",
    ),
]
OutputOption = Annotated[
    Output | None,
    Option("--output", "-o", help="Output format. Default: a table on a terminal, otherwise JSON.", show_default=False),
]
Http = Annotated[
    str,
    Option(
        "--http",
        help="A broker's HTTP address.",
        metavar="HOST:PORT",
        show_default="SPRAWL_HTTP, or from the brokers",
    ),
]
Timeout = Annotated[float, Option(help="Seconds to wait for each response.", metavar="SECONDS", min=0.1)]
Watch = Annotated[
    float | None,
    Option("--watch", "-w", help="Repeat the output at this interval in seconds.", metavar="SECONDS", min=0.1),
]
DropProtection = Annotated[
    bool, Option("--drop-protection", help="Proceed even if the new topic name has weaker masks or ACLs.")
]
Yes = Annotated[
    bool,
    Option("--yes/--dry-run", "-y", "--execute", help="Apply the plan. Without this flag, only show it."),
]
Confirmed = Annotated[bool, Option("--yes", "-y", help="Do not ask for confirmation.")]
DryRun = Annotated[bool, Option("--dry-run", help="Validate the change without applying it.")]
LOCAL: Final = ""
"""The value if no option specifies the brokers."""
_CLEARED: Final = "\x1b[2J\x1b[H"


def target(bootstrap: str, timeout: float, http: str = "") -> Target:
    """Returns the cluster to connect to. `bootstrap` and `http` come from the command line, and may be empty."""
    known = "" if bootstrap or settings_typed() else environ.get(HTTP_VARIABLE, "")
    return replace(target_of(settings_for(bootstrap), timeout), http=http or known)


NodeTarget = Annotated[Target, "http"]
"""The cluster of a command that also asks a node over HTTP."""


def with_cluster(command: Callable[..., None]) -> Callable[..., None]:
    """Gives a command that takes a `Target` the options that select the cluster."""
    declared = dict(signature(command, eval_str=True).parameters)
    place = next((name for name, parameter in declared.items() if parameter.annotation in (Target, NodeTarget)), None)
    if place is None:
        return command
    options: dict[str, tuple[Any, Any]] = {"bootstrap": (Bootstrap, LOCAL), "timeout": (Timeout, 10.0)}
    if declared.pop(place).annotation == NodeTarget:
        options["http"] = (Http, "")

    @wraps(command)
    def with_options(**values: Any) -> None:
        where = target(*(values.pop(name) for name in options))
        command(**{place: where}, **values)

    added = [
        Parameter(name, Parameter.KEYWORD_ONLY, default=default, annotation=kind)
        for name, (kind, default) in options.items()
    ]
    with_options.__signature__ = Signature([*declared.values(), *added])  # type: ignore[attr-defined]
    return with_options


def target_of(found: ClientSettings, timeout: float) -> Target:
    addresses = (found.bootstrap or HERE).split(",")
    return Target(tuple(part.strip() for part in addresses if part.strip()), timeout, found.tls, found.credentials)


def settings_in(texts: Iterable[str]) -> dict[str, str]:
    """Parses the values of `--set`. Ends the command if one is malformed."""
    found: dict[str, str] = {}
    for text in texts:
        key, separator, value = text.partition("=")
        if not separator or not key:
            fail(f"{text}: expected KEY=VALUE, such as retention.ms=86400000.", USAGE)
        found[key] = value
    return found


def levels_in(texts: Iterable[str]) -> dict[str, int]:
    """Parses levels of features. Ends the command if one is malformed."""
    found = settings_in(texts)
    for name, level in found.items():
        if not level.isdecimal():
            fail(f"{name}={level}: the level must be an integer.", USAGE)
    return {name: int(level) for name, level in found.items()}


def numbers_in(text: str, wrong: str) -> list[int]:
    """Parses numbers with commas between them. Ends the command with the text and `wrong` for anything else."""
    parts = [part.strip() for part in text.split(",") if part.strip()]
    if not all(part.isdecimal() for part in parts):
        fail(f"{text}: {wrong}", USAGE)
    return [int(part) for part in parts]


def listed[R](
    where: Target,
    work: Callable[[Session], Awaitable[Sequence[R]]],
    output: Output | None,
    every: float | None = None,
    *,
    columns: Columns[R] = None,
    narrow: Columns[R] = None,
) -> None:
    """Fetches and prints rows. With `every`, it repeats at that interval until interrupted."""
    shown_again(where, work, lambda rows: show_rows(rows, output, columns=columns, narrow=narrow), every)


def described[R, S: Struct](
    where: Target,
    work: Callable[[Session], Awaitable[S]],
    output: Output | None,
    rows: Callable[[S], Sequence[R]],
    every: float | None = None,
    *,
    columns: Columns[R] = None,
    narrow: Columns[R] = None,
) -> None:
    """Fetches and prints one object that has rows. `every` is as for `listed`."""
    shown_again(
        where,
        work,
        lambda thing: show(thing, output, rows(thing), columns=columns, narrow=narrow),
        every,
    )


def report[R](message: str, rows: Sequence[R], output: Output | None) -> None:
    """Reports that a command is done. Machine-readable formats get the rows, and the message separately."""
    plain = output in (None, Output.TABLE, Output.WIDE)
    if not plain:
        show_rows(rows, output)
    click.echo(message, err=not plain)


def shown_again[T](
    where: Target, work: Callable[[Session], Awaitable[T]], print_it: Callable[[T], None], every: float | None
) -> None:
    """Repeats the work every few seconds, on a terminal in the same place."""
    if every is None:
        print_it(run(where, work))
        return

    async def again(session: Session) -> None:
        while True:
            found = await session.with_retries(lambda: work(session))
            if sys.stdout.isatty():
                click.echo(_CLEARED, nl=False, color=True)
            print_it(found)
            await pause(every)

    try:
        run(where, again, once=True)
    except KeyboardInterrupt:
        raise CommandExit(0) from None


@contextmanager
def byte_progress(what: str, total: int | None = None, *, shown: bool = True) -> Iterator[Callable[..., None]]:
    """Shows progress in bytes on standard error, if that is a terminal. Yields rich's `Progress.update` for it."""
    from rich.console import Console  # a heavy library, which most commands do not need
    from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TimeRemainingColumn, TransferSpeedColumn

    columns = (TextColumn("{task.description}"), BarColumn(), DownloadColumn(), TransferSpeedColumn())
    console = Console(stderr=True)
    with Progress(*columns, TimeRemainingColumn(), console=console, disable=not (shown and console.is_terminal)) as bar:
        yield partial(bar.update, bar.add_task(what, total=total))


async def pause(seconds: float) -> None:
    await sleep(seconds)
