"""Runs the commands that are typed most without Typer and asyncio, whose imports take longer than all else they do.

It serves plain command lines only: known options, and a cluster without TLS and login. The usual command runs for
everything else, and after any failure here: it waits, tries again, and explains what is wrong.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from os import environ, path
from typing import Any, Final, NamedTuple

from sprawl.admin.target import HERE, PROFILE_VARIABLE, VARIABLE, bootstrap_servers, profiles_path
from sprawl.plain_line import plain_line


class ServedCommand(NamedTuple):
    flags: tuple[str, ...] = ()
    names: int = 0
    """Number of words behind the verb."""
    rows: str = ""
    """Name of the field that holds the rows; empty if the result has nothing else."""


_SERVED: Final = {
    ("topic", "list"): ServedCommand(flags=("--internal",)),
    ("topic", "describe"): ServedCommand(names=1, rows="partitions"),
    ("group", "list"): ServedCommand(),
    ("broker", "list"): ServedCommand(),
    ("cluster", "describe"): ServedCommand(rows="brokers"),
}
_BOOTSTRAP: Final = "--bootstrap-server"
_OUTPUT: Final = "--output"
_PROFILE: Final = "--profile"
_SETTINGS: Final = "--command-config"
_ANYWHERE: Final = {_PROFILE: _PROFILE, _SETTINGS: _SETTINGS}
_BEFORE_NOUN: Final = {"-b": _BOOTSTRAP, "--bootstrap": _BOOTSTRAP, _BOOTSTRAP: _BOOTSTRAP, **_ANYWHERE}
_BEHIND_VERB: Final = {"-o": _OUTPUT, _OUTPUT: _OUTPUT, **_BEFORE_NOUN}


class PlainCommand(NamedTuple):
    """A command line with plain options only."""

    words: tuple[str, ...]
    """Noun, verb and names."""
    flags: set[str]
    options: dict[str, str]


def ran(words: Sequence[str]) -> bool:
    """Returns False if the usual command has to run."""
    command = plain_command(words)
    brokers = None if command is None else _brokers(command.options)
    if command is None or brokers is None:
        return False
    from sprawl.admin.output import Output, show, show_rows

    output = command.options.get(_OUTPUT)
    if output not in (None, *Output):
        return False
    found = _found(command, brokers)
    if found is None:
        return False
    chosen = None if output is None else Output(output)
    try:
        if isinstance(found, dict):
            show(found, chosen, _SERVED[command.words[0], command.words[1]].rows)
        else:
            show_rows(found, chosen)
    except BrokenPipeError:  # `head` has seen enough
        sys.stdout = None  # or Python would flush it once more, and complain
        sys.exit(1)
    return True


def plain_command(words: Sequence[str]) -> PlainCommand | None:
    """Returns None for all other command lines."""
    line = plain_line(words, _options_behind)
    served = None if line is None else _served(line.words)
    if line is None or served is None or len(line.words) != 2 + served.names:
        return None
    return PlainCommand(tuple(line.words), line.flags, {name: values[-1] for name, values in line.options.items()})


def _options_behind(words: Sequence[str]) -> Mapping[str, str | None]:
    served = _served(words)
    if served is None:
        return _ANYWHERE if words else _BEFORE_NOUN
    return {**_BEHIND_VERB, **dict.fromkeys(served.flags)}


def _served(words: Sequence[str]) -> ServedCommand | None:
    return _SERVED.get((words[0], words[1])) if len(words) > 1 else None


def _brokers(options: Mapping[str, str]) -> str | None:
    """Returns None if the cluster needs more than its address."""
    typed, file = options.get(_BOOTSTRAP), options.get(_SETTINGS)
    address = typed or environ.get(VARIABLE)
    profile = options.get(_PROFILE) or environ.get(PROFILE_VARIABLE)
    if not profile and not file and (address or not path.exists(profiles_path())):  # noqa: PTH110 - pathlib takes its time
        return address or HERE
    from pathlib import Path

    from sprawl.admin.client_settings import BadSettings, load, read_settings

    try:
        if file:
            settings: Mapping[str, str] = read_settings(Path(file))
        else:
            profiles = load(Path(profiles_path()))
            profile = profile or profiles.current
            settings = profiles.named(profile) if profile else {}
    except BadSettings:
        return None
    if file and not settings and not typed:
        return None
    if settings.get("security.protocol", "PLAINTEXT").upper() != "PLAINTEXT":
        return None
    return bootstrap_servers(typed, settings.get("bootstrap.servers"), settings_typed=bool(file or _PROFILE in options))


def _found(command: PlainCommand, brokers: str) -> dict[str, Any] | list[dict[str, Any]] | None:
    """Returns None if the cluster gives no answer at once."""
    from sprawl.admin.blocking_session import asked
    from sprawl.operations import listings

    match command.words:
        case "topic", "list":
            internal = "--internal" in command.flags
            return asked(brokers, lambda session: listings.list_topics(session, internal=internal))
        case "group", "list":
            return asked(brokers, listings.list_groups)
        case "broker", "list":
            return asked(brokers, listings.list_broker_versions)
        case "topic", "describe", name:
            found = asked(brokers, lambda session: listings.describe_topic(session, name))
            if found is None or listings.is_diskless(found) or listings.has_table(found):
                return None  # more must be asked about it
            return found
        case _:
            return asked(brokers, listings.describe_cluster)
