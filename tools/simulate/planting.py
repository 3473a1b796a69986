"""Plants a bug in the running program: one function is compiled anew with a few words of its source changed.

In: where, what words, and what instead. Out: nothing; the function is another from then on, in this process. It fails
loudly if the function is gone or does not read as it did: a planted bug that isn't there would pass for one that is
harmless.
"""

from __future__ import annotations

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


class StaleMutantError(Exception):
    """The program has changed: the mutant must be written anew."""


@dataclass(frozen=True, slots=True)
class Mutant:
    name: str
    where: str
    """Module and function: `sprawl.partitions.replica:Replica.lead`."""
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
        code = compile(changed, file, "exec")
        function.__globals__.setdefault("asyncio", asyncio)  # changes use it, also in modules that do not
        exec(code, dict(function.__globals__), namespace)
        original, function.__code__ = function.__code__, _plain(namespace[function.__name__]).__code__
        try:
            yield
        finally:
            function.__code__ = original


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
    assert isinstance(found, FunctionType), "only functions can be mutated"
    return found
