"""The installer falls back to pip, repairs interrupted steps, and never exposes a half-installed extra."""

from __future__ import annotations

import os
import sys
import sysconfig
from contextlib import nullcontext
from pathlib import Path
from subprocess import CompletedProcess

import pytest

from sprawl.base.runtime.installation import is_installing
from sprawl.extras import why_unavailable
from tools import environment
from tools.simulate.planting import Mutant, planted


class Installers:
    """Stands in for uv and pip."""

    def __init__(self, prefix):
        self.prefix = prefix
        self.commands = []
        self.broken = set()
        self.while_running = lambda: None

    def __call__(self, command, **variables):
        installer = "uv" if command[0].endswith("/uv") else "pip"
        self.commands.append([installer, *command])
        if "--target" in command:
            target = Path(command[command.index("--target") + 1])
            target.mkdir(exist_ok=True)
            (target / f"library-{len(self.commands)}").touch()
        self.while_running()
        return installer not in self.broken

    def libraries(self):
        return [path.name for path in (self.prefix / "extras/sql").iterdir()]


def interrupt():
    raise KeyboardInterrupt


@pytest.fixture
def installers(tmp_path, monkeypatch):
    fake = Installers(tmp_path)
    (tmp_path / "uv").touch()
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    monkeypatch.setattr(sysconfig, "get_path", lambda name: str(tmp_path))
    monkeypatch.setattr(environment.subprocess, "Popen", lambda *_, **__: nullcontext())
    monkeypatch.setattr(environment, "_succeeds", fake)
    monkeypatch.setattr(environment, "_is_present", lambda extra: bool(fake.libraries()))
    monkeypatch.setenv("UV_DEFAULT_INDEX", "http://127.0.0.1:1")
    environment.install_project("")
    fake.commands.clear()
    return fake


def test_pip_takes_over_when_uv_fails(installers):
    installers.broken = {"uv"}
    environment.install_project("dev")
    assert [(command[0], command[-1]) for command in installers.commands] == [("uv", ".[dev]"), ("pip", ".[dev]")]
    installers.broken = {"uv", "pip"}
    with pytest.raises(environment.InstallError):
        environment.install_project("dev")


def test_an_interrupted_install_is_redone_once(installers):
    installers.while_running = interrupt
    with pytest.raises(KeyboardInterrupt):
        environment.install_project("")
    installers.while_running = lambda: None
    for is_redone in (True, False):
        environment.install_project("")
        assert ("--force-reinstall" in installers.commands[-1]) == is_redone


def test_an_extra_appears_only_when_it_is_complete(installers):
    installers.while_running = interrupt
    with pytest.raises(KeyboardInterrupt):
        environment.ensure_extra("sql")
    assert (installers.libraries(), is_installing("sql")) == ([], False)
    assert "pip install" in why_unavailable("table", "tables")

    observed = []
    installers.while_running = lambda: observed.append((installers.libraries(), why_unavailable("table", "tables")))
    assert environment.ensure_extra("sql")
    assert observed == [([], "table support is still being installed; retry in a few seconds")]
    assert installers.libraries() == ["library-2"]
    assert any(word.startswith("jsonschema") for word in installers.commands[-1])
    assert not environment.ensure_extra("sql")


def test_a_new_lock_file_updates_an_installed_extra_before_the_start(installers):
    environment.ensure_extra("sql")
    environment.install_project("")
    assert installers.libraries() == ["library-3"]


def configure_pip(monkeypatch, listing, exit_code=0):
    for name in [name for name in os.environ if name.startswith("UV_")]:
        monkeypatch.delenv(name)
    monkeypatch.setattr(environment.subprocess, "run", lambda *_, **__: CompletedProcess([], exit_code, listing))


@pytest.mark.parametrize(
    ("listing", "exit_code", "installer"),
    [("download.no-index='true'", 0, "uv"), (":env:.no-index='1'", 0, "pip"), ("", 2, "pip")],
)
def test_pip_installs_if_uv_might_use_a_forbidden_index(installers, monkeypatch, listing, exit_code, installer):
    configure_pip(monkeypatch, listing, exit_code)
    environment.install_project("")
    assert [command[0] for command in installers.commands] == [installer]


def test_uv_gets_all_package_sources_of_pip(monkeypatch, tmp_path):
    settings = {
        ":env:.index-url": "http://127.0.0.1:1",
        "global.index-url": "http://127.0.0.1:2",
        "global.extra-index-url": "\nhttp://127.0.0.1:3\nhttp://127.0.0.1:4",
        "install.find-links": f"{tmp_path} {tmp_path}/missing http://127.0.0.1:5",
    }
    configure_pip(monkeypatch, "\n".join(f"{name}={value!r}" for name, value in settings.items()))
    assert environment.index_for_uv() == {
        "UV_DEFAULT_INDEX": "http://127.0.0.1:1",
        "UV_INDEX": "http://127.0.0.1:3 http://127.0.0.1:4",
        "UV_INDEX_STRATEGY": "unsafe-best-match",
        "UV_FIND_LINKS": f"{tmp_path},http://127.0.0.1:5",
    }


def test_planted_bug_is_caught(installers, monkeypatch):
    bug = Mutant("no-index-ignored", "tools.environment:index_for_uv", '"no-index" in settings', "False")
    with planted(bug), pytest.raises(AssertionError):
        test_pip_installs_if_uv_might_use_a_forbidden_index(installers, monkeypatch, ":env:.no-index='1'", 0, "pip")
