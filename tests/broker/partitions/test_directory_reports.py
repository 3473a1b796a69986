"""Reports of a node's replicas to the controller: damaged, not open, or open again."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from uuid import UUID

from sprawl.broker.partitions.directory_reports import DirectoryReports
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import LOST, OFFLINE, TopicIdPartition
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse,
    AssignReplicasToDirsResponseTopicData,
    DirectoryData,
    PartitionErrorCode,
)
from tests.broker.partitions.building import image, partition
from tests.storage.conftest import TOPIC_ID

HOME = UUID(int=300)
CLOSED = (UUID(int=8), 4)


class FakeController:
    """Knows some directories, and refuses the others."""

    def __init__(self, *known: UUID) -> None:
        self._known = known
        self.asked: list[dict[UUID, list[TopicIdPartition]]] = []

    async def assign(self, request: AssignReplicasToDirsRequest) -> AssignReplicasToDirsResponse:
        self.asked.append(
            {
                each.id: [(topic.topic_id, one.partition_index) for topic in each.topics for one in topic.partitions]
                for each in request.directories
            }
        )
        return AssignReplicasToDirsResponse(directories=[self._answer(each.id) for each in request.directories])

    def _answer(self, directory: UUID) -> DirectoryData:
        code = 0 if directory in self._known else int(ErrorCode.LOG_DIR_NOT_FOUND)
        outcome = PartitionErrorCode(partition_index=0, error_code=code)
        topic = AssignReplicasToDirsResponseTopicData(topic_id=TOPIC_ID, partitions=[outcome])
        return DirectoryData(id=directory, topics=[topic])


def reports(
    controller: FakeController, *partitions: Partition, closed: tuple[TopicIdPartition, ...]
) -> DirectoryReports:
    return DirectoryReports(1, HOME, lambda: partitions, lambda: closed, controller.assign, lambda: 7)


async def test_reopened_replica_is_reported_in_its_log_directory(tmp_path: Path) -> None:
    controller = FakeController(HOME, OFFLINE, LOST)
    async with partition(tmp_path, (1, 2), (1, 2)) as replica:
        sent = reports(controller, replica, closed=(CLOSED,))
        assert await sent.send()
        assert controller.asked.pop() == {OFFLINE: [CLOSED]}
        replica.follow(replace(image(5, (1, 2), (2,), epoch=2), leader=2, directories=(OFFLINE, HOME)))
        assert await sent.send()
        assert controller.asked.pop() == {HOME: [(TOPIC_ID, 0)], OFFLINE: [CLOSED]}
        replica.follow(replace(image(5, (1, 2), (2,), epoch=3), leader=2, directories=(HOME, HOME)))
        assert await reports(controller, replica, closed=()).send()
        assert controller.asked == [], "the controller knows it"
