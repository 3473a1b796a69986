"""Shims as processes: what pipes, signals, locales and files of settings do to them. No broker is asked."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import Any

import pytest

from sprawl.admin.shims import configs, console, consumer_groups
from sprawl.admin.shims.__main__ import main
from sprawl.base.contract.groups import GroupRow
from sprawl_protocol.records import Record

_PROGRAM = """
import asyncio, signal, click
from sprawl.admin.shims import __main__ as shims
def fill(words):
    for _ in range(100_000):
        click.echo("\\u00e9")
async def read():
    asyncio.get_running_loop().call_soon(signal.raise_signal, signal.SIGTERM)
    try:
        await asyncio.Event().wait()
    finally:
        await asyncio.sleep(0)
        click.echo("left the group")
def background(words):
    asyncio.run(read())
if "background" in __import__("sys").argv:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
shims.COMMANDS |= {"foreground": background, "background": background, "fill": fill}
shims.run()
"""


def process(name: str) -> subprocess.Popen[bytes]:
    words = [sys.executable, "-c", _PROGRAM, name]
    env = {**os.environ, "LC_ALL": "en_US.ISO-8859-1"}
    return subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=env)


def test_closed_output_pipe_is_no_error() -> None:
    with process("fill") as running:
        assert running.stdout is not None
        assert running.stdout.readline() == "é\n".encode()
        running.stdout.close()
        assert running.stderr is not None
        assert running.stderr.read() == b""
    assert running.returncode == 0


@pytest.mark.parametrize("name", ["foreground", "background"])
def test_sigterm_ends_a_command_like_ctrl_c(name: str) -> None:
    with process(name) as running:
        assert running.communicate() == (b"left the group\n", b"")
    assert running.returncode == 130


class Consumed:
    """Stands for the group's and the topic's readers. Both find one record."""

    record = Record(0, 5, None, b"caf\xe9", [])
    groups: tuple[Any, ...] = ()

    def __init__(self, *words: Any, committed: bool) -> None:
        Consumed.groups = (words[1], committed)

    async def records(self, **_: bool) -> AsyncGenerator[tuple[tuple[str, int], Record]]:
        yield ("t", 0), self.record


@pytest.fixture
def consumed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def nothing(*_: object) -> dict[tuple[str, int], int]:
        return {}

    for name in ("GroupReader", "Reader"):
        monkeypatch.setattr(console, name, Consumed)
    for name in ("open_topic", "begins"):
        monkeypatch.setattr(console, name, nothing)
    monkeypatch.setattr(console, "run", lambda target, work, once: asyncio.run(work(None)))


def consume(*words: str) -> int:
    return main(["kafka-console-consumer", "--bootstrap-server", "a:1", "--topic", "t", *words])


@pytest.mark.usefixtures("consumed")
def test_values_are_printed_as_they_are(capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    assert consume("--property", "print.timestamp=True") == 0
    assert capfdbinary.readouterr().out == b"CreateTime:5\tcaf\xe9\n"


@pytest.mark.usefixtures("consumed")
def test_a_file_of_a_java_consumer_names_its_group(tmp_path: Path) -> None:
    file = tmp_path / "consumer.properties"
    file.write_text("group.id=billing\nisolation.level=read_committed\nmax.poll.records=5\n")
    assert consume("--consumer.config", str(file)) == 0
    assert Consumed.groups == ("billing", True)
    assert consume("--consumer.config", str(file), "--group", "other", "--isolation-level", "read_uncommitted") == 0
    assert Consumed.groups == ("other", False)


def test_delete_all_groups_deletes_only_consumer_groups(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Otherwise `--delete --all-groups` would delete share groups and those of Connect, too."""
    kinds = (
        ("billing", "classic", "consumer"),
        ("committed", "classic", ""),
        ("connect", "classic", "connect"),
        ("counts", "streams", "streams"),
        ("mails", "share", "share"),
        ("modern", "consumer", "consumer"),
    )
    deleted: list[str] = []

    async def groups(_: object) -> list[GroupRow]:
        return [GroupRow(name, "Empty", kind, protocol) for name, kind, protocol in kinds]

    async def delete(_: object, names: list[str]) -> None:
        deleted.extend(names)

    monkeypatch.setattr(consumer_groups, "list_groups", groups)
    monkeypatch.setattr(consumer_groups, "delete_groups", delete)
    monkeypatch.setattr(consumer_groups, "run", lambda target, work: asyncio.run(work(None)))
    assert main(["kafka-consumer-groups", "--bootstrap-server", "a:1", "--delete", "--all-groups"]) == 0
    assert deleted == ["billing", "committed", "modern"]
    capsys.readouterr()
    assert main(["kafka-consumer-groups", "--bootstrap-server", "a:1", "--list"]) == 0
    assert capsys.readouterr().out.split() == deleted


def test_settings_may_have_blanks_behind_their_commas(monkeypatch: pytest.MonkeyPatch) -> None:
    seen: dict[str, str | None] = {}

    async def alter(_: object, kind: str, name: str, changes: dict[str, str | None], *, only_check: bool) -> None:
        seen.update(changes)

    monkeypatch.setattr(configs, "alter_settings", alter)
    monkeypatch.setattr(configs, "run", lambda target, work: asyncio.run(work(None)))
    changes = ["--add-config", "cleanup.policy=[compact,delete], retention.ms = 5", "--delete-config", "a, b"]
    assert main(["kafka-configs", "--bootstrap-server", "a:1", "--alter", "--topic", "t", *changes]) == 0
    assert seen == {"cleanup.policy": "compact,delete", "retention.ms": "5", "a": None, "b": None}
