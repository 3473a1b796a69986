"""Dead letters: undeliverable records, and queues that do not take them."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock
from uuid import UUID

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.topics import TopicConfig
from sprawl.base.security.access import Operation, ResourceType
from sprawl.base.security.acl import AclEntry, Pattern, Permission
from sprawl.broker.share.dead_letter_queue import DeadLetterOrigin, DeadLetterQueue, check_queue, dead_letter_batches
from sprawl.broker.share.record_states import DeadLetterReason, DeadLetters
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage, PartitionImage, StoredSettings, TopicImage
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import ProduceRequest, ProduceResponse
from sprawl_protocol.messages.produce import PartitionProduceResponse, TopicProduceResponse
from sprawl_protocol.records import Record, records_of
from tests.broker.partitions.building import partition, send
from tests.broker.share.states import TOPIC
from tools.harness.waiting import eventually

ALLOWED = TopicConfig.of({"errors.deadletterqueue.group.enable": "true"})
ORIGIN = DeadLetterOrigin("g", "orders", 3)
LETTERS = DeadLetters(5, 8, 2, DeadLetterReason.REJECTED)


@pytest.mark.parametrize(
    ("name", "topic"),
    [("", ALLOWED), ("__dlq", ALLOWED), ("orders", ALLOWED), ("dlq.orders", None), ("dlq.orders", TopicConfig())],
)
def test_a_group_writes_to_no_topic_that_does_not_allow_it(name: str, topic: TopicConfig | None) -> None:
    with pytest.raises(ApiError) as refusal:
        check_queue("g", name, "dlq.", topic)
    assert refusal.value.code is ErrorCode.INVALID_CONFIG


def test_a_topic_that_allows_it_is_a_dead_letter_queue() -> None:
    check_queue("g", "dlq.orders", "dlq.", ALLOWED)


def test_letter_replaces_the_origin_headers_of_its_record() -> None:
    original = Record(5, 0, b"k", b"v", [("trace", b"1"), ("__dlq.errors.group", b"earlier")])
    (batch,) = dead_letter_batches(ORIGIN, LETTERS, {5: original}, 9, 10**6)

    assert batch[0].headers[0] == ("trace", b"1")
    assert [value for name, value in batch[0].headers if name == "__dlq.errors.group"] == [b"g"]


def test_letters_say_where_a_record_is_and_why_it_failed() -> None:
    (batch,) = dead_letter_batches(ORIGIN, LETTERS, {6: Record(6, 0, b"k", b"v")}, 9, 10**6)

    assert [(each.offset, each.key, each.value) for each in batch] == [
        (0, None, None),
        (1, b"k", b"v"),
        (2, None, None),
    ]
    assert dict(batch[1].headers) == {
        "__dlq.errors.topic": b"orders",
        "__dlq.errors.partition": b"3",
        "__dlq.errors.offset": b"6",
        "__dlq.errors.group": b"g",
        "__dlq.errors.delivery.count": b"2",
        "__dlq.errors.message": b"Rejected by the consumer.",
    }


def test_a_record_that_is_too_large_for_the_queue_is_not_copied() -> None:
    originals = {each: Record(each, 0, None, bytes(size)) for each, size in ((5, 600), (6, 2000), (7, 600))}

    batches = list(dead_letter_batches(ORIGIN, LETTERS, originals, 9, 1200))

    assert [[len(each.value or b"") for each in batch] for batch in batches] == [[600, 0], [600]]


class Cluster:
    """The leader of a dead-letter queue with two partitions."""

    def __init__(self, **group: str) -> None:
        partitions = tuple(PartitionImage(index, 1, 0, 0, (1,), (1,)) for index in range(2))
        topic = TopicImage("dlq.orders", TOPIC, partitions, internal=False)
        configs = {
            ConfigKind.GROUP: {"g": StoredSettings({"errors.deadletterqueue.topic.name": "dlq.orders", **group})}
        }
        image = MetadataImage("cluster", topics={"dlq.orders": topic}, topics_by_id={TOPIC: topic}, configs=configs)
        self.quorum = SimpleNamespace(image=image)
        self.any_controller = SimpleNamespace()
        self.now = 0.0
        self.clock = SimpleNamespace(agreed_ms=lambda: 9, monotonic=lambda: self.now)
        self.refusals: list[ErrorCode] = []
        self.written: list[tuple[int, Record]] = []

    async def ask(self, node: int, request: ProduceRequest, *_: Any) -> ProduceResponse:
        (data,) = request.topic_data[0].partition_data
        code = self.refusals.pop(0) if self.refusals else ErrorCode.NONE
        if not code:
            self.written += [(data.index, record) for record in records_of(data.records or b"")]
        answer = PartitionProduceResponse(index=data.index, error_code=int(code))
        return ProduceResponse(responses=[TopicProduceResponse(partition_responses=[answer])])

    def queue(self, topic: TopicConfig = ALLOWED) -> DeadLetterQueue:
        return DeadLetterQueue(cast(Any, self), BrokerConfig, lambda *_: topic)


async def test_records_are_copied_if_the_group_wants_it(tmp_path: Path) -> None:
    cluster = Cluster(**{"errors.deadletterqueue.copy.record.enable": "true"})
    async with partition(tmp_path) as led:
        for _ in range(3):
            commit = send(led)
        await commit.wait()
        queue = cluster.queue()
        await queue.send("g", led, DeadLetters(1, 3, 5, DeadLetterReason.DELIVERED_TOO_OFTEN))
    assert [(index, record.key, record.value) for index, record in cluster.written] == [(0, b"key", b"value")] * 2


@pytest.mark.parametrize(("readable", "value"), [("dlq.orders", None), ("*", b"value")])
async def test_record_is_not_copied_to_a_queue_with_further_readers(tmp_path: Path, readable, value) -> None:
    cluster = Cluster(**{"errors.deadletterqueue.copy.record.enable": "true"})
    acl = AclEntry(ResourceType.TOPIC, readable, Pattern.LITERAL, "User:bo", "*", Operation.READ, Permission.ALLOW)
    image = cluster.quorum.image
    cluster.quorum.image = replace(image, security=replace(image.security, acls={UUID(int=1): acl}))
    config = BrokerConfig(authorizer_class_name="StandardAuthorizer")
    async with partition(tmp_path) as led:
        await send(led).wait()
        queue = DeadLetterQueue(cast(Any, cluster), lambda: config, lambda *_: ALLOWED)
        await queue.send("g", led, DeadLetters(0, 1, 1, DeadLetterReason.REJECTED))
    assert [record.value for _, record in cluster.written] == [value]


@pytest.mark.parametrize("ending", ["recovers", "queue is unset"])
async def test_letters_wait_while_the_queue_rejects_them(tmp_path: Path, monkeypatch, ending) -> None:
    monkeypatch.setattr("sprawl.broker.share.dead_letter_queue._MAX_BACKOFF", 0.0)
    cluster = Cluster()
    cluster.refusals = [ErrorCode.NOT_ENOUGH_REPLICAS] * 100_000
    async with partition(tmp_path) as led:
        queue = cluster.queue()
        runs = (DeadLetters(0, 1, 1, DeadLetterReason.REJECTED), DeadLetters(1, 3, 1, DeadLetterReason.REJECTED))
        sending = asyncio.gather(*(queue.send("g", led, letters) for letters in runs))
        await eventually(lambda: sending.done() or len(cluster.refusals) < 99_950)
        assert not sending.done()
        assert [(letters.group_id, letters.records) for letters in queue.blocked()] == [("g", 3)]

        if ending == "recovers":
            cluster.refusals.clear()
        else:
            cluster.quorum.image = replace(cluster.quorum.image, configs={})
        await sending
    assert (len(cluster.written), list(queue.blocked())) == (3 if ending == "recovers" else 0, [])


async def test_letters_of_two_partitions_create_the_queue_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sprawl.broker.share.dead_letter_queue._MAX_BACKOFF", 0.0)
    cluster = Cluster()
    ready = cluster.quorum.image
    cluster.quorum.image = replace(ready, topics={}, topics_by_id={})

    async def make_topic(*_: Any) -> None:
        await asyncio.sleep(0)
        exists, cluster.quorum.image = cluster.quorum.image is ready, ready
        if exists:
            raise ApiError(ErrorCode.TOPIC_ALREADY_EXISTS, "Topic 'dlq.orders' already exists.")

    cluster.any_controller = SimpleNamespace(make_topic=make_topic)
    queue = DeadLetterQueue(
        cast(Any, cluster),
        lambda: BrokerConfig(errors_deadletterqueue_auto_create_topics_enable=True),
        lambda *_: ALLOWED,
    )
    async with partition(tmp_path) as led:
        letters = DeadLetters(0, 1, 1, DeadLetterReason.REJECTED)
        await asyncio.gather(*(queue.send("g", led, letters) for _ in range(2)))
    assert len(cluster.written) == 2


def test_a_copy_keeps_its_headers_before_those_of_the_letter() -> None:
    original = Record(5, 0, b"k", b"v", [("trace", b"17"), ("empty", None)])
    (batch,) = dead_letter_batches(ORIGIN, LETTERS, {5: original}, 9, 10**6)
    assert batch[0].headers[:3] == [*original.headers, ("__dlq.errors.topic", ORIGIN.topic.encode())]


@pytest.mark.parametrize("log_start", [0, 8], ids=["unreadable", "deleted by retention"])
async def test_dead_letters_are_written_without_content_if_the_records_cannot_be_read(log_start: int) -> None:
    cluster = Cluster(**{"errors.deadletterqueue.copy.record.enable": "true"})
    source = SimpleNamespace(
        topic="orders",
        index=0,
        high_watermark=8,
        log=SimpleNamespace(log_start_offset=log_start),
        read=AsyncMock(side_effect=ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "I/O error")),
    )
    queue = cluster.queue()
    await queue.send("g", source, LETTERS)
    assert [record.value for _, record in cluster.written] == [None] * 3
