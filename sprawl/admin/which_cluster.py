"""Selects the cluster of a command: by options, then by the environment, then by the default profile.

Among the options, `--bootstrap-server` counts most, then `--command-config`, then `--profile`. The last two may also
contain credentials. They belong to `sprawl-admin` itself and may stand anywhere on the command line. So may
`--bootstrap-server`, an option of the commands.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass, replace
from itertools import islice
from os import environ
from pathlib import Path
from typing import Final

import click

from sprawl.admin.client_settings import BadSettings, ClientSettings, client_settings, load, read_settings
from sprawl.admin.command_line import ModuleGroup, TopLevelGroup
from sprawl.admin.errors import wrong_usage
from sprawl.admin.kafka_flags import command_words
from sprawl.admin.output import shows_styles
from sprawl.admin.target import PROFILE_VARIABLE, VARIABLE, bootstrap_servers

_ANYWHERE: Final = ("--profile", "--command-config")
_OUTPUT: Final = ("-o", "--output")
SCREENS: Final = "tui"
"""The command that is meant where none is named."""
_OF_ITSELF: Final = frozenset(("--help", "--version", "--install-completion", "--show-completion"))
_BOOTSTRAP: Final = ("--bootstrap-server", "--bootstrap", "-b")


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


class Root(TopLevelGroup, ModuleGroup):
    """Accepts global options anywhere in the line, and passes on a command's options that precede the command."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not shows_styles():
            ctx.color = False
        own: list[str] = []
        others: list[str] = []
        early: list[str] = []
        words = iter(args)
        for word in words:
            name, given, _ = word.partition("=")
            if word == "--":
                others += [*early, word, *words]
                early = []
            elif name in _ANYWHERE or (name in _BOOTSTRAP and (not others or ctx.resilient_parsing)):
                (own if name in _ANYWHERE else early).extend([word] if given else [word, *islice(words, 1)])
            elif name in _OUTPUT and not others and not ctx.resilient_parsing:
                early.extend([word] if given else [word, *islice(words, 1)])
            else:
                others.append(word)
        first = next(iter(others), "-")
        others[:1] = [each for word in others[:1] for each in command_words(word)]
        if first.startswith("-") and first not in _OF_ITSELF and not ctx.resilient_parsing:
            others.insert(0, SCREENS)
        rest = super().parse_args(ctx, [*own, *others, *early])
        if ctx.resilient_parsing:  # the shell completes a word, and no command will be called
            address = early[-1].rpartition("=")[2] if early else ""
            remember(ctx.params["profile"], ctx.params["command_config"], address)
        return rest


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
    from sprawl.admin.commands import profile

    said = _chosen.get()
    if said.command_config is not None:
        settings = read_settings(said.command_config)
        if not settings and not bootstrap:
            raise BadSettings(f"{said.command_config} has no settings, so it names no cluster: add --bootstrap-server")
        return settings
    name = _profile(said, use_current=not (bootstrap or environ.get(VARIABLE)))
    return {} if name is None else load(profile.profiles_file()).named(name)


def _profile(said: ClusterOptions, *, use_current: bool) -> str | None:
    """Raises `BadSettings`."""
    from sprawl.admin.commands import profile

    named = said.profile or environ.get(PROFILE_VARIABLE)
    return load(profile.profiles_file()).current if named is None and use_current else named
