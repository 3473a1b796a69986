"""Settings for a fast failover, and a view of the partitions' leaders."""

from __future__ import annotations

from confluent_kafka.admin import AdminClient

QUICK = {"default.replication.factor": "3", "min.insync.replicas": "2"}


def leaders(address: str, topic: str) -> dict[int, int]:
    found = AdminClient({"bootstrap.servers": address}).list_topics(topic, timeout=20).topics[topic]
    return {index: each.leader for index, each in found.partitions.items()}
