"""ShareFetch (78) and ShareAcknowledge (79), with which share group members acquire and acknowledge records.

A ShareFetch may carry acknowledgements of earlier records. They are persisted while new records are read, and the
response waits for both. A fetch that finds nothing waits for new records, or for other members to release some.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from typing import Any, Final, cast
from uuid import UUID

from sprawl.base.reporting.consumer_traffic import ConsumerTraffic
from sprawl.base.runtime import Clock
from sprawl.base.security.access import Authorizer, Operation, check_access, group, topic
from sprawl.base.wire.dispatch import RequestContext
from sprawl.base.wire.memory import MEMORY_WAIT_SECONDS, FetchedRecordsMemory, ResponseMemory
from sprawl.broker.handlers.api import Access, ApiHandlers, api
from sprawl.broker.partitions.watchers import FetchWait
from sprawl.broker.pending.read_scheduler import ReadScheduler
from sprawl.broker.routing.leader_hints import LeaderHints
from sprawl.broker.routing.old_rights import OldRights
from sprawl.broker.share.led_share_partition import LedSharePartition
from sprawl.broker.share.partition_state import SharePartitionKey
from sprawl.broker.share.queue_reading import QueueReader
from sprawl.broker.share.queued_share_partition import QueuedSharePartition
from sprawl.broker.share.reading import Delivered, DeliveryLimits, deliver, readable_bytes
from sprawl.broker.share.record_states import read_acknowledgements
from sprawl.broker.share.share_partitions import SharePartitions
from sprawl.broker.share.share_sessions import CLOSING, OPENING, SESSIONLESS, ShareMember, ShareSession
from sprawl.broker.share.state_client import all_of
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.storage.files.large_batches import InThread
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareFetchRequest,
    ShareFetchResponse,
)
from sprawl_protocol.messages.share_groups import (
    AcknowledgementBatch,
    AcquiredRecords,
    ShareAcknowledgeResponsePartitionData,
    ShareAcknowledgeTopicResponse,
    ShareFetchableTopicResponse,
    ShareFetchResponsePartitionData,
)

_LONGEST_MEMBER_ID: Final = 36
EXACT: Final = 1
"""The acquire mode that never exceeds `MaxRecords`."""

_LOADING_SECONDS: Final = 1.0
"""Minimum time that an empty fetch waits for share partitions that are loading."""
_LOCKING_SECONDS: Final = 2.5
"""Time in which a queue must store its locks. It is short enough that an HTTP worker's broker still waits."""
_HOLDER_SECONDS: Final = 0.02
"""Maximum wait of a member whose record blocks others, because clients cannot acknowledge during a fetch."""
_COORDINATOR_AWAY: Final = frozenset(
    {ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS}
)
_KNOWN_TO_FETCHES: Final = frozenset(
    {
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.OFFSET_NOT_AVAILABLE,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.CORRUPT_MESSAGE,
    }
)
"""Partition errors from which members recover. Any other error is fatal for Java's `poll`."""

Outcomes = Mapping[TopicIdPartition, ApiError | None]


