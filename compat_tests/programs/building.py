"""Builds the clients' programs. In: a client. Out: its program, to be called with arguments and the number of replicas
of new topics. A test is skipped where the program's packages can't be had."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from compat_tests.java_tools.jvm import shared
from tools.bench.kafka_dist import obtain
from tools.built_once import built_once

Program = Callable[[Sequence[str], int], subprocess.CompletedProcess[str]]

SECONDS = 100.0
_SOURCES = Path(__file__).resolve().parent
_CACHE = _SOURCES.parents[1] / ".cache" / "programs"


def build(client: str) -> Program:
    return _BUILDERS[client]()


def _java() -> Program:
    """All scenarios share a JVM."""
    jvm = shared(obtain())
    return lambda arguments, replicas: jvm.run("Scenarios", *arguments, str(replicas), seconds=SECONDS)


def _process(*command: str) -> Program:
    """Each call is a process of its own."""

    def call(arguments: Sequence[str], replicas: int) -> subprocess.CompletedProcess[str]:
        environment = {**os.environ, "REPLICAS": str(replicas)}
        return subprocess.run(
            [*command, *arguments], capture_output=True, text=True, timeout=SECONDS, check=False, env=environment
        )

    return call


def _go(name: str) -> Callable[[], Program]:
    def build_with_go(where: Path) -> None:
        done = _run(["go", "build", "-tags", name, "-ldflags=-s -w", "-o", str(where), "."], _SOURCES / "go")
        if done.returncode != 0 and any(each in done.stderr for each in ("dial tcp", "lookup", "toolchain")):
            pytest.skip(f"Go could not get the modules: {done.stderr.splitlines()[-1]}")
        assert done.returncode == 0, done.stderr

    def built() -> Program:
        sources = sorted((_SOURCES / "go").iterdir())
        return _process(str(built_once(_CACHE, sources, build_with_go, about=name) / "compat"))

    return built


def _node() -> Program:
    return _process("node", str(npm_installed(_SOURCES / "node") / "scenarios.js"))


def npm_installed(sources: Path) -> Path:
    """Returns a copy of a directory, with the packages that its `package.json` names."""
    if shutil.which("npm") is None:
        pytest.skip("npm is not installed")

    def install(where: Path) -> None:
        shutil.copytree(sources, where, dirs_exist_ok=True)
        done = _run(["npm", "install", "--no-audit", "--no-fund", "--no-package-lock", "--prefer-offline"], where)
        if done.returncode != 0:
            pytest.skip(f"npm could not get the packages of {sources.name}: {done.stderr.splitlines()[-1:]}")

    return built_once(_CACHE, sorted(sources.iterdir()), install)


def _run(command: list[str], where: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=where, capture_output=True, text=True, check=False)


_BUILDERS = {"java": _java, "franz": _go("franz"), "sarama": _go("sarama"), "node": _node}
