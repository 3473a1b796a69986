"""Lists all commands of `sprawl-admin`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import click

from sprawl.admin import cli

ROOT = cli.app
CONTEXT = click.Context(ROOT)


def walk(command: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    if hasattr(command, "commands"):
        for name in command.list_commands(CONTEXT):
            yield from walk(command.get_command(CONTEXT, name), (*path, name))
    else:
        yield path, command


COMMANDS = dict(walk(ROOT))
