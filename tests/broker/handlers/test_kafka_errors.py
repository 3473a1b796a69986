"""Requests about missing or unnamed topics and groups get Kafka's error codes and standard phrases."""

from uuid import UUID

import pytest

from sprawl.base.security.logins import ConnectionLogin, LoginPhase
from sprawl.base.wire.dispatch import Hangup
from sprawl.operations.errors import ClusterRefusedError
from sprawl_protocol import messages as m
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.handlers.access_world import ROOT, codes, filled, guarded_broker

MISSING_TOPIC = "This server does not host this topic-partition. "
TOPIC_RESOURCE = {"resources": [{"resource_type": 2, "resource_name": "absent"}]}


@pytest.fixture
def broker():
    with guarded_broker(offsets_topic_num_partitions="1") as broker:
        topic = {"name": "orders", "num_partitions": 1, "replication_factor": 1}
        broker.do(filled(m.CreateTopicsRequest, {"topics": [topic], "timeout_ms": 10_000}))
        broker.do(m.FindCoordinatorRequest(coordinator_keys=["absent"]))
        broker.do(filled(m.OffsetFetchRequest, {"groups": [{"group_id": "absent"}]}))
        yield broker


def test_message_for_a_missing_topic_or_group_begins_with_the_standard_phrase(broker):
    for kind, fields, phrase in [
        (m.DeleteTopicsRequest, {"topics": [{"name": "absent"}]}, MISSING_TOPIC),
        (m.DeleteTopicsRequest, {"topics": [{"topic_id": UUID(int=7)}]}, "This server does not host this topic ID."),
        (m.CreatePartitionsRequest, {"topics": [{"name": "absent", "count": 2}]}, MISSING_TOPIC),
        (m.DescribeConfigsRequest, TOPIC_RESOURCE, MISSING_TOPIC),
        (m.IncrementalAlterConfigsRequest, TOPIC_RESOURCE, MISSING_TOPIC),
        (m.DescribeProducersRequest, {"topics": [{"name": "absent", "partition_indexes": [0]}]}, MISSING_TOPIC),
        (m.ElectLeadersRequest, {"topic_partitions": [{"topic": "absent", "partitions": [0]}]}, MISSING_TOPIC),
        (m.DeleteGroupsRequest, {"groups_names": ["absent"]}, "The group id does not exist."),
        (m.ConsumerGroupDescribeRequest, {"group_ids": ["absent"]}, "Group absent not found."),
    ]:
        response = repr(broker.ask(ROOT, filled(kind, fields))).replace('"', "'")
        assert f"error_message='{phrase}" in response


def test_admin_tool_omits_the_standard_phrase():
    error = ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "Topic 'absent' does not exist.")
    assert ClusterRefusedError.of("absent", error.code, error.standard_message).reason == error.message


def test_describing_an_empty_group_id_is_invalid(broker):
    for kind in (m.ConsumerGroupDescribeRequest, m.ShareGroupDescribeRequest, m.StreamsGroupDescribeRequest):
        assert codes(broker.ask(ROOT, kind(group_ids=[""]))) == {ErrorCode.INVALID_GROUP_ID}


def test_error_for_an_unnamed_topic_depends_on_whether_the_version_has_topic_ids(broker):
    fetch = filled(m.FetchRequest, {"topics": [{"partitions": [{}]}]})
    produce = filled(m.ProduceRequest, {"acks": 1, "timeout_ms": 1000, "topic_data": [{"partition_data": [{}]}]})
    for request in (fetch, produce):
        assert codes(broker.ask(ROOT, request, 12)) - {0} == {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}
        assert codes(broker.ask(ROOT, request, 13)) - {0} == {ErrorCode.UNKNOWN_TOPIC_ID}
        assert codes(broker.ask("stranger", request, 12)) - {0} == {ErrorCode.TOPIC_AUTHORIZATION_FAILED}
        assert codes(broker.ask("stranger", request, 13)) - {0} == {ErrorCode.UNKNOWN_TOPIC_ID}


def test_offset_fetch_lists_unknown_topic_ids_last(broker):
    topic_ids = [UUID(int=7), broker.services.image().topics["orders"].id]
    topics = [{"topic_id": topic_id, "partition_indexes": [0]} for topic_id in topic_ids]
    response = broker.ask(ROOT, filled(m.OffsetFetchRequest, {"groups": [{"group_id": "g", "topics": topics}]}))
    assert [topic.topic_id for topic in response.groups[0].topics] == topic_ids[::-1]


@pytest.mark.parametrize(("tags", "error"), [("a,,b", ErrorCode.INVALID_CONFIG), ("a,b", 0), ("", 0)])
def test_rack_tags_must_have_names(broker, tags, error):
    config = {"name": "streams.rack.aware.assignment.tags", "value": tags}
    resource = {"resource_type": 32, "resource_name": "g", "configs": [config]}
    assert codes(broker.ask(ROOT, filled(m.IncrementalAlterConfigsRequest, {"resources": [resource]}))) == {error}


def test_api_versions_during_sasl_gets_an_error_before_the_connection_closes(broker):
    connection = broker.connection(ROOT)
    connection.login = ConnectionLogin()
    connection.login.phase = LoginPhase.EXCHANGE
    with pytest.raises(Hangup) as raised:
        broker.ask(connection, m.ApiVersionsRequest(), 0)
    assert raised.value.answer.error_code == ErrorCode.ILLEGAL_SASL_STATE
