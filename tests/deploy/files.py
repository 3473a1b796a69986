"""Locates the files in `deploy`, and runs the container's entry point."""

from __future__ import annotations

import importlib.util
from pathlib import Path
from types import ModuleType

TOP = Path(__file__).parents[2]
DEPLOY = TOP / "deploy"


def entrypoint() -> ModuleType:
    spec = importlib.util.spec_from_file_location("entrypoint", DEPLOY / "docker/entrypoint.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
