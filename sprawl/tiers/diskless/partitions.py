"""Leads a broker's diskless partitions: takes them over, releases them, and owns the broker's journal.

Failovers, reassignments and restarts all follow the same steps:

1. Claim the partition in `__sprawl_tier`, which fences former leaders there.
2. End the former leader's section. A live leader ends it itself (`leave_section`) without affecting its other
   partitions. Otherwise, seal its journal.
3. Copy the records past the tier's end into this broker's journal.
4. Once they are stored, record the new section in `__sprawl_tier`, and only then serve clients.

If the broker's own journal is sealed, or it loses the bucket, it starts a new journal and takes over its partitions
again.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any, Final
from uuid import UUID

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.pauses import backoff_delay
from sprawl.base.runtime.tasks import cancel_all, shielded
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.replica import ReplicaEvents
from sprawl.broker.partitions.unified_log import RemoteLog
from sprawl.cluster.metadata.deleted_topics import find_kept, is_live_or_kept
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage, PartitionImage, TopicIdPartition, TopicImage
from sprawl.storage.log.log import Log
from sprawl.storage.manager import LogManager
from sprawl.tiers.diskless.catalog import (
    PRODUCER_RETRY_SECONDS,
    FormerJournals,
    JournalFence,
    LeaderReplaced,
    PartitionCatalog,
    PartitionStanding,
)
from sprawl.tiers.diskless.objects import BadJournalObject, JournalPart, key_of
from sprawl.tiers.diskless.replica import DisklessReplica
from sprawl.tiers.diskless.sections import JournalSection
from sprawl.tiers.diskless.tail_copy import MissingRecords, TailCopy
from sprawl.tiers.diskless.tails import JournalTails, list_journals, seal, sweep
from sprawl.tiers.diskless.writer import JOURNAL_POLICY, JournalLimits, JournalWriter, StoredObjects
from sprawl.tiers.objects.errors import ForeignBucket, StoreError
from sprawl.tiers.objects.marker import can_change_silently
from sprawl.tiers.objects.store import ObjectStore
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError

log_ = logging.getLogger(__name__)

_HANDOVER_SECONDS: Final = 5.0
"""Time that a live former leader gets to end its section before its journal is sealed."""
_LED_SECONDS: Final = 10.0
"""Maximum time that startup or a CreateTopics response waits for takeovers."""
_AWAITED_SECONDS: Final = 3.0
"""Age of a takeover up to which requests wait for it. A waiting request also delays its client's other partitions."""
_POLL_SECONDS: Final = 0.05
_SHORTEN_SECONDS: Final = 2.0
_MAX_BYTES: Final = 128 * 1024 * 1024
"""Limit on this broker's records that are not in a segment yet, because its successors must copy them."""
_MAX_OBJECTS: Final = 1200
"""Limit on a journal's objects. Above it, the oldest records are uploaded as segments early."""
_ROLLED_AT_ONCE: Final = 8
_MIN_PAUSE: Final = 0.2
_MAX_PAUSE: Final = 5.0
_AT_ONCE: Final = 64
"""Maximum number of concurrent takeovers, and of those that start in one event loop iteration."""
_BRING_BACK: Final = (
    ". Restore the object from an older version or a copy of the bucket, or restore the cluster with --accept-loss"
)
_ERRORS: Final = (
    ApiError,
    BadJournalObject,
    ClientError,
    LeaderReplaced,
    MissingRecords,
    OSError,
    ProtocolError,
    StoreError,
    ValueError,
)
"""Errors after which a takeover is tried again. `TimeoutError` is an `OSError`."""


JournalNames = Callable[[], Awaitable[frozenset[str]]]


@dataclass(frozen=True, slots=True)
class BrokerStanding:
    """This broker, as the controller knows it."""

    node_id: int
    epoch: Callable[[], int]
    is_sure: Callable[[], bool]
    """Returns True if no other broker can lead this broker's partitions yet."""
    until_sure: Callable[[], Awaitable[None]]
    """Waits until `is_sure` returns True."""


