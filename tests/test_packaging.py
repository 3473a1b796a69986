"""The wheel and the source distribution: what is in them installs and runs outside the checkout.

What the broker depends on is taken from this environment: the network is not asked.
"""

from __future__ import annotations

import os
import subprocess
import sys
import sysconfig
import tarfile
import venv
import zipfile
from contextlib import chdir
from pathlib import Path

import pytest

from tools.harness.sprawl_server import SprawlServer

pytestmark = pytest.mark.long

TOP = Path(__file__).parents[1]
TIMEOUT = 110


def run(*command: str | Path, cwd: Path, **env: str) -> str:
    clean = {name: value for name, value in os.environ.items() if name not in ("PYTHONPATH", "VIRTUAL_ENV")}
    done = subprocess.run(
        [str(each) for each in command], cwd=cwd, env={**clean, **env}, capture_output=True, text=True, timeout=TIMEOUT
    )
    assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """Both, built by the backend itself: the wheel from the unpacked source distribution, as installers do it.

    There is no C compiler. `compat_tests/compiled` tries the compiled wheel."""
    pytest.importorskip("hatchling")
    out = tmp_path_factory.mktemp("dist")
    build = "import sys; from hatchling.build import {0}; print({0}(sys.argv[1]))"
    name = run(sys.executable, "-c", build.format("build_sdist"), out, cwd=TOP).split()[-1]
    with tarfile.open(out / name) as archive:
        archive.extractall(out)
    source = out / name.removesuffix(".tar.gz")
    wheel = run(sys.executable, "-c", build.format("build_wheel"), out, cwd=source, CC="/no/compiler").split()[-1]
    return {"sdist": out / name, "source": source, "wheel": out / wheel}


def test_the_wheel_has_both_packages_and_the_files_of_services(built: dict[str, Path]) -> None:
    with zipfile.ZipFile(built["wheel"]) as wheel:
        names = wheel.namelist()
    assert built["wheel"].name.endswith("-py3-none-any.whl")
    tops = {name.split("/")[0] for name in names}
    assert {top for top in tops if not top.endswith((".dist-info", ".data"))} == {"sprawl", "sprawl_protocol"}
    modules = {path.relative_to(TOP).as_posix() for path in (TOP / "sprawl").rglob("*.py")}
    tracked = run("git", "ls-files", "sprawl", cwd=TOP).split() if (TOP / ".git").exists() else []
    assert modules & set(tracked) <= set(names)
    console = {path.relative_to(TOP).as_posix() for path in (TOP / "sprawl/server/console/static").rglob("*.*")}
    assert console <= set(names)
    assert "sprawl/py.typed" in names
    assert "sprawl/intelligence/forecast/shipped.trees.gz" in names
    shared = {name.partition(".data/data/share/sprawl/")[2] for name in names}
    assert {"systemd/sprawl.service", "systemd/sprawl.toml", "helm/sprawl/Chart.yaml"} <= shared


def test_the_source_distribution_has_what_building_takes_and_the_licence(built: dict[str, Path]) -> None:
    for name in (
        "pyproject.toml",
        "README.md",
        "LICENSE",
        "deploy/systemd/sprawl.service",
        "sprawl/__init__.py",
        "protocol/sprawl_protocol/__init__.py",
    ):
        assert (built["source"] / name).exists(), name
    assert not (built["source"] / "tests").exists()


@pytest.fixture(scope="module")
def installed(built: dict[str, Path], tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The `bin` of an environment that the wheel was installed into, as its users have it."""
    home = tmp_path_factory.mktemp("installed") / "venv"
    venv.create(home, with_pip=False, symlinks=True)
    packages = Path(sysconfig.get_path("purelib", vars={"base": str(home), "platbase": str(home)}))
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "--python", home / "bin/python"]
    run(*pip, "install", "--no-index", "--no-deps", "--no-compile", built["wheel"], cwd=home)
    # The editable install of this checkout must not be found: its .pth is not read from a plain path entry.
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib") + "\n")
    where = run(
        home / "bin/python", "-c", "import sprawl, sprawl_protocol as p; print(sprawl.__file__, p.__file__)", cwd=home
    )
    assert all(each.startswith(str(packages)) for each in where.split()), where
    return home / "bin"


def test_a_node_and_its_administration_run_outside_the_checkout(installed: Path, tmp_path: Path) -> None:
    assert run(installed / "sprawl", "--version", cwd=tmp_path).endswith(", not compiled\n")
    run(installed / "sprawl", "format", "--data-dir", tmp_path / "data", cwd=tmp_path)
    node = SprawlServer(tmp_path, program=installed / "sprawl")
    node.environment["PYTHONPATH"] = ""
    with chdir(tmp_path), node:
        admin = [installed / "sprawl-admin", "topic"]
        run(*admin, "create", "orders", "--bootstrap-server", node.bootstrap, cwd=tmp_path)
        assert run(*admin, "list", "--bootstrap-server", node.bootstrap, "-o", "name", cwd=tmp_path).split() == [
            "orders"
        ]
        assert node.stop() == 0


def test_the_pytest_plugin_comes_with_the_wheel(installed: Path, tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(
        "import sprawl\n"
        "def test_it(sprawl_cluster):\n"
        "    sprawl_cluster.create_topic('orders')\n"
        "    assert '@pytest_ar' not in vars(sprawl.testing.cluster), 'its assertions are rewritten'\n"
        "    assert '@pytest_ar' in globals()\n"
        f"    assert sprawl.__file__.startswith({str(installed.parent)!r})\n"
    )
    assert "1 passed" in run(installed / "python", "-m", "pytest", "-q", "-p", "no:cacheprovider", cwd=tmp_path)
