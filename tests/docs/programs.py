"""Sprawl's own commands without their second of imports: each call is a fork of a process that has done these already.

In: a command line without anything for a shell to do. Out: its exit code, and what it said.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from importlib import import_module
from multiprocessing import get_context
from pathlib import Path

_MODULES = {"sprawl": "sprawl.server.cli", "sprawl-admin": "sprawl.admin.cli"}
_FOR_A_SHELL = re.compile(r"[|<>$&;*~]|\\\n")

_forks = get_context("forkserver")
_forks.set_forkserver_preload(
    [*_MODULES.values(), "sprawl.server.commands", "sprawl.admin.application"]
    + [f"sprawl.admin.commands.{noun}" for noun in ("acl", "config", "group", "partition", "profile", "share", "topic")]
    + ["sprawl.base.runtime.real", "sprawl.base.wire.client"]
)


def call(command: str, wait_limit: float) -> tuple[int | None, str] | None:
    """None: not one of them, or a shell has something to do. A code of None: it did not end in time."""
    for_a_shell = _FOR_A_SHELL.search(command.split(" #")[0])  # a comment may have any of it
    words = [] if for_a_shell else shlex.split(command, comments=True)
    name = Path(words[0]).name if words else ""
    if name not in _MODULES:
        return None
    said = Path("said.txt").absolute()
    process = _forks.Process(target=_be, args=(name, words, dict(os.environ), os.getcwd(), str(said)))
    process.start()
    process.join(wait_limit)
    code = process.exitcode
    process.kill()
    return code, said.read_text()


def _be(name: str, words: list[str], environment: dict[str, str], directory: str, said: str) -> None:
    output = os.open(said, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    for descriptor in (1, 2):
        os.dup2(output, descriptor)
    os.environ.clear()
    os.environ.update(environment)
    os.chdir(directory)
    sys.argv = words
    import_module(_MODULES[name]).main()
