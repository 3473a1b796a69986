"""Consumers of one group move to the consumer protocol and back, one after the other, while they read."""

from __future__ import annotations

from collections import Counter, deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import pytest
from confluent_kafka import Consumer, ConsumerGroupState, ConsumerGroupType, TopicPartition
from confluent_kafka.admin import AdminClient
from kafka import KafkaConsumer
from kafka.structs import OffsetAndMetadata

from compat_tests.confluent.conftest import MakeConsumer, Produce
from compat_tests.conftest import MakeTopic
from tools.harness.waiting import until

pytestmark = pytest.mark.long

PARTITIONS = 6
SECONDS = 200.0
"""Several sessions of 45 s: on a busy machine a closed consumer may be missed only when its session ends."""
SESSION_MS = 60_000
"""Longer than a member can be held up on a busy machine, because a fenced member reads records again."""


class ConfluentReader:
    """Commits each record before it asks for the next one."""

    def __init__(self, consumer: Consumer, topic: str) -> None:
        self._consumer = consumer
        # With callbacks, librdkafka gives up partitions during polls only: never between a record and its commit.
        consumer.subscribe([topic], on_assign=lambda *_: None, on_revoke=lambda *_: None)

    def read(self) -> bytes | None:
        message = self._consumer.poll(0.02)
        if message is None or message.error():
            return None
        self._consumer.commit(message, asynchronous=False)
        return bytes(message.value() or b"")

    def partitions(self) -> set[int]:
        return {each.partition for each in self._consumer.assignment()}

    def close(self) -> None:
        self._consumer.close()


class PythonReader:
    """Polls in a thread of its own, because kafka-python drops the result of a join that ends between two polls."""

    def __init__(self, bootstrap: str, group: str, topic: str) -> None:
        self._consumer = KafkaConsumer(
            topic,
            bootstrap_servers=bootstrap,
            group_id=group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            heartbeat_interval_ms=200,
            session_timeout_ms=SESSION_MS,
            max_poll_records=1,
        )
        self._values = deque[bytes]()
        self._is_closing = False
        self._thread = ThreadPoolExecutor(1)
        self._polling = self._thread.submit(self._poll)

    def _poll(self) -> None:
        with closing(self._consumer):
            while not self._is_closing:
                for where, (record, *_) in self._consumer.poll(timeout_ms=5000).items():
                    self._consumer.commit({where: OffsetAndMetadata(record.offset + 1, "", -1)})
                    self._values.append(bytes(record.value))

    def read(self) -> bytes | None:
        if self._polling.done():
            self._polling.result()
        return self._values.popleft() if self._values else None

    def partitions(self) -> set[int]:
        return {each.partition for each in self._consumer.assignment()}

    def close(self) -> None:
        self._is_closing = True
        self._thread.shutdown()
        self._polling.result()
        assert not self._values, "read twice"


AnyReader = ConfluentReader | PythonReader


@pytest.mark.timeout(900)
@pytest.mark.feature("groups: join and leave")
@pytest.mark.parametrize("classic", ["range", "cooperative-sticky", "kafka-python"])
def test_rolling_upgrade_and_downgrade_commit_each_record_once(
    classic: str,
    bootstrap: str,
    new_topic: MakeTopic,
    new_consumer: MakeConsumer,
    produce: Produce,
    admin: AdminClient,
    group: str,
    request: pytest.FixtureRequest,
) -> None:
    topic, read, sent = new_topic(partitions=PARTITIONS), Counter[bytes](), 0

    def join(protocol: str) -> AnyReader:
        if protocol == "consumer":
            return ConfluentReader(new_consumer(group_id=group, group_protocol="consumer"), topic)
        if protocol == "kafka-python":
            reader = PythonReader(bootstrap, group, topic)
            request.addfinalizer(reader.close)
            return reader
        consumer = new_consumer(
            group_id=group,
            partition_assignment_strategy=protocol,
            heartbeat_interval_ms=200,
            session_timeout_ms=SESSION_MS,
        )
        return ConfluentReader(consumer, topic)

    def poll(readers: list[AnyReader]) -> None:
        read.update(value for reader in readers if (value := reader.read()) is not None)

    def share(readers: list[AnyReader]) -> None:
        """Waits until the readers share the partitions, and have read what is sent then."""
        nonlocal sent

        def fair() -> bool:
            poll(readers)
            shares = [reader.partitions() for reader in readers]
            whole = sorted(each for share in shares for each in share) == list(range(PARTITIONS))
            return whole and len({len(share) for share in shares}) == 1

        until(f"{len(readers)} readers to share {PARTITIONS} partitions", fair, SECONDS)
        produce(topic, [{"value": b"%d" % (sent + each), "partition": each} for each in range(PARTITIONS)])
        sent += PARTITIONS

        def all_read() -> bool:
            poll(readers)
            return len(read) == sent

        until(f"{sent} records", all_read, SECONDS)

    def is_stable(kind: ConsumerGroupType) -> bool:
        poll(readers)  # members report with a heartbeat that they have their partitions
        described = admin.describe_consumer_groups([group])[group].result(SECONDS)
        return (described.type, described.state) == (kind, ConsumerGroupState.STABLE)

    readers = [join(classic), join(classic)]
    share(readers)
    for protocol, kind in (("consumer", ConsumerGroupType.CONSUMER), (classic, ConsumerGroupType.CLASSIC)):
        for _ in range(2):
            readers.pop(0).close()
            readers.append(join(protocol))
            share(readers)
        until(f"a stable group of type {kind}", partial(is_stable, kind), SECONDS)
    for reader in readers:
        reader.close()
    assert read == {b"%d" % number: 1 for number in range(sent)}
    committed = new_consumer(group_id=group).committed([TopicPartition(topic, each) for each in range(PARTITIONS)])
    assert {each.offset for each in committed} == {sent // PARTITIONS}
