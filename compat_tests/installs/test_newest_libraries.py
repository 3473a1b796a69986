"""Installs Sprawl without the lock file, so with the newest libraries that users get today, and runs its main job.

These tests can fail without a change to Sprawl. Then a new release of a library breaks new users' installations: adapt
the code, or give the library an upper bound in `pyproject.toml`.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import chdir, closing
from pathlib import Path
from urllib.parse import quote

import pytest

from tools.environment import index_for_uv
from tools.harness.sprawl_server import SprawlServer
from tools.harness.terminal import TmuxTerminal

pytestmark = [pytest.mark.needs("history", "kcat", "tmux"), pytest.mark.timeout(900)]

TOP = Path(__file__).parents[2]
PRINT_ALL_HELP = """
import click
from sprawl.admin.cli import app as admin
from sprawl.server.commands import app as server

def print_help(command, context):
    print(command.get_help(context))
    for name in command.list_commands(context) if isinstance(command, click.Group) else ():
        subcommand = command.get_command(context, name)
        print_help(subcommand, click.Context(subcommand, context, name))

for program in (server, admin):
    print_help(program, click.Context(program, info_name=program.name))
"""


@pytest.fixture(autouse=True)
def outside_the_checkout(tmp_path, monkeypatch):
    for variable in ("PYTHONPATH", "VIRTUAL_ENV", "PIP_CONSTRAINT", "UV_CONSTRAINT"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("SPRAWL_COMPILE", "0")  # `compat_tests/compiled` builds a compiled wheel
    with chdir(tmp_path):
        yield


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, **options)
    assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def new_environment(directory):
    run(sys.executable, "-m", "venv", "--without-pip", directory / "venv")
    return directory / "venv/bin"


def check_main_job(programs, directory):
    assert str(programs.parent) in run(programs / "python", "-c", "import sprawl; print(sprawl.__file__)")
    assert "sprawl-admin tier usage [OPTIONS]" in run(programs / "python", "-c", PRINT_ALL_HELP)
    settings = {"auto.create.topics.enable": "true"}
    with SprawlServer(directory, program=programs / "sprawl", settings=settings) as broker:
        kcat = ["kcat", "-q", "-b", broker.bootstrap, "-t", "books"]
        run(*kcat, "-P", input='{"copies": 2}\n')
        assert run(*kcat, "-C", "-e") == '{"copies": 2}\n'
        admin = [str(programs / "sprawl-admin"), "-b", broker.bootstrap]
        assert json.loads(run(*admin, "sql", "SELECT copies + 1 AS total FROM books")) == [{"total": 3}]
        with closing(TmuxTerminal()) as terminal:
            terminal.run(*admin, "tui", "messages", "books")
            terminal.shows("copies")
        assert broker.stop() == 0
    assert "Traceback" not in broker.said()


def test_the_wheel_works_when_uv_installs_it(tmp_path):
    index = index_for_uv()
    if index is None:
        pytest.skip("uv cannot use pip's package sources; set UV_DEFAULT_INDEX")
    run(sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", tmp_path, cwd=TOP)
    (wheel,) = tmp_path.glob("*.whl")
    programs = new_environment(tmp_path)
    uv = [Path(sys.executable).with_name("uv"), "pip", "install", "--refresh", "--python", programs / "python"]
    run(*uv, f"{wheel}[sql]", env=os.environ | index)
    check_main_job(programs, tmp_path)


def test_the_git_url_works_when_pip_installs_it(tmp_path):
    """Installs the last commit, without uncommitted changes."""
    programs = new_environment(tmp_path)
    pip = [sys.executable, "-m", "pip", "--python", programs / "python", "install", "--no-compile"]
    run(*pip, f"sprawl-broker[sql] @ git+file://localhost{quote(str(TOP))}")
    check_main_job(programs, tmp_path)
