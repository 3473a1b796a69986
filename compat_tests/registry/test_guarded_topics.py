"""Records of Confluent's serializers pass a topic that validates schemas, and clients learn which ones are wrong.

Confluent's Java serializers are not on Maven Central, so Java's producer sends the bytes of the Python ones.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from google.protobuf.duration_pb2 import Duration

from compat_tests import brokers
from tools.bench.kafka_dist import obtain
from tools.harness.sprawl_server import SprawlServer

pytest.importorskip("authlib", reason="confluent-kafka[avro,json,protobuf,schemaregistry] is not installed")
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

pytestmark = pytest.mark.filterwarnings("ignore")  # the client leaves its connections to the garbage collector
AVRO = {"type": "record", "name": "Order", "fields": [{"name": "books", "type": "int"}]}
JSON = {"title": "Order", "type": "object", "properties": {"books": {"type": "integer"}}}
FORMATS = ("avro", "json", "protobuf")


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SprawlServer]:
    if brokers.is_kafka():
        pytest.skip("Apache Kafka validates no schemas")
    with SprawlServer(tmp_path_factory.mktemp("guarded"), nodes=2) as server:
        settings = {"confluent.value.schema.validation": "true", "sprawl.schema.content.validation": "true"}
        admin = AdminClient({"bootstrap.servers": server.bootstrap})
        for creation in admin.create_topics([NewTopic(name, 2, 1, config=settings) for name in FORMATS]).values():
            creation.result(60)
        yield server


def serialized(broker: SprawlServer, kind: str, headers: list[Any] | None = None) -> bytes:
    """With `headers`, the schema's id goes there."""
    registry = SchemaRegistryClient({"url": f"http://127.0.0.1:{broker.http_port}"})
    conf = {} if headers is None else {"schema.id.serializer": header_schema_id_serializer}
    context = SerializationContext(kind, MessageField.VALUE, headers)
    if kind == "protobuf":
        return ProtobufSerializer(Duration, registry, conf)(Duration(seconds=2), context)
    if kind == "avro":
        return AvroSerializer(registry, json.dumps(AVRO), conf=conf)({"books": 2}, context)
    return JSONSerializer(json.dumps(JSON), registry, conf=conf)({"books": 2}, context)


def wrong_records(broker: SprawlServer, kind: str) -> list[bytes]:
    """Returns one of another subject, and one whose content is cut off."""
    return [serialized(broker, FORMATS[FORMATS.index(kind) - 1]), serialized(broker, kind)[:-1]]


@pytest.mark.parametrize("kind", FORMATS)
def test_librdkafka_gets_invalid_record_for_schema_violations(broker: SprawlServer, kind: str) -> None:
    producer = Producer({"bootstrap.servers": broker.bootstrap, "enable.idempotence": True, "compression.type": "lz4"})

    def error_of(value: bytes | None, partition: int, headers: list[Any] | None = None) -> KafkaError | None:
        errors: list[KafkaError | None] = []
        producer.produce(
            kind, value, partition=partition, headers=headers or [], on_delivery=lambda error, _: errors.append(error)
        )
        assert producer.flush(60) == 0
        return errors[0]

    for partition, wrong in enumerate(wrong_records(broker, kind)):
        error = error_of(wrong, partition)
        assert error is not None
        assert error.code() == KafkaError.INVALID_RECORD
        headers: list[Any] = []
        assert error_of(serialized(broker, kind, headers), partition, headers) is None
        assert error_of(serialized(broker, kind), partition) is None
        assert error_of(None, partition) is None


@pytest.mark.needs("java")
def test_java_producer_gets_invalid_record_for_schema_violations(broker: SprawlServer) -> None:
    records = [(kind, value) for kind in FORMATS for value in (*wrong_records(broker, kind), serialized(broker, kind))]
    dist = obtain()
    command = dist.command("SendBytes", options=dist.short_lived)
    command[command.index("-cp") + 1] = f"{dist.classpath}:{dist.compiled(Path(__file__).with_name('SendBytes.java'))}"
    command += [broker.bootstrap, *(f"{kind}:{value.hex()}" for kind, value in records)]
    lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
    assert len(lines) == len(records)
    for number, (line, (kind, _)) in enumerate(zip(lines, records, strict=True)):
        if number % 3 == 2:
            assert line == "appended"
        else:
            assert line.startswith("InvalidRecordException")
            assert f"record 0 of the batch violates the subject {kind}-value" in line
