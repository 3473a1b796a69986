"""Scenario for each client on a cluster: it creates a topic of six partitions with three replicas, writes
idempotently, and reads all records in a group of two members, each once and each partition in order. Then it finds
the empty group in the list, and deletes group and topic.

Clients in other languages run scenarios of their own programs. A scenario fails by raising.
"""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
import threading
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import AsyncExitStack, asynccontextmanager, closing

import confluent_kafka
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.admin import AIOKafkaAdminClient
from aiokafka.admin import NewTopic as AIOKafkaNewTopic
from confluent_kafka import ConsumerGroupState, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.admin import NewTopic as ConfluentNewTopic
from kafka import KafkaConsumer, KafkaProducer
from kafka.admin import KafkaAdminClient
from kafka.admin import NewTopic as KafkaPythonNewTopic

from compat_tests.java_tools.tools import call
from compat_tests.programs.building import Program, build
from compat_tests.programs.calling import caller
from tools.harness.waiting import Deadline, until

Journey = Callable[[str, str], None]
"""Called with an address and a name for topic and group."""
PARTITIONS = 6
REPLICAS = 3
COUNT = 600
HEARTBEATS = {"heartbeat_interval_ms": 200}
"""A member hears of a rebalance with its next heartbeat, by default after up to 3 s."""

Record = tuple[int, int, int]
"""Partition, offset, and the number that was written."""


def kafka_python(address: str, name: str) -> None:
    with closing(KafkaAdminClient(bootstrap_servers=address)) as admin:
        admin.create_topics([KafkaPythonNewTopic(name, num_partitions=PARTITIONS, replication_factor=REPLICAS)])
    with closing(KafkaProducer(bootstrap_servers=address, enable_idempotence=True, acks="all")) as producer:
        sent = [producer.send(name, b"%d" % each, partition=each % PARTITIONS) for each in range(COUNT)]
        for each in sent:
            each.get(30)
    seen: set[Record] = set()
    deadline = Deadline()

    def read() -> None:
        settings = {"bootstrap_servers": address, "group_id": name, "auto_offset_reset": "earliest", **HEARTBEATS}
        with closing(KafkaConsumer(name, enable_auto_commit=False, **settings)) as consumer:
            while len(seen) < COUNT and not deadline.over:
                for batch in consumer.poll(timeout_ms=1000).values():
                    seen.update((each.partition, each.offset, int(each.value)) for each in batch)
                    consumer.commit()

    _together(read, read)
    _complete(seen)
    with closing(KafkaAdminClient(bootstrap_servers=address)) as admin:
        assert name in {each["group_id"] for each in admin.list_groups()}
        until("an empty group", lambda: admin.describe_groups([name])[name]["group_state"] == "Empty")
        admin.delete_groups([name])
        assert name not in {each["group_id"] for each in admin.list_groups()}
        admin.delete_topics([name])
        until("the topic's end", lambda: name not in admin.list_topics())


def confluent(address: str, name: str) -> None:
    create_topic(address, name)
    producer = confluent_kafka.Producer({"bootstrap.servers": address, "enable.idempotence": True, "linger.ms": 1})
    failed: list[object] = []
    for each in range(COUNT):
        producer.produce(
            name,
            b"%d" % each,
            partition=each % PARTITIONS,
            on_delivery=lambda error, _: failed.append(error) if error else None,
        )
    assert producer.flush(30) == 0 and not failed, failed[:3]
    seen: set[Record] = set()
    deadline = Deadline()

    def read() -> None:
        settings = {"bootstrap.servers": address, "group.id": name, "auto.offset.reset": "earliest"}
        consumer = confluent_kafka.Consumer({**settings, "enable.auto.commit": False})
        consumer.subscribe([name])
        while len(seen) < COUNT and not deadline.over:
            messages = [each for each in consumer.consume(100, 0.2) if each.error() is None]
            if messages:
                seen.update((each.partition(), each.offset(), int(each.value())) for each in messages)
                ends = {each.partition(): each.offset() + 1 for each in messages}
                consumer.commit(offsets=[TopicPartition(name, *each) for each in ends.items()], asynchronous=False)
        consumer.close()

    _together(read, read)
    _complete(seen)
    admin = AdminClient({"bootstrap.servers": address, "log_level": 2})
    assert name in {each.group_id for each in admin.list_consumer_groups().result(20).valid}
    empty = ConsumerGroupState.EMPTY
    until("an empty group", lambda: admin.describe_consumer_groups([name])[name].result(20).state == empty)
    admin.delete_consumer_groups([name])[name].result(20)
    assert name not in {each.group_id for each in admin.list_consumer_groups().result(20).valid}
    admin.delete_topics([name])[name].result(20)
    until("the topic's end", lambda: name not in admin.list_topics(timeout=20).topics)


