"""Common flags of Kafka's commands: the cluster, and options whose position differs from `sprawl-admin`."""

from __future__ import annotations

import argparse
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from sprawl import __version__
from sprawl.admin.client_settings import BadSettings, client_settings, read_settings
from sprawl.admin.errors import fail, wrong_usage
from sprawl.admin.session import Target
from sprawl.operations.errors import USAGE

_TIMEOUT: Final = 30.0
_GIVEN: Final = "given_flags"


class _StoreOnce(argparse.Action):
    """Rejects a flag that is given twice and takes one value, as Kafka's commands do."""

    def __call__(
        self, parser: argparse.ArgumentParser, namespace: argparse.Namespace, values: Any, flag: str | None = None
    ) -> None:
        given = vars(namespace).setdefault(_GIVEN, set())
        if self.dest in given:
            parser.error(f"{flag} is given more than once, but accepts only one value")
        given.add(self.dest)
        setattr(namespace, self.dest, values)


def parser(name: str, *config_flags: str) -> argparse.ArgumentParser:
    """Creates a parser without abbreviations, because one may stand for a different flag in Kafka's tools."""
    found = argparse.ArgumentParser(prog=name, allow_abbrev=False)
    for action in (None, "store"):
        found.register("action", action, _StoreOnce)
    found.add_argument("--version", action="version", version=f"sprawl-admin {__version__}")
    found.add_argument("--bootstrap-server", required=True)
    found.add_argument("--command-config", *config_flags, type=Path, dest="command_config")
    return found


def add_switches(flags: argparse.ArgumentParser, *names: str) -> None:
    for name in names:
        flags.add_argument(f"--{name}", action="store_true")


def switched_on(given: argparse.Namespace, *names: str) -> list[str]:
    return [name for name in names if getattr(given, name.replace("-", "_"))]


def one_action(given: argparse.Namespace, *names: str) -> str:
    chosen = switched_on(given, *names)
    if len(chosen) != 1:
        fail(f"exactly one of {', '.join(f'--{name}' for name in names)}", USAGE)
    return chosen[0]


def settings_file(given: argparse.Namespace) -> dict[str, str]:
    """Returns the settings in the file of `--command-config`. Ends the command if they cannot be read."""
    with wrong_usage(BadSettings):
        return {} if given.command_config is None else read_settings(given.command_config)


def target_of(given: argparse.Namespace, more: Mapping[str, str] | None = None) -> Target:
    """Returns the cluster to connect to. The client settings in `more` override those in the file."""
    with wrong_usage(BadSettings):
        settings = client_settings({**settings_file(given), **(more or {})})
    addresses: Sequence[str] = given.bootstrap_server.split(",")
    return Target(tuple(address.strip() for address in addresses), _TIMEOUT, settings.tls, settings.credentials)


def columns(widths: Mapping[str, int], rows: Sequence[Sequence[object]]) -> list[str]:
    """Formats a table.

    `widths` names the columns; a width of 0 leaves the last one as it is. None is printed as `-`.
    """
    cells = [tuple(widths), *(tuple("-" if each is None else str(each) for each in row) for row in rows)]
    needed = [
        max(minimum, *(len(line[at]) for line in cells)) if minimum else 0 for at, minimum in enumerate(widths.values())
    ]
    return [" ".join(cell.ljust(width) for cell, width in zip(line, needed, strict=True)) for line in cells]
