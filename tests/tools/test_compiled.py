"""Tests the bookkeeping of builds on two small modules. `compat_tests/compiled` tries the real build."""

import ast
import os
import re
import subprocess
import sys
import tomllib
from importlib.metadata import requires
from importlib.util import find_spec
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

from sprawl_protocol.primitives import let_other_threads_run
from tools import compiled, row_codec

TOP = Path(__file__).parents[2]


def test_every_listed_module_exists():
    for module in compiled.MODULES:
        path = module.replace(".", "/") + ".py"
        assert (TOP / path).exists() or (TOP / "protocol" / path).exists(), module


def test_librt_is_no_older_than_the_compiler_needs():
    """Compiled modules refuse a librt that has fewer functions than their compiler knew."""

    def oldest(requirements):
        (librt,) = [one for one in map(Requirement, requirements) if one.name == "librt"]
        return max(Version(bound.version) for bound in librt.specifier if bound.operator == ">=")

    project = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]
    assert oldest(project["dependencies"]) >= oldest(requires("mypy"))


def test_no_plain_class_inherits_from_a_compiled_one():
    """Such a class fails only when its first object is made. Class names are unique, so the source text tells."""
    classes = {}
    for root, package in ((TOP, "sprawl"), (TOP / "protocol", "sprawl_protocol"), (TOP, "tools")):
        for path in (root / package).rglob("*.py"):
            module = ".".join(path.relative_to(root).with_suffix("").parts)
            for name, bases in re.findall(r"^ *class (\w+)(?:\((.*?)\))?:", path.read_text(), re.MULTILINE):
                classes[name] = module, set(re.findall(r"\w+", bases))
    final = {
        name for name, (module, bases) in classes.items() if module in compiled.MODULES and "Protocol" not in bases
    }
    assert "Later" in final
    assert not [name for name, (module, bases) in classes.items() if bases & final and module not in compiled.MODULES]


def nodes_of_compiled_modules(kind):
    for module in compiled.MODULES:
        tree = ast.parse(Path(find_spec(module).origin).read_text())
        yield from ((module, node) for node in ast.walk(tree) if isinstance(node, kind))


def test_compiled_classes_have_only_bases_that_are_known_to_work():
    """An exception with a base class in plain Python compiles, and then crashes the garbage collector."""
    classes = [node for _, node in nodes_of_compiled_modules(ast.ClassDef)]
    bases = {ast.unparse(base).partition("[")[0] for node in classes for base in node.bases}
    tried = {
        "ApiHandlers",
        "Enum",
        "Exception",
        "Generic",
        "Mapping",
        "NamedTuple",
        "Protocol",
        "asyncio.BufferedProtocol",
    }
    assert bases - {node.name for node in classes} <= tried


def test_compiled_code_does_not_wait_while_it_handles_an_exception():
    """Other tasks would see this exception as theirs."""
    assert not [
        f"{module}:{node.lineno}"
        for module, statement in nodes_of_compiled_modules(ast.Try)
        for part in (*statement.handlers, *statement.finalbody)
        for node in ast.walk(part)
        if isinstance(node, ast.Await | ast.Yield | ast.YieldFrom | ast.AsyncFor | ast.AsyncWith)
    ]


def test_compiled_loops_reach_the_interpreter():
    assert let_other_threads_run.__module__ not in compiled.MODULES


@pytest.mark.parametrize(
    ("variable", "value", "reason"),
    [("SPRAWL_COMPILE", "0", "SPRAWL_COMPILE is 0"), ("CC", "/none", "no C compiler"), ("CC", "false", "headers")],
)
def test_an_obstacle_is_named_and_is_no_failure(variable, value, reason, monkeypatch, capsys):
    monkeypatch.delenv("SPRAWL_COMPILE", raising=False)
    monkeypatch.setenv(variable, value)
    monkeypatch.setattr(sys, "argv", ["compiled"])
    assert compiled.main() == 0
    printed = capsys.readouterr()
    assert printed.out == ""
    assert reason in printed.err


@pytest.mark.needs("compiler")
def test_no_edit_is_hidden_by_an_earlier_build(tmp_path):
    for folder in ("sprawl", "protocol/sprawl_protocol"):
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / "__init__.py").touch()
    (tmp_path / "sprawl/hot.py").write_text("from sprawl.cold import LIMIT\ndef limit() -> int:\n    return LIMIT\n")
    make = "from tools import compiled as c; c.MODULES[:] = ['sprawl.hot']; print(c.compiled_build(c.Path.cwd(), '0'))"

    def python(program, path):
        environment = os.environ | {"PYTHONPATH": str(path)}
        command = [sys.executable, "-P", "-c", program]
        return subprocess.check_output(command, cwd=tmp_path, env=environment, text=True).strip()

    for limit in (1, 2):  # the compiled module has a copy of this constant, although its own source stays the same
        (tmp_path / "sprawl/cold.py").write_text(f"from typing import Final\nLIMIT: Final = {limit}\n")
        build = python(make, TOP)
        assert python("from sprawl import hot; print(hot.limit(), hot.__file__[-3:])", build) == f"{limit} .so"
    assert python(make, TOP) == build
    assert not [*(tmp_path / "sprawl").rglob("*.so"), *(tmp_path / "protocol").rglob("*.so")]


def test_the_generated_rows_and_their_codec_are_current():
    for path, text in row_codec.generated().items():
        assert path.read_text() == text, "run python -m tools.row_codec"
