"""Handles ShareFetch and ShareAcknowledge with `sprawl.routing=any`.

This broker holds the member's share session as if it led all partitions, and sends each leader its part of a request. A
leader sees only the connection that this broker keeps for the client. When the client disconnects, that connection
closes, and the leader releases the member's records.

A leader locks the records that it returns, so every response must reach the member. A response therefore waits for all
leaders, which wait only briefly for new records.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import count
from typing import Any, Final

from sprawl.base.wire.client import ClientError
from sprawl.base.wire.dispatch import Handler, RequestContext
from sprawl.base.wire.memory import INITIAL_WINDOW, FetchedRecordsMemory, ResponseMemory
from sprawl.broker.handlers.forwarder import NOBODY, Forwarder
from sprawl.broker.handlers.share_fetch import ShareFetchHandlers, acknowledged_as, acknowledged_in, by_topic
from sprawl.broker.share.share_sessions import CLOSING, OPENING, ShareSession
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareFetchRequest,
    ShareFetchResponse,
)
from sprawl_protocol.messages.share_groups import (
    AcknowledgeTopic,
    ShareAcknowledgeResponsePartitionData,
    ShareAcknowledgeTopicResponse,
    ShareFetchableTopicResponse,
    ShareFetchRequestFetchPartition,
    ShareFetchRequestFetchTopic,
    ShareFetchResponsePartitionData,
)

_ROUND_MS: Final = 50
"""Time for which a leader may wait for records, while another one may have some already."""
_TIMEOUT: Final = 15.0
"""Timeout in seconds for a leader, which may first have to load its state and store acknowledgements."""
_WAITING_SHARE: Final = 64
"""Divisor for the memory that a long-polling round reserves, so that idle members do not starve busy ones."""
_IN_SESSION: Final = 1
"""Epoch of forwarded requests that do not close the session. Leaders do not count them."""
_NO_LEADER: Final = ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "the partition currently has no leader: retry")


@dataclass(frozen=True, slots=True)
class _LeaderFetch:
    """One leader's part of a fetch."""

    node: int
    partitions: Sequence[TopicIdPartition]
    max_records: int
    max_bytes: int


