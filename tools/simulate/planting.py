"""Plants a bug in the running program, by recompiling one function with a piece of its code replaced.

Comments and docstrings are ignored, so that editing them cannot affect a planted bug. If the function is gone, or its
code no longer contains the piece exactly once, planting fails, because a missing bug would look harmless.
"""

from __future__ import annotations

import ast
import asyncio
import importlib
import inspect
import io
import linecache
import textwrap
import tokenize
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from types import FunctionType
from typing import Any

from tools.simulate.faults import FaultKind

_name_errors: dict[str, str] = {}
"""Errors of planted functions, by their file names."""


class StaleMutantError(Exception):
    """The program has changed, so the planted bug no longer fits it."""


@dataclass(frozen=True, slots=True)
class Mutant:
    name: str
    where: str
    """Module and function: `sprawl.broker.partitions.replica:Replica.lead`."""
    old: str
    new: str
    kinds: tuple[FaultKind, ...] | None = None
    """Kinds of faults that reveal the bug; None: any."""
    world: Mapping[str, Any] = field(default_factory=dict)
    """Options of the worlds that reveal the bug soon, and their `workloads` and `seconds`."""
    also: Mutant | None = None
    """Another change that belongs to the bug."""
    beside: Mutant | None = None
    """A harmless change, such as a delay, that reveals the bug. Worlds must be clean with it alone."""
    story: str = "faults"


@contextmanager
def planted(mutant: Mutant) -> Iterator[None]:
    """Replaces the function's code object, so that existing references get the bug too. Raises `StaleMutantError`."""
    with planted(mutant.also) if mutant.also is not None else nullcontext():
        function = _target_function(mutant)
        source = _code_only(textwrap.dedent(inspect.getsource(function)))
        if source.count(mutant.old) != 1:
            raise StaleMutantError(f"{mutant.name}: {mutant.where} has {mutant.old!r} {source.count(mutant.old)} times")
        namespace: dict[str, Any] = {}
        changed = f"from __future__ import annotations\n{source.replace(mutant.old, mutant.new)}"
        file = f"<mutant {mutant.name} of {mutant.where}>"
        linecache.cache[file] = (len(changed), None, changed.splitlines(keepends=True), file)  # for a second change
        code = compile(_recording_name_errors(changed), file, "exec")
        function.__globals__.setdefault("asyncio", asyncio)  # changes use it, also in modules that do not
        function.__globals__["_record_misfit"] = _record_misfit
        exec(code, dict(function.__globals__), namespace)
        original, function.__code__ = function.__code__, _unwrapped(namespace[function.__name__]).__code__
        try:
            yield
        finally:
            function.__code__ = original
            misfit = _name_errors.pop(file, None)
        if misfit is not None:
            raise StaleMutantError(f"{mutant.name}: the change does not fit {mutant.where}: {misfit}")


def _code_only(source: str) -> str:
    """Removes comments and docstrings, and the lines that contain nothing else."""
    lines = dict(enumerate(source.splitlines(), 1))
    for token in tokenize.generate_tokens(io.StringIO(source).readline):
        if token.type == tokenize.COMMENT:
            number, column = token.start
            lines[number] = lines[number][:column].rstrip()
            if not lines[number]:
                del lines[number]

    for node in ast.walk(ast.parse(source)):
        is_definition = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
        if is_definition and ast.get_docstring(node) is not None:
            docstring = node.body[0]
            for number in range(docstring.lineno, docstring.end_lineno + 1):
                del lines[number]
            if len(node.body) == 1:
                lines[docstring.lineno] = " " * docstring.col_offset + "pass"
    return "".join(f"{line}\n" for _, line in sorted(lines.items()))


def _recording_name_errors(source: str) -> ast.Module:
    """Wraps a function to record any use of a missing name, which fails a run but is not the planted bug."""
    module = ast.parse(source)
    (guard,) = ast.parse("try: pass\nexcept (AttributeError, NameError) as _error: _record_misfit(_error); raise").body
    function = module.body[-1]
    guard.body = function.body
    function.body = [guard]
    return module


def _record_misfit(error: AttributeError | NameError) -> None:
    trace = error.__traceback__
    is_of_none = isinstance(error, AttributeError) and error.obj is None
    if trace is not None and trace.tb_next is None and not is_of_none:
        _name_errors[trace.tb_frame.f_code.co_filename] = str(error)


def _target_function(mutant: Mutant) -> FunctionType:
    module, _, path = mutant.where.partition(":")
    *classes, name = path.split(".")
    try:
        owner: Any = importlib.import_module(module)
        for each in classes:
            owner = getattr(owner, each)
        return _unwrapped(vars(owner)[name])
    except (ImportError, AttributeError, KeyError) as problem:
        raise StaleMutantError(f"{mutant.name}: there is no {mutant.where}") from problem


def _unwrapped(found: Any) -> FunctionType:
    if isinstance(found, property):
        found = found.fget
    found = inspect.unwrap(found)  # a decorator's wrapper has the same code with and without the bug
    assert isinstance(found, FunctionType), "only functions can be mutated"
    return found
