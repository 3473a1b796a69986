"""Searches, erasure's check, `latest()` and tables find exactly the keys that a model holds equal."""

import json
from collections import defaultdict
from dataclasses import replace
from random import Random
from unittest.mock import create_autospec

import pytest

from sprawl.base.config.formats import KeyFormat, KeySettings
from sprawl.base.config.validation import SubjectStrategy
from sprawl.base.contract.stored_keys import StoredKeyQuery
from sprawl.base.runtime.real import RealRuntime
from sprawl.features.erasure.findings import KeyFindings
from sprawl.features.tables.conversion import KnownSchema
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.key_identities import KeyIdentities
from sprawl.records.reading.reader import RecordReader
from sprawl.records.reading.wanted_key import WantedKey
from sprawl.records.schemas.topic_subjects import SchemaRelation
from sprawl_protocol.records import Record, build_batch
from tests.features.sql.authoring import Author, answer
from tests.features.sql.topics import TimedTopic
from tests.features.tables.readers import by_pyiceberg
from tests.features.tables.rows import UPSERT, write
from tests.features.tables.writing import schemas_here
from tools.cdc.model import AvroSerializer, connect_decimal, connect_struct, envelope
from tools.simulate.planting import Mutant, planted

AUTO = KeySettings()
MOMENT_MS = 1_780_308_000_000


def varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


