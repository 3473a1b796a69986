"""Produce (API 0): records in, offsets out once they are as safe as the producer asked for.

`acks=0` gets no answer; a failure then closes the connection, which is how a client learns of it (as in Kafka).
`acks=1` and `acks=all` are answered when the partition says that the records are committed. The request's timeout is
for other replicas: what waits for this node alone is never answered with REQUEST_TIMED_OUT.

Nearly all requests are appended at once. A batch whose many records must be looked at goes through a thread first.
Until it is appended, later requests of the same connection wait, so that a producer's records stay in their order.
They also wait while this node opens a partition that it is about to lead.

One loop takes all batches of a request. Rights are checked once for each topic, and one object waits for all commits.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections import deque
from collections.abc import Awaitable, Callable, Generator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple

from sprawl.handlers.api import Access, ApiHandlers, api
from sprawl.handlers.leader_hints import LeaderHints
from sprawl.handlers.read_scheduler import ReadScheduler
from sprawl.handlers.request_timeouts import RequestTimeouts
from sprawl.handlers.served_by import PartitionLeaders
from sprawl.handlers.transactional_produce import TransactionalProduce
from sprawl.partitions.append import ProducerChecks, TopicSettings, check_import, check_produce
from sprawl.partitions.partition import Partition
from sprawl.partitions.transaction_verification import TransactionGuard
from sprawl.partitions.waiting import Appended
from sprawl.quorum.image import INTERNAL_TOPICS
from sprawl.quorum.settings import check_client_may_write
from sprawl.reporting.client_harm import ClientHarm
from sprawl.reporting.producer_traffic import ProducerTraffic
from sprawl.routing.router import NotYetServed, Router
from sprawl.runtime.turns import TURN, InThread, without_thread
from sprawl.security.access import CLUSTER, AllowAll, Authorizer, Operation, topic
from sprawl.wire.dispatch import Hangup, Later, Outcome, RequestContext, answer_of
from sprawl_protocol.api import ApiKey
from sprawl_protocol.batches import TRANSACTIONAL
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.message import Response
from sprawl_protocol.messages import (
    BatchIndexAndErrorMessage,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)
from sprawl_protocol.produced import IMPORT, RecordsRefused
from sprawl_protocol.records import BatchHeader, headers

_ACKS_ALL: Final = -1
_TIMED_OUT: Final = ApiError(
    ErrorCode.REQUEST_TIMED_OUT, "the records were appended, but not replicated within the request's timeout"
)
_LONG_THERE: Final = ApiError(
    ErrorCode.DUPLICATE_SEQUENCE_NUMBER,
    "the records were already appended and committed; the leader no longer knows their offsets",
)
"""Error that clients take for success without offsets."""
_PAUSE_SECONDS: Final = 0.5
"""Time for which the broker reads nothing from a client that has sent a batch which becomes too large. To find that out
takes 20 ms of CPU time."""
_OF_LEADER: Final = frozenset(
    {
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode.DUPLICATE_SEQUENCE_NUMBER,
        ErrorCode.INVALID_PRODUCER_EPOCH,
        ErrorCode.UNKNOWN_PRODUCER_ID,
        ErrorCode.POLICY_VIOLATION,
    }
)
"""Errors that only the present leader may return. After one from a former leader, a producer would send twice, or give
up because of a mirror that is none any more."""
PassOn = Callable[[Partition, memoryview, BatchHeader, Callable[[], Appended], float, RequestContext], Appended | None]
"""Passes a batch for a mirror on to the other cluster. The function in the arguments appends it here, which is right
only after a promotion; the number is the request's timeout in seconds. Returns None if producers may not write to the
partition, and raises `ApiError` if they may not do so now."""
CheckSchemas = Callable[[RequestContext, Partition, memoryview, BatchHeader], Callable[[], Awaitable[None]] | None]
"""Returns None if a batch obeys the schema rules of its topic, or else the rest of the check, which raises
`ApiError`."""


@dataclass(slots=True)
class _Producer:
    """One connection that sends records."""

    checks: ProducerChecks = field(default_factory=ProducerChecks)
    queue: AppendQueue | None = None
    """Requests that could not be appended at once; None if there never was one."""


def _producer_of(connection: RequestContext) -> _Producer:
    producer = connection.producer
    if not isinstance(producer, _Producer):
        producer = connection.producer = _Producer()
    return producer


def _is_idempotent(data: PartitionProduceData) -> bool:
    """Returns whether every batch has a producer id and sequence, so that sending it twice does no harm."""
    try:
        return all(header.producer_id >= 0 for _, header in headers(data.records or b""))
    except ProtocolError:
        return False


class ProduceHandlers(ApiHandlers):
    def __init__(
        self,
        router: Router,
        authorizer: Authorizer,
        now_ms: Callable[[], int],
        hints: LeaderHints | None = None,
        certain: Callable[[], bool] = lambda: True,
        read_scheduler: ReadScheduler | None = None,
        in_thread: InThread = without_thread,
        guard: TransactionGuard | None = None,
        pass_on: PassOn = lambda *_: None,
        traffic: ProducerTraffic | None = None,
        settings_of: TopicSettings = lambda _: None,
        check_schemas: CheckSchemas = lambda *_: None,
        harm: ClientHarm | None = None,
    ) -> None:
        """`hints` adds new leaders to responses. `certain` returns True if no other node can lead this node's
        partitions by now. `read_scheduler` learns of waiting producers. `in_thread` runs long functions. `guard`
        asks transaction coordinators. `pass_on` gets the batches for mirrors. `traffic` counts what clients send.
        `settings_of` finds the targets of delay topics."""
        self._settings_of = settings_of
        self._router = router
        self._authorizer = authorizer
        self._checks_access = not isinstance(authorizer, AllowAll)
        self._now_ms = now_ms
        self._hints = hints
        self._certain = certain
        self._request_timeouts = RequestTimeouts()
        self._read_scheduler = read_scheduler or ReadScheduler()
        self._traffic = traffic or ProducerTraffic()
        self._in_thread = in_thread
        self._transactional = TransactionalProduce(router, authorizer, guard)
        self._pass_on = pass_on
        self._check_schemas = check_schemas
        self._harm = harm or ClientHarm()

    # librdkafka wants Produce announced from 0 on, and never sends what is refused (KAFKA-18659).
    @api(
        ApiKey.PRODUCE, served_by=PartitionLeaders(repeatable=_is_idempotent), announced_from=0, access=Access.PER_ITEM
    )
    def produce(self, context: RequestContext, request: ProduceRequest) -> Outcome:
        if request.transactional_id is not None and request.transactional_id != IMPORT:
            return self._transactional.produce(context, request, partial(self._append_request, context, request))
        return self._append_request(context, request)

    def _append_request(self, context: RequestContext, request: ProduceRequest) -> Outcome:
        connection = context.connection or context
        producer = _producer_of(connection)
        answer = _Answer(self._request_timeouts, self._read_scheduler, context, self._hints)
        appending = self._append_all(context, request, producer.checks, answer, asyncio.get_running_loop().time())
        queue, step = producer.queue, None
        if queue is None or not queue.busy:
            step = next(appending, None)
            if step is None:
                return _outcome(answer, request)
        if queue is None:
            queue = producer.queue = AppendQueue(partial(self._look, connection))
        return self._answer_later(queue.add(appending, step), answer, request)

    async def _look(self, connection: RequestContext, work: Work) -> Any:
        """Runs a check of records in a thread."""
        try:
            return await self._in_thread(work)
        except ApiError as refusal:
            if refusal.code == ErrorCode.MESSAGE_TOO_LARGE:
                connection.mute_seconds = max(connection.mute_seconds, _PAUSE_SECONDS)
            raise

    async def _answer_later(
        self, appending: asyncio.Future[None], answer: _Answer, request: ProduceRequest
    ) -> Response | None:
        """Answers once the records are appended. If the client disconnects, its records are dropped, except with
        acks=0."""
        await (asyncio.shield(appending) if request.acks == 0 else appending)
        return await answer_of(_outcome(answer, request))

    def _append_all(
        self, context: RequestContext, request: ProduceRequest, checks: ProducerChecks, answer: _Answer, began: float
    ) -> Generator[Step, Any, None]:
        """Yields work for a thread, and what it must wait for. `began` is the request's arrival."""
        checks.begin_request()
        version, now_ms = context.api_version, self._now_ms()
        is_import = request.transactional_id == IMPORT
        is_single = len(request.topic_data) == 1 == len(request.topic_data[0].partition_data)
        batches = records = size = 0
        for topic_data in request.topic_data:
            answers: list[PartitionProduceResponse] = []
            answer.response.responses.append(
                TopicProduceResponse(name=topic_data.name, topic_id=topic_data.topic_id, partition_responses=answers)
            )
            is_allowed = False
            for data in topic_data.partition_data:
                batches += 1
                if batches % TURN == 0:
                    yield Wait(partial(sleep, 0))
                try:
                    is_allowed = is_allowed or self._check_topic(context, request, topic_data)
                    try:
                        partition = self._router.find(topic_data.name, topic_data.topic_id, data.index)
                    except NotYetServed as refusal:
                        partition = yield self._until_open(request, topic_data, data.index, began, refusal)
                        is_allowed = is_allowed or self._check_topic(context, request, topic_data)
                    if is_import:
                        imported = check_import(data.records, partition)
                        appended = partition.append_imported(*((yield imported) if callable(imported) else imported))
                    else:
                        checked = check_produce(data.records, partition, version, now_ms, checks, self._settings_of)
                        batch, header = (yield checked) if callable(checked) else checked
                        if partition.config.may_validate_schemas and (
                            rest := self._check_schemas(context, partition, batch, header)
                        ):
                            yield Wait(rest)
                        records += header.record_count
                        size += header.size
                        appended = self._append(context, request, partition, batch, header, is_single)
                except ApiError as error:
                    answers.append(answer.refusal(data.index, error))
                    name = topic_data.name or self._router.topic_name("", topic_data.topic_id)
                    self._harm.refused(context, name, error)
                else:
                    answers.append(answer.promise(data.index, appended))
        self._traffic.produced(context, batches, records, size)
        self._read_scheduler.produced(size)

    def _check_topic(self, context: RequestContext, request: ProduceRequest, topic_data: TopicProduceData) -> bool:
        """Raises `ApiError` if the client may not write to the topic. Returns False if its name is not known yet."""
        if not -1 <= request.acks <= 1:
            raise ApiError(ErrorCode.INVALID_REQUIRED_ACKS, f"acks must be 0, 1 or -1 (all), not {request.acks}")
        name = topic_data.name or self._router.topic_name("", topic_data.topic_id)
        if self._checks_access and name and not self._authorizer.authorize(context, Operation.WRITE, topic(name)):
            raise ApiError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"{context.principal} may not write to {name}")
        if name in INTERNAL_TOPICS and context.peer is None:
            check_client_may_write(name)
        if request.transactional_id == IMPORT and not self._authorizer.authorize(context, Operation.ALTER, CLUSTER):
            raise ApiError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, f"{context.principal} may not import records")
        return bool(name)

    def _until_open(
        self, request: ProduceRequest, topic_data: TopicProduceData, index: int, began: float, refusal: NotYetServed
    ) -> Wait:
        """Returns the wait for a partition that this node is about to lead, or raises the `refusal`."""
        if request.transactional_id not in (None, IMPORT):
            raise refusal  # the coordinator was not asked about this partition; such producers always retry
        seconds = request.timeout_ms / 2000
        return Wait(partial(self._router.find_once_open, topic_data.name, topic_data.topic_id, index, began, seconds))

    def _append(
        self,
        context: RequestContext,
        request: ProduceRequest,
        partition: Partition,
        batch: memoryview,
        header: BatchHeader,
        is_single: bool,
    ) -> Appended:
        """Appends a checked batch, or passes it on to another cluster. `is_single`: its request has no other one.

        Raises `ApiError`."""
        if header.attributes & TRANSACTIONAL and request.transactional_id is None:
            raise ApiError(
                ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                f"{partition}: a transactional batch in a request without a transactional id",
            )
        if partition.replica.accepting is None:
            append = partial(self._append_here, partition, batch, header, request.acks, False)
            return self._pass_on(partition, batch, header, append, request.timeout_ms / 1000, context) or append()
        is_lone = False
        if is_single:
            is_lone = partition.latest_producer == context.connection_id
            partition.latest_producer = context.connection_id
        return self._append_here(partition, batch, header, request.acks, is_lone)

    def _append_here(
        self, partition: Partition, batch: memoryview, header: BatchHeader, acks: int, is_lone: bool
    ) -> Appended:
        """Raises `ApiError`."""
        try:
            return partition.append(batch, header, all_replicas=acks == _ACKS_ALL, at_once=is_lone)
        except ApiError as refusal:
            if refusal.code in _OF_LEADER and not self._certain():
                raise ApiError(
                    ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{partition} may have a new leader; {refusal.message}"
                ) from None
            raise


