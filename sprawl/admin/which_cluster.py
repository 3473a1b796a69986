"""Selects a command's cluster from its options, the environment, or the default profile, in that order.

Among the options, `--bootstrap-server` takes precedence over `--command-config`, and that over `--profile`. The last
two may also supply credentials. All three may appear anywhere on the command line.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass, replace
from os import environ
from pathlib import Path

from sprawl.admin.client_settings import (
    BadSettings,
    ClientSettings,
    client_settings,
    load,
    profiles_file,
    read_settings,
)
from sprawl.admin.errors import wrong_usage
from sprawl.admin.target import PROFILE_VARIABLE, VARIABLE, bootstrap_servers


@dataclass(frozen=True, slots=True)
class ClusterOptions:
    """Options that may stand anywhere on the command line."""

    profile: str | None = None
    command_config: Path | None = None
    bootstrap: str = ""
    """Set only for completion, which does not call the command."""

    @property
    def typed(self) -> bool:
        return self.profile is not None or self.command_config is not None


_chosen: ContextVar[ClusterOptions] = ContextVar("chosen", default=ClusterOptions())  # noqa: B039 - nothing in it can change


def remember(profile: str | None, command_config: Path | None, bootstrap: str = "") -> None:
    _chosen.set(ClusterOptions(profile, command_config, bootstrap))


def typed_address() -> str:
    """Returns the address among the words that the shell completes."""
    return _chosen.get().bootstrap


def settings_typed() -> bool:
    """Returns True if an option names a profile or a file of settings."""
    return _chosen.get().typed


def cluster_name(bootstrap: str) -> str | None:
    """Returns the name of the profile or file that selects the cluster; None if an address does."""
    said = _chosen.get()
    if bootstrap or (environ.get(VARIABLE) and not said.typed):
        return None
    return _profile(said, use_current=True) if said.command_config is None else said.command_config.name


def settings_for(bootstrap: str) -> ClientSettings:
    """Takes the typed address, or an empty one. Ends the command if the settings cannot be used."""
    with wrong_usage(BadSettings):
        found = client_settings(properties_for(bootstrap))
    return replace(found, bootstrap=bootstrap_servers(bootstrap, found.bootstrap, settings_typed=settings_typed()))


def properties_for(bootstrap: str) -> Mapping[str, str]:
    """Returns the settings of a Java client that were chosen. Raises `BadSettings`."""
    said = _chosen.get()
    if said.command_config is not None:
        settings = read_settings(said.command_config)
        if not settings and not bootstrap:
            raise BadSettings(
                f"{said.command_config} has no settings, so the cluster is unknown: add --bootstrap-server"
            )
        return settings
    name = _profile(said, use_current=not (bootstrap or environ.get(VARIABLE)))
    return {} if name is None else load(profiles_file()).named(name)


def _profile(said: ClusterOptions, *, use_current: bool) -> str | None:
    """Returns the profile from the command line or the environment, or the current one if `use_current` is set.

    Raises `BadSettings`.
    """
    named = said.profile or environ.get(PROFILE_VARIABLE)
    return load(profiles_file()).current if named is None and use_current else named
