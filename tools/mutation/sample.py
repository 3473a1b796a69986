"""Draws mutations: negated conditions, off-by-one errors and dropped statements, evenly from all areas."""

from __future__ import annotations

import ast
import random
import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from itertools import chain, islice, zip_longest
from pathlib import Path
from typing import Final

AREAS: Final = {
    "log": ["storage/log/*.py"],
    "raft": ["cluster/raft/*.py"],
    "replication": ["broker/partitions/*.py"],
    "transactions": ["broker/transactions/*.py"],
    "groups": [f"broker/groups/{name}.py" for name in ("coordinator/*", "classic/*", "consumer/*", "offsets")],
    "authorizer": [f"base/security/{name}.py" for name in ("authorizer", "acl", "access")],
    "tier deletion": [
        "tiers/cleanup/*.py",
        "tiers/bucket/trash.py",
        "tiers/catalog/divergence.py",
        "tiers/upload/archiver.py",
        "tiers/upload/trimming.py",
    ],
}
_OTHER_BOUNDARY: Final = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}
_LOGGING: Final = re.compile(r"\w*log\w*\.(debug|info|warning|error|exception|critical)\(")


class MutationKind(StrEnum):
    NEGATED = "negated"
    OFF_BY_ONE = "off by one"
    DROPPED = "dropped"


@dataclass(frozen=True, slots=True)
class Mutation:
    path: Path
    kind: MutationKind
    original: ast.expr | ast.stmt
    replacement: ast.expr | ast.stmt

    def __str__(self) -> str:
        return f"{self.path}:{self.original.lineno} [{self.kind}] {ast.unparse(self.original)[:120]}"


def draw(seed: int, count: int) -> list[Mutation]:
    """Returns a sample that depends on the source, so the same seed gives another one after an edit."""
    strata: dict[tuple[str, MutationKind], list[Mutation]] = defaultdict(list)
    for area, patterns in AREAS.items():
        for pattern in patterns:
            paths = sorted(Path("sprawl").glob(pattern))
            assert paths, f"no file matches {pattern}"
            for mutation in chain.from_iterable(map(mutations_of, paths)):
                strata[area, mutation.kind].append(mutation)

    for (area, kind), mutations in strata.items():
        random.Random(f"{seed} {area} {kind}").shuffle(mutations)
    in_turns = chain.from_iterable(zip_longest(*strata.values()))
    return list(islice(filter(None, in_turns), count))


def mutations_of(path: Path) -> Iterator[Mutation]:
    for node in _mutable_nodes(ast.parse(path.read_text()), in_function=False):
        match node:
            case ast.If(test) | ast.IfExp(test) | ast.comprehension(ifs=[test]):
                yield Mutation(path, MutationKind.NEGATED, test, ast.UnaryOp(ast.Not(), test))
            case ast.Compare(left, [first, *others], right) if type(first) in _OTHER_BOUNDARY:
                comparison = ast.Compare(left, [_OTHER_BOUNDARY[type(first)](), *others], right)
                yield Mutation(path, MutationKind.OFF_BY_ONE, node, comparison)
            case ast.BinOp(left, ast.Add() | ast.Sub(), ast.Constant(1)):
                yield Mutation(path, MutationKind.OFF_BY_ONE, node, left)
            case ast.Expr(ast.Call() | ast.Await()) | ast.Assign([ast.Attribute() | ast.Subscript()]):
                yield Mutation(path, MutationKind.DROPPED, node, ast.Pass())
            case ast.AugAssign() | ast.Raise() | ast.Delete() | ast.Continue() | ast.Break() | ast.Return(None):
                yield Mutation(path, MutationKind.DROPPED, node, ast.Pass())


def _mutable_nodes(node: ast.AST, *, in_function: bool) -> Iterator[ast.AST]:
    """Yields the code of functions, without constructors, assertions, logging and the text of messages."""
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        if node.name not in ("__init__", "__repr__", "__str__"):
            for statement in node.body:
                yield from _mutable_nodes(statement, in_function=True)
        return

    is_logging = isinstance(node, ast.Expr) and _LOGGING.match(ast.unparse(node))
    if is_logging or isinstance(node, ast.Assert | ast.JoinedStr):
        return
    if in_function:
        yield node
    for child in ast.iter_child_nodes(node):
        yield from _mutable_nodes(child, in_function=in_function)
