"""DescribeConfigs, AlterConfigs, IncrementalAlterConfigs, ListConfigResources in every version."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from typing import Any

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.security.access import ANONYMOUS, Operation
from sprawl.base.wire.dispatch import RequestContext, response_of
from sprawl.cluster.controller.config_changes import ConfigOperation
from sprawl.cluster.controller.config_descriptions import ConfigSource
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AlterableConfig,
    AlterConfigsRequest,
    AlterConfigsResource,
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    ListConfigResourcesRequest,
)
from tests.broker.handlers.metadata_node import Served, serve
from tests.broker.handlers.wired import versions_of

SET, DELETE, APPEND, SUBTRACT = ConfigOperation


async def describe(
    served: Served, kind: int, name: str, keys: list[str] | None = None, version: int = 4, synonyms: bool = True
) -> Any:
    asked = [DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=keys)]
    request = DescribeConfigsRequest(resources=asked, include_synonyms=synonyms)
    if version >= 3:
        request.include_documentation = True
    return (await served.ask(request, version)).results[0]


async def entries(served: Served, kind: int, name: str, version: int = 4) -> dict[str, Any]:
    found = await describe(served, kind, name, version=version)
    assert found.error_code == 0, found.error_message
    return {each.name: each for each in found.configs}


async def change(
    served: Served, kind: int, name: str, *changes: tuple[str, int, str | None], validate_only: bool = False
) -> tuple[int, str]:
    configs = [
        IncrementalAlterConfigsRequestAlterableConfig(name=key, config_operation=operation, value=value)
        for key, operation, value in changes
    ]
    resource = IncrementalAlterConfigsRequestAlterConfigsResource(
        resource_type=kind, resource_name=name, configs=configs
    )
    request = IncrementalAlterConfigsRequest(resources=[resource], validate_only=validate_only)
    (answer,) = (await served.ask(request)).responses
    assert (answer.resource_type, answer.resource_name) == (kind, name)
    assert bool(answer.error_message) == bool(answer.error_code)
    return answer.error_code, answer.error_message or ""


@pytest.mark.parametrize("version", versions_of(DescribeConfigsRequest))
def test_describe_configs_returns_topic_values_sources_and_synonyms(version: int) -> None:
    async def run(served: Served) -> None:
        await served.member.create("topic")
        found = await entries(served, ConfigKind.TOPIC, "topic", version)
        retention = found["retention.ms"]
        assert (retention.value, retention.config_source, retention.read_only) == ("604800000", 5, False)
        assert retention.synonyms == [], "log.retention.ms has no default of its own"
        in_sync = found["min.insync.replicas"]
        assert [(each.name, each.value, each.source) for each in in_sync.synonyms] == [
            ("min.insync.replicas", "1", ConfigSource.DYNAMIC_DEFAULT_BROKER),
            ("min.insync.replicas", "1", ConfigSource.DEFAULT),
        ]
        assert found["sprawl.durability"].value == "fsync"
        assert "internal.segment.bytes" not in found
        if version >= 3:
            assert retention.config_type == 5
            assert retention.documentation
        some = await describe(served, ConfigKind.TOPIC, "topic", ["retention.ms", "no.such"], version, synonyms=False)
        assert [(each.name, each.synonyms) for each in some.configs] == [("retention.ms", [])]

    serve(run)


@pytest.mark.parametrize("version", versions_of(DescribeConfigsRequest))
def test_the_settings_of_many_topics_are_encoded_before_the_response_is_framed(version: int) -> None:
    async def run(served: Served) -> None:
        await served.member.create("topic")
        asked = [DescribeConfigsResource(resource_type=2, resource_name=name) for name in ("topic", *["none"] * 130)]
        context = RequestContext(version, "client", "127.0.0.1", ANONYMOUS, "PLAINTEXT", 1)
        handler = served.routes[ApiKey.DESCRIBE_CONFIGS]
        answer: Any = await response_of(
            handler(context, DescribeConfigsRequest(resources=asked, include_synonyms=True))
        )
        answer.throttle_time_ms = 7
        answer.results[0].configs = []  # which must not be read again
        plain = DescribeConfigsResponse.parse(answer.encode(version), version)
        assert [len(each.configs) > 20 for each in plain.results] == [True, *[False] * 130]
        assert plain.throttle_time_ms == 7
        assert b"".join(answer.framed(version, 9)) == b"".join(plain.framed(version, 9))

    serve(run)


def test_topic_config_source_follows_the_precedence_order() -> None:
    async def run(served: Served) -> None:
        await served.member.create("topic")
        assert (await change(served, 4, "", ("log.retention.ms", SET, "3000")))[0] == 0
        assert (await change(served, 4, "1", ("log.retention.ms", SET, "4000")))[0] == 0
        assert (await change(served, 2, "topic", ("retention.ms", SET, "5000")))[0] == 0
        retention = (await entries(served, ConfigKind.TOPIC, "topic"))["retention.ms"]
        assert retention.value == "5000"
        assert [(each.name, each.value, each.source) for each in retention.synonyms] == [
            ("retention.ms", "5000", ConfigSource.TOPIC),
            ("log.retention.ms", "4000", ConfigSource.DYNAMIC_BROKER),
            ("log.retention.ms", "3000", ConfigSource.DYNAMIC_DEFAULT_BROKER),
            ("log.retention.minutes", "60", ConfigSource.STATIC_BROKER),
            ("log.retention.hours", "168", ConfigSource.DEFAULT),
        ]
        assert (await change(served, 2, "topic", ("retention.ms", DELETE, None)))[0] == 0
        retention = (await entries(served, ConfigKind.TOPIC, "topic"))["retention.ms"]
        assert (retention.value, retention.config_source) == ("4000", ConfigSource.DYNAMIC_BROKER)
        image = served.member.quorum.image
        assert served.member.settings.topic(image, "topic").retention_ms == 4000, "and it acts"

    serve(run, {"log.retention.minutes": "60"})


def test_describe_configs_returns_broker_and_cluster_default_configs() -> None:
    async def run(served: Served) -> None:
        found = await entries(served, ConfigKind.BROKER, "1")
        assert (found["num.partitions"].value, found["num.partitions"].config_source) == ("7", 4)
        assert found["num.partitions"].read_only
        assert not found["log.retention.ms"].read_only
        assert found["controller.quorum.fetch.timeout.ms"].value == "2000", "keys without effect have Kafka's defaults"
        assert (found["node.id"].value, found["broker.id"].value) == ("1", "1")
        always = {"min.insync.replicas": "1"}
        assert {name: each.value for name, each in (await entries(served, 4, "")).items()} == always
        await change(served, 4, "", ("log.retention.ms", SET, "3000"))
        found = await entries(served, ConfigKind.BROKER, "")
        assert {name: each.value for name, each in found.items()} == {"log.retention.ms": "3000", **always}

    serve(run, {"num.partitions": "7"})


@pytest.mark.parametrize(
    ("kind", "name", "code"),
    [
        (2, "missing", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (2, "no topic", ErrorCode.INVALID_TOPIC_EXCEPTION),
        (4, "2", ErrorCode.INVALID_REQUEST),
        (4, "one", ErrorCode.INVALID_REQUEST),
        (8, "", ErrorCode.INVALID_REQUEST),
        (16, "", ErrorCode.INVALID_REQUEST),
        (32, "", ErrorCode.INVALID_REQUEST),
        (3, "x", ErrorCode.INVALID_REQUEST),
    ],
)
def test_describe_configs_rejects_an_invalid_resource(kind: int, name: str, code: ErrorCode) -> None:
    async def run(served: Served) -> None:
        found = await describe(served, kind, name)
        assert (found.error_code, bool(found.error_message), found.configs) == (code, True, [])

    serve(run)


def test_groups_and_client_metrics_have_settings() -> None:
    async def run(served: Served) -> None:
        assert (await change(served, 32, "readers", ("consumer.session.timeout.ms", SET, "50000")))[0] == 0
        assert (await change(served, 16, "sub", ("interval.ms", SET, "1000"), ("metrics", APPEND, "a,b")))[0] == 0
        code, told = await change(served, 32, "readers", ("consumer.session.timeout.ms", SET, "90000"))
        assert (code, "group.consumer.max.session.timeout.ms (60000)" in told) == (ErrorCode.INVALID_CONFIG, True)
        session = (await entries(served, 32, "readers"))["consumer.session.timeout.ms"]
        assert (session.value, session.config_source) == ("50000", ConfigSource.GROUP)
        found = await entries(served, 16, "sub")
        assert (found["metrics"].value, found["metrics"].config_source) == ("a,b", ConfigSource.CLIENT_METRICS)
        assert (await change(served, 32, "readers", ("no.such", SET, "1")))[0] == ErrorCode.INVALID_CONFIG

    serve(run)


def test_internal_settings_are_described_once_they_are_set() -> None:
    async def run(served: Served) -> None:
        await served.member.create("topic")
        for kind, name, key in (
            (2, "topic", "internal.segment.bytes"),
            (4, "1", "leader.replication.throttled.rate"),
            (32, "g", "streams.task.offset.interval.ms"),
        ):
            assert key not in await entries(served, kind, name)
            assert (await change(served, kind, name, (key, SET, "70000")))[0] == 0
            found = (await entries(served, kind, name))[key]
            assert (found.value, found.read_only) == ("70000", False)

    serve(run)


def test_the_certificate_of_a_listener_can_be_changed_on_its_broker() -> None:
    key = "listener.name.external.ssl.keystore.location"

    async def run(served: Served) -> None:
        assert (await change(served, 4, "1", (key, SET, "/etc/tls/new.pem")))[0] == 0
        assert (await entries(served, 4, "1"))[key].value == "/etc/tls/new.pem"
        secret = "listener.name.external.ssl.keystore.password"
        assert (await change(served, 4, "1", (secret, SET, "secret")))[0] == 0
        assert (await entries(served, 4, "1"))[secret].value is None
        code, told = await change(served, 4, "", (key, SET, "/etc/tls/new.pem"))
        assert (code, "default cluster level" in told) == (ErrorCode.INVALID_REQUEST, True)

    serve(run)


REFUSED: list[tuple[int, str, tuple[str, int, str | None], ErrorCode, str]] = [
    (2, "topic", ("retention.ms", SET, "soon"), ErrorCode.INVALID_CONFIG, "retention.ms"),
    (2, "topic", ("retention.ms", APPEND, "1"), ErrorCode.INVALID_CONFIG, "not LIST"),
    (2, "topic", ("no.such", SET, "1"), ErrorCode.INVALID_CONFIG, "no.such"),
    (2, "topic", ("cleanup.policy", APPEND, "shred"), ErrorCode.INVALID_CONFIG, "cleanup.policy"),
    (2, "topic", ("retention.ms", SET, None), ErrorCode.INVALID_REQUEST, "Null value"),
    (2, "topic", ("retention.ms", 9, "1"), ErrorCode.INVALID_REQUEST, "operation 9"),
    (2, "missing", ("retention.ms", SET, "1"), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "missing"),
    (4, "9", ("log.retention.ms", SET, "1"), ErrorCode.INVALID_REQUEST, "Broker '9' does not exist"),
    (4, "", ("num.partitions", SET, "3"), ErrorCode.INVALID_REQUEST, "dynamically: [num.partitions]"),
    (4, "", ("log.retention.ms", SET, "x"), ErrorCode.INVALID_CONFIG, "log.retention.ms"),
    (4, "", ("sprawl.no.such", SET, "x"), ErrorCode.INVALID_CONFIG, "sprawl.no.such"),
    (4, "", ("num.io.threads", SET, "x"), ErrorCode.INVALID_CONFIG, "num.io.threads"),
    (4, "", ("max.connections", SET, "0"), ErrorCode.INVALID_CONFIG, "no client could connect"),
    (4, "", ("listener.name.plaintext.max.connections", SET, "0"), ErrorCode.INVALID_CONFIG, "no client could"),
    (4, "1", ("max.connections.per.ip", SET, "0"), ErrorCode.INVALID_CONFIG, "allows some addresses"),
    (4, "", ("ssl.keystore.location", SET, "x"), ErrorCode.INVALID_REQUEST, "in the broker's startup configuration"),
    (4, "1", ("min.insync.replicas", SET, "2"), ErrorCode.INVALID_CONFIG, "the same on all brokers"),
    (16, "sub", ("no.such", SET, "x"), ErrorCode.INVALID_REQUEST, "no.such"),
    (16, "", ("interval.ms", SET, "1000"), ErrorCode.INVALID_REQUEST, "needs a name"),
    (3, "", ("no.such", SET, "x"), ErrorCode.INVALID_REQUEST, "resource type 3"),
]


@pytest.mark.parametrize(("kind", "name", "asked", "code", "told"), REFUSED)
def test_invalid_config_change_is_rejected_and_not_stored(
    kind: int, name: str, asked: tuple[str, int, str | None], code: ErrorCode, told: str
) -> None:
    async def run(served: Served) -> None:
        await served.member.create("topic")
        before = served.member.quorum.image
        found, message = await change(served, kind, name, asked)
        assert (found, told in message) == (code, True), message
        assert served.member.quorum.image.configs == before.configs

    serve(run)


def test_kafka_config_without_effect_is_accepted_and_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def run(served: Served) -> None:
        assert (await change(served, 4, "", ("num.io.threads", SET, "16")))[0] == 0
        assert (await change(served, 4, "1", ("metric.reporters", APPEND, "x.Y")))[0] == 0
        assert (await change(served, 4, "1", ("sasl.kerberos.min.time.before.relogin", SET, "58000")))[0] == 0
        found = await entries(served, ConfigKind.BROKER, "1")
        threads = found["num.io.threads"]
        assert (threads.value, threads.config_source, threads.read_only) == ("16", 3, False)
        assert found["metric.reporters"].value == "org.apache.kafka.common.metrics.JmxReporter,x.Y"
        assert (await change(served, 32, "g", ("streams.num.warmup.replicas", SET, "5")))[0] == 0
        assert (await entries(served, 32, "g"))["streams.num.warmup.replicas"].value == "5"
        code, told = await change(served, 32, "g", ("streams.num.warmup.replicas", SET, "25"))
        assert (code, "must be less than or equal to 20" in told) == (ErrorCode.INVALID_CONFIG, True)
        await served.member.create("__consumer_offsets")
        assert (await change(served, 2, "__consumer_offsets", ("retention.ms", SET, "1")))[0] == 0
        assert (await entries(served, 2, "__consumer_offsets"))["retention.ms"].value == "1", "as it was set"

    serve(run)
    named = [record.getMessage() for record in caplog.records if "has no effect" in record.getMessage()]
    expected = ("num.io.threads", "metric", "relogin", "warmup", "retention.ms")
    assert [name in told for name, told in zip(expected, named, strict=True)]


def test_append_beyond_the_maximum_string_length_is_rejected() -> None:
    async def run(served: Served) -> None:
        await served.member.create("topic")
        for first, code in ((0, 0), (4000, ErrorCode.INVALID_CONFIG)):
            some = ",".join(f"{partition}:1" for partition in range(first, first + 4000))
            found, told = await change(served, 2, "topic", ("leader.replication.throttled.replicas", APPEND, some))
            assert (found, "32767 bytes" in told) == (code, bool(code))
        assert await entries(served, ConfigKind.TOPIC, "topic", version=1)

    serve(run)


@pytest.mark.parametrize("broker", ["", "1"])
def test_unknown_broker_config_is_stored_and_described_as_sensitive(broker: str) -> None:
    """Kafka has them for plug-ins. kafkajs' own tests set `cleanup.policy` on a broker."""

    async def run(served: Served) -> None:
        assert (await change(served, 4, broker, ("cleanup.policy", SET, "delete")))[0] == 0
        found = (await entries(served, ConfigKind.BROKER, broker))["cleanup.policy"]
        source = ConfigSource.DYNAMIC_BROKER if broker else ConfigSource.DYNAMIC_DEFAULT_BROKER
        assert (found.value, found.is_sensitive, found.read_only, found.config_source) == (None, True, True, source)
        assert (await change(served, 4, broker, ("cleanup.policy", DELETE, None)))[0] == 0
        assert "cleanup.policy" not in await entries(served, ConfigKind.BROKER, broker)

    serve(run)


