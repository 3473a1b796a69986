"""Searches for one key and scans of key columns agree on which keys are equal."""

import json
from base64 import b64decode

import pyarrow as pa
import pytest

from sprawl.features.tables.converter.key_columns import ColumnIdentities
from sprawl.features.tables.converter.key_scans import load_schema
from sprawl.records.reading.key_identities import KeyIdentities
from sprawl.records.reading.loaded_codecs import LoadedCodecs
from sprawl.records.reading.record_matching import RecordMatcher
from sprawl.records.reading.wanted_key import WantedKey
from sprawl.records.schemas.errors import UnknownSchema
from sprawl.records.schemas.framing import RecordPart
from sprawl.records.schemas.topic_subjects import TopicPart
from sprawl_protocol.records import Record
from tests.records.reading.producing import command, posted, send
from tests.server.api.asked import asked
from tools.cdc.model import AvroSerializer, avro_schema, connect_decimal, connect_struct, envelope

AVRO = AvroSerializer()
DATE = {"type": "int32", "name": "io.debezium.time.Date"}
VARIABLE_DECIMAL = connect_struct("io.debezium.data.VariableScaleDecimal", scale="int32", value="bytes")


def connect_key(kind, value):
    return envelope(connect_struct("t.Key", id=kind), {"id": value})


def avro_key(kind, value):
    return AVRO.encode(avro_schema(connect_struct("t.Key", id=kind), optional=False), {"id": value})


def avro_record(**fields):
    """Takes each field's type, value and optional default."""
    declared = [
        {"name": name, "type": kind} | ({"default": default[0]} if default else {})
        for name, (kind, _, *default) in fields.items()
    ]
    values = {name: field[1] for name, field in fields.items()}
    return AVRO.encode({"type": "record", "name": "Key", "fields": declared}, values)


EQUAL_KEYS = [
    [b'{"id":28}', b'{"id": 28}', b'{"x":null,"id":28}', connect_key("int32", 28), connect_key("int64", 28)],
    [b'{"id":280}', avro_key("int32", 280), avro_key("int64", 280), connect_key("int32", 280)],
    [b'{"id":"28"}', b'{"id":"\\u00328"}', connect_key("string", "28")],
    [b'{"id":1}', connect_key(connect_decimal(0), b"\1"), connect_key(connect_decimal(1), b"\x0a")],
    [b'{"id":10}', connect_key(connect_decimal(0), b"\x0a")],
    [b'{"id":true}', envelope(None, {"id": True})],
    [b'{"id":"M\xfcller"}'],
    ['{"id":"M\ufffdller"}'.encode()],
    [b'{"id":9007199254740992}'],
    [b'{"id":9007199254740993}'],
    [b'{"a":1,"b":"x"}', b'{"b": "x", "a": 1}'],
    [b'{"b": "{y}", "a": 2}', b'{"a":2,"b":"{y}"}'],
    ['{"id":"ö"}'.encode(), b'{"id":"\\u00f6"}'],
    [b"28", envelope({"type": "int32"}, 28)],
    [b'{"schema":"shop","payload":{"id":28}}'],
    [b'{"id":28'],
    [b'{"id":028}'],
    [b"{\xff"],
    [b"{}"],
    [b""],
]
KEYS = [key for keys in EQUAL_KEYS for key in keys]


def loaded_codecs():
    codecs = LoadedCodecs("t")
    codecs.add(TopicPart("t", RecordPart.KEY), 0, UnknownSchema("no such schema"))
    for schema in AVRO.schemas.values():
        load_schema(codecs, TopicPart("t", RecordPart.KEY), schema)
    return codecs


def identities_of(keys):
    columns = pa.array(keys, pa.binary()), pa.nulls(len(keys), pa.binary())
    identities = ColumnIdentities()
    identities.observe(*columns)
    identities.resolve(loaded_codecs())
    return identities.of(*columns).to_pylist()


@pytest.mark.parametrize("spellings", EQUAL_KEYS, ids=range(len(EQUAL_KEYS)))
def test_each_spelling_finds_all_others_and_no_other_key(spellings):
    for spelling in spellings:
        wanted = WantedKey(spelling, loaded_codecs())
        assert [key for key in KEYS if wanted.is_key_of(Record(0, 0, key, None))] == spellings
        own, *identities = identities_of([spelling, *KEYS])  # the first key is the template for the others
        assert [key for key, identity in zip(KEYS, identities, strict=True) if identity == own] == spellings


def keys_matching(text, keys):
    wanted = WantedKey(text.encode(), loaded_codecs())
    return [key for key in keys if wanted.is_key_of(Record(0, 0, key, None))]


