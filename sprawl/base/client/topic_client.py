"""A minimal Kafka client for one topic: finds leaders and offsets, and fetches and produces whole batches.

It sends its requests through `ClusterRequests`, which is backed by the connections of a command, of a link, or between
brokers. Batches are passed unchanged; `sprawl_protocol.records` reads and builds them.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Final, NamedTuple, Protocol
from uuid import UUID

from sprawl_protocol.batches import end_of_whole
from sprawl_protocol.errors import ApiError, ErrorCode, UnansweredError
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    ListOffsetsPartition,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
    PartitionData,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.primitives import NO_ID, Buffer

EARLIEST: Final = -2
LATEST: Final = -1
_BY_NAME: Final = 12
"""Last version of Fetch and Produce that uses topic names."""
_BY_ID: Final = 13
"""First version that uses topic IDs, which distinguish a topic from a re-created one."""
FETCHED_BYTES: Final = 1024 * 1024
_FULL_PARTITIONS: Final = 4
"""The response size limit, as a multiple of the per-partition limit."""
_WRITE_SECONDS: Final = 10.0
LED_ELSEWHERE: Final = frozenset(
    {
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.REPLICA_NOT_AVAILABLE,
        ErrorCode.OFFSET_NOT_AVAILABLE,
    }
)
"""Errors after which a client backs off, refreshes the leaders, and retries."""
_WRITE_AGAIN: Final = LED_ELSEWHERE | {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID}
"""Retriable produce errors. A leader may not have the metadata of a new topic yet."""
AGAIN_AFTER: Final = 0.2


Place = tuple[str, int]
"""A topic and a partition."""


class Leader(NamedTuple):
    node: int
    """-1 if there is none."""
    epoch: int = -1
    """-1 if it is not known."""


_NO_LEADER: Final = Leader(-1)


class BrokerRequests(Protocol):
    """Sends requests to individual brokers."""

    async def ask[R: Response](
        self, message: Request, answer: type[R], broker: int, /, *, version: int | None = None
    ) -> R:
        """Sends a request to a broker, with this version or an older one. Raises `ClientError`, `ApiError`."""


class ClusterRequests(BrokerRequests, Protocol):
    """Sends requests to a cluster, and looks up its leaders."""

    async def leaders(self, topic: str) -> tuple[UUID | None, dict[int, Leader]]:
        """Returns the topic's id, if the cluster has ids, and the leader of each partition.

        Raises `ClientError`, `ApiError`.
        """


class TopicClient:
    """A client for one topic.

    Call `find` first, and again after an error of `LED_ELSEWHERE`. All methods raise the exceptions of `cluster`.
    """

    def __init__(
        self,
        cluster: ClusterRequests,
        name: str,
        topic_id: UUID | None = None,
        leaders: Mapping[int, Leader] | None = None,
    ) -> None:
        """Creates a client for one topic. A caller that passes `topic_id` and `leaders` need not call `find`."""
        self._cluster = cluster
        self.name = name
        self.id = topic_id
        """None for clusters without topic ids."""
        self.leaders: Mapping[int, Leader] = leaders or {}

    async def find(self) -> None:
        """Finds the partitions and their leaders."""
        self.id, self.leaders = await self._cluster.leaders(self.name)

    async def refresh(self) -> None:
        """Finds new partitions and leaders. Raises `ApiError` if the topic has been re-created."""
        topic_id, leaders = await self._cluster.leaders(self.name)
        if self.leaders and topic_id != self.id:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_ID, f"{self.name} was deleted and created again")
        self.id, self.leaders = topic_id, leaders

    def leader_of(self, partition: int) -> Leader:
        return self.leaders.get(partition, _NO_LEADER)

    async def offsets(
        self, which: int, partitions: Iterable[int] | None = None, *, committed: bool = False
    ) -> dict[int, int]:
        """Returns offsets of these partitions, or of all; see `offsets_of`. Raises `ApiError` if one is not known."""
        places = self._places(self.leaders if partitions is None else partitions)
        answers = await offsets_of(self._cluster, places, which, committed=committed)
        for (_, partition), answer in answers.items():
            check(answer.error_code, f"{self.name}-{partition}")
        return {partition: one.offset for (_, partition), one in answers.items()}

    async def fetch(
        self,
        offsets: Mapping[int, int],
        *,
        committed: bool = True,
        wait_ms: int = 0,
        partition_bytes: int = FETCHED_BYTES,
    ) -> list[PartitionData]:
        """Reads each partition from its offset on. Returns records or an error for each one; see `fetch_of`."""
        fetched = await fetch_of(
            self._cluster,
            self._places(offsets),
            {(self.name, partition): offset for partition, offset in offsets.items()},
            {} if self.id is None else {self.name: self.id},
            committed=committed,
            wait_ms=wait_ms,
            partition_bytes=partition_bytes,
        )
        return list(fetched.values())

    async def write(
        self,
        partition: int,
        batches: Buffer,
        *,
        seconds: float = _WRITE_SECONDS,
        transactional_id: str | None = None,
    ) -> int:
        """Returns the offset of the first record once all in-sync replicas have the batches. Raises `ApiError`."""
        response = await self.produce(partition, batches, seconds=seconds, transactional_id=transactional_id)
        check(response.error_code, response.error_message or f"{self.name}-{partition} rejected the records")
        return response.base_offset

    async def produce(
        self,
        partition: int,
        batches: Buffer,
        *,
        seconds: float = _WRITE_SECONDS,
        transactional_id: str | None = None,
        wait_limit: float = 0.0,
    ) -> PartitionProduceResponse:
        """Like `write`, but returns the response, which may be an error.

        It retries for `wait_limit` seconds while the leader changes, but never resends batches that a broker may have
        written.
        """
        data = PartitionProduceData(index=partition, records=batches)
        clock = asyncio.get_running_loop()
        until = clock.time() + wait_limit
        while True:
            leader = self.leader_of(partition)
            response = PartitionProduceResponse(
                index=partition,
                error_code=ErrorCode.LEADER_NOT_AVAILABLE,
                error_message=f"{self.name}-{partition} has no leader",
            )
            request = ProduceRequest(
                transactional_id=transactional_id,
                acks=-1,
                timeout_ms=int(seconds * 1000),
                topic_data=[TopicProduceData(name=self.name, topic_id=self.id or NO_ID, partition_data=[data])],
            )
            try:
                if leader.node >= 0:
                    version = _BY_NAME if self.id is None else _BY_ID
                    answer = await self._cluster.ask(request, ProduceResponse, leader.node, version=version)
                    (response,) = answer.responses[0].partition_responses
                if response.error_code not in _WRITE_AGAIN or clock.time() >= until:
                    return response
            except UnansweredError as problem:
                if not problem.not_done or clock.time() >= until:
                    raise
            await sleep(AGAIN_AFTER)
            await self.find()

    def _places(self, partitions: Iterable[int]) -> dict[Place, Leader]:
        return {(self.name, partition): self.leader_of(partition) for partition in partitions}


async def offsets_of(
    cluster: BrokerRequests,
    leaders: Mapping[Place, Leader],
    which: int,
    *,
    committed: bool = False,
    unless: tuple[type[Exception], ...] = (),
) -> dict[Place, ListOffsetsPartitionResponse]:
    """Returns an offset or an error for each partition.

    `which`: `EARLIEST`, `LATEST`, or a time in milliseconds, for the first record at or after it; -1 if there is none.
    `committed`: without records of open transactions. `unless`: exceptions of `cluster` that count as a missing leader.
    """

    async def ask(node: int, topics: Mapping[str, list[int]]) -> dict[Place, ListOffsetsPartitionResponse]:
        request = ListOffsetsRequest(
            replica_id=-1,
            isolation_level=int(committed),
            topics=[
                ListOffsetsTopic(
                    name=name,
                    partitions=[
                        ListOffsetsPartition(
                            partition_index=partition,
                            current_leader_epoch=leaders[name, partition].epoch,
                            timestamp=which,
                        )
                        for partition in partitions
                    ],
                )
                for name, partitions in topics.items()
            ],
        )
        answer = await cluster.ask(request, ListOffsetsResponse, node)
        return {
            (topic.name, partition.partition_index): partition
            for topic in answer.topics
            for partition in topic.partitions
        }

    answers = await _ask_leaders(leaders, ask, unless)
    code = ErrorCode.LEADER_NOT_AVAILABLE
    return {
        place: answers.get(place) or ListOffsetsPartitionResponse(partition_index=place[1], error_code=code, offset=-1)
        for place in leaders
    }


async def fetch_of(
    cluster: BrokerRequests,
    leaders: Mapping[Place, Leader],
    offsets: Mapping[Place, int],
    topic_ids: Mapping[str, UUID] | None = None,
    *,
    committed: bool = True,
    wait_ms: int = 0,
    partition_bytes: int = FETCHED_BYTES,
    unless: tuple[type[Exception], ...] = (),
) -> dict[Place, PartitionData]:
    """Returns whole batches from these offsets on, or an error, for each partition. The first batch may begin earlier.

    `committed`: without records of open transactions, and with a list of aborted ones. `partition_bytes` is the limit
    for each partition, unless a single batch is larger. `unless`: see `offsets_of`.
    """
    ids = topic_ids or {}
    names = {topic_id: name for name, topic_id in ids.items()}
    nodes = len({leader.node for leader in leaders.values()})
    wait = wait_ms if nodes == 1 else min(wait_ms, wait_ms // 10 * nodes)  # the slowest response delays the others

    async def ask(node: int, topics: Mapping[str, list[int]]) -> dict[Place, PartitionData]:
        request = FetchRequest(
            max_wait_ms=wait,
            min_bytes=1,
            max_bytes=_FULL_PARTITIONS * partition_bytes,
            isolation_level=int(committed),
            topics=[
                FetchTopic(
                    topic=name,
                    topic_id=ids.get(name, NO_ID),
                    partitions=[
                        FetchPartition(
                            partition=partition,
                            fetch_offset=offsets[name, partition],
                            current_leader_epoch=leaders[name, partition].epoch,
                            partition_max_bytes=partition_bytes,
                        )
                        for partition in partitions
                    ],
                )
                for name, partitions in topics.items()
            ],
        )
        answer = await cluster.ask(request, FetchResponse, node, version=_BY_ID if ids else _BY_NAME)
        check(answer.error_code, f"broker {node}")
        _drop_cut_batches([partition for topic in answer.responses for partition in topic.partitions])
        return {
            (topic.topic or names.get(topic.topic_id, ""), partition.partition_index): partition
            for topic in answer.responses
            for partition in topic.partitions
        }

    answers = await _ask_leaders(leaders, ask, unless)
    code = ErrorCode.LEADER_NOT_AVAILABLE
    return {place: answers.get(place) or PartitionData(partition_index=place[1], error_code=code) for place in leaders}


def _drop_cut_batches(partitions: list[PartitionData]) -> None:
    """Removes the incomplete batches that Apache Kafka leaves where it cuts a response at its size limits.

    A valid response with records has at least one whole batch. Any other is kept, and its reader reports the damage.
    """
    ends = [end_of_whole(memoryview(partition.records or b""), 0) for partition in partitions]
    if any(ends):
        for partition, end in zip(partitions, ends, strict=True):
            if partition.records and end < len(partition.records):
                partition.records = memoryview(partition.records)[:end]


async def _ask_leaders[A](
    leaders: Mapping[Place, Leader],
    ask: Callable[[int, Mapping[str, list[int]]], Awaitable[dict[Place, A]]],
    unless: tuple[type[Exception], ...],
) -> dict[Place, A]:
    """Sends one request to each leader concurrently, with all its partitions grouped by topic."""
    by_leader: defaultdict[int, defaultdict[str, list[int]]] = defaultdict(lambda: defaultdict(list))
    for (topic, partition), leader in leaders.items():
        by_leader[leader.node][topic].append(partition)
    by_leader.pop(-1, None)

    async def known(node: int, topics: Mapping[str, list[int]]) -> dict[Place, A]:
        try:
            return await ask(node, topics)
        except unless:
            return {}

    results: dict[Place, A] = {}
    for some in await asyncio.gather(*(known(node, topics) for node, topics in by_leader.items())):
        results.update(some)
    return results


def check(code: int, what: str) -> None:
    if code:
        raise ApiError(error_code(code), what)


def error_code(code: int) -> ErrorCode:
    """Converts a number to an `ErrorCode`, tolerating the unknown codes of newer clusters."""
    return ErrorCode(code) if code in ErrorCode._value2member_map_ else ErrorCode.UNKNOWN_SERVER_ERROR
