"""Masked fields are hidden in every format, and a part without readable fields as a whole."""

from __future__ import annotations

import json

import pytest

from sprawl.base.config.definitions import parses
from sprawl.base.config.http_settings import MaskedField
from sprawl.base.contract.hotspots import SampledKey
from sprawl.broker.partitions.key_sample import shown_key
from sprawl.records.reading.field_mask import FieldMask
from sprawl.records.reading.loaded_codecs import LoadedCodecs, SchemaNeeded
from sprawl.records.reading.mask_rules import HIDDEN
from sprawl.records.schemas.avro import AvroCodec
from sprawl.records.schemas.errors import UnknownSchema
from sprawl.records.schemas.topic_subjects import TopicPart
from sprawl_protocol.records import Record

CARD = {
    "type": "record",
    "name": "Card",
    "fields": [{"name": "number", "type": "string"}, {"name": "id", "type": "int"}],
}


def codecs(*known: AvroCodec | None) -> LoadedCodecs:
    loaded = LoadedCodecs("customers")
    for codec in known:
        loaded.add(TopicPart("customers", "value"), 7, codec or UnknownSchema("schema 7"))
    return loaded


def mask_of(*rules: str) -> FieldMask:
    return FieldMask([MaskedField.parse(each) for each in rules])


def test_fields_of_json_are_hidden() -> None:
    value = {"name": "Ada", "cards": [{"number": "1"}, {"number": "2"}], "sum": 1.10}
    record = Record(7, 9, b"ada", json.dumps(value).encode(), [("auth", b"secret"), ("x", b"1")])
    masked = mask_of("customers:value.cards.number", "customers:headers.auth").masked(record, None)
    assert json.loads(bytes(masked.value or b"")) == {**value, "cards": [{"number": HIDDEN}, {"number": HIDDEN}]}
    assert masked.headers == [("auth", HIDDEN.encode()), ("x", b"1")]
    assert (masked.offset, masked.timestamp, masked.key) == (7, 9, b"ada")


VALUES = b"number=4111", b"\0\0\0\0\x07\x0441\x02", b"\xff\0", b'"4111"', b'{"number": 4111'


@pytest.mark.parametrize("value", VALUES)
def test_a_value_without_readable_fields_is_hidden_as_a_whole(value: bytes) -> None:
    assert mask_of("*:value.number").masked(Record(0, 0, None, value), None).value == HIDDEN.encode()


def test_fields_of_avro_are_hidden() -> None:
    record = Record(0, 0, None, b"\0\0\0\0\x07\x0441\x02")
    with pytest.raises(SchemaNeeded):
        mask_of("*:value.number").masked(record, codecs())
    masked = mask_of("*:value.number").masked(record, codecs(AvroCodec(json.dumps(CARD), [])))
    assert json.loads(bytes(masked.value or b"")) == {"number": HIDDEN, "id": 1}
    assert mask_of("*:value.number").masked(record, codecs(None)).value == HIDDEN.encode()


def test_a_path_needs_no_types_of_a_union() -> None:
    account = {"type": "record", "name": "Account", "fields": [{"name": "bank", "type": "string"}]}
    order = {"type": "record", "name": "Order", "fields": [{"name": "paid", "type": ["null", CARD, account]}]}
    codec = AvroCodec(json.dumps(order), [])
    _, data = codec.encode({"paid": {"Card": {"number": "41", "id": 1}}}, "")
    masked = mask_of("*:value.paid.number").masked(Record(0, 0, None, b"\0\0\0\0\x07" + data), codecs(codec))
    assert json.loads(bytes(masked.value or b"")) == {"paid": {"Card": {"number": HIDDEN, "id": 1}}}


def test_rules_name_topics_and_paths() -> None:
    rule = MaskedField.parse("customers.*:value.card.number")
    assert [rule.is_in(each) for each in ("customers.eu", "customers", "orders")] == [True, False, False]
    assert not any(parses(MaskedField.parse, each) for each in ("value.card", ":value.x", "a:body.x", "a:value..x"))


@pytest.mark.parametrize(
    ("headers", "rules", "shown"),
    [
        ([("__dlq.errors.topic", b"patients")], ["patients:key"], HIDDEN),
        ([("__dlq.errors.topic", b"patients")], ["patients:value"], "ada"),
        ([("__dlq.errors.topic", b"orders")], ["patients:key"], "ada"),
        (None, ["patients:key"], HIDDEN),
        (None, [], "ada"),
    ],
)
def test_hot_key_of_a_lagging_group_keeps_the_mask_of_its_original_topic(headers, rules, shown):
    assert shown_key(SampledKey(b"ada", headers, 1.0, 1.0), rules) == shown
