"""Reads and writes share partition states at their share coordinators, for partition leaders and group coordinators.

Requests for one group to one broker are batched. Retriable errors, for example during a coordinator failover, are
retried for a few seconds.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, Protocol
from uuid import UUID

from sprawl.base.wire.client import ClientError
from sprawl.broker.share.partition_state import PartitionState, SharePartitionKey, StateUpdate, batches_of, structs_of
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.cluster.metadata.voters import NOBODY
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    DeleteShareGroupStateRequest,
    InitializeShareGroupStateRequest,
    ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest,
    WriteShareGroupStateRequest,
)
from sprawl_protocol.messages.share_state import (
    DeleteShareGroupStateRequestPartitionData,
    DeleteStateData,
    InitializeShareGroupStateRequestPartitionData,
    InitializeStateData,
    ReadStateData,
    ReadStatePartition,
    WriteShareGroupStateRequestPartitionData,
    WriteStateData,
)

_RETRY_DELAYS: Final = (0.02, 0.05, 0.1, 0.2, 0.5, *(1.0,) * 14)
"""Seconds before each further attempt. Together they outlast the session of a dead coordinator, as in Kafka."""
_RETRIABLE: Final = frozenset(
    {ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE}
)
_TOPICS: Final[Mapping[type[Request], type[Any]]] = {
    InitializeShareGroupStateRequest: InitializeStateData,
    ReadShareGroupStateRequest: ReadStateData,
    WriteShareGroupStateRequest: WriteStateData,
    DeleteShareGroupStateRequest: DeleteStateData,
    ReadShareGroupStateSummaryRequest: ReadStateData,
}
"""The topics in each request."""

AskCoordinator = Callable[[int, Any, str], Awaitable[Response]]
"""Takes the node, the request and a channel. Requests in different channels do not wait for each other.