def test_group_configs_default_to_the_broker_configs() -> None:
    async def run(served: Served) -> None:
        code, told = await change(served, 32, "readers", ("consumer.session.timeout.ms", SET, "90000"))
        assert (code, "group.consumer.max.session.timeout.ms (60000)" in told) == (ErrorCode.INVALID_CONFIG, True)
        session = (await entries(served, 32, "readers"))["consumer.session.timeout.ms"]
        assert (session.value, session.config_source) == ("50000", ConfigSource.STATIC_BROKER)
        assert [(each.name, each.value) for each in session.synonyms] == [
            ("group.consumer.session.timeout.ms", "50000"),
            ("group.consumer.session.timeout.ms", "45000"),
        ]

    serve(run, {"group.consumer.session.timeout.ms": "50000"})


def test_invalid_group_config_error_starts_with_kafkas_message() -> None:
    async def run(served: Served) -> None:
        for setting, value, words in (
            ("streams.session.timeout.ms", "1", "must be in the range 45000 to 60000 inclusive."),
            ("consumer.heartbeat.interval.ms", "1", "must be in the range 5000 to 15000 inclusive."),
            ("streams.num.standby.replicas", "3", "must be less than or equal to 2"),
            ("streams.task.offset.interval.ms", "1", "must be greater than or equal to 15000"),
        ):
            code, told = await change(served, 32, "readers", (setting, SET, value))
            assert (code, told[: len(setting) + 1 + len(words)]) == (ErrorCode.INVALID_CONFIG, f"{setting} {words}")

    serve(run)


