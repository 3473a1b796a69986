"""Stores the end offsets of cleanly closed logs, by directory name.

The file is written once everything is on stable storage, and durably removed before any log is opened. Recovery neither
reads nor fsyncs a log whose checkpoint confirms its entry. The functions block on the disk.
"""

from __future__ import annotations

import json
import logging
from typing import Final

from sprawl.base.runtime import FileSystem
from sprawl.base.runtime.checksums import read_if_readable

log = logging.getLogger(__name__)

_FILE: Final = "clean-shutdown"


def write_clean_shutdown(files: FileSystem, root: str, ends: dict[str, int]) -> None:
    try:
        files.write_atomic(f"{root}/{_FILE}", json.dumps(ends).encode())
    except OSError as error:
        log.warning("cannot record the clean shutdown, so the next start takes longer: %s", error)


def remove_clean_shutdown(files: FileSystem, root: str) -> None:
    """Removes the file, because it is valid only once. The caller fsyncs `root`. Raises `OSError`."""
    if files.exists(f"{root}/{_FILE}"):
        files.remove(f"{root}/{_FILE}")


def read_clean_shutdown(files: FileSystem, root: str) -> dict[str, int]:
    """Returns the log ends that the last shutdown stored. Raises `OSError`."""
    try:
        found = json.loads(read_if_readable(files, f"{root}/{_FILE}"))
    except ValueError:
        return {}
    return {name: end for name, end in found.items() if type(end) is int} if isinstance(found, dict) else {}
