"""librdkafka's share consumer: two members read one partition, and released records are redelivered."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ResourceType,
)

from compat_tests.confluent.conftest import Produce
from compat_tests.conftest import MakeTopic
from tools.harness.waiting import until

RECORDS = 20


@pytest.fixture
def new_member(bootstrap: str, group: str) -> Iterator[Callable[[], ShareConsumer]]:
    """Makes members of a share group that begins with the oldest record."""
    settings = {"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": "60000"}
    entries = [ConfigEntry(*each, incremental_operation=AlterConfigOpType.SET) for each in settings.items()]
    admin = AdminClient({"bootstrap.servers": bootstrap})
    wanted = ConfigResource(ResourceType.GROUP, group, incremental_configs=entries)
    (done,) = admin.incremental_alter_configs([wanted]).values()
    done.result(60)
    with ExitStack() as stack:

        def create() -> ShareConsumer:
            settings = {"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"}
            member = ShareConsumer(settings)
            stack.callback(member.close)
            return member

        yield create


@pytest.mark.feature("share groups")
def test_members_share_a_partition_and_each_record_is_accepted_once(
    new_topic: MakeTopic, new_member: Callable[[], ShareConsumer], produce: Produce
) -> None:
    topic = new_topic(partitions=1)
    produce(topic, [{"value": b"%d" % number} for number in range(RECORDS)])
    members = [new_member(), new_member()]
    accepted, released = Counter[int](), set[int]()
    for member in members:
        member.subscribe([topic])

    def all_accepted() -> bool:
        for member in members:
            for message in member.poll(0.2):
                assert message.error() is None, message.error()
                offset = message.offset() or 0
                if offset % 5 == 0 and offset not in released:
                    released.add(offset)
                    member.acknowledge(message, AcknowledgeType.RELEASE)
                else:
                    member.acknowledge(message, AcknowledgeType.ACCEPT)
                    accepted[offset] += 1
            assert set(member.commit_sync(60).values()) <= {None}
        return len(accepted) == RECORDS

    until("all records are accepted", all_accepted, 180)
    assert set(accepted.values()) == {1}
    assert released == set(range(0, RECORDS, 5))
