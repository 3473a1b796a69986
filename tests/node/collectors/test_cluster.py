"""The controller tells alerts of lost brokers, of partitions without a leader, and of settings that cannot hold."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast
from uuid import UUID

from sprawl.base.reporting.metrics import Registry
from sprawl.cluster.metadata.image import (
    BrokerImage,
    ConfigKind,
    MetadataImage,
    PartitionImage,
    StoredSettings,
    TopicImage,
)
from sprawl.node.collectors.cluster import ClusterMetrics


def partition(index: int, leader: int, *replicas: int) -> PartitionImage:
    return PartitionImage(index, leader, 1, 1, replicas, (leader,) if leader >= 0 else ())


def test_only_active_controller_reports_lost_brokers_and_offline_partitions() -> None:
    brokers = {each: BrokerImage(each, (), None, each, fenced=each == 3, incarnation=UUID(int=each)) for each in (1, 3)}
    topics = {
        "orders": TopicImage("orders", UUID(int=5), (partition(0, 1, 1, 3), partition(1, -1, 3)), internal=False),
        "clicks": TopicImage("clicks", UUID(int=6), (partition(0, 1, 1, 3),), internal=False),
    }
    configs = {
        ConfigKind.TOPIC: {
            "orders": StoredSettings({"min.insync.replicas": "2"}),
            "clicks": StoredSettings({"min.insync.replicas": "2"}),
        }
    }
    quorum: Any = SimpleNamespace(
        leading=True, image=MetadataImage("id", topics=topics, brokers=brokers, configs=configs)
    )
    metrics = ClusterMetrics(Registry(), cast(Any, quorum), lambda: 0)
    assert metrics.lost() == (3,)
    assert metrics.leaderless() == [topics["orders"].partitions[1]]
    assert metrics.too_few_replicas() == {"orders": (2, 1)}
    quorum.leading = False
    assert (metrics.lost(), metrics.leaderless(), metrics.too_few_replicas()) == ((), [], {})
