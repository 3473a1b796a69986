"""Writes a broker's journal as numbered objects, each with a conditional put.

It reports stored batches through `LogFlusher.stored`, which advances the high watermark and completes the requests.

- An object is closed `interval` after the previous one, or when it is full. The first record after a pause therefore
  does not wait, and the number of requests is independent of the number of partitions.
- Several objects are written concurrently, but acknowledged in order, so that a successor finds all acknowledged
  records before the first free number.
- A number never changes its content. After a lost response, the same bytes are written again, and compared with any
  existing object.
- A seal at the number means that another broker has ended this journal, and nothing more is stored (`sealed`).
- After a put, the broker acknowledges only while it holds the leader lease, because a store may violate its conditions,
  and a broker may have been paused until the seal was deleted.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, Self

from crc32c import crc32c

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.runtime import Buffer, Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.pauses import backoff_delay, wait_for_event
from sprawl.base.runtime.tasks import cancel_all, shielded, until_first_ends
from sprawl.storage.log.log import Log
from sprawl.tiers.diskless.objects import JournalHeader, JournalPart, key_of, start_key
from sprawl.tiers.diskless.sections import JournalSection
from sprawl.tiers.objects.contract import Policy
from sprawl.tiers.objects.deletion import ConfirmHistory, delete_objects
from sprawl.tiers.objects.errors import Corrupt, NotFound, PreconditionFailed, StoreError
from sprawl.tiers.objects.store import ObjectStore
from sprawl_protocol.errors import ApiError

log_ = logging.getLogger(__name__)

JOURNAL_POLICY: Final = Policy(deadline=15.0, attempt=3.0, max_pause=1.0)
"""Retries quickly, because producers wait for these requests."""
_AT_ONCE: Final = 4
"""Objects that are put at the same time."""
_TOGETHER: Final = 64
"""Objects that are deleted together."""
_SECTIONS_PER_ITERATION: Final = 64
"""Sections to drain per event loop iteration, which takes 2 ms."""
_FIRST_LATENCY: Final = 0.2
_LONG: Final = 3.0
"""A put without a response is resent after this multiple of the usual latency."""
_MIN_WAIT: Final = 0.05
_MIN_PAUSE: Final = 0.1
_MAX_PAUSE: Final = 1.0


@dataclass(frozen=True, slots=True)
class JournalLimits:
    interval: float
    """Seconds between two objects."""
    object_bytes: int
    unstored_bytes: int

    @classmethod
    def of(cls, config: BrokerConfig) -> Self:
        return cls(
            config.diskless_append_commit_interval_ms / 1000,
            config.diskless_append_buffer_max_bytes,
            config.sprawl_diskless_unstored_bytes,
        )


@dataclass(slots=True, eq=False)
class StoredObjects:
    """A summary of consecutive objects. Tracking every part would take a gigabyte with thousands of partitions."""

    first: int
    end: int
    """Exclusive."""
    parts: dict[int, JournalPart] = field(default_factory=dict)
    """The last part of each section."""
    stored_at: float = 0.0
    """Monotonic time of the last one."""


@dataclass(slots=True)
class _Object:
    header: JournalHeader
    data: bytes
    sections: tuple[JournalSection, ...]
    """The sections of the header's parts."""
    closed_at: float
    """Monotonic."""


