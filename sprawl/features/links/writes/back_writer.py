"""Writes the records of promoted topics back to their former source, for one link on this broker.

Committed batches get the same offsets there; `way_back.py` makes the decisions. Each source broker has one round in
flight, which covers all its partitions. Idle partitions only share a periodic check of the source's end offsets.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Final

from sprawl.base.client.topic_client import LATEST, Leader, error_code, fetch_of, offsets_of
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.link_calls import LeftBehind
from sprawl.base.runtime import Clock
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.runtime.tasks import cancel_all
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.watchers import WatchCallback
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.features.links.fetcher import whole_batches
from sprawl.features.links.follower import report_bug
from sprawl.features.links.rate import LinkRate
from sprawl.features.links.source import SourceCluster
from sprawl.features.links.writes.source_producer import SourceProducer
from sprawl.features.links.writes.way_back import (
    LinkedBatch,
    WriteBackImpossibleError,
    WriteBackLag,
    WriteBackPlanner,
    WriteRound,
    is_copy,
    left_behind,
    linked_batches,
    next_sequence,
    spare_producer,
)
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.messages import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    MetadataResponseTopic,
    PartitionProduceResponse,
    TopicPartitionIndexes,
)

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 5.0
"""Seconds between checks of all partitions' end offsets."""
_BACKOFF_SECONDS: Final = 0.2
_MAX_BYTES: Final = 8 * 1024 * 1024
"""Size of a round at which no further partition is added."""
_READ_BYTES: Final = 1024 * 1024
"""Maximum bytes of one partition in a round, or in a comparison."""
_BATCHES_PER_YIELD: Final = 200
"""Batches that are planned, or sent, in one iteration of the event loop."""
_MAX_CONCURRENT_PARTITIONS: Final = 32
"""Partitions whose requests to the former source share a round trip."""
_ACK_MS: Final = 10_000
_ROUND_SECONDS: Final = 30.0
_FAILURES: Final = (ApiError, ClientError, ProtocolError, OSError)
"""Errors from local reads and from requests to the former source. All of them are retried."""


class WrittenPartition:
    """A promoted partition that this node leads. Wakes the writer when records are committed."""

    def __init__(self, partition: Partition, start: int, spare: int, wake: Callable[[WrittenPartition], None]) -> None:
        self.partition = partition
        self.place = partition.topic, partition.index
        self.start = start
        """Offset at which it was promoted."""
        self.watcher = WatchCallback(lambda: wake(self))
        self.way_back = WriteBackPlanner(spare)
        self.lag = WriteBackLag(start)
        self.broker = -1
        """Leader at the former source; -1: unknown."""
        self.problem = ""
        """Reason why the latest records are not there yet."""
        self.stopped = ""
        """The reason why write-back has stopped, if it has."""
        self.left_behind: LeftBehind | None = None
        self.is_only_ahead = False
        """True if the former source has all local records, and more.

        A forwarded batch may have reached it after the promotion. The producer then retries that batch here, which
        makes both logs equal again.
        """

    @property
    def end(self) -> int | None:
        """Returns the end of the partition at the former source; None if it is unknown."""
        return self.way_back.end

    @property
    def is_due(self) -> bool:
        partition = self.partition
        return self.end is not None and not self.stopped and partition.leading and self.end < partition.high_watermark

    @property
    def is_watched(self) -> bool:
        """Returns True if the partition's end offset at the former source needs to be polled."""
        if self.is_only_ahead and self.left_behind is not None:
            return self.partition.high_watermark > self.left_behind.first
        return not self.stopped

    def lose(self, problem: str) -> None:
        """Forgets the leader and the end at the former source."""
        self.broker = -1
        self.problem = problem
        self.way_back.lose()


