"""Plants a bug in the running program: one function is compiled anew with a few words of its source changed.

In: where, what words, and what instead. Out: nothing; the function is another from then on, in this process. It fails
loudly if the function is gone or does not read as it did: a planted bug that isn't there would pass for one that is
harmless.
"""

from __future__ import annotations

import ast
import asyncio
import importlib
import inspect
import linecache
import textwrap
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from types import FunctionType
from typing import Any

from tools.simulate.faults import FaultKind

_misfits: dict[str, str] = {}
"""Errors of planted functions, by their file names."""


class StaleMutantError(Exception):
    """The program has changed: the mutant must be written anew."""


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
    """Raises `StaleMutantError`. The code within the function is exchanged, so it does not matter who holds it."""
    with planted(mutant.also) if mutant.also is not None else nullcontext():
        function = _found(mutant)
        source = textwrap.dedent(inspect.getsource(function))
        if source.count(mutant.old) != 1:
            raise StaleMutantError(f"{mutant.name}: {mutant.where} has {mutant.old!r} {source.count(mutant.old)} times")
        namespace: dict[str, Any] = {}
        changed = f"from __future__ import annotations\n{source.replace(mutant.old, mutant.new)}"
        file = f"<mutant {mutant.name} of {mutant.where}>"
        linecache.cache[file] = (len(changed), None, changed.splitlines(keepends=True), file)  # for a second change
        code = compile(_watched(changed), file, "exec")
        function.__globals__.setdefault("asyncio", asyncio)  # changes use it, also in modules that do not
        function.__globals__["_note_misfit"] = _note_misfit
        exec(code, dict(function.__globals__), namespace)
        original, function.__code__ = function.__code__, _plain(namespace[function.__name__]).__code__
        try:
            yield
        finally:
            function.__code__ = original
            misfit = _misfits.pop(file, None)
        if misfit is not None:
            raise StaleMutantError(f"{mutant.name}: the change does not fit {mutant.where}: {misfit}")


def _watched(source: str) -> ast.Module:
    """Lets the function report names that are gone. Such an error fails a world too, but is not the planted bug."""
    module = ast.parse(source)
    (guard,) = ast.parse("try: pass\nexcept (AttributeError, NameError) as _error: _note_misfit(_error); raise").body
    function = module.body[-1]
    guard.body = function.body
    function.body = [guard]
    return module


def _note_misfit(error: AttributeError | NameError) -> None:
    trace = error.__traceback__
    is_of_none = isinstance(error, AttributeError) and error.obj is None
    if trace is not None and trace.tb_next is None and not is_of_none:
        _misfits[trace.tb_frame.f_code.co_filename] = str(error)


def _found(mutant: Mutant) -> FunctionType:
    module, _, path = mutant.where.partition(":")
    *classes, name = path.split(".")
    try:
        owner: Any = importlib.import_module(module)
        for each in classes:
            owner = getattr(owner, each)
        return _plain(vars(owner)[name])
    except (ImportError, AttributeError, KeyError) as problem:
        raise StaleMutantError(f"{mutant.name}: there is no {mutant.where}") from problem


def _plain(found: Any) -> FunctionType:
    if isinstance(found, property):
        found = found.fget
    found = inspect.unwrap(found)  # a decorator's wrapper has the same code with and without the bug
    assert isinstance(found, FunctionType), "only functions can be mutated"
    return found
