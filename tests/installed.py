"""Runs the installed commands."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from tools.harness.sprawl_server import SprawlServer

BIN = Path(sys.executable).parent
Start = Callable[..., SprawlServer]


def run(*command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [str(BIN / command[0]), *command[1:]], capture_output=True, text=True, timeout=30, check=False
    )
