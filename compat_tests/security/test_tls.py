"""Clients on a TLS listener that asks for their certificates."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from confluent_kafka import Consumer, KafkaException, Producer
from kafka import KafkaConsumer, KafkaProducer

from compat_tests import brokers
from tools.harness.certificates import Authority
from tools.harness.ports import leased_port

pytestmark = pytest.mark.skipif(brokers.is_kafka(), reason="its listeners are set up in another way")
LARGE = b"x" * 900_000


@dataclass(frozen=True)
class Secured:
    bootstrap: str
    ca: str
    client: str
    """Key and certificate of a client."""


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    files = tmp_path_factory.mktemp("tls")
    authority, address = Authority(), f"127.0.0.1:{leased_port()}"
    ca = authority.file(files / "ca.pem")
    settings = {
        "ssl.keystore.location": authority.sign("broker", "127.0.0.1").pem(files / "broker.pem"),
        "ssl.truststore.location": ca,
        "ssl.client.auth": "required",
        "auto.create.topics.enable": "true",
    }
    server = brokers.server(files / "broker", settings)
    server.settings["listeners"] = f"PLAINTEXT://{server.bootstrap},SSL://{address}"
    with server:
        yield Secured(address, ca, authority.sign("ann").pem(files / "ann.pem"))


def confluent(secured: Secured) -> dict[str, str]:
    return {
        "bootstrap.servers": secured.bootstrap,
        "security.protocol": "SSL",
        "ssl.ca.location": secured.ca,
        "ssl.certificate.location": secured.client,
        "ssl.key.location": secured.client,
    }


def kafka_python(secured: Secured) -> dict[str, str]:
    return {
        "bootstrap_servers": secured.bootstrap,
        "security_protocol": "SSL",
        "ssl_cafile": secured.ca,
        "ssl_certfile": secured.client,
        "ssl_keyfile": secured.client,
    }


@pytest.mark.feature("TLS with client certificates", client="confluent")
def test_confluent_produces_and_consumes_by_tls(secured: Secured) -> None:
    producer = Producer(confluent(secured))
    for number in range(8):
        producer.produce("by-confluent", LARGE + b"%d" % number)
    assert producer.flush(20) == 0
    consumer = Consumer({**confluent(secured), "group.id": "g", "auto.offset.reset": "earliest"})
    consumer.subscribe(["by-confluent"])
    messages = consumer.consume(8, timeout=20)
    assert [message.value()[len(LARGE) :] for message in messages] == [b"%d" % number for number in range(8)]
    consumer.close()


@pytest.mark.feature("TLS with client certificates", client="kafka_python")
def test_kafka_python_produces_and_consumes_by_tls(secured: Secured) -> None:
    producer = KafkaProducer(**kafka_python(secured), max_request_size=2_000_000)
    producer.send("by-kafka-python", LARGE).get(20)
    producer.close()
    consumer = KafkaConsumer(
        "by-kafka-python", **kafka_python(secured), auto_offset_reset="earliest", consumer_timeout_ms=20_000
    )
    assert next(consumer).value == LARGE
    consumer.close()


@pytest.mark.feature("TLS with client certificates", client="confluent")
def test_client_without_a_certificate_cannot_connect(secured: Secured) -> None:
    settings = {**confluent(secured), "log_level": 0}
    del settings["ssl.certificate.location"], settings["ssl.key.location"]
    with pytest.raises(KafkaException):
        Producer(settings).list_topics(timeout=1)
