"""Runs `sprawl-admin` and a Kafka admin client against a broker."""

from __future__ import annotations

import json
from typing import Any

from click.testing import CliRunner

from sprawl.admin import cli


def admin_output(bootstrap: str, *words: str) -> Any:
    done = CliRunner().invoke(cli.app, [*words, "--bootstrap-server", bootstrap, "--timeout", "30"])
    assert done.exit_code == 0, done.output
    return json.loads(done.stdout) if done.stdout[:1] in ("[", "{") else done.stdout


def admin(bootstrap: str, line: str, code: int | None = 0) -> Any:
    result = CliRunner().invoke(cli.app, [*line.split(), "-b", bootstrap], catch_exceptions=False)
    assert code in (None, result.exit_code), f"{line}: {result.output}"
    return result
