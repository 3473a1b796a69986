"""Seals the journal of a former leader, and reads the records of partitions from it.

Many partitions of a failed broker are taken over at the same time, so one pass through the journal serves all of them.

A seal is written at the journal's first free number. Objects after the seal are ignored, so the former owner can no
longer acknowledge anything. A seal below `start` is ignored too, because that number was deleted rather than free.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Container, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from crc32c import crc32c

from sprawl.base.runtime.tasks import cancel_all
from sprawl.cluster.metadata.image import BrokerImage, TopicIdPartition
from sprawl.tiers.diskless.objects import (
    ROOT,
    BadJournalObject,
    JournalHeader,
    JournalPart,
    header_end,
    journal_in,
    key_of,
    number_in,
    seal_of,
    start_key,
)
from sprawl.tiers.diskless.writer import first_number, raise_start
from sprawl.tiers.objects.deletion import ConfirmHistory, delete_objects
from sprawl.tiers.objects.errors import Corrupt, NotFound, PreconditionFailed, StoreUnavailable
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import list_all
from sprawl_protocol.batches import headers

log = logging.getLogger(__name__)

_FIRST_READ: Final = 64 * 1024
"""Bytes that are read of each object at first: all of a small one, and the header of a large one."""
_AT_ONCE: Final = 16
_TRIES: Final = 5
_COLLECT_SECONDS: Final = 0.05
"""Time in which other partitions of the same journal join a pass."""
Take = Callable[[JournalPart, memoryview], Awaitable[None]]
Loaded = list[tuple[JournalPart, memoryview]]


async def seal(store: ObjectStore, journal: str) -> int:
    """Seals a journal, and returns the seal's object number. Raises `StoreError`, `BadJournalObject`."""
    content = seal_of(journal)
    while True:
        start = await first_number(store, journal)
        number = await _probable_end(store, journal, start, len(content))
        while True:
            try:
                await store.put(key_of(journal, number), content, if_absent=True)
                break
            except PreconditionFailed:
                try:
                    header = await _header_of(store, journal, number)
                except NotFound:
                    break  # its owner has just deleted it
                if header.seal:
                    break
                number += 1
        if await first_number(store, journal) <= number:
            behind = list_all(store, f"{ROOT}{journal}/", key_of(journal, number))
            await _reject_loss(store, journal, number, [each.key async for each in behind])
            return number
        log.info(
            "journal %s: object %d was deleted before the journal was sealed; searching for the end of the journal "
            "again",
            journal,
            number,
        )


async def _reject_loss(store: ObjectStore, journal: str, end: int, keys: Iterable[str]) -> None:
    """Checks that object `end` was never stored, rather than lost. Raises `BadJournalObject`.

    Puts are concurrent, so objects may exist past a journal's end. Their headers show whether `end` was stored.
    """
    last = max((number_in(key) or -1 for key in keys), default=-1)
    if last > end and (await _header_of(store, journal, last)).stored > end:
        raise _unusable(store, key_of(journal, end), "is missing, but later objects exist")


def _unusable(store: ObjectStore, key: str, why: str) -> BadJournalObject:
    return BadJournalObject(f"{key} in {store.url} {why}", key)


async def _probable_end(store: ObjectStore, journal: str, start: int, seal_bytes: int) -> int:
    """Returns the first number that is free or has a seal, by the store's list, which may be outdated.

    Seals are smaller than all other objects. Objects that were in flight may follow a seal.
    """
    number = start
    async for each in list_all(store, f"{ROOT}{journal}/", key_of(journal, start - 1) if start else None):
        if number_in(each.key) == number and each.size > seal_bytes:
            number += 1
    return number


async def _header_of(
    store: ObjectStore, journal: str, number: int, sections: Container[int] | None = ()
) -> JournalHeader:
    header, _, _ = await _beginning(store, key_of(journal, number), sections)
    return header