@asynccontextmanager
async def administering(address: str) -> AsyncIterator[AIOKafkaAdminClient]:
    admin = AIOKafkaAdminClient(bootstrap_servers=address)
    await admin.start()
    try:
        yield admin
    finally:
        await admin.close()


def aiokafka(address: str, name: str) -> None:
    async def travel() -> None:
        topic = AIOKafkaNewTopic(name, num_partitions=PARTITIONS, replication_factor=REPLICAS)
        async with administering(address) as admin:
            await admin.create_topics([topic])
        producer = AIOKafkaProducer(bootstrap_servers=address, enable_idempotence=True, acks="all")
        await producer.start()
        try:
            sent = [await producer.send(name, b"%d" % each, partition=each % PARTITIONS) for each in range(COUNT)]
            await asyncio.wait_for(asyncio.gather(*sent), 30)
        finally:
            await producer.stop()
        seen: set[Record] = set()
        deadline = Deadline()

        async def read(consumer: AIOKafkaConsumer) -> None:
            while len(seen) < COUNT and not deadline.over:
                for batch in (await consumer.getmany(timeout_ms=200)).values():
                    seen.update((each.partition, each.offset, int(each.value)) for each in batch)
                    await consumer.commit()

        async with AsyncExitStack() as stack:
            members = []
            for _ in range(2):
                one = AIOKafkaConsumer(
                    name,
                    bootstrap_servers=address,
                    group_id=name,
                    auto_offset_reset="earliest",
                    enable_auto_commit=False,
                    **HEARTBEATS,
                )
                await one.start()
                stack.push_async_callback(one.stop)
                members.append(one)
            await asyncio.gather(*map(read, members))
        _complete(seen)
        async with administering(address) as admin:
            assert name in {each[0] for each in await admin.list_consumer_groups()}
            (described,) = await admin.describe_consumer_groups([name])
            assert described.groups[0][2] == "Empty"
            await admin.delete_topics([name])

    asyncio.run(travel())