Raises `ClientError`, `ApiError`.
"""


class ShareStateTopic(Protocol):
    """The part of `CoordinatorTopic` that finds coordinators."""

    def leader_of(self, key: str) -> int | None: ...

    async def ensure_topic(self) -> None: ...


class ShareStateClient:
    def __init__(self, topic: ShareStateTopic, ask: AskCoordinator) -> None:
        self._topic = topic
        self._ask = ask

    async def initialize(
        self, group_id: str, state_epoch: int, start_offsets: Mapping[TopicIdPartition, int]
    ) -> dict[TopicIdPartition, ApiError | None]:
        """Sets the start offsets of share partitions. Returns the result for each. Creates the topic if needed."""
        try:
            if self._topic.leader_of("") is None:
                await self._topic.ensure_topic()
        except ApiError as error:
            return dict.fromkeys(start_offsets, error)
        requested = {
            (topic_id, index): InitializeShareGroupStateRequestPartitionData(
                partition=index, state_epoch=state_epoch, start_offset=offset
            )
            for (topic_id, index), offset in start_offsets.items()
        }
        return _errors(await self._request_all(InitializeShareGroupStateRequest, group_id, requested))

    async def read(self, key: SharePartitionKey, leader_epoch: int) -> PartitionState:
        """Reads a share partition's state, which fences the partition's earlier leaders. Raises `ApiError`."""
        state, has_more = await self.read_page(key, leader_epoch, 0)
        batches = list(state.batches)
        while has_more:
            page, has_more = await self.read_page(key, leader_epoch, batches[-1].end)
            batches += page.batches
        return replace(state, batches=tuple(batches))

    async def read_page(self, key: SharePartitionKey, leader_epoch: int, offset: int) -> tuple[PartitionState, bool]:
        """Reads a state with its first batches from `offset` on, and whether more may follow. Raises `ApiError`."""
        requested = ReadStatePartition(partition=key.partition, leader_epoch=leader_epoch, page_start=offset)
        result = await self._request_one(ReadShareGroupStateRequest, key, requested)
        batches = batches_of(result.state_batches)
        return PartitionState(result.state_epoch, result.start_offset, leader_epoch, batches=batches), result.has_more

    async def write(self, key: SharePartitionKey, state_epoch: int, update: StateUpdate) -> None:
        """Sends a state update to the share coordinator. Raises `ApiError`."""
        requested = WriteShareGroupStateRequestPartitionData(
            partition=key.partition,
            state_epoch=state_epoch,
            leader_epoch=update.leader_epoch,
            start_offset=update.start_offset,
            delivery_complete_count=update.finished_records,
            state_batches=structs_of(update.batches),
        )
        await self._request_one(WriteShareGroupStateRequest, key, requested)

    async def delete(
        self, group_id: str, partitions: Iterable[TopicIdPartition]
    ) -> dict[TopicIdPartition, ApiError | None]:
        """Deletes the states of share partitions, and returns the result for each."""
        requested = {
            partition: DeleteShareGroupStateRequestPartitionData(partition=partition[1]) for partition in partitions
        }
        if self._topic.leader_of("") is None:
            return dict.fromkeys(requested)  # no state was ever stored
        return _errors(await self._request_all(DeleteShareGroupStateRequest, group_id, requested))

    async def summaries(
        self, group_id: str, partitions: Collection[TopicIdPartition]
    ) -> dict[TopicIdPartition, PartitionState | ApiError]:
        """Returns states without their batches. The start offset of a share partition without state is -1."""
        if self._topic.leader_of("") is None:
            return {partition: PartitionState(0, -1) for partition in partitions}
        requested = {partition: ReadStatePartition(partition=partition[1], leader_epoch=-1) for partition in partitions}
        results = await self._request_all(ReadShareGroupStateSummaryRequest, group_id, requested)
        return {
            target: result
            if isinstance(result, ApiError)
            else PartitionState(
                result.state_epoch, result.start_offset, result.leader_epoch, result.delivery_complete_count
            )
            for target, result in results.items()
        }

    # Requests

    async def _request_one(self, kind: type[Request], key: SharePartitionKey, requested: Any) -> Any:
        partition = (key.topic_id, key.partition)
        (result,) = (await self._request_all(kind, key.group_id, {partition: requested})).values()
        if isinstance(result, ApiError):
            raise result
        return result

    async def _request_all(
        self, kind: type[Request], group_id: str, requested: Mapping[TopicIdPartition, Any]
    ) -> dict[TopicIdPartition, Any]:
        """Returns the result of each partition: a struct of the response, or an `ApiError`."""
        results: dict[TopicIdPartition, Any] = {}
        pending = dict(requested)
        for delay in (0.0, *_RETRY_DELAYS):
            if delay:
                await sleep(delay)
            by_leader: dict[int, dict[TopicIdPartition, Any]] = {}
            for (topic_id, index), data in pending.items():
                leader = self._topic.leader_of(str(SharePartitionKey(group_id, topic_id, index)))
                by_leader.setdefault(NOBODY if leader is None else leader, {})[topic_id, index] = data
            responses = await all_of(
                [self._request_from(leader, kind, group_id, part) for leader, part in by_leader.items()]
            )
            for part in responses:
                results.update(part)
            pending = {
                target: data
                for target, data in pending.items()
                if isinstance(results[target], ApiError) and results[target].code in _RETRIABLE
            }
            if not pending:
                break
        return results

    async def _request_from(
        self, leader: int, kind: type[Request], group_id: str, requested: Mapping[TopicIdPartition, Any]
    ) -> dict[TopicIdPartition, Any]:
        topics: dict[UUID, list[Any]] = {}
        for (topic_id, _), data in requested.items():
            topics.setdefault(topic_id, []).append(data)
        topic_kind = _TOPICS[kind]
        listed = [topic_kind(topic_id=topic_id, partitions=result) for topic_id, result in topics.items()]
        missing = ApiError(
            ErrorCode.COORDINATOR_NOT_AVAILABLE, f"group {group_id!r}: its share coordinator does not respond"
        )
        if leader == NOBODY:
            return dict.fromkeys(requested, missing)
        request: Any = kind()
        request.group_id, request.topics = group_id, listed
        try:
            response: Any = await self._ask(leader, request, "share state")
        except (ClientError, ApiError) as problem:
            code = problem.code if isinstance(problem, ApiError) else ErrorCode.COORDINATOR_NOT_AVAILABLE
            return dict.fromkeys(requested, ApiError(code, f"share coordinator on broker {leader}: {problem}"))
        result = {
            (topic.topic_id, partition.partition): _result(partition)
            for topic in response.results
            for partition in topic.partitions
        }
        return {target: result.get(target, missing) for target in requested}


async def all_of[T](work: Sequence[Coroutine[Any, Any, T]]) -> Sequence[T]:
    """Returns all results, as `asyncio.gather`. A single coroutine needs no task, and no extra event loop iteration."""
    return [await work[0]] if len(work) == 1 else await asyncio.gather(*work)


def _result(result: Any) -> Any:
    if result.error_code:
        return ApiError(ErrorCode(result.error_code), result.error_message or "rejected by the share coordinator")
    return result


def _errors(results: Mapping[TopicIdPartition, Any]) -> dict[TopicIdPartition, ApiError | None]:
    return {target: result if isinstance(result, ApiError) else None for target, result in results.items()}
