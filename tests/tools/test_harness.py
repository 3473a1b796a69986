"""The guards of the test runs, and the leases of ports."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tools.harness.plugin import pytest_xdist_auto_num_workers
from tools.harness.ports import lease, leased_port

TOP = Path(__file__).parents[2]
CASES = """
import pytest

def test_sound():
    open(__file__).close()

def test_leak():
    open(__file__)

@pytest.mark.needs("sh", "no-such-program")
def test_needy():
    pass

def test_excused():
    pytest.skip("the kernel refuses")
"""


@pytest.mark.parametrize(("strict", "needy"), [("", "SKIPPED"), ("1", "ERROR")])
def test_a_leaked_file_fails_and_a_missing_program_fails_a_strict_run(tmp_path, strict, needy):
    (tmp_path / "test_cases.py").write_text(CASES)
    command = [sys.executable, "-m", "pytest", "-v", "-c", TOP / "pyproject.toml", "--rootdir", tmp_path, tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, env=os.environ | {"STRICT_SKIPS": strict})
    outcomes = dict(re.findall(r"::test_(\w+) ([A-Z]+)", done.stdout))
    assert outcomes == {"sound": "PASSED", "leak": "FAILED", "needy": needy, "excused": "SKIPPED"}, done.stdout
    assert "no-such-program is not installed" in done.stdout


def test_workers_follow_the_cpus_that_the_process_may_use(monkeypatch):
    monkeypatch.setattr(os, "cpu_count", lambda: 64)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {5}, raising=False)
    assert pytest_xdist_auto_num_workers() == 2


def test_no_process_gets_a_leased_port_although_nothing_listens_on_it():
    port = leased_port()
    with pytest.raises(OSError, match="found no"):
        lease([0], [port])
    command = [sys.executable, "-c", f"from tools.harness.ports import lease; lease([0], [{port}])"]
    assert "found no" in subprocess.run(command, cwd=TOP, capture_output=True, text=True).stderr


def test_ci_goes_on_after_a_failure_and_names_each_one(tmp_path):
    make = tmp_path / "make"
    make.write_text(
        '#!/bin/sh\ncase $1 in test|compat-rest|unit-cpu-bound) echo "FAILED tests/a.py::of_$1"; exit 2;; esac\n'
    )
    make.chmod(0o755)
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    done = subprocess.run(["bash", TOP / ".ci/run", "--no-install"], capture_output=True, text=True, env=environment)
    summary = done.stdout.rpartition("\n\n")[2]
    assert done.returncode == 1
    assert sorted(re.findall(r"::of_(.*)", summary)) == ["compat-rest", "test", "unit-cpu-bound"]
    assert re.search(r"^passed in \d+ s: make oldest$", summary, re.MULTILINE)
