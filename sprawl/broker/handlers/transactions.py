"""The transaction coordinator's APIs: AddPartitionsToTxn (24), AddOffsetsToTxn (25), EndTxn (26), DescribeTransactions
(65), ListTransactions (66).

Brokers send the batched versions 4 and 5 of AddPartitionsToTxn before they append a transaction's first record
(KIP-890). Clients that use transaction version 2 rely on that instead of adding partitions themselves.
"""

from __future__ import annotations

import asyncio
import copy
from asyncio.tasks import sleep
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

from sprawl.base.reporting.client_harm import ClientHarm
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import (
    CLUSTER,
    Authorizer,
    Operation,
    check_access,
    group,
    may_see_topic,
    topic,
    transaction,
)
from sprawl.base.security.reserved_names import check_group_for_applications, check_transactional_id
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.dispatch import Handler, RequestContext
from sprawl.broker.coordinators.topic import CoordinatorKind, CoordinatorTopic
from sprawl.broker.groups.coordinator.coordinator import GroupCoordinator
from sprawl.broker.groups.records import TOPIC as OFFSETS_TOPIC
from sprawl.broker.groups.subscribed_topics import compile_regex
from sprawl.broker.handlers.api import Access, ApiHandlers, api
from sprawl.broker.handlers.forwarder import NOBODY, Forwarder
from sprawl.broker.handlers.served_by import CoordinatorOfTransaction, CoordinatorsOfTransactions, EveryCoordinator
from sprawl.broker.internal_topics.keyed_log import TransactionalProducer, TransactionEnd
from sprawl.broker.partitions.waiting import Commit
from sprawl.broker.routing.router import Router
from sprawl.broker.transactions.coordinator import TransactionCoordinator, TransactionFilter, unknown_states
from sprawl.broker.transactions.markers import MarkerFence
from sprawl.broker.transactions.metadata import (
    ProducerIdentity,
    TransactionPartition,
    TransactionProtocol,
    indexes_by_topic,
)
from sprawl.broker.transactions.topic_ids import by_name, current_topic_name, from_wire
from sprawl.cluster.metadata.image import INTERNAL_TOPICS, MetadataImage
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AddOffsetsToTxnRequest,
    AddOffsetsToTxnResponse,
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    EndTxnRequest,
    EndTxnResponse,
    ListTransactionsRequest,
    ListTransactionsResponse,
    ListTransactionsResponseTransactionState,
    PartitionErrorCode,
    TopicErrorCodes,
    TopicPartition,
    TopicPartitionIndexes,
    TransactionState,
    WritableTxnMarker,
    WritableTxnMarkerResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)
from sprawl_protocol.primitives import NO_ID

_FROM_NODES_SINCE: Final = 4
_FENCED_SINCE: Final = 2
"""Older clients know INVALID_PRODUCER_EPOCH and not PRODUCER_FENCED."""
_V2_ENDS_SINCE: Final = 5

Outcome = Mapping[TransactionPartition, ErrorCode]
_REPLICATION_SECONDS: Final = 3.0
"""Seconds after which the coordinator learns that a partition's replicas are slow. It then sends the marker again."""
_FORWARD_SECONDS: Final = 10.0
_APPENDED_AT_ONCE: Final = 50
"""Markers to append before yielding to other requests."""


