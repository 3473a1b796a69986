"""Stores when this broker last had all committed metadata, for the plan of `recover-quorum`.

An idle cluster writes no metadata, so the log does not show this. The file is not fsynced, so after a power failure its
time may be too early or missing, but never too late.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from contextlib import closing
from functools import partial
from typing import Final

from crc32c import crc32c

from sprawl.base.runtime import FileSystem, Runtime
from sprawl.base.runtime.checksums import read_if_readable
from sprawl.cluster.raft.quorum import MetadataQuorum

log = logging.getLogger(__name__)

_FILE: Final = "last-contact"
_INTERVAL_SECONDS: Final = 5.0
_MAX_BYTES: Final = 4000
_DIGITS: Final = 16


async def persist_last_contact(quorum: MetadataQuorum, runtime: Runtime, directory: str) -> None:
    """Stores the time periodically until cancelled. A single-broker cluster writes nothing."""
    clock = runtime.clock
    recorded = None
    while True:
        await sleep(_INTERVAL_SECONDS)
        current_at = quorum.current_at
        if current_at is None or current_at == recorded or len(quorum.image.brokers) < 2:
            continue

        time_ms = clock.agreed_ms() - int((clock.monotonic() - current_at) * 1000)
        try:
            await runtime.in_thread(partial(_append, runtime.files, f"{directory}/{_FILE}", time_ms))
            recorded = current_at
        except OSError as error:
            log.debug("cannot write %s, retrying: %s", _FILE, error)


def last_contact_ms(files: FileSystem, directory: str) -> int:
    """Returns the stored time, or 0 if there is none. Raises `OSError`."""
    lines = read_if_readable(files, f"{directory}/{_FILE}").splitlines(keepends=True)
    return next((int(line[:_DIGITS]) for line in reversed(lines) if line == _checksummed_line(line[:_DIGITS])), 0)


def _append(files: FileSystem, path: str, time_ms: int) -> None:
    with closing(files.open(path, create=True)) as file:
        if file.size > _MAX_BYTES:
            file.truncate(0)
        file.append([_checksummed_line(b"%0*d" % (_DIGITS, time_ms))])


def _checksummed_line(digits: bytes) -> bytes:
    return b"%s %08x\n" % (digits, crc32c(digits))
