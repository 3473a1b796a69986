"""docs/commands.md: every command of `sprawl` and `sprawl-admin`, from their own help texts."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from sprawl.admin.application import app as sprawl_admin
from sprawl.server.commands import app as sprawl_server

_INTRODUCTION: Final = """\
# All commands

<!-- Written by `make docs` from the help texts of the commands. Do not edit. -->

Add `--help` to any command for a description of its options and an example. For the most common commands, output
formats, profiles and exit codes, see [sprawl-admin](admin.md).
"""
_COMMON: Final = frozenset({"--help", "--bootstrap-server", "--timeout", "--output", "--http"})
"""Options of most commands."""


def page() -> str:
    return "\n".join([_INTRODUCTION, *_sections()])


def _sections() -> Iterator[str]:
    for name, command in (("sprawl", sprawl_server), ("sprawl-admin", sprawl_admin)):
        context = command.make_context(name, [], resilient_parsing=True)
        nouns = {verb: command.get_command(context, verb) for verb in command.list_commands(context)}
        alone = {verb: each for verb, each in nouns.items() if not hasattr(each, "list_commands")}
        if alone:
            yield f"## {name}\n"
            yield _table(f"{name} ", alone)
        for noun, group in nouns.items():
            if noun not in alone and not group.hidden:
                yield f"## {name} {noun}\n"
                yield _table("", {verb: group.get_command(context, verb) for verb in group.list_commands(context)})


def _table(before: str, commands: dict[str, Any]) -> str:
    rows = ["| command | description | options |", "| --- | --- | --- |"]
    for name, command in commands.items():
        if command.hidden:
            continue
        arguments = [each.name for each in command.params if each.param_type_name == "argument"]
        options = [f"`{flag}`" for each in command.params if (flag := _flag(each)) and flag not in _COMMON]
        text = " ".join((command.help or "").partition("\n\n")[0].partition("Example")[0].split()).replace("|", "\\|")
        rows.append(f"| `{' '.join((before + name, *arguments))}` | {text} | {', '.join(options)} |")
    return "\n".join(rows) + "\n"


def _flag(parameter: Any) -> str:
    """Returns the longest name of an option that is shown; empty for arguments."""
    if parameter.param_type_name == "argument" or parameter.hidden:
        return ""
    return str(next((each for each in parameter.opts if each.startswith("--")), parameter.opts[0]))
