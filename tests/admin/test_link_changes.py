"""The output of `link promote` and `link return` in a pipe."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.base.contract.links import TopicOutcome
from sprawl.features.links import commands as link


@pytest.mark.parametrize("action", ["promote", "return"])
def test_a_pipe_gets_the_rows_and_the_operator_gets_warnings_and_a_closing_line(monkeypatch, action):
    row = {"topic": "orders", "problem": "", "note": ""}
    monkeypatch.setattr(link, "ask", lambda *_, **__: [TopicOutcome(**row, elsewhere="topic js: is not copied")])
    result = CliRunner().invoke(cli.app, ["link", action, "old", "--all", "--yes", "-b", "127.0.0.1:23000"])
    assert json.loads(result.stdout) == [row]
    assert result.stderr.splitlines() == [
        "warning: topic js: is not copied",
        "done; `sprawl-admin link describe old` shows the next step",
    ]
