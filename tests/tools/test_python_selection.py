"""`make` creates its environment with a supported Python, and all documents state the same version."""

import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

TOP = Path(__file__).parents[2]
REQUIRED = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]["requires-python"]
VERSION = (TOP / ".python-version").read_text().strip()
MINOR = int(VERSION.removeprefix("3."))
TOO_NEW = MINOR + 1
SUPPORTED = f"Python {VERSION}"


@pytest.mark.parametrize("page", ["README.md", "CONTRIBUTING.md", "docs/packaging.md", "docs/tour.md"])
def test_pages_state_the_supported_version(page):
    text = " ".join((TOP / page).read_text().split())
    assert set(re.findall(r"Python 3\.\d+", text)) == {SUPPORTED}


def test_both_distributions_require_the_supported_python():
    assert f">={VERSION},<3.{TOO_NEW}" == REQUIRED
    assert tomllib.loads((TOP / "deploy/testing/pyproject.toml").read_text())["project"]["requires-python"] == REQUIRED


class Host:
    """A checkout, and a PATH on which the only Pythons are those that a test adds."""

    def __init__(self, directory):
        self.directory = directory
        self.venv = directory / ".venv"
        self.bin = directory / "bin"
        self.bin.mkdir()
        shutil.copy(TOP / ".python-version", directory)
        for program in ("rm", "head"):
            (self.bin / program).symlink_to(shutil.which(program))

    def add(self, name, script, directory=None):
        program = (directory or self.bin) / name
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)

    def add_python(self, name, minor, directory=None):
        """Adds this Python, which reports another version to `-c` programs, and has no pip."""
        disguise = f"import sys; sys.version_info = (3, {minor}, 0)"
        self.add(
            name,
            f'case $1 in -c) exec {sys.executable} -c "{disguise}\n$2";;\n'
            f"--version) echo Python 3.{minor}.0; exit;; esac\n"
            f'[ "$3" = --without-pip ] && exec {sys.executable} "$@"',
            directory,
        )

    def run(self, *python):
        command = ["/bin/sh", TOP / "tools/venv.sh", ".venv", *python]
        environment = {"PATH": str(self.bin), "SYSTEM_PYTHON": ""}
        return subprocess.run(command, cwd=self.directory, env=environment, capture_output=True, text=True)

    @property
    def has_environment(self):
        return subprocess.run([self.venv / "bin/python", "-m", "site"], capture_output=True).returncode == 0


@pytest.fixture
def host(tmp_path):
    host = Host(tmp_path)
    host.add_python("python3", TOO_NEW)
    return host


def test_supported_python_is_preferred_to_a_newer_default(host):
    host.add_python(f"python3.{MINOR}", MINOR)
    result = host.run()
    assert (result.returncode, result.stderr) == (0, "")
    assert host.has_environment


def test_uv_provides_a_python_if_none_is_supported(host):
    host.add("uv", f'echo "$@" >> calls; [ "$2" = install ] || echo {sys.executable}')
    result = host.run()
    assert result.returncode == 0
    assert f"Found no {SUPPORTED}" in result.stderr
    assert f"python install --no-bin {VERSION}" in (host.directory / "calls").read_text()
    assert host.has_environment


def test_pinned_uv_replaces_an_installed_one_that_is_too_old(host):
    host.add("uv", "echo \"unexpected argument '--no-bin'\" >&2; exit 2")
    (pinned := host.directory / ".cache/uv/bin").mkdir(parents=True)
    host.add("uv", f'[ "$2" = install ] || echo {sys.executable}', pinned)
    assert host.run().returncode == 0
    assert host.has_environment


@pytest.mark.parametrize(("has_uv", "cause"), [(True, "no route to the mirror"), (False, "uv is not installed")])
def test_failure_states_cause_and_next_step_and_allows_another_attempt(host, has_uv, cause):
    if has_uv:
        host.add("uv", '[ "$4" = --help ] || { echo no route to the mirror >&2; exit 1; }')
    result = host.run()
    assert result.returncode == 1
    assert cause in result.stderr
    assert f"Install {SUPPORTED}" in result.stderr
    assert not host.venv.exists()

    host.add_python(f"python3.{MINOR}", MINOR)
    assert host.run().returncode == 0


@pytest.mark.parametrize("minor", [MINOR - 1, TOO_NEW])
def test_requested_python_of_another_version_is_rejected(host, minor):
    host.add_python("chosen", minor)
    result = host.run("chosen")
    assert result.returncode == 1
    assert f"needs {SUPPORTED}, but 'chosen' is: Python 3.{minor}.0" in result.stderr
    assert not host.venv.exists()


def test_environment_with_an_unsupported_python_is_replaced_and_a_valid_one_is_kept(host):
    (host.venv / "bin").mkdir(parents=True)
    (host.venv / "pyvenv.cfg").touch()
    host.add_python("python", TOO_NEW, host.venv / "bin")
    host.add_python(f"python3.{MINOR}", MINOR)
    assert "Replacing .venv" in host.run().stderr
    assert host.has_environment

    (host.venv / "installed").touch()
    assert host.run().stderr == ""
    assert (host.venv / "installed").exists()
