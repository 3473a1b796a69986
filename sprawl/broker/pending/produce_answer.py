"""The response to one produce request, which is built once all its batches are committed."""

from __future__ import annotations

from typing import Final

from sprawl.base.contract.loads import WaitCause
from sprawl.base.wire.dispatch import Hangup, Later, RequestContext
from sprawl.broker.partitions.waiting import Appended, Waiter
from sprawl.broker.pending.read_scheduler import ReadScheduler
from sprawl.broker.pending.request_timeouts import RequestTimeout, RequestTimeouts
from sprawl.broker.routing.leader_hints import LeaderHints
from sprawl_protocol.errors import ApiError, ErrorCode, RecordsRefused
from sprawl_protocol.messages import (
    BatchIndexAndErrorMessage,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceResponse,
)

NOT_APPENDED: Final = -2
"""The base offset with which a leader assures a forwarding broker that a rejected batch is not in its log.

The error code does not show that, because appended batches also fail with NOT_LEADER_OR_FOLLOWER after a failover."""
_TIMED_OUT: Final = ApiError(
    ErrorCode.REQUEST_TIMED_OUT, "the records were appended, but not replicated within the request's timeout"
)
_MIN_TIMEOUT: Final = 0.05
"""Minimum replication timeout in seconds, even if a request specifies none, because each retry would append again."""


class PendingProduce(Later):
    __slots__ = (
        "_context",
        "_hints",
        "_is_routed",
        "_read_scheduler",
        "_request",
        "_request_timeouts",
        "_timeout",
        "batches",
    )

    def __init__(
        self,
        context: RequestContext,
        request: ProduceRequest,
        request_timeouts: RequestTimeouts,
        read_scheduler: ReadScheduler,
        hints: LeaderHints | None,
        is_routed: bool = False,
    ) -> None:
        Later.__init__(self)
        self._context = context
        self._request = request
        self._request_timeouts = request_timeouts
        self._read_scheduler = read_scheduler
        self._hints = hints
        self._is_routed = is_routed
        self.batches: list[Appended] = []
        """The outcome of each batch, in the order of the request."""
        self._timeout: RequestTimeout | None = None

    def reject_batch(self, error: ApiError) -> None:
        error.__traceback__ = None
        error.__context__ = None  # their frames would keep this answer in a cycle
        rejected = Appended(NOT_APPENDED, -1, -1, -1)
        rejected.settle(error)
        self.batches.append(rejected)

    def outcome(self) -> ProduceResponse | Later | None:
        """Returns the response, once all batches have been appended or rejected. Raises `Hangup`."""
        if self._request.acks == 0:
            self._disconnect_on_error()
            return None

        self._read_scheduler.begin_producer_wait()
        waiter = Waiter(self._finish)
        by_replicas = False
        for batch in self.batches:
            if not batch.settled:
                waiter.expect(batch)
                by_replicas = by_replicas or batch.by_replicas
        if not waiter.open_commits:
            return self._response()

        if by_replicas:
            seconds = max(self._request.timeout_ms / 1000, _MIN_TIMEOUT)
            self._timeout = self._request_timeouts.start(seconds, self._time_out)
        return self

    def waits_for(self) -> WaitCause:
        if self._context.connection.waits_for_store:
            return WaitCause.REMOTE_STORE
        is_replicating = any(batch.by_replicas and not batch.settled for batch in self.batches)
        return WaitCause.REPLICATION if is_replicating else WaitCause.DISK

    def _time_out(self) -> None:
        """Responds at the request's timeout, which applies only to replication."""
        if any(not batch.settled and not batch.by_replicas for batch in self.batches):
            self._timeout = self._request_timeouts.start(_MIN_TIMEOUT, self._time_out)  # still waiting locally
        else:
            self._finish()

    def _finish(self) -> None:
        if self._timeout is not None:
            self._timeout.cancel()
        if not self.settled:
            self.settle(self._response())

    def _response(self) -> ProduceResponse:
        self._read_scheduler.end_producer_wait()

        topics: list[TopicProduceResponse] = []
        has_errors = False
        at = 0
        for topic in self._request.topic_data:
            rows: list[PartitionProduceResponse] = []
            for data in topic.partition_data:
                batch = self.batches[at]
                at += 1
                if batch.settled and batch.error is None:
                    row = PartitionProduceResponse(
                        index=data.index,
                        base_offset=batch.base_offset,
                        log_append_time_ms=batch.log_append_time_ms,
                        log_start_offset=batch.log_start_offset,
                    )
                else:
                    has_errors = True
                    row = _error_row(data.index, batch.error or _TIMED_OUT)
                    if self._is_routed and batch.base_offset == NOT_APPENDED:
                        row.base_offset = NOT_APPENDED
                rows.append(row)
            topics.append(TopicProduceResponse(name=topic.name, topic_id=topic.topic_id, partition_responses=rows))

        response = ProduceResponse(responses=topics)
        if has_errors and self._hints is not None:
            self._hints.add_to_produce(self._context, response)

        connection = self._context.connection
        if has_errors and connection.is_behind_relay:  # the relaying broker mutes the client
            response.throttle_time_ms = int(connection.mute_seconds * 1000)
            connection.mute_seconds = 0.0
        return response

    def _disconnect_on_error(self) -> None:
        """Closes the connection after an acks=0 error, because such a client expects no response."""
        batches = iter(self.batches)
        for topic in self._request.topic_data:
            for data in topic.partition_data:
                if (error := next(batches).error) is not None:
                    raise Hangup(
                        f"a Produce request to {topic.name or topic.topic_id}-{data.index} with acks=0 was rejected: "
                        f"{error.code.name}: {error.message}"
                    )


def _error_row(index: int, error: ApiError) -> PartitionProduceResponse:
    row = PartitionProduceResponse(
        index=index, error_code=int(error.code), error_message=error.message or None, base_offset=-1
    )
    if isinstance(error, RecordsRefused):
        row.record_errors = [
            BatchIndexAndErrorMessage(batch_index=at, batch_index_error_message=error.reasons.get(at))
            for at in error.wrong
        ]
    return row
