"""An import-linter contract: tests share code only through helper modules, and have one runner for simulated clusters.

A test module that others import cannot be renamed, split or read on its own. A test may still import another test
module to run one of its tests, which is how it shows that a planted bug is caught.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from importlinter import Contract, ContractCheck, fields, output

_RUNNER: Final = "tests/simulated_cluster.py"
_TEST_MODULE: Final = re.compile(r"(compat_)?tests(\.\w+)*\.test_\w+")
_CANDIDATE: Final = re.compile(r"import .*\btest_|\.test_|^    test_|SimulatedCluster\(", re.MULTILINE)
"""Selects the few files that are worth parsing."""


def violations(path: str, source: str) -> Iterator[str]:
    """Yields a message for each helper that `source` takes from a test module, and for a runner of its own."""
    if not _CANDIDATE.search(source):
        return
    nodes = list(ast.walk(ast.parse(source)))

    for line, name in _imported_names(nodes):
        module, _, member = name.rpartition(".")
        if _TEST_MODULE.fullmatch(module) and not member.startswith("test_"):
            yield f"{path}:{line} uses {name}: import it from a module that is not named test_*.py, or move it to one"

    calls = {node.func.id for node in nodes if isinstance(node, ast.Call) and isinstance(node.func, ast.Name)}
    if {"Simulation", "SimulatedCluster"} <= calls and path != _RUNNER:
        yield f"{path} runs a simulated cluster by itself: use run_cluster from {_RUNNER}"


def _imported_names(nodes: list[ast.AST]) -> Iterator[tuple[int, str]]:
    """Yields the line and the full name of each import, and of each attribute that is read from one."""
    full_names = {}
    for node in nodes:
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            for alias in node.names:
                full_names[alias.asname or alias.name] = prefix + alias.name
                yield node.lineno, prefix + alias.name
    for node in nodes:
        if isinstance(node, ast.Attribute) and (owner := full_names.get(ast.unparse(node.value))):
            yield node.lineno, f"{owner}.{node.attr}"


class HelpersAreShared(Contract):
    folders = fields.ListField(subfield=fields.StringField())

    def check(self, graph: Any, verbose: bool) -> ContractCheck:
        paths = sorted(path for folder in self.folders for path in Path(folder).rglob("*.py"))
        messages = [message for path in paths for message in violations(path.as_posix(), path.read_text("utf-8"))]
        return ContractCheck(kept=not messages, metadata={"messages": messages})

    def render_broken_contract(self, check: ContractCheck) -> None:
        for message in check.metadata["messages"]:
            output.print_error(message)
