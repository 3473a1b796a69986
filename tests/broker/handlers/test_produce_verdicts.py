"""Produce error codes for sequence and storage errors when leadership is uncertain."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast
from uuid import UUID

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.base.security.access import AllowAll, Principal
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers import produce
from sprawl.broker.partitions.open_partitions import OpenPartitions
from sprawl.broker.partitions.waiting import Appended
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import read_header
from tests import unguarded
from tests.broker.handlers.sample_batch import BATCH


class Refusing:
    """A router, and the partition that it finds."""

    replica = SimpleNamespace(accepting=True, hold=None, has_leader_lease=True, write_if_uncontended=lambda: None)
    log = SimpleNamespace(
        rules=TopicConfig().append_rules, flusher=SimpleNamespace(durability=TopicConfig().durability)
    )
    open_partitions = OpenPartitions()
    topic = "orders"
    latest_producer = 0

    def __init__(self, code: ErrorCode) -> None:
        self._code = code

    def topic_name(self, name: str, topic_id: UUID) -> str:
        return name

    name_to_authorize = topic_name

    def find(self, name: str, topic_id: UUID, index: int) -> Refusing:
        return self

    def append(self, *_: Any, **__: Any) -> Appended:
        raise ApiError(self._code, "sent sequence 100: the next one is 97")


def unchecked(*_: Any) -> Any:
    return memoryview(BATCH), read_header(BATCH)


async def refusal(code: ErrorCode, monkeypatch: pytest.MonkeyPatch, *, certain: bool) -> int:
    monkeypatch.setattr(produce, "check_produce", unchecked)
    monkeypatch.setattr(Refusing.replica, "has_leader_lease", certain)
    handlers = unguarded.produce_handlers(cast(Any, Refusing(code)), AllowAll(), lambda: 0)
    data = TopicProduceData(name="orders", partition_data=[PartitionProduceData(index=0, records=b"")])
    request = ProduceRequest(acks=-1, timeout_ms=1000, topic_data=[data])
    context = RequestContext(12, "test", "", Principal("User", "one"), "PLAINTEXT", 0)
    answer = handlers.produce(context, request)
    assert isinstance(answer, ProduceResponse)
    return answer.responses[0].partition_responses[0].error_code


@pytest.mark.parametrize("code", [ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.INVALID_PRODUCER_EPOCH])
async def test_leader_without_a_lease_returns_not_leader_instead_of_a_sequence_error(
    code: ErrorCode, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert await refusal(code, monkeypatch, certain=True) == code
    assert await refusal(code, monkeypatch, certain=False) == ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_storage_error_of_uncertain_leader_is_returned_unchanged(monkeypatch: pytest.MonkeyPatch) -> None:
    assert await refusal(ErrorCode.KAFKA_STORAGE_ERROR, monkeypatch, certain=False) == ErrorCode.KAFKA_STORAGE_ERROR
