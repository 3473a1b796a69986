"""The compiled build reaches users through `make start` and through wheels."""

from __future__ import annotations

import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tools.compiled import MODULES
from tools.harness.ports import leased_port
from tools.harness.server import call
from tools.harness.waiting import until

pytestmark = [pytest.mark.needs("compiler"), pytest.mark.timeout(900)]

TOP = Path(__file__).parents[2]
ENVIRONMENT = {name: value for name, value in os.environ.items() if name not in ("PYTHONPATH", "MAKEFLAGS")}


def test_the_wheel_is_compiled_and_says_so(build: Path, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", tmp_path]
    subprocess.run(command, cwd=TOP, env=ENVIRONMENT, check=True, capture_output=True)
    (wheel,) = tmp_path.glob("*.whl")
    assert f"-cp3{sys.version_info.minor}-" in wheel.name
    with zipfile.ZipFile(wheel) as packed:
        packed.extractall(tmp_path / "installed")
    program = f"""
from importlib import import_module
for name in {MODULES}:
    file = import_module(name).__file__
    assert file.endswith(".so") and file.startswith({str(tmp_path)!r}), file
from sprawl.server.cli import main
main()
"""
    environment = ENVIRONMENT | {"PYTHONPATH": str(tmp_path / "installed")}
    command = [sys.executable, "-P", "-c", program, "--version"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    assert done.stdout.endswith("), compiled\n"), done.stderr


@pytest.mark.parametrize(
    ("variables", "compiled", "reason"),
    [
        ({}, True, ""),
        ({"SPRAWL_COMPILE": "0"}, False, "SPRAWL_COMPILE is 0"),
        ({"CC": "/none"}, False, "no C compiler"),
    ],
    ids=["with a compiler", "turned off", "without a compiler"],
)
def test_make_start_compiles_where_it_can(
    build: Path, tmp_path: Path, variables: dict[str, str], compiled: bool, reason: str
) -> None:
    http_port, log = leased_port(), tmp_path / "output"
    settings = [f"DATA={tmp_path}/data", "LISTENERS=PLAINTEXT://127.0.0.1:0", f"HTTP=127.0.0.1:{http_port}"]
    installed = ["--assume-old", f"{sys.prefix}/.broker-installed", f"VENV={sys.prefix}"]
    command = ["make", "start", *installed, *settings]
    with (
        log.open("w") as output,
        subprocess.Popen(command, cwd=TOP, env=ENVIRONMENT | variables, stdout=output, stderr=output) as make,
    ):
        try:
            until("the start", lambda: "ready in" in log.read_text() or make.poll() is not None, 180)
            assert "ready in" in log.read_text(), log.read_text()
            assert [load["compiled"] for load in call(http_port, "GET", "/v1/load")] == [compiled]
        finally:
            make.terminate()
    assert reason in log.read_text()
    assert ("is not compiled" in log.read_text()) != compiled
