"""Forwards produced batches for mirror partitions to the link's source, which assigns their offsets.

The records themselves arrive with the next fetch, like all others. `forward_queue.py` preserves the order, and
`mirror_writes.py` responds to the producers.

Each producer has a *channel*: its own connection to a source broker, with its own client ID. The source therefore
applies the same quotas as before the migration, and a throttled producer does not delay others. Because Kafka processes
a connection's requests sequentially, channels also let producers write concurrently.

Batches are forwarded with acks=all, even for producers with acks=1, because a promotion reads up to the source's high
watermark and must find every acknowledged record below it.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from sprawl.base.client.topic_client import error_code
from sprawl.base.runtime import Clock
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.waiting import Appended
from sprawl.features.links.follower import LinkFollower
from sprawl.features.links.source import SourceCluster
from sprawl.features.links.writes.forward_queue import NOT_TAKEN, ForwardQueue
from sprawl.features.links.writes.mirror_writes import ForwardedBatch, MirrorWrites, Sender
from sprawl.features.links.writes.source_producer import SourceProducer
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import PartitionProduceResponse
from sprawl_protocol.records import BatchHeader

_ACK_MS: Final = 5_000
_SILENT_SECONDS: Final = 10.0
"""Time without a response and without throttling, after which a connection counts as lost."""
_THROTTLED_SECONDS: Final = 60.0
"""Time for which the batches of a throttled producer wait, whatever the timeout of their request."""
_CHECK_INTERVAL_SECONDS: Final = 0.1
_IDLE_QUEUE_SECONDS: Final = 2.0
_IDLE_CHANNEL_SECONDS: Final = 60.0
_BATCHING_THRESHOLD: Final = 5
"""In-flight requests per channel at which batches start waiting, to share a request with other partitions."""
_MAX_IN_FLIGHT: Final = 96
"""The limit if a partition has several batches waiting, because a request takes only one batch of each partition."""
_MAX_BYTES: Final = 8 * 1024 * 1024
"""Size of a request at which no further batch is added."""
_CHANNELS_PER_CLIENT_ID: Final = 8
"""Channels for one client id, which many producers share: librdkafka's default is `rdkafka`."""
_MAX_CHANNELS: Final = 256
_SHARED_SENDER: Final = Sender("", 0)
"""Producers beyond `_MAX_CHANNELS` share a channel with the link's own client id."""


@dataclass(slots=True, eq=False)
class _ProducerChannel:
    producer: SourceProducer
    active_at: float
    """Time of the latest response, or of the first request after an idle period."""
    in_flight: int = 0
    is_opening: bool = False


class _Stream(NamedTuple):
    """The batches of one sender for one partition."""

    writes: MirrorWrites
    sender: Sender
    queue: ForwardQueue[ForwardedBatch]

    def may_send(self) -> bool:
        return self.queue.may_send(held=self.writes.hold_epoch is not None)


