"""Handles Produce with `sprawl.routing=any`, by forwarding batches to their leaders without parsing the records.

The batches of one connection for one partition form a queue. They are in flight to only one broker at a time, so a
batch for a new leader waits until the former leader has responded. A batch is retried if it was definitely not
appended, or if it is idempotent. If the client must retry a batch, it must also retry those queued after it.

Responses are sent in order, so a waiting batch delays the client's other partitions. A queue therefore waits for a
leader only once, and briefly. After that, it rejects each batch immediately until a leader has responded.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from math import inf
from typing import Any, Final

from sprawl.base.contract.loads import WaitCause
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.dispatch import Hangup, Later, Outcome, RequestContext, log_handler_failure
from sprawl.broker.any_node.relay import NodeRelays
from sprawl.broker.handlers.forwarder import LEADER_SECONDS, MOVED, NOBODY, RETRY_PAUSE, Forwarder
from sprawl.broker.handlers.produce import is_safe_to_retry
from sprawl.broker.partitions.leader_moves import LeaderMoves, RecentPartitions, partition_key
from sprawl.broker.pending.produce_answer import NOT_APPENDED
from sprawl.broker.routing.leader_hints import LeaderHints
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)

_TIMEOUT_MARGIN: Final = 5.0
_SHORTEST_TIMEOUT: Final = 0.1
NO_RETRY_SECONDS: Final = 3.0
"""Replaces `LEADER_SECONDS` for a client that does not send a rejected batch again, as with acks=0."""
_IN_FLIGHT_SECONDS: Final = 0.05
"""A batch that arrives so soon after a refusal was sent before the client knew of it. Clients retry after 0.1 s."""
_FOLLOWING_SECONDS: Final = 1.0
"""Limits the refusals of such batches, because a client may retry without a pause."""
_BULK_BYTES: Final = 64 * 1024
"""A connection with more unanswered bytes uses the relay for bulk loads, for `_BULK_SECONDS`."""
_BULK_SECONDS: Final = 10.0
_NO_LEADER: Final = int(ErrorCode.LEADER_NOT_AVAILABLE)
_TIMED_OUT: Final = int(ErrorCode.REQUEST_TIMED_OUT)


class _RoutedProducer:
    """The batches of one connection."""

    def __init__(self) -> None:
        self.lines: dict[object, _PartitionLine] = {}
        """Lines with batches, or without a leader."""
        self.unanswered_bytes = 0
        self.bulk_until = -inf

    def drop_idle_lines(self, now: float) -> None:
        """Drops the lines that only remember a rejection. With direct routing, their next batch goes elsewhere."""
        for line in list(self.lines.values()):
            if not (line.under_way or line.waiting or line.is_paused) and now >= line.follows_until:
                del self.lines[line.key]


class _PartitionLine:
    """The unanswered batches of one connection for one partition."""

    def __init__(self, producer: _RoutedProducer, key: object) -> None:
        self.producer = producer
        self.key = key
        self.node = NOBODY
        self.rejected_by = NOBODY
        self.is_bulk = False
        self.under_way = 0
        """Number of batches that `node` has not answered."""
        self.waiting: list[_RoutedBatch] = []
        """In the order of their numbers."""
        self.last_number = 0
        self.last_appended = 0
        """Number of the latest batch that a leader has acknowledged."""
        self.is_paused = False
        self.is_probing = False
        """True while only one batch may be in flight, because `node` might reject it and accept the next one."""
        self.troubled_since = inf
        """Arrival of the first batch that has found no leader, since the last answer of one."""
        self.refused_at = -inf
        """Time of the last response that gave a batch back; infinite while that response is incomplete."""
        self.follows_until = -inf

    def was_overtaken(self, batch: _RoutedBatch) -> bool:
        """Returns True if a retry would silently reorder the batch. With acks=0, that is better than losing it."""
        return batch.number < self.last_appended and batch.answer.request.acks != 0 and not is_safe_to_retry(batch.data)

    def would_overtake(self, batch: _RoutedBatch) -> bool:
        """Returns True if the client has yet to repeat an earlier batch, and no sequence number keeps the order."""
        is_in_flight = batch.answer.arrival < min(self.refused_at + _IN_FLIGHT_SECONDS, self.follows_until)
        return is_in_flight and batch.answer.request.acks != 0 and not is_safe_to_retry(batch.data)


class _RoutedBatch:
    def __init__(
        self, answer: _RoutedProduce, topic: TopicProduceData, data: PartitionProduceData, line: _PartitionLine
    ) -> None:
        self.answer = answer
        self.topic = topic
        self.data = data
        self.line = line
        line.last_number += 1
        self.number = line.last_number
        self.place = len(answer.rows)
        """Position in the request."""
        answer.rows.append(None)
        self.size = len(data.records or b"")
        line.producer.unanswered_bytes += self.size
        self.refusal = _NO_LEADER
        """The error if the batch finds no leader. It must not deny an earlier attempt whose outcome is unknown."""


class _RoutedProduce(Later):
    """The answer to one request of a client."""

    def __init__(self, context: RequestContext, request: ProduceRequest, hints: LeaderHints, now: float) -> None:
        Later.__init__(self)
        self.context = context
        self.request = request
        self.seconds = max(request.timeout_ms / 1000, _SHORTEST_TIMEOUT)
        self.arrival = now
        self.refused_lines: list[_PartitionLine] = []
        self.rows: list[PartitionProduceResponse | None] = []
        self.is_abandoned = False
        self._hints = hints
        self._answered = 0
        self._has_errors = False

    def cancel(self) -> None:
        """Drops the batches that wait, because the client sends them again. A client with acks=0 does not."""
        self.is_abandoned = self.request.acks != 0

    def waits_for(self) -> WaitCause:
        return WaitCause.LEADER

    def put(self, batch: _RoutedBatch, row: PartitionProduceResponse) -> None:
        self.rows[batch.place] = row
        self._answered += 1
        batch.line.producer.unanswered_bytes -= batch.size
        self._has_errors = self._has_errors or row.error_code != 0

    def settle_if_complete(self) -> None:
        if self.settled or self._answered < len(self.rows):
            return
        topics: list[TopicProduceResponse] = []
        begin = 0
        for topic in self.request.topic_data:
            end = begin + len(topic.partition_data)
            rows: list[Any] = self.rows[begin:end]
            topics.append(TopicProduceResponse(name=topic.name, topic_id=topic.topic_id, partition_responses=rows))
            begin = end
        response = ProduceResponse(responses=topics)
        if self._has_errors:
            self._hints.add_to_produce(self.context, response)
            for line in self.refused_lines:
                line.refused_at = asyncio.get_running_loop().time()
        if self.request.acks:
            self.settle(response)
        else:
            self.settle(_hang_up(response) if self._has_errors else None)


async def _hang_up(response: ProduceResponse) -> None:
    """Closes the connection, as a leader does, because a client with acks=0 learns of no refusal otherwise."""
    codes = [row.error_code for topic in response.responses for row in topic.partition_responses if row.error_code]
    raise Hangup(f"a Produce request with acks=0 was rejected: {ErrorCode(codes[0]).name}")


class AnyNodeProduce:
    def __init__(
        self,
        own: Callable[[RequestContext, ProduceRequest, bool], Outcome],
        forwarder: Forwarder,
        relays: NodeRelays,
        bulk_relays: NodeRelays,
        hints: LeaderHints,
        moves: LeaderMoves,
    ) -> None:
        """`own` is `ProduceHandlers.produce_locally`."""
        self._own = own
        self._forwarder = forwarder
        self._node_id: int = forwarder.node_id
        self._relays = relays
        self._bulk_relays = bulk_relays
        self._hints = hints
        self._moves = moves
        self.forwarded_batches = 0
        """Number of batches that other brokers have appended on this broker's request."""

    def _destinations(self, topic: TopicProduceData, indexes: list[int]) -> list[int]:
        """Returns the broker that receives each partition's batches, or NOBODY."""
        return self._forwarder.leaders_of(topic.name, topic.topic_id, indexes)

    def _leader_wait_seconds(self, key: object, node: int, acks: int, now: float) -> float:
        """Returns how long the batches of a partition may wait for a leader, after an attempt at `node`."""
        return LEADER_SECONDS if acks else NO_RETRY_SECONDS

    def handle(self, context: RequestContext, request: ProduceRequest) -> Outcome:
        if context.is_inter_broker:
            return self._own(context, request, context.is_forwarded)

        _record_producer(context, request)
        return self._route(context, request)

    def _route(self, context: RequestContext, request: ProduceRequest) -> Outcome:
        connection = context.connection
        if connection.routed_batches is None:
            connection.routed_batches = _RoutedProducer()
        producer: _RoutedProducer = connection.routed_batches

        leaders: list[int] = []
        for topic in request.topic_data:
            leaders += self._destinations(topic, [data.index for data in topic.partition_data])
        is_local = not producer.lines and leaders.count(self._node_id) == len(leaders)
        if not leaders or (is_local and not includes_any(request, self._moves.handing_over)):
            return self._own(context, request, False)

        now = asyncio.get_running_loop().time()
        answer = _RoutedProduce(context, request, self._hints, now)
        batches = _batches_of(answer, producer)
        if producer.unanswered_bytes > _BULK_BYTES:
            producer.bulk_until = now + _BULK_SECONDS
        is_bulk = now < producer.bulk_until
        shares: dict[int, list[_RoutedBatch]] = {}
        for batch in batches:
            line, node = batch.line, leaders[batch.place]
            if line.would_overtake(batch):
                _reject(batch, _refused(batch, _NO_LEADER))
            elif line.waiting or (line.under_way and (line.is_probing or node != line.node or is_bulk != line.is_bulk)):
                line.waiting.append(batch)
            elif node == NOBODY:
                line.waiting.append(batch)
                self._go_on(line)
            else:
                line.is_bulk = is_bulk
                self._mark_sent(line, node, now)
                shares.setdefault(node, []).append(batch)
        for node, share in shares.items():
            self._send(node, share)
        answer.settle_if_complete()
        return answer

    def _mark_sent(self, line: _PartitionLine, node: int, now: float) -> None:
        elected = self._moves.elected
        if node != line.node and elected.added_at and elected.contains(line.key, now):
            line.is_probing = True
        line.node = node
        line.under_way += 1

    def _send(self, node: int, batches: list[_RoutedBatch]) -> None:
        """Sends batches of one request. With acks=0, this node still needs the answer, to keep the order."""
        answer = batches[0].answer
        context, request = answer.context, answer.request
        if len(batches) < len(answer.rows) or not request.acks:
            request = ProduceRequest(
                transactional_id=request.transactional_id,
                acks=request.acks or 1,
                timeout_ms=request.timeout_ms,
                topic_data=_topics_of(batches),
            )
        answered = partial(self._answered, batches)
        if node != self._node_id:
            relays = self._bulk_relays if batches[0].line.is_bulk else self._relays
            relays.ask(node, context, request, answer.seconds + _TIMEOUT_MARGIN, answered)
            return
        try:
            self._relays.follow(request, answered, self._own(context, request, True))
        except ApiError as refusal:
            asyncio.get_running_loop().call_soon(answered, refusal)
        except Exception:  # noqa: BLE001 - all are logged
            asyncio.get_running_loop().call_soon(
                answered, log_handler_failure(f"client {context.client_host}", request)
            )

    def _answered(self, batches: list[_RoutedBatch], outcome: Any) -> None:
        answer = batches[0].answer
        rows = _rows_of(outcome, batches)
        was_not_sent = isinstance(outcome, ClientError) and outcome.not_done
        if isinstance(outcome, ProduceResponse) and outcome.throttle_time_ms:
            connection = answer.context.connection
            connection.mute_seconds = max(connection.mute_seconds, outcome.throttle_time_ms / 1000)
            connection.leader_pacing_round = max(connection.leader_pacing_round, -outcome.throttle_time_ms / 1000)
        completed = [answer]
        for position, batch in enumerate(batches):
            row, line = rows[position], batch.line
            line.under_way -= 1
            is_not_appended = was_not_sent
            if row.base_offset == NOT_APPENDED:
                row.base_offset = -1
                is_not_appended = True
                self._restart_leader_search(line)

            if not row.error_code or not (row.error_code in MOVED or isinstance(outcome, ClientError)):
                answer.put(batch, row)
                line.troubled_since = inf
                line.is_probing = False
                if not row.error_code:
                    line.last_appended = max(line.last_appended, batch.number)
                    self.forwarded_batches += line.node != self._node_id
            elif self._may_wait(batch) and (is_not_appended or is_safe_to_retry(batch.data)):
                if not is_not_appended:
                    batch.refusal = _TIMED_OUT
                line.waiting.append(batch)
                line.waiting.sort(key=_number_of)
                if self._destinations(batch.topic, [batch.data.index])[0] == line.node:
                    self._pause(line)
            else:
                if was_not_sent or row.error_code == ErrorCode.BROKER_NOT_AVAILABLE:  # clients do not retry the latter
                    row = _refused(batch, batch.refusal)
                completed += _give_back(batch, row)
            completed += self._go_on(line)
        _settle(completed)

    def _restart_leader_search(self, line: _PartitionLine) -> None:
        """Handles a rejection before the append. Time in a handover's hold does not count as time without a leader."""
        now = asyncio.get_running_loop().time()
        line.is_probing = True
        if line.troubled_since == inf or line.node != line.rejected_by or self._moves.elected.contains(line.key, now):
            line.troubled_since = now
        line.rejected_by = line.node

    def _may_wait(self, batch: _RoutedBatch) -> bool:
        """Decides about a batch that has found no leader. An isolated node learns of no new leaders."""
        line, answer, now = batch.line, batch.answer, asyncio.get_running_loop().time()
        if line.troubled_since == inf:
            line.troubled_since = answer.arrival
        line.follows_until = now + _FOLLOWING_SECONDS
        seconds = self._leader_wait_seconds(line.key, line.node, answer.request.acks, now)
        is_late = now + RETRY_PAUSE >= line.troubled_since + min(seconds, answer.seconds)
        return not (is_late or batch.answer.is_abandoned or self._forwarder.isolation.is_isolated)

    def _pause(self, line: _PartitionLine) -> None:
        if not line.is_paused:
            line.is_paused = True
            asyncio.get_running_loop().call_later(RETRY_PAUSE, self._resume, line)

    def _resume(self, line: _PartitionLine) -> None:
        line.is_paused = False
        _settle(self._go_on(line))

    def _go_on(self, line: _PartitionLine) -> list[_RoutedProduce]:
        """Sends the batches that wait, if no earlier one is under way. Returns the requests of refused batches."""
        completed: list[_RoutedProduce] = []
        if line.under_way or line.is_paused:
            return completed
        if line.waiting:
            line.is_bulk = asyncio.get_running_loop().time() < line.producer.bulk_until
        while line.waiting and not (line.is_probing and line.under_way):
            batch = line.waiting[0]
            node = self._destinations(batch.topic, [batch.data.index])[0]
            if node == NOBODY and self._may_wait(batch):
                self._pause(line)
                return completed
            del line.waiting[0]
            if node == NOBODY or batch.answer.is_abandoned or line.was_overtaken(batch):
                completed += _give_back(batch, _refused(batch, batch.refusal))
            else:
                self._mark_sent(line, node, asyncio.get_running_loop().time())
                self._send(node, [batch])
        if not line.under_way and line.troubled_since == inf:
            del line.producer.lines[line.key]
        return completed


