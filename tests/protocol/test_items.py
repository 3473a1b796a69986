"""Every request can build an error response, with a top-level code or one code per item."""

from __future__ import annotations

from random import Random
from uuid import UUID

import pytest

from sprawl_protocol.items import can_refuse
from sprawl_protocol.messages import (
    REQUESTS,
    DeleteTopicsRequest,
    DeleteTopicState,
    FetchPartition,
    FetchRequest,
    FetchTopic,
    FindCoordinatorRequest,
    OffsetFetchRequest,
    PartitionProduceData,
    ProduceRequest,
    TopicPartitionIndexes,
    TopicProduceData,
)
from tools.fuzz.arbitrary_messages import message, versions_of

CODE = 42


@pytest.mark.parametrize("kind", [pytest.param(each, id=each.__name__) for each in REQUESTS.values()])
def test_error_response_is_encodable_in_every_version(kind):
    for version in versions_of(kind):
        request = message(Random(version), kind, version)
        response = request.error_response(version, CODE, "because")
        if response is not None:
            sent = response.encode(version)
            assert type(response).parse(sent, version).encode(version) == sent


def test_only_metadata_and_describe_log_dirs_have_versions_without_an_error_field():
    cannot = {kind.__name__ for kind in REQUESTS.values() if not can_refuse(kind)}
    assert cannot == {"MetadataRequest", "DescribeLogDirsRequest"}


def test_produce_error_response_covers_each_partition():
    partitions = [PartitionProduceData(index=index) for index in (3, 5)]
    request = ProduceRequest(acks=1, topic_data=[TopicProduceData(name="t", partition_data=partitions)])
    (topic,) = request.error_response(9, CODE).responses
    found = [(each.index, each.error_code, each.base_offset) for each in topic.partition_responses]
    assert (topic.name, found) == ("t", [(3, CODE, -1), (5, CODE, -1)])


def test_produce_with_acks_0_has_no_error_response():
    assert ProduceRequest(acks=0).error_response(9, CODE) is None


@pytest.mark.parametrize(("version", "whole"), [(6, 0), (7, CODE), (13, CODE)])
def test_fetch_error_is_per_partition_in_versions_without_a_top_level_code(version, whole):
    request = FetchRequest(topics=[FetchTopic(topic="t", partitions=[FetchPartition(partition=2)])])
    response = request.error_response(version, CODE)
    by_partition = [
        (each.partition_index, each.error_code) for topic in response.responses for each in topic.partitions
    ]
    assert (response.error_code, by_partition) == (whole, [] if whole else [(2, CODE)])


def test_delete_topics_error_echoes_the_requested_names_and_ids():
    topic_id = UUID(int=7)
    by_id = DeleteTopicsRequest(topics=[DeleteTopicState(name=None, topic_id=topic_id)]).error_response(6, CODE, "no")
    assert [(each.name, each.topic_id, each.error_message) for each in by_id.responses] == [(None, topic_id, "no")]
    by_name = DeleteTopicsRequest(topic_names=["a", "b"]).error_response(5, CODE)
    assert [(each.name, each.error_code) for each in by_name.responses] == [("a", CODE), ("b", CODE)]


def test_offset_fetch_error_is_per_partition_only_in_version_1():
    request = OffsetFetchRequest(group_id="g", topics=[TopicPartitionIndexes(name="t", partition_indexes=[1])])
    (topic,) = request.error_response(1, CODE).topics
    assert [(each.partition_index, each.error_code, each.committed_offset) for each in topic.partitions] == [
        (1, 42, -1)
    ]
    assert request.error_response(2, CODE).error_code == CODE


def test_find_coordinator_error_has_no_address():
    old = FindCoordinatorRequest(key="g").error_response(3, CODE)
    assert (old.error_code, old.node_id, old.port) == (CODE, -1, -1)
    (new,) = FindCoordinatorRequest(coordinator_keys=["g"]).error_response(4, CODE).coordinators
    assert (new.key, new.error_code, new.node_id, new.port) == ("g", CODE, -1, -1)
