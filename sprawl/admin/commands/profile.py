"""`sprawl-admin profile ...`: saves the addresses and credentials of clusters under a name."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Annotated

import click

from sprawl.admin.client_settings import (
    BadSettings,
    Profiles,
    client_settings,
    load,
    profiles_file,
    read_settings,
    save,
)
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail, wrong_usage
from sprawl.admin.options import OutputOption, show_rows
from sprawl.base.contract.local_commands import ListedProfile
from sprawl.operations.errors import CONFLICT, NOT_FOUND

app = CommandSet()
Name = Annotated[str, Argument(help="The profile's name.")]


@app.command("list")
def profile_list(output: OutputOption = None) -> None:
    """List profiles. Secrets are not shown.

    Example: `sprawl-admin profile list`
    """
    profiles = _loaded()
    rows = [
        ListedProfile(
            name=name,
            bootstrap=settings.get("bootstrap.servers"),
            protocol=settings.get("security.protocol", "PLAINTEXT"),
            mechanism=settings.get("sasl.mechanism"),
            current=name == profiles.current,
        )
        for name, settings in sorted(profiles.by_name.items())
    ]
    show_rows(rows, output)


@app.command("add")
def profile_add(
    name: Name,
    bootstrap: Annotated[
        str | None, Option("--bootstrap-server", "--bootstrap", "-b", metavar="HOST:PORT[,...]")
    ] = None,
    settings_file: Annotated[
        Path | None, Option("--from", help="Settings of a Java client, copied from this file.", metavar="FILE")
    ] = None,
    overwrite: Annotated[bool, Option("--overwrite", help="Replace an existing profile.")] = False,
) -> None:
    """Add a profile. The first one becomes the default. Only you can read the file.

    Example: `sprawl-admin profile add prod --bootstrap-server broker-1:9092 --from client.properties`
    """
    profiles = _loaded()
    if name in profiles.by_name and not overwrite:
        fail(f"profile {name} exists; --overwrite replaces it", CONFLICT)
    with wrong_usage(BadSettings):
        settings = {} if settings_file is None else _with_whole_paths(read_settings(settings_file))
        if bootstrap is not None:
            settings["bootstrap.servers"] = bootstrap
        if not settings.get("bootstrap.servers"):
            raise BadSettings(
                "The address of the cluster is missing: add --bootstrap-server, or bootstrap.servers in the file."
            )
        client_settings(settings)
    _save(Profiles(profiles.current or name, {**profiles.by_name, name: settings}))
    other = profiles.current if profiles.current != name else None
    click.echo(f"added {name}; it is the default" if other is None else f"added {name}; the default remains {other}")


@app.command("use")
def profile_use(name: Name) -> None:
    """Make a profile the default for commands without `--profile` and `--bootstrap-server`.

    Example: `sprawl-admin profile use prod`
    """
    profiles = _having(name)
    _save(replace(profiles, current=name))
    click.echo(f"using {name}")


@app.command("remove")
def profile_remove(name: Name) -> None:
    """Remove a profile. This does not change the cluster.

    Example: `sprawl-admin profile remove prod`
    """
    profiles = _having(name)
    others = {other: settings for other, settings in profiles.by_name.items() if other != name}
    _save(Profiles(None if profiles.current == name else profiles.current, others))
    click.echo(f"removed {name}")


def _with_whole_paths(settings: dict[str, str]) -> dict[str, str]:
    """Makes file paths absolute, because the profile is also used from other directories."""
    return {
        name: ",".join(str(Path(each.strip()).absolute()) for each in value.split(","))
        if name.endswith(".location") and value
        else value
        for name, value in settings.items()
    }


def _loaded() -> Profiles:
    with wrong_usage(BadSettings):
        return load(profiles_file())


def _having(name: str) -> Profiles:
    profiles = _loaded()
    if name not in profiles.by_name:
        fail(f"profile {name} does not exist", NOT_FOUND)
    return profiles


def _save(profiles: Profiles) -> None:
    with wrong_usage(BadSettings):
        save(profiles_file(), profiles)
