"""The entry point of a broker that runs under `sprawl.server.supervisor`: `python -m sprawl.server.child`.

The first line of standard input holds the broker's settings (`sprawl.base.config.members`). The supervisor keeps the
pipe open while it runs, and the broker stops when it closes.
"""

from __future__ import annotations

import os
import sys
from typing import Final

from sprawl.base.config.loading import Loaded
from sprawl.base.config.members import taken_over
from sprawl.base.runtime import collector
from sprawl.server.process import run

_STDIN: Final = 0


def main() -> int:
    """Runs the node and returns its exit code."""
    collector.defer_collection()
    line = b""  # read without a buffer, because the end of the pipe is awaited on the descriptor itself
    while not line.endswith(b"\n") and (piece := os.read(_STDIN, 65536)):
        line += piece
    if not line.endswith(b"\n"):
        return 1  # the supervisor ended before it sent the settings
    return run(Loaded(taken_over(line), ()), lifeline=_STDIN)


if __name__ == "__main__":
    sys.exit(main())
