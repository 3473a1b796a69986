"""The mutation tool kills exactly the mutations that a test detects."""

import subprocess
import sys
from collections import Counter

import pytest

from tools.mutation.sample import MutationKind, draw

SOURCE = """
def check(size, seen):
    seen.append(size)
    if size > 10:
        raise ValueError
    while size:
        size -= 1
"""
TESTS = """
import pytest
from limits import check

def test_broken():
    assert check(0, [])

def test_limit():
    check(5, [])
    with pytest.raises(ValueError):
        check(20, [])
"""
OTHER_IMPORT_HOOK = """
import importlib.machinery, sys
sys.meta_path.insert(0, importlib.machinery.PathFinder)
"""
RUN = """
import os, pathlib, sys
from tools.mutation import __main__ as tool, sample
os.chdir(sys.argv[1])
tool.draw = lambda *_: list(sample.mutations_of(pathlib.Path("limits.py")))
tool.run_program(tool.main, tool.command_line(), ["--", sys.argv[1], "--disable-plugin-autoload", "-p", "timeout"])
"""


@pytest.mark.long
def test_undetected_mutations_survive_and_an_endless_loop_is_killed(tmp_path):
    (tmp_path / "limits.py").write_text(SOURCE)
    (tmp_path / "conftest.py").write_text(OTHER_IMPORT_HOOK)
    (tmp_path / "test_limits.py").write_text(TESTS)

    result = subprocess.run([sys.executable, "-c", RUN, tmp_path], capture_output=True, text=True, check=False)

    survivors = [line.partition("[")[2] for line in result.stdout.splitlines() if line.startswith("survived")]
    assert survivors == ["dropped] seen.append(size)", "off by one] size > 10"], result.stderr
    assert "3 of 5" in result.stdout
    assert "test_broken" in result.stdout


@pytest.mark.long
def test_sample_has_equal_shares_of_each_kind():
    assert Counter(mutation.kind for mutation in draw(1, 21)) == dict.fromkeys(MutationKind, 7)
