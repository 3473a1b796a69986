"""Protobuf schemas: sources are parsed as protoc does, messages are found by their indexes."""

from __future__ import annotations

import base64
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
from google import type as google_types
from google.protobuf.descriptor_pb2 import DescriptorProto, EnumDescriptorProto, FileDescriptorProto

from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.framing import Framed
from sprawl.records.schemas.proto_source import parse_proto
from sprawl.records.schemas.protobuf import ProtobufCodec

ORDER = """
syntax = "proto3";  // the newest
package acme;
import "google/protobuf/timestamp.proto";
import "confluent/meta.proto";
import "places.proto";
option (confluent.file_meta).doc = "orders; of all kinds";

message Order {
  option deprecated = true;
  map<string, int32> counts = 7;
  message Line { string what = 1 [(confluent.field_meta) = { doc: "x, y" }, json_name = "w"]; uint32 many = 2; }
  int64 id = 1;
  repeated Line lines = 2;
  google.protobuf.Timestamp made = 3;
  oneof how { string card = 4; bytes cash = 5; }
  optional Address to = 6;
  reserved 8, 10 to 12;
  State state = 9;
}
/* not the first */
message Gone { int64 id = 1; }
enum State { NEW = 0; SENT = 0x1; }
"""
PLACES = 'syntax = "proto3"; package acme; message Address { string town = 1; }'


@pytest.fixture(scope="module")
def codec() -> ProtobufCodec:
    return ProtobufCodec(ORDER, {"places.proto": PLACES})


def test_messages_are_shown_by_the_names_of_the_schema_and_written_again(codec: ProtobufCodec) -> None:
    value = {
        "id": "5",
        "counts": {"a": 1},
        "lines": [{"what": "tea", "many": 2}],
        "made": "2026-01-31T12:00:00Z",
        "cash": "AQI=",
        "to": {"town": "Ulm"},
        "state": "SENT",
    }
    indexes, data = codec.encode(value, "")
    assert indexes == b"\x00"
    assert codec.decode(Framed(1, indexes + data)) == (value, "acme.Order")
    assert codec.decode(Framed(1, data, indexes)) == (value, "acme.Order"), "a header has the indexes"


def test_a_registry_may_return_a_descriptor() -> None:
    """Apicurio returns what Python's producers have registered."""
    file = parse_proto("order.proto", 'syntax = "proto3"; message Order { int32 books = 1; }')
    sent = ProtobufCodec(base64.b64encode(file.SerializeToString()).decode(), {})
    assert sent.decode(Framed(1, b"\0\x08\x02")) == ({"books": 2}, "Order")


def test_a_message_is_chosen_by_name_and_found_by_its_indexes(codec: ProtobufCodec) -> None:
    for name, indexes in (("Gone", b"\x02\x02"), ("acme.Order.Line", b"\x04\x00\x00")):
        assert codec.encode({}, name)[0] == indexes
    assert codec.decode(Framed(1, b"\x04\x00\x00\x0a\x01x"))[0] == {"what": "x", "many": 0}
    with pytest.raises(SchemaError, match=r"no message Lines; it has acme.Order, acme.Order.Line, acme.Gone"):
        codec.encode({}, "Lines")


def test_decimals_are_text() -> None:
    source = """syntax = "proto3"; import "confluent/type/decimal.proto";
      message Bill { confluent.type.Decimal sum = 1; map<string, confluent.type.Decimal> parts = 2; }"""
    codec = ProtobufCodec(source, {})
    value = {
        "sum": {"value": "-12.30", "precision": 9, "scale": 2},
        "parts": {"tea": {"value": "1.5", "precision": 9, "scale": 1}},
    }
    indexes, data = codec.encode(value, "")
    assert data.startswith(b"\x0a\x08\x0a\x02\xfb\x32\x10\x09\x18\x02")
    assert codec.decode(Framed(1, indexes + data))[0] == value
    with pytest.raises(SchemaError, match="more than 2 digits after the decimal point"):
        codec.encode({"sum": {"value": "1.234", "scale": 2}}, "")


@pytest.mark.parametrize("data", [b"", b"\x02\x0a", b"\x00\xff", b"\x04\x00\x10", b"\xfe\xff\xff\xff\x0f"])
def test_data_that_are_no_such_message_are_an_error(codec: ProtobufCodec, data: bytes) -> None:
    with pytest.raises(SchemaError):
        codec.decode(Framed(1, data))


def test_a_value_that_does_not_fit_is_refused(codec: ProtobufCodec) -> None:
    for value in ({"idd": 1}, {"id": "x"}, [1], {"state": "LOST"}):
        with pytest.raises(SchemaError):
            codec.encode(value, "")


@pytest.mark.parametrize(
    "source", ["message", "message A {", "message A { B b = 1; }", "mesage A {}", "message A { int32 b = x; }"]
)
def test_a_source_that_makes_no_sense_is_an_error(source: str) -> None:
    with pytest.raises(SchemaError):
        ProtobufCodec(source, {})


def test_older_syntax_is_known() -> None:
    codec = ProtobufCodec(
        """message Old {
          required int32 id = 1 [default = 5];
          repeated int32 many = 2 [packed = true];
          optional group Part = 3 { optional string name = 1; }
          extensions 100 to max;
        }""",
        {},
    )
    value = {"id": 1, "many": [1, 2], "part": {"name": "x"}}
    indexes, data = codec.encode(value, "")
    assert data == b"\x08\x01\x12\x02\x01\x02\x1b\x0a\x01x\x1c"
    assert codec.decode(Framed(1, indexes + data))[0] == value


def test_sources_give_the_descriptors_that_protoc_makes() -> None:
    """Google's package has both for its files."""
    folder = Path(next(iter(google_types.__path__))).parent
    names = [f"google/{path.relative_to(folder)}" for path in sorted(folder.glob("*/*.proto"))]
    names = [name for name in names if not name.startswith("google/protobuf/")]
    assert names
    for name in names:
        module = import_module(name.removesuffix(".proto").replace("/", ".") + "_pb2")
        expected = FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
        found = parse_proto(name, (folder.parent / name).read_text(encoding="utf-8"))
        assert _outline(found) == _outline(expected), name


def _outline(file: FileDescriptorProto) -> Any:
    messages, enums = list(map(_message, file.message_type)), list(map(_enum, file.enum_type))
    return file.package, file.syntax, list(file.dependency), messages, enums


def _message(message: DescriptorProto) -> Any:
    fields = [
        (
            each.name,
            each.number,
            each.label,
            each.type_name.rpartition(".")[2] or each.type,
            each.HasField("oneof_index"),
        )
        for each in message.field
    ]
    nested = sorted(map(_message, message.nested_type), key=lambda one: str(one[0]))
    return message.name, fields, nested, list(map(_enum, message.enum_type)), message.options.map_entry


def _enum(enum: EnumDescriptorProto) -> Any:
    return enum.name, [(each.name, each.number) for each in enum.value]