class ShareFetchHandlers(ApiHandlers):
    def __init__(
        self,
        shares: SharePartitions,
        authorizer: Authorizer,
        clock: Clock,
        max_response_bytes: int,
        hints: LeaderHints,
        memory: ResponseMemory,
        read_scheduler: ReadScheduler,
        in_thread: InThread,
        old_rights: OldRights,
        traffic: ConsumerTraffic,
    ) -> None:
        """Creates the handlers.

        `memory` limits unsent responses, `read_scheduler` prioritizes producers over cold reads, and `in_thread` runs
        slow functions.
        """
        self._shares = shares
        self._traffic = traffic
        self._authorizer = authorizer
        self._clock = clock
        self._max_response_bytes = max_response_bytes
        self._hints = hints
        self._old_rights = old_rights
        self._memory = memory
        self._read_scheduler = read_scheduler
        self._in_thread = in_thread

    # ShareFetch

    @api(ApiKey.SHARE_FETCH, access=Access.PER_ITEM)
    async def share_fetch(self, context: RequestContext, request: ShareFetchRequest) -> ShareFetchResponse:
        records = FetchedRecordsMemory(self._memory)
        try:
            member, session = await self.begin_fetch(context, request)
            outcomes, fetched = await asyncio.gather(
                self._acknowledge_all(context, member, acknowledged_in(request), may_renew=request.is_renew_ack),
                self._fetch(context, request, member, session, records),
            )
            if request.share_session_epoch == CLOSING:
                self._shares.release(member)
        except ApiError as refusal:
            return ShareFetchResponse(error_code=int(refusal.code), error_message=refusal.message)
        finally:
            records.clear()
        always = session.partitions if request.share_session_epoch == OPENING else ()  # also empty ones, as in Kafka
        response = ShareFetchResponse(
            acquisition_lock_timeout_ms=self.lock_timeout_ms(member), responses=_fetched(fetched, outcomes, always)
        )
        self._hints.add_to_share(context, response)
        return response

    async def begin_fetch(
        self, context: RequestContext, request: ShareFetchRequest
    ) -> tuple[ShareMember, ShareSession]:
        """Opens a session, or accepts its next request. Raises `ApiError`.

        If the request was forwarded, the forwarding broker keeps the session, and the request lists all partitions.
        """
        member = self._member(context, request)
        _check_renewal(request)
        partitions = [
            (topic_data.topic_id, partition.partition_index)
            for topic_data in request.topics
            for partition in topic_data.partitions
        ]
        if context.is_forwarded:
            if request.share_session_epoch == SESSIONLESS:
                self._shares.prepare_sessionless_fetch(member.group_id)
            else:
                self._follow(context, member)
            return member, ShareSession(context.connection_id, partitions=dict.fromkeys(partitions))
        return member, await self._session(context, request, member, partitions)

    def _follow(self, context: RequestContext, member: ShareMember) -> None:
        """Releases the member's records when the forwarding broker closes this client's connection."""
        sessions, connection_id = self._shares.sessions, context.connection_id
        watched = sessions.has_connection(connection_id)
        self._shares.prepare_session(member.group_id)
        sessions.follow(member, connection_id)
        if not watched:
            context.when_closed(lambda: self._shares.disconnected(connection_id))

    async def _session(
        self,
        context: RequestContext,
        request: ShareFetchRequest,
        member: ShareMember,
        partitions: Iterable[TopicIdPartition],
    ) -> ShareSession:
        sessions = self._shares.sessions
        if request.share_session_epoch != OPENING:
            session = sessions.advance(member, request.share_session_epoch)
            session.partitions.update(dict.fromkeys(partitions))
            for forgotten in request.forgotten_topics_data:
                for index in forgotten.partitions:
                    session.partitions.pop((forgotten.topic_id, index), None)
            return session
        if acknowledged_in(request):
            raise ApiError(
                ErrorCode.INVALID_REQUEST, "the first request of a share session must not contain acknowledgements"
            )
        watched = sessions.has_connection(context.connection_id)
        self._shares.prepare_session(member.group_id)
        try:
            session = sessions.open(member, partitions, context.connection_id)
        except ApiError:
            await sleep(request.max_wait_ms / 1000)  # clients try again at once
            raise
        if not watched:
            context.when_closed(lambda: self._shares.disconnected(context.connection_id))
        return session

    async def _fetch(
        self,
        context: RequestContext,
        request: ShareFetchRequest,
        member: ShareMember,
        session: ShareSession,
        records: FetchedRecordsMemory,
    ) -> dict[TopicIdPartition, Delivered | ApiError]:
        """Waits for records until the request's timeout. Returns the partitions with records or errors."""
        if request.share_session_epoch == CLOSING or request.max_records <= 0 or request.max_bytes <= 0:
            return {}
        began = self._clock.monotonic()
        deadline = began + max(request.max_wait_ms, 0) / 1000
        fetched: dict[TopicIdPartition, Delivered | ApiError] = {}
        shares: dict[TopicIdPartition, LedSharePartition] = {}
        for partition in tuple(session.partitions):
            try:
                shares[partition] = self._share(context, member, partition)
            except ApiError as refusal:
                fetched[partition] = refusal
        watched = [watchers for share in shares.values() for watchers in (share.watchers, share.partition.watchers)]
        with FetchWait(watched) as more:
            while True:
                now = self._clock.monotonic()
                if now >= deadline or self._has_enough(request, member, shares.values()):
                    async with _storing_locks(member, shares, fetched):
                        await self._take_all(context, request, member, shares, fetched, records)
                is_loading = any(share.is_loading for share in shares.values())
                end = max(deadline, began + _LOADING_SECONDS) if is_loading else deadline
                if fetched or now >= end:
                    break
                if self._holds_up_others(member, shares.values()):
                    end = min(end, began + _HOLDER_SECONDS)
                    if now >= end:
                        break
                await more.within(end - now)
        for partition in fetched:
            session.served(partition)
        return fetched

    def _holds_up_others(self, member: ShareMember, shares: Iterable[LedSharePartition]) -> bool:
        """Returns whether other records are blocked by one that the member has not acknowledged."""
        if self._shares.settings(member.group_id).delivery.queue is None:
            return False
        return any(share.blocks_other_records(member.member_id) for share in shares)

    def _has_enough(self, request: ShareFetchRequest, member: ShareMember, shares: Iterable[LedSharePartition]) -> bool:
        """Estimates whether the partitions have `MinBytes`. Records are locked only when the response is due."""
        if request.min_bytes <= 1:
            return True
        wanted = min(request.min_bytes, request.max_bytes, self._max_response_bytes)
        settings = self._shares.settings(member.group_id)
        if settings.delivery.queue is not None:
            return True  # records that are deliverable must not wait for others
        read_committed = settings.read_committed
        for share in shares:
            if not share.is_loaded:
                continue
            wanted -= readable_bytes(share, wanted, read_committed=read_committed)
            if wanted <= 0:
                return True
        return False

    async def _take_all(
        self,
        context: RequestContext,
        request: ShareFetchRequest,
        member: ShareMember,
        shares: dict[TopicIdPartition, LedSharePartition],
        fetched: dict[TopicIdPartition, Delivered | ApiError],
        records: FetchedRecordsMemory,
    ) -> None:
        """Acquires the available records of each loaded partition, up to the request's limits.

        Partitions whose share coordinator is unavailable are removed, so that the next fetch tries to load them again.
        """
        max_records = request.max_records
        limit = max_bytes = min(request.max_bytes, self._max_response_bytes)
        settings = self._shares.settings(member.group_id)
        for partition, share in tuple(shares.items()):
            if share.is_loading:
                continue
            room = min(max_bytes, max(self._memory.room, 1))
            if max_records <= 0 or max_bytes <= 0:
                return
            exact = request.share_acquire_mode == EXACT
            limits = DeliveryLimits(
                max_records,
                room,
                max(request.batch_size, 1),
                exact,
                minimum_one=max_bytes == limit,
                is_decompressed=request.share_session_epoch == SESSIONLESS,
            )
            try:
                await share.loaded()
                if not await records.reserve(share.partition.log.config.max_message_bytes, MEMORY_WAIT_SECONDS):
                    return
                # rechecked after the wait
                check_access(self._authorizer, context, Operation.READ, topic(share.partition.topic))
                self._old_rights.check(context, share.partition)
                if settings.delivery.queue is None:
                    delivered = await deliver(
                        share,
                        member.member_id,
                        limits,
                        self._read_scheduler.acquire,
                        self._in_thread,
                        read_committed=settings.read_committed,
                    )
                else:
                    delivered = await self.queue_reader(share).deliver(member.member_id, limits)
            except ApiError as refusal:
                if refusal.code in _COORDINATOR_AWAY:
                    del shares[partition]
                else:
                    fetched[partition] = refusal
                continue
            finally:
                records.end_reservation()
            if delivered.acquired:
                fetched[partition] = delivered
                records.add(delivered.size)
                share.partition.count_fetch(delivered.size)
                self._traffic.fetched(context, share.partition.topic, share.partition.index, delivered.size, True)
                if share.partition.tally is not None:
                    share.partition.tally.add(context, delivered.size, writes=False)
                max_records -= delivered.records
                max_bytes -= delivered.counted

    def queue_reader(self, share: LedSharePartition) -> QueueReader:
        if share.reader is None:
            share.reader = QueueReader(share, self._read_scheduler.acquire, self._in_thread)
        return share.reader

    # ShareAcknowledge

    async def prepare_acknowledgements(self, share: LedSharePartition) -> None:
        """Waits until a share partition can check acknowledgements. Raises `ApiError`."""
        await share.loaded()
        if isinstance(share.records, QueuedSharePartition) and share.records.lacks_held_keys:
            await self.queue_reader(share).read_held_keys()

    @api(ApiKey.SHARE_ACKNOWLEDGE, access=Access.PER_ITEM)
    async def share_acknowledge(
        self, context: RequestContext, request: ShareAcknowledgeRequest
    ) -> ShareAcknowledgeResponse:
        acknowledged = {
            (topic_data.topic_id, partition.partition_index): partition.acknowledgement_batches
            for topic_data in request.topics
            for partition in topic_data.partitions
        }
        try:
            member, _ = self.begin_acknowledge(context, request)
            outcomes = await self._acknowledge_all(context, member, acknowledged, may_renew=request.is_renew_ack)
            if request.share_session_epoch == CLOSING:
                self._shares.release(member)
        except ApiError as refusal:
            return ShareAcknowledgeResponse(error_code=int(refusal.code), error_message=refusal.message)
        answers = ((partition, acknowledged_as(partition, refusal)) for partition, refusal in outcomes.items())
        response = ShareAcknowledgeResponse(
            acquisition_lock_timeout_ms=self.lock_timeout_ms(member),
            responses=by_topic(ShareAcknowledgeTopicResponse, answers),
        )
        self._hints.add_to_share(context, response)
        return response

    def begin_acknowledge(
        self, context: RequestContext, request: ShareAcknowledgeRequest
    ) -> tuple[ShareMember, ShareSession]:
        """Accepts a session's next request. Raises `ApiError`."""
        member = self._member(context, request)
        if context.is_forwarded:
            return member, ShareSession(context.connection_id)
        return member, self._shares.sessions.advance(member, request.share_session_epoch)

    def lock_timeout_ms(self, member: ShareMember) -> int:
        return self._shares.settings(member.group_id).delivery.lock_ms

    async def _acknowledge_all(
        self,
        context: RequestContext,
        member: ShareMember,
        acknowledged: Mapping[TopicIdPartition, Iterable[Any]],
        *,
        may_renew: bool,
    ) -> Outcomes:
        async def acknowledge(partition: TopicIdPartition, batches: Iterable[Any]) -> ApiError | None:
            try:
                acknowledgements = read_acknowledgements(batches, may_renew=may_renew)
                share = self._share(context, member, partition)
                await self.prepare_acknowledgements(share)
                await share.acknowledge(member.member_id, acknowledgements)
            except ApiError as refusal:
                return refusal
            return None

        results = await all_of([acknowledge(partition, batches) for partition, batches in acknowledged.items()])
        return dict(zip(acknowledged, results, strict=True))

    # Checks

    def _share(self, context: RequestContext, member: ShareMember, partition: TopicIdPartition) -> LedSharePartition:
        """Returns a share partition that may still have to load its state. Raises `ApiError`."""
        topic_id, index = partition
        name = self._shares.topic_name(topic_id)
        if name:
            check_access(self._authorizer, context, Operation.READ, topic(name))
        return self._shares.get(SharePartitionKey(member.group_id, topic_id, index))

    def _member(self, context: RequestContext, request: ShareFetchRequest | ShareAcknowledgeRequest) -> ShareMember:
        """Returns the request's member, after authorization.

        Raises `ApiError`, including while share groups are disabled.
        """
        self._shares.check_served()
        group_id, member_id = request.group_id, request.member_id
        if group_id is None:
            raise ApiError(ErrorCode.INVALID_REQUEST, "the group ID is missing")
        check_access(self._authorizer, context, Operation.READ, group(group_id))
        if not member_id or len(member_id) > _LONGEST_MEMBER_ID:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"a member ID must have 1 to {_LONGEST_MEMBER_ID} characters")
        return ShareMember(group_id, member_id)


