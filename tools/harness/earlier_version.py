"""Makes the `sprawl` program of an earlier commit, for tests of upgrades and for archives of stored formats.

The program runs the code of that commit, taken from git, with the packages that are installed now. Shallow clones and
release archives do not have the commit.
"""

from __future__ import annotations

import shlex
import subprocess
import sys
import tarfile
import tomllib
from pathlib import Path
from typing import Final

_REPOSITORY: Final = Path(__file__).resolve().parents[2]


class NoHistoryError(Exception):
    """The repository does not have the commit."""


def earlier_version(commit: str, directory: Path, *more: str) -> Path:
    """Writes the code and `more` folders to `directory`. Returns the program's path. Raises `NoHistoryError`."""
    directory.mkdir(parents=True, exist_ok=True)
    archive = directory / "source.tar"
    command = ["git", "-C", str(_REPOSITORY), "archive", "-o", str(archive), commit, "sprawl", "protocol", "docs"]
    try:
        done = subprocess.run([*command, "pyproject.toml", *more], capture_output=True, text=True, check=False)
    except FileNotFoundError:
        raise NoHistoryError("git is not installed") from None
    if done.returncode:
        raise NoHistoryError(f"commit {commit} is not in the git history here: {done.stderr.strip()}")
    with tarfile.open(archive) as packed:
        packed.extractall(directory)
    archive.unlink()
    scripts = tomllib.loads((directory / "pyproject.toml").read_text())["project"]["scripts"]
    module, _, function = scripts["sprawl"].partition(":")
    start = shlex.join([sys.executable, "-P", "-c", f"from {module} import {function}; {function}()"])
    program = directory / "run-sprawl"
    program.write_text(f'#!/bin/sh\nPYTHONPATH={shlex.quote(f"{directory}:{directory}/protocol")} exec {start} "$@"\n')
    program.chmod(0o755)
    return program
