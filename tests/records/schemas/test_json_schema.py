"""JSON schemas that refer to others, as Confluent's registry has them."""

from __future__ import annotations

import json
import random

import pytest

from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.exact_json import write_json
from sprawl.records.schemas.framing import Framed
from sprawl.records.schemas.json_schema import JsonSchemaCodec
from sprawl.records.schemas.json_schema_patterns import pattern_matcher
from sprawl.registry.formats import parse_schema


def test_numbers_keep_all_digits() -> None:
    codec = JsonSchemaCodec('{"type": "object"}', {})
    data = b'{"price":12345678901234567.891,"rates":[0.5,1.10,1e400]}'
    value, _ = codec.decode(Framed(7, data))
    assert write_json(value) == '{"price": 12345678901234567.891, "rates": [0.5, 1.10, 1e400]}'
    assert codec.encode(value, "") == (b"", data)


@pytest.mark.parametrize("address", [None, "http://acme.example/schemas/order.json"])
def test_a_reference_is_relative_to_the_id_of_the_schema(address: str | None) -> None:
    order = {"$id": address, "type": "object", "properties": {"to": {"$ref": "place.json"}}}
    place = {"type": "object", "properties": {"town": {"$ref": "town.json"}}}
    text = json.dumps({key: value for key, value in order.items() if value is not None})
    codec = JsonSchemaCodec(text, {"town.json": '{"type": "string"}', "place.json": json.dumps(place)})
    assert codec.encode({"to": {"town": "Ulm"}}, "") == (b"", b'{"to":{"town":"Ulm"}}')
    with pytest.raises(SchemaError, match="to.town: 5 is not of type 'string'"):
        codec.encode({"to": {"town": 5}}, "")


def test_a_schema_that_refers_to_itself_only_is_an_error() -> None:
    with pytest.raises(SchemaError, match="cannot be used"):
        JsonSchemaCodec('{"$ref": "#"}', {}).encode({}, "")


@pytest.mark.parametrize(
    "schema",
    [
        {"pattern": "^(a+)+$"},
        {"properties": {"x": {"$schema": "http://json-schema.org/draft-07/schema#", "pattern": "^(a+)+$"}}},
        {"patternProperties": {"^(a+)+$": {}}, "additionalProperties": False},
    ],
)
def test_no_pattern_of_a_schema_can_stop_the_node(schema: dict) -> None:
    long = "a" * 40 + "b"
    value = long if "pattern" in schema else {"x": long} if "properties" in schema else {long: 1}
    with pytest.raises(SchemaError, match="does not match|was unexpected"):
        JsonSchemaCodec(json.dumps(schema), {}).encode(value, "")


def test_properties_are_checked_by_the_patterns_of_their_names() -> None:
    schema = {"properties": {"id": {}}, "patternProperties": {"^x-": {"type": "string"}}, "additionalProperties": False}
    codec = JsonSchemaCodec(json.dumps(schema), {})
    assert codec.encode({"id": 1, "x-a": "b"}, "")[1] == b'{"id":1,"x-a":"b"}'
    for wrong, reason in ({"x-a": 1}, "x-a: 1 is not of type"), ({"other": 1}, "'other' was unexpected"):
        with pytest.raises(SchemaError, match=reason):
            codec.encode(wrong, "")


def fits(schema: dict, value: object, **references: dict) -> bool:
    """Registers the schema as the registry does, and checks the value as a topic does."""
    sources = {name: json.dumps(reference) for name, reference in references.items()}
    parse_schema("JSON", json.dumps(schema), sources, new=True)
    try:
        JsonSchemaCodec(json.dumps(schema), sources).check(Framed(1, json.dumps(value).encode()))
    except SchemaError as problem:
        if "cannot be" in str(problem):
            raise
        return False
    return True


