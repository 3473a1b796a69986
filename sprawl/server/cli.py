"""The entry point of the `sprawl` command. The commands are in `commands.py`."""

from __future__ import annotations

import signal
import sys

from sprawl.base.runtime import collector
from sprawl.server.commands import app


def main() -> None:
    if sys.argv[1:2] == ["start"]:
        _exit_on_signals()
        collector.defer_collection()
    else:
        collector.tune_for_command()
    app()


def _exit_on_signals() -> None:
    """Exits cleanly on SIGTERM until the node installs its own signal handlers.

    Process 1 of a container has no default signal handlers. Without this handler, a stop during the imports would be
    lost. It also unblocks signals that a parent has blocked (`deploy/docker/entrypoint.py`).
    """
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    if hasattr(signal, "pthread_sigmask"):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM, signal.SIGINT})


if __name__ == "__main__":
    main()