@dataclass(slots=True)
class _Assigned:
    """A partition that this node leads, or is about to."""

    topic: TopicImage
    wanted: PartitionImage
    config: TopicConfig
    began: float
    takeover: asyncio.Task[None] | None = None
    partition: Partition | None = None
    """None until the takeover has ended."""
    section: JournalSection | None = None
    writer: JournalWriter | None = None

    @property
    def key(self) -> TopicIdPartition:
        return self.topic.id, self.wanted.index

    def __str__(self) -> str:
        return f"{self.topic.name}-{self.wanted.index}"


class DisklessPartitions:
    def __init__(
        self,
        broker: BrokerStanding,
        runtime: Runtime,
        logs: LogManager,
        partitions: PartitionManager,
        store: ObjectStore,
        catalog: PartitionCatalog,
        image: Callable[[], MetadataImage],
        remote_log: Callable[[UUID, int], RemoteLog],
        limits: JournalLimits,
        delete_seconds: float,
        sweep_seconds: float,
        former: FormerJournals,
        fence: JournalFence,
        others: JournalNames | None = None,
    ) -> None:
        """Creates the broker's first journal writer.

        Unneeded objects are retained for `delete_seconds`. `sweep_seconds` is both the interval between sweeps of
        former journals and their minimum age for deletion. `others` returns the journals that are needed although no
        partition references them, or raises `StoreError`.
        """
        self._broker = broker
        self._fence = fence
        self._confirm = fence.confirm
        self._runtime = runtime
        self._logs = logs
        self._store = store
        self._catalog = catalog
        self._image = image
        self._remote_log = remote_log
        self._limits = limits
        self._delete_seconds = delete_seconds
        self._sweep_seconds = sweep_seconds
        self._former = former
        self._others = others
        self._partitions = partitions
        self._tails = JournalTails(store.channel(JOURNAL_POLICY))  # so that new records do not wait for these reads
        self._assigned: dict[TopicIdPartition, _Assigned] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        """Tasks that end by themselves."""
        self._leaving: dict[TopicIdPartition, asyncio.Task[None]] = {}
        """Partitions whose former logs are still being deleted."""
        self._ending: set[str] = set()
        """Sections that an in-flight write to `__sprawl_tier` may still reference."""
        self._seals: dict[str, asyncio.Task[int]] = {}
        self._numbers = count(1)
        self._slots = asyncio.Semaphore(_AT_ONCE)
        self._former_puts = 0
        self._ended_writer: JournalWriter | None = None
        """The last writer whose journal this broker sealed itself. The writer detects the seal on its next put."""
        self.writer = self._new_writer()

    @property
    def puts(self) -> int:
        """Returns the number of objects that this node has put for its journals."""
        return self._former_puts + self.writer.puts

    def _new_writer(self) -> JournalWriter:
        digits = self._former.recovery_id() + self._runtime.token_bytes(4).hex()
        journal = f"{self._broker.node_id}-{self._broker.epoch()}-{digits}"
        is_in_bucket = partial(self._has_same_bucket, self._fence.losses)
        return JournalWriter(journal, self._store, self._runtime, self._limits, self._broker.until_sure, is_in_bucket)

    async def _has_same_bucket(self, losses: int, key: str) -> bool:
        """Returns whether the fence's count of bucket losses still equals `losses`.

        A journal ends with the first loss of the bucket, because the bucket may lack any of its later objects.
        """
        if self._fence.losses == losses:
            with suppress(ForeignBucket):
                await self._fence.verify(*([key] if can_change_silently(self._store) else []))
        return self._fence.losses == losses

    async def run(self) -> None:
        """Runs the journal until the broker stops."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._write_journals())
                tasks.create_task(self._shorten_journal())
        finally:
            await self.stop()

    async def stop(self) -> None:
        while tasks := list(self._tasks):  # a cancelled takeover begins others
            await cancel_all(tasks)
            await sleep(0)  # for their callbacks

    def _spawn(self, work: Coroutine[Any, Any, Any], name: str) -> asyncio.Task[Any]:
        task = asyncio.create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        problem = None if task.cancelled() else task.exception()
        if problem is not None and not isinstance(problem, _ERRORS):
            log_.critical("%s failed; this is a bug, please report it", task.get_name(), exc_info=problem)

    async def _write_journals(self) -> None:
        while True:
            await self.writer.run()
            self._former_puts += self.writer.puts
            self.writer = self._new_writer()
            async for assigned in cooperatively(list(self._assigned.values()), _AT_ONCE):
                if self._assigned.get(assigned.key) is assigned:
                    self._take_over_again(assigned)

    async def _shorten_journal(self) -> None:
        """Limits the journal's length, so that the next leaders can read it quickly."""
        while True:
            await sleep(_SHORTEN_SECONDS)
            async for log in cooperatively(self._logs_to_upload(), _ROLLED_AT_ONCE):
                try:
                    log.roll()
                except (ApiError, OSError) as problem:
                    log_.warning("%s: its newest records stay in the journal for now: %s", log, problem)
            try:
                await self.writer.trim(self._is_needed, self._confirm, self._delete_seconds)
                await self._end_journal_of_deleted_topic()
            except (StoreError, BadJournalObject) as problem:
                log_.warning("journal %s: cannot delete old objects, retrying: %s", self.writer.journal, problem)

    async def _end_journal_of_deleted_topic(self) -> None:
        """Seals a long journal whose oldest records belong to a deleted topic that is kept.

        No leader puts these records into segments, so the journal could only grow. The deleted topic keeps the sealed
        journal, and the other partitions move to a new one. Raises `StoreError`, `BadJournalObject`.
        """
        writer = self.writer
        oldest = writer.first_kept() if writer.kept > _MAX_OBJECTS and writer is not self._ended_writer else None
        if oldest is not None and any(
            find_kept(self._image(), part.topic_id) is not None
            and self._is_part_needed(f"{writer.journal}/{part.section}", part, recent=False)
            for part in oldest.parts.values()
        ):
            log_.info(
                "journal %s: sealing it, because its oldest records belong to a deleted topic that can still be "
                "undeleted",
                writer.journal,
            )
            await self._sealed(writer.journal)
            self._ended_writer = writer

    def _logs_to_upload(self) -> list[Log]:
        """Returns logs whose newest segment should go to the tier now, so that the journal gets shorter."""
        writer = self.writer
        oldest = writer.first_kept() if writer.kept > _MAX_OBJECTS else None
        large = writer.open_bytes > _MAX_BYTES // 2
        if oldest is None and not large:
            return []
        led = {
            assigned.section.name: assigned.section.log
            for assigned in self._assigned.values()
            if assigned.section is not None
        }
        due = list[Log]()
        for part in () if oldest is None else oldest.parts.values():
            log = led.get(f"{writer.journal}/{part.section}")
            if log is not None and log.segments.active.base_offset < part.end_offset:
                due.append(log)
        if large:
            writer.open_bytes = 0
            logs = sorted(led.values(), key=lambda log: log.segments.active.size, reverse=True)
            half = sum(log.segments.active.size for log in logs) // 2
            while half > 0:
                log = logs.pop(0)
                half -= log.segments.active.size
                due.append(log)
        return due

    async def sweep(self) -> None:
        """Deletes former journals until the broker stops."""
        while True:
            await sleep(self._sweep_seconds)
            before, now_ms, grace_ms = self._image(), self._runtime.clock.expiry_ms(), int(self._sweep_seconds * 1000)

            def owner_of(journal: str, before: MetadataImage = before) -> BrokerImage | None:
                """Returns the broker that owns a journal.

                Partitions may reference the journal of a run that has since ended.
                """
                return _owner(self._image(), journal) or _owner(before, journal)

            try:
                # Listed first, because this broker may be paused while others start new journals.
                journals = await list_journals(self._store)
                named = await self._catalog.named_journals(lambda key: is_live_or_kept(self._image(), key[0]))
                if named is None:
                    continue
                if self._others is not None:
                    named |= await self._others()
                named |= await self._former.kept(journals)
                await self._confirm()
                deleted = await sweep(self._store, journals, named, owner_of, now_ms, grace_ms, self._confirm)
                if deleted:
                    log_.info("deleted %d objects of former journals", deleted)
            except StoreError as problem:
                log_.warning("cannot delete former journals, retrying: %s", problem)

    def _is_needed(self, stored: StoredObjects) -> bool:
        journal = self.writer.journal
        recent = self._runtime.clock.monotonic() - stored.stored_at < PRODUCER_RETRY_SECONDS
        return any(self._is_part_needed(f"{journal}/{part.section}", part, recent) for part in stored.parts.values())

    def _is_part_needed(self, section: str, part: JournalPart, recent: bool) -> bool:
        key = (part.topic_id, part.partition)
        if not is_live_or_kept(self._image(), part.topic_id):
            return False
        assigned = self._assigned.get(key)
        if section in self._ending or key in self._leaving or (assigned is not None and assigned.partition is None):
            return True  # the section may not be named yet
        return self._catalog.needs(key, section, part.end_offset, recent=recent)

    # -- following the metadata image -----------------------------------------------------------------------------

    def assign(self, topic: TopicImage, wanted: PartitionImage, config: TopicConfig) -> None:
        """Leads the partition, or gives it up, as the metadata image says."""
        known = self._assigned.get((topic.id, wanted.index))
        if wanted.leader != self._broker.node_id:
            self.remove(topic.id, wanted.index, _moved(topic, wanted))
            return
        if known is not None:
            # Every leader change bumps the epoch, so no other broker led in between.
            goes_on = known.wanted.leader_epoch <= wanted.leader_epoch <= known.wanted.leader_epoch + 1
            if known.partition is not None and goes_on:
                known.topic, known.wanted, known.config = topic, wanted, config
                if known.partition.log.config != config:
                    self._logs.apply_config(known.partition.log, config)
                known.partition.lead(wanted)
                return
            if known.partition is None and known.wanted.leader_epoch == wanted.leader_epoch:
                known.wanted, known.config = wanted, config
                return
            self.remove(topic.id, wanted.index, _moved(topic, wanted))
        self._take_over(topic, wanted, config)

    async def until_taken_over(self, key: TopicIdPartition, seconds: float) -> None:
        assigned = self._assigned.get(key)
        if assigned is not None and assigned.takeover is not None:
            remaining = assigned.began + _AWAITED_SECONDS - self._runtime.clock.monotonic()
            await asyncio.wait({assigned.takeover}, timeout=min(seconds, remaining))

    async def until_all_open(self) -> None:
        takeovers = {assigned.takeover for assigned in self._assigned.values() if assigned.takeover is not None}
        if takeovers:
            await asyncio.wait(takeovers, timeout=_LED_SECONDS)

    def remove(self, topic_id: UUID, index: int, why: ApiError) -> None:
        """Releases a partition, and fails waiting producers and consumers with the reason."""
        gone = self._assigned.pop((topic_id, index), None)
        if gone is None:
            return
        if gone.takeover is not None:
            gone.takeover.cancel()
            self._mark_leaving(gone.key, gone.takeover)
        if gone.partition is not None and gone.section is not None and gone.writer is not None:
            self._partitions.closed(gone.partition)
            gone.partition.close(why)
            self._end(gone, gone.section, gone.writer)
            self._mark_leaving(gone.key, self._spawn(self._discard(gone.partition.log), f"discard {gone}"))

    def _mark_leaving(self, key: TopicIdPartition, task: asyncio.Task[None]) -> None:
        self._leaving[key] = task
        task.add_done_callback(lambda _: self._leaving.get(key) is task and self._leaving.pop(key))

    def _end(self, gone: _Assigned, section: JournalSection, writer: JournalWriter) -> None:
        writer.end(section)
        self._ending.add(section.name)
        leaving = self._spawn(self._leave(gone, section, writer), f"leave {gone}")
        leaving.add_done_callback(lambda _: self._ending.discard(section.name))

    async def _leave(self, gone: _Assigned, section: JournalSection, writer: JournalWriter) -> None:
        """Records the end of a section, so that the next leader need not seal the journal.

        Retries until `__sprawl_tier` has the record, because an earlier record that references the section may be in
        flight.
        """
        until = await writer.settled()
        failures = 0
        while not writer.sealed.is_set():
            try:
                await self._catalog.leave_section(gone.key, gone.wanted.leader_epoch, section.name, until)
                return
            except (ApiError, ClientError, TimeoutError) as problem:
                log_.debug(
                    "%s: cannot record the end of section %s for the next leader yet: %s", gone, section.name, problem
                )
            await sleep(backoff_delay(failures, _MIN_PAUSE, _MAX_PAUSE, self._runtime.rng))
            failures += 1

    async def _discard(self, log: Log) -> None:
        try:
            await self._logs.delete(log)
        except OSError as problem:
            log_.error("%s: its cached records were not deleted from the disk: %s", log, problem)

    def _begin_anew(self, assigned: _Assigned, why: str) -> None:
        """Drops what the disk has, and takes the partition over from the object store, which has all acknowledged
        records."""
        if self._assigned.get(assigned.key) is assigned and assigned.partition is not None:
            log_.error("%s: reloading it from the object store, because %s", assigned, why)
            self._take_over_again(assigned)

    def _take_over_again(self, assigned: _Assigned) -> None:
        why = f"{assigned} is being read from the object store again: retry in a moment"
        self.remove(*assigned.key, ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, why))
        self._take_over(assigned.topic, assigned.wanted, assigned.config)

    # -- taking over ----------------------------------------------------------------------------------------------

    def _take_over(self, topic: TopicImage, wanted: PartitionImage, config: TopicConfig) -> None:
        assigned = _Assigned(topic, wanted, config, began=self._runtime.clock.monotonic())
        self._assigned[assigned.key] = assigned
        assigned.takeover = self._spawn(self._try_to_lead(assigned), f"take over {assigned}")

    async def _try_to_lead(self, assigned: _Assigned) -> None:
        tries = 0
        while True:
            while (former := self._leaving.get(assigned.key)) is not None:
                await asyncio.wait({former})
                await sleep(0)  # for its callbacks
            try:
                async with self._slots:
                    await self._lead(assigned)
                return
            except _ERRORS as problem:
                tries += 1
                retriable = tries == 1 and isinstance(problem, ApiError | ClientError | LeaderReplaced)
                level = logging.INFO if retriable else logging.WARNING
                next_step = _BRING_BACK if isinstance(problem, BadJournalObject) else ""
                log_.log(
                    level, "%s: takeover failed, retrying: %s%s", assigned, str(problem) or repr(problem), next_step
                )
            await sleep(backoff_delay(tries, _MIN_PAUSE, _MAX_PAUSE, self._runtime.rng))

    async def _lead(self, assigned: _Assigned) -> None:
        key, epoch, writer = assigned.key, assigned.wanted.leader_epoch, self.writer
        began = self._runtime.clock.monotonic()
        standing = await self._catalog.claim(key, epoch)
        log = await self._open(assigned)
        replica = DisklessReplica(
            log,
            node_id=self._broker.node_id,
            clock=self._runtime.clock,
            writer=writer,
            record_start=lambda offset: self._record_start(key, assigned.wanted.leader_epoch, offset),
            holds_lease=self._broker.is_sure,
            events=ReplicaEvents(
                unconfirmed=self._partitions.unconfirmed,
                damaged=lambda: self._begin_anew(assigned, "its cache on the disk is damaged"),
            ),
        )
        try:
            tail = TailCopy(
                replica,
                standing,
                epoch,
                lambda log: writer.begin(
                    next(self._numbers),
                    log,
                    lambda problem: self._begin_anew(assigned, f"its cache on the disk cannot be read: {problem}"),
                ),
            )
            if standing.section:
                journal, _, number = standing.section.rpartition("/")
                until = await self._end_of(key, standing)
                await self._tails.read(journal, until, int(number), tail.take)
                await self._fence.verify(cached=True)  # a journal looks empty in another store
            section = await tail.finish()
            await self._catalog.name_section(key, epoch, section.name, standing.section)
        except BaseException:
            if replica.section is not None:
                self._end(assigned, replica.section, writer)  # `__sprawl_tier` may name it already
            replica.close(ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{log}: the takeover was abandoned"))
            self._mark_leaving(key, self._spawn(self._discard(log), f"discard {log}"))
            raise
        partition = Partition(replica, self._runtime.clock, self._remote_log(*key))
        assigned.partition, assigned.section, assigned.writer, assigned.takeover = partition, section, writer, None
        if log.config != assigned.config:
            self._logs.apply_config(log, assigned.config)
        partition.lead(assigned.wanted)
        self._partitions.opened(partition)
        copied = log.log_end_offset - log.local_start_offset
        took = self._runtime.clock.monotonic() - began
        log_.info("%s: leadership taken over in %.1f s, with %d records from the journal", assigned, took, copied)

    async def _open(self, assigned: _Assigned) -> Log:
        """Opens an empty log. Its directory is deleted again if the takeover is given up meanwhile."""
        topic, index = assigned.topic, assigned.wanted.index
        opening = self._spawn(self._logs.open(topic.id, topic.name, index, assigned.config), f"open {assigned}")

        async def discard() -> None:
            await self._discard(await opening)

        try:
            log: Log = await shielded(opening)
        except asyncio.CancelledError:
            self._mark_leaving(assigned.key, self._spawn(discard(), f"discard {assigned}"))
            raise
        return log

    async def _end_of(self, key: TopicIdPartition, standing: PartitionStanding) -> int:
        """Returns the number of the first object without records of the section. Raises `StoreError`,
        `BadJournalObject`."""
        journal = standing.section.rpartition("/")[0]
        if journal == self.writer.journal:
            return await self.writer.settled()
        clock = self._runtime.clock
        deadline = clock.monotonic() + _HANDOVER_SECONDS
        while (until := self._catalog.left_until(key, standing.section)) < 0:
            if clock.monotonic() >= deadline or not self._will_leave(journal):
                return await self._sealed(journal)
            await sleep(_POLL_SECONDS)
        return until

    def _will_leave(self, journal: str) -> bool:
        """Returns True if another node that is alive owns the journal. This node's former journals have a seal."""
        owner = _owner(self._image(), journal)
        return owner is not None and not owner.fenced and owner.id != self._broker.node_id

    async def _sealed(self, journal: str) -> int:
        """Seals a journal once for all its partitions."""
        sealing = self._seals.get(journal)
        if sealing is None:
            sealing = self._seals[journal] = self._spawn(self._seal(journal), f"seal {journal}")
            sealing.add_done_callback(lambda _: self._seals.pop(journal, None))
        return await shielded(sealing)

    async def _seal(self, journal: str) -> int:
        await self._fence.verify(cached=True)
        end = await seal(self._store, journal)
        await self._fence.verify(key_of(journal, end))
        return end

    async def _record_start(self, key: TopicIdPartition, leader_epoch: int, offset: int) -> None:
        """Stores a new log start offset in the catalog. Raises `ApiError`."""
        try:
            await self._catalog.record_start(key, leader_epoch, offset)
        except (ClientError, TimeoutError, LeaderReplaced) as problem:
            raise ApiError(
                ErrorCode.REQUEST_TIMED_OUT,
                f"the deletion is not durable yet, and a leader change could undo it; retry the request: {problem}",
            ) from problem


def _owner(image: MetadataImage, journal: str) -> BrokerImage | None:
    """Returns the broker whose present run owns the journal; None if that run has ended."""
    node_id, epoch, _ = journal.split("-")
    broker = image.brokers.get(int(node_id))
    return broker if broker is not None and broker.epoch == int(epoch) else None


def _moved(topic: TopicImage, wanted: PartitionImage) -> ApiError:
    return ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{topic.name}-{wanted.index} has moved to another broker")
