"""Which changes of a schema are compatible, by the rules of each format: the new schema reads old records."""

from __future__ import annotations

import base64
import json
from contextlib import nullcontext
from typing import Any

import pytest
from google.protobuf import struct_pb2
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

from sprawl.records.schemas.errors import SchemaError
from sprawl.registry.formats import parse_schema
from sprawl.registry.proto_text import proto_text


def reasons(kind: str, old: Any, new: Any) -> list[str]:
    """Returns the names of the reasons against a change."""
    before, after = (
        parse_schema(kind, each if isinstance(each, str) else json.dumps(each), {}, new=True) for each in (old, new)
    )
    return [each.split("errorType:")[1].split(",")[0].strip("'\"") for each in after.problems_reading(before)]


def record(*fields: Any, **further: Any) -> dict[str, Any]:
    return {"type": "record", "name": "R", "fields": [{"name": name, "type": kind} for name, kind in fields], **further}


COLOUR = {"type": "enum", "name": "E", "symbols": ["red", "blue"]}


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("int", "double", []),
        ("double", "int", ["TYPE_MISMATCH"]),
        ("string", ["null", "string"], []),
        (["null", "string"], "string", ["TYPE_MISMATCH"]),
        (["null", "string"], ["null", "int"], ["MISSING_UNION_BRANCH"]),
        (COLOUR, {**COLOUR, "symbols": ["red"]}, ["MISSING_ENUM_SYMBOLS"]),
        (COLOUR, {**COLOUR, "symbols": ["red"], "default": "red"}, []),
        ({"type": "fixed", "name": "F", "size": 2}, {"type": "fixed", "name": "F", "size": 3}, ["FIXED_SIZE_MISMATCH"]),
        (record(("a", "int")), record(("a", "long")), []),
        (record(("a", "int")), record(("a", "int"), ("b", "int")), ["READER_FIELD_MISSING_DEFAULT_VALUE"]),
        (record(("a", "int")), record(("a", "int"), name="S"), ["NAME_MISMATCH"]),
        (record(("a", "int")), record(("a", "int"), name="S", aliases=["R"]), []),
        (record(("next", ["null", "R"])), record(("next", ["null", "R"])), []),
    ],
)
def test_avro_resolves_schemas(old: Any, new: Any, expected: list[str]) -> None:
    assert reasons("AVRO", old, new) == expected


def things(further: Any = True, **properties: Any) -> dict[str, Any]:
    return {"type": "object", "properties": properties, "additionalProperties": further}


def test_avro_schemas_may_have_comments() -> None:
    text = '/* ours */ {"type": "record", // a till\n"name": "R", "doc": "http://a /* b */", "fields": []}'
    assert json.loads(parse_schema("AVRO", text, {}).text)["doc"] == "http://a /* b */"
    with pytest.raises(SchemaError):
        parse_schema("AVRO", '{"type": "int" /* open }', {})


def test_an_edition_may_set_each_feature_on_a_line_of_its_own() -> None:
    head = 'edition = "2023";\npackage shop;\n'
    lines = "option features.field_presence = IMPLICIT;\noption features.enum_type = CLOSED;\n"
    one = "option features = { field_presence: IMPLICIT enum_type: CLOSED };\n"
    message = "message Order { string id = 1; }\n"
    several = parse_schema("PROTOBUF", head + lines + message, {}, new=True)
    assert several.equals(parse_schema("PROTOBUF", head + one + message, {}))


TEXT = {"type": "string"}
TREE = {"type": "object", "properties": {"left": {"$ref": "#"}, "size": {"type": "integer"}}}


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ({"type": "integer"}, {"type": "number"}, []),
        ({"type": "number"}, {"type": "integer"}, ["TYPE_NARROWED"]),
        ({**TEXT, "maxLength": 5}, {**TEXT, "maxLength": 4}, ["MAX_LENGTH_DECREASED"]),
        ({"enum": ["a"]}, {"enum": ["a", "b"]}, []),
        (TEXT, {"type": ["null", "string"]}, []),
        ({"type": ["null", "string"]}, TEXT, ["TYPE_CHANGED"]),
        (things(a=TEXT), things(a=TEXT, b=TEXT), ["OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"]),
        (things(False, a=TEXT), things(False, a=TEXT, b=TEXT), []),
        (things(False, a=TEXT, b=TEXT), things(False, a=TEXT), ["PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL"]),
        (things(a=TEXT), {**things(a=TEXT), "required": ["a"]}, ["REQUIRED_ATTRIBUTE_ADDED"]),
        (TREE, TREE, []),
        (TREE, {**TREE, "properties": {**TREE["properties"], "size": TEXT}}, ["TYPE_CHANGED", "TYPE_CHANGED"]),
    ],
)
def test_json_schema_allows_what_fits_before(old: Any, new: Any, expected: list[str]) -> None:
    assert reasons("JSON", old, new) == expected


def proto(fields: str, further: str = "") -> str:
    return f'syntax = "proto3"; package shop; message Order {{ {fields} }} {further}'


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (proto("string a = 1;"), proto("string a = 1; int32 b = 2;"), []),
        (proto("int32 a = 1;"), proto("int64 renamed = 1;"), []),
        (proto("int32 a = 1;"), proto("sint32 a = 1;"), ["FIELD_SCALAR_KIND_CHANGED"]),
        (proto("Item a = 1;", "message Item {}"), proto("string a = 1;", "message Item {}"), ["FIELD_KIND_CHANGED"]),
        (proto("", "message Item {}"), proto(""), ["MESSAGE_REMOVED"]),
        (
            proto("int32 a = 1; int32 b = 2;"),
            proto("oneof c { int32 a = 1; int32 b = 2; }"),
            ["MULTIPLE_FIELDS_MOVED_TO_ONEOF"],
        ),
        (proto(""), proto("").replace("shop", "store"), ["PACKAGE_CHANGED"]),
    ],
)
def test_protobuf_reads_fields_by_number(old: str, new: str, expected: list[str]) -> None:
    assert reasons("PROTOBUF", old, new) == expected


