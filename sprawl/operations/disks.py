"""Reads replicas and disk usage from DescribeLogDirs. Sizes are in bytes; -1 if the broker does not report them."""

from __future__ import annotations

from dataclasses import dataclass

from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import must_succeed
from sprawl_protocol.messages import DescribeLogDirsRequest, DescribeLogDirsResponse


@dataclass(frozen=True, slots=True)
class Held:
    topic: str
    partition: int
    size: int
    lag: int


@dataclass(frozen=True, slots=True)
class Disk:
    path: str
    total: int
    usable: int
    failed: bool
    held: tuple[Held, ...]


async def disks_of(cluster: ClusterQueries, broker: int) -> list[Disk]:
    answer = await cluster.ask(DescribeLogDirsRequest(topics=None), DescribeLogDirsResponse, broker)
    must_succeed(f"broker {broker}", answer)
    return [
        Disk(
            each.log_dir,
            each.total_bytes,
            each.usable_bytes,
            bool(each.error_code),
            tuple(
                Held(topic.name, one.partition_index, one.partition_size, one.offset_lag)
                for topic in each.topics
                for one in topic.partitions
                if not one.is_future_key
            ),
        )
        for each in answer.results
    ]
