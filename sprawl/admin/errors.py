"""Ends commands with a message and an exit code. `sprawl.operations.errors` lists the exit codes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final, NoReturn

import click

from sprawl.operations.errors import CONFLICT, USAGE, ClusterRefusedError

INTERRUPTED: Final = 130
"""The exit code that shells use for Ctrl-C."""
_harmless: ContextVar[int | None] = ContextVar("harmless", default=None)
"""The exit code that counts as success for this command, because of `--if-exists` or `--if-not-exists`."""


class CommandExit(Exception):
    """Ends a command with an exit code. Unlike `SystemExit`, it lets the event loop shut down in order."""

    def __init__(self, exit_code: int = 0) -> None:
        super().__init__(exit_code)
        self.exit_code = exit_code


def tolerate(code: int | None) -> None:
    """Makes an exit code a success, for this command."""
    _harmless.set(code)


def fail(message: str, code: int) -> NoReturn:
    """Ends a command."""
    if code == _harmless.get():
        outcome = (
            "the existing resource was not changed, and may have different settings"
            if code == CONFLICT
            else "nothing to do"
        )
        click.echo(f"{message.removesuffix('.')}; {outcome}", err=True)
        raise CommandExit
    click.echo(f"Error: {message}", err=True)
    raise CommandExit(code)


@contextmanager
def wrong_usage(*errors: type[Exception]) -> Iterator[None]:
    """Ends the command with the text of these errors."""
    try:
        yield
    except errors as problem:
        fail(str(problem), USAGE)


def fail_by(problem: ClusterRefusedError) -> NoReturn:
    """Ends a command that the cluster rejected, at least in part."""
    harmless = _harmless.get()
    fail(str(problem), harmless if harmless is not None and problem.kinds == {harmless} else problem.exit_code)