class WriteForwarder:
    def __init__(self, source: SourceCluster, follower: LinkFollower, clock: Clock) -> None:
        """Creates the forwarder. `follower` provides the partition leaders at the source."""
        self._source = source
        self._follower = follower
        self._clock = clock
        self._mirrors: dict[Partition, MirrorWrites] = {}
        """Partitions with recent batches, and held partitions."""
        self._held: list[MirrorWrites] = []
        self._waiting: dict[_Stream, None] = {}
        """Streams with batches to send."""
        self._channels: dict[tuple[int, Sender], _ProducerChannel] = {}
        """By broker of the source, and sender."""
        self._latest_channels: dict[ForwardQueue[ForwardedBatch], _ProducerChannel] = {}
        """The channel that each queue used last. Its batches in flight are all on this channel."""
        self._due = asyncio.Event()
        self._response_event = asyncio.Event()
        """Set whenever producers get responses."""

    def pass_on(
        self,
        partition: Partition,
        records: memoryview,
        header: BatchHeader,
        append_here: Callable[[], Appended],
        seconds: float,
        context: RequestContext,
    ) -> Appended:
        """Queues a batch for forwarding, without waiting.

        The result has the offsets when its commit is settled. `seconds`: the request's timeout.

        Raises `ApiError`.
        """
        batch = ForwardedBatch(header, self._clock.monotonic() + seconds, records=records, append_here=append_here)
        sender = Sender(context.client_id, context.connection_id % _CHANNELS_PER_CLIENT_ID)
        writes = self._writes_to(partition)
        self._waiting[_Stream(writes, sender, writes.add(sender, batch))] = None
        self._due.set()
        return batch.answer

    def _writes_to(self, partition: Partition) -> MirrorWrites:
        writes = self._mirrors.get(partition)
        if writes is None:
            writes = self._mirrors[partition] = MirrorWrites(partition, self._clock)
        return writes

    # -- changes of the home ----------------------------------------------------------------------------------------

    def hold(self, partition: Partition) -> None:
        """Holds new batches until the next leader epoch here."""
        writes = self._writes_to(partition)
        if writes.hold_epoch is None:
            self._held.append(writes)
        writes.hold()

    def holds(self, partition: Partition) -> bool:
        return partition in self._mirrors and self._mirrors[partition].hold_epoch is not None

    async def answered(self, partition: Partition) -> None:
        """Waits until the source has responded to all batches of a held partition that were sent to it."""
        while partition in self._mirrors and self._mirrors[partition].has_unanswered:
            await self._response_event.wait()

    async def latest_answered(self, partition: Partition) -> None:
        """Waits until the source has answered the batches of a partition that are in flight now."""
        queues = self._mirrors[partition].queues.values() if partition in self._mirrors else ()
        for queue, newest in [(queue, queue.in_flight[-1]) for queue in queues if queue.in_flight]:
            while newest in queue.in_flight:
                await self._response_event.wait()

    def recheck(self) -> None:
        """Triggers a check, because partitions may have new leader epochs."""
        if self._mirrors:
            self._due.set()

    # -- sending ----------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Sends until it is cancelled."""
        next_check = 0.0
        try:
            async with asyncio.TaskGroup() as tasks:
                while True:
                    self._due.clear()
                    if self._end_holds():
                        await sleep(0)
                        continue
                    if self._clock.monotonic() >= next_check:
                        next_check = self._clock.monotonic() + _CHECK_INTERVAL_SECONDS
                        self._check_mirrors()
                        self._check_channels()
                    for channel, streams in self._ready_streams().items():
                        self._fill(channel, streams, tasks)
                    await wait_for_event(
                        self._due, _CHECK_INTERVAL_SECONDS if self._mirrors or self._channels else None
                    )
        finally:
            self._reject_all()

    def close(self) -> None:
        """Releases all holds, because the controller rejects a promotion or rollback after a change of settings."""
        self._reject_all()
        for writes in self._held:
            writes.partition.replica.hold_producers(False)
        self._held.clear()
        self._mirrors.clear()

    def _reject_all(self) -> None:
        for channel in self._channels.values():
            channel.producer.close()
        self._channels.clear()
        self._latest_channels.clear()
        for writes in list(self._mirrors.values()):
            writes.reject_all("the link is stopping: retry")
        self._notify_of_responses()

    def _end_holds(self) -> bool:
        """Ends the holds that are due, and returns True if held batches remain to be appended."""
        more = [writes.end_hold_if_due() for writes in self._held]
        self._held = [writes for writes in self._held if writes.hold_epoch is not None]
        return any(more)

    def _ready_streams(self) -> Mapping[_ProducerChannel, list[_Stream]]:
        """Returns the streams whose next batch may be sent, by channel."""
        ready = defaultdict[_ProducerChannel, list[_Stream]](list)
        for stream in list(self._waiting):
            writes, sender, queue = stream
            if not queue.waiting:
                del self._waiting[stream]
            elif not writes.partition.leading:
                writes.reject(queue.reject_waiting(ErrorCode.NOT_LEADER_OR_FOLLOWER, "this broker no longer leads it"))
            elif stream.may_send() and writes.partition.replica.has_leader_lease:
                broker = self._follower.broker_of(writes.key)
                if broker is None:
                    continue
                channel = self._channel(broker, sender)
                if not queue.in_flight or self._latest_channels[queue] is channel:
                    self._latest_channels[queue] = channel
                    ready[channel].append(stream)
        return ready

    def _channel(self, broker: int, sender: Sender) -> _ProducerChannel:
        if (broker, sender) not in self._channels and len(self._channels) >= _MAX_CHANNELS:
            sender = _SHARED_SENDER
        channel = self._channels.get((broker, sender))
        if channel is None:
            producer = SourceProducer(self._source, broker, sender.client_id, self._clock)
            channel = self._channels[broker, sender] = _ProducerChannel(producer, self._clock.monotonic())
        return channel

    def _fill(self, channel: _ProducerChannel, streams: Sequence[_Stream], tasks: asyncio.TaskGroup) -> None:
        """Sends as many requests as the channel takes now."""
        if channel.is_opening:
            return
        if channel.producer.is_throttled or not channel.producer.is_open:
            if not channel.in_flight:
                channel.is_opening = True
                tasks.create_task(self._open(channel, streams), name="connect to pass writes on")
            return
        if not channel.in_flight:
            channel.active_at = self._clock.monotonic()
        while streams and channel.in_flight < _MAX_IN_FLIGHT:
            if channel.in_flight >= _BATCHING_THRESHOLD and all(len(stream.queue.waiting) == 1 for stream in streams):
                return
            channel.in_flight += 1
            tasks.create_task(self._send(channel, self._next_request(streams)), name="pass writes on")
            streams = [stream for stream in streams if stream.may_send()]

    def _next_request(self, streams: Sequence[_Stream]) -> dict[MirrorWrites, tuple[_Stream, ForwardedBatch]]:
        """Takes one batch for each partition."""
        chosen: dict[MirrorWrites, tuple[_Stream, ForwardedBatch]] = {}
        size = 0
        for stream in streams:
            if size < _MAX_BYTES and stream.writes not in chosen:
                batch = stream.queue.send()
                batch.leader_epoch = stream.writes.partition.replica.leader_epoch
                size += len(batch.records)
                chosen[stream.writes] = stream, batch
                self._waiting[stream] = self._waiting.pop(stream)  # moves behind the streams that did not fit
        return chosen

    async def _open(self, channel: _ProducerChannel, streams: Sequence[_Stream]) -> None:
        try:
            await channel.producer.open()
        except ClientError as problem:
            for stream in streams:
                stream.queue.problem = str(problem)
                self._follower.schedule_lookup(stream.writes.key)
            await sleep(_CHECK_INTERVAL_SECONDS)
        finally:
            channel.is_opening = False
            self._due.set()

    async def _send(
        self, channel: _ProducerChannel, chosen: Mapping[MirrorWrites, tuple[_Stream, ForwardedBatch]]
    ) -> None:
        batches = {writes.place: batch.records for writes, (_, batch) in chosen.items()}
        try:
            answers = await channel.producer.produce(batches, _ACK_MS)
        except ClientError as problem:
            for writes, (stream, batch) in chosen.items():
                self._follower.schedule_lookup(writes.key)
                writes.reject(stream.queue.lost(batch, str(problem), was_sent=not problem.not_done))
        else:
            for writes, (stream, batch) in chosen.items():
                self._handle_response(stream, batch, answers[writes.place])
        self._waiting |= {stream: None for stream, _ in chosen.values() if stream.queue.waiting}
        channel.in_flight -= 1
        channel.active_at = self._clock.monotonic()
        if self._waiting:
            self._due.set()
        self._notify_of_responses()

    def _handle_response(self, stream: _Stream, batch: ForwardedBatch, answer: PartitionProduceResponse) -> None:
        """Handles the source's response for one batch."""
        writes = stream.writes
        if answer.error_code:
            error = error_code(answer.error_code)
            if error in NOT_TAKEN:
                self._follower.schedule_lookup(writes.key)
            reason = f"the source returned {error.name}: {answer.error_message or 'without a reason'}"
            writes.reject(stream.queue.refused(batch, error, reason))
            return
        stream.queue.confirmed(batch, self._clock.monotonic())
        batch.answer.base_offset = answer.base_offset
        batch.answer.log_append_time_ms = answer.log_append_time_ms
        batch.answer.log_start_offset = answer.log_start_offset
        mirror = self._follower.mirrors.get(writes.key)
        if mirror is not None:
            mirror.arrivals.mark_forwarded(answer.base_offset, answer.base_offset + batch.header.last_offset_delta + 1)
        writes.confirmed.append(batch)
        writes.answer_confirmed()

    def _notify_of_responses(self) -> None:
        answered, self._response_event = self._response_event, asyncio.Event()
        answered.set()

    # -- timeouts ---------------------------------------------------------------------------------------------------

    def _check_mirrors(self) -> None:
        """Rejects batches that have waited too long, and drops idle state."""
        now = self._clock.monotonic()
        for partition, writes in list(self._mirrors.items()):
            writes.answer_confirmed()
            for sender, queue in list(writes.queues.items()):
                if not queue.is_empty:
                    self._extend_deadlines(queue, now)
                    writes.reject(queue.expire(now))
                elif now > queue.progress_at + _IDLE_QUEUE_SECONDS:
                    del writes.queues[sender]
                    self._latest_channels.pop(queue, None)
            if writes.is_idle:
                del self._mirrors[partition]
        self._notify_of_responses()

    def _extend_deadlines(self, queue: ForwardQueue[ForwardedBatch], now: float) -> None:
        """Extends the wait for a busy or throttled channel, as a direct connection to the source would."""
        channel = self._latest_channels.get(queue)
        if channel is None or queue.problem:
            return
        if channel.in_flight or channel.producer.is_throttled:
            queue.progress_at = now
        if channel.producer.is_throttled:
            for batch in queue.batches():
                if batch.answer.by_replicas:
                    batch.answer.by_replicas = False  # after a timeout, the producer would write it twice
                    batch.deadline = max(batch.deadline, now + _THROTTLED_SECONDS)

    def _check_channels(self) -> None:
        """Closes connections that are silent or idle."""
        now = self._clock.monotonic()
        for key, channel in list(self._channels.items()):
            quiet_seconds = now - max(channel.active_at, channel.producer.throttled_until)
            if channel.in_flight and quiet_seconds > _SILENT_SECONDS:
                channel.producer.close()
            elif not channel.in_flight and not channel.is_opening and quiet_seconds > _IDLE_CHANNEL_SECONDS:
                channel.producer.close()
                del self._channels[key]
