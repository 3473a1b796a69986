"""Produce (0): appends records, and returns their offsets once they are as durable as `acks` requires.

`acks=0` has no response, so a failure closes the connection to notify the client, as in Kafka. `acks=1` and `acks=all`
complete when the partition reports the records as committed. The request's timeout applies to replication only, so a
request that is waiting just for this broker never gets REQUEST_TIMED_OUT.

Almost all requests are appended immediately. A batch that is expensive to validate goes to a thread first. Until it is
appended, later requests on the same connection wait, which preserves the producer's order. They also wait while the
broker opens a partition that it is about to lead, or hands one over (`partitions/handover.py`).

One loop handles all batches of a request. Each topic is authorized once, and one object waits for all commits.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Generator
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from sprawl.base.config.topics import Durability
from sprawl.base.reporting.client_harm import ClientHarm
from sprawl.base.reporting.producer_traffic import ProducerTraffic
from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION, InThread, without_thread
from sprawl.base.runtime.tasks import shielded
from sprawl.base.security.access import CLUSTER, AllowAll, Authorizer, Operation, topic
from sprawl.base.wire.dispatch import ConnectionState, Outcome, RequestContext, response_of
from sprawl.broker.handlers.api import Access, ApiHandlers, api
from sprawl.broker.handlers.served_by import PartitionLeaders
from sprawl.broker.partitions.append import TopicSettings, ValidationBudget, check_import, check_produce
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.transaction_verification import TransactionGuard
from sprawl.broker.partitions.waiting import Appended
from sprawl.broker.pending.append_queue import AppendQueue, Step, Wait, Work
from sprawl.broker.pending.produce_answer import PendingProduce
from sprawl.broker.pending.read_scheduler import ReadScheduler
from sprawl.broker.pending.request_timeouts import RequestTimeouts
from sprawl.broker.pending.transactional_produce import TransactionalProduce, UnservedPartitions
from sprawl.broker.routing.leader_hints import LeaderHints
from sprawl.broker.routing.router import NotYetServed, PossiblyElected, Router, has_zero_topic_id
from sprawl.cluster.metadata.image import INTERNAL_TOPICS
from sprawl.cluster.metadata.settings import check_client_may_write
from sprawl_protocol.api import ApiKey
from sprawl_protocol.batches import LOG_APPEND_TIME, TRANSACTIONAL
from sprawl_protocol.buffers import writable
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.message import Response
from sprawl_protocol.messages import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.produced import IMPORT
from sprawl_protocol.records import BatchHeader, headers

_ACKS_ALL: Final = -1
_MUTE_SECONDS: Final = 0.5
"""Time for which a client is muted after a batch that expands beyond the limit, which takes 20 ms of CPU to detect."""
_LEADER_ONLY_ERRORS: Final = frozenset(
    {
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode.INVALID_PRODUCER_EPOCH,
        ErrorCode.UNKNOWN_PRODUCER_ID,
        ErrorCode.POLICY_VIOLATION,
    }
)
"""Errors that only the current leader may return.

After one from a former leader, a producer would duplicate records, or fail on a mirror that has since been promoted.
"""
ForwardToSource = Callable[
    [Partition, memoryview, BatchHeader, Callable[[], Appended], float, RequestContext], Appended | None
]
"""Forwards a batch for a mirror to the other cluster.

The callback appends it locally, which is correct only after a promotion, and the float is the request's timeout in
seconds. Returns None if producers may not write to the partition, and raises `ApiError` if they temporarily may not.
"""
CheckSchemas = Callable[[RequestContext, Partition, memoryview, BatchHeader], Callable[[], Awaitable[None]] | None]
"""Validates a batch against its topic's schemas.

Returns None if it is valid, and otherwise the remaining check, which raises `ApiError`.
"""


@dataclass(slots=True)
class _Producer:
    """The Produce handler's state for one connection."""

    budget: ValidationBudget = field(default_factory=ValidationBudget)
    queue: AppendQueue | None = None
    """The queue of requests that could not be appended immediately, created on demand."""


class _AppendParams:
    """The parameters that all batches of a request share."""

    __slots__ = ("acks", "last_seen_ms", "timeout_ms", "transactional_id", "unserved")

    def __init__(self, request: ProduceRequest, last_seen_ms: int, unserved: UnservedPartitions | None) -> None:
        self.acks = request.acks
        self.timeout_ms = request.timeout_ms
        self.transactional_id = request.transactional_id
        self.last_seen_ms = last_seen_ms
        self.unserved = unserved


