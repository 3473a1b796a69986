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
            result.log_dir,
            result.total_bytes,
            result.usable_bytes,
            bool(result.error_code),
            tuple(
                Held(topic.name, partition.partition_index, partition.partition_size, partition.offset_lag)
                for topic in result.topics
                for partition in topic.partitions
                if not partition.is_future_key
            ),
        )
        for result in answer.results
    ]