def test_list_config_supports_append_and_subtract() -> None:
    async def run(served: Served) -> None:
        await served.member.create("topic")

        async def value() -> Any:
            return (await entries(served, 2, "topic"))["leader.replication.throttled.replicas"].value

        key = "leader.replication.throttled.replicas"
        await change(served, 2, "topic", (key, APPEND, "0:1,1:2"))
        await change(served, 2, "topic", (key, APPEND, "1:2,2:3"))
        assert await value() == "0:1,1:2,2:3"
        await change(served, 2, "topic", (key, SUBTRACT, "1:2"))
        assert await value() == "0:1,2:3"
        await change(served, 2, "topic", ("cleanup.policy", SUBTRACT, "delete"))
        assert (await entries(served, 2, "topic"))["cleanup.policy"].value == "", "from the default"

    serve(run)


def test_config_that_conflicts_with_an_existing_one_is_rejected() -> None:
    async def run(served: Served) -> None:
        await served.member.create("topic")
        assert (await change(served, 2, "topic", ("max.compaction.lag.ms", SET, "10")))[0] == 0
        code, message = await change(served, 2, "topic", ("min.compaction.lag.ms", SET, "20"))
        assert (code, "max.compaction.lag.ms" in message) == (ErrorCode.INVALID_CONFIG, True)

    serve(run)