def _record_producer(context: RequestContext, request: ProduceRequest) -> None:
    """Records on the connection how its producer copes with a redirection or a disconnect."""
    connection = context.connection
    if request.acks == 0:
        connection.uses_acks_zero = True
    if connection.is_idempotent is None and request.topic_data and request.topic_data[0].partition_data:
        connection.is_idempotent = is_safe_to_retry(request.topic_data[0].partition_data[0])


def includes_any(request: ProduceRequest, partitions: RecentPartitions) -> bool:
    """Returns True if the request has a batch for one of the partitions."""
    if not partitions.added_at:
        return False

    now = asyncio.get_running_loop().time()
    for topic in request.topic_data:
        for data in topic.partition_data:
            if partitions.contains(partition_key(topic.name, topic.topic_id, data.index), now):
                return True
    return False


def _batches_of(answer: _RoutedProduce, producer: _RoutedProducer) -> list[_RoutedBatch]:
    batches: list[_RoutedBatch] = []
    for topic in answer.request.topic_data:
        for data in topic.partition_data:
            key = partition_key(topic.name, topic.topic_id, data.index)
            line = producer.lines.get(key)
            if line is None:
                line = producer.lines[key] = _PartitionLine(producer, key)
            batches.append(_RoutedBatch(answer, topic, data, line))
    return batches


