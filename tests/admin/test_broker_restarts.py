"""Commands go on while a broker restarts, or on another broker if it does not come back."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import Any

import pytest

from sprawl.admin import session
from sprawl.admin.errors import CommandExit
from sprawl.admin.session import Session, Target
from sprawl.base.client import topic_client
from sprawl.base.contract.topics import NewTopic
from sprawl.operations import retries
from sprawl.operations.errors import PARTIAL, USAGE, ClusterRefusedError, NoAnswerError
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.record_reading import Reader
from sprawl.operations.records.record_writing import Writer
from sprawl.operations.topics.topics import create_topic
from sprawl.records.reading import cursor
from sprawl_protocol.asking import frame_request
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    FetchableTopicResponse,
    FetchRequest,
    FetchResponse,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
    PartitionData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceResponse,
)
from sprawl_protocol.records import Record, build_batch

FOUND = PartitionData(records=build_batch([Record(0, 1, None, b"v", [])]))
WRITTEN = PartitionProduceResponse(base_offset=7)


@pytest.fixture(autouse=True)
def at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(topic_client, "AGAIN_AFTER", 0.001)
    monkeypatch.setattr(retries, "_AGAIN_AFTER", 0.001)
    monkeypatch.setattr(cursor, "_PAUSE", 0.001)


class OnlyBroker(Session):
    """The session with a broker that stops at the first record, and is back at the fourth question."""

    def __init__(self) -> None:
        super().__init__(None, Target((), 60.0), None)  # type: ignore[arg-type]
        self._asked = 0

    async def ask(self, message: Any, *_: Any, **__: Any) -> Any:
        self._asked += isinstance(message, FetchRequest | ProduceRequest) or self._asked > 0
        match message:
            case FetchRequest() if self._asked == 1:
                raise NoAnswerError("the broker closed the connection", lost=True)
            case _ if 0 < self._asked < 4:
                raise NoAnswerError("refused", not_done=True)
            case FetchRequest():
                return FetchResponse(responses=[FetchableTopicResponse(topic="t", partitions=[FOUND])])
            case ProduceRequest():
                return ProduceResponse(responses=[TopicProduceResponse(name="t", partition_responses=[WRITTEN])])
        parts = [MetadataResponsePartition(partition_index=0, leader_id=1)]
        return MetadataResponse(topics=[MetadataResponseTopic(name="t", partitions=parts)])

    def now_ms(self) -> int:
        return 1

    def random_bytes(self, count: int) -> bytes:
        return bytes(count)


def test_a_reader_that_follows_waits_for_the_only_broker() -> None:
    async def first() -> bytes:
        async with aclosing(Reader(OnlyBroker(), {("t", 0): 0}, committed=False).records(follow=True)) as records:
            return bytes((await anext(records))[1].value or b"")

    assert asyncio.run(first()) == b"v"


def test_a_record_that_was_not_sent_waits_for_the_only_broker() -> None:
    (written,) = asyncio.run(Writer(OnlyBroker(), "t", Codec.NONE).write([RecordLine(None, b"v")]))
    assert written.offset == 7


class RefusingBroker(OnlyBroker):
    """Takes one batch, and no more."""

    def __init__(self) -> None:
        super().__init__()
        self._batches = 0

    async def ask(self, message: Any, *_: Any, **__: Any) -> Any:
        if not isinstance(message, ProduceRequest):
            parts = [MetadataResponsePartition(partition_index=0, leader_id=1)]
            return MetadataResponse(topics=[MetadataResponseTopic(name="t", partitions=parts)])
        self._batches += 1
        code = ErrorCode.NONE if self._batches == 1 else ErrorCode.MESSAGE_TOO_LARGE
        answer = PartitionProduceResponse(index=0, error_code=code, base_offset=7)
        return ProduceResponse(responses=[TopicProduceResponse(name="t", partition_responses=[answer])])


def test_a_refusal_says_that_earlier_records_were_written() -> None:
    lines = [RecordLine(None, b"v" * 100_000)] * 2
    with pytest.raises(ClusterRefusedError, match="other records were written") as refused:
        asyncio.run(Writer(RefusingBroker(), "t", Codec.NONE).write(lines))
    assert (refused.value.exit_code, refused.value.code) == (PARTIAL, ErrorCode.MESSAGE_TOO_LARGE)


class Connection:
    """A connection to one of two brokers."""

    connected = True

    def version_for(self, _: object) -> int:
        return 4

    async def close(self) -> None: ...

    async def request(self, *_: object, **__: object) -> MetadataResponse:
        brokers = [MetadataResponseBroker(node_id=number, host=f"b{number}", port=9092) for number in (1, 2)]
        return MetadataResponse(brokers=brokers)


def test_admin_session_reconnects_through_discovered_brokers(monkeypatch: pytest.MonkeyPatch) -> None:
    tried: list[tuple[str, ...]] = []

    async def first(_: object, target: Target) -> Connection:
        tried.append(target.bootstrap)
        return Connection()

    async def ask(asked: Session, given: Connection) -> None:
        await asked.brokers()
        given.connected = False
        await asked.brokers()

    monkeypatch.setattr(session, "_first", first)
    given = Connection()
    asyncio.run(ask(Session(given, Target(("b1:9092",), 60.0), None), given))  # type: ignore[arg-type]
    assert tried == [("b1:9092", "b2:9092")]


class Encoding(Session):
    """Encodes each request, and sends none."""

    async def ask(self, message: Any, *_: Any, **__: Any) -> Any:
        return frame_request(1, "", message, type(message).MAX_VERSION)


def test_a_number_beyond_the_protocol_is_wrong_usage(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def connected(target: Target) -> Session:
        return Encoding(Connection(), target, None)  # type: ignore[arg-type]

    monkeypatch.setattr(session, "connected", connected)
    with pytest.raises(CommandExit) as ended:
        session.run(Target((), float("inf")), lambda asked: create_topic(asked, NewTopic("t", 3_000_000_000)))
    assert ended.value.exit_code == USAGE
    assert "2147483647" in capsys.readouterr().err
