"""Clients authenticate with each SASL mechanism they support. A wrong password fails instead of retrying forever."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import time
from pathlib import Path

import confluent_kafka
import kafka
import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.errors import KafkaError as AiokafkaError
from confluent_kafka.admin import AdminClient
from joserfc import jwt
from kafka.errors import KafkaTimeoutError

from compat_tests.java_tools.tools import call
from compat_tests.logins.conftest import ISSUER_KEY, PASSWORDS
from tools.harness.waiting import until

WAYS = [("PLAIN", "alice"), ("SCRAM-SHA-256", "admin"), ("SCRAM-SHA-512", "admin")]
by_each_mechanism = pytest.mark.parametrize(("mechanism", "user"), WAYS, ids=[way for way, _ in WAYS])


@pytest.mark.feature("SASL authentication", client="confluent")
@by_each_mechanism
def test_confluent_logs_in(logins: str, mechanism: str, user: str) -> None:
    def client(password: str) -> tuple[AdminClient, list[confluent_kafka.KafkaError]]:
        errors: list[confluent_kafka.KafkaError] = []
        settings = {
            "bootstrap.servers": logins,
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": mechanism,
            "sasl.username": user,
            "sasl.password": password,
            "error_cb": errors.append,
            "log_level": 0,
        }
        return AdminClient(settings), errors

    assert client(PASSWORDS[user])[0].list_topics(timeout=20).brokers
    refused, errors = client("wrong")

    def told() -> bool:
        refused.poll(0.1)
        return confluent_kafka.KafkaError._AUTHENTICATION in {each.code() for each in errors}

    until("the refusal", told)


@pytest.mark.feature("SASL authentication", client="kafka_python")
@by_each_mechanism
def test_kafka_python_logs_in(logins: str, mechanism: str, user: str, caplog: pytest.LogCaptureFixture) -> None:
    def send(password: str) -> int:
        producer = kafka.KafkaProducer(
            bootstrap_servers=logins,
            security_protocol="SASL_PLAINTEXT",
            sasl_mechanism=mechanism,
            sasl_plain_username=user,
            sasl_plain_password=password,
            bootstrap_timeout_ms=20_000 if password != "wrong" else 1000,
        )
        try:
            return int(producer.send("kafka-python", b"x").get(20).offset)
        finally:
            producer.close(1)

    assert send(PASSWORDS[user]) >= 0
    with pytest.raises(KafkaTimeoutError):  # this client goes on until its time is over, and logs the reason
        send("wrong")
    assert "SaslAuthenticationFailedError" in caplog.text


@pytest.mark.feature("SASL authentication", client="aiokafka")
@by_each_mechanism
def test_aiokafka_logs_in(logins: str, mechanism: str, user: str) -> None:
    async def send(password: str) -> int:
        producer = AIOKafkaProducer(
            bootstrap_servers=logins,
            security_protocol="SASL_PLAINTEXT",
            sasl_mechanism=mechanism,
            sasl_plain_username=user,
            sasl_plain_password=password,
        )
        try:
            await producer.start()
            return int((await producer.send_and_wait("aiokafka", b"x")).offset)
        finally:
            await producer.stop()

    assert asyncio.run(send(PASSWORDS[user])) >= 0
    with pytest.raises(AiokafkaError):
        asyncio.run(send("wrong"))


@pytest.mark.feature("SASL authentication", client="confluent")
def test_confluent_logs_in_by_a_bearer_token(logins: str) -> None:
    asked: list[str] = []

    def token(config: str) -> tuple[str, float]:
        asked.append(config)
        now = int(time.time())
        claims = {"sub": "alice", "iss": "the-issuer", "aud": "kafka", "iat": now, "exp": now + 300}
        return jwt.encode({"alg": "ES256", "kid": "one"}, claims, ISSUER_KEY), now + 300.0

    settings = {"bootstrap.servers": logins, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER"}
    client = AdminClient(settings | {"oauth_cb": token})
    until("the client to ask for a token", lambda: client.poll(0.1) or asked)
    assert client.list_topics(timeout=20).brokers


@pytest.mark.needs("kcat")
@by_each_mechanism
def test_kcat_logs_in(logins: str, mechanism: str, user: str) -> None:
    """Distributions have kcat with librdkafka before 2.6.1."""
    settings = {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": mechanism,
        "sasl.username": user,
        "sasl.password": PASSWORDS[user],
    }
    options = [word for name, value in settings.items() for word in ("-X", f"{name}={value}")]
    done = subprocess.run(
        ["kcat", "-L", "-m", "30", "-b", logins, *options], capture_output=True, text=True, check=False
    )
    assert "1 brokers" in done.stdout, done.stderr


def java_client(file: Path, address: str, name: str, password: str, more: str = "") -> list[str]:
    """Options of Kafka's tools for a user with a password."""
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    file.write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
        f'sasl.jaas.config={module} required username="{name}" password="{password}"{more};\n'
    )
    return ["--bootstrap-server", address, "--command-config", str(file)]


@pytest.mark.needs("java")
@pytest.mark.feature("SASL authentication", client="java_tools")
def test_kafka_tools_log_in_with_scram_and_create_scram_users(logins: str, tmp_path: Path) -> None:
    admin = java_client(tmp_path / "admin", logins, "admin", PASSWORDS["admin"])
    password = "SCRAM-SHA-256=[iterations=8192,password=carol-secret]"
    call("configs", *admin, "--alter", "--entity-type", "users", "--entity-name", "carol", "--add-config", password)
    wrong = java_client(tmp_path / "wrong", logins, "carol", "wrong")
    assert "SaslAuthenticationException" in call("broker-api-versions", *wrong, expected=1)
    carol = java_client(tmp_path / "carol", logins, "carol", "carol-secret")
    listed = subprocess.run(
        [Path(sys.executable).with_name("sprawl-admin"), "user", "list", "-o", "json", *carol],
        capture_output=True,
        text=True,
        check=True,
    )
    assert {"name": "carol", "mechanisms": ["SCRAM-SHA-256"], "iterations": [8192]} in json.loads(listed.stdout)


@pytest.mark.needs("java")
@pytest.mark.feature("SASL authentication", client="java_tools")
def test_kafkas_tools_log_in_by_a_delegation_token(logins: str, tmp_path: Path) -> None:
    admin = java_client(tmp_path / "admin", logins, "admin", PASSWORDS["admin"])
    made = call("delegation-tokens", *admin, "--create", "--max-life-time-period", "-1")
    token_id, password = made.splitlines()[-1].split()[:2]
    by_token = java_client(tmp_path / "token", logins, token_id, password, ' tokenauth="true"')
    assert "ApiVersions" in call("broker-api-versions", *by_token)
    refused = call("delegation-tokens", *by_token, "--describe", expected=1)
    assert "DelegationTokenAuthorizationException" in refused or "Delegation Token requests are not allowed" in refused