def _outcome(answer: _Answer, request: ProduceRequest) -> ProduceResponse | Later | None:
    """Returns the answer to a request whose records are appended or refused. Raises `Hangup`."""
    if request.acks == 0:
        answer.hang_up_on_failure()
        return None
    return answer.now_or_later(request.timeout_ms)


class _Answer(Later):
    """Collects the partitions' outcomes of one request; settled once the last one is known, or at the timeout."""

    __slots__ = (
        "_context",
        "_has_errors",
        "_hints",
        "_open",
        "_read_scheduler",
        "_request_timeouts",
        "_waiting",
        "deadline",
        "response",
    )

    def __init__(
        self,
        request_timeouts: RequestTimeouts,
        read_scheduler: ReadScheduler,
        context: RequestContext,
        hints: LeaderHints | None,
    ) -> None:
        Later.__init__(self)
        self._context = context
        self._hints = hints
        self.response = ProduceResponse()
        self.deadline = 0.0
        self._request_timeouts = request_timeouts
        self._read_scheduler = read_scheduler
        self._waiting: list[tuple[PartitionProduceResponse, Appended]] = []
        self._open = 0
        """Number of commits that are not settled."""
        self._has_errors = False

    def refusal(self, index: int, error: ApiError) -> PartitionProduceResponse:
        """Returns the answer for a partition that has refused its batch."""
        answer = PartitionProduceResponse(index=index)
        self._refuse(answer, error)
        return answer

    def promise(self, index: int, appended: Appended) -> PartitionProduceResponse:
        """Returns the answer for a partition, which is completed once the commit is settled."""
        answer = PartitionProduceResponse(index=index)
        self._waiting.append((answer, appended))
        return answer

    def _refuse(self, answer: PartitionProduceResponse, error: ApiError) -> None:
        self._has_errors = True
        answer.error_code = int(error.code)
        answer.error_message = error.message or None
        answer.base_offset = answer.log_append_time_ms = answer.log_start_offset = -1
        if isinstance(error, RecordsRefused):
            answer.record_errors = [
                BatchIndexAndErrorMessage(batch_index=at, batch_index_error_message=error.reasons.get(at))
                for at in error.wrong
            ]

    def hang_up_on_failure(self) -> None:
        """Closes the connection after a refusal with acks=0, because such a client expects no answer."""
        for answers in self.response.responses:
            for answer in answers.partition_responses:
                if answer.error_code:
                    raise Hangup(
                        f"produced to {answers.name or answers.topic_id}-{answer.index} with acks=0 and was refused: "
                        f"{ErrorCode(answer.error_code).name}: {answer.error_message}"
                    )

    def now_or_later(self, timeout_ms: int) -> ProduceResponse | Later:
        self._read_scheduler.producer_waits()
        by_replicas, commit_settled = False, self._commit_settled
        for _, appended in self._waiting:
            commit = appended.commit
            if not commit.settled:
                self._open += 1
                by_replicas = by_replicas or commit.by_replicas
                commit.when_settled(commit_settled)
        if not self._open:
            self._settle()
            return self.response
        if by_replicas:
            self._request_timeouts.watch(self, timeout_ms / 1000)
        return self

    def _commit_settled(self) -> None:
        self._open -= 1
        if self._open == 0 and not self.settled:
            self._settle()

    def _settle(self) -> None:
        """Completes the answers. Commits that are not settled have timed out."""
        for answer, appended in self._waiting:
            commit = appended.commit
            if not commit.settled:
                self._refuse(answer, _TIMED_OUT)
            elif commit.error is not None or appended.base_offset < 0:
                self._refuse(answer, commit.error or _LONG_THERE)
            else:
                answer.base_offset = appended.base_offset
                answer.log_append_time_ms = appended.log_append_time_ms
                answer.log_start_offset = appended.log_start_offset
        if self._has_errors and self._hints is not None:
            self._hints.add_to_produce(self._context, self.response)
        self.settle(self.response)
        self._read_scheduler.producer_answered()

    def give_up(self) -> None:
        """The request's timeout has passed."""
        if any(not each.commit.settled and not each.commit.by_replicas for _, each in self._waiting):
            self._request_timeouts.watch(self, 0)  # until this node has done its part
            return
        self._settle()


