"""The order of a client's batches on their way to other leaders (`sprawl.routing=any`)."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any, cast

import pytest

from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.client import ConnectionLostError, NotConnectedError
from sprawl.base.wire.dispatch import ConnectionState, Hangup, Later, RequestContext, response_of
from sprawl.broker.any_node.produce import AnyNodeProduce
from sprawl.broker.any_node.relay import Answered
from sprawl.broker.handlers.forwarder import NOBODY
from sprawl.broker.partitions.leader_moves import LeaderMoves
from sprawl.broker.pending.produce_answer import NOT_APPENDED
from sprawl.broker.routing.isolation import Isolation
from sprawl_protocol.batches import stamp_log_append_time
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)
from sprawl_protocol.records import Record, build_batch, read_header
from tools.simulated_runtime import Simulation

HERE = 0


@dataclass
class Sent:
    node: int
    request: ProduceRequest
    answered: Answered

    @property
    def batch(self) -> Any:
        return self.request.topic_data[0].partition_data[0].records

    def answer(self, error: int = 0, throttle_ms: int = 0, base_offset: int = 0) -> None:
        topic = TopicProduceResponse(
            name="t", partition_responses=[PartitionProduceResponse(error_code=error, base_offset=base_offset)]
        )
        self.answered(ProduceResponse(responses=[topic], throttle_time_ms=throttle_ms))


class OnePartition:
    """Stands in for the forwarder and the relays."""

    node_id = HERE

    def __init__(self, leader: int) -> None:
        self.leader = leader
        self.isolation = Isolation()
        self.sent: asyncio.Queue[Sent] = asyncio.Queue()
        self.connection = ConnectionState("10.0.0.9", ANONYMOUS, "PLAINTEXT", 1)
        self.moves = LeaderMoves(HERE)
        hints = SimpleNamespace(add_to_produce=lambda *_: None)
        self._routing = AnyNodeProduce(
            lambda *_: None, cast(Any, self), cast(Any, self), cast(Any, self), cast(Any, hints), self.moves
        )

    def leaders_of(self, name, topic_id, indexes):
        return [self.leader_of(name, topic_id, index) for index in indexes]

    def leader_of(self, *_: Any) -> int:
        return self.leader

    def ask(self, node: int, _: RequestContext, request: ProduceRequest, seconds: float, answered: Answered) -> None:
        self.sent.put_nowait(Sent(node, request, answered))

    def follow(self, request: ProduceRequest, answered: Answered, _: Any) -> None:
        self.sent.put_nowait(Sent(HERE, request, answered))

    def produce(self, batch: Any, acks: int = -1, timeout_ms: int = 60_000) -> Later:
        topic = TopicProduceData(name="t", partition_data=[PartitionProduceData(records=batch)])
        request = ProduceRequest(acks=acks, timeout_ms=timeout_ms, topic_data=[topic])
        outcome = self._routing.handle(self.connection.of_request(9, "client"), request)
        assert isinstance(outcome, Later)
        return outcome


def batch_of(value: bytes, **producer: int) -> bytearray:
    return bytearray(build_batch([Record(0, 1_000, None, value)], **producer))


def idempotent(value: bytes) -> bytearray:
    return batch_of(value, producer_id=7, producer_epoch=0, base_sequence=0)


async def error_of(outcome: Later) -> int:
    response = await response_of(outcome)
    assert isinstance(response, ProduceResponse)
    return response.responses[0].partition_responses[0].error_code


@pytest.mark.parametrize("new_leader", [HERE, 2])
async def test_a_batch_for_a_new_leader_waits_until_the_former_one_has_answered(new_leader: int) -> None:
    partition = OnePartition(leader=1)
    first = partition.produce(batch_of(b"first"))
    partition.leader = new_leader
    second = partition.produce(batch_of(b"second"))
    to_former = partition.sent.get_nowait()
    assert partition.sent.empty()
    to_former.answer()
    to_new = partition.sent.get_nowait()
    assert to_new.node == new_leader
    to_new.answer()
    assert [await error_of(first), await error_of(second)] == [0, 0]
    assert not partition.connection.routed_batches.lines


@pytest.mark.parametrize("leader", [1, NOBODY])
async def test_a_batch_that_was_not_sent_is_not_overtaken(leader: int) -> None:
    partition, batches = OnePartition(leader), [batch_of(b"first"), batch_of(b"second")]
    partition.produce(batches[0])
    if leader != NOBODY:
        partition.sent.get_nowait().answered(NotConnectedError("node 1 is gone"))
    partition.leader = 2
    partition.produce(batches[1])
    assert [(await partition.sent.get()).batch for _ in batches] == batches


async def test_a_plain_batch_with_unknown_outcome_goes_back_to_the_client_with_those_behind_it() -> None:
    partition = OnePartition(leader=1)
    first = partition.produce(batch_of(b"first"))
    partition.leader = 2
    second = partition.produce(batch_of(b"second"))
    partition.sent.get_nowait().answered(ConnectionLostError("node 1 is gone"))
    assert await error_of(first) == ErrorCode.REQUEST_TIMED_OUT
    assert await error_of(second) == ErrorCode.LEADER_NOT_AVAILABLE
    assert partition.sent.empty()


async def test_an_idempotent_batch_is_repeated_at_the_new_leader() -> None:
    partition, batch = OnePartition(leader=1), idempotent(b"first")
    outcome = partition.produce(batch)
    partition.leader = 2
    partition.sent.get_nowait().answer(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    repeated = await partition.sent.get()
    assert (repeated.node, repeated.batch is batch) == (2, True)
    repeated.answer()
    assert await error_of(outcome) == 0


async def test_a_batch_with_the_log_append_time_of_this_node_goes_back_to_the_client() -> None:
    """Another leader would refuse it for good, with INVALID_TIMESTAMP."""
    partition, batch = OnePartition(leader=1), idempotent(b"second")
    partition.produce(idempotent(b"first"))
    partition.leader = HERE
    outcome = partition.produce(batch)
    partition.sent.get_nowait().answer()
    stamp_log_append_time(batch, 0, read_header(batch), 2_000)
    partition.leader = 2
    partition.sent.get_nowait().answer(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    assert outcome.settled
    assert await error_of(outcome) == ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_a_batch_without_a_leader_is_refused_at_its_timeout() -> None:
    assert await error_of(OnePartition(NOBODY).produce(batch_of(b"a"), timeout_ms=1)) == ErrorCode.LEADER_NOT_AVAILABLE


async def test_only_batches_without_acks_are_still_sent_after_their_client_has_gone() -> None:
    partition, unacknowledged = OnePartition(leader=1), batch_of(b"third")
    partition.produce(batch_of(b"first"))
    partition.leader = 2
    partition.produce(unacknowledged, acks=0).cancel()
    partition.produce(batch_of(b"fourth")).cancel()
    partition.sent.get_nowait().answer()
    assert partition.sent.get_nowait().batch is unacknowledged
    assert partition.sent.empty()


async def test_the_pause_that_a_leader_demands_is_for_the_client_alone() -> None:
    partition = OnePartition(leader=1)
    partition.produce(batch_of(b"first"))
    partition.sent.get_nowait().answer(ErrorCode.MESSAGE_TOO_LARGE, throttle_ms=500)
    assert partition.connection.mute_seconds == 0.5


async def test_the_round_of_a_full_leader_mutes_no_connection() -> None:
    partition = OnePartition(leader=1)
    partition.produce(batch_of(b"first"))
    partition.sent.get_nowait().answer(throttle_ms=-80)
    assert (partition.connection.mute_seconds, partition.connection.leader_pacing_round) == (0, 0.08)


async def test_a_partition_without_a_leader_holds_up_its_connection_only_once() -> None:
    partition = OnePartition(NOBODY)
    assert await error_of(partition.produce(idempotent(b"first"))) == ErrorCode.LEADER_NOT_AVAILABLE
    assert partition.produce(idempotent(b"first")).settled
    partition.leader = 1
    partition.produce(idempotent(b"first"))
    partition.sent.get_nowait().answer()
    assert not partition.connection.routed_batches.lines


def test_a_plain_batch_in_flight_does_not_overtake_a_refused_one() -> None:
    async def story() -> None:
        partition, first = OnePartition(NOBODY), batch_of(b"first")
        assert await error_of(partition.produce(first)) == ErrorCode.LEADER_NOT_AVAILABLE
        partition.leader = 1
        assert await error_of(partition.produce(batch_of(b"second"))) == ErrorCode.LEADER_NOT_AVAILABLE
        await asyncio.sleep(0.1)
        partition.produce(first)
        assert partition.sent.get_nowait().batch is first

    with Simulation(1) as world:
        world.run(story())


async def test_a_refusal_does_not_deny_an_attempt_with_unknown_outcome() -> None:
    partition = OnePartition(leader=1)
    outcome = partition.produce(idempotent(b"first"), timeout_ms=1)
    partition.leader = NOBODY
    partition.sent.get_nowait().answered(ConnectionLostError("node 1 is gone"))
    assert await error_of(outcome) == ErrorCode.REQUEST_TIMED_OUT


async def test_a_refused_batch_without_acks_ends_its_connection() -> None:
    partition = OnePartition(leader=1)
    outcome = partition.produce(batch_of(b"first"), acks=0)
    partition.sent.get_nowait().answer(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    with pytest.raises(Hangup, match="TOPIC_AUTHORIZATION_FAILED"):
        await response_of(outcome)


async def test_batch_that_was_not_appended_is_retried_alone_before_later_ones() -> None:
    partition = OnePartition(1)
    outcomes = [partition.produce(batch_of(value)) for value in (b"first", b"second")]
    partition.leader = 2
    for _ in outcomes:
        partition.sent.get_nowait().answer(ErrorCode.NOT_LEADER_OR_FOLLOWER, base_offset=NOT_APPENDED)

    for value in (b"first", b"second"):
        retry = partition.sent.get_nowait()
        assert (retry.node, retry.batch) == (2, batch_of(value))
        assert partition.sent.empty()
        retry.answer()
    assert [await error_of(outcome) for outcome in outcomes] == [0, 0]


async def test_batch_is_not_retried_after_a_later_one_was_appended() -> None:
    partition = OnePartition(1)
    first = partition.produce(batch_of(b"first"))
    partition.produce(batch_of(b"second"))
    partition.sent.get_nowait().answer(ErrorCode.NOT_LEADER_OR_FOLLOWER, base_offset=NOT_APPENDED)
    partition.sent.get_nowait().answer()

    assert await error_of(first) == ErrorCode.LEADER_NOT_AVAILABLE
    assert partition.sent.empty()
