"""Producer IDs: InitProducerId (22) and DescribeProducers (61).

The first assigns an identity to idempotent and transactional producers (KIP-98, KIP-360). The second lists a
partition's active producers (KIP-664).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from sprawl.base.reporting.client_harm import ClientHarm
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, ResourceType, check_access, topic
from sprawl.base.security.reserved_names import check_transactional_id
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.api import Access, ApiHandlers, api
from sprawl.broker.handlers.served_by import CoordinatorOfTransaction, PartitionLeaders, idempotent
from sprawl.broker.routing.router import Router
from sprawl.broker.transactions.coordinator import TransactionCoordinator
from sprawl.broker.transactions.metadata import NO_EPOCH, NO_PRODUCER_ID, ProducerIdentity
from sprawl.broker.transactions.service import ProducerIds
from sprawl.storage.files.producers import ProducerStates
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    InitProducerIdRequest,
    InitProducerIdResponse,
    PartitionResponse,
    ProducerState,
    TopicResponse,
)
from sprawl_protocol.primitives import NO_ID

_FENCED_SINCE: Final = 4
"""Older clients know INVALID_PRODUCER_EPOCH and not PRODUCER_FENCED."""


class ProducerHandlers(ApiHandlers):
    def __init__(
        self,
        producer_ids: ProducerIds,
        transactions: TransactionCoordinator,
        router: Router,
        authorizer: Authorizer,
        expired_before_ms: Callable[[], int],
        harm: ClientHarm | None = None,
    ) -> None:
        """Creates the handlers. `expired_before_ms` returns the current time minus `producer.id.expiration.ms`."""
        self._producer_ids = producer_ids
        self._transactions = transactions
        self._router = router
        self._harm = harm or ClientHarm()
        self._authorizer = authorizer
        self._expired_before_ms = expired_before_ms

    # Kafka's schema has version 6, which it calls unstable and does not announce.
    @api(ApiKey.INIT_PRODUCER_ID, served_by=CoordinatorOfTransaction(), announced_to=5, access=Access.PER_ITEM)
    async def init_producer_id(self, context: RequestContext, request: InitProducerIdRequest) -> InitProducerIdResponse:
        try:
            if request.transactional_id is not None:
                return await self._init_transactional(context, request, request.transactional_id)
            return await self._init_idempotent(context)
        except ApiError as refusal:
            self._harm.producer_refused(context, request.transactional_id or "", refusal.code)
            raise

    async def _init_idempotent(self, context: RequestContext) -> InitProducerIdResponse:
        may = self._authorizer  # KIP-679: WRITE on any topic permits idempotent writes
        if not may.authorize_any(context, Operation.WRITE, ResourceType.TOPIC):
            check_access(may, context, Operation.IDEMPOTENT_WRITE, CLUSTER)
        # As in Kafka, a producer without a transactional ID always gets a new ID with epoch 0. A previous ID in the
        # request (KIP-360) matters only for transactional producers.
        producer_id = await self._producer_ids.take()
        self._harm.new_producer(context)
        return InitProducerIdResponse(producer_id=producer_id, producer_epoch=0)

    async def _init_transactional(
        self, context: RequestContext, request: InitProducerIdRequest, transactional_id: str
    ) -> InitProducerIdResponse:
        check_transactional_id(self._authorizer, context, transactional_id)
        if request.enable2_pc:
            raise ApiError(
                ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, "this broker does not allow two-phase commit (KIP-939)"
            )
        if request.keep_prepared_txn:
            raise ApiError(
                ErrorCode.UNSUPPORTED_VERSION, "this broker does not support prepared transactions (KIP-939)"
            )
        try:
            identity = await self._transactions.init_producer_id(
                transactional_id, request.transaction_timeout_ms, _claimed(request)
            )
        except ApiError as refusal:
            if refusal.code is ErrorCode.PRODUCER_FENCED and context.api_version < _FENCED_SINCE:
                raise ApiError(ErrorCode.INVALID_PRODUCER_EPOCH, refusal.message) from None
            raise
        if identity.epoch == 0:
            self._harm.new_producer(context)
        self._transactions.record_client(transactional_id, f"{context.client_id[:200]} on {context.client_host}")
        return InitProducerIdResponse(producer_id=identity.producer_id, producer_epoch=identity.epoch)

    @api(ApiKey.DESCRIBE_PRODUCERS, served_by=PartitionLeaders(idempotent), access=Access.PER_ITEM)
    async def describe_producers(
        self, context: RequestContext, request: DescribeProducersRequest
    ) -> DescribeProducersResponse:
        """Followers also respond, as in Kafka, so that an operator can inspect a specific replica's state."""
        response = DescribeProducersResponse()
        async for asked in cooperatively(request.topics):
            indexes = cooperatively(asked.partition_indexes)
            partitions = [await self._writers_to(context, asked.name, index) async for index in indexes]
            response.topics.append(TopicResponse(name=asked.name, partitions=partitions))
        return response

    async def _writers_to(self, context: RequestContext, name: str, index: int) -> PartitionResponse:
        answer = PartitionResponse(partition_index=index)
        try:
            check_access(self._authorizer, context, Operation.READ, topic(name))
            partition = self._router.replica(name, NO_ID, index, whole=False)
            answer.active_producers = await _described(partition.log.producers, self._expired_before_ms())
        except ApiError as error:
            answer.error_code, answer.error_message = int(error.code), error.standard_message
        return answer


def _claimed(request: InitProducerIdRequest) -> ProducerIdentity | None:
    """Returns the producer's previous identity, if it sends one. Raises `ApiError`."""
    claimed = ProducerIdentity(request.producer_id, request.producer_epoch)
    if claimed == (NO_PRODUCER_ID, NO_EPOCH):
        return None
    if claimed.producer_id == NO_PRODUCER_ID or claimed.epoch == NO_EPOCH:
        raise ApiError(ErrorCode.INVALID_REQUEST, "a producer must send both its ID and its epoch, or neither")
    return claimed


async def _described(producers: ProducerStates, expired_before_ms: int) -> list[ProducerState]:
    """Describes a partition's producers, of which there may be 100,000 because short-lived ones are idempotent too.

    It omits expired producers, which the log drops at its next retention check.
    """
    return [
        ProducerState(
            producer_id=producer_id,
            producer_epoch=producer.epoch,
            last_sequence=-1 if (last := producer.last_batch) is None else last.last_sequence,
            last_timestamp=-1 if last is None else last.timestamp,
            coordinator_epoch=producer.coordinator_epoch,
            current_txn_start_offset=producer.transaction_start,
        )
        async for producer_id, producer in cooperatively(producers.items())
        if not producer.is_idle_since(expired_before_ms)
    ]
