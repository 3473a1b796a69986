"""Produce where every node answers for all of them (`sprawl.routing=any`): batches go to their leaders unopened.

The batches of one connection for one partition form a line. They are under way to one node at a time, so a batch for a
new leader waits until the former leader has answered. A batch is sent again if it was surely not sent, or if it is
idempotent. If the client must send a batch again, it must also send those that wait behind it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from sprawl.any_node.relay import NodeRelays
from sprawl.handlers.forwarder import MOVED, NOBODY, RETRY_PAUSE, Forwarder
from sprawl.handlers.produce import is_repeatable
from sprawl.routing.leader_hints import LeaderHints
from sprawl.wire.client import ClientError
from sprawl.wire.dispatch import Later, Outcome, RequestContext, logged_failure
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
_NO_LEADER: Final = int(ErrorCode.LEADER_NOT_AVAILABLE)
_TIMED_OUT: Final = int(ErrorCode.REQUEST_TIMED_OUT)


class _PartitionLine:
    """The unanswered batches of one connection for one partition."""

    def __init__(self, lines: dict[object, _PartitionLine], key: object) -> None:
        self.lines = lines
        """All lines of the connection. An empty line leaves them."""
        self.key = key
        self.node = NOBODY
        self.under_way = 0
        """Number of batches that `node` has not answered."""
        self.waiting: list[_RoutedBatch] = []
        """In the order of their numbers."""
        self.last_number = 0
        self.is_paused = False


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


class _RoutedProduce(Later):
    """The answer to one request of a client."""

    def __init__(self, context: RequestContext, request: ProduceRequest, hints: LeaderHints, now: float) -> None:
        Later.__init__(self)
        self.context = context
        self.request = request
        self.seconds = max(request.timeout_ms / 1000, _SHORTEST_TIMEOUT)
        self.deadline = now + self.seconds
        self.rows: list[PartitionProduceResponse | None] = []
        self.is_abandoned = False
        self._hints = hints
        self._answered = 0
        self._has_errors = False

    def cancel(self) -> None:
        """Drops the batches that wait, because the client sends them again. A client with acks=0 does not."""
        self.is_abandoned = self.request.acks != 0

    def put(self, batch: _RoutedBatch, row: PartitionProduceResponse) -> None:
        self.rows[batch.place] = row
        self._answered += 1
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
        self.settle(response if self.request.acks else None)


class AnyNodeProduce:
    def __init__(
        self,
        own: Callable[[RequestContext, ProduceRequest], Outcome],
        forwarder: Forwarder,
        relays: NodeRelays,
        hints: LeaderHints,
    ) -> None:
        """`own` answers for this node alone."""
        self._own = own
        self._forwarder = forwarder
        self._node_id: int = forwarder.node_id
        self._relays = relays
        self._hints = hints

    def handle(self, context: RequestContext, request: ProduceRequest) -> Outcome:
        if context.is_from_a_node:
            return self._own(context, request)
        connection, leader_of = context.connection or context, self._forwarder.leader_of
        leaders: list[int] = [
            leader_of(topic.name, topic.topic_id, data.index)
            for topic in request.topic_data
            for data in topic.partition_data
        ]
        if not leaders or (not connection.routed_batches and leaders.count(self._node_id) == len(leaders)):
            return self._own(context, request)
        if connection.routed_batches is None:
            connection.routed_batches = {}
        lines: dict[object, _PartitionLine] = connection.routed_batches
        answer = _RoutedProduce(context, request, self._hints, asyncio.get_running_loop().time())
        shares: dict[int, list[_RoutedBatch]] = {}
        for topic in request.topic_data:
            topic_key = topic.name or topic.topic_id.int
            for data in topic.partition_data:
                key: object = (topic_key, data.index)
                line = lines.get(key)
                if line is None:
                    line = lines[key] = _PartitionLine(lines, key)
                batch = _RoutedBatch(answer, topic, data, line)
                node = leaders[batch.place]
                if line.waiting or (line.under_way and node != line.node):
                    line.waiting.append(batch)
                elif node == NOBODY:
                    line.waiting.append(batch)
                    self._pause(line)
                else:
                    line.node = node
                    line.under_way += 1
                    shares.setdefault(node, []).append(batch)
        for node, share in shares.items():
            self._send(node, share)
        return answer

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
            self._relays.ask(node, context, request, answer.seconds + _TIMEOUT_MARGIN, answered)
            return
        try:
            self._relays.follow(request, answered, self._own(context, request))
        except ApiError as refusal:
            asyncio.get_running_loop().call_soon(answered, refusal)
        except Exception:  # noqa: BLE001 - all are logged
            asyncio.get_running_loop().call_soon(answered, logged_failure(f"client {context.client_host}", request))

    def _answered(self, batches: list[_RoutedBatch], outcome: Any) -> None:
        answer = batches[0].answer
        rows = _rows_of(outcome, batches)
        was_not_sent = isinstance(outcome, ClientError) and outcome.not_done
        if isinstance(outcome, ProduceResponse) and outcome.throttle_time_ms:
            connection = answer.context.connection or answer.context
            connection.mute_seconds = max(connection.mute_seconds, outcome.throttle_time_ms / 1000)
        completed = [answer]
        for position, batch in enumerate(batches):
            row, line = rows[position], batch.line
            line.under_way -= 1
            if not row.error_code or not (row.error_code in MOVED or isinstance(outcome, ClientError)):
                answer.put(batch, row)
            elif (was_not_sent or is_repeatable(batch.data)) and self._may_wait(batch):
                line.waiting.append(batch)
                line.waiting.sort(key=_number_of)
                self._pause(line)
            else:
                if row.error_code == ErrorCode.BROKER_NOT_AVAILABLE:  # a starting node; clients do not retry this error
                    row = _refused(batch, _NO_LEADER)
                completed += _give_back(batch, row)
            completed += self._go_on(line)
        _settle(completed)

    def _may_wait(self, batch: _RoutedBatch) -> bool:
        """An isolated node learns of no new leaders."""
        is_late = asyncio.get_running_loop().time() + RETRY_PAUSE >= batch.answer.deadline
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
        while line.waiting:
            batch = line.waiting[0]
            node = self._forwarder.leader_of(batch.topic.name, batch.topic.topic_id, batch.data.index)
            if node == NOBODY and self._may_wait(batch):
                self._pause(line)
                return completed
            del line.waiting[0]
            if node == NOBODY or batch.answer.is_abandoned:
                completed += _give_back(batch, _refused(batch, _NO_LEADER))
            else:
                line.node = node
                line.under_way += 1
                self._send(node, [batch])
        if not line.under_way:
            del line.lines[line.key]
        return completed


def _settle(answers: list[_RoutedProduce]) -> None:
    """Comes after all changes of lines, because an answer may start the client's next request."""
    for answer in answers:
        answer.settle_if_complete()


def _give_back(batch: _RoutedBatch, row: PartitionProduceResponse) -> list[_RoutedProduce]:
    """Refuses a batch and those that wait behind it, which would overtake its repetition. Returns their requests."""
    batch.answer.put(batch, row)
    completed = [batch.answer]
    waiting = batch.line.waiting
    while batch.answer.request.acks and waiting and waiting[-1].number > batch.number:
        later = waiting.pop()
        later.answer.put(later, _refused(later, _NO_LEADER))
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
        outcome = ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"{len(batches)} batches were sent, {len(rows)} answered")
    if isinstance(outcome, ApiError):
        return [_refused(batch, int(outcome.code), outcome.message) for batch in batches]
    return [_refused(batch, _NO_LEADER if outcome.not_done else _TIMED_OUT) for batch in batches]


def _refused(batch: _RoutedBatch, code: int, message: str = "") -> PartitionProduceResponse:
    index = batch.data.index
    return PartitionProduceResponse(index=index, error_code=code, error_message=message or None, base_offset=-1)


def _number_of(batch: _RoutedBatch) -> int:
    return batch.number
