"""A record names a nested Protobuf message by its position, which some producers count with the entry types of maps."""

from __future__ import annotations

import base64

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.framing import Framed
from sprawl.records.schemas.proto_source import parse_proto
from sprawl.records.schemas.protobuf import ProtobufCodec
from tests.registry.asked import AskedRegistry

SOURCE = """syntax = "proto3"; package shop;
message Event {
  map<string, string> tags = 1;
  message Paid { int32 paid = 1; }
  map<string, Paid> parts = 2;
  message Refunded { int32 refunded = 1; }
  message Noted { string note = 1; }
  map<string, int32> counts = 3;
}"""
DESCRIPTOR = base64.b64encode(parse_proto("event.proto", SOURCE, as_protoc=True).SerializeToString()).decode()
JAVAS = """syntax = "proto3";
package shop;

message Event {
  %s
  repeated .shop.Event.TagsEntry tags = 1;

  message TagsEntry {
    option map_entry = true;

    string key = 1;
    string value = 2;
  }
  message Paid {
    int32 paid = 1;
  }
}"""


def message_at(registry: AskedRegistry, schema: int, position: int, data: bytes = b"\x08\x64") -> str:
    codec = ProtobufCodec(registry.get(f"/schemas/ids/{schema}")["schema"], {})
    return codec.decode(Framed(schema, bytes((4, 0, 2 * position)) + data))[1].removeprefix("shop.Event.")


def answer_to(registry: AskedRegistry, target: str, schema: str) -> int:
    status, answer = registry.ask("POST", target, {"schema": schema, "schemaType": "PROTOBUF"})
    assert status == 200, answer
    return int(answer["id"])


@pytest.mark.parametrize("query", ["", "?normalize=true"])
def test_messages_of_a_descriptor_keep_their_positions(query: str) -> None:
    registry = AskedRegistry()
    schema = answer_to(registry, f"/subjects/events-value/versions{query}", DESCRIPTOR)
    assert [message_at(registry, schema, position) for position in (1, 3)] == ["Paid", "Refunded"]
    with pytest.raises(SchemaError, match="has no message at"):
        message_at(registry, schema, 0)
    serialized = registry.get(f"/schemas/ids/{schema}?format=serialized")["schema"]
    nested = FileDescriptorProto.FromString(base64.b64decode(serialized)).message_type[0].nested_type
    assert " ".join(message.name for message in nested) == "TagsEntry Paid PartsEntry Refunded Noted CountsEntry"
    assert answer_to(registry, f"/subjects/events-value/versions{query}", DESCRIPTOR) == schema


@pytest.mark.parametrize("line", ["", "reserved 7;"])
def test_java_counts_entry_types_unless_it_normalizes(line: str) -> None:
    registry = AskedRegistry()
    for query, position in (("", 1), ("?normalize=true", 0)):
        schema = answer_to(registry, f"/subjects/events-value/versions{query}", JAVAS % line)
        assert message_at(registry, schema, position) == "Paid"


def test_a_producer_that_cannot_register_finds_the_source_of_its_descriptor() -> None:
    registry = AskedRegistry()
    source = registry.register("events-value", SOURCE, "PROTOBUF")
    assert answer_to(registry, "/subjects/events-value", DESCRIPTOR) == source
    assert message_at(registry, source, 0) == "Paid"
    with pytest.raises(SchemaError, match="may be a shop.Event.Refunded or a shop.Event.Paid"):
        message_at(registry, source, 1)
    assert ProtobufCodec(SOURCE, {}).check(Framed(source, b"\4\0\2\x08\x64")), "it is valid either way"
    assert message_at(registry, source, 3) == "Refunded", "only a producer that counts maps has this position"
    assert message_at(registry, source, 4, b"\x0a\1a") == "Noted"
    own = registry.register("events-value", DESCRIPTOR, "PROTOBUF")
    assert own != source
    assert answer_to(registry, "/subjects/events-value", DESCRIPTOR) == own


def test_the_content_decides_if_only_the_other_count_fits() -> None:
    registry = AskedRegistry()
    text = SOURCE.replace("int32 refunded", "string refunded")
    assert message_at(registry, registry.register("events-value", text, "PROTOBUF"), 1) == "Paid"