def _reject(batch: _RoutedBatch, row: PartitionProduceResponse) -> None:
    batch.answer.put(batch, row)
    batch.answer.refused_lines.append(batch.line)
    batch.line.refused_at = inf


def _settle(answers: list[_RoutedProduce]) -> None:
    """Comes after all changes of lines, because an answer may start the client's next request."""
    for answer in answers:
        answer.settle_if_complete()


def _give_back(batch: _RoutedBatch, row: PartitionProduceResponse) -> list[_RoutedProduce]:
    """Refuses a batch and those that wait behind it, which would overtake its repetition. Returns their requests."""
    _reject(batch, row)
    completed = [batch.answer]
    waiting = batch.line.waiting
    while batch.answer.request.acks and waiting and waiting[-1].number > batch.number:
        later = waiting.pop()
        _reject(later, _refused(later, later.refusal))
        completed.append(later.answer)
    return completed


def _topics_of(batches: list[_RoutedBatch]) -> list[TopicProduceData]:
    topics: list[TopicProduceData] = []
    latest: TopicProduceData | None = None
    for batch in batches:
        if batch.topic is latest:
            topics[-1].partition_data.append(batch.data)
        else:
            latest = batch.topic
            topics.append(TopicProduceData(name=latest.name, topic_id=latest.topic_id, partition_data=[batch.data]))
    return topics


def _rows_of(outcome: Any, batches: list[_RoutedBatch]) -> list[PartitionProduceResponse]:
    """Returns the answer to each batch. `outcome` is a response, a `ClientError` or an `ApiError`."""
    if isinstance(outcome, ProduceResponse):
        rows = [row for topic in outcome.responses for row in topic.partition_responses]
        if len(rows) == len(batches):
            return rows
        outcome = ApiError(
            ErrorCode.UNKNOWN_SERVER_ERROR,
            f"{len(batches)} batches were sent, but the response has results for {len(rows)}",
        )
    if isinstance(outcome, ApiError):
        return [_refused(batch, int(outcome.code), outcome.message) for batch in batches]
    return [_refused(batch, _NO_LEADER if outcome.not_done else _TIMED_OUT) for batch in batches]


def _refused(batch: _RoutedBatch, code: int, message: str = "") -> PartitionProduceResponse:
    index = batch.data.index
    return PartitionProduceResponse(index=index, error_code=code, error_message=message or None, base_offset=-1)


def _number_of(batch: _RoutedBatch) -> int:
    return batch.number
