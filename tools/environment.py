"""Installs Sprawl and its locked dependencies into the virtual environment that runs this module.

    .venv/bin/python -m tools.environment            # the broker
    .venv/bin/python -m tools.environment dev        # the broker with the extra `dev`, and sprawl-worker
    .venv/bin/python -m tools.environment --deferred # the extras that `make start` installs in the background

It uses uv, which is several times faster than pip, and falls back to pip. It imports only the standard library and
`sprawl.base.runtime.installation`, because the environment may be empty.
"""

from __future__ import annotations

import argparse
import ast
import ensurepip
import fcntl
import importlib
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from sprawl.base.runtime.installation import installation_lock
from tools.compiled import SWITCH, obstacle

_TOP: Final = Path(__file__).resolve().parents[1]
_LOCKED: Final = ("--constraint", "deploy/constraints.txt")
_DEFERRED: Final = {"sql": ("duckdb", "pyarrow"), "compile": ("mypyc", "setuptools")}
"""The extras that a broker can start without, and the modules that show their presence."""


class InstallError(Exception):
    """pip has failed, and has printed the cause."""


def install_project(extras: str) -> None:
    """Installs the checkout in editable mode. Raises `InstallError`."""
    unfinished = Path(sys.prefix, ".unfinished-install")
    with _exclusively(Path(sys.prefix, ".install.lock")):
        # An interrupted installer can leave a package that is recorded as installed but lacks files.
        is_repair = unfinished.exists()
        unfinished.touch()
        # Installers leave one core idle, and the first start would otherwise compile these files serially.
        with subprocess.Popen([sys.executable, "-m", "compileall", "-qq", "sprawl", "protocol"], cwd=_TOP):
            _install_uv(is_repair=is_repair)
            repair = ["--force-reinstall"] if is_repair else []
            worker = ["--editable", "./deploy/worker"] if "dev" in extras.split(",") else []
            _install([*repair, "pip", *worker, "--editable", f".[{extras}]" if extras else "."])
        directories = [_directory_of(extra) for extra in _DEFERRED]
        for directory in directories:
            directory.mkdir(parents=True, exist_ok=True)  # Python ignores a path entry that is missing at startup
        Path(sysconfig.get_path("purelib"), "sprawl-extras.pth").write_text("".join(f"{d}\n" for d in directories))
        for extra in _DEFERRED:
            if any(_directory_of(extra).iterdir()):  # the broker's data may depend on it, so the update is not deferred
                with _exclusively(installation_lock(extra)):
                    _install_deferred(extra)
        unfinished.unlink()


def ensure_extra(extra: str) -> bool:
    """Installs a deferred extra unless it is present, and returns whether it did. Raises `InstallError`."""
    if _is_present(extra):
        return False
    with _exclusively(installation_lock(extra)):
        if _is_present(extra):
            return False
        _install_deferred(extra)
    return True


def _is_present(extra: str) -> bool:
    importlib.invalidate_caches()
    return all(map(find_spec, _DEFERRED[extra]))


def _directory_of(extra: str) -> Path:
    return installation_lock(extra).with_name(extra)


def _install_deferred(extra: str) -> None:
    """Fills a new directory and renames it, so that a running broker never imports a half-installed library."""
    directory = _directory_of(extra)
    unfinished, outdated = directory.with_suffix(".unfinished"), directory.with_suffix(".outdated")
    for leftover in (unfinished, outdated):
        if leftover.exists():
            shutil.rmtree(leftover)
    _install(["--target", str(unfinished), *_requirements_of(extra)])
    if directory.exists() and any(directory.iterdir()):
        directory.rename(outdated)
    unfinished.rename(directory)
    if outdated.exists():
        shutil.rmtree(outdated)


def _requirements_of(extra: str) -> Iterator[str]:
    project = tomllib.loads((_TOP / "pyproject.toml").read_text("utf-8"))["project"]
    for requirement in project["optional-dependencies"][extra]:
        if included := re.fullmatch(rf"{project['name']}\[(.+)]", requirement):
            for other_extra in included[1].split(","):
                yield from _requirements_of(other_extra)
        else:
            yield requirement


