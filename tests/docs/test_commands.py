"""Runs the commands and the Python of each page in their order, against real nodes.

Each page has its own network, processes and directory, so that its ports and paths are taken as they stand.
`exceptions.py` has the commands that cannot run, with the reason.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.docs.exceptions import IN_TURN, NOT_IN_TURN, NOT_RUN, PATH, why_not
from tests.docs.steps import steps
from tools.harness.needs import UNSHARE

TOP = Path(__file__).parents[2]
PAGES = [path.relative_to(TOP).as_posix() for path in (TOP / "README.md", *sorted((TOP / "docs").rglob("*.md")))]
TO_RUN = [page for page in PAGES if any(why_not(page, step) is None for step in steps((TOP / page).read_text("utf-8")))]


def clone(directory: Path) -> None:
    """Makes the state after `git clone` and the first `make`: the same files, but separate data."""
    directory.mkdir()
    for entry in TOP.iterdir():
        if entry.name not in (".venv", "data", "build") and not entry.name.endswith("_cache"):
            (directory / entry.name).symlink_to(entry)
    (directory / ".venv").mkdir()
    for entry in Path(sys.prefix).iterdir():
        if not entry.name.startswith("."):
            (directory / ".venv" / entry.name).symlink_to(entry)
    (directory / ".venv" / ".broker-installed").touch()


def follow(pages: Sequence[str], tmp_path: Path) -> None:
    clone(tmp_path / "sprawl")
    (tmp_path / ".curlrc").write_text("fail-with-body\n")  # an answer that is an error is none that the page promised
    env = {name: value for name, value in os.environ.items() if not name.startswith(("SPRAWL_", "KAFKA_", "PYTEST_"))}
    env |= {"HOME": str(tmp_path), "PYTHONPATH": str(TOP), "PATH": PATH}
    env["SPRAWL_COMPILE"] = "0"  # each clone would compile for minutes; compat_tests/compiled runs `make start` with it
    env["KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS"] = "3"  # 50 take a busy machine longer than a command is ready to wait
    command = [*UNSHARE, sys.executable, "-m", "tests.docs.reader", *pages]
    done = subprocess.run(command, cwd=tmp_path / "sprawl", env=env, capture_output=True, text=True, timeout=880)
    print(done.stdout)
    first_failure = done.stdout[max(done.stdout.find("FAILED "), 0) :]  # a summary shows only the first line
    assert done.returncode == 0, f"{first_failure}\n{done.stderr}"


@pytest.mark.needs("namespaces")
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "page",
    [
        pytest.param(page, marks=[pytest.mark.release] * (page in IN_TURN))  # the next test runs their commands in CI
        for page in TO_RUN
        if page != IN_TURN[0]  # it begins the next test
    ],
)
def test_commands_of_documentation_page_work(page: str, tmp_path: Path) -> None:
    follow([page], tmp_path)


@pytest.mark.needs("namespaces")
@pytest.mark.timeout(900)
def test_a_reader_follows_the_how_tos_in_turn_on_one_broker(tmp_path: Path) -> None:
    assert {page for page in PAGES if "/how-to/" in page} - set(IN_TURN) == NOT_IN_TURN.keys()
    follow(IN_TURN, tmp_path)


@pytest.mark.parametrize("page", [*PAGES, "CHANGELOG.md"])
def test_no_page_installs_sprawl_by_its_name_alone(page: str) -> None:
    """A package of this name in a registry would be a stranger's."""
    assert not re.findall(r"""pip\s+install\s+['"]?sprawl-broker(?![^'"\n]* @ )""", (TOP / page).read_text("utf-8"))


@pytest.mark.parametrize("pattern", NOT_RUN)
def test_each_exception_for_documentation_commands_is_needed(pattern: str) -> None:
    texts = [step.text for page in PAGES for step in steps((TOP / page).read_text("utf-8"))]
    assert any(re.search(pattern, text) for text in texts), "no page says anything like it any more"
