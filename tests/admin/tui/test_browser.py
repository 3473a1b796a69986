"""Screens in a browser are for this machine only."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.operations.errors import USAGE


@pytest.mark.parametrize("address", ["0.0.0.0:8000", "example.org:8000", "127.0.0.1"])
def test_web_terminal_refuses_address_beyond_loopback(address: str) -> None:
    done = CliRunner().invoke(cli.app, ["tui", "--web", address])
    assert done.exit_code == USAGE
    assert "because the page has no authentication" in done.stderr


@pytest.mark.parametrize(("words", "first"), [((), "pulse"), (("messages", "hello"), "messages hello")])
def test_the_first_screen_may_name_what_it_shows(
    words: tuple[str, ...], first: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened: list[str] = []

    class Screens:
        def __init__(self, *_: object, first: str, **__: object) -> None:
            opened.append(first)

        def run(self) -> None:
            pass

    monkeypatch.setattr("textual.constants.DRIVER", "a browser's")
    monkeypatch.setattr("sprawl.admin.tui.app.AdminApp", Screens)
    assert CliRunner().invoke(cli.app, ["tui", *words, "-b", "here:1"]).exit_code == 0
    assert opened == [first]