def test_a_descriptor_becomes_source_that_says_the_same() -> None:
    """Python's producers register descriptors, Java's register source."""
    file = FileDescriptorProto()
    struct_pb2.DESCRIPTOR.CopyToProto(file)
    text = proto_text(file)
    assert text is not None and "map<string, .google.protobuf.Value> fields = 1;" in text
    sent = parse_schema("PROTOBUF", base64.b64encode(file.SerializeToString()).decode(), {})
    assert sent.text == text
    assert sent.equals(parse_schema("PROTOBUF", text, {}))


@pytest.mark.parametrize(
    ("kind", "text", "words"),
    [
        ("AVRO", '{"type": "record", "name": "R"}', "fields"),
        ("AVRO", '{"type": "record", "name": "1R", "fields": []}', "Illegal character"),
        ("AVRO", '["int", "int"]', "Duplicate in union"),
        ("AVRO", json.dumps({**record(), "fields": [{"name": "a", "type": "int", "default": "1"}]}), "Invalid default"),
        ("AVRO", "[" * 100_000, "nested too deeply"),
        ("JSON", '{"type": "text"}', "unknown type"),
        ("JSON", '{"properties": {"a": {"$ref": "other.json"}}}', "list it in `references`"),
        ("PROTOBUF", "message A {", "ends too early"),
        ("PROTOBUF", "enum A { B = 99999999999; }", "more than 32 bits"),
        ("XML", "<a/>", "Invalid schema type"),
    ],
)
def test_an_invalid_schema_is_refused_with_its_reason(kind: str, text: str, words: str) -> None:
    with pytest.raises(SchemaError, match=words):
        parse_schema(kind, text, {}, new=True)


@pytest.mark.parametrize(("kind", "default", "valid"), [("double", "NaN", True), ("float", "1", False)])
def test_a_number_may_have_a_default_that_json_cannot_write(kind: str, default: str, valid: bool) -> None:
    text = json.dumps({**record(), "fields": [{"name": "a", "type": kind, "default": default}]})
    with nullcontext() if valid else pytest.raises(SchemaError, match="Invalid default"):
        parse_schema("AVRO", text, {}, new=True)


def test_normal_forms_differ_in_nothing_but_order() -> None:
    given, same = {"b": 1, "a": [{"d": 3, "c": 4}]}, {"a": [{"c": 4, "d": 3}], "b": 1}
    some = [record(("a", "int"), x=each) for each in (given, same)]
    assert len({parse_schema("AVRO", json.dumps(each), {}).normalized() for each in some}) == 1
    head, fields = 'syntax = "proto3";\nmessage M {\n', ["string a = 1;", "map<string, int32> b = 2;"]
    protos = [f"{head}{' '.join(each)}\n}}" for each in (fields, fields[::-1])]
    assert len({parse_schema("PROTOBUF", each, {}).normalized() for each in protos}) == 1


def test_normalized_protobuf_schema_keeps_reserved_fields_and_defaults() -> None:
    text = 'syntax = "proto2";\nmessage M {\n  reserved 5;\n  optional int32 a = 1 [default = 7];\n}\n'
    assert parse_schema("PROTOBUF", text, {}).normalized() == text


def test_clients_find_the_tags_of_a_proto_file_in_its_descriptor() -> None:
    """They encrypt the fields that have one."""
    text = 'syntax = "proto3"; message M { string a = 1 [(confluent.field_meta).tags = "PII"]; }'
    schema = parse_schema("PROTOBUF", text, {})
    descriptor = FileDescriptorProto.FromString(base64.b64decode(schema.formatted("serialized")))
    options = descriptor.message_type[0].field[0].options.SerializeToString()
    [option] = UnknownFieldSet(Empty.FromString(options))  # FieldOptions knows it once Confluent's client is imported
    assert (option.field_number, option.data) == (1088, b"\x1a\x03PII")
    assert not schema.equals(parse_schema("PROTOBUF", text.replace("PII", "GDPR"), {}))


def test_fields_of_proto2_need_a_label_in_new_schemas() -> None:
    text = "message M { int32 a = 1; oneof b { string c = 2; } map<string, int32> d = 3; }"
    assert list(parse_schema("PROTOBUF", text, {}).fields()) == ["a", "c", "d"]
    with pytest.raises(SchemaError, match="int32 a: proto2 needs optional, required or repeated"):
        parse_schema("PROTOBUF", text, {}, new=True)
    parse_schema("PROTOBUF", text.replace("int32 a", "optional int32 a"), {}, new=True)


def test_wording_names_the_incompatible_field_inside_a_union() -> None:
    rows = (record(("id", "int"), ("zip", ["null", kind]), name="Value") for kind in ("int", "string"))
    envelopes = (record(("before", ["null", row]), ("after", ["null", "Value"])) for row in rows)
    old, new = (parse_schema("AVRO", json.dumps(envelope), {}, new=True) for envelope in envelopes)
    before, after = new.problems_reading(old)
    assert "field 'before.zip'" in before
    assert "field 'after.zip'" in after