async def _beginning(
    store: ObjectStore, key: str, sections: Container[int] | None
) -> tuple[JournalHeader, list[int], memoryview]:
    """Returns an object's header with the parts of some sections or all, their positions, and the bytes that were
    read. Raises `StoreError`, `BadJournalObject`."""
    tries = 0
    while True:
        raw = memoryview(await store.get(key, 0, _FIRST_READ))
        try:
            if (end := header_end(raw)) > len(raw):
                raw = memoryview(await store.get(key, 0, end))
            return *JournalHeader.parse(raw, sections), raw
        except BadJournalObject as problem:
            tries += 1
            if tries == _TRIES:
                raise _unusable(store, key, f"is damaged: {problem}") from problem


async def load(store: ObjectStore, journal: str, number: int, sections: Container[int] | None) -> Loaded:
    """Returns the parts of an object that belong to some of the sections, or all. Raises as `_beginning`."""
    key = key_of(journal, number)
    header, positions, raw = await _beginning(store, key, sections)
    wanted = list(zip(header.parts, positions, strict=True))
    if not wanted:
        return []
    first, end = wanted[0][1], wanted[-1][1] + wanted[-1][0].size
    for _ in range(_TRIES):
        if end > len(raw):
            held, begin = memoryview(await store.get(key, first, end - first)), first
        else:
            held, begin = raw, 0
        found = [(part, held[at - begin : at - begin + part.size]) for part, at in wanted]
        if all(len(data) == part.size and crc32c(data) == part.crc32c for part, data in found):
            return found
        raw = raw[:0]  # read it again
    raise _unusable(store, key, "is damaged")


async def parts_of(
    store: ObjectStore, journal: str, until: int, sections: Container[int] | None
) -> AsyncIterator[Loaded]:
    """Yields what `load` returns for each object before `until`, in order. Several are read at the same time.

    Skips objects that their owner deletes meanwhile, because their records are in the tier. Raises as `load`.
    """
    coming: deque[tuple[int, asyncio.Task[Loaded]]] = deque()
    number = await first_number(store, journal)
    try:
        while number < until or coming:
            while number < until and len(coming) < _AT_ONCE:
                coming.append((number, asyncio.create_task(load(store, journal, number, sections))))
                number += 1
            first, loading = coming[0]
            try:
                loaded = await loading
            except NotFound as missing:
                if await first_number(store, journal) <= first:
                    raise _unusable(store, key_of(journal, first), "is missing") from missing
                loaded = []
            coming.popleft()
            yield loaded
    finally:
        await cancel_all(loading for _, loading in coming)


class JournalTails:
    """Reads sections for their next leaders, those of one journal together."""

    def __init__(self, store: ObjectStore) -> None:
        self._store = store
        self._passes: dict[tuple[str, int], _Pass] = {}

    async def read(self, journal: str, until: int, section: int, take: Take) -> None:
        """Calls `take` with each part of a section, in order. Raises as `load`, and the errors of `take`."""
        key = (journal, until)
        joined = self._passes.get(key)
        if joined is None:
            joined = self._passes[key] = _Pass(self._store, journal, until)
            joined.begin(lambda: self._passes.pop(key, None))
        await joined.join(section, take)


class _Pass:
    def __init__(self, store: ObjectStore, journal: str, until: int) -> None:
        self._store = store
        self._journal = journal
        self._until = until
        self._readers: dict[int, tuple[Take, asyncio.Future[None]]] = {}

    def begin(self, closed: Callable[[], object]) -> None:
        """Starts reading the journal, and calls `closed` once no further sections can join."""
        self._task = asyncio.create_task(self._run(closed), name=f"read journal {self._journal}")

    async def join(self, section: int, take: Take) -> None:
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._readers[section] = (take, done)
        try:
            await done
        finally:
            self._readers.pop(section, None)
            if not self._readers:
                self._task.cancel()

    async def _run(self, closed: Callable[[], object]) -> None:
        problem: Exception | None = StoreUnavailable(f"reading journal {self._journal} was abandoned")
        try:
            try:
                await sleep(_COLLECT_SECONDS)
            finally:
                closed()
            async for loaded in parts_of(self._store, self._journal, self._until, self._readers):
                for part, data in loaded:
                    await self._give(part, data)
            problem = None
        except Exception as found:  # noqa: BLE001 - all readers must get it
            problem = found
        finally:
            self._end(problem)  # also after a cancellation: a reader may have joined in the same moment

    async def _give(self, part: JournalPart, data: memoryview) -> None:
        reader = self._readers.get(part.section)
        if reader is None or reader[1].done():
            return
        try:
            await reader[0](part, data)
        except Exception as problem:  # noqa: BLE001 - this reader's only
            if not reader[1].done():
                reader[1].set_exception(problem)

    def _end(self, problem: Exception | None) -> None:
        for _, done in self._readers.values():
            if done.done():
                continue
            if problem is None:
                done.set_result(None)
            else:
                done.set_exception(problem)


