"""Reports how to get an optional part of Sprawl, or that `make start` is still installing it."""

from __future__ import annotations

import fcntl
import sys
from pathlib import Path
from typing import Final

_INSTALLED_WITH_SQL: Final = ("sql", "tables", "schemas")


def installation_lock(extra: str) -> Path:
    """Returns the file that is locked while `extra` is being installed into this environment."""
    return Path(sys.prefix, "extras", f"{extra}.lock")


def is_installing(extra: str) -> bool:
    if extra not in _INSTALLED_WITH_SQL:
        return False
    try:
        with installation_lock("sql").open("rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except FileNotFoundError:
        return False
    except BlockingIOError:
        return True
    return False


def install_advice(extra: str) -> str:
    """Returns the next step for a user who lacks `extra`.

    The command has a path, because Sprawl is in no package registry: a package of its name there would be a stranger's.
    """
    if is_installing(extra):
        return "it is still being installed in the background, so retry in a few seconds"
    return f"pip install './sprawl[{extra}]', with the path of your clone or wheel"
