"""Log directories: DescribeLogDirs (35), AlterReplicaLogDirs (34).

A broker has one directory, so a replica can only be moved to where it already is.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from sprawl.base.runtime import FileSystem
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import Authorizer, Operation
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.dispatch import Handler, RequestContext
from sprawl.broker.handlers.api import ApiHandlers, api
from sprawl.broker.handlers.forwarder import Forwarder
from sprawl.broker.handlers.served_by import for_all_nodes
from sprawl.cluster.metadata.image import METADATA_TOPIC, MetadataImage
from sprawl.storage.manager import LogManager
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AlterReplicaLogDir,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
    AlterReplicaLogDirTopicResult,
    DescribeLogDirsPartition,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
    DescribeLogDirsTopic,
    PartitionErrorCode,
)

_TIMEOUT: Final = 5.0


class AllLogDirs:
    """Serves the log directories of all brokers, with `sprawl.routing=any`.

    DescribeLogDirs does not specify a broker, and in this mode it may reach any of them. The response therefore lists
    all brokers' directories, this broker's first, each prefixed with its broker ID. AlterReplicaLogDirs uses the
    prefixes to reach the owners. A connection that has specified its broker (KIP-1242) gets only that broker's
    directory.
    """

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        async def of_node(
            node: int, context: RequestContext, request: DescribeLogDirsRequest
        ) -> DescribeLogDirsResponse:
            try:
                answer = await forwarder.ask(node, handler, context, request, _TIMEOUT)
            except ClientError, ApiError:
                away = DescribeLogDirsResult(error_code=int(ErrorCode.BROKER_NOT_AVAILABLE))
                answer = DescribeLogDirsResponse(results=[away])
            assert isinstance(answer, DescribeLogDirsResponse), "a request is answered by its response"
            for result in answer.results:
                result.log_dir = f"{_prefix(node)}{result.log_dir}"
            return answer

        async def gather(context: RequestContext, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse:
            named, alive = context.connection.target_broker_id, set(forwarder.alive())
            nodes = [named] if named in alive else [forwarder.node_id, *sorted(alive - {forwarder.node_id})]
            answers = await asyncio.gather(*(of_node(node, context, request) for node in nodes))
            refused = next((answer.error_code for answer in answers if answer.error_code), 0)
            if refused:
                return DescribeLogDirsResponse(error_code=refused)
            return DescribeLogDirsResponse(results=[result for answer in answers for result in answer.results])

        return for_all_nodes(handler, gather, forwarder)


class LogDirOwners:
    """Maps a path to the broker that owns the directory, or to this broker if no live broker does."""

    def route(self, handler: Handler, forwarder: Forwarder) -> Handler:
        async def of_node(
            node: int, context: RequestContext, request: AlterReplicaLogDirsRequest
        ) -> list[AlterReplicaLogDirTopicResult]:
            try:
                answer = await forwarder.ask(node, handler, context, request, _TIMEOUT)
            except ClientError, ApiError:
                answer = request.error_response(context.api_version, ErrorCode.BROKER_NOT_AVAILABLE)
            assert isinstance(answer, AlterReplicaLogDirsResponse), "a request is answered by its response"
            return answer.results

        async def spread(context: RequestContext, request: AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse:
            shares: dict[int, AlterReplicaLogDirsRequest] = {}
            for directory in request.dirs:
                node = next(
                    (node_id for node_id in forwarder.alive() if directory.path.startswith(_prefix(node_id))), None
                )
                if node is None:
                    node, path = forwarder.node_id, directory.path
                else:
                    path = directory.path.removeprefix(_prefix(node))
                share = shares.setdefault(node, AlterReplicaLogDirsRequest())
                share.dirs.append(AlterReplicaLogDir(path=path, topics=directory.topics))
            answers = await asyncio.gather(*(of_node(node, context, share) for node, share in shares.items()))
            return AlterReplicaLogDirsResponse(results=[result for answer in answers for result in answer])

        return for_all_nodes(handler, spread, forwarder)


def _prefix(node: int) -> str:
    return f"node {node}:"


class LogDirHandlers(ApiHandlers):
    def __init__(
        self, logs: LogManager, image: Callable[[], MetadataImage], files: FileSystem, authorizer: Authorizer
    ) -> None:
        self._logs = logs
        self._image = image
        self._files = files
        self._authorizer = authorizer

    # DescribeLogDirs

    @api(ApiKey.DESCRIBE_LOG_DIRS, served_by=AllLogDirs(), access=Operation.DESCRIBE)
    async def describe_log_dirs(
        self, context: RequestContext, request: DescribeLogDirsRequest
    ) -> DescribeLogDirsResponse:
        logs = [log for log in self._logs.logs if log.topic != METADATA_TOPIC]
        result = DescribeLogDirsResult(log_dir=self._files.absolute(self._logs.directory))
        if self._logs.failed.done():
            result.error_code = ErrorCode.KAFKA_STORAGE_ERROR
            return DescribeLogDirsResponse(results=[result])
        if request.topics is not None:
            requested = {(topic.topic, index) for topic in request.topics for index in topic.partitions}
            logs = [log for log in logs if (log.topic, log.partition) in requested]
        by_topic: dict[str, DescribeLogDirsTopic] = {}
        async for stored in cooperatively(sorted(logs, key=lambda log: (log.topic, log.partition))):
            answer = by_topic.setdefault(stored.topic, DescribeLogDirsTopic(name=stored.topic))
            answer.partitions.append(
                DescribeLogDirsPartition(partition_index=stored.partition, partition_size=stored.size_bytes)
            )
        result.topics = list(by_topic.values())
        # After the disk was full, logs reject records until `sprawl.disk.reserve.bytes` are free, so less is unusable.
        result.usable_bytes = 0 if self._logs.full else self._files.free_bytes(self._logs.directory)
        result.total_bytes = self._files.total_bytes(self._logs.directory)
        return DescribeLogDirsResponse(results=[result])

    # AlterReplicaLogDirs

    @api(ApiKey.ALTER_REPLICA_LOG_DIRS, served_by=LogDirOwners(), access=Operation.ALTER)
    def alter_replica_log_dirs(
        self, context: RequestContext, request: AlterReplicaLogDirsRequest
    ) -> AlterReplicaLogDirsResponse:
        """As in Kafka, the last directory wins if a replica is listed for several."""
        here = {(log.topic, log.partition) for log in self._logs.logs if log.topic != METADATA_TOPIC}
        verdicts: dict[str, dict[int, ErrorCode]] = {}
        for wanted in request.dirs:
            for topic in wanted.topics:
                for index in topic.partitions:
                    verdicts.setdefault(topic.name, {})[index] = self._verdict(wanted.path, topic.name, index, here)
        return AlterReplicaLogDirsResponse(
            results=[
                AlterReplicaLogDirTopicResult(
                    topic_name=name,
                    partitions=[
                        PartitionErrorCode(partition_index=index, error_code=verdict)
                        for index, verdict in partitions.items()
                    ],
                )
                for name, partitions in verdicts.items()
            ]
        )

    def _verdict(self, path: str, topic: str, index: int, here: set[tuple[str, int]]) -> ErrorCode:
        if self._files.absolute(path) != self._files.absolute(self._logs.directory):
            return ErrorCode.LOG_DIR_NOT_FOUND
        if self._logs.failed.done():
            return ErrorCode.KAFKA_STORAGE_ERROR
        if (topic, index) in here:
            return ErrorCode.NONE
        known = self._image().topics.get(topic)
        exists = known is not None and 0 <= index < len(known.partitions)
        # kafka-reassign-partitions names directories for replicas that are yet to come, and stops at any other error.
        return ErrorCode.REPLICA_NOT_AVAILABLE if exists else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