# -- without a cluster ----------------------------------------------------------------------------------------------


@dataclass(slots=True)
class ListedJournal:
    keys: dict[str, int] = field(default_factory=dict)
    """The last-modified time of each object, in milliseconds."""
    newest_ms: int = 0
    seals: list[int] = field(default_factory=list)
    """Object numbers of the seals, ascending. Those below `start` are ignored."""


async def list_journals(store: ObjectStore) -> dict[str, ListedJournal]:
    """Returns all journals of a bucket by their names. Raises `StoreError`."""
    found: dict[str, ListedJournal] = defaultdict(ListedJournal)
    async for each in list_all(store, ROOT):
        if (name := journal_in(each.key)) is None:
            continue
        journal, number = found[name], number_in(each.key)
        journal.keys[each.key] = each.modified_ms
        journal.newest_ms = max(journal.newest_ms, each.modified_ms)
        if number is not None and each.size == len(seal_of(name)):
            journal.seals.append(number)
    return found


@dataclass(frozen=True, slots=True)
class LeftRecords:
    """The newest records of a partition, as a lost cluster left them in a journal."""

    topic: str
    section: str
    first: int
    """Number of the journal's first object, which may lie below `start`."""
    until: int
    """One more than the number of the last object with records of the section."""
    base_offset: int
    end_offset: int
    """Exclusive."""
    leader_epoch: int
    stored_ms: int
    """Time at which the store got the last of them."""
    undecided: Mapping[int, range] = field(default_factory=dict)
    """Offsets of the transactions without a marker, by producer id. Empty if only headers were read."""
    has_transactions: bool = False


async def find_left_records(
    store: ObjectStore, *, deep: bool = True
) -> tuple[dict[TopicIdPartition, list[LeftRecords]], dict[str, str]]:
    """Searches all journals, for a restore without `__sprawl_tier`. Raises `StoreError`.

    Also returns the damaged objects by key, and omits the records after them. With `deep`, it reads all records instead
    of only the headers.
    """
    found: dict[TopicIdPartition, list[LeftRecords]] = defaultdict(list)
    damages: dict[str, str] = {}
    for journal, listed in (await list_journals(store)).items():
        numbers = {number for key in listed.keys if (number := number_in(key)) is not None}.difference(listed.seals)
        try:
            first = until = await first_number(store, journal)
        except Corrupt as problem:
            damages[start_key(journal)] = str(problem)
            continue
        while first - 1 in numbers:
            first -= 1
        while until in numbers:
            until += 1
        try:
            await _reject_loss(store, journal, until, listed.keys)
        except BadJournalObject as problem:
            damages[problem.key] = str(problem)
        for key, left in await _left_in(store, journal, range(first, until), listed, damages, deep=deep):
            found[key].append(left)
    return found, damages


