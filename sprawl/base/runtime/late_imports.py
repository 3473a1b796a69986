"""Imports a module in a thread, so that the event loop keeps serving clients."""

from __future__ import annotations

from functools import partial
from importlib import import_module

from sprawl.base.runtime.cooperative import InThread


async def import_in_thread(in_thread: InThread, module: str) -> None:
    """Imports a module that most nodes never need."""
    await in_thread(partial(import_module, module))
