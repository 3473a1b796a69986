"""Passes the records of producers on to the source of a link, which assigns their offsets.

In: batches for mirror partitions that this node leads. Out: the source's answers. The records themselves come here with
the next fetch, as all others do.

- Each broker of the source gets one request at a time, with at most one batch of each partition. So the batches of a
  partition stay in their order, also when some must be sent again.
- If an answer is lost, batches of idempotent producers are sent again, and the source recognizes them. Other producers
  get a retriable error, and may write twice, as with any broker.
- If a batch is refused here, later ones of its producer are refused too, until it comes again (`rejected_batches.py`).
- A producer gets its answer only while no other node can lead the partition. Another leader may have promoted it, and
  would lack the record.
- The source's in-sync replicas must have each record, also for producers with acks=1. A promotion reads up to the
  source's high watermark, and must find all answered records below.

While the home of a partition changes (`home_change.py`), new batches are held. The next leader epoch here tells how
this ended: they are appended here, or passed on as before.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import chain
from typing import Final, NamedTuple

from sprawl.links.follower import LinkFollower
from sprawl.links.source import SourceCluster
from sprawl.partitions.partition import Partition
from sprawl.partitions.waiting import Appended, Commit
from sprawl.quorum.image import TopicIdPartition
from sprawl.runtime import Clock
from sprawl.wire.client import ClientError
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import BatchHeader

_LANE: Final = "produce"
_ACKS_ALL: Final = -1
_ACK_MS: Final = 5_000
_ANSWER_SECONDS: Final = 10.0
_PATIENCE: Final = 5.0
"""Seconds for which a batch waits until it can be sent. After that, its producer must repeat it."""
_PAUSE: Final = 0.1
_APPENDED_AT_ONCE: Final = 64
"""Held batches that are appended in one turn of the event loop."""
_MOST_BYTES: Final = 8 * 1024 * 1024
"""Size of a request at which no further batch is added."""
_NOT_TAKEN: Final = frozenset(
    {
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
    }
)
"""Errors after which the batch can be sent again, because the source has not taken it."""
_UNCERTAIN: Final = frozenset({ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND})


class _Write:
    """One batch, from its producer's request to the answer."""

    __slots__ = ("answer", "append_here", "due", "header", "leader_epoch", "records")

    def __init__(
        self, records: memoryview, header: BatchHeader, append_here: Callable[[], Appended], due: float
    ) -> None:
        self.records = records
        self.header = header
        self.append_here = append_here
        """Appends it to the log of this node. Only for the time after a promotion."""
        self.due = due
        """Time at which the producer must repeat it, if it is not sent."""
        self.leader_epoch = -1
        """Leader epoch here, in which it was sent."""
        commit = Commit(-1)
        commit.by_replicas = True
        self.answer = Appended(-1, -1, -1, commit)

    @property
    def is_idempotent(self) -> bool:
        return self.header.producer_id >= 0

    def append(self) -> None:
        """Appends the batch to the log of this node, which is its home by now."""
        try:
            appended = self.append_here()
        except ApiError as refusal:
            self.answer.commit.settle(refusal)
            return

        def answer() -> None:
            self.answer.base_offset = appended.base_offset
            self.answer.log_append_time_ms = appended.log_append_time_ms
            self.answer.log_start_offset = appended.log_start_offset
            self.answer.commit.settle(appended.commit.error)

        appended.commit.when_settled(answer)


