"""Detects corrupt records on disk while other replicas still have intact copies.

The scrubber slowly reads and verifies every segment once per `sprawl.scrub.interval.ms`, and looks for deleted files
every minute. A damaged replica leaves the ISR and is repaired, just as if a client's read had found the damage. Each
log's index stores the time of the last complete check, so that a restart does not scrub all logs again.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import Final

from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.storage.cleanup.faults import confined_to
from sprawl.storage.cleanup.walking import IoThrottler, batches
from sprawl.storage.files.segment import Segment
from sprawl.storage.log.log import Log
from sprawl.storage.log.reading import ReadInvalidatedError
from sprawl_protocol.errors import ApiError

log_ = logging.getLogger(__name__)

_POLL_SECONDS: Final = 60.0
_LOGS_PER_ITERATION: Final = 64
"""Logs to check per event loop iteration. Each needs an index lookup, which totals 2 ms."""


@dataclass(frozen=True, slots=True)
class ScrubSettings:
    interval_ms: int
    """Interval between scrubs of a log; -1 disables the scrubber."""
    bytes_per_second: float


class Scrubber:
    def __init__(self, settings: ScrubSettings, clock: Clock, logs: Callable[[], Sequence[Log]]) -> None:
        self._settings = settings
        self._clock = clock
        self._logs = logs
        self._throttler = IoThrottler(lambda: settings.bytes_per_second)
        self.bytes_read = 0
        self.found_damaged = 0

    async def run(self) -> None:
        """Scrubs logs as they become due, until the broker stops."""
        interval_ms = self._settings.interval_ms
        if interval_ms < 0:
            await asyncio.Event().wait()

        poll_seconds = min(_POLL_SECONDS, interval_ms / 1000)
        async with asyncio.TaskGroup() as group:
            group.create_task(self._check_files(poll_seconds), name="check segment files")
            group.create_task(self._scrub_due_logs(poll_seconds), name="scrub segments")

    async def _check_files(self, poll_seconds: float) -> None:
        while True:
            await sleep(poll_seconds)
            async for log in cooperatively(self._logs(), _LOGS_PER_ITERATION):
                with confined_to(log, "the file check"):
                    try:
                        await log.damage.check_files()
                    except OSError as error:
                        log_.error("segment check: cannot restore the directory of %s: %s", log, error)

    async def _scrub_due_logs(self, poll_seconds: float) -> None:
        while True:
            await sleep(poll_seconds)
            async for log in cooperatively(self._logs(), _LOGS_PER_ITERATION):
                with confined_to(log, "the segment check"):
                    if self._clock.wall_ms() - log.index.scrubbed_ms() >= self._settings.interval_ms:
                        await self.scrub(log)

    async def scrub(self, log: Log) -> None:
        """Checks a log's segments. The first check skips the active one, which was just written or recovered."""
        if log.closed or log.failed is not None or log.damaged is not None:
            return

        try:
            for segment in log.segments.all[: None if log.index.scrubbed_ms() else -1]:
                await verify_segment(log, segment, self._throttler)
                self.bytes_read += segment.size
            log.index.mark_scrubbed(self._clock.wall_ms())
        except ApiError as damage:
            self.found_damaged += 1
            log_.error("segment check: damage found: %s", damage.message)
        except OSError as error:
            log_.error("segment check: %s cannot be read: %s", log, error)
        except ReadInvalidatedError, ValueError:
            return  # compacted, truncated or deleted meanwhile, so the next poll retries


async def verify_segment(log: Log, segment: Segment, throttler: IoThrottler | None = None) -> None:
    """Reads all batches of a segment. Raises like `batches`."""
    async for _ in batches(log, segment, throttler or IoThrottler(lambda: inf)):
        pass


async def verify_suspects(log: Log, base_offsets: Collection[int]) -> None:
    """Reads the segments that were damaged before a restart, which recovery may have skipped. Raises `OSError`."""
    for segment in list(log.segments):
        if segment.base_offset in base_offsets and segment.base_offset not in log.damaged_segments:
            with suppress(ApiError):  # the log has recorded the damage
                await verify_segment(log, segment)
