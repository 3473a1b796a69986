"""Writes the records of promoted topics back to their former source, for one link on this node.

In: promoted partitions that this node leads. Out: their committed batches at the former source, at the same offsets.
`way_back.py` decides. Each broker there gets one request at a time, with at most one batch of each partition: if a
batch is refused, no later one can take its offset. Idle partitions only share a look at the ends there.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from sprawl.links.fetcher import whole_batches
from sprawl.links.follower import report_bug
from sprawl.links.rate import LinkRate
from sprawl.links.source import SourceCluster
from sprawl.links.writes.way_back import (
    LeftBehind,
    LinkedBatch,
    NoWayBackError,
    check_way_back,
    is_copy,
    left_behind,
    linked_batches,
    next_sequence,
    spare_producer,
)
from sprawl.partitions.partition import Partition
from sprawl.partitions.waiting import Room
from sprawl.quorum.image import TopicIdPartition
from sprawl.routing.topic_client import LATEST, Leader, fetch_of, offsets_of
from sprawl.runtime import Clock
from sprawl.runtime.tasks import cancel_all
from sprawl.wire.client import ClientError
from sprawl_protocol.batches import BatchHeader, as_produced, read_header
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.messages import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicPartitionIndexes,
    TopicProduceData,
)

log = logging.getLogger("sprawl.links.back_writer")

_EVERY: Final = 5.0
"""Seconds between two looks at the ends of all partitions."""
_PAUSE: Final = 0.5
_LANE: Final = "write back"
_BY_NAME: Final = 12
"""The last version of Fetch and Produce that names topics."""
_MOST_BYTES: Final = 8 * 1024 * 1024
"""Size of a request at which no further batch is added."""
_ACK_MS: Final = 10_000
_SCANNED_BYTES: Final = 1024 * 1024
_OF_PRODUCER: Final = frozenset(
    {
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode.DUPLICATE_SEQUENCE_NUMBER,
        ErrorCode.INVALID_PRODUCER_EPOCH,
        ErrorCode.UNKNOWN_PRODUCER_ID,
    }
)
"""Errors for batches that the former source does not take from their own producer."""


class WrittenPartition:
    """A promoted partition that this node leads. Wakes the writer when records are committed."""

    committed = True
    appended = False

    def __init__(self, writer: BackWriter, partition: Partition, start: int) -> None:
        self._writer = writer
        self.partition = partition
        self.start = start
        """Offset at which it was promoted."""
        self.broker = -1
        """Leader at the former source; -1: unknown."""
        self.end: int | None = None
        """End of the partition at the former source; None: unknown."""
        self.spare_sequence: int | None = None
        """Next sequence number of the spare producer; None: unknown."""
        self.refused_at = -1
        """Offset of a batch that the former source did not take from its own producer."""
        self.problem = ""
        """Reason why the latest records are not there yet."""
        self.stopped = ""
        """Reason why they are no longer written."""
        self.left_behind: LeftBehind | None = None
        self.is_only_ahead = False
        """The former source has all records that are here, and more. A passed-on batch may have reached it after the
        promotion. Then the producer repeats the batch here, and both logs are equal again."""

    @property
    def place(self) -> tuple[str, int]:
        return self.partition.topic, self.partition.index

    @property
    def is_due(self) -> bool:
        partition = self.partition
        return self.end is not None and not self.stopped and partition.leading and self.end < partition.high_watermark

    @property
    def is_watched(self) -> bool:
        """Returns True if a look at the former source can change something."""
        if self.is_only_ahead and self.left_behind is not None:
            return self.partition.high_watermark > self.left_behind.first
        return not self.stopped

    def wake(self, room: Room) -> None:
        self._writer.begin(self)

    def lose(self, problem: str) -> None:
        """Forgets everything about the former source."""
        self.broker, self.end, self.spare_sequence, self.problem = -1, None, None, problem


class BackWriter:
    def __init__(self, source: SourceCluster, cluster_id: str, clock: Clock) -> None:
        self._source = source
        self._spare = spare_producer(cluster_id)
        self._clock = clock
        self._rate = LinkRate(source.settings.bytes_per_second)
        self.partitions: dict[TopicIdPartition, WrittenPartition] = {}
        self._waiting: defaultdict[int, dict[WrittenPartition, None]] = defaultdict(dict)
        """Partitions with records to write, by the broker that gets them; the next one first."""
        self._sending: dict[int, asyncio.Task[None]] = {}
        self._due = asyncio.Event()
        self._progress = asyncio.Event()
        """Set with the next records that the former source has."""

    def write(self, key: TopicIdPartition, partition: Partition, start: int) -> None:
        """Writes back the records from offset `start` on, at which the partition was promoted."""
        known = self.partitions.get(key)
        if known is None or known.partition is not partition or known.start != start:
            self.leave(key)
            known = self.partitions[key] = WrittenPartition(self, partition, start)
            partition.waiting.for_records(known)
            self._due.set()

    def leave(self, key: TopicIdPartition) -> None:
        known = self.partitions.pop(key, None)
        if known is not None:
            known.partition.waiting.leave(known)
            known.lose("")

    async def run(self) -> None:
        """Writes until it is cancelled."""
        try:
            while True:
                self._due.clear()
                try:
                    await self._look()
                except (ApiError, ClientError, ProtocolError, OSError) as problem:
                    log.debug("the former source does not tell its ends, retrying: %s", problem)
                    for each in self.partitions.values():
                        each.problem = str(problem)
                    self._due.set()
                await sleep(_PAUSE)
                with suppress(TimeoutError):
                    async with asyncio.timeout(_EVERY):
                        await self._due.wait()
        finally:
            tasks = list(self._sending.values())
            await cancel_all(tasks)

    def close(self) -> None:
        for key in list(self.partitions):
            self.leave(key)

    async def until_written(self, each: WrittenPartition, end: int) -> None:
        """Returns when the former source has all records below `end`, or never will."""
        while not each.stopped and (each.end is None or each.end < end):
            await self._progress.wait()

    async def leader_epoch_there(self, each: WrittenPartition) -> int:
        """Raises `ClientError`."""
        answer = await self._source.metadata([each.partition.topic])
        return next(
            one.leader_epoch for one in answer.topics[0].partitions if one.partition_index == each.partition.index
        )

    # -- the ends at the former source ------------------------------------------------------------------------------

    async def _look(self) -> None:
        """Finds out where the former source ends. Raises `ApiError`, `ClientError`, `ProtocolError`, `OSError`."""
        await self._locate()
        idle = {
            each.place: each
            for each in self.partitions.values()
            if each.broker >= 0 and each.is_watched and each not in self._waiting[each.broker]
        }
        leaders = {place: Leader(each.broker) for place, each in idle.items()}
        ends = {place: each.end for place, each in idle.items()}
        for place, told in (await offsets_of(self._source, leaders, LATEST, unless=(ClientError,))).items():
            each, broker = idle[place], leaders[place].node
            if each.broker != broker or each.end != ends[place] or each in self._waiting[broker]:
                continue  # it has changed meanwhile
            if told.error_code:
                each.lose("its leader there does not tell the end")
                self._due.set()
            elif told.offset != each.end or each.stopped:
                await self._resume(each, told.offset)

    async def _locate(self) -> None:
        """Raises `ClientError`."""
        lost = {key: each for key, each in self.partitions.items() if each.broker < 0 and each.is_watched}
        if not lost:
            return
        answer = await self._source.metadata({each.partition.topic for each in lost.values()})
        told = {topic.name: topic for topic in answer.topics}
        for (topic_id, index), each in lost.items():
            topic = told.get(each.partition.topic)
            if topic is None or topic.error_code:
                each.problem = "the former source does not have the topic, or the link may not see it"
            elif topic.topic_id != topic_id:
                self._stop(each, "the topic was deleted and created again there")
                continue
            else:
                each.broker = next((one.leader_id for one in topic.partitions if one.partition_index == index), -1)
                each.problem = "" if each.broker >= 0 else "the partition has no leader there"
            if each.broker < 0:
                self._due.set()

    async def _resume(self, each: WrittenPartition, end: int) -> None:
        """Continues at the end of the former source, if its last batch is the one that is here.

        Raises `ApiError`, `ClientError`, `ProtocolError`, `OSError`."""
        before = each.broker, each.end
        if end and not await self._has_copy(each, end - 1):
            here = each.partition.log.log_end_offset
            if end > here and not each.partition.replica.surely_leads:
                each.problem = f"it ends at offset {end} there, and at {here} here"
                return  # another node may lead by now, and have more
            each.left_behind = await self._left_behind(each, end)
            self._stop(each, str(each.left_behind), is_only_ahead=each.left_behind.first >= here)
            return
        if before == (each.broker, each.end):  # no batch was written meanwhile
            if each.stopped:
                log.info("%s: written back again, because both clusters have the same records now", each.partition)
            each.end, each.spare_sequence, each.problem = end, None, ""
            each.stopped, each.left_behind, each.is_only_ahead = "", None, False
            self._note_progress()
            self.begin(each)

    async def _has_copy(self, each: WrittenPartition, offset: int) -> bool:
        """Returns True if both clusters have the same batch at an offset, or if one has deleted it.

        Raises `ApiError`, `ClientError`, `ProtocolError`, `OSError`."""
        there = await self._batches_there(each, offset)
        if not there or there[0].header.base_offset > offset:
            return True
        here = await _batch_here(each.partition, offset)
        if here is None:
            return offset < each.partition.log.log_end_offset
        return is_copy(there[0], here, self._spare)

    async def _left_behind(self, each: WrittenPartition, end: int) -> LeftBehind:
        """Searches the first batch that another producer wrote. Raises as `_has_copy`."""
        low, high = min(each.start, end - 1), end - 1
        while low < high:
            middle = (low + high) // 2
            if await self._has_copy(each, middle):
                low = middle + 1
            else:
                high = middle
        return left_behind(
            low, await self._batches_there(each, low), await _batch_here(each.partition, low), self._spare
        )

    async def _batches_there(self, each: WrittenPartition, offset: int) -> list[LinkedBatch]:
        """Returns the batches from `offset` on, as far as one answer has them; none if they were deleted.

        Raises `ApiError`, `ClientError`, `ProtocolError`."""
        place, leader = each.place, Leader(each.broker)
        answer = await fetch_of(
            self._source, {place: leader}, {place: offset}, committed=False, partition_bytes=_SCANNED_BYTES
        )
        data = answer[place]
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            return []
        _refuse(data.error_code)
        found = linked_batches(whole_batches(memoryview(data.records or b"")))
        return [batch for batch in found if batch.header.next_offset > offset]

    # -- writing ----------------------------------------------------------------------------------------------------

    def begin(self, each: WrittenPartition) -> None:
        if each.is_due:
            broker = each.broker
            self._waiting[broker].setdefault(each)
            if broker not in self._sending:
                task = asyncio.create_task(self._send_all(broker), name=f"write back to broker {broker}")
                task.add_done_callback(report_bug)
                self._sending[broker] = task

    async def _send_all(self, broker: int) -> None:
        waiting = self._waiting[broker]
        try:
            while waiting:
                chosen: dict[tuple[str, int], tuple[WrittenPartition, LinkedBatch, bytearray]] = {}
                size = 0
                for each in list(waiting):
                    if size >= _MOST_BYTES:
                        break
                    del waiting[each]
                    if each.broker != broker or not each.is_due:
                        continue
                    try:
                        found = await self._next_batch(each)
                    except NoWayBackError as reason:
                        self._stop(each, str(reason))
                    except (ApiError, ClientError, ProtocolError, OSError) as problem:
                        self._lose(each, str(problem))
                    else:
                        waiting[each] = None  # behind the others
                        chosen[each.place] = each, *found
                        size += len(found[1])
                if chosen:
                    await self._send(broker, chosen)
                    pause = self._rate.spend(size, self._clock.monotonic())
                    if pause:
                        await sleep(pause)
        finally:
            del self._sending[broker]

    async def _next_batch(self, each: WrittenPartition) -> tuple[LinkedBatch, bytearray]:
        """Returns the next batch, and the same as it is sent.

        Raises `NoWayBackError`, `ApiError`, `ClientError`, `ProtocolError`, `OSError`."""
        offset = each.end
        assert offset is not None
        batch = await _batch_here(each.partition, offset)
        if batch is None:
            raise NoWayBackError(f"records from offset {offset} on were deleted here before they were written back")
        check_way_back(batch.header, offset)
        if batch.header.producer_id >= 0 and each.refused_at != offset:
            return batch, as_produced(batch.header, batch.content, *batch.identity)
        if each.spare_sequence is None:
            each.spare_sequence = await self._ask_spare_sequence(each, offset)
        return batch, as_produced(batch.header, batch.content, self._spare, 0, each.spare_sequence)

    async def _ask_spare_sequence(self, each: WrittenPartition, offset: int) -> int:
        """Returns the spare producer's sequence number for the batch at `offset`. Raises `ApiError`, `ClientError`.

        An earlier attempt may be there without a commit. The batch would be stored again with the next number."""
        asked = TopicPartitionIndexes(name=each.partition.topic, partition_indexes=[each.partition.index])
        request = DescribeProducersRequest(topics=[asked])
        told = (await self._source.ask(request, DescribeProducersResponse, each.broker)).topics[0].partitions[0]
        _refuse(told.error_code)
        if not await self._source.ends_at(each.place, each.broker, offset):
            raise ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "the former source has not committed its last records yet")
        last = next((one.last_sequence for one in told.active_producers if one.producer_id == self._spare), -1)
        return next_sequence(last)

    async def _send(
        self, broker: int, chosen: Mapping[tuple[str, int], tuple[WrittenPartition, LinkedBatch, bytearray]]
    ) -> None:
        topics: dict[str, TopicProduceData] = {}
        for (name, index), (_, _, records) in chosen.items():
            topic = topics.setdefault(name, TopicProduceData(name=name))
            topic.partition_data.append(PartitionProduceData(index=index, records=records))
        request = ProduceRequest(acks=-1, timeout_ms=_ACK_MS, topic_data=list(topics.values()))
        try:
            answer = await self._source.ask(request, ProduceResponse, broker, lane=_LANE, version=_BY_NAME)
        except ClientError as problem:
            for each, _, _ in chosen.values():
                self._lose(each, str(problem))
            return
        for topic_answer in answer.responses:
            for told in topic_answer.partition_responses:
                each, batch, records = chosen[topic_answer.name, told.index]
                if each.broker == broker:  # otherwise it was left meanwhile
                    self._take(each, batch, read_header(records), told)

    def _take(
        self, each: WrittenPartition, batch: LinkedBatch, sent: BatchHeader, told: PartitionProduceResponse
    ) -> None:
        """Takes the answer for one batch."""
        offset = batch.header.base_offset
        if told.error_code:
            error = ErrorCode(told.error_code)
            if error in _OF_PRODUCER:
                each.refused_at = offset
            self._lose(each, f"the former source answers {error.name}: {told.error_message or 'without a reason'}")
        elif told.base_offset != offset:
            self._lose(each, f"offset {offset} here became {told.base_offset} there")
        else:
            each.end, each.problem = batch.header.next_offset, ""
            self._note_progress()
            if sent.producer_id == self._spare:
                each.spare_sequence = next_sequence(sent.last_sequence)

    def _note_progress(self) -> None:
        progress, self._progress = self._progress, asyncio.Event()
        progress.set()

    def _lose(self, each: WrittenPartition, problem: str) -> None:
        log.debug("%s: not written back yet, retrying: %s", each.partition, problem)
        each.lose(problem)
        self._due.set()

    def _stop(self, each: WrittenPartition, reason: str, *, is_only_ahead: bool = False) -> None:
        each.stopped, each.is_only_ahead = reason, is_only_ahead
        self._note_progress()
        log.error("%s: no longer written back to the former source, because %s", each.partition, reason)


async def _batch_here(partition: Partition, offset: int) -> LinkedBatch | None:
    """Returns the batch with an offset; None if there is none. Raises `ApiError`, `OSError`."""
    if not partition.log.log_start_offset <= offset < partition.log.log_end_offset:
        return None
    read = await partition.read(offset, 1, offset + 1, minimum_one=True)
    found = (batch for buffer in read.buffers for batch in linked_batches(memoryview(buffer)))
    return next((batch for batch in found if batch.header.next_offset > offset), None)


def _refuse(error_code: int) -> None:
    """Raises `ApiError` for an error of the former source."""
    if error_code:
        error = ErrorCode(error_code)
        raise ApiError(error, f"the former source answers {error.name}")
