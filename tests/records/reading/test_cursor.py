"""The cursor follows leaders and retention for all readers of topics."""

from uuid import UUID

import pytest

from sprawl.base.client.topic_client import Leader, TopicClient
from sprawl.records.reading import cursor as cursor_module
from sprawl.records.reading.cursor import TopicCursor
from sprawl_protocol import messages as m
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code

PLACE = ("orders", 0)


class OnePartition:
    """Has offsets 10 to 19. Like Kafka, it names no log start beside an error."""

    def __init__(self):
        self.leader = 1
        self.topic_id = UUID(int=1)

    def cursor(self, wait_limit=60.0):
        return TopicCursor(self, [TopicClient(self, "orders", self.topic_id, {0: Leader(1)})], wait_limit=wait_limit)

    async def leaders(self, topic):
        return self.topic_id, {0: Leader(self.leader)}

    async def ask(self, request, answer, broker, *, version=None):
        if isinstance(request, m.ListOffsetsRequest):
            start = m.ListOffsetsPartitionResponse(offset=10)
            return m.ListOffsetsResponse(topics=[m.ListOffsetsTopicResponse(name="orders", partitions=[start])])
        data = m.PartitionData(records=b"from %d" % broker)
        if broker != self.leader:
            data = m.PartitionData(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)
        elif not 10 <= request.topics[0].partitions[0].fetch_offset <= 20:
            data = m.PartitionData(error_code=ErrorCode.OFFSET_OUT_OF_RANGE, log_start_offset=-1)
        return m.FetchResponse(responses=[m.FetchableTopicResponse(topic="orders", partitions=[data])])


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(cursor_module, "_PAUSE", 0)
    return OnePartition()


async def test_reading_goes_on_at_the_new_leader(cluster):
    cluster.leader = 2
    start, data = await cluster.cursor().read_partition(PLACE, 12)
    assert (start, data.records) == (12, b"from 2")


async def test_a_partition_without_a_leader_gets_its_error_after_the_patience(cluster):
    cluster.leader = -1
    assert await cluster.cursor().read({PLACE: 12}) == {}
    _, data = await cluster.cursor(wait_limit=0).read_partition(PLACE, 12)
    assert data.error_code == ErrorCode.LEADER_NOT_AVAILABLE


async def test_deleted_records_are_skipped(cluster):
    start, data = await cluster.cursor().read_partition(PLACE, 3)
    assert (start, data.error_code) == (10, ErrorCode.NONE)
    assert not data.records


async def test_an_offset_behind_the_end_stays_an_error(cluster):
    start, data = await cluster.cursor().read_partition(PLACE, 30)
    assert (start, data.error_code) == (30, ErrorCode.OFFSET_OUT_OF_RANGE)


async def test_a_later_topic_of_the_same_name_is_not_read(cluster):
    cursor = cluster.cursor()
    cluster.leader = 2
    cluster.topic_id = UUID(int=2)
    with raises_code(ErrorCode.UNKNOWN_TOPIC_ID):
        await cursor.read_partition(PLACE, 12)