@pytest.mark.parametrize("text", ['{"id":"1.5"}', '{"id":"1.50"}', '{"id":1.500}'])
def test_scale_of_a_decimal_key_does_not_count(text):
    def spellings(tenths):
        for scale, digits in ((1, tenths.to_bytes(1)), (2, (10 * tenths).to_bytes(2))):
            for encode in (connect_key, avro_key):
                yield encode(VARIABLE_DECIMAL, {"scale": scale, "value": digits})
            yield connect_key(connect_decimal(scale), digits)
            yield avro_record(id=({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale}, digits))

    equal, others = list(spellings(15)), list(spellings(16))
    assert keys_matching(text, [*equal, *others]) == equal
    assert identities_of([*equal, *others]) == [b'{"id":1.5}'] * len(equal) + [b'{"id":1.6}'] * len(others)


def test_null_field_of_an_avro_key_differs_from_its_default():
    keys = [avro_record(id=("int", 1), region=(["string", "null"], region, "eu")) for region in (None, "eu")]
    assert keys_matching('{"id":1,"region":null}', keys) == keys[:1]


def test_nullable_field_of_an_avro_key_may_be_omitted():
    keys = [avro_record(id=("int", 1), region=(["null", "string"], region)) for region in (None, "eu")]
    assert keys_matching('{"id":1}', keys) == keys[:1]


def test_search_of_files_applies_a_later_default_or_reports_that_it_could_not():
    old, new = avro_record(id=("int", 1)), avro_record(id=("int", 1), region=("string", "eu", "eu"))
    for forms, matches in (([new], [old, new]), ([], [new])):
        wanted = WantedKey(b'{"id":1,"region":"eu"}', loaded_codecs(), forms)
        other = avro_record(id=("int", 2), region=("string", "eu", "eu"))
        assert [key for key in (old, other, new) if wanted.is_key_of(Record(0, 0, key, b""))] == matches
        assert bool(list(wanted.doubts())) == (old not in matches)


@pytest.mark.long
async def test_key_with_a_default_is_found_and_erased_in_the_version_without_the_field(tmp_path):
    async with asked(tmp_path) as api:
        await command(api, "create", "t", "--set", "cleanup.policy=compact")
        fields = [{"name": "id", "type": "int"}, {"name": "region", "type": "string", "default": "eu"}]
        schemas = [{"type": "record", "name": "Key", "fields": version} for version in (fields[:1], fields)]
        old, new = [(await api.register("t-key", schema)).to_bytes(5) for schema in schemas]
        await send(api, "t", (old + b"\2", b"old"), (new + b"\2\4us", b"another key"))

        key = '{"id":1,"region":"eu"}'
        assert (await command(api, "get", "t", key)).stdout == "old\n"
        plan = json.loads((await command(api, "erase", "t", "--key", key, "--yes")).stdout)
        assert [b64decode(copy["key"]["base64"]) for copy in plan] == [old + b"\2"]


def test_numbers_that_begin_like_schema_ids_stay_distinct():
    numbers = [(5).to_bytes(8), avro_key("int32", 100_000), avro_key("int64", 100_000)]
    assert identities_of(numbers) == numbers


def test_deeply_nested_key_is_compared_as_bytes():
    key = b'{"a":' * 5000 + b"1" + b"}" * 5000
    assert KeyIdentities({}).of_key(key) == key


@pytest.mark.parametrize("text", ['{"id":6421}', '{"id":"1987-08-01"}', '{"id": "1987-08-01"}'])
@pytest.mark.parametrize("encode", [avro_key, connect_key])
def test_searches_find_a_key_as_it_is_displayed(text, encode):
    record, other = (Record(0, 0, encode(DATE, days), None) for days in (6421, 6422))
    matcher, wanted = RecordMatcher(loaded_codecs(), text), WantedKey(text.encode(), loaded_codecs())
    assert (matcher.match(record), matcher.match(other)) == (record, None)
    assert (wanted.is_key_of(record), wanted.is_key_of(other)) == (True, False)


@pytest.mark.long
async def test_connect_key_is_listed_found_and_erased_by_its_payload(tmp_path):
    spellings = [connect_key("int32", 28), connect_key("int64", 28)]
    value = envelope(connect_struct("t.Value", balance=connect_decimal(2)), {"balance": "CEqy"})
    async with asked(tmp_path) as api:
        await command(api, "create", "t", "--set", "cleanup.policy=compact")
        await send(api, "t", *((key, value) for key in (*spellings, connect_key("int32", 280))))

        [record] = (await api.get("/v1/topics/t/keys/%7B%22id%22:28%7D"))["records"]
        assert record["value"] == value.decode()
        assert record["decoded"] == {"key_payload": '{"id": 28}', "value_payload": '{"balance": "5434.10"}'}
        assert (await api.get("/v1/topics/t/keys/%7B%22id%22:28%7D/copies"))["readable"] is True

        plan = json.loads((await command(api, "erase", "t", "--key", '{"id":28}', "--yes")).stdout)
        assert [copy["key"].encode() for copy in plan] == spellings
        assert (await posted(api, "/v1/sql", {"query": "SELECT count(*) FROM latest(t)"}))["rows"] == [[1]]
