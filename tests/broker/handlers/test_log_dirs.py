"""DescribeLogDirs, AlterReplicaLogDirs in every version."""

from __future__ import annotations

from uuid import UUID

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.base.security.access import Operation
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AlterReplicaLogDir,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirTopic,
    CreatableTopic,
    CreateTopicsRequest,
    DescribeLogDirsRequest,
    TopicPartition,
)
from sprawl_protocol.records import Record, build_batch, headers
from tests.broker.handlers.metadata_node import Served, serve
from tests.broker.handlers.wired import versions_of


@pytest.mark.parametrize("version", versions_of(DescribeLogDirsRequest))
def test_describe_log_dirs_lists_the_requested_partitions(version: int) -> None:
    async def run(served: Served) -> None:
        batch = memoryview(build_batch([Record(0, 0, None, b"x" * 100)]))
        for name, index in (("topic", 0), ("topic", 1), ("other", 0)):
            log = await served.member.manager.open(UUID(int=ord(name[0])), name, index, TopicConfig())
            log.append(memoryview(bytearray(batch)), headers(batch), 0, 0)
            await log.make_stable()
        answer = await served.ask(DescribeLogDirsRequest(topics=None), version)
        (directory,) = answer.results
        assert (directory.error_code, directory.log_dir) == (0, "/data")
        assert {each.name: [one.partition_index for one in each.partitions] for each in directory.topics} == {
            "topic": [0, 1],
            "other": [0],
        }
        assert directory.topics[0].partitions[0].partition_size == len(batch)
        assert version < 4 or 0 < directory.usable_bytes < directory.total_bytes == 1 << 40, "the volume's size"
        some = [TopicPartition(topic="topic", partitions=[1, 9]), TopicPartition(topic="missing")]
        (directory,) = (await served.ask(DescribeLogDirsRequest(topics=some), version)).results
        assert [(each.name, [one.partition_index for one in each.partitions]) for each in directory.topics] == [
            ("topic", [1])
        ]
        served.access.forbidden = {(Operation.DESCRIBE, "kafka-cluster")}
        refused = await served.ask(DescribeLogDirsRequest(topics=None), version)
        assert refused.results == []
        assert version < 3 or refused.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED

    serve(run)


@pytest.mark.parametrize("version", versions_of(AlterReplicaLogDirsRequest))
def test_alter_replica_log_dirs_accepts_only_the_current_directory(version: int) -> None:
    async def run(served: Served) -> None:
        async def move(*wanted: tuple[str, str, int]) -> dict[tuple[str, int], int]:
            dirs = [
                AlterReplicaLogDir(path=path, topics=[AlterReplicaLogDirTopic(name=name, partitions=[index])])
                for path, name, index in wanted
            ]
            answer = await served.ask(AlterReplicaLogDirsRequest(dirs=dirs), version)
            return {
                (topic.topic_name, one.partition_index): one.error_code
                for topic in answer.results
                for one in topic.partitions
            }

        await served.ask(CreateTopicsRequest(topics=[CreatableTopic(name="t", num_partitions=2, replication_factor=1)]))
        await served.member.manager.open(UUID(int=9), "t", 0, TopicConfig())
        assert await move(("/data", "t", 0), ("/data", "t", 1), ("/data", "t", 2), ("/data", "other", 0)) == {
            ("t", 0): ErrorCode.NONE,
            ("t", 1): ErrorCode.REPLICA_NOT_AVAILABLE,
            ("t", 2): ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            ("other", 0): ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        }
        assert await move(("/data", "t", 0), ("/elsewhere", "t", 0)) == {("t", 0): ErrorCode.LOG_DIR_NOT_FOUND}
        served.access.forbidden = {(Operation.ALTER, "kafka-cluster")}
        assert await move(("/data", "t", 0)) == {("t", 0): ErrorCode.CLUSTER_AUTHORIZATION_FAILED}

    serve(run)
