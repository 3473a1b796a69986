"""The slow path of a fetch, for backlogs, large batches, files and the cloud tier.

Such a read may wait for the disk, the tier, memory, or a pause in produce traffic. Followers wait only for the disk,
because producers may be waiting for their fetch.

Consumers get no fillers, the empty batches that keep a log's offsets contiguous or a producer's last sequence, because
some clients stall or panic on them. Only one that ends the readable log is sent: consumers wait for that offset.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Callable, Iterable
from typing import Final

from sprawl.base.runtime import FilePart
from sprawl.base.wire.dispatch import ConnectionState
from sprawl.base.wire.memory import MEMORY_WAIT_SECONDS, FetchedRecordsMemory, ResponseMemory
from sprawl.broker.partitions.fetch_sessions import SessionPartition
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.pending.read_scheduler import PASS_BYTES, ReadScheduler
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl.storage.log.reading import LogRead, LogRegion, has_filler
from sprawl_protocol.batches import HEADER_SIZE, between_fillers
from sprawl_protocol.messages import AbortedTransaction, PartitionData
from sprawl_protocol.primitives import Buffer

LARGE_READ_BYTES: Final = 64 * 1024
"""The threshold for a large read, which is sent as a file region if possible, and otherwise may wait for memory."""


class GatheredRecords:
    """One partition's records, as several buffers or as a file region."""

    __slots__ = ("_aborted", "_buffers", "size")

    def __init__(self) -> None:
        self.size = 0
        self._buffers: list[Buffer | FilePart] = []
        self._aborted: dict[tuple[int, int], AbortedTransaction] = {}

    def add(self, buffers: Iterable[Buffer | FilePart], size: int, aborted: Iterable[AbortedTransaction]) -> None:
        self._buffers += buffers
        self.size += size
        for transaction in aborted:
            self._aborted[transaction.producer_id, transaction.first_offset] = transaction

    def put_into(self, row: PartitionData) -> None:
        row.aborted_transactions = list(self._aborted.values())
        if len(self._buffers) == 1:
            # The connection sends a file region without reading it. The protocol package has no type for that.
            setattr(row, "records", self._buffers[0])  # noqa: B010
        else:
            row.records = b"".join([part if isinstance(part, Buffer) else part.read() for part in self._buffers])


def aborted_of(entries: Iterable[TransactionIndexEntry]) -> list[AbortedTransaction]:
    return [AbortedTransaction(producer_id=entry.producer_id, first_offset=entry.first_offset) for entry in entries]