@contextmanager
def _exclusively(lock_file: Path) -> Iterator[None]:
    lock_file.parent.mkdir(exist_ok=True)
    with lock_file.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _install(arguments: Sequence[str]) -> None:
    uv = [str(Path(sysconfig.get_path("scripts"), "uv")), "pip", "install", "--quiet", "--python", sys.executable]
    if Path(uv[0]).exists() and (index := index_for_uv()) is not None:
        if _succeeds([*uv, *_LOCKED, "--build-constraints", _LOCKED[1], *arguments], **index):
            return
        print("uv failed. Retrying with pip, which takes longer.", file=sys.stderr)
    if not _succeeds([*_pip_install(), "--use-pep517", *arguments]):
        raise InstallError("pip failed; see its output above")


def _install_uv(*, is_repair: bool) -> None:
    if Path(sysconfig.get_path("scripts"), "uv").exists() and not is_repair:
        return
    # Building uv from source would take far longer than pip takes for everything.
    if not _succeeds([*_pip_install(), "--force-reinstall", "--only-binary", "uv", "uv"]):
        print("uv is not available. Installing with pip, which takes longer.", file=sys.stderr)


def _pip_install() -> list[str]:
    # Python compiles the modules that are imported. pip would compile all of them, which takes a minute.
    return [*_pip(), "install", "--quiet", "--disable-pip-version-check", "--no-compile", *_LOCKED]


def _pip() -> list[str]:
    """Runs pip from the wheel that comes with Python if there is one, which saves the seconds that ensurepip takes."""
    directory = sysconfig.get_config_var("WHEEL_PKG_DIR") or Path(ensurepip.__file__).with_name("_bundled")
    for wheel in Path(directory).glob("pip-*.whl"):
        return [sys.executable, str(wheel / "pip")]
    if find_spec("pip") is None and not _succeeds([sys.executable, "-m", "ensurepip"]):
        raise InstallError("ensurepip failed; see its output above")
    importlib.invalidate_caches()
    return [sys.executable, "-m", "pip"]


def index_for_uv() -> dict[str, str] | None:
    """Returns the variables that point uv at pip's package sources, because uv does not read pip's settings.

    Returns None if pip has to install, because its settings are unreadable or include `no-index`.
    """
    if "UV_DEFAULT_INDEX" in os.environ or "UV_INDEX_URL" in os.environ:
        return {}
    listing = subprocess.run([*_pip(), "config", "list"], stdout=subprocess.PIPE, text=True, check=False)
    if listing.returncode:
        return None

    settings: dict[str, str] = {}
    for section in ("global", "install", ":env:"):  # later sections take precedence
        for name, literal in re.findall(rf"^{section}\.([\w-]+)=(.*)", listing.stdout, re.MULTILINE):
            if value := ast.literal_eval(literal):
                settings[name] = value

    if "no-index" in settings:
        return None

    # pip skips a missing directory, and chooses the best version among all indexes.
    links = [link for link in settings.get("find-links", "").split() if not link.startswith("/") or Path(link).exists()]
    extra_indexes = settings.get("extra-index-url", "").split()
    variables = {
        "UV_DEFAULT_INDEX": settings.get("index-url", ""),
        "UV_FIND_LINKS": ",".join(links),
        "UV_INDEX": " ".join(extra_indexes),
        "UV_INDEX_STRATEGY": "unsafe-best-match" if extra_indexes else "",
    }
    return {name: value for name, value in variables.items() if value and name not in os.environ}


def _succeeds(command: Sequence[str], **variables: str) -> bool:
    # An editable install is never compiled, so its build needs no mypy.
    environment = os.environ | variables | {SWITCH: "0"}
    return subprocess.run(command, cwd=_TOP, env=environment, stdout=sys.stderr, check=False).returncode == 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tools.environment", description=__doc__)
    parser.add_argument("extras", nargs="?", default="", help="extras of pyproject.toml, separated by commas")
    parser.add_argument("--deferred", action="store_true", help="install SQL and the compiler unless they are present")
    arguments = parser.parse_args()
    if sys.prefix == sys.base_prefix:
        parser.error("run it with the Python of a virtual environment")
    try:
        if arguments.deferred:
            for extra in ["sql"] if obstacle() else _DEFERRED:
                ensure_extra(extra)
        else:
            install_project(arguments.extras)
    except InstallError as error:
        print(f"Error: the installation is incomplete, because {error}. Run make again to retry.", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