class TransactionHandlers(ApiHandlers):
    def __init__(
        self,
        coordinator: TransactionCoordinator,
        offsets: CoordinatorTopic[Any],
        image: Callable[[], MetadataImage],
        authorizer: Authorizer,
        harm: ClientHarm,
    ) -> None:
        self._harm = harm
        self._coordinator = coordinator
        self._offsets = offsets
        self._image = image
        self._authorizer = authorizer

    # AddPartitionsToTxn, AddOffsetsToTxn

    @api(
        ApiKey.ADD_PARTITIONS_TO_TXN,
        served_by=CoordinatorOfTransaction("v3_and_below_transactional_id"),
        access=Access.PER_ITEM,
    )
    async def add_partitions_to_txn(
        self, context: RequestContext, request: AddPartitionsToTxnRequest
    ) -> AddPartitionsToTxnResponse:
        if context.api_version < _FROM_NODES_SINCE:
            addition = AddPartitionsToTxnTransaction(
                transactional_id=request.v3_and_below_transactional_id,
                producer_id=request.v3_and_below_producer_id,
                producer_epoch=request.v3_and_below_producer_epoch,
                topics=request.v3_and_below_topics,
            )
            outcome = await self._add_for_client(context, addition)
            self._count_refusals(context, addition.transactional_id, outcome)
            results = _results((partition.topic, partition.partition, code) for partition, code in outcome.items())
            return AddPartitionsToTxnResponse(results_by_topic_v3_and_below=results)
        if context.peer is None and not self._authorizer.authorize(context, Operation.CLUSTER_ACTION, CLUSTER):
            return AddPartitionsToTxnResponse(error_code=int(ErrorCode.CLUSTER_AUTHORIZATION_FAILED))
        alone = len(request.transactions) == 1  # otherwise all would wait for the slowest
        answers = await asyncio.gather(
            *(self._add_for_node(addition, may_wait=alone) for addition in request.transactions)
        )
        return AddPartitionsToTxnResponse(results_by_transaction=list(answers))

    def _count_refusals(self, context: RequestContext, transactional_id: str, outcome: Outcome) -> None:
        for code in set(outcome.values()):
            self._harm.producer_refused(context, transactional_id, code)
        for partition, code in outcome.items():
            if code is ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                self._harm.refused(context, partition.topic, ApiError(code, ""))

    async def _add_for_client(self, context: RequestContext, addition: AddPartitionsToTxnTransaction) -> Outcome:
        image = self._image()
        partitions = frozenset(by_name(image, name, index) for name, index in _listed(addition))
        try:
            check_transactional_id(self._authorizer, context, addition.transactional_id)
        except ApiError as refusal:
            return dict.fromkeys(partitions, refusal.code)
        writable = {
            name
            for name in {partition.topic for partition in partitions}
            if name not in INTERNAL_TOPICS and self._authorizer.authorize(context, Operation.WRITE, topic(name))
        }
        forbidden = (partition for partition in partitions if partition.topic not in writable)
        refused = dict.fromkeys(forbidden, ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        outcome = await self._add(addition, partitions, refused, TransactionProtocol.V1)
        return {partition: _known_to(context.api_version, code) for partition, code in outcome.items()}

    async def _add_for_node(
        self, addition: AddPartitionsToTxnTransaction, *, may_wait: bool
    ) -> AddPartitionsToTxnResult:
        listed = {place: self._with_id(from_wire(*place)) for place in _listed(addition)}
        partitions = frozenset(listed.values())
        if addition.verify_only:
            outcome = await self._verify(addition, partitions)
        else:
            outcome = await self._add(addition, partitions, {}, TransactionProtocol.V2, may_wait=may_wait)
        results = _results((name, index, outcome[partition]) for (name, index), partition in listed.items())
        return AddPartitionsToTxnResult(transactional_id=addition.transactional_id, topic_results=results)

    def _with_id(self, partition: TransactionPartition) -> TransactionPartition:
        return (
            by_name(self._image(), partition.topic, partition.partition) if partition.topic_id == NO_ID else partition
        )

    async def _verify(
        self, addition: AddPartitionsToTxnTransaction, partitions: frozenset[TransactionPartition]
    ) -> Outcome:
        """Verifies a partition, and adds it if the client added the same name when it referred to another topic."""
        try:
            missing = self._coordinator.missing(addition.transactional_id, _identity(addition), partitions)
            added = self._coordinator.describe(addition.transactional_id).partitions if missing else ()
        except ApiError as refusal:
            return dict.fromkeys(partitions, refusal.code)
        outcome = dict.fromkeys(partitions, ErrorCode.NONE) | dict.fromkeys(missing, ErrorCode.TRANSACTION_ABORTABLE)
        names = {(partition.topic, partition.partition) for partition in added}
        if namesakes := frozenset(
            partition for partition in missing if (partition.topic, partition.partition) in names
        ):
            outcome |= await self._add(addition, namesakes, {}, TransactionProtocol.V1, may_wait=False)
        return outcome

    async def _add(
        self,
        addition: AddPartitionsToTxnTransaction,
        partitions: frozenset[TransactionPartition],
        refused: dict[TransactionPartition, ErrorCode],
        protocol: TransactionProtocol,
        *,
        may_wait: bool = True,
    ) -> Outcome:
        """Adds all partitions or none."""
        image = self._image()
        for partition in partitions - refused.keys():
            if image.partition(partition.topic_id, partition.partition) is None:
                refused[partition] = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        if refused:
            return dict.fromkeys(partitions, ErrorCode.OPERATION_NOT_ATTEMPTED) | refused
        try:
            await self._coordinator.add_partitions(
                addition.transactional_id, _identity(addition), partitions, protocol, may_wait=may_wait
            )
        except ApiError as refusal:
            return dict.fromkeys(partitions, refusal.code)
        return dict.fromkeys(partitions, ErrorCode.NONE)

    @api(ApiKey.ADD_OFFSETS_TO_TXN, served_by=CoordinatorOfTransaction(), access=Access.PER_ITEM)
    async def add_offsets_to_txn(
        self, context: RequestContext, request: AddOffsetsToTxnRequest
    ) -> AddOffsetsToTxnResponse:
        try:
            check_transactional_id(self._authorizer, context, request.transactional_id)
            check_access(self._authorizer, context, Operation.READ, group(request.group_id))
            check_group_for_applications(request.group_id)
            index = await self._offsets.partition_for(request.group_id)
            partition = by_name(self._image(), OFFSETS_TOPIC, index)
            identity = ProducerIdentity(request.producer_id, request.producer_epoch)
            await self._coordinator.add_partitions(
                request.transactional_id, identity, frozenset({partition}), TransactionProtocol.V1
            )
        except ApiError as refusal:
            self._harm.producer_refused(context, request.transactional_id, refusal.code)
            return AddOffsetsToTxnResponse(error_code=int(_known_to(context.api_version, refusal.code)))
        return AddOffsetsToTxnResponse()

    # EndTxn

    @api(ApiKey.END_TXN, served_by=CoordinatorOfTransaction(), access=Access.PER_ITEM)
    async def end_txn(self, context: RequestContext, request: EndTxnRequest) -> EndTxnResponse:
        protocol = TransactionProtocol.V2 if context.api_version >= _V2_ENDS_SINCE else TransactionProtocol.V1
        try:
            check_transactional_id(self._authorizer, context, request.transactional_id)
            following = await self._coordinator.end_transaction(
                request.transactional_id,
                ProducerIdentity(request.producer_id, request.producer_epoch),
                protocol,
                commit=request.committed,
            )
        except ApiError as refusal:
            self._harm.producer_refused(context, request.transactional_id, refusal.code)
            return EndTxnResponse(error_code=int(_known_to(context.api_version, refusal.code)))
        return EndTxnResponse(producer_id=following.producer_id, producer_epoch=following.epoch)

    # DescribeTransactions, ListTransactions

    @api(ApiKey.DESCRIBE_TRANSACTIONS, served_by=CoordinatorsOfTransactions(), access=Access.PER_ITEM)
    def describe_transactions(
        self, context: RequestContext, request: DescribeTransactionsRequest
    ) -> DescribeTransactionsResponse:
        return DescribeTransactionsResponse(
            transaction_states=[self._described(context, name) for name in request.transactional_ids]
        )

    def _described(self, context: RequestContext, transactional_id: str) -> TransactionState:
        try:
            check_access(self._authorizer, context, Operation.DESCRIBE, transaction(transactional_id))
            metadata = self._coordinator.describe(transactional_id)
        except ApiError as refusal:
            return TransactionState(transactional_id=transactional_id, error_code=int(refusal.code))
        named = {
            (current_topic_name(self._image(), partition), partition.partition) for partition in metadata.partitions
        }
        topics = indexes_by_topic(sorted(named))
        return TransactionState(
            transactional_id=transactional_id,
            transaction_state=metadata.status.label,
            transaction_timeout_ms=metadata.timeout_ms,
            transaction_start_time_ms=metadata.started_ms,
            producer_id=metadata.producer_id,
            producer_epoch=metadata.epoch,
            topics=[
                TopicPartition(topic=name, partitions=indexes)
                for name, indexes in topics.items()
                if may_see_topic(self._authorizer, context, name)
            ],
        )

    @api(
        ApiKey.LIST_TRANSACTIONS,
        served_by=EveryCoordinator("transaction_states", CoordinatorKind.TRANSACTION),
        access=Access.PER_ITEM,
    )
    async def list_transactions(
        self, context: RequestContext, request: ListTransactionsRequest
    ) -> ListTransactionsResponse:
        wanted = TransactionFilter(
            producer_ids=frozenset(request.producer_id_filters),
            states=frozenset(request.state_filters),
            open_for_ms=request.duration_filter if request.duration_filter >= 0 else None,
            matches=_matcher(request.transactional_id_pattern),
        )
        return ListTransactionsResponse(
            unknown_state_filters=unknown_states(request.state_filters),
            transaction_states=[
                ListTransactionsResponseTransactionState(
                    transactional_id=transactional_id,
                    producer_id=metadata.producer_id,
                    transaction_state=metadata.status.label,
                )
                async for transactional_id, metadata in cooperatively(await self._coordinator.list_transactions(wanted))
                if self._authorizer.authorize(context, Operation.DESCRIBE, transaction(transactional_id), quiet=True)
            ],
        )


def _listed(addition: AddPartitionsToTxnTransaction) -> list[tuple[str, int]]:
    return [(listed.name, index) for listed in addition.topics for index in listed.partitions]


def _identity(addition: AddPartitionsToTxnTransaction) -> ProducerIdentity:
    return ProducerIdentity(addition.producer_id, addition.producer_epoch)


def _results(codes: Iterable[tuple[str, int, ErrorCode]]) -> list[AddPartitionsToTxnTopicResult]:
    topics: dict[str, list[AddPartitionsToTxnPartitionResult]] = {}
    for name, index, code in codes:
        result = AddPartitionsToTxnPartitionResult(partition_index=index, partition_error_code=int(code))
        topics.setdefault(name, []).append(result)
    return [AddPartitionsToTxnTopicResult(name=name, results_by_partition=results) for name, results in topics.items()]


def _known_to(version: int, code: ErrorCode) -> ErrorCode:
    if version < _FENCED_SINCE and code is ErrorCode.PRODUCER_FENCED:
        return ErrorCode.INVALID_PRODUCER_EPOCH
    return code


def _matcher(pattern: str | None) -> Callable[[str], bool] | None:
    """Compiles a pattern with RE2, whose linear time keeps any pattern from blocking the broker. Raises `ApiError`."""
    if not pattern:
        return None
    compiled = compile_regex(pattern)
    return lambda transactional_id: compiled.fullmatch(transactional_id) is not None


class LeadersOfMarkers:
    """The leader of each marker's partition. Coordinators and most admin clients send to it directly."""

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        async def pass_on(context: RequestContext, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse:
            response = WriteTxnMarkersResponse()
            for marker in request.markers:
                ended = WritableTxnMarkerResult(producer_id=marker.producer_id)
                response.markers.append(ended)
                for listed in marker.topics:
                    results = [await ask(context, marker, listed.name, index) for index in listed.partition_indexes]
                    ended.topics.append(TopicErrorCodes(name=listed.name, partitions=results))
            return response

        async def ask(context: RequestContext, marker: WritableTxnMarker, topic: str, index: int) -> PartitionErrorCode:
            only = copy.copy(marker)
            only.topics = [TopicPartitionIndexes(name=topic, partition_indexes=[index])]
            leader = forwarder.leader_of(topic, NO_ID, index)
            try:
                if leader == NOBODY:
                    raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{topic}-{index} currently has no leader")
                answer = await forwarder.ask(
                    leader, handler, context, WriteTxnMarkersRequest(markers=[only]), _FORWARD_SECONDS
                )
            except ClientError:
                code = ErrorCode.NOT_LEADER_OR_FOLLOWER
            except ApiError as refusal:
                code = refusal.code
            else:
                (result,) = answer.markers[0].topics[0].partitions
                assert isinstance(result, PartitionErrorCode)
                return result
            return PartitionErrorCode(partition_index=index, error_code=int(code))

        def handle(context: RequestContext, request: WriteTxnMarkersRequest) -> Any:
            return handler(context, request) if context.is_inter_broker else pass_on(context, request)

        return handle if forwarder.any_node else handler


class TransactionMarkerHandlers(ApiHandlers):
    """WriteTxnMarkers (27), with which a coordinator ends a transaction in the partitions that this broker leads.

    An administrator can also send it, to abort a hanging transaction (`kafka-transactions abort`).
    """

    def __init__(self, router: Router, groups: GroupCoordinator, authorizer: Authorizer) -> None:
        self._router = router
        self._groups = groups
        self._authorizer = authorizer
        self._fence = MarkerFence()

    @api(ApiKey.WRITE_TXN_MARKERS, served_by=LeadersOfMarkers(), access=Access.PER_ITEM)
    async def write_txn_markers(
        self, context: RequestContext, request: WriteTxnMarkersRequest
    ) -> WriteTxnMarkersResponse:
        if context.peer is None and not (
            self._authorizer.authorize(context, Operation.ALTER, CLUSTER, quiet=True)
            or self._authorizer.authorize(context, Operation.CLUSTER_ACTION, CLUSTER)
        ):
            raise ApiError(
                ErrorCode.CLUSTER_AUTHORIZATION_FAILED, f"{context.principal} is not authorized to end transactions"
            )
        response = WriteTxnMarkersResponse()
        commits: list[tuple[PartitionErrorCode, Commit]] = []
        for marker in request.markers:
            ended = WritableTxnMarkerResult(producer_id=marker.producer_id)
            response.markers.append(ended)
            leader_epochs = iter(marker.leader_epochs)
            for listed in marker.topics:
                results = [PartitionErrorCode(partition_index=index) for index in listed.partition_indexes]
                ended.topics.append(TopicErrorCodes(name=listed.name, partitions=results))
                for result in results:
                    if len(commits) % _APPENDED_AT_ONCE == _APPENDED_AT_ONCE - 1:
                        await sleep(0)
                    partition = from_wire(listed.name, result.partition_index)
                    leader_epoch = next(leader_epochs, -1)
                    try:
                        if context.peer is not None:
                            self._fence.check(context.peer.node_id, request.sender_epoch)
                        commits.append((result, self._append(partition, leader_epoch, marker)))
                    except ApiError as refusal:
                        result.error_code = int(refusal.code)
        await _replicated(commits)
        return response

    def _append(self, partition: TransactionPartition, leader_epoch: int, marker: WritableTxnMarker) -> Commit:
        """Appends one marker. `leader_epoch` is -1 if the sender specifies none. Raises `ApiError`."""
        name, index, topic_id = partition
        leader = self._router.leader(name, index) if topic_id == NO_ID else self._router.leader_by_id(topic_id, index)
        leader.check_epoch(leader_epoch)
        if name == OFFSETS_TOPIC:
            producer = TransactionalProducer(marker.producer_id, marker.producer_epoch)
            end = TransactionEnd(
                producer, marker.coordinator_epoch, marker.transaction_result, marker.transaction_version
            )
            return self._groups.end_transaction(index, end)
        return leader.append_marker(
            marker.producer_id,
            marker.producer_epoch,
            marker.coordinator_epoch,
            commit=marker.transaction_result,
            transaction_version=marker.transaction_version,
            decided_ms=marker.decided_ms,
        )


async def _replicated(commits: list[tuple[PartitionErrorCode, Commit]]) -> None:
    """Waits until the markers are on all in-sync replicas, and records the errors of those that fail."""
    waiting = asyncio.gather(*(commit.wait() for _, commit in commits), return_exceptions=True)
    with suppress(TimeoutError):  # reported below, per partition
        async with asyncio.timeout(_REPLICATION_SECONDS):
            await waiting
    for result, commit in commits:
        if not commit.settled:
            result.error_code = int(ErrorCode.REQUEST_TIMED_OUT)
        elif commit.error is not None:
            result.error_code = int(commit.error.code)
