"""Every command of `sprawl-admin`, found by walking: each explains itself, with an example of its own name; and what
docs/admin.md shows are commands that exist, with options that they have."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.command_line import Command
from tests.admin.command_tree import COMMANDS

DOCS = Path(__file__).parents[2] / "docs" / "admin.md"


@pytest.mark.parametrize("path", COMMANDS, ids=" ".join)
def test_every_command_explains_itself_with_an_example(path: tuple[str, ...]) -> None:
    result = CliRunner().invoke(cli.app, [*path, "--help"])
    assert result.exit_code == 0
    said = " ".join(result.stdout.split())
    assert "Example:" in said
    flags = [flag for parameter in COMMANDS[path].params for flag in (*parameter.opts, *parameter.secondary_opts)]
    assert len(flags) == len(set(flags))
    assert f"sprawl-admin {' '.join(path)}" in said


@pytest.mark.parametrize("path", [("topic", "create"), ("config", "alter"), ("broker", "drain")], ids=" ".join)
def test_a_command_without_its_argument_is_wrong_usage(path: tuple[str, ...]) -> None:
    result = CliRunner().invoke(cli.app, path)
    assert (result.exit_code, "Missing argument" in result.stderr) == (2, True)


def shown() -> list[str]:
    lines = re.findall(r"^ {4}(sprawl-admin .*)$", DOCS.read_text(), re.MULTILINE)
    return [part.strip() for line in lines for part in line.split(" # ")[0].split("|")]


@pytest.mark.parametrize("line", shown())
def test_commands_in_docs_are_parsed(line: str, monkeypatch: pytest.MonkeyPatch) -> None:
    parsed = []
    monkeypatch.setattr(Command, "invoke", lambda command, context: parsed.append(command.name))
    result = CliRunner().invoke(cli.app, shlex.split(line)[1:])
    assert (result.exit_code, len(parsed)) == (0, 1), result.output


def test_the_docs_show_something() -> None:
    assert len(shown()) > 10