Work = Callable[[], Any]
"""Part of a check that would hold up the event loop."""


class Wait(NamedTuple):
    """Part of a request that waits for something else than a thread."""

    begin: Callable[[], Awaitable[Any]]


Step = Work | Wait

_AT_ONCE: Final = 8
"""Requests that are appended in one turn of the event loop: 2 ms for the largest."""


class _Waiting(NamedTuple):
    appending: Generator[Step, Any, None]
    step: Step | None
    """The first step to await, if the request has begun."""
    done: asyncio.Future[None]


class AppendQueue:
    """Appends the produce requests of one connection in their order, while one of them must wait.

    A request is a generator. It yields functions that take too long for the event loop, and waits, and gets their
    results. The last step appends the records. Requests that come meanwhile wait here.

    One task carries out all of them. With a task for each, which waited for the one before, requests of a bulk load
    came faster than tasks followed each other. So nearly all of them waited, although one in 64 needs a thread.
    """

    def __init__(self, in_thread: InThread) -> None:
        self._in_thread = in_thread
        self._waiting: deque[_Waiting] = deque()
        self._task: asyncio.Task[None] | None = None

    @property
    def busy(self) -> bool:
        """Returns True if a new request must wait."""
        return self._task is not None and not self._task.done()

    def add(self, appending: Generator[Step, Any, None], step: Step | None = None) -> asyncio.Future[None]:
        """Returns a future that is done once the request is. If it is cancelled before, the records are dropped."""
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append(_Waiting(appending, step, done))
        if not self.busy:
            self._task = asyncio.create_task(self._run(), name="append")
        return done

    async def _run(self) -> None:
        at_once = 0
        while self._waiting:
            if at_once == _AT_ONCE:
                at_once = 0
                await sleep(0)
            at_once += 1
            waiting = self._waiting.popleft()
            try:
                await self._append(waiting)
            except Exception as failure:  # noqa: BLE001 - the connection logs it, and answers the client
                if not waiting.done.done():
                    waiting.done.set_exception(failure)
            if not waiting.done.done():
                waiting.done.set_result(None)

    async def _append(self, waiting: _Waiting) -> None:
        appending, step, done = waiting
        with suppress(StopIteration):
            while not done.cancelled():
                if step is None:
                    step = next(appending)
                    continue
                found, refusal = None, None
                try:
                    found = await (step.begin() if isinstance(step, Wait) else self._in_thread(step))
                except ApiError as problem:
                    refusal = problem
                if not done.cancelled():
                    step = appending.send(found) if refusal is None else appending.throw(refusal)
        appending.close()