async def _left_in(
    store: ObjectStore, journal: str, numbers: range, listed: ListedJournal, damages: dict[str, str], *, deep: bool
) -> list[tuple[TopicIdPartition, LeftRecords]]:
    async def parts_in(number: int) -> Loaded:
        if deep:
            return await load(store, journal, number, None)
        return [(part, memoryview(b"")) for part in (await _header_of(store, journal, number, None)).parts]

    sections: dict[int, tuple[TopicIdPartition, LeftRecords]] = {}
    for at in range(0, len(numbers), _AT_ONCE):
        some = numbers[at : at + _AT_ONCE]
        reading = map(parts_in, some)
        for number, parts in zip(some, await asyncio.gather(*reading, return_exceptions=True), strict=True):
            if isinstance(parts, NotFound) and await first_number(store, journal) > number:
                continue  # its owner has deleted it meanwhile
            if isinstance(parts, BadJournalObject | Corrupt | NotFound):
                damages[key_of(journal, number)] = str(parts)
                return list(sections.values())
            if isinstance(parts, BaseException):
                raise parts
            for part, data in parts:
                _, known = sections.get(part.section, (None, None))
                base = part.base_offset if known is None or known.end_offset != part.base_offset else known.base_offset
                left = LeftRecords(
                    part.topic,
                    f"{journal}/{part.section}",
                    numbers[0],
                    number + 1,
                    base,
                    part.end_offset,
                    part.leader_epoch,
                    listed.keys[key_of(journal, number)],
                    _undecided({} if known is None else known.undecided, data),
                    (known is not None and known.has_transactions)
                    or any(each.is_transactional for _, each in headers(data)),
                )
                sections[part.section] = ((part.topic_id, part.partition), left)
    return list(sections.values())


def _undecided(before: Mapping[int, range], batches: memoryview) -> dict[int, range]:
    """Returns the transactions that are open after the batches."""
    found = dict(before)
    for _, header in headers(batches):
        if header.is_control:
            found.pop(header.producer_id, None)
        elif header.is_transactional:
            first = found[header.producer_id].start if header.producer_id in found else header.base_offset
            found[header.producer_id] = range(first, header.next_offset)
    return found


_SEAL_MS: Final = 30 * 86_400_000
"""Retention of a seal. A suspended host is unaware of elapsed time, and must still find the seal after a weekend."""


async def sweep(
    store: ObjectStore,
    journals: Mapping[str, ListedJournal],
    named: Container[str],
    owner_of: Callable[[str], BrokerImage | None],
    now_ms: int,
    grace_ms: int,
    confirm: ConfirmHistory,
) -> int:
    """Deletes journals that no partition needs any more, and returns the number of deleted objects.

    A journal must have had no new object for `grace_ms`. Without a seal, it belongs to its owner while that is alive.
    Later it is sealed first, because the owner may be paused, and must not acknowledge anything in it. The seal stays a
    month longer, and as long as the cluster knows that run of the owner. `named` has the journals that partitions
    referenced after the list of `journals` was read. `owner_of` returns None if the run has ended. Raises `StoreError`.
    """
    deleted = 0
    for journal, found in journals.items():
        if journal in named or now_ms - found.newest_ms < grace_ms:
            continue
        try:
            deleted += await _sweep_journal(store, journal, found, owner_of(journal), now_ms, confirm)
        except (BadJournalObject, Corrupt) as problem:
            log.warning("journal %s: not deleted, because its end is not known: %s", journal, problem)
    return deleted


async def _sweep_journal(
    store: ObjectStore,
    journal: str,
    found: ListedJournal,
    owner: BrokerImage | None,
    now_ms: int,
    confirm: ConfirmHistory,
) -> int:
    """Seals a former journal and deletes its objects, if that is safe. Returns the number of deleted objects.

    Raises `StoreError`, `BadJournalObject`.
    """
    sealed = bool(found.seals) and found.seals[-1] >= await first_number(store, journal)
    if owner is not None and not owner.fenced and not sealed:
        return 0
    rest = [key for key in found.keys if key != start_key(journal)]
    if sealed and len(rest) == 1:
        if now_ms - found.newest_ms < _SEAL_MS or owner is not None:
            return 0
        rest = list(found.keys)
    else:
        end = await seal(store, journal)
        if not sealed and key_of(journal, end - 1) not in found.keys:
            return 0  # nothing is left, or the owner has written more since the list was read
        await raise_start(store, journal, end)  # so that a late seal from a paused broker is ignored
        rest = [key for key in rest if key != key_of(journal, end)]
    await delete_objects(store, rest, confirm)
    return len(rest)
