"""A command's function receives the values of the command line with the types of its signature."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import Annotated

import pytest
from click.testing import CliRunner

from sprawl.admin.command_line import TopLevelGroup
from sprawl.admin.declarations import CommandSet, Option


class Codec(StrEnum):
    NO_COMPRESSION = "none"
    LZ4 = "lz4"


DEFAULTS = {"names": None, "count": 1, "wait": None, "codec": Codec.NO_COMPRESSION, "files": None, "yes": False}


def run(line):
    commands, received = CommandSet(), {}

    @commands.command("send")
    def send(
        names: list[str] | None = None,
        count: Annotated[int, Option("--count", "-c", min=1)] = 1,
        wait: Annotated[float | None, Option(min=0.1)] = None,
        codec: Annotated[Codec, Option(case_sensitive=False)] = Codec.NO_COMPRESSION,
        files: Annotated[list[Path] | None, Option("--file")] = None,
        yes: Annotated[bool, Option("--yes/--dry-run", "-y")] = False,
    ) -> None:
        received.update(names=names, count=count, wait=wait, codec=codec, files=files, yes=yes)

    @commands.command("wait")
    def wait() -> None:
        raise KeyboardInterrupt

    return CliRunner().invoke(TopLevelGroup("program", commands, version="1"), line.split()), received


@pytest.mark.parametrize(
    ("line", "values"),
    [
        ("send", {}),
        ("send a b", {"names": ["a", "b"]}),
        ("send -yc3", {"count": 3, "yes": True}),
        ("send --count 3.0", {"count": 3}),
        ("send --yes --dry-run", {}),
        ("send --wait 2", {"wait": 2.0}),
        ("send --codec LZ4", {"codec": Codec.LZ4}),
        ("send --file a --file b", {"files": [Path("a"), Path("b")]}),
    ],
)
def test_values_have_their_declared_types(line, values):
    result, received = run(line)
    assert result.exit_code == 0, result.output
    assert repr(received) == repr(DEFAULTS | values)


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("send --count 0", "0 is out of range: it must be at least 1"),
        ("send --wait 0", "0.0 is out of range: it must be at least 0.1"),
        ("send --count 2.5", "not a valid integer"),
        ("send --wait nan", "not a number"),
        ("send --codec no_compression", "is not one of"),
        ("send -yc3 --count=4", "--count occurs 2 times"),
        ("sent", "Did you mean 'send'?"),
    ],
)
def test_invalid_usage_is_rejected_with_its_cause(line, cause):
    result, received = run(line)
    assert (result.exit_code, received) == (2, {})
    assert cause in result.stderr


def test_ctrl_c_exits_with_code_130():
    result, _ = run("wait")
    assert (result.exit_code, result.output) == (130, "")
