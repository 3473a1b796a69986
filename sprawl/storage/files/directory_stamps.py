"""Stores the stamps that detect a stale copy of a data directory (`base/contract/stamps.py`).

The file has this directory's own stamps, and those that other brokers have presented.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from sprawl.base.contract.stamps import DirectoryPast, DirectoryStamp, ShownPast
from sprawl.base.contract.units import timestamp_text
from sprawl.base.reporting.repairs import FileRepairs
from sprawl.base.runtime import Runtime, SmallState
from sprawl.base.runtime.checksums import checksummed, read_if_readable, verified
from sprawl.base.runtime.tasks import shielded

log = logging.getLogger(__name__)

STAMPS_FILE: Final = "stamps"
_MAX_RUNS: Final = 32
_MAX_DIRECTORIES: Final = 256
_RUNS_SKIPPED: Final = 1_000_000
_HAS_STAMPS: Final = "has_stamps"
"""State key that distinguishes a deleted file from a copy of the directory that predates its first stamp."""


class _StampsFile(msgspec.Struct, frozen=True):
    past: DirectoryPast = DirectoryPast()
    witnessed: dict[str, DirectoryStamp] = {}
    running_at: tuple[str, int] | None = None
    published: dict[str, DirectoryStamp] = {}

    def pack(self) -> bytes:
        return checksummed(msgspec.json.encode(self))


def _read(runtime: Runtime, path: str) -> _StampsFile | None:
    """Returns None if the file is missing or damaged. Raises `OSError`."""
    body = verified(read_if_readable(runtime.files, path))
    return msgspec.json.decode(body, type=_StampsFile) if body else None


def _without_history(runtime: Runtime, past: DirectoryPast) -> _StampsFile:
    return _StampsFile(DirectoryPast(first_run=max(past.next_run + _RUNS_SKIPPED, runtime.clock.wall_ms())))


def forget_stamps(runtime: Runtime, directory: str) -> None:
    """Resets a stopped broker's stamps, so that other brokers accept its directory as current. Raises `OSError`."""
    path = f"{directory}/{STAMPS_FILE}"
    stored = _read(runtime, path) or _StampsFile()
    runtime.files.write_atomic(path, _without_history(runtime, stored.past).pack())


class DirectoryStamps:
    def __init__(
        self,
        runtime: Runtime,
        directory: str,
        directory_id: str,
        state: SmallState,
        repairs: FileRepairs,
        on_stale: Callable[[str], None],
    ) -> None:
        """Loads the stored stamps.

        `on_stale` receives the evidence that the directory is a stale copy. Raises `OSError`.
        """
        self._runtime = runtime
        self._path = f"{directory}/{STAMPS_FILE}"
        self.directory_id = directory_id
        self.on_stale = on_stale
        self._state = state
        self._stored = _read(runtime, self._path) or self._start_history(repairs)
        self.witnessed = dict(self._stored.witnessed)
        """The newest stamps of other nodes, by directory id."""
        self.published = dict(self._stored.published)
        """The newest stamps of this directory that the buckets have stored, by region."""
        self.running_at = self._stored.running_at
        """The broker's address, or None after a clean shutdown. It is the previous run's until the listeners open."""
        self.progress: Callable[[], object] = tuple
        """Returns a value that changes when the directory gets records or metadata."""
        self.newest: DirectoryStamp | None = None
        """The latest stamp that may be sent to other brokers, or None until this run has stored one."""
        self._stamped_progress: object = None
        self._store_task: asyncio.Task[None] | None = None
        self._is_failing = False

    def _start_history(self, repairs: FileRepairs) -> _StampsFile:
        if _HAS_STAMPS not in self._state and not self._runtime.files.exists(self._path):
            return _StampsFile()

        log.error(
            "%s is damaged or missing, so this start cannot detect whether the directory is an old copy. Check the "
            "disk",
            self._path,
        )
        repairs.record(STAMPS_FILE, "damaged or missing; started a new history")
        return _without_history(self._runtime, DirectoryPast())

    @property
    def past(self) -> DirectoryPast:
        return self._stored.past

    def check(self, stamp: DirectoryStamp | None, witness: str) -> bool:
        """Returns False, and stops the broker, if another broker has recorded a stamp that this directory lacks."""
        if stamp is None or self.past.has(stamp):
            return True
        own = f"is from {timestamp_text(self.past.stamps[-1].time_ms)}" if self.past.stamps else "is older"
        self.on_stale(
            f"{witness} has seen this directory's state from {timestamp_text(stamp.time_ms)}, but this copy {own}"
        )
        return False

    def witness(self, presented: ShownPast) -> DirectoryStamp | None:
        """Records another broker's latest stamp, unless that broker is a stale copy. Returns the effective stamp."""
        known = self.witnessed.pop(presented.directory_id, None)
        if presented.past.stamps and (known is None or presented.past.has(known)):
            known = presented.past.stamps[-1]

        if known is not None:
            self.witnessed[presented.directory_id] = known
        if len(self.witnessed) > _MAX_DIRECTORIES:
            del self.witnessed[next(iter(self.witnessed))]
        return known

    async def advance(self) -> None:
        """Stores other brokers' stamps, and a new local one if the directory has changed.

        On a full disk, the old ones stay.
        """
        await self._until_idle()
        progress = self.progress()
        stamp = self.newest if self.newest is not None and progress == self._stamped_progress else self._next_stamp()
        stamps = (*(own for own in self.past.stamps if own.run < stamp.run), stamp)[-_MAX_RUNS:]
        contents = _StampsFile(
            DirectoryPast(stamps, stamps[0].run), dict(self.witnessed), self.running_at, dict(self.published)
        )

        if contents != self._stored:
            self._store_task = asyncio.create_task(self._store(contents, progress), name="store the directory's stamp")
            await shielded(self._store_task)  # or an older write could overtake the next one

    async def close(self) -> None:
        await self._until_idle()
        if self.newest is not None:
            self.running_at = None
            await self.advance()

    def _next_stamp(self) -> DirectoryStamp:
        now_ms = self._runtime.clock.wall_ms()
        last = self.newest
        if last is None:
            return DirectoryStamp(self.past.next_run, self._runtime.token_bytes(8).hex(), 1, now_ms)
        return DirectoryStamp(last.run, last.token, last.tick + 1, now_ms)

    async def _until_idle(self) -> None:
        while self._store_task is not None and not self._store_task.done():
            await asyncio.wait({self._store_task})

    async def _store(self, contents: _StampsFile, progress: object) -> None:
        try:
            await self._runtime.in_disk_thread(partial(self._runtime.files.write_atomic, self._path, contents.pack()))
        except OSError as error:
            log.log(
                logging.DEBUG if self._is_failing else logging.WARNING,
                "cannot write %s, retrying: %s",
                self._path,
                error,
            )
            self._is_failing = True
            return

        self._is_failing = False
        self._state.setdefault(_HAS_STAMPS, True)
        self._stored = contents
        self._stamped_progress = progress
        self.newest = contents.past.stamps[-1]
