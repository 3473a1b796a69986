"""`sprawl-admin`: what is asked, what is shown, and what the exit code says."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from click.testing import CliRunner, Result

from sprawl.admin import cli, options
from sprawl.admin.client_settings import Profiles, load
from sprawl.admin.commands import topic as topic_commands
from sprawl.admin.http_api import connection_to
from sprawl.admin.target import Target
from sprawl.base.contract.topics import DescribedPartition, NewTopic, TopicDescription
from sprawl.base.wire.client import UnsupportedError
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.layout import layout
from sprawl.operations.listings import describe_cluster, list_topics
from sprawl.operations.retries import refusal_of
from sprawl.operations.topics.topic_description import describe_topic
from sprawl.operations.topics.topics import create_topic, delete_topics
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    CreatableTopicResult,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeletableTopicResult,
    DeleteTopicsResponse,
    DescribeClusterBroker,
    DescribeClusterResponse,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
    MetadataRequest,
    MetadataResponse,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from tests.admin.session import Session

ID = UUID("00000000-0000-0000-0000-00000000002a")


def topic(name: str, *, internal: bool = False) -> MetadataResponseTopic:
    partitions = [
        MetadataResponsePartition(
            partition_index=index, leader_id=1, leader_epoch=3, replica_nodes=[1, 2], isr_nodes=[1]
        )
        for index in (1, 0)
    ]
    return MetadataResponseTopic(name=name, topic_id=ID, is_internal=internal, partitions=partitions)


async def test_a_cluster_is_described_by_its_brokers() -> None:
    brokers = [DescribeClusterBroker(broker_id=number, host="h", port=9092, rack=None) for number in (2, 1)]
    session = Session(DescribeClusterResponse(cluster_id="c", controller_id=2, brokers=brokers))
    found = await describe_cluster(session)  # type: ignore[arg-type]
    assert found.cluster_id == "c"
    assert [(one.id, one.controller) for one in found.brokers] == [(1, False), (2, True)]


async def test_topics_are_listed_by_name_and_internal_ones_only_on_request() -> None:
    answer = MetadataResponse(topics=[topic("b"), topic("a"), topic("__x", internal=True)])
    session = Session(answer)
    assert [one.name for one in await list_topics(session, internal=False)] == ["a", "b"]  # type: ignore[arg-type]
    assert len(await list_topics(session, internal=True)) == 3  # type: ignore[arg-type]
    (question, _) = session.asked
    assert isinstance(question, MetadataRequest)
    assert question.topics is None
    assert not question.allow_auto_topic_creation


async def test_a_topic_is_described_with_its_own_settings_only() -> None:
    settings = [
        DescribeConfigsResourceResult(name="retention.ms", value="5", config_source=1),
        DescribeConfigsResourceResult(name="segment.ms", value="6", config_source=5),
    ]
    parts = [
        DescribeTopicPartitionsResponsePartition(
            partition_index=index, leader_id=1, leader_epoch=3, replica_nodes=[1, 2], isr_nodes=[1]
        )
        for index in (0, 1)
    ]
    session = Session(
        DescribeTopicPartitionsResponse(
            topics=[DescribeTopicPartitionsResponseTopic(name="a", topic_id=ID, partitions=parts)]
        ),
        DescribeConfigsResponse(results=[DescribeConfigsResult(resource_name="a", configs=settings)]),
    )
    placed = await layout(session, "a")  # type: ignore[arg-type]
    found = await describe_topic(session, placed)  # type: ignore[arg-type]
    assert found.settings == {"retention.ms": "5"}
    assert [one.partition for one in placed] == [0, 1]
    assert placed[0].in_sync == (1,)


async def test_a_topic_is_described_by_metadata_if_the_broker_is_older() -> None:
    class OlderSession(Session):
        async def ask[R](self, message: Request, answer: type[R]) -> R:
            if answer is DescribeTopicPartitionsResponse:
                raise refusal_of(UnsupportedError("the broker does not support DescribeTopicPartitions"))
            return await super().ask(message, answer)

    settings = DescribeConfigsResponse(results=[DescribeConfigsResult(resource_name="a")])
    session = OlderSession(MetadataResponse(topics=[topic("a")]), settings)
    described = await layout(session, "a")  # type: ignore[arg-type]
    assert [(partition.partition, partition.leader) for partition in described] == [(0, 1), (1, 1)]
    question = session.asked[0]
    assert isinstance(question, MetadataRequest)
    assert not question.allow_auto_topic_creation


async def test_an_unknown_topic_is_refused_by_name() -> None:
    unknown = DescribeTopicPartitionsResponseTopic(name="a", error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    session = Session(DescribeTopicPartitionsResponse(topics=[unknown]))
    with pytest.raises(ClusterRefusedError, match="a: UNKNOWN_TOPIC_OR_PARTITION"):
        await layout(session, "a")  # type: ignore[arg-type]


async def test_a_topic_is_created_with_its_settings() -> None:
    made = CreatableTopicResult(name="a", topic_id=ID, num_partitions=6, replication_factor=1)
    session = Session(CreateTopicsResponse(topics=[made]))
    wanted = NewTopic("a", 6, settings={"retention.ms": "5"})
    assert (await create_topic(session, wanted)).partitions == 6  # type: ignore[arg-type]
    (question,) = session.asked
    assert isinstance(question, CreateTopicsRequest)
    assert [(one.name, one.value) for one in question.topics[0].configs] == [("retention.ms", "5")]


async def test_a_refusal_carries_the_brokers_words() -> None:
    result = CreatableTopicResult(name="a", error_code=ErrorCode.TOPIC_ALREADY_EXISTS, error_message="it is there")
    with pytest.raises(ClusterRefusedError, match="a: TOPIC_ALREADY_EXISTS: it is there"):
        await create_topic(Session(CreateTopicsResponse(topics=[result])), NewTopic("a"))  # type: ignore[arg-type]


async def test_deleting_topics_names_each_topic_that_failed() -> None:
    results = [
        DeletableTopicResult(name="a"),
        DeletableTopicResult(name="b", error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, error_message=None),
    ]
    with pytest.raises(ClusterRefusedError, match="^deleted a, but not b: UNKNOWN_TOPIC_OR_PARTITION$"):
        await delete_topics(Session(DeleteTopicsResponse(responses=results)), ["a", "b"])  # type: ignore[arg-type]


def admin(*arguments: str) -> Result:
    return CliRunner().invoke(cli.app, list(arguments))


@pytest.mark.parametrize(
    "command", ["cluster describe", "topic list", "topic create", "topic describe", "topic delete"]
)
def test_every_command_explains_itself_with_an_example(command: str) -> None:
    result = admin(*command.split(), "--help")
    assert result.exit_code == 0
    assert f"sprawl-admin {command}" in result.stdout


def test_no_broker_is_exit_code_5(refused_addresses: list[str]) -> None:
    result = admin("topic", "list", "--bootstrap", ",".join(refused_addresses), "--timeout", "2")
    assert result.exit_code == 5
    assert all(address in result.stderr for address in refused_addresses)


@pytest.mark.parametrize(
    "arguments",
    [
        ["topic", "list", "-b", "nowhere"],
        ["topic", "list", "-b", "a:99999"],
        ["topic", "create", "x", "--set", "novalue"],
    ],
)
def test_wrong_usage_is_exit_code_2(arguments: list[str]) -> None:
    assert admin(*arguments).exit_code == 2


@pytest.fixture
def answers(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """Replaces the cluster's answers."""
    given: dict[str, Any] = {}
    for module in (topic_commands, options):
        monkeypatch.setattr(module, "run", lambda target, work: given["answer"])
    return given