class AnyNodeShares:
    def __init__(self, own: ShareFetchHandlers, forwarder: Forwarder, memory: ResponseMemory) -> None:
        """Wraps `own`, which serves the partitions that this broker leads."""
        self._own = own
        self._forwarder = forwarder
        self._memory = memory
        self._turns = count()
        """Selects the leaders if a member wants fewer records than there are leaders."""

    def routes(self) -> dict[ApiKey, Handler]:
        return {ApiKey.SHARE_FETCH: self.share_fetch, ApiKey.SHARE_ACKNOWLEDGE: self.share_acknowledge}

    # ShareFetch

    def share_fetch(self, context: RequestContext, request: ShareFetchRequest) -> Any:
        return self._own.share_fetch(context, request) if context.is_forwarded else self._fetch(context, request)

    async def _fetch(self, context: RequestContext, request: ShareFetchRequest) -> ShareFetchResponse:
        clock = self._forwarder.clock
        try:
            member, session = await self._own.begin_fetch(context, request)
        except ApiError as refusal:
            return ShareFetchResponse(error_code=int(refusal.code), error_message=refusal.message)
        deadline = clock.monotonic() + max(request.max_wait_ms, 0) / 1000
        responses = await self._round(context, request, session, 0, acknowledged_in(request))
        fetches = request.share_session_epoch != CLOSING and request.max_records > 0 and request.max_bytes > 0
        while fetches and session.partitions and not any(map(_is_due, responses.values())):
            left_ms = int((deadline - clock.monotonic()) * 1000)
            if left_ms <= 0:
                break
            for partition, answer in (
                await self._round(context, request, session, min(left_ms, _ROUND_MS), {})
            ).items():
                before = responses.get(partition)
                if before is not None:
                    answer.acknowledge_error_code = before.acknowledge_error_code
                    answer.acknowledge_error_message = before.acknowledge_error_message
                responses[partition] = answer
        for partition, answer in responses.items():
            if answer.acquired_records:
                session.served(partition)
        for partition in session.partitions if request.share_session_epoch == OPENING else ():
            responses.setdefault(partition, ShareFetchResponsePartitionData(partition_index=partition[1], records=b""))
        return ShareFetchResponse(
            acquisition_lock_timeout_ms=self._own.lock_timeout_ms(member),
            responses=by_topic(ShareFetchableTopicResponse, responses.items()),
        )

    async def _round(
        self,
        context: RequestContext,
        request: ShareFetchRequest,
        session: ShareSession,
        wait_ms: int,
        acknowledged: Mapping[TopicIdPartition, Any],
    ) -> dict[TopicIdPartition, ShareFetchResponsePartitionData]:
        """Asks all leaders once. Returns the partitions with records, acknowledgements or errors."""
        closing = request.share_session_epoch == CLOSING
        leaders = self._by_leader([*session.partitions, *acknowledged], closing=closing)
        without = leaders.pop(NOBODY, [])
        reservation, size = FetchedRecordsMemory(self._memory), self._memory.spare // (_WAITING_SHARE if wait_ms else 1)
        has_room = await reservation.reserve(max(min(size, request.max_bytes), 1), wait_ms / 1000)
        max_bytes = min(request.max_bytes, max(size, INITIAL_WINDOW))
        parts = self._parts(request.max_records if has_room else 0, max_bytes, leaders)

        async def ask(part: _LeaderFetch) -> Iterable[tuple[TopicIdPartition, ShareFetchResponsePartitionData]]:
            try:
                return await self._ask(part.node, context, _part_of(request, part, wait_ms, acknowledged))
            except ApiError as refusal:
                return [
                    (partition, _refused(partition, refusal, partition in acknowledged))
                    for partition in part.partitions
                ]

        try:
            answers = await asyncio.gather(
                *(
                    ask(part)
                    for part in parts
                    if closing or part.max_records or any(partition in acknowledged for partition in part.partitions)
                )
            )
        finally:
            reservation.clear()
        if not parts:
            await sleep(wait_ms / 1000)  # no leader has waited
        responses = {partition: _refused(partition, _NO_LEADER, partition in acknowledged) for partition in without}
        return responses | {partition: answer for share in answers for partition, answer in share}

    def _parts(
        self, max_records: int, max_bytes: int, leaders: Mapping[int, Sequence[TopicIdPartition]]
    ) -> list[_LeaderFetch]:
        """Divides the limits evenly, so that the combined responses stay within them."""
        nodes = list(leaders)
        turn = next(self._turns) % max(len(nodes), 1)
        nodes = nodes[turn:] + nodes[:turn]
        records, extra = divmod(max(max_records, 0), max(len(nodes), 1))
        size = max(max_bytes // max(len(nodes), 1), min(max_bytes, 1))
        return [_LeaderFetch(node, leaders[node], records + (place < extra), size) for place, node in enumerate(nodes)]

    # ShareAcknowledge

    def share_acknowledge(self, context: RequestContext, request: ShareAcknowledgeRequest) -> Any:
        if context.is_forwarded:
            return self._own.share_acknowledge(context, request)
        return self._acknowledge(context, request)

    async def _acknowledge(self, context: RequestContext, request: ShareAcknowledgeRequest) -> ShareAcknowledgeResponse:
        try:
            member, session = self._own.begin_acknowledge(context, request)
        except ApiError as refusal:
            return ShareAcknowledgeResponse(error_code=int(refusal.code), error_message=refusal.message)
        batches = {
            (topic.topic_id, partition.partition_index): partition
            for topic in request.topics
            for partition in topic.partitions
        }
        closing = request.share_session_epoch == CLOSING
        leaders = self._by_leader([*batches, *(session.partitions if closing else ())], closing=closing)

        async def ask(
            node: int, partitions: Sequence[TopicIdPartition]
        ) -> Iterable[tuple[TopicIdPartition, ShareAcknowledgeResponsePartitionData]]:
            acknowledged = [partition for partition in partitions if partition in batches]
            part = ShareAcknowledgeRequest(
                group_id=request.group_id,
                member_id=request.member_id,
                share_session_epoch=CLOSING if closing else _IN_SESSION,
                is_renew_ack=request.is_renew_ack,
                topics=by_topic(AcknowledgeTopic, ((partition, batches[partition]) for partition in acknowledged)),
            )
            try:
                return await self._ask(node, context, part)
            except ApiError as refusal:
                return [(partition, acknowledged_as(partition, refusal)) for partition in acknowledged]

        answers = await asyncio.gather(*(ask(node, partitions) for node, partitions in leaders.items()))
        responses = dict(pair for share in answers for pair in share)
        return ShareAcknowledgeResponse(
            acquisition_lock_timeout_ms=self._own.lock_timeout_ms(member),
            responses=by_topic(ShareAcknowledgeTopicResponse, responses.items()),
        )

    # Leaders

    def _by_leader(self, partitions: Iterable[TopicIdPartition], *, closing: bool) -> dict[int, list[TopicIdPartition]]:
        """Groups partitions by leader. A request that closes the session also goes to this broker, which holds it."""
        by_leader: dict[int, list[TopicIdPartition]] = {self._forwarder.node_id: []} if closing else {}
        for topic_id, index in dict.fromkeys(partitions):
            leader = self._forwarder.leader_of("", topic_id, index)
            is_silent = leader in self._forwarder.isolation.unreachable
            by_leader.setdefault(NOBODY if is_silent else leader, []).append((topic_id, index))
        return by_leader

    async def _ask(
        self, node: int, context: RequestContext, request: ShareFetchRequest | ShareAcknowledgeRequest
    ) -> Iterable[tuple[TopicIdPartition, Any]]:
        """Returns a leader's result for each partition. Raises `ApiError`."""
        if node == NOBODY:
            raise _NO_LEADER
        own: Any = self._own.share_fetch if isinstance(request, ShareFetchRequest) else self._own.share_acknowledge
        try:
            answer = await self._forwarder.ask(node, own, replace(context, is_forwarded=True), request, _TIMEOUT)
        except ClientError as problem:
            code = ErrorCode.NOT_LEADER_OR_FOLLOWER if problem.not_done else ErrorCode.REQUEST_TIMED_OUT
            raise ApiError(code, f"broker {node} does not respond: {problem}") from None
        if answer.error_code:
            raise ApiError(ErrorCode(answer.error_code), answer.error_message or f"broker {node} rejected the request")
        return [
            ((topic.topic_id, partition.partition_index), partition)
            for topic in answer.responses
            for partition in topic.partitions
        ]


def _part_of(
    request: ShareFetchRequest, part: _LeaderFetch, wait_ms: int, acknowledged: Mapping[TopicIdPartition, Any]
) -> ShareFetchRequest:
    """Returns one leader's part of a request."""
    renews = request.is_renew_ack
    partitions = (
        (
            partition,
            ShareFetchRequestFetchPartition(
                partition_index=partition[1], acknowledgement_batches=acknowledged.get(partition, [])
            ),
        )
        for partition in part.partitions
    )
    return ShareFetchRequest(
        group_id=request.group_id,
        member_id=request.member_id,
        share_session_epoch=CLOSING if request.share_session_epoch == CLOSING else _IN_SESSION,
        max_wait_ms=wait_ms,
        min_bytes=0 if renews else 1,
        max_bytes=part.max_bytes,
        max_records=part.max_records,
        batch_size=request.batch_size,
        share_acquire_mode=request.share_acquire_mode,
        is_renew_ack=renews,
        topics=by_topic(ShareFetchRequestFetchTopic, partitions),
    )


def _is_due(answer: ShareFetchResponsePartitionData) -> bool:
    """Returns True if this partition's result must be sent to the member immediately."""
    return bool(answer.acquired_records) or answer.error_code not in (ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER)


def _refused(partition: TopicIdPartition, refusal: ApiError, acknowledged: bool) -> ShareFetchResponsePartitionData:
    response = ShareFetchResponsePartitionData(
        partition_index=partition[1],
        records=b"",
        error_code=int(refusal.code),
        error_message=refusal.message,
    )
    if acknowledged:
        response.acknowledge_error_code, response.acknowledge_error_message = (
            response.error_code,
            response.error_message,
        )
    return response
