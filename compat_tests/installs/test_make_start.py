"""`make start` serves before the SQL extra and the compiled build are ready, and leaves no process behind."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from tools.harness.server import call
from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until

pytestmark = [pytest.mark.needs("make"), pytest.mark.timeout(900)]

TOP = Path(__file__).parents[2]
THIS_VENV = ("--assume-old", f"{sys.prefix}/.broker-installed", f"VENV={sys.prefix}")
INSTALLED = ("-C", str(TOP), *THIS_VENV)


class MakeStart(SprawlServer):
    own_session = True
    start_seconds = 600.0

    def __init__(self, directory, make_options=INSTALLED, **variables):
        super().__init__(directory)
        self._make_options = make_options
        self.environment = {"PYTHONPATH": "", "MAKEFLAGS": "", "SPRAWL_COMPILE": "", **variables}

    def command(self):
        addresses = [f"LISTENERS=PLAINTEXT://{self.bootstrap}", f"HTTP=127.0.0.1:{self.http_port}"]
        return ["make", "--no-print-directory", *self._make_options, "start", f"DATA={self.data_directory}", *addresses]

    def is_compiled(self):
        return call(self.http_port, "GET", "/v1/load")[0]["compiled"]


@pytest.fixture
def clone(tmp_path):
    """A copy of the sources, without an environment or a compiled build."""
    clone = tmp_path / "clone"
    clone.mkdir()
    for name in (
        ".python-version",
        "Makefile",
        "pyproject.toml",
        "README.md",
        "LICENSE",
        "deploy",
        "protocol",
        "sprawl",
        "tools",
    ):
        (shutil.copytree if (TOP / name).is_dir() else shutil.copy)(TOP / name, clone / name)
    return clone


def processes_of(session):
    members = []
    for process in psutil.process_iter():
        with suppress(psutil.NoSuchProcess, ProcessLookupError):
            if os.getsid(process.pid) == session and process.status() != psutil.STATUS_ZOMBIE:
                members.append(process)
    return members


@pytest.mark.needs("compiler")
def test_make_start_uses_the_compiled_build_unless_disabled(tmp_path):
    start = MakeStart(tmp_path, (*INSTALLED, "compiled"), SPRAWL_COMPILE=os.environ.get("SPRAWL_COMPILE", ""))
    with start:
        assert start.is_compiled()
    with MakeStart(tmp_path, SPRAWL_COMPILE="0") as start:
        assert not start.is_compiled()


def test_make_start_prints_its_summary_first_and_reports_a_missing_compiler(clone, tmp_path):
    with MakeStart(tmp_path, ("-C", str(clone), *THIS_VENV), CC="/none") as start:
        start.until_said("no C compiler")
    summary = "\n".join(start.said().splitlines()[:6])
    for fact in (start.bootstrap, f"http://127.0.0.1:{start.http_port}/console/", str(start.data_directory)):
        assert fact in summary
    subprocess.run(["sh", "-n", "-c", summary.partition("Try next")[2]], check=True)


@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGKILL], ids=["Ctrl-C", "kill -9"])
def test_a_hanging_compiler_neither_delays_the_broker_nor_outlives_it(stop, clone, tmp_path):
    compiler = tmp_path / "cc"
    compiler.write_text('#!/bin/sh\necho "$(nice)" > "$0.new" && mv "$0.new" "$0.priority"\nsleep 1000\n')
    compiler.chmod(0o755)
    with MakeStart(tmp_path, ("-C", str(clone), *THIS_VENV), CC=str(compiler)) as start:
        priority = tmp_path / "cc.priority"
        until("the compiler to run", priority.exists, 120)
        assert priority.read_text() == "19\n"
        assert not start.is_compiled()
        session = start.pid
        os.killpg(session, stop)
        until("all processes to exit", lambda: not processes_of(session), 120)


@pytest.mark.needs("history")
def test_a_fresh_clone_serves_and_gets_sql_in_the_background(clone, tmp_path):
    with MakeStart(tmp_path, ("-C", str(clone), f"PYTHON={sys.executable}"), SPRAWL_COMPILE="0") as start:
        start.until_said("SQL, tables and schemas are installed")
        assert call(start.http_port, "POST", "/v1/sql", {"query": "SELECT 1 + 1"})["rows"] == [[2]]
        call(start.http_port, "POST", "/v1/topics", {"name": "orders", "configs": {"sprawl.table.mode": "auto"}})
