"""Builds the command that restarts a broker, which the doctor and the console show while the broker is offline.

It is this process's command line, with its working directory and environment variables. Each secret is replaced by a
shell variable. If that variable is unset, the shell reports it and does not start the broker.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from sprawl.base.config.broker import BROKER_DEFINITIONS, BrokerConfig
from sprawl.base.config.listeners import plain_key
from sprawl.base.config.members import MEMBER_SOURCE
from sprawl.base.reporting.logs import redacted

_SETTING: Final = "sprawl.start.command"
_LONGEST: Final = 16 * 1024
"""A broker's registration has no room for longer commands, such as those with certificates."""
_NAMED: Final = re.compile(r"(?P<head>(?:--set=)?(?P<name>[\w.-]+)=)(?P<value>.*)", re.DOTALL)


def with_start_command(config: BrokerConfig) -> BrokerConfig:
    """Adds the command that starts this node alone, unless one is set."""
    if config.sprawl_start_command:
        return config
    program = str(Path(sys.argv[0]).absolute())
    words = [sys.executable, program] if program.endswith(".py") else [program]
    try:
        place = str(Path.cwd())
    except OSError:  # it was deleted
        place = "/"
    command = start_command(config, [*words, *sys.argv[1:]], os.environ, place)
    return BrokerConfig.of({**config.given, _SETTING: command}, config.sources)


def start_command(config: BrokerConfig, line: Sequence[str], environment: Mapping[str, str], place: str) -> str:
    """Returns a shell command that starts this broker, or an empty string if it is too long.

    `line` is this process's command line, and `place` its working directory.
    """
    variables = {source: key for key, source in config.sources.items() if source in environment}
    own = [
        f"--set={key}={value}"
        for key, value in config.given.items()
        if value and config.sources.get(key) == MEMBER_SOURCE
    ]
    words = [
        *(_assignment(name, key, environment[name]) for name, key in variables.items()),
        *(_word(argument, position) for position, argument in enumerate([*_for_one(line), *own])),
    ]
    command = f"cd {shlex.quote(place)} && {' '.join(words)}"
    return command if len(command) <= _LONGEST else ""


def _for_one(arguments: Sequence[str]) -> Iterator[str]:
    """Yields the arguments without those for several nodes."""
    rest = iter(arguments)
    for word in rest:
        if word == "--nodes":
            next(rest, None)
        elif word != "--restart" and not word.startswith("--nodes="):
            yield word


def _word(argument: str, position: int) -> str:
    named = _NAMED.fullmatch(argument)
    if named is not None and _is_secret(named["name"], named["value"]):
        name = named["name"].lstrip("-")
        return named["head"] + _from_variable("SECRET_" + re.sub(r"\W", "_", name, flags=re.ASCII).upper(), name)
    if redacted(argument) != argument:
        return _from_variable(f"SECRET_ARGUMENT_{position}", f"argument {position}")
    return shlex.quote(argument)


def _assignment(variable: str, key: str, value: str) -> str:
    return f"{variable}={_from_variable(variable, key) if _is_secret(key, value) else shlex.quote(value)}"


def _from_variable(variable: str, meaning: str) -> str:
    return f'"${{{variable}:?set it to the value of {meaning}}}"'


def _is_secret(key: str, value: str) -> bool:
    """Returns True for a sensitive setting, and for a value that looks like a secret, such as a URL with a password."""
    definition = BROKER_DEFINITIONS.get(plain_key(key) or key)
    assignment = f"{key}={value}"
    return (definition is not None and definition.sensitive) or redacted(assignment) != assignment