class SlowReads:
    """The slow reads of one fetch, and the memory that the fetch holds while it waits."""

    def __init__(
        self,
        memory: ResponseMemory,
        scheduler: ReadScheduler,
        connection: ConnectionState | None = None,
        prefetch_remote: Callable[[], None] | None = None,
        *,
        by_follower: bool = False,
        with_aborted: bool = False,
        hides_fillers: bool = False,
        is_piece: bool = False,
    ) -> None:
        """Creates the slow path of one fetch.

        `prefetch_remote` is called before the first wait for the cloud tier.

        `is_piece` is True if another broker holds memory for this fetch, which therefore must not wait for memory here.
        """
        self.held = FetchedRecordsMemory(memory)
        """The memory charged for the records, excluding file regions."""
        self.gathered: dict[SessionPartition, GatheredRecords] = {}
        self.has_timed_out = False
        """True if a wait for the cloud tier or for memory has timed out. The fetch then waits for neither again."""
        self.is_behind = False
        """True if the consumer is lagging: it got a large read, and more records remain."""
        self._memory = memory
        self._scheduler = scheduler
        self._connection = connection
        self._prefetch_remote = prefetch_remote
        self._by_follower = by_follower
        self._with_aborted = with_aborted
        self._hides_fillers = hides_fillers
        self._is_piece = is_piece
        self._size_in_files = 0
        self._yield_at_size = 0
        """The response size at which the fetch next yields to producers, so that small reads share one wait."""

    def hold(self, size: int) -> None:
        """Charges the memory of a response that has grown to `size` bytes."""
        self.held.add(max(size - self._size_in_files - self.held.size, 0))

    def records_of(self, entry: SessionPartition, row: PartitionData | None) -> GatheredRecords:
        """Returns the records collected for a partition.

        It takes over those in `row`, so that the row can be replaced.
        """
        gathered = self.gathered.get(entry)
        if gathered is None:
            gathered = self.gathered[entry] = GatheredRecords()
            if row is not None and row.records:
                gathered.add([row.records], len(row.records), row.aborted_transactions or ())
        return gathered

    def finish(self, rows: dict[SessionPartition, PartitionData]) -> None:
        for entry, gathered in self.gathered.items():
            if gathered.size:
                gathered.put_into(rows[entry])
        self.held.clear()

    async def read(self, partition: Partition, offset: int, until: int, room: int, size: int) -> LogRead | LogRegion:
        """Returns up to `room` bytes, or the first batch, for a response of `size` bytes. Raises `ApiError`."""
        read: LogRead | LogRegion | None
        try:
            if self._by_follower:
                read = await partition.read(offset, room, until, not size)
            else:
                read = self._file_region(partition, offset, until, room, not size)
                read = read or await self._read_for_consumer(partition, offset, until, room, size)
                if isinstance(read, LogRead) and self._must_filter(partition, offset, read):
                    read = await self._without_fillers(partition, read, offset, until, room, size)
                self.is_behind = self.is_behind or (read.next_offset < until and read.size >= LARGE_READ_BYTES)

            if isinstance(read, LogRead):
                self.held.add(read.size)
            else:
                self._size_in_files += read.size
            return read
        finally:
            self.held.end_reservation()

    def _may_have_fillers(self, partition: Partition, offset: int) -> bool:
        log = partition.log
        return log.config.compacts or log.bounds.current.was_compacted or offset < log.fillers_until

    def _must_filter(self, partition: Partition, offset: int, read: LogRead) -> bool:
        """Returns True if the batches must be searched for fillers. Any file may have some, whatever its topic."""
        if not self._hides_fillers or not read.size:
            return False
        log = partition.log
        return read.location is not None or offset < max(log.local_start_offset, log.fillers_until)

    async def _without_fillers(
        self, partition: Partition, first: LogRead, offset: int, until: int, room: int, size: int
    ) -> LogRead | LogRegion:
        """Removes the fillers from `first`. If nothing remains, it reads on to the next records."""
        read = first
        while read.size:
            runs = [run for buffer in read.buffers for run in between_fillers(buffer)]
            if runs:
                return LogRead(runs, sum([len(run) for run in runs]), read.next_offset, read.aborted)
            if read.next_offset >= until:
                return LogRead([b"".join(read.buffers)[-HEADER_SIZE:]], HEADER_SIZE, read.next_offset)

            self.held.end_reservation()
            await sleep(0)
            following = await self._read_for_consumer(partition, read.next_offset, until, room, size)
            if isinstance(following, LogRegion):
                return following
            read = following
        return LogRead([], 0, offset)

    def _file_region(
        self, partition: Partition, offset: int, until: int, room: int, minimum_one: bool
    ) -> LogRegion | LogRead | None:
        """Returns records as a file region, if the connection can send files and the region is large enough.

        Under memory pressure, more fetches use file regions, because those take no memory.
        """
        connection = self._connection
        short = self._memory.is_low
        if connection is None or connection.supports_file_regions is None:
            return None
        if not short and (room < LARGE_READ_BYTES or connection.certificate_hash):
            return None  # encrypting records from memory is faster
        if offset < partition.log.fillers_until:
            return None

        verify = short and minimum_one and not self._may_have_fillers(partition, offset)
        part = partition.file_region_now(offset, room, until, minimum_one, self._with_aborted, verify=verify)
        if part is None or not part.size or (isinstance(part, LogRegion) and not self._supports_file_regions()):
            return None
        return part

    async def _read_for_consumer(
        self, partition: Partition, offset: int, until: int, limit: int, size: int
    ) -> LogRead | LogRegion:
        memory = self._memory
        minimum_one = not size
        with_aborted = self._with_aborted
        nothing = LogRead([], 0, offset)
        room = limit if self._is_piece else min(limit, memory.room)
        if room <= 0 and not minimum_one:
            return nothing

        yields = room >= LARGE_READ_BYTES and size >= self._yield_at_size and not partition.log.reader.in_memory(offset)
        if yields:
            self._yield_at_size = size + PASS_BYTES
            await self._scheduler.acquire()

        if memory.exhausted and not self._is_piece:  # small batches are always sent
            immediate = partition.read_now(offset, min(limit, LARGE_READ_BYTES), until, False, with_aborted)
            if immediate is not None and immediate.next_offset > offset:
                return immediate
        elif (immediate := partition.read_now(offset, room, until, minimum_one, with_aborted)) is not None:
            return immediate

        is_remote = partition.unified_log.is_remote(offset)
        if is_remote and self.has_timed_out:
            return nothing  # wait for the tier only once; the client requests the rest again
        if is_remote and self._prefetch_remote is not None:
            self._prefetch_remote()
            self._prefetch_remote = None

        largest = partition.log.config.max_message_bytes if minimum_one else 0
        if not (self._is_piece or await self.held.reserve(max(room, largest), MEMORY_WAIT_SECONDS)):
            self.has_timed_out = True
            return nothing

        loaded = await partition.read(offset, room, until, minimum_one, with_aborted)
        self.has_timed_out = self.has_timed_out or (is_remote and loaded.next_offset <= offset)
        read: LogRead | LogRegion = loaded
        needs_region = loaded.size >= LARGE_READ_BYTES and memory.is_low and self._supports_file_regions()
        if needs_region and not (self._must_filter(partition, offset, loaded) and has_filler(loaded)):
            read = await partition.unified_log.as_file_region(loaded)
        if yields:
            await self._scheduler.acquire()
        return read

    def _supports_file_regions(self) -> bool:
        supports_file_regions = None if self._connection is None else self._connection.supports_file_regions
        return supports_file_regions is not None and supports_file_regions()
