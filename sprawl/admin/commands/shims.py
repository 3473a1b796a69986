"""`sprawl-admin shims install`: installs Kafka's command names in a directory that the user chooses."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path
from typing import Annotated

import click

from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail
from sprawl.operations.errors import CONFLICT

app = CommandSet()


@app.command("install")
def shims_install(
    directory: Annotated[Path, Argument(help="Directory for the commands; put it on the PATH of the scripts.")],
    force: Annotated[bool, Option("--force", help="Replace existing files.")] = False,
) -> None:
    """Write small scripts with the names of Kafka's commands, with and without `.sh`.

    Example: `sprawl-admin shims install ~/kafka-shims`
    """
    from sprawl.admin.shims.__main__ import COMMANDS

    paths = [(name, directory / f"{name}{ending}") for name in COMMANDS for ending in ("", ".sh")]
    there = [path.name for _, path in paths if path.exists()]
    if there and not force:
        fail(f"{directory} already contains {there[0]}; --force replaces it", CONFLICT)
    try:
        directory.mkdir(parents=True, exist_ok=True)
        for name, path in paths:
            path.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m sprawl.admin.shims {name} "$@"\n')
            path.chmod(0o755)
    except OSError as problem:
        fail(f"{directory}: {problem.strerror or problem}", 1)
    click.echo(f"installed {', '.join(COMMANDS)} in {directory}")