def test_validate_only_does_not_alter_configs() -> None:
    async def run(served: Served) -> None:
        await served.member.create("topic")
        assert (await change(served, 2, "topic", ("retention.ms", SET, "1"), validate_only=True))[0] == 0
        assert not served.member.quorum.image.config(ConfigKind.TOPIC, "topic")

    serve(run)


@pytest.mark.parametrize("version", versions_of(AlterConfigsRequest))
def test_alter_configs_replaces_everything(version: int) -> None:
    async def run(served: Served) -> None:
        await served.member.create("topic")
        await change(served, 2, "topic", ("retention.ms", SET, "1"), ("segment.ms", SET, "2"))

        async def replace(*configs: tuple[str, str | None], name: str = "topic", validate_only: bool = False) -> int:
            wanted = [AlterableConfig(name=key, value=value) for key, value in configs]
            resource = AlterConfigsResource(resource_type=2, resource_name=name, configs=wanted)
            request = AlterConfigsRequest(resources=[resource], validate_only=validate_only)
            return int((await served.ask(request, version)).responses[0].error_code)

        assert await replace(("segment.ms", "soon")) == ErrorCode.INVALID_CONFIG
        assert await replace(("segment.ms", None)) == ErrorCode.INVALID_REQUEST
        assert await replace(("segment.ms", "3"), ("segment.ms", "4")) == ErrorCode.INVALID_REQUEST
        assert await replace(name="missing") == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert await replace(("segment.ms", "3"), validate_only=True) == 0
        assert dict(served.member.quorum.image.config(ConfigKind.TOPIC, "topic")) == {
            "retention.ms": "1",
            "segment.ms": "2",
        }
        assert await replace(("segment.ms", "3")) == 0
        assert dict(served.member.quorum.image.config(ConfigKind.TOPIC, "topic")) == {"segment.ms": "3"}

    serve(run)


