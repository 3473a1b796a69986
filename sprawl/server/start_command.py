"""Tells the command that starts a node again, which the doctor and the console show while the node is down.

It is the command line of this process with its directory and its variables. Secrets are replaced by `(hidden)`, which a
shell refuses until somebody fills them in.
"""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from sprawl.config.broker import BROKER_DEFINITIONS, BrokerConfig
from sprawl.config.listeners import plain_key
from sprawl.config.members import MEMBER_SOURCE
from sprawl.reporting.logs import HIDDEN, redacted

_SETTING: Final = "sprawl.start.command"
_LONGEST: Final = 16 * 1024
"""The registration of a broker has no room for longer ones, such as those with certificates."""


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
    """`line`: program and arguments of this process. `place`: its directory."""
    variables = {source: key for key, source in config.sources.items() if source in environment}
    own = [
        f"--set={key}={value}"
        for key, value in config.given.items()
        if value and config.sources.get(key) == MEMBER_SOURCE
    ]
    words = [
        *(_assignment(name, environment[name], secret=_is_secret(key)) for name, key in variables.items()),
        *map(_word, [*_for_one(line), *own]),
    ]
    command = redacted(f"cd {shlex.quote(place)} && {' '.join(words)}")
    return command if len(command) <= _LONGEST else ""


def _for_one(arguments: Sequence[str]) -> Iterator[str]:
    """Yields the arguments without those for several nodes."""
    rest = iter(arguments)
    for word in rest:
        if word == "--nodes":
            next(rest, None)
        elif word != "--restart" and not word.startswith("--nodes="):
            yield word


def _word(argument: str) -> str:
    name, separator, value = argument.removeprefix("--set=").partition("=")
    if not separator or not _is_secret(name):
        return shlex.quote(argument)
    return _assignment(argument.removesuffix(f"={value}"), value, secret=True)


def _assignment(name: str, value: str, *, secret: bool) -> str:
    return f"{name}={HIDDEN if secret else shlex.quote(value)}"


def _is_secret(key: str) -> bool:
    definition = BROKER_DEFINITIONS.get(plain_key(key) or key)
    return definition is not None and definition.sensitive
