"""Compacted topics keep the latest record of each key, and every client reads them to the end."""

from __future__ import annotations

import asyncio
import random
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from aiokafka import AIOKafkaConsumer
from aiokafka.structs import TopicPartition as AioPartition
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kafka import KafkaConsumer
from kafka import TopicPartition as PyPartition

from compat_tests import brokers
from compat_tests.java_tools.tools import call
from compat_tests.programs import building
from tools.harness.waiting import until
from tools.harness.watermarks import watermarks

RECORDS, KEYS, DEADLINE = 3_000, 40, 90.0
TABLE = {
    "cleanup.policy": "compact",
    "min.cleanable.dirty.ratio": "0.01",
    "internal.segment.bytes": "20000",
    "delete.retention.ms": "100",
    "compression.type": "producer",
}
Table = dict[str, str]
Reader = Callable[[str, str], list[tuple[str, str | None]]]


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[brokers.Server]:
    settings = {"log.cleaner.backoff.ms": "100"}
    with brokers.server(tmp_path_factory.mktemp("compaction"), settings) as running:
        yield running


@pytest.fixture(scope="module")
def table(broker: brokers.Server) -> Table:
    """Returns the compacted topic `table`: 3,000 changes of 40 keys, 10 of them deleted."""
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("table", 1, 1, config=TABLE)])["table"].result(30)
    known = _write(broker.bootstrap)
    reads = read_confluent(broker.bootstrap, "table")
    assert len(reads) <= RECORDS + 10
    until("the topic is compacted", lambda: _is_compacted(broker.bootstrap), DEADLINE)
    return known


def _write(bootstrap: str) -> Table:
    rng, known = random.Random(3), {}
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 1})
    for n in range(RECORDS):
        key, value = f"key{rng.randrange(KEYS)}", f"{n} " + "x" * rng.randrange(100)
        producer.produce("table", value, key)
        known[key] = value
        if n % 20 == 0:
            producer.flush(DEADLINE)
    for n in range(10):
        producer.produce("table", None, f"key{n}")
        del known[f"key{n}"]
    for n in range(200):  # so that all of the above is in closed segments
        producer.produce("table", "y" * 300, f"last{n % 2}")
        producer.flush(DEADLINE)
    known |= {"last0": "y" * 300, "last1": "y" * 300}
    assert producer.flush(DEADLINE) == 0
    return known


def _is_compacted(bootstrap: str) -> bool:
    return len(read_confluent(bootstrap, "table")) < 5 * KEYS


def read_confluent(bootstrap: str, topic: str) -> list[tuple[str, str | None]]:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "none", "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, 0, 0)])
    found: list[tuple[str, str | None]] = []
    end = time.monotonic() + DEADLINE
    while True:
        assert time.monotonic() < end, "the end was not reached"
        message = consumer.poll(1.0)
        if message is None:
            continue
        if (error := message.error()) is not None:
            if error.code() == KafkaError._PARTITION_EOF:
                consumer.close()
                return found
            raise KafkaException(error)
        key, value = message.key(), message.value()
        assert key is not None
        found.append((key.decode(), None if value is None else value.decode()))


def read_kafka_python(bootstrap: str, topic: str) -> list[tuple[str, str | None]]:
    consumer = KafkaConsumer(bootstrap_servers=bootstrap, group_id=None, auto_offset_reset="none")
    here = PyPartition(topic, 0)
    consumer.assign([here])
    consumer.seek(here, 0)
    last, found = consumer.end_offsets([here])[here], []
    end = time.monotonic() + DEADLINE
    while consumer.position(here) < last:
        assert time.monotonic() < end, "the end was not reached"
        found += [_text(each.key, each.value) for each in consumer.poll(1000).get(here, [])]
    consumer.close()
    return found


def read_aiokafka(bootstrap: str, topic: str) -> list[tuple[str, str | None]]:
    async def read() -> list[tuple[str, str | None]]:
        consumer = AIOKafkaConsumer(bootstrap_servers=bootstrap, auto_offset_reset="none")
        await consumer.start()
        try:
            here = AioPartition(topic, 0)
            consumer.assign([here])
            consumer.seek(here, 0)
            last, found = (await consumer.end_offsets([here]))[here], []
            async with asyncio.timeout(DEADLINE):
                while await consumer.position(here) < last:
                    batch = await consumer.getmany(here, timeout_ms=1000)
                    found += [_text(each.key, each.value) for each in batch.get(here, [])]
            return found
        finally:
            await consumer.stop()

    return asyncio.run(read())


def read_kcat(bootstrap: str, topic: str) -> list[tuple[str, str | None]]:
    told = subprocess.run(
        ["kcat", "-C", "-b", bootstrap, "-t", topic, "-p", "0", "-o", "beginning", "-e", "-q", "-Z", "-f", "%k\t%s\n"],
        capture_output=True,
        text=True,
        timeout=DEADLINE,
        check=True,
    ).stdout
    return [_line(each) for each in told.splitlines()]


def read_java(bootstrap: str, topic: str) -> list[tuple[str, str | None]]:
    count = len(read_confluent(bootstrap, topic))  # at which it ends, instead of waiting for more
    options = ["--bootstrap-server", bootstrap, "--topic", topic, "--from-beginning", "--max-messages", str(count)]
    shown = ["--formatter-property", "print.key=true", "--formatter-property", "null.literal=NULL"]
    told = call("console-consumer", *options, *shown)
    return [_line(each) for each in told.splitlines() if "\t" in each]


