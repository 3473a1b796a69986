"""Records which logs a data directory has, and where each of them starts and ends.

Only a recorded decision deletes records. A log stores its new bounds here before it removes or shortens a file, so a
log that is missing, starts later or ends earlier than recorded is damaged.

Two files have the same gzip-compressed JSON, whose CRC-32 detects damage. They are overwritten in place, one after the
other, so that a crash leaves one of them intact and retention needs no free disk space. Without an intact copy, the
logs are accepted as they are found.
"""

from __future__ import annotations

import asyncio
import gzip
import logging
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from functools import partial
from typing import Final
from uuid import UUID

import msgspec

from sprawl.base.contract.replica_loss import AcceptedLoss
from sprawl.base.runtime import File, Runtime
from sprawl.base.runtime.interface import is_damage, is_full
from sprawl.base.runtime.tasks import shielded
from sprawl.storage.files.directories import DELETED, directory_name

log = logging.getLogger(__name__)

BOUNDS_DIRECTORY: Final = "log-bounds.do-not" + DELETED
"""Its suffix makes releases up to 0.8.0 remove it, which is necessary because they delete segments without a record."""
_COPIES: Final = ("bounds.json.gz", "bounds-copy.json.gz")


class TierEnd(msgspec.Struct, frozen=True, array_like=True, gc=False):
    offset: int
    leader_epoch: int
    """Epoch of the last record before `offset`."""


class LogBounds(msgspec.Struct, frozen=True, array_like=True, gc=False):
    topic_id: UUID
    partition: int
    topic: str | None
    """None while the log is retained for a deleted topic."""
    start: int
    """The log start offset. It is below `first_segment` if the oldest records are only in the cloud tier."""
    first_segment: int
    """Base offset of the oldest segment that the broker has not decided to delete."""
    end: int
    """The records below this offset were on stable storage. The log may have grown since."""
    was_compacted: bool = False
    """True if compaction has ever been enabled, so that the batches may differ from those of other replicas."""
    is_resetting: bool = False
    """True while the segments are being replaced by an empty one at `first_segment`."""
    is_tiered: bool = False
    """True if the cloud tier may have copies of the local segments."""
    tier_end: TierEnd | None = None
    """For `survey.py`: the cloud tier has all local records up to here, including some that are damaged."""
    is_sealed: bool = False
    """True if the log was closed cleanly at `end`, and has accepted no record since."""
    in_segments: int = 0
    """The records below this offset were in fsynced segments, so the write-ahead log is not needed for them."""
    is_rebuilding: bool = False
    """True while the segments are being replaced by those of a `RebuildPlan`."""
    lost_from: int | None = None
    """The log start offset before an accepted loss advanced it. The records in between have not expired."""
    accepted_loss: AcceptedLoss | None = None
    """The accepted losses that this log reflects. Followers copy the value, because any of them may lead later."""
    checked_epoch: int = 0
    """The leader epoch in which this follower has last compared `accepted_loss` with its leader's."""
    expired_until: int = 0
    """End of the last tombstone or marker that compaction has removed, here or in a leader that this log has copied."""
    epochs: tuple[tuple[int, int], ...] = ()
    """The newest leader epochs below `end`, each with its start offset.

    If the segments and the index are lost, they prove which records of other replicas belong to this log.
    """

    @property
    def local_start(self) -> int:
        """The first offset that must be on this disk."""
        return max(self.start, self.first_segment)


