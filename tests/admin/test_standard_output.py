"""Standard output in locales that lack characters."""

from __future__ import annotations

import io
import os
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.output import accept_all_characters, print_table


class Terminal(io.BytesIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("target", "expected"),
    [(io.BytesIO(), "né 🎉".encode()), (Terminal(), "né ".encode("latin-1") + rb"\U0001f389")],
)
def test_each_character_is_printed_in_a_latin_locale(
    monkeypatch: pytest.MonkeyPatch, target: io.BytesIO, expected: bytes
) -> None:
    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(target, encoding="latin-1", write_through=True))
    accept_all_characters()
    print("né 🎉", end="")
    assert target.getvalue() == expected


def test_a_closed_standard_output_takes_everything(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdout", None)
    accept_all_characters()
    print_table([{"name": "orders"}])
    sys.stdout.close()


@pytest.mark.parametrize(
    ("name", "value", "styled"), [("TERM", "xterm", True), ("TERM", "dumb", False), ("NO_COLOR", "1", False)]
)
def test_styles_are_left_out_where_they_are_not_wanted(
    monkeypatch: pytest.MonkeyPatch, name: str, value: str, styled: bool
) -> None:
    for each in ("NO_COLOR", "TERM"):
        monkeypatch.delenv(each, raising=False)
    monkeypatch.setenv(name, value)
    assert ("\x1b[" in CliRunner().invoke(cli.app, ["topic", "--help"], color=True).stdout) is styled
    terminal = Terminal()
    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(terminal, encoding="utf-8", write_through=True))
    print_table([{"name": "orders"}])
    assert b"orders" in terminal.getvalue()
    assert (b"\x1b[" in terminal.getvalue()) is styled


@pytest.mark.long
@pytest.mark.skipif(not Path("/dev/full").exists(), reason="the system has no /dev/full")
@pytest.mark.parametrize(
    "program",
    [
        "import sys; from sprawl.admin.cli import main; sys.argv[1:] = ['--version']; main()",
        "import click; from sprawl.admin.shims import __main__ as shims; shims.COMMANDS['-c'] = click.echo; "
        "import sys; sys.argv.insert(1, '-c'); shims.run()",
    ],
)
def test_a_full_disk_is_an_error_and_no_traceback(program: str) -> None:
    with open("/dev/full", "w") as full:
        done = subprocess.run(
            [sys.executable, "-c", program], stdout=full, stderr=subprocess.PIPE, text=True, check=False
        )
    assert (done.returncode, done.stderr) == (1, "Error: [Errno 28] No space left on device\n")


@pytest.mark.long
@pytest.mark.parametrize("words", [["--version"], ["profile", "list"]])
def test_a_closed_pipe_ends_a_command_silently(words: list[str], tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    reading, writing = os.pipe()
    os.close(reading)
    with open(writing, "wb") as pipe:
        done = subprocess.run(
            [sys.executable, "-m", cli.__name__, *words], stdout=pipe, stderr=subprocess.PIPE, check=False
        )
    assert (done.returncode, done.stderr) == (141, b"")


@pytest.mark.long
def test_a_closed_standard_input_is_empty(refused_address: str) -> None:
    command = [sys.executable, "-m", cli.__name__, "user", "create", "ada", "-b", refused_address]
    done = subprocess.run(["sh", "-c", '"$@" <&-', "sh", *command], capture_output=True, check=False)
    assert done.returncode == 2
    assert b"empty" in done.stderr
