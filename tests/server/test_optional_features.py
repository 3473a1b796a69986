"""A broker starts and serves clients without any one of the optional features."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from sprawl.server.features import PACKAGES, manifests_of
from tools.harness.sprawl_server import SprawlServer

TOP = Path(__file__).parents[2]


def test_every_feature_folder_is_listed():
    folders = {f"sprawl.features.{init.parent.name}" for init in TOP.glob("sprawl/features/*/__init__.py")}
    assert set(PACKAGES) == {"sprawl.intelligence", *folders}


def test_feature_is_disabled_without_the_features_that_it_requires():
    without_tables = [package for package in PACKAGES if package != "sprawl.features.tables"]
    wired = {manifest.wiring.rpartition(":")[2] for manifest in manifests_of(without_tables)}
    assert wired == {"IntelligenceFeature", "ValidationFeature", "DelaysFeature", "LinksFeature", "ConnectFeature"}


def source_without(package: str, directory: Path) -> Path:
    """Copies the source without the package's folder and its line in `server`. Returns a program that runs the copy."""
    shutil.copytree(TOP / "sprawl", directory / "sprawl")
    shutil.rmtree(directory / package.replace(".", "/"))
    listing = directory / "sprawl/server/features.py"
    listing.write_text(listing.read_text().replace(f'    "{package}",\n', ""))
    program = directory / "run"
    program.write_text(
        f"#!{sys.executable}\n"
        "import importlib.util\n"
        "from sprawl.server.cli import main\n"
        f"assert importlib.util.find_spec({package!r}) is None\n"
        "main()\n"
    )
    program.chmod(0o755)
    return program


@pytest.mark.long
@pytest.mark.needs("kcat")
@pytest.mark.parametrize("package", PACKAGES)
def test_broker_serves_clients_without_a_feature(package, tmp_path):
    source = tmp_path / "source"
    program = source_without(package, source)

    def run(*command, text_in=None):
        environment = {**os.environ, "PYTHONPATH": str(source)}
        done = subprocess.run(command, input=text_in, capture_output=True, text=True, env=environment, cwd=source)
        assert done.returncode == 0, done.stderr
        return done.stdout

    broker = SprawlServer(tmp_path / "broker", program=program)
    broker.environment = {"PYTHONPATH": str(source)}
    with broker:
        admin = sys.executable, "-m", "sprawl.admin.cli", "-b", broker.bootstrap
        run(*admin, "topic", "create", "orders")
        run("kcat", "-b", broker.bootstrap, "-P", "-t", "orders", text_in="one\ntwo\n")
        assert run("kcat", "-b", broker.bootstrap, "-C", "-t", "orders", "-e") == "one\ntwo\n"
        assert run(*admin, "alert", "list", "-o", "json").strip() == "[]"
