"""Builds the clients' programs. In: a client. Out: its program, to be called with arguments and the number of replicas
of new topics. A test is skipped where the program's packages can't be had."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from compat_tests.java_tools.jvm import shared
from tools.bench.kafka_dist import KafkaDist, copy_dependencies, obtain
from tools.emulators import QUICK_GO_BUILD
from tools.harness.built_once import built_once

Program = Callable[[Sequence[str], int], subprocess.CompletedProcess[str]]

SECONDS = 100.0
_SOURCES = Path(__file__).resolve().parent
_CACHE = _SOURCES.parents[1] / ".cache" / "programs"
_SPRING = {"org.springframework.kafka:spring-kafka": "4.2.0"}
_JUNIT = {"org.junit.platform:junit-platform-console-standalone": "1.14.4"}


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
    return lambda: _process(str(go_program(name)))


def go_program(name: str) -> Path:
    def build_with_go(where: Path) -> None:
        _run_go(["build", "-tags", name, *QUICK_GO_BUILD, "-o", str(where), "."], _SOURCES / "go")

    return built_once(_CACHE, sorted((_SOURCES / "go").iterdir()), build_with_go, about=name) / "compat"


def old_kafka_python() -> Path:
    """Returns a directory for PYTHONPATH with kafka-python 2.0.2. Its copy of six is too old for this Python."""
    requirements = ["kafka-python==2.0.2", "six==1.17.0"]

    def install(where: Path) -> None:
        done = _run([sys.executable, "-m", "pip", "install", "--no-deps", "--target", str(where), *requirements], where)
        if done.returncode != 0:
            pytest.skip(f"pip could not get {requirements}: {done.stderr.splitlines()[-1:]}")
        (where / "six.py").replace(where / "kafka/vendor/six.py")

    return built_once(_CACHE, (), install, about=str(requirements))


def spring_classpath() -> str:
    home = built_once(_CACHE, (), lambda where: copy_dependencies(where, _SPRING, transitive=True), about=str(_SPRING))
    return f"{home}/libs/*"


def go_test_program(source: Path) -> Path:
    """Returns the program that runs a file of Go tests, built with the modules of the clients' programs."""
    files = [source, _SOURCES / "go" / "go.mod", _SOURCES / "go" / "go.sum"]

    def compile_tests(where: Path) -> None:
        for file in files:
            shutil.copy(file, where)
        _run_go(["test", "-c", "-vet=off", *QUICK_GO_BUILD, "-o", "tests"], where)

    return built_once(_CACHE, files, compile_tests) / "tests"


def _run_go(arguments: list[str], where: Path) -> None:
    if shutil.which("go") is None:
        pytest.skip("Go is not installed")
    done = _run(["go", *arguments], where)
    if done.returncode != 0 and any(sign in done.stderr for sign in ("dial tcp", "lookup", "toolchain")):
        pytest.skip(f"Go could not get the modules: {done.stderr.splitlines()[-1]}")
    assert done.returncode == 0, done.stderr


def junit_classes(source: Path, kafka: KafkaDist) -> Path:
    """Returns a directory with a compiled JUnit test and JUnit's jar. Raises `KafkaUnavailableError`."""

    def compile_test(where: Path) -> None:
        (jar,) = copy_dependencies(where, _JUNIT, transitive=False)
        shutil.move(jar, where)
        compiler = [kafka.java, "-XX:TieredStopAtLevel=1", "-m", "jdk.compiler/com.sun.tools.javac.Main", "-proc:none"]
        classpath = os.pathsep.join(map(str, [where / jar.name, *(kafka.home / "libs").glob("*.jar")]))
        done = _run([*compiler, "-cp", classpath, "-d", str(where), str(source)], where)
        assert done.returncode == 0, done.stderr

    return built_once(_CACHE, [source], compile_test, about=f"{_JUNIT} {kafka.version}")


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