@asynccontextmanager
async def _storing_locks(
    member: ShareMember,
    shares: Mapping[TopicIdPartition, LedSharePartition],
    fetched: dict[TopicIdPartition, Delivered | ApiError],
) -> AsyncIterator[None]:
    """Waits until queues have stored the locks of the block, and takes back the records of those that have not."""

    def writes() -> list[tuple[TopicIdPartition, Delivered, asyncio.Future[None]]]:
        return [
            (partition, delivered, delivered.locks_stored)
            for partition, delivered in fetched.items()
            if isinstance(delivered, Delivered) and delivered.locks_stored is not None
        ]

    responds = False
    try:
        yield
        if pending := [stored for _, _, stored in writes()]:
            await asyncio.wait(pending, timeout=_LOCKING_SECONDS)
        responds = True
    finally:
        for partition, delivered, stored in writes():
            is_sent = not stored.cancel() and stored.exception() is None and responds
            shares[partition].end_delivery(member.member_id, delivered.acquired, is_sent=is_sent)
            if not is_sent:
                del fetched[partition]


def acknowledged_in(request: ShareFetchRequest) -> dict[TopicIdPartition, list[AcknowledgementBatch]]:
    return {
        (topic_data.topic_id, partition.partition_index): partition.acknowledgement_batches
        for topic_data in request.topics
        for partition in topic_data.partitions
        if partition.acknowledgement_batches
    }


