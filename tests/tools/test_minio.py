"""`make minio` installs no packages."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_the_builder_needs_no_packages() -> None:
    subprocess.run([sys.executable, "-S", "-c", "import tools.minio"], cwd=ROOT, check=True, timeout=60)
