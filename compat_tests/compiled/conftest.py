from __future__ import annotations

import os
from pathlib import Path

import pytest

from tools.compiled import SWITCH, TRAINED, compiled_build


@pytest.fixture(scope="session")
def build() -> Path:
    """The compiled build of this checkout. `make compat` has made it already."""
    return compiled_build(trained=os.environ.get(SWITCH) == TRAINED)