class BackWriter:
    def __init__(self, source: SourceCluster, cluster_id: str, clock: Clock) -> None:
        self._source = source
        self._spare = spare_producer(cluster_id)
        self._clock = clock
        self._rate = LinkRate(source.settings.bytes_per_second)
        self.partitions: dict[TopicIdPartition, WrittenPartition] = {}
        self._waiting: defaultdict[int, dict[WrittenPartition, None]] = defaultdict(dict)
        """Partitions with records to write or in flight, by the broker that gets them; the next one first."""
        self._producers: dict[int, SourceProducer] = {}
        self._sending: dict[int, asyncio.Task[None]] = {}
        self._due = asyncio.Event()
        self._progress = asyncio.Event()
        """Set when the former source confirms further records."""

    def write(self, key: TopicIdPartition, partition: Partition, start: int) -> None:
        """Writes back the records from offset `start` on, at which the partition was promoted."""
        written = self.partitions.get(key)
        if written is None or written.partition is not partition or written.start != start:
            self.leave(key)
            written = self.partitions[key] = WrittenPartition(partition, start, self._spare, self._begin)
            partition.watchers.add(written.watcher)
            self._begin(written)
            self._due.set()

    def leave(self, key: TopicIdPartition) -> None:
        written = self.partitions.pop(key, None)
        if written is not None:
            written.partition.watchers.remove(written.watcher)
            written.lose("")

    async def run(self) -> None:
        """Writes until it is cancelled."""
        try:
            while True:
                self._due.clear()
                try:
                    await self._locate()
                except ClientError as problem:
                    log.debug("the former source did not report its leaders, retrying: %s", problem)
                    for written in self.partitions.values():
                        if written.broker < 0:
                            written.problem = str(problem)
                    self._due.set()
                await self._scan()
                await sleep(_BACKOFF_SECONDS)
                await wait_for_event(self._due, _POLL_SECONDS)
        finally:
            await cancel_all(list(self._sending.values()))

    def close(self) -> None:
        for key in list(self.partitions):
            self.leave(key)
        for producer in self._producers.values():
            producer.close()

    async def until_written(self, written: WrittenPartition, end: int) -> None:
        """Waits until the former source has all records below `end`, or until the write-back has stopped."""
        while not written.stopped and (written.end is None or written.end < end):
            await self._progress.wait()

    async def leader_epoch_there(self, written: WrittenPartition) -> int:
        """Returns the partition's leader epoch at the former source. Raises `ClientError`."""
        name, index = written.place
        for partition in (await self._source.metadata([name])).topics[0].partitions:
            if partition.partition_index == index:
                return partition.leader_epoch
        raise ClientError(f"the former source has no partition {written.partition}")

    # -- the ends at the former source ------------------------------------------------------------------------------

    async def _locate(self) -> None:
        """Finds the leaders at the former source that are unknown. Raises `ClientError`."""
        lost = [written for written in self.partitions.values() if written.broker < 0 and written.is_watched]
        if lost:
            answer = await self._source.metadata({written.partition.topic for written in lost})
            topics = {topic.name: topic for topic in answer.topics}
            for written in lost:
                if self._is_tracked(written):
                    self._update_leader(written, topics.get(written.partition.topic))

    def _is_tracked(self, written: WrittenPartition) -> bool:
        """Returns False for a partition that has been removed from this writer."""
        return self.partitions.get((written.partition.topic_id, written.partition.index)) is written

    def _update_leader(self, written: WrittenPartition, topic: MetadataResponseTopic | None) -> None:
        name, index = written.place
        if topic is None or topic.error_code:
            written.problem = "the former source does not have the topic, or the link is not authorized to describe it"
            self._due.set()
        elif topic.topic_id != written.partition.topic_id:
            self._stop(written, "the topic was deleted and created again in the former source")
        elif index >= len(topic.partitions):
            written.problem = (
                f"the former source has only {counted(len(topic.partitions), 'partition')} of {name}: add more there"
            )
            written.lag.mark_written(0)
        else:
            written.broker = next((part.leader_id for part in topic.partitions if part.partition_index == index), -1)
            if written.broker < 0:
                written.problem = "the partition has no leader in the former source"
                self._due.set()

    async def _scan(self) -> None:
        """Checks the end offsets of the partitions that have nothing in flight, and resumes those whose end has
        changed.
        """
        idle = {
            written.place: written
            for written in self.partitions.values()
            if written.broker >= 0 and written.is_watched and written not in self._waiting[written.broker]
        }
        leaders = {place: Leader(written.broker) for place, written in idle.items()}
        ends_before = {place: written.end for place, written in idle.items()}
        latest = await offsets_of(self._source, leaders, LATEST, unless=(ClientError,))

        def is_unchanged(written: WrittenPartition) -> bool:
            same = (written.broker, written.end) == (leaders[written.place].node, ends_before[written.place])
            return same and written not in self._waiting[written.broker]

        async def check(written: WrittenPartition) -> None:
            end = latest[written.place]
            if not is_unchanged(written):
                return
            if end.error_code:
                self._retry_later(
                    written,
                    f"its leader at the former source did not report the end offset: {error_code(end.error_code).name}",
                )
            elif await self._last_batch_matches(written, end.offset) and is_unchanged(written):
                self._resume(written, end.offset)

        changed = [written for place, written in idle.items() if latest[place].offset != written.end or written.stopped]
        await self._for_each_partition(changed, check)

    async def _for_each_partition(
        self, partitions: Sequence[WrittenPartition], ask: Callable[[WrittenPartition], Awaitable[None]]
    ) -> None:
        """Calls `ask` for some partitions at a time. A partition for which it fails is located again."""

        async def attempt(written: WrittenPartition) -> None:
            try:
                await ask(written)
            except _FAILURES as problem:
                self._retry_later(written, str(problem))

        for first in range(0, len(partitions), _MAX_CONCURRENT_PARTITIONS):
            await asyncio.gather(*map(attempt, partitions[first : first + _MAX_CONCURRENT_PARTITIONS]))

    async def _last_batch_matches(self, written: WrittenPartition, end: int) -> bool:
        """Returns True if the former source's last batch equals the local one. Raises one of `_FAILURES`.

        Stops the partition if another producer has written there.
        """
        if not end or await self._has_copy(written, end - 1):
            return True
        here = written.partition.log.log_end_offset
        if end > here and not written.partition.replica.has_leader_lease:  # another node may lead by now, and have more
            written.problem = f"the partition ends at offset {end} in the former source, and at {here} here"
            return False
        written.left_behind = await self._left_behind(written, end)
        self._stop(written, str(written.left_behind), is_only_ahead=written.left_behind.first >= here)
        return False

    def _resume(self, written: WrittenPartition, end: int) -> None:
        if written.stopped:
            log.info("%s: write-back resumed, because both clusters have the same records again", written.partition)
        written.way_back.resume(end)
        written.lag.mark_written(end)
        written.stopped = ""
        if not written.is_due:  # otherwise the problem stands until the next write succeeds
            written.problem = ""
        written.left_behind = None
        written.is_only_ahead = False
        self._observe_progress()
        self._begin(written)

    async def _has_copy(self, written: WrittenPartition, offset: int) -> bool:
        """Returns True if both clusters have the same batch at an offset, or if one has deleted it.

        Raises one of `_FAILURES`."""
        there = next(await self._source_batches(written, offset), None)
        if there is None or there.header.base_offset > offset:
            return True
        here = await _local_batch(written.partition, offset)
        if here is None:
            return offset < written.partition.log.log_end_offset
        return is_copy(there, here, self._spare)

    async def _left_behind(self, written: WrittenPartition, end: int) -> LeftBehind:
        """Finds the first batch that another producer wrote, by binary search. Raises one of `_FAILURES`."""
        low = min(written.start, end - 1)
        high = end - 1
        while low < high:
            middle = (low + high) // 2
            if await self._has_copy(written, middle):
                low = middle + 1
            else:
                high = middle
        theirs = await self._source_batches(written, low)
        return left_behind(low, theirs, await _local_batch(written.partition, low), self._spare)

    async def _source_batches(self, written: WrittenPartition, offset: int) -> Iterator[LinkedBatch]:
        """Returns the batches from `offset` on, as far as one response has them; none if they were deleted.

        Raises one of `_FAILURES`.
        """
        place = written.place
        answers = await fetch_of(
            self._source, {place: Leader(written.broker)}, {place: offset}, committed=False, partition_bytes=_READ_BYTES
        )
        if answers[place].error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            return iter(())
        _raise_for_error(answers[place].error_code)
        batches = linked_batches(whole_batches(memoryview(answers[place].records or b"")))
        return (batch for batch in batches if batch.header.next_offset > offset)

    # -- writing ----------------------------------------------------------------------------------------------------

    def _begin(self, written: WrittenPartition) -> None:
        written.lag.mark_committed(written.partition.high_watermark, self._clock.monotonic())
        if written.is_due:
            broker = written.broker
            self._waiting[broker].setdefault(written)
            if broker not in self._sending:
                task = asyncio.create_task(self._send_all(broker), name=f"write back to broker {broker}")
                task.add_done_callback(report_bug)
                self._sending[broker] = task

    async def _send_all(self, broker: int) -> None:
        if broker not in self._producers:
            self._producers[broker] = SourceProducer(self._source, broker, "", self._clock)
        try:
            while self._waiting[broker]:
                rounds, unplanned = await self._plan(broker)
                if rounds:
                    await self._send(broker, rounds)
                await self._for_each_partition(unplanned, self._ask_spare_sequence)
        finally:
            del self._sending[broker]

    async def _plan(self, broker: int) -> tuple[dict[WrittenPartition, WriteRound], list[WrittenPartition]]:
        """Returns the next round of each partition, and the partitions that need the spare producer's sequence."""
        waiting = self._waiting[broker]
        rounds: dict[WrittenPartition, WriteRound] = {}
        unplanned: list[WrittenPartition] = []
        size = count = 0
        for written in list(waiting):
            if size >= _MAX_BYTES:
                break
            planned = await self._next_round(written) if written.broker == broker and written.is_due else None
            del waiting[written]
            if written.broker != broker or not written.is_due:
                continue
            waiting[written] = None  # moves to the back of the queue
            if planned is None:
                unplanned.append(written)
                continue
            rounds[written] = planned
            size += planned.size
            count += len(planned.batches)
            if count >= _BATCHES_PER_YIELD:
                count = 0
                await sleep(0)
        return rounds, unplanned

    async def _next_round(self, written: WrittenPartition) -> WriteRound | None:
        """Plans the next round. Returns None if it needs the spare producer's sequence, or the partition has failed or
        stopped.
        """
        end = written.end
        assert end is not None, "a partition that is due has an end"
        try:
            committed = await _local_batches(written.partition, end, written.partition.high_watermark, _READ_BYTES)
            return written.way_back.plan(committed) if written.end == end else None
        except WriteBackImpossibleError as reason:
            self._stop(written, str(reason))
        except _FAILURES as problem:
            self._retry_later(written, str(problem))
        return None

    async def _ask_spare_sequence(self, written: WrittenPartition) -> None:
        """Asks for the spare producer's next sequence number. Raises `ApiError`, `ClientError`.

        An earlier attempt may have been appended but not committed, and the next number would duplicate that batch.
        """
        name, index = written.place
        end = written.end
        if end is None:
            return
        request = DescribeProducersRequest(topics=[TopicPartitionIndexes(name=name, partition_indexes=[index])])
        answer = (await self._source.ask(request, DescribeProducersResponse, written.broker)).topics[0].partitions[0]
        _raise_for_error(answer.error_code)
        if not await self._source.ends_at(written.place, written.broker, end):
            raise ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "the former source has not committed its last records yet")
        if written.end == end:
            last = {producer.producer_id: producer.last_sequence for producer in answer.active_producers}
            written.way_back.spare_sequence = next_sequence(last.get(self._spare, -1))

    async def _send(self, broker: int, rounds: Mapping[WrittenPartition, WriteRound]) -> None:
        producer = self._producers[broker]
        try:
            await producer.open()
            async with asyncio.timeout(_ROUND_SECONDS):
                answers = await _produce_rounds(producer, rounds)
        except (ClientError, TimeoutError) as problem:
            producer.close()
            for written in rounds:
                self._retry_later(
                    written, str(problem) or f"the former source has not responded within {_ROUND_SECONDS:g} s"
                )
            return
        for written, sent in rounds.items():
            if written.broker == broker:  # otherwise it was removed meanwhile
                self._handle_response(written, sent, answers[written.place], throttled=producer.is_throttled)
        if pause := self._rate.spend(sum(sent.size for sent in rounds.values()), self._clock.monotonic()):
            await sleep(pause)

    def _handle_response(
        self, written: WrittenPartition, sent: WriteRound, answer: PartitionProduceResponse, *, throttled: bool
    ) -> None:
        error = error_code(answer.error_code)
        if written.way_back.answered(sent, error, answer.base_offset, throttled=throttled):
            written.problem = ""
            written.lag.mark_written(sent.last.next_offset)
            self._observe_progress()
        elif error:
            self._retry_later(
                written, f"the former source returned {error.name}: {answer.error_message or 'without a reason'}"
            )
        else:
            self._retry_later(
                written,
                f"the batch at offset {sent.last.base_offset} was appended at offset {answer.base_offset} in the "
                "former source",
            )

    def _observe_progress(self) -> None:
        progress, self._progress = self._progress, asyncio.Event()
        progress.set()

    def _retry_later(self, written: WrittenPartition, problem: str) -> None:
        log.debug("%s: write-back failed, retrying: %s", written.partition, problem)
        written.lose(problem)
        self._due.set()

    def _stop(self, written: WrittenPartition, reason: str, *, is_only_ahead: bool = False) -> None:
        written.stopped = reason
        written.is_only_ahead = is_only_ahead
        self._observe_progress()
        log.error("%s: no longer written back to the former source, because %s", written.partition, reason)