def _check_renewal(request: ShareFetchRequest) -> None:
    """Rejects a request that both renews locks and fetches, because the fetch may outlast the locks.

    Raises `ApiError`.
    """
    if request.is_renew_ack and (request.max_bytes or request.min_bytes or request.max_records or request.max_wait_ms):
        raise ApiError(
            ErrorCode.INVALID_REQUEST,
            "a request that renews locks must have 0 for MaxBytes, MinBytes, MaxRecords and MaxWaitMs",
        )


def _fetched(
    fetched: Mapping[TopicIdPartition, Delivered | ApiError], outcomes: Outcomes, always: Iterable[TopicIdPartition]
) -> list[ShareFetchableTopicResponse]:
    answers: dict[TopicIdPartition, ShareFetchResponsePartitionData] = {}
    for topic_id, index in dict.fromkeys([*fetched, *outcomes, *always]):
        answer = ShareFetchResponsePartitionData(partition_index=index, records=b"")
        delivered, refusal = fetched.get((topic_id, index)), outcomes.get((topic_id, index))
        if isinstance(delivered, ApiError):
            code = delivered.code if delivered.code in _KNOWN_TO_FETCHES else ErrorCode.UNKNOWN_SERVER_ERROR
            answer.error_code, answer.error_message = int(code), delivered.message
        elif delivered is not None:
            answer.records = delivered.concatenated()
            answer.acquired_records = cast("list[AcquiredRecords]", delivered.acquired)
        if refusal is not None:
            answer.acknowledge_error_code, answer.acknowledge_error_message = (
                int(refusal.code),
                refusal.standard_message,
            )
        answers[topic_id, index] = answer
    return by_topic(ShareFetchableTopicResponse, answers.items())


def acknowledged_as(partition: TopicIdPartition, refusal: ApiError | None) -> ShareAcknowledgeResponsePartitionData:
    answer = ShareAcknowledgeResponsePartitionData(partition_index=partition[1])
    if refusal is not None:
        answer.error_code, answer.error_message = int(refusal.code), refusal.standard_message
    return answer


def by_topic(kind: Any, partitions: Iterable[tuple[TopicIdPartition, Any]]) -> list[Any]:
    """Groups partitions by topic, as messages require. `kind` is the topic struct."""
    topics: dict[UUID, Any] = {}
    for (topic_id, _), answer in partitions:
        topics.setdefault(topic_id, kind(topic_id=topic_id)).partitions.append(answer)
    return list(topics.values())
