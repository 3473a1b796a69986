"""ACLs managed with kafka-acls and `sprawl-admin` are enforced for an authenticated client."""

from __future__ import annotations

import json
from typing import Any, Final

import pytest
from click.testing import CliRunner
from confluent_kafka import KafkaError, Producer

from compat_tests import brokers
from compat_tests.conftest import StartBroker
from compat_tests.java_tools.tools import call
from sprawl.admin import cli
from sprawl.operations.errors import DENIED
from tools.harness.ports import leased_port

pytestmark = pytest.mark.needs("java")

PLAIN: Final = "org.apache.kafka.common.security.plain.PlainLoginModule"


def admin(bootstrap: str, *words: str, expected: int = 0) -> Any:
    done = CliRunner().invoke(cli.app, (*words, "--bootstrap-server", bootstrap, "--timeout", "60"))
    assert done.exit_code == expected, done.output
    return json.loads(done.stdout)


def written(address: str, topic: str) -> KafkaError | None:
    """Writes one record with an idempotent producer (KIP-679) as alice. Returns the error, if any."""
    producer = Producer(
        {
            "bootstrap.servers": address,
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.username": "alice",
            "sasl.password": "alice-secret",
            "enable.idempotence": True,
            "message.timeout.ms": 20_000,
        }
    )
    told: list[KafkaError | None] = []
    producer.produce(topic, b"value", on_delivery=lambda error, _: told.append(error))
    assert producer.flush(30) == 0
    return told[0]


def test_acl_created_by_kafka_acls_is_explained_and_enforced(start_broker: StartBroker) -> None:
    if brokers.is_kafka():
        pytest.skip("Kafka sets up its users in another way")
    mine, theirs = leased_port(), leased_port()
    bootstrap, address = f"127.0.0.1:{mine}", f"127.0.0.1:{theirs}"
    settings = {
        "listeners": f"PLAINTEXT://{bootstrap},SASL_PLAINTEXT://{address}",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{PLAIN} required user_alice="alice-secret";',
        "sprawl.insecure": "true",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
    }
    start_broker(settings)
    for topic in ("orders", "secret"):
        admin(bootstrap, "topic", "create", topic, "-p", "1", "-r", "1")
    of_alice = (
        "--allow-principal",
        "User:alice",
        "--producer",
        "--topic",
        "ord",
        "--resource-pattern-type",
        "prefixed",
    )
    call("acls", "--bootstrap-server", bootstrap, "--add", *of_alice)
    rows = admin(bootstrap, "acl", "list", "--principal", "User:alice")
    assert [(row["name"], row["pattern"], row["operation"]) for row in rows] == [
        ("ord", "prefixed", "create"),
        ("ord", "prefixed", "describe"),
        ("ord", "prefixed", "write"),
    ]
    assert admin(bootstrap, "acl", "explain", "User:alice", "write", "--topic", "orders")[0]["allowed"]
    (why,) = admin(bootstrap, "acl", "explain", "User:alice", "write", "--topic", "secret", expected=DENIED)
    assert why["why"] == "no ACL matches the resource, and allow.everyone.if.no.acl.found is false"
    assert written(address, "orders") is None
    refused = written(address, "secret")
    assert refused is not None
    assert refused.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    call("acls", "--bootstrap-server", bootstrap, "--remove", "--force", *of_alice)
    assert admin(bootstrap, "acl", "list") == []