def _producer_of(connection: ConnectionState) -> _Producer:
    producer = connection.producer
    if not isinstance(producer, _Producer):
        producer = connection.producer = _Producer()
    return producer


def is_safe_to_retry(data: PartitionProduceData) -> bool:
    """Returns whether every batch has a producer ID and sequence number, so that a retry is safe.

    A batch that this broker has stamped with its log append time is not retriable, because every leader would reject
    it.
    """
    try:
        batches = headers(data.records or b"")
        return all(header.producer_id >= 0 and not header.attributes & LOG_APPEND_TIME for _, header in batches)
    except ProtocolError:
        return False


class ProduceHandlers(ApiHandlers):
    def __init__(
        self,
        router: Router,
        authorizer: Authorizer,
        now_ms: Callable[[], int],
        hints: LeaderHints | None = None,
        read_scheduler: ReadScheduler | None = None,
        in_thread: InThread = without_thread,
        *,
        expiry_ms: Callable[[], int] | None = None,
        guard: TransactionGuard | None,
        settings_of: TopicSettings,
        partition_count_of: Callable[[str], int],
        check_schemas: CheckSchemas,
        pass_on: ForwardToSource = lambda *_: None,
        traffic: ProducerTraffic | None = None,
        harm: ClientHarm | None = None,
        queued_appends: set[asyncio.Future[None]] | None = None,
    ) -> None:
        """Creates the Produce handler.

        `hints` adds new leaders to responses, and `read_scheduler` is notified of waiting producers. `in_thread` runs
        slow functions, and `guard` verifies transactions with their coordinators. `pass_on` forwards batches for
        mirrors, `traffic` counts client traffic, and `settings_of` resolves the targets of delay topics. `expiry_ms`
        timestamps producer state, and replaces `now_ms` while the clock is trusted. `queued_appends` receives the
        requests that wait before their append.
        """
        self._queued_appends = set() if queued_appends is None else queued_appends
        self._settings_of = settings_of
        self._partition_count_of = partition_count_of
        self._router = router
        self._open_partitions = router.open_partitions
        self._authorizer = authorizer
        self._checks_access = not isinstance(authorizer, AllowAll)
        self._now_ms = now_ms
        self._expiry_ms = expiry_ms or now_ms
        self._hints = hints
        self._request_timeouts = RequestTimeouts()
        self._read_scheduler = read_scheduler or ReadScheduler()
        self._traffic = traffic or ProducerTraffic()
        self._in_thread = in_thread
        self._transactional = TransactionalProduce(router, authorizer, guard)
        self._pass_on = pass_on
        self._check_schemas = check_schemas
        self._harm = harm or ClientHarm()

    # librdkafka requires Produce to be advertised from version 0, but never sends the old versions (KAFKA-18659).
    @api(
        ApiKey.PRODUCE,
        served_by=PartitionLeaders(repeatable=is_safe_to_retry),
        announced_from=0,
        access=Access.PER_ITEM,
    )
    def produce(self, context: RequestContext, request: ProduceRequest) -> Outcome:
        return self.produce_locally(context, request, is_routed=context.is_forwarded)

    def produce_locally(self, context: RequestContext, request: ProduceRequest, is_routed: bool) -> Outcome:
        """Appends to this broker's partitions. With `is_routed`, the response marks batches as `NOT_APPENDED`."""
        if request.transactional_id is not None and request.transactional_id != IMPORT:
            append = partial(self._append_request, context, request, is_routed)
            return self._transactional.produce(context, request, append)
        return self._append_request(context, request, is_routed, None)

    def _append_request(
        self, context: RequestContext, request: ProduceRequest, is_routed: bool, unserved: UnservedPartitions | None
    ) -> Outcome:
        connection = context.connection
        producer = _producer_of(connection)
        answer = PendingProduce(context, request, self._request_timeouts, self._read_scheduler, self._hints, is_routed)
        appending = self._append_all(
            context, request, producer.budget, answer, asyncio.get_running_loop().time(), unserved
        )

        queue = producer.queue
        step = None
        if queue is None or not queue.busy:
            producer.budget.reset()
            step = next(appending, None)
            if step is None:
                return answer.outcome()
        if queue is None:
            queue = producer.queue = AppendQueue(partial(self._validate_in_thread, connection))

        appended = queue.add(appending, step)
        self._queued_appends.add(appended)
        appended.add_done_callback(self._queued_appends.discard)
        return self._respond_later(appended, answer, request)

    async def _validate_in_thread(self, connection: ConnectionState, work: Work) -> Any:
        """Validates records in a thread."""
        try:
            return await self._in_thread(work)
        except ApiError as error:
            if error.code == ErrorCode.MESSAGE_TOO_LARGE:
                connection.mute_seconds = max(connection.mute_seconds, _MUTE_SECONDS)
            raise

    async def _respond_later(
        self, appending: asyncio.Future[None], answer: PendingProduce, request: ProduceRequest
    ) -> Response | None:
        """Responds once the records are appended. If the client disconnects, they are dropped, except with acks=0."""
        await (shielded(appending) if request.acks == 0 else appending)
        return await response_of(answer.outcome())

    def _append_all(
        self,
        context: RequestContext,
        request: ProduceRequest,
        budget: ValidationBudget,
        answer: PendingProduce,
        started_at: float,
        unserved: UnservedPartitions | None,
    ) -> Generator[Step, Any]:
        """Appends all batches, yielding thread work and anything to wait for.

        `started_at` is the request's arrival time.
        """
        version = context.api_version
        last_seen_ms = self._expiry_ms()
        now_ms = last_seen_ms or self._now_ms()
        params = _AppendParams(request, last_seen_ms, unserved)
        is_import = params.transactional_id == IMPORT

        batches = 0
        records = 0
        size = 0
        for topic_data in request.topic_data:
            is_allowed = False
            local = self._open_partitions.of_topic(topic_data.name, topic_data.topic_id)
            for data in topic_data.partition_data:
                batches += 1
                if batches % ITEMS_PER_ITERATION == 0 or budget.is_exhausted:
                    budget.reset()
                    yield Wait(partial(sleep, 0))

                try:
                    known = local.get(data.index)
                    if known is not None and known.leading and not unserved:
                        partition = known
                    else:
                        partition = yield from self._find(context, params, topic_data, data.index, started_at)
                    if not is_allowed:
                        self._check_topic(context, params, partition.topic)
                        is_allowed = True

                    if is_import:
                        imported = check_import(data.records, partition)
                        buffer, positions = (yield imported) if callable(imported) else imported
                        if partition.replica.hold is not None:
                            yield from _await_handover(partition)
                        appended = partition.append_imported(buffer, positions)
                    else:
                        checked = check_produce(
                            data.records,
                            partition,
                            version,
                            now_ms,
                            budget,
                            self._settings_of,
                            self._partition_count_of,
                        )
                        batch, header = checked if isinstance(checked, tuple) else (yield checked)
                        if partition.log.rules.may_validate_schemas:
                            remaining_check = self._check_schemas(context, partition, memoryview(batch), header)
                            if remaining_check is not None:
                                yield Wait(remaining_check)
                        if partition.replica.hold is not None:
                            yield from _await_handover(partition)

                        records += header.record_count
                        size += header.size
                        appended = self._append(context, params, partition, batch, header)
                        if partition.tally is not None:
                            partition.tally.add(context, header.size, writes=True)
                except ApiError as error:
                    is_zero_id = has_zero_topic_id(topic_data.name, topic_data.topic_id, context.api_version)
                    answer.reject_batch(ApiError(ErrorCode.UNKNOWN_TOPIC_ID) if is_zero_id else error)
                    if isinstance(error, NotYetServed):
                        self._router.record_early_batch(topic_data.name, topic_data.topic_id, data, error)
                    name = topic_data.name or self._router.topic_name("", topic_data.topic_id)
                    self._harm.refused(context, name, error, context.software_name)
                    if request.transactional_id is not None and not is_import:
                        self._harm.producer_refused(context, request.transactional_id, error.code)
                else:
                    answer.batches.append(appended)

        if records:
            is_remote = partition.log.flusher.durability is Durability.STORE or partition.replica.accepting is None
            context.connection.waits_for_store = is_remote
        if batches == 1 and records:
            _write_if_lone_producer(partition, context.connection_id)
        self._traffic.produced(context, batches, records, size)
        self._read_scheduler.produced(size)

    def _check_topic(self, context: RequestContext, params: _AppendParams, name: str | None) -> None:
        """Raises `ApiError` if the client may not write to the topic. `name` is None for an unknown ID."""
        if not -1 <= params.acks <= 1:
            raise ApiError(ErrorCode.INVALID_REQUIRED_ACKS, f"acks must be 0, 1 or -1 (all), not {params.acks}")
        if name is not None and not self._may_write(context, name):
            raise ApiError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, self._denial(context, name))
        if name is not None and name in INTERNAL_TOPICS and context.peer is None:
            check_client_may_write(name)
        if params.transactional_id == IMPORT and not self._authorizer.authorize(context, Operation.ALTER, CLUSTER):
            raise ApiError(
                ErrorCode.CLUSTER_AUTHORIZATION_FAILED, f"{context.principal} is not authorized to import records"
            )

    def _may_write(self, context: RequestContext, name: str) -> bool:
        return not self._checks_access or self._authorizer.authorize(context, Operation.WRITE, topic(name))

    def _denial(self, context: RequestContext, name: str) -> str:
        denial = f"{context.principal} is not authorized to write to {name}"
        config = self._settings_of(name)
        if config is None or not config.sprawl_deliver_to:
            return denial
        may_describe = self._authorizer.authorize(context, Operation.DESCRIBE, topic(name), quiet=True)
        return f"{denial}: a delay topic also requires WRITE on its target" if may_describe else denial

    def _find(
        self,
        context: RequestContext,
        params: _AppendParams,
        topic_data: TopicProduceData,
        index: int,
        started_at: float,
    ) -> Generator[Step, Any, Partition]:
        """Waits for a partition that this broker is about to lead. Raises `ApiError`, authorization errors first."""
        name = topic_data.name
        topic_id = topic_data.topic_id
        self._check_topic(context, params, self._router.name_to_authorize(name, topic_id))
        if params.unserved and (name, topic_id, index) in params.unserved:
            raise params.unserved[name, topic_id, index]
        try:
            return self._router.find(name, topic_id, index)
        except (NotYetServed, PossiblyElected) as error:
            if params.transactional_id not in (None, IMPORT):
                raise  # the coordinator was not asked about this partition; such producers always retry
            find = self._router.find_once_open if isinstance(error, NotYetServed) else self._router.find_once_elected

        seconds = params.timeout_ms / 2000
        partition: Partition = yield Wait(partial(find, name, topic_id, index, started_at, seconds))
        return partition

    def _append(
        self,
        context: RequestContext,
        params: _AppendParams,
        partition: Partition,
        batch: Buffer,
        header: BatchHeader,
    ) -> Appended:
        """Appends a validated batch, or forwards it to another cluster. Raises `ApiError`."""
        if header.attributes & TRANSACTIONAL and params.transactional_id is None:
            raise ApiError(
                ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                f"{partition}: the batch is transactional, but the request has no transactional ID",
            )

        if partition.replica.accepting is None:
            batch = writable(batch)
            append = partial(self._append_here, partition, batch, header, params)
            return self._pass_on(partition, batch, header, append, params.timeout_ms / 1000, context) or append()
        return self._append_here(partition, batch, header, params)

    def _append_here(self, partition: Partition, batch: Buffer, header: BatchHeader, params: _AppendParams) -> Appended:
        """Appends a batch to the local log. Raises `ApiError`."""
        try:
            return partition.append(
                batch, header, all_replicas=params.acks == _ACKS_ALL, last_seen_ms=params.last_seen_ms
            )
        except ApiError as error:
            if error.code in _LEADER_ONLY_ERRORS and not partition.replica.has_leader_lease:
                raise ApiError(
                    ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{partition} may have a new leader; {error.message}"
                ) from None
            raise


def _await_handover(partition: Partition) -> Generator[Step, Any]:
    """Holds a batch until a handover has ended. Raises `ApiError` if the leadership has moved."""
    while (hold := partition.replica.hold) is not None:
        yield Wait(hold.wait)
    partition.replica.reject_if_following()


def _write_if_lone_producer(partition: Partition, connection_id: int) -> None:
    """Writes a single-batch request immediately if the partition has only one producer.

    Otherwise writes are batched.
    """
    if partition.latest_producer == connection_id:
        partition.replica.write_if_uncontended()
    partition.latest_producer = connection_id
