"""`feature list` and `feature alter`, and the doctor's advice after an upgrade."""

from __future__ import annotations

import json
from typing import Any

from click.testing import CliRunner

from sprawl import __version__
from sprawl.admin import cli
from sprawl.operations.errors import NOT_FOUND
from sprawl.testing import Cluster


def test_levels_are_planned_changed_and_advised() -> None:
    with Cluster(1, in_memory=True) as cluster:

        def ask(*words: str, code: int = 0) -> Any:
            done = CliRunner().invoke(cli.app, [*words, "-b", cluster.bootstrap_servers, "--timeout", "60"])
            assert done.exit_code == code, done.output
            return json.loads(done.stdout) if code == 0 else done.stderr

        def level() -> int:
            return next(int(each["level"]) for each in ask("feature", "list") if each["name"] == "group.version")

        change = [{"name": "group.version", "level": 1, "target": 0}]
        assert ask("feature", "alter") == []
        assert ask("feature", "alter", "group.version=0") == change
        assert level() == 1, "it was a plan"
        assert ask("feature", "alter", "group.version=0", "--yes") == change
        assert level() == 0
        assert "feature alter --yes" in {each["remedy"] for each in ask("cluster", "doctor") if each["remedy"]}.pop()
        ask("feature", "alter", "--yes")
        assert level() == 1
        assert "available:" in ask("feature", "alter", "nothing=1", code=NOT_FOUND)
        assert [each["version"] for each in ask("broker", "list")] == [__version__]
