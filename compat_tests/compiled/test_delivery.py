"""The compiled build reaches users through wheels. `compat_tests/installs` tests `make start`."""

from __future__ import annotations

import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tools.compiled import MODULES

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
