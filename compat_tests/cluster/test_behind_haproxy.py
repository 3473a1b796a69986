"""A subset of the tests that `SPRAWL_COMPAT_TARGET=balanced` runs on three nodes behind HAProxy."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

CHOICE = ("confluent/test_produce_consume.py", "confluent/test_transactions.py", "raw/test_fetch_rules.py")


@pytest.mark.needs("haproxy")
def test_clients_behind_haproxy_pass_the_tests_of_one_broker(tmp_path: Path) -> None:
    files = [str(Path(__file__).parents[1] / name) for name in CHOICE]
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", f"--basetemp={tmp_path}", *files]
    environment = {**os.environ, "SPRAWL_COMPAT_TARGET": "balanced"}
    run = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout + run.stderr