def kcat(address: str, name: str) -> None:
    create_topic(address, name)  # kcat makes none

    def run(*arguments: str, given: bytes = b"") -> bytes:
        command = ["kcat", "-b", address, *arguments]
        done = subprocess.run(command, input=given, capture_output=True, timeout=60, check=False)
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout

    for partition in range(PARTITIONS):
        lines = b"".join(b"%d\n" % each for each in range(partition, COUNT, PARTITIONS))
        run("-P", "-t", name, "-p", str(partition), "-X", "enable.idempotence=true", given=lines)
    seen: list[Record] = []
    for _ in range(2):  # the second reads on where the first has committed
        said = run("-G", name, "-q", "-c", str(COUNT // 2), "-J", "-X", "auto.offset.reset=earliest", name)
        told = map(json.loads, said.splitlines())
        seen += [(each["partition"], each["offset"], int(each["payload"])) for each in told]
    _complete(seen)


def java_tools(address: str, name: str) -> None:
    at = ("--bootstrap-server", address)
    making = ("--create", "--partitions", str(PARTITIONS), "--replication-factor", str(REPLICAS))
    call("topics", *at, "--topic", name, *making)
    acknowledged = call("verifiable-producer", *at, "--topic", name, "--max-messages", str(COUNT))
    assert f'"sent":{COUNT},"acked":{COUNT}' in acknowledged
    seen: list[str] = []
    reader = ("console-consumer", *at, "--topic", name, "--group", name, "--from-beginning")
    for _ in range(2):  # the second reads on where the first has committed
        seen += call(*reader, "--max-messages", str(COUNT // 2)).split()
    assert sorted(map(int, seen)) == list(range(COUNT))
    described = call("topics", *at, "--describe", "--topic", name)
    leaders = set(re.findall(r"Leader: (\S+)", described))
    assert leaders == {"1", "2", "3"}, "with one address for all, too, operators are told true leaders"
    told = call("consumer-groups", *at, "--describe", "--group", name)
    assert sum(int(line.split()[3]) for line in told.splitlines() if f" {name} " in line) == COUNT
    assert name in call("consumer-groups", *at, "--list").split()
    call("consumer-groups", *at, "--delete", "--group", name)
    call("topics", *at, "--delete", "--topic", name)


def create_topic(address: str, name: str, partitions: int = PARTITIONS, config: dict[str, str] | None = None) -> None:
    """Creates the topic with librdkafka. Returns once every replica is in sync."""
    wanted = ConfluentNewTopic(name, num_partitions=partitions, replication_factor=REPLICAS, config=config or {})
    admin = AdminClient({"bootstrap.servers": address, "log_level": 2})
    admin.create_topics([wanted], request_timeout=60)[name].result(70)


def program(built: Program, assignor: str) -> Journey:
    """The journey of a program: some of its scenarios, each with a topic of its own."""
    scenarios = {"idempotence": "", "join-and-leave": assignor}
    scenarios |= dict.fromkeys(("committed", "admin-topics", "admin-groups", "admin-records"), "")

    def travel(address: str, name: str) -> None:
        for scenario, option in scenarios.items():
            caller(built, address, lambda scenario=scenario: f"{name}-{scenario}", replicas=REPLICAS)(scenario, option)

    return travel


def journey_of(client: str) -> Journey:
    return _IN_PYTHON[client] if client in _IN_PYTHON else program(build(client), _ASSIGNORS[client])


_IN_PYTHON: dict[str, Journey] = {
    "kafka_python": kafka_python,
    "confluent": confluent,
    "aiokafka": aiokafka,
    "kcat": kcat,
    "java_tools": java_tools,
}
#: Of the clients that are programs: how each shares out partitions.
_ASSIGNORS = {"java": "cooperative-sticky", "franz": "cooperative-sticky", "sarama": "sticky", "node": ""}
CLIENTS = (*_IN_PYTHON, *_ASSIGNORS)


def _together(*works: Callable[[], None]) -> None:
    """Run in threads; the first problem of any is raised."""
    problems: list[BaseException] = []

    def guarded(work: Callable[[], None]) -> None:
        try:
            work()
        except BaseException as problem:  # noqa: BLE001 - raised again by who waits for it
            problems.append(problem)

    threads = [threading.Thread(target=guarded, args=(work,)) for work in works]
    for each in threads:
        each.start()
    for each in threads:
        each.join()
    if problems:
        raise problems[0]


def _complete(seen: Iterable[Record]) -> None:
    """Every record is there; one may come twice, to the next owner of a partition that was not committed yet."""
    partitions: dict[int, dict[int, int]] = defaultdict(dict)
    for partition, offset, number in seen:
        assert partitions[partition].setdefault(offset, number) == number, "one offset, two records"
    for partition in range(PARTITIONS):
        expected = dict(enumerate(range(partition, COUNT, PARTITIONS)))
        assert partitions[partition] == expected, f"partition {partition}: {len(partitions[partition])} records"
