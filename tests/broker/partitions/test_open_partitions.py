from types import SimpleNamespace
from uuid import UUID

from sprawl.broker.partitions.open_partitions import OpenPartitions
from sprawl_protocol.primitives import NO_ID

OLD = SimpleNamespace(topic="orders", topic_id=UUID(int=1), index=0)
NEW = SimpleNamespace(topic="orders", topic_id=UUID(int=2), index=0)


def test_a_waiting_request_does_not_find_a_partition_that_was_closed_meanwhile():
    partitions = OpenPartitions()
    partitions.add(OLD)
    by_name, by_id = partitions.of_topic("orders", NO_ID), partitions.of_topic("", OLD.topic_id)
    assert by_name == by_id == {0: OLD}
    partitions.remove(OLD)
    assert by_name == by_id == partitions.all == {}


def test_closing_a_deleted_topic_keeps_the_recreated_topic_open():
    partitions = OpenPartitions()
    partitions.add(OLD)
    partitions.add(NEW)
    partitions.remove(OLD)
    assert partitions.find("orders", 0) is NEW
    assert partitions.of_topic("", OLD.topic_id) == {}