def read_kafka_go(bootstrap: str, topic: str) -> list[tuple[str, str | None]]:
    return _read_with([building.go_program("table")], bootstrap, topic)


def read_kafkajs(bootstrap: str, topic: str) -> list[tuple[str, str | None]]:
    installed = building.npm_installed(Path(building.__file__).resolve().with_name("node"))
    return _read_with(["node", installed / "table.js"], bootstrap, topic)


def _read_with(program: list[str | Path], bootstrap: str, topic: str) -> list[tuple[str, str | None]]:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "none"})
    _, end = watermarks(consumer, TopicPartition(topic, 0))
    consumer.close()
    command = [*program, bootstrap, topic, str(end - 1)]
    output = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=DEADLINE, check=True).stdout
    return [_line(line) for line in output.splitlines()]


GO_AND_NODE = [
    pytest.param(read_kafka_go, marks=pytest.mark.needs("go")),
    pytest.param(read_kafkajs, marks=pytest.mark.needs("npm")),
]


def _text(key: bytes, value: bytes | None) -> tuple[str, str | None]:
    return key.decode(), None if value is None else value.decode()


def _line(line: str) -> tuple[str, str | None]:
    key, value = line.split("\t", 1)
    return key, None if value == "NULL" else value


@pytest.mark.parametrize(
    "read",
    [
        read_confluent,
        read_kafka_python,
        read_aiokafka,
        pytest.param(read_kcat, marks=pytest.mark.needs("kcat")),
        pytest.param(read_java, marks=pytest.mark.needs("java")),
        *GO_AND_NODE,
    ],
)
@pytest.mark.timeout(400, func_only=True)
def test_every_client_reads_the_latest_value_of_each_key(broker: brokers.Server, table: Table, read: Reader) -> None:
    found = read(broker.bootstrap, "table")
    assert len(found) < 5 * KEYS, "compacted"
    assert {key: value for key, value in dict(found).items() if value is not None} == table


@pytest.mark.timeout(400, func_only=True)
def test_compacted_topic_survives_a_kill_and_its_tombstones_expire(broker: brokers.Server, table: Table) -> None:
    broker.kill()
    broker.start()
    producer = Producer({"bootstrap.servers": broker.bootstrap})

    def deleted_are_gone() -> bool:
        for n in range(100):
            producer.produce("table", "y" * 300, f"last{n % 2}")
            producer.flush(DEADLINE)
        found = read_confluent(broker.bootstrap, "table")
        assert {key: value for key, value in dict(found).items() if value is not None} == table
        return not any(key in {f"key{n}" for n in range(10)} for key, _ in found)

    until("tombstones are past their time", deleted_are_gone, DEADLINE)


@pytest.mark.parametrize("read", GO_AND_NODE)
@pytest.mark.timeout(400, func_only=True)
def test_client_reads_past_removed_records_at_segment_ends_and_restarts(broker: brokers.Server, read: Reader) -> None:
    topic = read.__name__
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic(topic, 1, 1, config=TABLE)])[topic].result(30)
    expected = {f"lasting{number}": "x" * 15_000 for number in range(3)} | {"busy": "y" * 3000, "last": "z" * 19_000}

    def write(*keys: str) -> None:
        producer = Producer({"bootstrap.servers": broker.bootstrap})
        for key in keys:
            producer.produce(topic, expected[key], key)
            assert producer.flush(DEADLINE) == 0

    write("lasting0", "busy", "lasting1", "busy")
    broker.kill()
    broker.start()
    write("busy", "lasting2", "busy", "last")
    until("the topic is compacted", lambda: len(read_confluent(broker.bootstrap, topic)) == len(expected), DEADLINE)
    assert dict(read(broker.bootstrap, topic)) == expected


def test_compacted_topic_rejects_null_keys_and_delete_records(broker: brokers.Server, table: Table) -> None:
    del table
    told: list[KafkaError | None] = []
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    producer.produce("table", "no key", on_delivery=lambda error, _: told.append(error))
    assert producer.flush(DEADLINE) == 0
    assert told[0] is not None and told[0].code() == KafkaError.INVALID_RECORD
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    with pytest.raises(KafkaException) as refused:
        admin.delete_records([TopicPartition("table", 0, 10)])[TopicPartition("table", 0)].result(DEADLINE)
    assert refused.value.args[0].code() == KafkaError.POLICY_VIOLATION


def test_compacted_topic_reports_which_records_of_a_rejected_batch_lack_a_key(broker: brokers.Server) -> None:
    """KIP-467: all of the batch is refused, and the producer hears which records are to blame."""
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("keyed", 1, 1, config={"cleanup.policy": "compact"})])["keyed"].result(30)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 120_000, "batch.num.messages": 10})
    told: dict[int, int | None] = {}

    def note(number: int) -> Callable[[KafkaError | None, object], None]:
        return lambda error, _: told.__setitem__(number, None if error is None else error.code())

    for number in range(10):
        producer.produce("keyed", "value", None if number in (3, 7) else "key", on_delivery=note(number))
    # `flush` ignores linger.ms, so it could split the records into several batches.
    until("all delivery reports", lambda: producer.poll(0.1) and len(told) == 10, DEADLINE)
    refused = {number for number, code in told.items() if code == KafkaError.INVALID_RECORD}
    assert refused == {3, 7}
    assert {told[number] for number in range(10) if number not in refused} == {KafkaError._INVALID_DIFFERENT_RECORD}