class _MirrorWrites:
    """The batches for one partition that have no answer yet."""

    __slots__ = ("_clock", "held_in", "key", "partition", "problem", "sent", "unsure", "waiting")

    def __init__(self, partition: Partition, clock: Clock) -> None:
        self._clock = clock
        self.partition = partition
        self.key: TopicIdPartition = (partition.topic_id, partition.index)
        self.held_in: int | None = None
        """Leader epoch here in which new batches are held; None: they are not."""
        self.unsure: deque[_Write] = deque()
        """Batches that the source has, while another node might lead the partition."""
        self.waiting: deque[_Write] = deque()
        """Batches to be sent, in their order."""
        self.sent: _Write | None = None
        """The batch that was sent last, until the source has answered."""
        self.problem = "its leader there is not known yet"
        """Reason why the first batch was not sent, or must be sent again."""

    @property
    def is_idle(self) -> bool:
        return self.held_in is None and not (self.waiting or self.unsure or self.sent)

    @property
    def has_unanswered(self) -> bool:
        """Returns True if the source may have a batch whose producer has no answer yet."""
        return self.sent is not None or bool(self.unsure) or self.must_repeat

    @property
    def must_repeat(self) -> bool:
        """Returns True if the source may have the first waiting batch."""
        return bool(self.waiting) and self.waiting[0].leader_epoch >= 0

    def add(self, write: _Write) -> None:
        """Raises `ApiError` if the batch would overtake an earlier one of its producer."""
        header, rejected, now = write.header, self.partition.rejected, self._clock.monotonic()
        if write.is_idempotent:
            find = rejected.reason_before if self._knows(header.producer_id) else rejected.reason_for_first
            if (reason := find(header, now)) is not None and reason.code.retriable:
                raise ApiError(reason.code, f"an earlier batch of this producer is missing: {reason.message}")
            rejected.passed_on(header)
        self.waiting.append(write)

    def _knows(self, producer: int) -> bool:
        under_way = (each for each in chain([self.sent], self.waiting) if each is not None)
        return producer in self.partition.log.producers or any(
            each.header.producer_id == producer for each in under_way
        )

    def refuse(self, write: _Write, code: ErrorCode, reason: str) -> None:
        refusal, now = ApiError(code, f"{self.partition}: {reason}"), self._clock.monotonic()
        if code is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
            refusal = self.partition.rejected.reason_for_gap(write.header, now) or refusal
        elif code.retriable:
            self.partition.rejected.note(write.header, refusal, now)
        write.answer.commit.settle(refusal)

    def refuse_waiting(self, code: ErrorCode, reason: str) -> None:
        while self.waiting:
            self.refuse(self.waiting.popleft(), code, reason)


class _Chosen(NamedTuple):
    writes: _MirrorWrites
    write: _Write