class BoundsFile:
    """The bounds of all logs. Changes are in memory until `store` writes them together."""

    def __init__(self, runtime: Runtime, directory: str, make_room: Callable[[], bool] = lambda: False) -> None:
        """Starts empty. `make_room` releases the disk reserve, and returns False if there is none."""
        self._runtime = runtime
        self._files = runtime.files
        self._root = directory
        self._directory = f"{directory}/{BOUNDS_DIRECTORY}"
        self._paths = [f"{self._directory}/{name}" for name in _COPIES]
        self._make_room = make_room
        self._bounds: dict[tuple[UUID, int], LogBounds] = {}
        self._version = 0
        self._stored_version = 0
        self._last_intact_path: str | None = None
        """The copy that was last read or written successfully. It may be the only one, so it is overwritten last."""
        self._has_durable_names = False
        self._write_task: asyncio.Task[OSError | None] | None = None

    def __iter__(self) -> Iterator[LogBounds]:
        return iter(list(self._bounds.values()))

    def get(self, topic_id: UUID, partition: int) -> LogBounds | None:
        return self._bounds.get((topic_id, partition))

    def replay_starts(self, clean_ends: Mapping[str, int]) -> dict[tuple[UUID, int], int | None]:
        """Returns the offset from which each log may need the write-ahead log, or None if it was closed cleanly.

        `clean_ends` has the contents of `clean-shutdown`. That file alone proves only that earlier records are synced,
        because it may be left over from an earlier copy of the directory. Nor does the seal alone prove a clean stop,
        because releases up to 0.9.0 append to a log without unsealing it.
        """
        starts: dict[tuple[UUID, int], int | None] = {}
        for key, bounds in self._bounds.items():
            clean_end = clean_ends.get(directory_name(bounds.topic or "", bounds.partition), -1)
            is_closed = bounds.is_sealed and clean_end == bounds.end
            starts[key] = None if is_closed else max(bounds.in_segments, min(clean_end, bounds.end))
        return starts

    def unseal_all(self) -> set[tuple[UUID, int]]:
        """Returns the logs that were sealed. None of them may accept a record before the next `store`."""
        sealed = {key for key, bounds in self._bounds.items() if bounds.is_sealed}
        for key in sealed:
            self.put(msgspec.structs.replace(self._bounds[key], is_sealed=False))
        return sealed

    def put(self, bounds: LogBounds) -> None:
        key = (bounds.topic_id, bounds.partition)
        if self._bounds.get(key) != bounds:
            self._bounds[key] = bounds
            self._version += 1

    def remove(self, topic_id: UUID, partition: int) -> None:
        if self._bounds.pop((topic_id, partition), None) is not None:
            self._version += 1

    def load(self) -> bool:
        """Reads the first intact copy. Returns False if a copy is damaged or torn. Blocks, and raises `OSError`."""
        if not self._files.exists(self._directory):
            return True

        first, second = map(self._read, self._paths)
        intact = second if first is None else first
        self._bounds = {(bounds.topic_id, bounds.partition): bounds for bounds in intact or ()}
        if first != second:
            self._version += 1
        if first is not None:
            self._last_intact_path = self._paths[0]
        if intact is None:
            log.warning("%s has no intact copy, so this start cannot detect missing segments", self._directory)
        return first is not None and second is not None

    def _read(self, path: str) -> list[LogBounds] | None:
        try:
            return msgspec.json.decode(gzip.decompress(self._files.read_bytes(path)), type=list[LogBounds])
        except FileNotFoundError, gzip.BadGzipFile, zlib.error, EOFError, msgspec.DecodeError:
            return None
        except OSError as error:
            if not is_damage(error):
                raise
            self._files.remove(path)  # a new file gets other sectors
            return None

    def check_files(self) -> None:
        """Makes the next `store` write the copies again if another program has removed one."""
        if self._bounds and not all(map(self._files.exists, self._paths)):
            self._version += 1

    async def store(self) -> None:
        """Makes all earlier changes durable. One write serves all callers. Raises `OSError`."""
        version = self._version
        while self._stored_version < version:
            if self._write_task is None or self._write_task.done():
                self._write_task = asyncio.create_task(self._write(), name="store the log bounds")
            if (error := await shielded(self._write_task)) is not None:
                raise error

    async def _write(self) -> OSError | None:
        """Writes both copies, and returns any error, because all callers may have been cancelled."""
        version = self._version
        text = msgspec.json.encode(list(self._bounds.values()))
        data = await self._runtime.in_disk_thread(lambda: gzip.compress(text, compresslevel=1, mtime=0))
        try:
            while not await self._write_copies(data):
                if not self._make_room():
                    await self._discard_copies()
                    break
        except OSError as error:
            return error
        self._stored_version = version
        return None

    async def _write_copies(self, data: bytes) -> bool:
        """Returns False if the disk is full. Raises `OSError`."""
        try:
            for path in sorted(self._paths, key=lambda path: path == self._last_intact_path):
                with closing(await self._runtime.in_disk_thread(partial(self._overwrite, path, data))) as file:
                    await file.sync()
                self._last_intact_path = path
            if not self._has_durable_names:
                await self._runtime.in_disk_thread(self._sync_names)
        except OSError as error:
            if not is_full(error):
                raise
            return False
        return True

    def _overwrite(self, path: str, data: bytes) -> File:
        """Writes one copy, padded with zeros that leave room to grow. The caller fsyncs and closes it."""
        if not self._files.exists(path):
            self._has_durable_names = False
            self._files.make_dirs(self._directory)

        file = self._files.open(path, create=True)
        try:
            file.write_at(0, data.ljust(file.size if file.size >= len(data) else 2 * len(data), b"\0"))
        except OSError:
            file.close()
            raise
        return file

    def _sync_names(self) -> None:
        self._files.sync_dir(self._directory)
        self._files.sync_dir(self._root)
        self._has_durable_names = True

    async def _discard_copies(self) -> None:
        """Removes bounds that cannot be updated, because they would prevent the deletions that free the disk."""

        def remove() -> None:
            if self._files.exists(self._directory):
                self._files.remove_tree(self._directory)
            self._files.sync_dir(self._root)

        if self._has_durable_names:
            log.error("%s: the disk is full, so missing segments go undetected until there is space", self._directory)
        self._has_durable_names = False
        await self._runtime.in_disk_thread(remove)