class JournalWriter:
    def __init__(
        self,
        journal: str,
        store: ObjectStore,
        runtime: Runtime,
        limits: JournalLimits,
        until_sure: Callable[[], Awaitable[None]],
        is_in_bucket: Callable[[str], Awaitable[bool]],
    ) -> None:
        """Creates the writer of a new journal.

        `until_sure` waits until it is certain that no other broker leads this broker's partitions. `is_in_bucket`
        returns whether a newly written object is in the cluster's bucket, or raises `StoreError`.
        """
        self._is_in_bucket = is_in_bucket
        self.journal = journal
        self.sealed = asyncio.Event()
        self.unstored_bytes = 0
        self.half_empty = asyncio.Event()
        """Takeovers wait for it before they add records, so that producers of other partitions have room."""
        self.half_empty.set()
        self.failing_since: float | None = None
        """Monotonic time since which the store has taken no object; None if it works."""
        self.open_bytes = 0
        """Bytes that were written to the logs since large segments were last closed."""
        self.puts = 0
        self.latency = 0.0
        """Seconds that the last object took."""
        self._usual_latency = _FIRST_LATENCY
        self._store = store
        self._runtime = runtime
        self._limits = limits
        self._until_sure = until_sure
        self._waiting: dict[JournalSection, None] = {}
        """Sections with records that are in no object yet."""
        self._unclosed_bytes = 0
        self._changed = asyncio.Event()
        self._full = asyncio.Event()
        """Set when there is enough for an object."""
        self._slots = asyncio.Semaphore(_AT_ONCE)
        self._under_way: deque[tuple[_Object, asyncio.Task[bool]]] = deque()
        self._put = asyncio.Event()
        self._closing = asyncio.Lock()
        """Held while an object is being closed."""
        self._settled = asyncio.Condition()
        self.next_number = 0
        self._next_stored = 0
        self._kept: deque[StoredObjects] = deque()
        """Stored objects that partitions need, in the order of their numbers."""
        self._unneeded: deque[tuple[float, StoredObjects]] = deque()
        """Objects below `start`, and since when they are not needed."""

    @property
    def kept(self) -> int:
        """Returns the number of stored objects that partitions need."""
        return sum(each.end - each.first for each in self._kept)

    @property
    def waiting_seconds(self) -> float:
        """Returns the time for which the oldest unstored object waits for the store; 0 if none does."""
        return self._runtime.clock.monotonic() - self._under_way[0][0].closed_at if self._under_way else 0.0

    # -- sections -----------------------------------------------------------------------------------------------

    @property
    def full(self) -> bool:
        """True while so many records wait for the store that producers must wait, too."""
        return self.unstored_bytes >= self._limits.unstored_bytes

    def begin(self, number: int, log: Log, unreadable: Callable[[ApiError], None] | None = None) -> JournalSection:
        """Starts a section at the log end offset.

        `number` must exceed those of this broker's earlier sections. For `unreadable`, see `JournalSection`.
        """
        section = JournalSection(self.journal, number, log, unreadable)
        log.flusher.unstored = partial(self._written, section)
        return section

    def _written(self, section: JournalSection) -> None:
        """Handles new batches in the log's file."""
        if section.ended:
            return
        grown = section.grown()
        section.unstored_bytes += grown
        self._count_unstored(grown)
        self._unclosed_bytes += grown
        self.open_bytes += grown
        self._waiting[section] = None
        self._changed.set()
        if self._unclosed_bytes >= self._limits.object_bytes:
            self._full.set()

    def end(self, section: JournalSection) -> None:
        """Stops accepting the partition's records, and drops those that are not in an object yet."""
        section.ended = True
        self._waiting.pop(section, None)
        self._count_unstored(-section.unstored_bytes)
        section.unstored_bytes = 0

    def _count_unstored(self, grown: int) -> None:
        self.unstored_bytes += grown
        if self.unstored_bytes < self._limits.unstored_bytes // 2:
            self.half_empty.set()
        else:
            self.half_empty.clear()

    async def settled(self) -> int:
        """Waits until all objects closed so far are stored. Returns the number of the next one."""
        async with self._closing:  # the object that is being closed may have records of a section that has ended
            number = self.next_number
        async with self._settled:
            await self._settled.wait_for(lambda: self._next_stored >= number or self.sealed.is_set())
        return number

    # -- closing objects ----------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Writes objects until the journal is sealed."""
        closing = asyncio.create_task(self._close_objects(), name="journal objects")
        acknowledging = asyncio.create_task(self._acknowledge(), name="journal answers")
        try:
            await until_first_ends(closing, acknowledging)
        finally:
            await cancel_all((closing, acknowledging, *(putting for _, putting in self._under_way)))

    async def _close_objects(self) -> None:
        clock, last = self._runtime.clock, float("-inf")
        while True:
            await self._changed.wait()
            await self._until_due(last + self._limits.interval)
            await self._slots.acquire()
            last = clock.monotonic()
            async with self._closing:
                closed = await self._close()
            if closed is None:
                self._slots.release()
                continue
            self._under_way.append((closed, asyncio.create_task(self._store_object(closed), name="journal put")))
            self._put.set()

    async def _until_due(self, due: float) -> None:
        """Waits until the next object is due, or until there is enough data to fill it."""
        left = due - self._runtime.clock.monotonic()
        if left > 0 and not self._full.is_set():
            await wait_for_event(self._full, left)

    async def _close(self) -> _Object | None:
        """Takes as many waiting batches as fit into one object. Returns None if there are none."""
        room = self._limits.object_bytes
        parts, sections, body = list[JournalPart](), list[JournalSection](), list[Buffer]()
        async for section in cooperatively(list(self._waiting), _SECTIONS_PER_ITERATION):
            if room <= 0:
                break
            base = section.next_offset
            found, size = await section.take(room, minimum_one=not parts)
            if size:
                checksum = 0
                for each in found:
                    checksum = crc32c(each, checksum)
                log = section.log
                parts.append(
                    JournalPart(
                        section.number,
                        log.topic,
                        log.topic_id,
                        log.partition,
                        base,
                        section.next_offset,
                        size,
                        checksum,
                        log.epochs.latest,
                    )
                )
                sections.append(section)
                body += found
                room -= size
            self._waiting.pop(section, None)
            if section.has_more:
                self._waiting[section] = None  # to the back of the queue
        self._unclosed_bytes = max(0, self._unclosed_bytes - sum(part.size for part in parts))
        if not self._waiting:
            self._changed.clear()
            self._unclosed_bytes = 0
        if self._unclosed_bytes < self._limits.object_bytes:
            self._full.clear()
        if not parts:
            return None
        packed = [part.pack() async for part in cooperatively(parts)]
        header = JournalHeader(self.journal, self.next_number, tuple(parts), stored=self._next_stored)
        self.next_number += 1
        closed_at = self._runtime.clock.monotonic()
        return _Object(header, b"".join([header.pack(packed), *body]), tuple(sections), closed_at)

    # -- storing them -------------------------------------------------------------------------------------------

    async def _store_object(self, wanted: _Object) -> bool:
        """Puts the object until it is stored. Returns False if its number has a seal, or the bucket is lost."""
        clock, tries = self._runtime.clock, 0
        began, key = clock.monotonic(), key_of(self.journal, wanted.header.number)
        try:
            while True:
                try:
                    try:
                        await self._put_soon(key, wanted)
                    except PreconditionFailed:
                        own = await self._is_own(key, wanted)
                        if not own:
                            return False
                    if not await self._is_in_bucket(key):
                        return False
                    break
                except StoreError as problem:
                    self._record_failure(problem, began)
                tries += 1
                await sleep(backoff_delay(tries, _MIN_PAUSE, _MAX_PAUSE, self._runtime.rng))
            self.latency = clock.monotonic() - began
            self._usual_latency += (min(self.latency, 4 * self._usual_latency) - self._usual_latency) / 8
            if self.failing_since is not None:
                log_.warning("journal %s: the object store accepts writes again", self.journal)
                self.failing_since = None
            return True
        finally:
            self._slots.release()

    async def _put_soon(self, key: str, wanted: _Object) -> None:
        """Puts the object, and hedges with a second put if the first is slow and delays later objects.

        This is safe, because both have the same bytes, and only one can take the number. Raises `StoreError`.
        """
        puts: set[asyncio.Task[Any]] = set()
        begun = 0
        try:
            while True:
                if not begun or (begun == 1 and self._under_way[0][0] is wanted):
                    begun += 1
                    self.puts += 1
                    puts.add(asyncio.create_task(self._store.put(key, wanted.data, if_absent=True)))
                done, _ = await asyncio.wait(
                    puts,
                    timeout=max(_MIN_WAIT, _LONG * self._usual_latency),
                    return_when=asyncio.FIRST_COMPLETED,
                )
                problems = [put.exception() for put in done]
                if None in problems:
                    return
                for problem in problems:
                    if problem is not None and (isinstance(problem, PreconditionFailed) or done == puts):
                        raise problem
                puts -= done
        finally:
            await cancel_all(puts)

    async def _is_own(self, key: str, wanted: _Object) -> bool:
        """Returns whether the object under this key has the wanted bytes. Raises `StoreError`."""
        return bytes(await self._store.get(key)) == wanted.data

    def _record_failure(self, problem: StoreError, began: float) -> None:
        if self.failing_since is None:
            self.failing_since = began
            log_.error(
                "journal %s: writes to the object store are failing, which blocks producers of diskless topics; "
                "retrying: %s",
                self.journal,
                problem,
            )

    async def _acknowledge(self) -> None:
        """Reports stored batches to their logs, in object order. Returns when the journal is sealed."""
        while True:
            while not self._under_way:
                self._put.clear()
                await self._put.wait()
            wanted, putting = self._under_way[0]
            if not await shielded(putting):
                log_.warning(
                    "journal %s: ended at object %d, because another broker sealed the journal, or the bucket was lost",
                    self.journal,
                    wanted.header.number,
                )
                self.sealed.set()
                async with self._settled:
                    self._settled.notify_all()
                return
            self._under_way.popleft()
            await self._until_sure()
            self._keep(wanted.header)
            async for part, section in cooperatively(list(zip(wanted.header.parts, wanted.sections, strict=True))):
                if not section.ended:
                    done = min(part.size, section.unstored_bytes)
                    section.unstored_bytes -= done
                    self._count_unstored(-done)
                    section.log.flusher.stored(part.end_offset)
            self._next_stored = wanted.header.number + 1
            async with self._settled:
                self._settled.notify_all()

    def _keep(self, header: JournalHeader) -> None:
        if not self._kept or self._kept[-1].end - self._kept[-1].first >= _TOGETHER:
            self._kept.append(StoredObjects(header.number, header.number))
        self._kept[-1].end = header.number + 1
        self._kept[-1].parts.update({part.section: part for part in header.parts})
        self._kept[-1].stored_at = self._runtime.clock.monotonic()

    def first_kept(self) -> StoredObjects | None:
        """Returns the oldest objects that partitions need."""
        return self._kept[0] if self._kept else None

    # -- deleting them ------------------------------------------------------------------------------------------

    async def trim(
        self, is_needed: Callable[[StoredObjects], bool], confirm: ConfirmHistory, grace_seconds: float = 0.0
    ) -> None:
        """Drops the first objects that are not needed, and deletes them after some time. Raises `StoreError`.

        The `start` object is advanced first, so that a broker that seals a deleted number detects this. The grace
        period is for a cluster restore, whose backup may lack the newest segments.
        """
        gone = list[StoredObjects]()
        for each in list(self._kept):
            end = each.end
            if is_needed(each):
                break
            await sleep(0)  # it may have had a part of each partition
            if each.end != end:
                break  # it has got more objects meanwhile
            gone.append(each)
        if self.sealed.is_set():
            return
        now = self._runtime.clock.monotonic()
        if gone:
            for _ in gone:
                self._kept.popleft()  # at once, because new objects join the last of them
            try:
                await confirm()
                await raise_start(self._store, self.journal, gone[-1].end)
                await confirm()
            except BaseException:
                self._kept.extendleft(reversed(gone))
                raise
            self._unneeded += ((now, each) for each in gone)
        while self._unneeded and now - self._unneeded[0][0] >= grace_seconds:
            each = self._unneeded[0][1]
            keys = [key_of(self.journal, number) for number in range(each.first, each.end)]
            await delete_objects(self._store, keys, confirm)
            self._unneeded.popleft()


async def raise_start(store: ObjectStore, journal: str, number: int) -> None:
    """Advances the journal's `start`. Call it before deleting the objects below that number. Raises `StoreError`.

    It never lowers `start`, which another broker may have advanced by ending the journal while its owner was paused.
    """
    key = start_key(journal)
    try:
        etag = (await store.head(key)).etag
        if await _number_at(store, key, etag) >= number:
            return
    except NotFound:
        etag = None
    await store.put(key, b"%d" % number, if_absent=etag is None, if_match=etag)


async def first_number(store: ObjectStore, journal: str) -> int:
    """Returns the number of the first object that its owner has not deleted. Raises `StoreError`."""
    try:
        return await _number_at(store, start_key(journal))
    except NotFound:
        return 0


async def _number_at(store: ObjectStore, key: str, etag: str | None = None) -> int:
    """Reads the object number that is stored at `key`. Raises `StoreError`."""
    raw = bytes(await store.get(key, etag=etag))
    if not raw.isdigit():
        raise Corrupt(
            f"{key} in {store.url} is not a number",
            "Repair the object, which must contain the number of the journal's first object",
        )
    return int(raw)