@pytest.mark.parametrize(
    ("pattern", "right", "wrong"),
    [
        (r"^\p{L}+$", "Zoë", "Zo3"),
        (r"^\p{Letter}\p{Script=Greek}$", "ëα", "ëa"),
        (r"^[\u0020-\u007E]+$", "tea", "té"),
        (r"^\u{1F600}\ud83d\ude00\cJ$", "😀😀\n", "😀\n"),
        (r"^[\w-.]+$", "a-b.c", "a/b"),
        (r"^(?=.)[.-\w\-]+$", "a-b.c", "ë"),
        (r"^.{1,2000}$", "t" * 2000, "t" * 2001),
        (r"^(?<year>\d{4})-\k<year>$", "2026-2026", "2026-2027"),
        (r"^(?!\s*$).+", "tea", "  "),
        (r"^(?=.*[A-Z])(?=.*\d).{8,}$", "Secret123", "Secret١٢٣"),
        (r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$", "19.99", "19.99\n"),
        (r"(?<!\$)\b\d{e}[^]$", "a 1{e}\n", "$1{e}\n"),
        (r"^(?!x)\Qa.b\E$", "a.b", "a-b"),
        (r"^[A-Za-z\s]+$", "Ada\xa0L\v\ufeff", "Ada\x85L"),
        (r"^\S+$", "a\x1cb", "a\xa0b"),
        (r"^[\W\D][^\S]$", "ë\u3000", "ëa"),
        (r"^a.b$", "a\x85b", "a\rb"),
        (r"^(?s:a.)b.$", "a\nb\ud83d", "a\nb\u2028"),
        (r"(?m)^b$", "a\nb\nc", "ab\n"),
        (r"^[[:alpha:]]$", "e", "ë"),
        (r"^a|[]b]", "a", "b"),
        (r"\B", "ab", "aéa"),
    ],
)
def test_patterns_mean_what_they_mean_in_javascript(pattern: str, right: str, wrong: str) -> None:
    for for_engine in pattern, f"(?!(?!)){pattern}":
        assert fits({"pattern": for_engine}, right)
        assert not fits({"pattern": for_engine}, wrong)
    names = {"patternProperties": {pattern: {}}, "additionalProperties": False}
    assert fits(names, {right: 1})
    assert not fits(names, {wrong: 1})


@pytest.mark.parametrize(
    ("name", "right", "wrong"),
    [
        ("date", ["2024-02-29"], ["31.12.2026", "2026-02-29", "20260101", "2026-01-01\n"]),
        ("time", ["23:59:60Z", "08:30:00.5+01:00", "08:30:00"], ["24:00:00Z", "noon"]),
        ("date-time", ["2026-01-01T10:00:00.123456789Z", "2026-01-01T10:00:00"], ["yesterday", "2026-01-01"]),
        ("duration", ["P1Y2M3DT4H", "PT1.5S", "P2W"], ["P", "PT", "1 hour", "P1H"]),
        ("email", ["a.b+c@shop.example", '"a b"@[127.0.0.1]', "zoë@bücher.example"], ["nobody", "a..b@c", "a@b c"]),
        ("hostname", ["a-b.example"], ["-a.example", "a" * 64, "a b", ""]),
        ("ipv4", ["127.0.0.1", "0.0.0.0"], ["999.1", "::1"]),
        ("ipv6", ["::1", "::"], ["127.0.0.1"]),
        ("uri", ["https://shop.example/a%20b?c#d", "urn:isbn:1"], ["/orders", "http://a b", "http://a/%2"]),
        ("uuid", ["123e4567-e89b-12d3-a456-426614174000"], ["123e4567"]),
        ("json-pointer", ["", "/a~1b/0"], ["a", "/~2"]),
        ("our-own", ["anything"], []),
    ],
)
def test_formats_are_checked(name: str, right: list[str], wrong: list[str]) -> None:
    assert [text for text in (*right, *wrong) if fits({"format": name}, text)] == right
    assert fits({"format": name}, 5), "a format describes only texts"


def test_both_engines_agree() -> None:
    rng = random.Random(1)
    tokens = [
        *r"\s \S \w \W \d \D \b . ^ $ a é [\s-a] [^\S\d] [\W] [^\D] [^] [] \p{L} \u00a0 (a|\s)+ .* (?i:É)".split()
    ]
    for _ in range(300):
        pattern = "".join(rng.choices(tokens, k=rng.randint(1, 3)))
        linear, backtracking = pattern_matcher(pattern), pattern_matcher(f"(?!(?!)){pattern}")
        for _ in range(30):
            text = "".join(rng.choices("a1_-é٣ \n\r\v\x1c\x85\xa0\u2028\ufeff😀", k=rng.randint(0, 3)))
            assert linear(text) == backtracking(text), (pattern, text)


@pytest.mark.parametrize(
    ("schema", "right", "wrong"),
    [
        ({"dependencies": {"card": ["code"]}}, {"card": 1, "code": 2}, {"card": 1}),
        ({"dependencies": {"card": {"required": ["code"]}}}, {}, {"card": 1}),
        ({"items": [{"type": "integer"}], "additionalItems": False}, [1], [1, 2]),
        ({"items": [{}], "dependentRequired": {"a": ["b"]}}, {}, {"a": 1}),
        ({"minimum": 5, "exclusiveMinimum": True}, 6, 5),
        ({"maximum": 5, "exclusiveMaximum": False}, 5, 6),
        ({"contains": {"const": 1}, "minContains": 2}, [1, 1], [1]),
    ],
)
def test_defs_switch_no_keyword_off(schema: dict, right: object, wrong: object) -> None:
    forms = [schema, {**schema, "$defs": {}}, {"$defs": {"it": schema}, "$ref": "#/$defs/it"}]
    for form in (*forms, {"$defs": {}, "$ref": "it.json"}):
        assert fits(form, right, **{"it.json": schema}), form
        assert not fits(form, wrong, **{"it.json": schema}), form


RECENT = {"$schema": "https://json-schema.org/draft/2020-12/schema"}


@pytest.mark.parametrize(
    ("schema", "right", "wrong"),
    [
        ({"minimum": 0, "exclusiveMinimum": True}, 1, 0),
        ({"properties": {"a": {"required": True}}}, {"a": 1}, {}),
        ({"prefixItems": [{"type": "integer"}], "items": False}, [1], ["1"]),
        ({"$schema": "https://json-schema.org/draft/2020-12/schema#", "dependentRequired": {"a": ["b"]}}, {}, {"a": 1}),
        ({**RECENT, "items": [{"type": "integer"}]}, [1], ["1"]),
        ({"$schema": "http://json-schema.org/draft-04/schema#", "required": [], "enum": [1, 1]}, 1, 2),
        ({"items": {"type": "integer", "examples": 5, "description": None}}, [1], ["1"]),
        ({"uniqueItems": True}, [{"a": number} for number in (*range(5000), True)], [{"a": [1]}, {"a": [1.0]}]),
        ({**RECENT, "patternProperties": {r"^\p{L}$": {}}, "unevaluatedProperties": False}, {"ë": 1}, {"1": 1}),
        (
            {
                "$defs": {"base": {"patternProperties": {r"^\p{L}$": {}}}},
                "allOf": [{"$ref": "#/$defs/base"}],
                "if": {"required": ["ë"]},
                "then": {"properties": {"1": {}}},
                "unevaluatedProperties": False,
            },
            {"ë": 1, "1": 1},
            {"a": 1, "1": 1},
        ),
    ],
)
def test_a_schema_that_the_registry_takes_tells_right_from_wrong(schema: dict, right: object, wrong: object) -> None:
    assert fits(schema, right)
    assert not fits(schema, wrong)


def test_references_are_found_as_the_registry_finds_them() -> None:
    references = {"town.json": {"type": "string"}}
    assert fits({"$ref": "https://shop.example/types/town.json"}, "Ulm", **references)
    assert not fits({"$ref": "./types/town.json"}, 5, **references)


@pytest.mark.parametrize(
    ("schema", "reason"),
    [
        ({"properties": {"a": {"pattern": "(a"}}}, "#/properties/a/pattern: the pattern '.a' cannot be checked"),
        ({"items": {"patternProperties": {r"\p{Nothing}": {}}}}, "cannot be checked"),
        ({"pattern": "(?=a)((a{999}){999}){999}"}, "repeats more than"),
        ({"items": {"maxLength": "5", "not": {"title": 5}}}, "#/items/maxLength"),
        ({"pattern": "[" * 100_000}, "more than 10,000 characters"),
        ({"minLength": "5"}, "#/minLength: '5' is not of type 'integer'"),
    ],
)
def test_the_registry_refuses_a_schema_that_no_record_could_fit(schema: dict, reason: str) -> None:
    with pytest.raises(SchemaError, match=reason):
        parse_schema("JSON", json.dumps(schema), {}, new=True)
    parse_schema("JSON", json.dumps(schema), {})  # one that is registered already stays readable
