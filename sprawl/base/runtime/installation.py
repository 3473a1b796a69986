"""Detects whether `make start` is still installing an extra into this environment.

Like `build.py`, it describes the installed program rather than a node, so all nodes of a process share the answer.
`tools/environment.py` imports it before any library is installed.
"""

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
