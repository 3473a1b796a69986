"""Imports modules in a thread while the node serves its clients.

The event loop and the thread share one interpreter, which the loop must win back after each system call. So a produce
request beside a plain import takes 3 to 10 ms. Here the import pauses between its steps if another thread has run, and
a request seldom meets more than one step. A node without requests imports without pauses.

A trace function could pause more often, but slows all threads from Python 3.12 on.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Sequence
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec, SourceFileLoader
from types import CodeType, ModuleType
from typing import Final

from sprawl.runtime.turns import REQUEST_SECONDS, InThread, interruptible

_NOTICED_SECONDS: Final = 0.000005
"""CPU time of a thread that only wakes. Reading two clocks takes less."""


async def import_in_thread(in_thread: InThread, module: str) -> None:
    """Imports a module that most nodes never need."""
    await in_thread(partial(_FINDER.import_module, module))


class _PausingFinder(threading.local):
    """Gives the modules of its `import_module` a loader that pauses. `find_spec` itself must not pause, because
    Python holds the lock of all imports meanwhile."""

    _seen: float | None = None
    """CPU time of the other threads after the last step."""

    def import_module(self, name: str) -> None:
        if self not in sys.meta_path:
            sys.meta_path.insert(0, self)  # stays, because an import in another thread would then skip a finder
        self._seen = _cpu_time_of_others()
        try:
            interruptible(partial(import_module, name))
        finally:
            self._seen = None

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if self._seen is None:
            return None
        others = (each for each in sys.meta_path if each is not self and hasattr(each, "find_spec"))  # optional in 3.11
        spec = next(filter(None, (each.find_spec(name, path, target) for each in others)), None)
        if spec is not None and type(spec.loader) is SourceFileLoader:
            spec.loader = _PausingLoader(name, spec.loader.path)
        return spec

    def give_way(self) -> None:
        if self._seen is not None:
            if _cpu_time_of_others() - self._seen > _NOTICED_SECONDS:
                time.sleep(REQUEST_SECONDS)
            self._seen = _cpu_time_of_others()


class _PausingLoader(SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType | None:
        _FINDER.give_way()
        code = super().get_code(fullname)
        _FINDER.give_way()
        return code

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        _FINDER.give_way()


def _cpu_time_of_others() -> float:
    return time.process_time() - time.thread_time()


_FINDER: Final = _PausingFinder()