class KeyModel:
    """Writes each number as one key, in all versions of a key type."""

    def __init__(self, relation=SchemaRelation.OWN):
        self._avro = AvroSerializer()
        self._relation = relation

    @property
    def schemas(self):
        return {name: replace(schema, relation=self._relation) for name, schema in self._avro.schemas.items()}

    def avro(self, name, value, *fields, **more):
        return self._avro.encode({"type": "record", "name": name, "fields": list(fields), **more}, value)

    def protobuf(self, schema_id, source, content):
        self._avro.schemas[str(schema_id)] = KnownSchema(str(schema_id), "PROTOBUF", f'syntax = "proto3"; {source}')
        return schema_id.to_bytes(5) + content

    def converters(self, number):
        return [
            b'{"id":%d}' % number,
            b'{"region": null, "id": %d}' % number,
            envelope(None, {"id": number}),
            envelope(connect_struct("t.Key", id="int32"), {"id": number}),
            envelope(connect_struct("t.Key", id=connect_decimal(1)), {"id": (number * 10).to_bytes(4)}),
            self.avro("t.Key", {"id": number}, {"name": "id", "type": "long"}),
        ]

    def aliases(self, number):
        renamed = {"name": "customer_id", "type": "long", "aliases": ["id"]}
        region = {"name": "region", "type": "string", "default": "eu"}
        return [
            self.avro("Client", {"id": number}, {"name": "id", "type": "int"}),
            self.avro("Client", {"customer_id": number}, renamed),
            self.avro("Customer", {"customer_id": number, "region": "eu"}, region, renamed, aliases=["Client"]),
        ]

    def time_units(self, number):
        keys = []
        for unit, factor in (("Timestamp", 1), ("MicroTimestamp", 1000)):
            name = f"io.debezium.time.{unit}"
            value = {"device": number % 2, "at": (MOMENT_MS + number) * factor}
            keys.append(envelope(connect_struct("t.Key", device="int32", at={"type": "int64", "name": name}), value))
            at = {"name": "at", "type": {"type": "long", "connect.name": name}}
            keys.append(self.avro("t.Key", value, {"name": "device", "type": "int"}, at))
        return keys

    def messages(self, number):
        source = "message Customer { message Key { %s } } message Order { message Key { int32 id = 1; } }"
        content = (b"\4\2\0" if number % 2 else b"\4\0\0") + (b"\x08" + varint(number // 2) if number > 1 else b"")
        fields = ("int32 id = 1;", "int64 customer_id = 1; string region = 2;")
        return [self.protobuf(101 + index, source % own, content) for index, own in enumerate(fields)]


def batches_of(keys):
    return b"".join(
        build_batch([Record(0, 0, key, b"{}") for key in keys[first : first + 7]], base_offset=first)
        for first in range(0, len(keys), 7)
    )


async def search(reader, typed, keys, settings=AUTO):
    """Returns the offsets of a key as `KeySearch` finds them, which serves `topic get` and `topic erase`."""
    wanted = WantedKey(typed, reader.codecs, settings=settings)
    batches = StoredBatches(batches_of(keys))

    def scan():
        records = batches.records_of(filter(wanted.may_be_in, batches.pieces()))
        return {record.offset for record in records if wanted.is_key_of(record)}

    offsets = await reader.run(scan)
    while wanted.is_outdated:
        wanted.restart()
        offsets = await reader.run(scan)
    return offsets, wanted


@pytest.fixture
def reader_with():
    runtime = RealRuntime()
    yield lambda schemas: RecordReader("orders", schemas_here(schemas, runtime), mask=None, quota=None)
    runtime.close()


async def assert_agreement(numbered_keys, schemas, reader_with, directory, settings=AUTO):
    """Takes keys, each with the number that the model identifies it by."""
    keys = [key for _, key in numbered_keys]
    offsets = defaultdict(set)
    for offset, (number, _) in enumerate(numbered_keys):
        offsets[number].add(offset)

    reader = reader_with(schemas)
    for number, key in dict.fromkeys(numbered_keys):
        matches, wanted = await search(reader, key, keys, settings)
        assert matches == offsets[number], "the search"
        assert len(wanted.distinct_matches()) == 1
        query = StoredKeyQuery("orders", key, sorted({*wanted.framed(), *(keys[match] for match in matches)}), 1)
        findings = KeyFindings(1, reader, query, settings)
        assert await findings.offsets_of_values(batches_of(keys)) == offsets[number], "the check"

    topic = TimedTopic([])
    author = Author(
        sprawl_table_mode="upsert",
        sprawl_key_format=settings.format.value,
        confluent_key_subject_name_strategy=settings.strategy.value,
    )
    for offset, key in enumerate(keys):
        topic.partitions[0].append([b'{"n": %d}' % offset], key=key)
        if offset == len(keys) // 2:
            await write(topic, directory, replace(UPSERT, keys=settings), schemas)
    current = sorted(map(max, offsets.values()))
    rows, _ = await answer("SELECT n FROM latest(orders) ORDER BY n", topic, author, directory, schemas)
    assert [row[0] for row in rows] == current, "latest()"
    await write(topic, directory, replace(UPSERT, keys=settings), schemas)
    assert sorted(row["n"] for row in by_pyiceberg(directory / "topics/orders")[0]) == current, "the table"


def random_history(rng, versions_of):
    """Returns keys whose versions are all in use from the start, and then occur in any order."""
    numbers = [0, 1, 14, 15, *rng.sample(range(100_000), 4)]
    history = [(numbers[0], key) for key in versions_of(numbers[0])]
    return history + [(number, rng.choice(versions_of(number))) for number in rng.choices(numbers, k=40)]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("relation", [SchemaRelation.OWN, SchemaRelation.UNCLEAR])
@pytest.mark.parametrize("kind", [KeyModel.converters, KeyModel.aliases, KeyModel.time_units, KeyModel.messages])
async def test_all_versions_of_a_key_are_equal_everywhere(kind, relation, seed, reader_with, tmp_path):
    model = KeyModel(relation)
    history = random_history(Random(seed), lambda number: kind(model, number))
    await assert_agreement(history, model.schemas, reader_with, tmp_path)


def lookalikes(rng, relation, *, only_longs):
    """Returns binary keys, of which many decode to the same value with different schemas."""
    model = KeyModel(relation)
    keys = []
    for _ in range(8):
        number = rng.randrange(10_000, 1_000_000) if only_longs else rng.randrange(1 << rng.randrange(1, 30))
        keys += [model.avro(f"{name}.Key", {"id": number}, {"name": "id", "type": "int"}) for name in "abc"]
    keys += [rng.randbytes(8 if only_longs else rng.randrange(1, 20)) for _ in range(10)]
    return [(key, key) for key in rng.choices(keys, k=60)], model.schemas


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("relation", "only_longs", "settings"),
    [
        (SchemaRelation.FOREIGN, True, AUTO),
        (SchemaRelation.FOREIGN, False, AUTO),
        (SchemaRelation.UNCLEAR, True, AUTO),
        (SchemaRelation.OWN, False, KeySettings(KeyFormat.BYTES)),
    ],
)
async def test_binary_keys_never_merge_through_unrelated_schemas(
    relation, only_longs, settings, seed, reader_with, tmp_path
):
    await assert_agreement(*lookalikes(Random(seed), relation, only_longs=only_longs), reader_with, tmp_path, settings)


async def test_binary_keys_find_the_planted_trust_in_any_schema(reader_with, tmp_path):
    bug = Mutant(
        "any registered schema counts",
        "sprawl.records.reading.key_format:KeyEvidence._evidence_for",
        "relation is SchemaRelation.OWN",
        "True",
    )
    with planted(bug), pytest.raises(AssertionError, match="the search"):
        await assert_agreement(*lookalikes(Random(0), SchemaRelation.FOREIGN, only_longs=True), reader_with, tmp_path)


@pytest.mark.long
@pytest.mark.parametrize(
    ("relation", "settings"),
    [
        (SchemaRelation.FOREIGN, KeySettings(KeyFormat.SCHEMA)),
        (SchemaRelation.UNCLEAR, KeySettings(strategy=SubjectStrategy.RECORD)),
    ],
)
async def test_setting_confirms_schemas_that_the_keys_cannot(relation, settings, reader_with, tmp_path):
    model = KeyModel(relation)
    history = [(number, key) for number in (10_000, 10_001) for key in model.aliases(number)[:2]]
    keys = [key for _, key in history]
    matches, wanted = await search(reader_with(model.schemas), b'{"id":10000}', keys)
    assert not matches
    assert "sprawl.key.format" in next(wanted.doubts())
    await assert_agreement(history, model.schemas, reader_with, tmp_path, settings)


def changed_keys(model):
    number, text = {"name": "id", "type": "int"}, {"name": "id", "type": "string"}
    yield model.avro("Key", {"id": 28}, number), {"customer_id": 28}
    yield model.avro("Key", {"id": "28"}, text), {"customer_id": 28}
    yield model.protobuf(101, "message Key { int32 id = 1; }", b"\0\x08\x1c"), {"customer_id": 28}
    yield envelope(connect_struct("t.Key", id="int32"), {"id": 28}), {"customer_id": 28}
    yield envelope(connect_struct("t.Key", id="int32"), {"id": 28}), {"id": 28, "region": "eu"}
    yield envelope(connect_struct("t.Key", id="int32", region="string"), {"id": 28, "region": "eu"}), {"id": 28}
    yield envelope(connect_struct("t.Key", id="string"), {"id": "28"}), {"id": 28}
    yield b'{"id":28}', {"customer_id": 28}
    yield b'{"id":"28"}', {"id": 28}


@pytest.mark.parametrize("case", range(9))
async def test_key_with_the_same_values_in_other_fields_is_a_doubt_and_no_match(case, reader_with):
    model = KeyModel()
    stored, fields = list(changed_keys(model))[case]
    reader = reader_with(model.schemas)
    matches, wanted = await search(reader, json.dumps(fields).encode(), [stored])
    assert (matches, len(list(wanted.doubts()))) == (set(), 1)
    _, other = await search(reader, json.dumps(fields).replace("28", "29").encode(), [stored])
    assert not list(other.doubts())


async def test_other_keys_of_the_same_version_are_no_doubt(reader_with):
    model = KeyModel()
    fields = [{"name": name, "type": "int"} for name in "ab"]
    schema = connect_struct("t.Key", a="int32", b="int32")
    swapped = {"a": 2, "b": 1}
    keys = [model.avro("Key", swapped, *fields), envelope(schema, swapped), json.dumps(swapped).encode()]
    matches, wanted = await search(reader_with(model.schemas), b'{"a":1,"b":2}', keys)
    assert (matches, list(wanted.doubts())) == (set(), [])


async def test_search_decodes_few_keys_that_share_a_field_with_the_wanted_one(reader_with, monkeypatch):
    model = KeyModel(SchemaRelation.OWN)
    source = "message Key { int32 tenant = 1; int64 id = 2; }"
    keys = [model.protobuf(101, source, b"\0\x08\1\x10" + varint(number)) for number in range(500, 1000)]
    decode = create_autospec(KeyIdentities.of, side_effect=KeyIdentities.of)
    monkeypatch.setattr(KeyIdentities, "of", decode)
    assert (await search(reader_with(model.schemas), b'{"tenant":1,"id":777}', keys))[0] == {277}
    assert decode.call_count < 20


@pytest.mark.parametrize("depth", [90, 600, 5000])
async def test_deeply_nested_key_is_found(depth, reader_with):
    key = b'{"a":' * depth + b"1" + b"}" * depth
    model = KeyModel()
    keys = [*model.converters(2), key, key.replace(b"1", b"2")]
    assert (await search(reader_with(model.schemas), key, keys))[0] == {len(keys) - 2}
