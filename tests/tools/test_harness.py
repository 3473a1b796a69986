"""The guards of the test runs, and the leases of ports."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tools.harness.plugin import QUICK_PATHS, pytest_xdist_auto_num_workers
from tools.harness.ports import lease, leased_port

TOP = Path(__file__).parents[2]
CASES = """
import pytest
import shutil
from tools.harness.plugin import QUICK_PATHS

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


def run_ci(directory, recipes, *options):
    """Runs a copy of `.ci/run` with a Makefile that has only `recipes`. Returns the exit code, targets and summary."""
    (directory / ".ci").mkdir(exist_ok=True)
    script = shutil.copy(TOP / ".ci/run", directory / ".ci")
    rules = {".DEFAULT": "true"} | recipes
    (directory / "Makefile").write_text(
        "".join(f"{name}:\n\t@echo ran $@; {recipe}\n" for name, recipe in rules.items())
    )
    done = subprocess.run(["bash", script, *options], capture_output=True, text=True, env={"PATH": os.environ["PATH"]})
    return done.returncode, re.findall(r"^ran (.*)", done.stdout, re.MULTILINE), done.stdout.rpartition("\n\n")[2]


def test_ci_begins_with_lint_and_reports_and_repeats_each_failed_step(tmp_path):
    failing = ["compat-rest", "test", "unit-cpu-bound"]
    recipes = dict.fromkeys(failing, "echo FAILED tests/a.py::of_$@; exit 2")
    code, targets, summary = run_ci(tmp_path, recipes, "--no-install")
    assert (code, targets[:2]) == (1, ["lint", "test"])
    assert "oldest" in targets
    assert sorted(re.findall(r"::of_(.*)", summary)) == failing

    code, repeated, _ = run_ci(tmp_path, {}, "--failed")
    assert (code, sorted(repeated)) == (0, failing)
    assert sorted(run_ci(tmp_path, {}, "--no-install")[1]) == sorted(targets)


@pytest.mark.parametrize(("exit_code", "is_complete"), [(1, True), (2, False), (137, False)])
def test_ci_repeats_only_the_failed_tests_if_their_run_was_complete(tmp_path, exit_code, is_complete):
    run_ci(tmp_path, {"test": f"exit {exit_code}"}, "--no-install")
    run_ci(tmp_path, {"test": "echo $(PYTEST_ARGS) > arguments"}, "--failed")
    assert ("--last-failed" in (tmp_path / "arguments").read_text()) is is_complete


def test_the_quick_tests_include_each_optional_feature():
    for feature in (TOP / "sprawl/features").glob("*/feature.py"):
        assert any(feature.parent.name in path for path in QUICK_PATHS), "add one short test to tests/quick.txt"


@pytest.mark.long
@pytest.mark.cpu_bound
def test_each_line_of_the_quick_list_selects_a_test():
    command = [sys.executable, "-m", "pytest", "--collect-only", "--verbosity=-1", "-m", "quick", *QUICK_PATHS]
    collected = subprocess.check_output(command, cwd=TOP, text=True)
    assert [path for path in QUICK_PATHS if path not in collected] == []
