"""Consumers with a backlog that pause between polls, and decide like real clients which partitions to fetch."""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import Final

from sprawl_protocol import messages
from sprawl_protocol.records import headers
from tools.simulate.pairs.stage import meanwhile
from tools.simulate.pairs.users import VERSION, PairedUser, TopicPartition, fetch_request

BATCH_BYTES: Final = 30_000
TURN_BATCHES: Final = 4
"""The number of batches that fit into a partition's fetch limit."""
_QUEUED_BATCHES: Final = 3 * TURN_BATCHES


class FetchHabit(Enum):
    EMPTY_BROKER = auto()
    """The Java client since 4.0 fetches from a broker once it has consumed all buffered records of that broker."""
    EMPTY_PARTITIONS = auto()
    """Older Java clients and kafka-python fetch the partitions that have no buffered records."""
    SHORT_QUEUE = auto()
    """librdkafka fetches all partitions while its queue has room, and uses no fetch session."""


class PausingConsumer:
    def __init__(self, user: PairedUser, partitions: Sequence[TopicPartition], habit: FetchHabit) -> None:
        self._user = user
        self._habit = habit
        self._positions = dict.fromkeys(partitions, 0)
        self._queue = deque[TopicPartition]()
        """The partition of each batch that is fetched, and not consumed."""
        self._changed = asyncio.Condition()

    async def consume(self, pauses: Iterable[float]) -> list[int]:
        """Consumes `TURN_BATCHES` batches before each pause. Returns the number of batches from each partition."""
        consumed = Counter[TopicPartition]()
        hosts = dict.fromkeys(self._user.leaders[partition] for partition in self._positions)
        async with meanwhile(*map(self._fetch_from, hosts)):
            for pause in pauses:
                async with self._changed:
                    for _ in range(TURN_BATCHES):
                        await self._changed.wait_for(lambda: self._queue)
                        consumed[self._queue.popleft()] += 1
                        self._changed.notify_all()
                await asyncio.sleep(pause)
        return [consumed[partition] for partition in self._positions]

    def _to_fetch(self, host: str) -> dict[TopicPartition, int]:
        led = {at: offset for at, offset in self._positions.items() if self._user.leaders[at] == host}
        if self._habit is FetchHabit.SHORT_QUEUE:
            return led if len(self._queue) < _QUEUED_BATCHES else {}
        empty = {at: offset for at, offset in led.items() if at not in self._queue}
        return empty if self._habit is FetchHabit.EMPTY_PARTITIONS or empty == led else {}

    async def _fetch_from(self, host: str) -> None:
        named: dict[TopicPartition, int] = {}
        session_id, epoch = 0, -1 if self._habit is FetchHabit.SHORT_QUEUE else 0
        while True:
            async with self._changed:
                positions = await self._changed.wait_for(lambda: self._to_fetch(host))
            request = fetch_request({at: offset for at, offset in positions.items() if named.get(at) != offset})
            for topic in request.topics:
                for place in topic.partitions:
                    place.partition_max_bytes = TURN_BATCHES * (BATCH_BYTES + 100)
            request.forgotten_topics_data = [
                messages.ForgottenTopic(topic=at[0], partitions=[at[1]]) for at in named if at not in positions
            ]
            request.session_id, request.session_epoch = session_id, epoch
            answer = await self._user.ask(request, VERSION, host)
            assert not answer.error_code, answer
            if answer.session_id:
                session_id, epoch, named = answer.session_id, epoch + 1, positions
            async with self._changed:
                self._buffer_response(answer)
                self._changed.notify_all()

    def _buffer_response(self, answer: messages.FetchResponse) -> None:
        for topic in answer.responses:
            for row in topic.partitions:
                partition = topic.topic, row.partition_index
                for _, header in headers(row.records or b""):
                    assert header.base_offset == self._positions[partition], f"{partition}: a batch is out of order"
                    self._positions[partition] += 1
                    self._queue.append(partition)