class WriteForwarder:
    def __init__(self, source: SourceCluster, follower: LinkFollower, clock: Clock) -> None:
        """`follower` knows the leaders at the source."""
        self._source = source
        self._follower = follower
        self._clock = clock
        self._open: dict[Partition, _MirrorWrites] = {}
        """Partitions with batches that have no answer yet, or that are held."""
        self._busy: set[int] = set()
        """Brokers of the source that have a request."""
        self._due = asyncio.Event()
        self._answered = asyncio.Event()
        """Set with the next answers to producers."""

    def pass_on(
        self,
        partition: Partition,
        records: memoryview,
        header: BatchHeader,
        append_here: Callable[[], Appended],
        seconds: float,
    ) -> Appended:
        """Returns at once. The result has the offsets when its commit is settled. `seconds`: the request's timeout.

        Raises `ApiError`."""
        write = _Write(records, header, append_here, self._clock.monotonic() + min(seconds, _PATIENCE))
        self._writes_to(partition).add(write)
        self._due.set()
        return write.answer

    def _writes_to(self, partition: Partition) -> _MirrorWrites:
        writes = self._open.get(partition)
        if writes is None:
            writes = self._open[partition] = _MirrorWrites(partition, self._clock)
        return writes

    def hold(self, partition: Partition) -> None:
        """Holds new batches until the next leader epoch here."""
        self._writes_to(partition).held_in = partition.leader_epoch
        partition.replica.hold_producers(True)

    def holds(self, partition: Partition) -> bool:
        return partition in self._open and self._open[partition].held_in is not None

    async def answered(self, partition: Partition) -> None:
        """Waits until the source has answered all batches of a held partition that it got."""
        while partition in self._open and self._open[partition].has_unanswered:
            await self._answered.wait()

    async def latest_answered(self, partition: Partition) -> None:
        """Waits until the source has answered the batch of a partition that is on its way now."""
        writes = self._open.get(partition)
        sent = None if writes is None else writes.sent
        while writes is not None and sent is not None and writes.sent is sent:
            await self._answered.wait()

    def look_again(self) -> None:
        """Partitions may have begun new leader epochs."""
        if self._open:
            self._due.set()

    async def run(self) -> None:
        """Sends until it is cancelled."""
        try:
            async with asyncio.TaskGroup() as sending:
                while True:
                    self._due.clear()
                    if self._append_held():
                        await sleep(0)
                        continue
                    for broker, chosen in self._choose().items():
                        self._busy.add(broker)
                        sending.create_task(self._send(broker, chosen), name="pass writes on")
                    with suppress(TimeoutError):
                        async with asyncio.timeout(_PAUSE if self._open else None):
                            await self._due.wait()
        finally:
            self._refuse_all()

    def _refuse_all(self) -> None:
        for writes in self._open.values():
            if writes.sent is not None:
                self._give_back(writes, "the link stops")
            while writes.unsure:
                writes.refuse(writes.unsure.popleft(), ErrorCode.REQUEST_TIMED_OUT, "the link stops")
            writes.refuse_waiting(ErrorCode.NOT_LEADER_OR_FOLLOWER, "the link stops: retry")
        self._busy.clear()
        self._note_answers()

    def close(self) -> None:
        """Ends all holds. The controller changes no home any more if the settings of the link have changed."""
        self._refuse_all()
        for partition in self._open:
            partition.replica.hold_producers(False)
        self._open.clear()

    def _append_held(self) -> bool:
        """Ends the hold of partitions that are in a new leader epoch. Appends batches to those whose home is here now.

        Returns True if there are more."""
        more = False
        for writes in self._open.values():
            partition, replica = writes.partition, writes.partition.replica
            if writes.held_in is None or (partition.leading and replica.leader_epoch == writes.held_in):
                continue
            replica.hold_producers(False)
            if partition.leading and not partition.config.sprawl_link:
                for _ in range(min(len(writes.waiting), _APPENDED_AT_ONCE)):
                    writes.waiting.popleft().append()
                if writes.waiting:
                    replica.hold_producers(True)  # new batches must not overtake those that still wait
                    more = True
                    continue
            writes.held_in = None
        return more

    def _choose(self) -> dict[int, list[_Chosen]]:
        """Returns the next batch of each partition, by the broker of the source that gets it."""
        now, chosen, sizes = self._clock.monotonic(), defaultdict[int, list[_Chosen]](list), defaultdict[int, int](int)
        for partition, writes in list(self._open.items()):
            self._answer_unsure(writes)
            if writes.is_idle:
                del self._open[partition]
            if writes.sent is not None or not writes.waiting:
                continue
            replica = partition.replica
            if not partition.leading:
                writes.refuse_waiting(ErrorCode.NOT_LEADER_OR_FOLLOWER, "this node no longer leads it")
                continue
            if writes.waiting[0].due < now:
                why = f"the source does not take records now: {writes.problem}"
                writes.refuse_waiting(ErrorCode.LEADER_NOT_AVAILABLE, why)
                continue
            if writes.held_in is not None and not writes.must_repeat:
                continue
            broker = self._follower.broker_of(writes.key)
            if broker is None or broker in self._busy or not replica.surely_leads or sizes[broker] > _MOST_BYTES:
                continue
            write = writes.sent = writes.waiting.popleft()
            write.leader_epoch = replica.leader_epoch
            sizes[broker] += len(write.records)
            chosen[broker].append(_Chosen(writes, write))
        return chosen

    async def _send(self, broker: int, chosen: Sequence[_Chosen]) -> None:
        topics: dict[str, TopicProduceData] = {}
        for writes, write in chosen:
            name, (topic_id, index) = writes.partition.topic, writes.key
            topic = topics.setdefault(name, TopicProduceData(name=name, topic_id=topic_id))
            topic.partition_data.append(PartitionProduceData(index=index, records=write.records))
        request = ProduceRequest(acks=_ACKS_ALL, timeout_ms=_ACK_MS, topic_data=list(topics.values()))
        try:
            answer = await self._source.ask(request, ProduceResponse, broker, lane=_LANE, timeout=_ANSWER_SECONDS)
        except ClientError as problem:
            for each in chosen:
                self._follower.locate_again(each.writes.key)
                self._repeat(each.writes, str(problem), was_sent=not problem.not_done)
        else:
            told = {
                (topic.name or topic.topic_id, each.index): each
                for topic in answer.responses
                for each in topic.partition_responses
            }
            for each in chosen:
                topic_id, index = each.writes.key
                found = told.get((each.writes.partition.topic, index)) or told.get((topic_id, index))
                self._take(each, found or PartitionProduceResponse(error_code=ErrorCode.UNKNOWN_SERVER_ERROR))
        finally:
            self._busy.discard(broker)
            self._due.set()
            self._note_answers()

    def _take(self, chosen: _Chosen, told: PartitionProduceResponse) -> None:
        """Takes the source's answer for one batch."""
        writes, write = chosen
        error = ErrorCode(told.error_code)
        reason = f"the source answers {error.name}: {told.error_message or 'without a reason'}"
        if error in _NOT_TAKEN:
            self._follower.locate_again(writes.key)
            self._repeat(writes, reason, was_sent=False)
        elif error in _UNCERTAIN:
            self._repeat(writes, reason, was_sent=True)
        elif error is not ErrorCode.NONE:
            writes.sent = None
            writes.refuse(write, error, reason)
        else:
            writes.sent = None
            write.answer.base_offset = told.base_offset
            write.answer.log_append_time_ms = told.log_append_time_ms
            write.answer.log_start_offset = told.log_start_offset
            mirror = self._follower.mirrors.get(writes.key)
            if mirror is not None:
                mirror.arrivals.note_passed_on(told.base_offset, told.base_offset + write.header.last_offset_delta + 1)
            writes.unsure.append(write)
            self._answer_unsure(writes)

    def _repeat(self, writes: _MirrorWrites, reason: str, *, was_sent: bool) -> None:
        """Sends a batch again, before all later ones, unless the source may have it and would take it twice."""
        writes.problem = reason
        write = writes.sent
        assert write is not None, "only a batch that was sent has an answer"
        if was_sent and not write.is_idempotent:
            self._give_back(writes, reason)
        else:
            writes.sent = None
            writes.waiting.appendleft(write)
            if not was_sent:
                write.leader_epoch = -1

    def _give_back(self, writes: _MirrorWrites, reason: str) -> None:
        """Lets the producer repeat a batch that the source may have."""
        write, writes.sent = writes.sent, None
        assert write is not None
        writes.refuse(write, ErrorCode.REQUEST_TIMED_OUT, f"the source may lack the records: {reason}")

    def _note_answers(self) -> None:
        answered, self._answered = self._answered, asyncio.Event()
        answered.set()

    def _answer_unsure(self, writes: _MirrorWrites) -> None:
        """Answers producers whose records the source has, unless another node might lead the partition."""
        replica = writes.partition.replica
        if writes.unsure:
            self._note_answers()
        while writes.unsure:
            if not replica.leads_in(writes.unsure[0].leader_epoch):
                why = "a new leader epoch began before the source had answered: retry"
                writes.refuse(writes.unsure.popleft(), ErrorCode.NOT_LEADER_OR_FOLLOWER, why)
            elif replica.surely_leads:
                writes.unsure.popleft().answer.commit.settle(None)
            else:
                return
