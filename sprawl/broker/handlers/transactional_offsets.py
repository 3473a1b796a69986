"""TxnOffsetCommit (28): commits a group's offsets as part of a producer's transaction (KIP-98, KIP-447).

Up to version 4, the client first adds the group to the transaction with AddOffsetsToTxn. From version 5, the
coordinator adds it implicitly (KIP-890). Topics are identified by name up to version 5, and by ID from version 6.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from sprawl.base.runtime import Clock
from sprawl.base.security.access import NODE, Authorizer, Operation, check_access, group
from sprawl.base.security.reserved_names import check_group_for_applications, check_transactional_id
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.groups.coordinator.coordinator import GroupCoordinator
from sprawl.broker.groups.coordinator.coordinator_shard import Committer, OffsetTransaction
from sprawl.broker.groups.offsets import CommittedOffset, TopicNamePartition
from sprawl.broker.handlers.api import Access, ApiHandlers, api
from sprawl.broker.handlers.offsets import find_topic
from sprawl.broker.handlers.served_by import CoordinatorOfGroup
from sprawl.broker.internal_topics.keyed_log import TransactionalProducer
from sprawl.broker.partitions.transaction_verification import TransactionSupport
from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    PartitionErrorCode,
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitResponse,
    TxnOffsetCommitResponseTopic,
)

_LOADING_SINCE: Final = 2
"""Older clients fail on COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296)."""
_ABORTABLE_SINCE: Final = 4
_ADDED_SINCE: Final = 5
_IDS_SINCE: Final = 6
_GROUP_NOT_FOUND_SINCE: Final = 6
_EPOCHS_SINCE: Final = 6


class TransactionalOffsetHandlers(ApiHandlers):
    def __init__(
        self,
        coordinator: GroupCoordinator,
        image: Callable[[], MetadataImage],
        authorizer: Authorizer,
        clock: Clock,
    ) -> None:
        self._coordinator = coordinator
        self._image = image
        self._authorizer = authorizer
        self._clock = clock

    @api(ApiKey.TXN_OFFSET_COMMIT, served_by=CoordinatorOfGroup(), access=Access.PER_ITEM)
    async def txn_offset_commit(
        self, context: RequestContext, request: TxnOffsetCommitRequest
    ) -> TxnOffsetCommitResponse:
        check_transactional_id(self._authorizer, context, request.transactional_id)
        check_access(self._authorizer, context, Operation.READ, group(request.group_id))
        if context.principal.kind != NODE:
            check_group_for_applications(request.group_id)
        response, answers = TxnOffsetCommitResponse(), list[PartitionErrorCode]()
        offsets: dict[TopicNamePartition, CommittedOffset] = {}
        for asked in request.topics:
            answered = TxnOffsetCommitResponseTopic(name=asked.name, topic_id=asked.topic_id)
            response.topics.append(answered)
            key = asked.topic_id if context.api_version >= _IDS_SINCE else asked.name
            error, found = find_topic(self._image(), self._authorizer, context, Operation.READ, key)
            for wanted in asked.partitions:
                answer = PartitionErrorCode(partition_index=wanted.partition_index)
                answered.partitions.append(answer)
                if found is None:
                    answer.error_code = int(error)
                elif not 0 <= wanted.partition_index < len(found.partitions):
                    answer.error_code = int(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
                else:
                    try:
                        at = TopicNamePartition(found.name, wanted.partition_index)
                        offsets[at] = self._committed(wanted, found)
                        answers.append(answer)
                    except ApiError as refusal:
                        answer.error_code = int(refusal.code)
        if offsets:
            error = await self._commit(context, request, offsets)
            for answer in answers:
                answer.error_code = int(error)
        return response

    def _committed(self, wanted: TxnOffsetCommitRequestPartition, found: TopicImage) -> CommittedOffset:
        """Builds the offset to commit. Raises `ApiError` if the metadata is too long."""
        metadata = wanted.committed_metadata or ""
        self._coordinator.check_metadata(metadata)
        now_ms = self._clock.agreed_ms()
        return CommittedOffset(
            wanted.committed_offset, wanted.committed_leader_epoch, metadata, now_ms, topic_id=found.id
        )

    async def _commit(
        self,
        context: RequestContext,
        request: TxnOffsetCommitRequest,
        offsets: dict[TopicNamePartition, CommittedOffset],
    ) -> ErrorCode:
        version = context.api_version
        committer = Committer(request.member_id, request.group_instance_id, request.generation_id_or_member_epoch)
        producer = TransactionalProducer(request.producer_id, request.producer_epoch)
        support = TransactionSupport.of_request(version, abortable_since=_ABORTABLE_SINCE, added_since=_ADDED_SINCE)
        within = OffsetTransaction(request.transactional_id, producer, support)
        missing = ErrorCode.GROUP_ID_NOT_FOUND if version >= _GROUP_NOT_FOUND_SINCE else ErrorCode.ILLEGAL_GENERATION
        try:
            await self._coordinator.commit_in_transaction(request.group_id, committer, offsets, within, missing)
        except ApiError as refusal:
            self._coordinator.activity.counters.commit_refused(context, request.group_id, refusal.code)
            if refusal.code is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS and version < _LOADING_SINCE:
                return ErrorCode.COORDINATOR_NOT_AVAILABLE
            if refusal.code is ErrorCode.STALE_MEMBER_EPOCH and version < _EPOCHS_SINCE:
                return ErrorCode.ILLEGAL_GENERATION
            return refusal.code
        return ErrorCode.NONE
