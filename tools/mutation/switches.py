"""Imports modules with each mutation behind a switch, so that no file changes and one import serves all mutations."""

from __future__ import annotations

import ast
import copy
import mmap
from collections.abc import Mapping, Sequence, Set
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import ModuleType
from typing import Final

from tools.mutation.sample import Mutation

_SWITCH: Final = "_is_mutated"


class MutationSwitches(MetaPathFinder):
    """Must be first in `sys.meta_path` before a mutated module is imported."""

    def __init__(self, mutations: Mapping[int, Mutation]) -> None:
        self.enabled: Set[int] = frozenset()
        self._by_file: dict[Path, dict[int, Mutation]] = {}
        for number, mutation in mutations.items():
            self._by_file.setdefault(mutation.path.resolve(), {})[number] = mutation
        self._reached = mmap.mmap(-1, max(mutations) + 1)
        """One flag per mutation, shared with forked processes."""

    def is_enabled(self, number: int) -> bool:
        self._reached[number] = 1
        return number in self.enabled

    def was_reached(self, number: int) -> bool:
        return bool(self._reached[number])

    def reset_reached(self) -> None:
        self._reached[:] = bytes(len(self._reached))

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        spec = PathFinder.find_spec(fullname, path, target)
        if spec is None or spec.origin is None or not (mutations := self._by_file.get(Path(spec.origin).resolve())):
            return None
        spec.loader = _MutatingLoader(fullname, spec.origin, mutations, self)
        return spec


class _MutatingLoader(SourceFileLoader, ast.NodeTransformer):
    def __init__(self, name: str, path: str, mutations: Mapping[int, Mutation], switches: MutationSwitches) -> None:
        super().__init__(name, path)
        self._mutations = mutations
        self._switches = switches

    def exec_module(self, module: ModuleType) -> None:
        tree = ast.fix_missing_locations(self.visit(ast.parse(Path(self.path).read_text())))
        assert isinstance(tree, ast.Module)
        setattr(module, _SWITCH, self._switches.is_enabled)
        exec(compile(tree, self.path, "exec", dont_inherit=True), vars(module))

    def visit(self, node: ast.AST) -> ast.AST:
        result = self.generic_visit(node)
        for number, mutation in self._mutations.items():
            if _position(mutation.original) == _position(node):
                result = ast.copy_location(_switched(number, copy.deepcopy(mutation.replacement), result), node)
        return result


def _switched(number: int, replacement: ast.AST, original: ast.AST) -> ast.AST:
    switch = ast.Call(ast.Name(_SWITCH, ast.Load()), [ast.Constant(number)], [])
    if isinstance(replacement, ast.stmt) and isinstance(original, ast.stmt):
        return ast.If(switch, [replacement], [original])
    assert isinstance(replacement, ast.expr)
    assert isinstance(original, ast.expr)
    return ast.IfExp(switch, replacement, original)


def _position(node: ast.AST) -> tuple[object, ...]:
    return type(node), *(getattr(node, name, None) for name in ("lineno", "col_offset", "end_lineno", "end_col_offset"))
