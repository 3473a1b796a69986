"""Serializers of confluent-kafka register schemas and find them again, with nothing but the node's address."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

from compat_tests.cluster.nodes import HOST
from tools.harness.sprawl_server import SprawlServer

pytestmark = pytest.mark.filterwarnings("ignore")  # the client leaves its connections to the garbage collector
AVRO = {"type": "record", "name": "Order", "fields": [{"name": "books", "type": "int"}]}
JSON = {"title": "Order", "type": "object", "properties": {"books": {"type": "integer"}}}


@pytest.fixture
def registry(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SchemaRegistryClient]:
    with SprawlServer(tmp_path_factory.mktemp("registry")) as machine:
        yield SchemaRegistryClient({"url": f"http://{HOST}:{machine.http_port}"})


def order_message() -> Any:
    """Returns the class that `protoc` would write."""
    file = FileDescriptorProto(name="shop/order.proto", package="shop", syntax="proto3")
    order = file.message_type.add(name="Order")
    order.field.add(name="books", number=1, type=FieldDescriptorProto.TYPE_INT32, label=1)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def test_records_of_each_format_are_read_back(registry: SchemaRegistryClient) -> None:
    avro = SerializationContext("avro", MessageField.VALUE)
    data = AvroSerializer(registry, json.dumps(AVRO))({"books": 2}, avro)
    assert AvroDeserializer(registry)(data, avro) == {"books": 2}

    text = SerializationContext("json", MessageField.VALUE)
    data = JSONSerializer(json.dumps(JSON), registry)({"books": 3}, text)
    assert JSONDeserializer(None, schema_registry_client=registry)(data, text) == {"books": 3}

    made, proto = order_message(), SerializationContext("proto", MessageField.VALUE)
    settings = {"use.deprecated.format": False}
    data = ProtobufSerializer(made, registry, settings)(made(books=4), proto)
    assert ProtobufDeserializer(made, settings, registry)(data, proto).books == 4
    assert registry.get_subjects() == ["avro-value", "json-value", "proto-value"]
    assert "int32 books = 1;" in str(registry.get_latest_version("proto-value").schema.schema_str)


def test_registering_an_incompatible_schema_returns_409(registry: SchemaRegistryClient) -> None:
    registry.register_schema("levels", Schema(json.dumps(AVRO), "AVRO"))
    changed = Schema(json.dumps(AVRO).replace('"int"', '"string"'), "AVRO")
    assert not registry.test_compatibility("levels", changed)
    with pytest.raises(SchemaRegistryError) as refusal:
        registry.register_schema("levels", changed)
    assert refusal.value.http_status_code == 409
    registry.set_compatibility("levels", "NONE")
    assert registry.register_schema("levels", changed)