def test_tables_for_people_and_json_for_programs(answers: dict[str, Any]) -> None:
    answers["answer"] = [{"topic": "words", "partitions": 4}]
    assert admin("topic", "list", "-o", "table").stdout.split() == ["TOPIC", "PARTITIONS", "words", "4"]
    assert json.loads(admin("topic", "list", "-o", "json").stdout) == answers["answer"]
    assert json.loads(admin("topic", "list").stdout) == answers["answer"], "nobody looks: a program reads"
    assert admin("topic", "list", "-o", "yaml").stdout == "- topic: words\n  partitions: 4\n"
    assert admin("topic", "list", "-o", "csv").stdout == "topic,partitions\nwords,4\n"
    assert admin("topic", "list", "-o", "name").stdout == "words\n"
    partition = DescribedPartition(id=0, leader=1, epoch=0, replicas=(1, 2), in_sync=(1,), start=0, end=0)
    answers["answer"] = TopicDescription(name="words", id=ID, settings={"a": "b"}, partitions=[partition])
    said = admin("topic", "describe", "words", "-o", "table").stdout
    assert "settings: a=b" in said
    assert "1,2" in said
    answers["answer"] = []
    assert admin("topic", "list", "-o", "table").stdout == "no results\n"


def test_a_change_is_told_in_the_format_that_was_asked_for(answers: dict[str, Any]) -> None:
    answers["answer"] = None
    plain = admin("topic", "delete", "a", "b", "--yes")
    assert (plain.stdout, plain.stderr) == ("deleted a, b\n", "")
    asked = admin("topic", "delete", "a", "b", "--yes", "-o", "json")
    assert json.loads(asked.stdout) == [{"name": "a"}, {"name": "b"}]
    assert asked.stderr == "deleted a, b\n"


def test_unreadable_home_directory_has_no_profiles(monkeypatch: pytest.MonkeyPatch) -> None:
    def denied(_: Path) -> bool:
        raise PermissionError("Permission denied")

    monkeypatch.setattr(Path, "exists", denied)
    assert load(Path("/home/alice/.config/sprawl/profiles.toml")) == Profiles()


def test_an_http_address_may_be_copied_from_a_browser() -> None:
    found = connection_to(Target((), 1.0), "http://localhost:8080/", 1.0)
    assert (found.host, found.port) == ("localhost", 8080)
