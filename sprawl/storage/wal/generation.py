"""A log's generation, which is a random number that ties WAL entries to the log's current files.

The generation is stored in the name of an empty file in the partition's directory. A replay applies only entries of
that generation, so deleting the directory voids them. A log also voids them by removing the file before it truncates or
replaces a segment, which needs no free disk space.

A log starts a new generation on first use, and writes directly to its segments until the file is durable.
"""

from __future__ import annotations

import asyncio
import logging
import re
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable
from typing import Final

from sprawl.base.runtime import FileSystem, Runtime
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.volume import Volume
from sprawl_protocol.errors import ApiError

log_ = logging.getLogger(__name__)

GENERATION_BYTES: Final = 8
GENERATION_PREFIX: Final = "generation-"
_FILE_NAME: Final = re.compile(GENERATION_PREFIX + "([0-9a-f]{16})")
_RETRY_SECONDS: Final = 5.0


class LogGeneration:
    def __init__(
        self,
        runtime: Runtime,
        volume: Volume,
        disk: DiskWork,
        directory: str,
        log_id: bytes,
        sync_entries: Callable[[], Awaitable[None]],
    ) -> None:
        """Starts without a generation.

        `sync_entries` returns once all the log's entries are in fsynced segments, and raises `ApiError`.
        """
        self._runtime = runtime
        self._volume = volume
        self._disk = disk
        self._directory = directory
        self._log_id = log_id
        self._sync_entries = sync_entries
        self.key: bytes | None = None
        """Log ID and generation for new WAL entries, or None while the log must not use the WAL."""
        self.has_entries = False
        """True if a replay could write to the log's files."""
        self._lock = asyncio.Lock()
        self._begin_task: asyncio.Task[None] | None = None

    def begin_soon(self) -> None:
        if self._begin_task is None or self._begin_task.done():
            self._begin_task = asyncio.create_task(self._begin(), name="begin a generation")

    async def _begin(self) -> None:
        try:
            async with self._volume.background(is_urgent=True), self._lock:
                await self._void()
                generation = self._runtime.token_bytes(GENERATION_BYTES)
                await self._disk.run(_replace_generation, self._runtime.files, self._directory, generation)
                self.key = self._log_id + generation
        except (ApiError, OSError) as error:
            log_.warning("%s: cannot use the write-ahead log yet, so writes take longer: %s", self._directory, error)
        else:
            return
        await sleep(_RETRY_SECONDS)

    def distrust(self) -> None:
        """Ends an unused generation, whose file another program may have deleted. The repair voids a used one."""
        if not self.has_entries:
            self.key = None

    async def void(self) -> None:
        """Returns once no replay can modify the log's current files. Raises `ApiError`, `OSError`."""
        async with self._lock:
            await self._void()

    async def _void(self) -> None:
        if not self.has_entries:
            return

        self.key = None
        await self._sync_entries()
        remove_generations(self._runtime.files, self._directory)
        await self._sync_directory()
        self.has_entries = False

    async def _sync_directory(self) -> None:
        await self._runtime.in_disk_thread(lambda: self._runtime.files.sync_dir(self._directory))

    def close(self) -> None:
        self.key = None
        if self._begin_task is not None:
            self._begin_task.cancel()


def stored_generations(files: FileSystem, directory: str) -> list[bytes]:
    """Returns the stored generations: at most one, unless power failed while a new one started. Raises `OSError`."""
    return [bytes.fromhex(match[1]) for name in files.list(directory) if (match := _FILE_NAME.fullmatch(name))]


def remove_generations(files: FileSystem, directory: str) -> None:
    """Removes the generation files. The caller fsyncs the directory. Raises `OSError`."""
    for generation in stored_generations(files, directory):
        files.remove(_path(directory, generation))


def _replace_generation(files: FileSystem, directory: str, generation: bytes) -> None:
    """Durably replaces the directory's generation file. Raises `OSError`."""
    remove_generations(files, directory)
    files.open(_path(directory, generation), create=True).close()
    files.sync_dir(directory)


def _path(directory: str, generation: bytes) -> str:
    return f"{directory}/{GENERATION_PREFIX}{generation.hex()}"
