"""Runs `sprawl` for `make start` and `make demo`, and finishes the installation in the background.

This process becomes `sprawl`, so signals and the exit code need no forwarding. `start` uses the compiled build if one
matches the sources, and never waits for it. A background process installs the SQL extra and compiles the build for the
next start. It ends together with `sprawl`, however that ends, and the next start repeats an unfinished step.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import sysconfig
import threading
import time
import traceback
from pathlib import Path
from typing import Final, NoReturn

from tools.compiled import SWITCH, existing_build, obstacle
from tools.environment import InstallError, ensure_extra

_COMPILER_DELAY_SECONDS: Final = 5.0
"""Leaves the first seconds to the broker's startup, and keeps the compiler's messages below the summary."""
_LOWEST_PRIORITY: Final = 19


def main() -> NoReturn:
    is_broker = sys.argv[1:2] == ["start"]
    build = existing_build() if is_broker and os.environ.get(SWITCH) != "0" else None
    _start_background_setup(compiles=is_broker and build is None)
    if build is not None:
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (str(build), os.environ.get("PYTHONPATH"))))
    program = Path(sysconfig.get_path("scripts"), "sprawl")
    os.execv(program, [program, *sys.argv[1:]])


def _start_background_setup(*, compiles: bool) -> None:
    lifeline, held_by_sprawl = os.pipe()
    if child := os.fork():
        os.waitpid(child, 0)
        os.close(lifeline)
        os.set_inheritable(held_by_sprawl, True)
        return
    try:
        os.close(held_by_sprawl)
        os.setpgid(0, 0)
        if os.fork() == 0:  # a second fork, because `sprawl` would not reap a child that it did not start
            _detach_from_terminal()
            threading.Thread(target=_end_with_sprawl, args=(lifeline,), daemon=True).start()
            os.nice(_LOWEST_PRIORITY)
            _finish_setup(compiles=compiles)
    except Exception:  # noqa: BLE001 - a forked child must never return into `main`
        traceback.print_exc()
    finally:
        os._exit(0)


def _detach_from_terminal() -> None:
    """A background process group would be stopped if it read from the terminal, or wrote to it with `stty tostop`."""
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    signal.signal(signal.SIGTTOU, signal.SIG_IGN)


def _end_with_sprawl(lifeline: int) -> None:
    os.read(lifeline, 1)  # returns when the last process of `sprawl` has exited
    os.killpg(0, signal.SIGTERM)


def _finish_setup(*, compiles: bool) -> None:
    try:
        if ensure_extra("sql"):
            _report("SQL, tables and schemas are installed.")
        if compiles:
            time.sleep(_COMPILER_DELAY_SECONDS)
            _compile()
    except InstallError as error:
        _report(f"The background installation is incomplete, because {error}. The next `make start` retries it.")


def _compile() -> None:
    if reason := obstacle():
        _report(f"The data path stays uncompiled, because {reason}.")
        return
    ensure_extra("compile")
    if subprocess.run([sys.executable, "-m", "tools.compiled"], stdout=subprocess.DEVNULL, check=False).returncode == 0:
        _report("The compiled build is ready. The next `make start` uses it.")


def _report(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


if __name__ == "__main__":
    main()
