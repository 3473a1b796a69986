"""The set of partitions that one fetcher follows, from a leader or from a link's source.

It tracks which partitions were added, removed, changed or failed, so that a fetch does no work for the others.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Iterator
from typing import Final

from sprawl.base.runtime import Clock
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.broker.partitions.fetch_requests import FetchKey, FetchRequests, fetch_key
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import FetchPartition, FetchResponse, PartitionData

SESSION_LOST: Final = frozenset(
    {
        ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode.INVALID_FETCH_SESSION_EPOCH,
        ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
    }
)
"""Errors after which a new fetch session starts without a backoff."""
_BACKOFF_PER_PARTITION: Final = 0.001
"""Additional backoff in seconds for each partition that is already paused. A retry costs a tenth of that."""


class FollowedPartitions[P]:
    def __init__(self, requests: FetchRequests, clock: Clock, backoff: float) -> None:
        """Creates an empty set. `backoff` is the delay in seconds after a failure."""
        self._requests = requests
        self._clock = clock
        self._backoff = backoff
        self.all: dict[FetchKey, P] = {}
        self.paused: OrderedDict[FetchKey, float] = OrderedDict()
        """Partitions that must not be fetched before the given time; the earliest first."""
        self._changes: dict[FetchKey, P] = {}
        self._added = asyncio.Event()
        self._quick_retries_until = 0.0

    def add(self, key: FetchKey, partition: P) -> None:
        """Starts following a partition, or continues in a new role."""
        self.all[key] = self._changes[key] = partition
        self.paused.pop(key, None)
        self._added.set()

    def expect_new_leader(self) -> None:
        """Shortens the backoff for a moment, because a new leader may get the metadata just after its followers."""
        self._quick_retries_until = self._clock.monotonic() + self._backoff

    def _retry_delay(self) -> float:
        return self._backoff / 10 if self._clock.monotonic() < self._quick_retries_until else self._backoff

    def remove(self, key: FetchKey) -> None:
        for known in (self.all, self._changes, self.paused):
            known.pop(key, None)
        self._requests.remove(key)

    def changed(self, key: FetchKey) -> None:
        partition = self.all.get(key)
        if partition is not None:
            self._changes[key] = partition

    def pause(self, key: FetchKey) -> None:
        """Retries a partition later. Retries are staggered, because a starting leader rejects thousands at once."""
        self.paused[key] = self._clock.monotonic() + self._retry_delay() + len(self.paused) * _BACKOFF_PER_PARTITION
        self.paused.move_to_end(key)

    def take_changes(self) -> dict[FetchKey, P]:
        """Returns the partitions that have changed since the last call, or whose backoff has ended."""
        self._added.clear()
        while self.paused and next(iter(self.paused.values())) <= self._clock.monotonic():
            self.changed(self.paused.popitem(last=False)[0])
        changes = self._changes
        self._changes = {}
        return changes

    async def back_off(self) -> None:
        """Waits until the next attempt is due, or until a partition is added."""
        await wait_for_event(self._added, self._retry_delay() if self.all else None)

    def answered(self, response: FetchResponse) -> Iterator[tuple[FetchKey, P, FetchPartition, PartitionData]]:
        """Yields the response's partitions that are still followed, with their requested positions."""
        for topic in response.responses:
            for data in topic.partitions:
                key = fetch_key(topic.topic_id, data.partition_index)
                partition = self.all.get(key)
                position = self._requests.requested_position(key)
                if partition is not None and position is not None:
                    yield key, partition, position, data
