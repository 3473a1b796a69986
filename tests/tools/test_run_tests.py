"""The second try of tests that failed: it hides no test that fails again."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tools import run_tests

FAILS_ONCE = """
from pathlib import Path
import pytest

@pytest.mark.real_processes
@pytest.mark.parametrize("name", ["a@b"])
def test_unstable(name):
    mark = Path(__file__).with_suffix(".mark")
    if not mark.exists():
        mark.touch()
        raise TimeoutError("too early")
"""


def outcome(path: Path, tests: str, ci: str = "") -> tuple[int, str]:
    (path / "test_some.py").write_text(tests)
    (path / "pytest.ini").write_text("[pytest]\nmarkers = real_processes\n")
    command = [sys.executable, "-m", "tools.run_tests", "-p", "no:cacheprovider"]
    root = {"PYTHONPATH": str(Path(run_tests.__file__).parent.parent), "REPEATED_TESTS": str(path / "repeated")}
    found = subprocess.run(
        command, capture_output=True, text=True, check=False, cwd=path, env=os.environ | root | {"STRICT_SKIPS": ci}
    )
    return found.returncode, found.stdout


def test_a_test_that_passes_alone_is_named_and_does_not_fail_the_run(tmp_path: Path) -> None:
    code, said = outcome(tmp_path, FAILS_ONCE)
    assert code == 0, said
    assert "UNSTABLE: failed, then passed alone: " in said
    assert "test_unstable[a@b]" in said.splitlines()[-1]
    assert (tmp_path / "repeated").read_text().splitlines() == said.splitlines()[-1:]


def test_a_test_without_real_processes_is_not_repeated(tmp_path: Path) -> None:
    code, output = outcome(tmp_path, FAILS_ONCE.replace("@pytest.mark.real_processes\n", ""))
    assert code == 1, output
    assert "once more" not in output


def test_a_failed_assertion_is_not_repeated(tmp_path: Path) -> None:
    code, output = outcome(tmp_path, FAILS_ONCE.replace("TimeoutError(", 'AssertionError("Timeout",'))
    assert code == 1, output
    assert "once more" not in output


@pytest.mark.parametrize(
    ("reason", "ci", "code"), [("no kcat", "", 0), ("no kcat", "true", 1), ("the kernel refuses", "true", 0)]
)
def test_a_skip_needs_an_excuse_in_a_strict_run(tmp_path: Path, reason: str, ci: str, code: int) -> None:
    assert outcome(tmp_path, f"import pytest\ndef test_it():\n    pytest.skip({reason!r})", ci)[0] == code


def test_a_test_that_fails_twice_fails_the_run(tmp_path: Path) -> None:
    code, said = outcome(
        tmp_path, FAILS_ONCE + "\n@pytest.mark.real_processes\ndef test_broken():\n    raise TimeoutError\n"
    )
    assert code == 1, said
    assert said.splitlines()[-1].startswith("FAILED TWICE: ")


@pytest.mark.parametrize(
    ("reported", "test"),
    [
        ("a.py::test_b", "a.py::test_b"),
        ("a.py::test_b@cluster", "a.py::test_b"),
        ("a.py::test_b[x@y]", "a.py::test_b[x@y]"),
        ("a.py::test_b[x@y]@cluster", "a.py::test_b[x@y]"),
    ],
)
def test_names_of_tests_that_ran_as_a_group(reported: str, test: str) -> None:
    assert run_tests._without_group(reported) == test