@pytest.mark.parametrize("version", versions_of(IncrementalAlterConfigsRequest))
def test_incremental_alter_configs_returns_a_result_per_resource(version: int) -> None:
    async def run(served: Served) -> None:
        await served.member.create("good", "theirs")
        served.access.forbidden = {(Operation.ALTER_CONFIGS, "theirs")}

        def resource(name: str) -> IncrementalAlterConfigsRequestAlterConfigsResource:
            configs = [
                IncrementalAlterConfigsRequestAlterableConfig(name="retention.ms", config_operation=0, value="9")
            ]
            return IncrementalAlterConfigsRequestAlterConfigsResource(
                resource_type=2, resource_name=name, configs=configs
            )

        names = ["twice", "good", "theirs", "missing", "twice"]
        request = IncrementalAlterConfigsRequest(resources=[resource(name) for name in names])
        answer = await served.ask(request, version)
        assert [(each.resource_name, each.error_code) for each in answer.responses] == [
            ("twice", ErrorCode.INVALID_REQUEST),
            ("good", 0),
            ("theirs", ErrorCode.TOPIC_AUTHORIZATION_FAILED),
            ("missing", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
            ("twice", ErrorCode.INVALID_REQUEST),
        ]

    serve(run)


def test_loggers_are_listed_and_changed() -> None:
    name = "tests.broker.handlers.some_logger"
    logging.getLogger(name).setLevel(logging.WARNING)

    async def run(served: Served) -> None:
        found = await entries(served, ConfigKind.BROKER_LOGGER, "1")
        assert (found[name].value, found[name].config_source) == ("WARN", ConfigSource.BROKER_LOGGER)
        assert "root" in found
        assert (await change(served, 8, "1", (name, SET, "DEBUG")))[0] == 0
        assert logging.getLogger(name).level == logging.DEBUG
        assert (await change(served, 8, "1", (name, SET, "LOUD")))[0] == ErrorCode.INVALID_CONFIG
        assert (await change(served, 8, "1", ("no.such.logger", SET, "INFO")))[0] == ErrorCode.INVALID_CONFIG
        assert (await change(served, 8, "1", (name, APPEND, "INFO")))[0] == ErrorCode.INVALID_REQUEST
        assert (await change(served, 8, "2", (name, SET, "INFO")))[0] == ErrorCode.INVALID_REQUEST
        assert (await change(served, 8, "1", ("root", DELETE, None)))[0] == ErrorCode.INVALID_REQUEST
        assert (await change(served, 8, "1", (name, DELETE, None)))[0] == 0
        assert logging.getLogger(name).level == logging.NOTSET

    serve(run)


def test_resources_with_settings_are_listed() -> None:
    async def run(served: Served) -> None:
        await served.member.create("topic")
        await change(served, 16, "sub", ("interval.ms", SET, "1000"))
        await change(served, 32, "readers", ("consumer.session.timeout.ms", SET, "50000"))

        async def listed(version: int, *kinds: int) -> list[tuple[int, str]]:
            answer = await served.ask(ListConfigResourcesRequest(resource_types=list(kinds)), version)
            assert answer.error_code == 0
            return [(each.resource_type, each.resource_name) for each in answer.config_resources]

        assert await listed(0) == [(16, "sub")]
        assert await listed(1, 2, 32) == [(2, "topic"), (32, "readers")]
        assert await listed(1) == [(2, "topic"), (4, "1"), (8, "1"), (16, "sub"), (32, "readers")]
        unknown = await served.ask(ListConfigResourcesRequest(resource_types=[5]), 1)
        assert unknown.error_code == ErrorCode.UNSUPPORTED_VERSION

    serve(run)


@pytest.mark.parametrize(("setting", "polls"), [("min.insync.replicas", 60), ("log.retention.ms", 0)])
def test_broker_config_change_does_not_reparse_configs_for_each_topic(
    monkeypatch: pytest.MonkeyPatch, setting: str, polls: int
) -> None:
    calls: Counter[str] = Counter()

    def count(owner: type[Any], method: str) -> None:
        original = getattr(owner, method)

        def counted(*arguments: Any) -> Any:
            calls[method] += 1
            return original(*arguments)

        monkeypatch.setattr(owner, method, counted)

    async def run(served: Served) -> None:
        await served.member.create(*(f"topic-{number}" for number in range(30)))
        count(BrokerConfig, "with_dynamic")
        count(ClusterSettings, "topic")
        assert (await change(served, 4, "", (setting, SET, "2")))[0] == 0

    serve(run)
    assert calls["with_dynamic"] <= 4, "all settings of a node are parsed again each time"
    assert calls["topic"] == polls, "only what decides on leaders is compared for each topic"


def test_other_tasks_run_while_many_topics_are_described() -> None:
    async def run(served: Served) -> None:
        names = [f"topic-{number}" for number in range(60)]
        await served.member.create(*names)
        resources = [DescribeConfigsResource(resource_type=2, resource_name=name) for name in names]
        turns = 0

        async def others() -> None:
            nonlocal turns
            while True:
                await asyncio.sleep(0)
                turns += 1

        working = asyncio.create_task(others())
        answer = await served.ask(DescribeConfigsRequest(resources=resources))
        working.cancel()
        assert [each.resource_name for each in answer.results] == names
        assert turns >= 5, "or all clients wait until the last topic is described"

    serve(run)


def test_config_overridden_by_a_synonym_is_rejected() -> None:
    async def run(served: Served) -> None:
        code, told = await change(served, 4, "", ("log.retention.hours", SET, "2"))
        assert (code, "log.retention.ms is also set and takes precedence" in told) == (ErrorCode.INVALID_CONFIG, True)
        assert (await change(served, 4, "", ("log.retention.ms", SET, "7200000")))[0] == 0

    serve(run, {"log.retention.ms": "1000"})
