from __future__ import annotations

from pathlib import Path

import pytest

from tools.compiled import compiled_build


@pytest.fixture(scope="session")
def build() -> Path:
    """The compiled build of this checkout. `make compat` has made it already."""
    return compiled_build()
