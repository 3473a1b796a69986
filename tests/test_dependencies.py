"""The shipped code imports only public modules of declared libraries (docs/inside/libraries.md)."""

from __future__ import annotations

import ast
import sys
import tomllib
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

TOP = Path(__file__).parents[1]


@pytest.fixture(scope="module")
def library_imports() -> set[str]:
    """Returns the dotted names that the shipped packages import from third-party libraries."""
    names = set()
    for path in (*TOP.glob("sprawl/**/*.py"), *TOP.glob("protocol/sprawl_protocol/**/*.py")):
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.Import):
                names.update(alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom) and not node.level:
                names.update(f"{node.module}.{alias.name}" for alias in node.names)
    # Only pytest itself imports the plugin.
    not_libraries = {"sprawl", "sprawl_protocol", "pytest", *sys.stdlib_module_names}
    return {name for name in names if name.partition(".")[0] not in not_libraries}


@pytest.mark.long
def test_no_private_name_is_imported_from_a_library(library_imports: set[str]) -> None:
    assert not {name for name in library_imports if "._" in f".{name}"}


@pytest.mark.long
def test_every_imported_library_is_declared(library_imports: set[str]) -> None:
    project = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    groups = (project["dependencies"], *(lines for extra, lines in extras.items() if extra != "dev"))
    declared = {canonicalize_name(Requirement(line).name) for group in groups for line in group}
    distributions = packages_distributions()
    packages = {name.partition(".")[0] for name in library_imports}
    assert "msgspec" in packages
    assert not {
        name for name in packages if declared.isdisjoint(map(canonicalize_name, distributions.get(name, [name])))
    }
