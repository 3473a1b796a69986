"""A repair reads only intact records from other replicas."""

from unittest.mock import AsyncMock, Mock

import pytest

from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.replica_reader import ReplicaReader
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import FetchableTopicResponse, FetchResponse, PartitionData
from tests.broker.partitions.building import image, partition
from tests.broker.partitions.following import single_records


def response(records, error=ErrorCode.NONE):
    data = PartitionData(error_code=error, records=records)
    return FetchResponse(responses=[FetchableTopicResponse(partitions=[data])])


@pytest.mark.parametrize(
    "unusable",
    [
        ClientError("connection closed"),
        FetchResponse(),
        response(b""),
        response(single_records(5), ErrorCode.KAFKA_STORAGE_ERROR),
        response(single_records(5)[:-1] + b"y"),
        response(single_records(5, 5)),
    ],
    ids=["unreachable", "no partition", "no records", "error", "wrong checksum", "repeated offset"],
)
async def test_unusable_response_is_replaced_by_that_of_the_next_replica(tmp_path, unusable):
    peers = Mock(request=AsyncMock(side_effect=[unusable, response(single_records(4, 5, 6))]))
    brokers = {node_id: Mock(active=node_id != 2) for node_id in (1, 2, 3, 4)}
    metadata = Mock(brokers=brokers, partition=lambda *_: image(3, (1, 2, 3, 4)))

    async with partition(tmp_path) as damaged:
        read = await ReplicaReader(1, peers, lambda: metadata).read(damaged, 5, 1000)

    assert (b"".join(read.buffers), read.next_offset) == (single_records(5, 6), 7)
    assert [call.args[0] for call in peers.request.call_args_list] == [3, 4]