async def _produce_rounds(
    producer: SourceProducer, rounds: Mapping[WrittenPartition, WriteRound]
) -> Mapping[tuple[str, int], PartitionProduceResponse]:
    """Sends the rounds concurrently, and returns the responses to their last batches. Raises `ClientError`."""
    longer = dict(rounds)
    index = count = 0
    while longer := {written: sent for written, sent in longer.items() if index < len(sent.batches) - 1}:
        await producer.produce_without_answer({written.place: sent.batch(index) for written, sent in longer.items()})
        index += 1
        count += len(longer) + 5  # a request takes as long as five batches
        if count >= _BATCHES_PER_YIELD:
            count = 0
            await sleep(0)
    return await producer.produce({written.place: sent.batch(-1) for written, sent in rounds.items()}, _ACK_MS)


async def _local_batches(partition: Partition, offset: int, until: int, max_bytes: int) -> Iterator[LinkedBatch]:
    """Returns batches from the one that contains `offset` on; none if it was deleted. Raises `ApiError`, `OSError`."""
    if not partition.log.log_start_offset <= offset < partition.log.log_end_offset:
        return iter(())
    read = await partition.read(offset, max_bytes, until, minimum_one=True)
    batches = (batch for buffer in read.buffers for batch in linked_batches(memoryview(buffer)))
    return (batch for batch in batches if batch.header.next_offset > offset)


async def _local_batch(partition: Partition, offset: int) -> LinkedBatch | None:
    return next(await _local_batches(partition, offset, offset + 1, 1), None)


def _raise_for_error(code: int) -> None:
    """Converts an error code from the former source into an `ApiError`."""
    if code:
        error = error_code(code)
        raise ApiError(error, f"the former source returned {error.name}")
