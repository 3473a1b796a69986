"""Kafka's smoke test of Streams: windows, joins, suppression and a repartition topic under `exactly_once_v2`.

`python -m tools.exactly_once streams` runs it for longer, on nodes that are killed.
"""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from typing import Final

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from compat_tests import brokers
from compat_tests.conftest import StartBroker
from compat_tests.java_tools.tools import call
from tools.bench.kafka_dist import KafkaUnavailableError, obtain_streams
from tools.exactly_once.applications import compiled, java_command
from tools.exactly_once.streams import SOURCE, TOPICS
from tools.harness.waiting import until

APPLICATION: Final = "SmokeTest"
"""Application id, and the name of the group."""
_SECONDS = 840
_KEYS, _RECORDS = "3", "20"
_PATIENT = (
    *("default.api.timeout.ms=300000", "request.timeout.ms=120000", "producer.max.block.ms=300000"),
    *("producer.transaction.timeout.ms=300000", "state.cleanup.delay.ms=600000"),
)
"""Time limits for a machine that is busy with other tests."""


Running = Callable[[str], None]
"""Gets the address of the broker while the application runs, and has given right results."""


@pytest.fixture
def smoke(start_broker: StartBroker) -> Callable[[str, Running], str]:
    """Runs the application, and returns the broker's address when it has ended."""
    dist = brokers.apache_kafka()
    try:
        classpath = compiled(SOURCE, obtain_streams(dist))
    except KafkaUnavailableError as missing:
        pytest.skip(f"Kafka Streams is not here: {missing}")

    def run(protocol: str, running: Running) -> str:
        bootstrap = start_broker().bootstrap
        admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 2})
        for created in admin.create_topics([NewTopic(topic, 1, 1) for topic in TOPICS]).values():
            created.result(60)
        settings = [*_PATIENT, f"group.protocol={protocol}", "application.server=127.0.0.1:7070"]
        if protocol == "classic":
            settings.append("consumer.heartbeat.interval.ms=300")  # with which it hears of a rebalance
        command = java_command("StreamsSmoke", "both", bootstrap, _KEYS, _RECORDS, *settings, classpath=classpath)
        told: list[str] = []
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        ) as application:
            assert application.stdin is not None
            assert application.stdout is not None
            try:
                for line in application.stdout:
                    told.append(line)
                    if line == "SUCCESS\n":
                        running(bootstrap)
                        application.stdin.close()
                assert application.wait(_SECONDS) == 0, "".join(told)[-6000:]
            finally:
                application.kill()
        assert "SUCCESS\n" in told, "".join(told)[-6000:]
        assert "FATAL" not in "".join(told)
        return bootstrap

    return run


@pytest.mark.timeout(_SECONDS + 60)
@pytest.mark.feature("transactions")
def test_an_exactly_once_application_has_right_results(smoke: Callable[[str, Running], str]) -> None:
    smoke("classic", lambda _: None)


@pytest.mark.timeout(_SECONDS + 60)
@pytest.mark.feature("streams groups")
def test_an_application_whose_tasks_the_broker_assigns_has_right_results(
    smoke: Callable[[str, Running], str],
) -> None:
    """Kafka's tool describes the running application, and deletes the group with its internal topics at the end."""

    def groups(bootstrap: str, *arguments: str) -> str:
        return call("streams-groups", "--bootstrap-server", bootstrap, *arguments)

    def running(bootstrap: str) -> None:
        assert APPLICATION in groups(bootstrap, "--list").split()
        members = groups(bootstrap, "--describe", "--group", APPLICATION, "--members", "--verbose")
        assert "ACTIVE" in members
        assert "data" in groups(bootstrap, "--describe", "--group", APPLICATION, "--offsets")

    bootstrap = smoke("streams", running)
    state = ("--describe", "--group", APPLICATION, "--state")
    until("the application has left its group", lambda: "Empty" in groups(bootstrap, *state) or None)
    groups(bootstrap, "--delete", "--group", APPLICATION, "--delete-all-internal-topics")
    assert APPLICATION not in groups(bootstrap, "--list")
    left = AdminClient({"bootstrap.servers": bootstrap, "log_level": 2}).list_topics(timeout=60).topics
    assert not [name for name in left if name.startswith(APPLICATION)]
