"""After any change of its source, an upsert table equals that source, or says that it may not."""

import json
import shutil
from dataclasses import replace
from decimal import Decimal
from uuid import UUID

import fastavro
import pyarrow as pa
import pytest

from sprawl.base.config.formats import KeyFormat, KeySettings, ValueFormat
from sprawl.base.runtime.real import RealRuntime
from sprawl.features.tables.converter.schema import extended, value_type
from sprawl.features.tables.iceberg.manifests import ADDED, DELETED, POSITION_DELETES
from sprawl.features.tables.iceberg.table_store import TableDirectory, location
from sprawl.features.tables.table_columns import NEW_TABLE
from sprawl.records.schemas.topic_subjects import SchemaRelation
from tests import unguarded
from tests.features.sql.authoring import Author, answer
from tests.features.sql.topics import TimedTopic
from tests.features.tables.readers import by_duckdb, by_pyiceberg
from tests.features.tables.rows import UPSERT, write
from tools.cdc.model import AvroSerializer, avro_schema, connect_decimal, connect_struct, envelope
from tools.simulate.planting import Mutant, planted

MOMENT_MS = 1_780_308_000_500


class UpsertTopic:
    def __init__(self, directory, **settings):
        self.directory = directory
        self.log = TimedTopic([], [])
        self.avro = AvroSerializer()
        self.author = Author(sprawl_table_mode="upsert", **settings)
        self._now_ms = 1000

    def send(self, key, value, partition=0):
        self._now_ms += 1
        key, value = (json.dumps(part).encode() if isinstance(part, dict) else part for part in (key, value))
        self.log.partitions[partition].append([value], key=key, timestamp=self._now_ms)

    def change(self, key, op, row=None, table="t", partition=0):
        source = {"schema": "public", "table": table}
        self.send(key, {"before": None, "after": row, "source": source, "op": op, "ts_ms": self._now_ms}, partition)

    async def commit(self):
        config = self.author.settings("orders")
        settings = replace(UPSERT, keys=config.key_settings, value_format=ValueFormat(config.sprawl_value_format))
        await write(self.log, self.directory, settings, self.avro.schemas)

    async def latest(self, column="n"):
        query = f"SELECT {column} FROM latest(orders) ORDER BY 1"
        rows, report = await answer(query, self.log, self.author, self.directory, self.avro.schemas)
        return [row[0] for row in rows], report.is_partial

    async def version(self):
        runtime = RealRuntime()
        store = TableDirectory(str(self.directory), runtime)
        table = await unguarded.lake(store, location(store.url), runtime).open("orders", UUID(int=7))
        version = await table.rows.newest()
        runtime.close()
        return version

    async def assert_rows(self, numbers, doubtful=0):
        """Checks `latest()` before and after the next commit, and the table."""
        assert await self.latest() == (numbers, bool(doubtful))
        await self.commit()
        assert await self.latest() == (numbers, bool(doubtful))
        table = self.directory / "topics/orders"
        assert [sorted(row["n"] for row in rows) for rows in (by_duckdb(table), by_pyiceberg(table)[0])] == [
            numbers
        ] * 2
        assert (await self.version()).source_changes.doubtful_rows == doubtful


@pytest.mark.parametrize("source", ["web", {"ip": "192.0.2.1"}])
async def test_rows_with_the_columns_of_an_event_stay_rows(tmp_path, source):
    topic = UpsertTopic(tmp_path)
    for number, op in enumerate("cudtc"):
        topic.send({"id": number}, {"n": number, "op": op, "source": source, "ts_ms": number})
    await topic.assert_rows([0, 1, 2, 3, 4])


@pytest.mark.parametrize(("value_format", "numbers"), [("auto", [2]), ("row", [1, 2]), ("debezium", [])])
async def test_value_format_overrides_the_evidence(tmp_path, value_format, numbers):
    topic = UpsertTopic(tmp_path, sprawl_value_format=value_format)
    topic.send(b"1", {"n": 0})
    topic.send(b"1", {"n": 1, "op": "d", "before": {}, "after": None, "source": {}})
    topic.send(b"2", {"n": 2, "op": "d"})
    await topic.assert_rows(numbers)


async def test_json_null_deletes_its_row_also_in_a_large_batch(tmp_path):
    topic = UpsertTopic(tmp_path)
    for number in range(300):
        topic.send({"id": number}, {"n": number})
    await topic.commit()
    for number in range(2, 300):
        topic.send({"id": number}, b"null")
    await topic.assert_rows([0, 1])


async def test_number_that_begins_like_a_foreign_schema_is_not_decoded(tmp_path):
    topic = UpsertTopic(tmp_path)
    value = topic.avro.encode(avro_schema(connect_struct("Other", n="int32"), optional=False), {"n": 10_000})
    topic.avro.schemas["1"] = replace(topic.avro.schemas["1"], relation=SchemaRelation.FOREIGN)
    topic.send(b"count", value)
    assert await topic.latest("hex(kafka.value)") == ([value.hex().upper()], False)


async def truncate_one_source(directory):
    topic = UpsertTopic(directory)
    for number in range(6):
        topic.change({"id": number}, "r", {"n": number}, table=f"orders_{number % 3}", partition=number % 2)
    await topic.commit()
    topic.change(None, "t", table="orders_0")
    topic.change({"id": 6}, "c", {"n": 6}, table="orders_0", partition=1)
    await topic.assert_rows([1, 2, 4, 5, 6])
    topic.change(None, "t", table="orders_1")
    await topic.assert_rows([2, 5, 6])


@pytest.mark.long
async def test_truncate_event_deletes_only_the_rows_of_its_source_table(tmp_path):
    await truncate_one_source(tmp_path / "intact")
    bug = Mutant(
        "a truncate event applies to all source tables",
        "sprawl.features.tables.converter.source_changes:SourceChangeScan._applies",
        'event.source in (source, "")',
        "True",
    )
    with planted(bug), pytest.raises(AssertionError):
        await truncate_one_source(tmp_path / "planted")


@pytest.mark.parametrize(("other_table", "numbers", "doubtful"), [("a", [], 0), ("b", [1, 2], 1)])
async def test_rows_without_a_source_are_truncated_only_if_there_is_one(tmp_path, other_table, numbers, doubtful):
    topic = UpsertTopic(tmp_path)
    topic.send({"id": 1}, {"n": 1})
    await topic.commit()
    topic.change({"id": 2}, "c", {"n": 2}, table=other_table)
    topic.change(None, "t", table="a")
    await topic.assert_rows(numbers, doubtful)


async def test_rows_that_a_snapshot_read_through_the_parent_of_a_truncated_partition_are_doubtful(tmp_path):
    topic = UpsertTopic(tmp_path)
    topic.change({"id": 1}, "r", {"n": 1}, table="orders")
    topic.change({"id": 2}, "r", {"n": 2}, table="orders_2026")
    topic.change(None, "t", table="orders_2025")
    await topic.assert_rows([1, 2], doubtful=1)


def connect_key(_, fields):
    schema = connect_struct("t.Key", **{name: kind for name, (kind, _) in fields.items()})
    return envelope(schema, {name: value for name, (_, value) in fields.items()})


def avro_key(topic, fields):
    schema = connect_struct("t.Key", **{name: kind for name, (kind, _) in fields.items()})
    return topic.avro.encode(avro_schema(schema, optional=False), {name: value for name, (_, value) in fields.items()})


def schemaless_key(_, fields):
    return {name: value for name, (_, value) in fields.items()}


def timestamp(unit, value):
    return {"at": ({"type": "int64", "name": f"io.debezium.time.{unit}"}, value)}


KEY_CHANGES = {
    "widened": ({"id": ("int32", 7)}, {"id": ("int64", 7)}),
    "finer": (timestamp("Timestamp", MOMENT_MS), timestamp("MicroTimestamp", MOMENT_MS * 1000)),
    "zoned": tuple(
        {"at": ({"type": "string", "name": "io.debezium.time.ZonedTimestamp"}, f"2026-06-01T10:00:00.{fraction}Z")}
        for fraction in ("500", "500000")
    ),
    "renamed": ({"id": ("int32", 7)}, {"customer_id": ("int32", 7)}),
    "extended": ({"id": ("int32", 7)}, {"id": ("int32", 7), "region": ("string", "eu")}),
    "retyped": ({"id": ("int32", 7)}, {"id": ("string", "7")}),
}


@pytest.mark.long
@pytest.mark.parametrize("encode", [connect_key, avro_key, schemaless_key])
@pytest.mark.parametrize("change", KEY_CHANGES)
async def test_changed_key_is_applied_or_reported_until_its_rows_are_gone(tmp_path, encode, change):
    topic = UpsertTopic(tmp_path)
    old, new = (encode(topic, fields) for fields in KEY_CHANGES[change])
    topic.change(old, "r", {"n": 1})
    await topic.assert_rows([1])
    topic.change(new, "d")
    if change == "widened" or (change in ("finer", "zoned") and encode is not schemaless_key):
        await topic.assert_rows([])
        return
    await topic.assert_rows([1], doubtful=1)
    topic.change(new, "c", {"n": 2})
    await topic.assert_rows([1, 2], doubtful=1)
    topic.change(old, "d")
    await topic.assert_rows([2])


async def test_null_fields_are_no_change_of_the_key(tmp_path):
    topic = UpsertTopic(tmp_path)
    for number, key in enumerate(({"id": 1}, {"id": 2, "r": None}, {"id": 3, "s": None}, {"cid": 1})):
        topic.send(key, {"n": number})
    await topic.commit()
    [problem] = (await topic.version()).source_changes.problems()
    assert "from (id number) to (cid number)" in problem
    assert problem.endswith("(3)")


@pytest.mark.parametrize("fields", [("id", "cid"), ("cid", "id")])
async def test_keys_with_equal_timestamps_are_reported_without_a_direction(tmp_path, fields):
    topic = UpsertTopic(tmp_path)
    for partition, field in zip(topic.log.partitions, fields, strict=True):
        partition.append([b'{"n": 1}'], key=json.dumps({field: 1}).encode(), timestamp=1000)
    for _ in range(2):
        await topic.commit()
        [problem] = (await topic.version()).source_changes.problems()
        assert "in an unknown order" in problem
        topic.send({"cid": 2}, {"n": 2})


async def test_json_keys_may_differ_on_request_and_outside_of_upsert_tables(tmp_path):
    topic = UpsertTopic(tmp_path, sprawl_key_format=KeyFormat.JSON.value)
    topic.send({"order": 1}, {"n": 1})
    topic.send({"customer": 1}, {"n": 2})
    await topic.assert_rows([1, 2])
    topic.author = Author(sprawl_table_mode="off")
    assert await topic.latest() == ([1, 2], False)


async def test_whole_numbers_and_decimals_share_a_column(tmp_path):
    topic = UpsertTopic(tmp_path)
    for number, (kind, price) in enumerate((("int32", 10), (connect_decimal(2), (1050).to_bytes(2)), ("int64", 3))):
        topic.send({"id": number}, envelope(connect_struct("t.Value", price=kind), {"price": price}))
        latest, _ = await topic.latest("price::double")
        await topic.commit()
    assert latest == [3, 10, 10.5]
    assert sorted(row["price"] for row in by_duckdb(tmp_path / "topics/orders")) == [3, 10, Decimal("10.5")]


def test_existing_table_keeps_its_separate_column_for_decimals():
    columns = pa.struct([("price", pa.int32()), ("price_decimal", pa.decimal128(12, 2))])
    schema = extended(NEW_TABLE, columns, siblings=False)
    for kind in (pa.decimal128(12, 2), pa.int32()):
        assert extended(schema, pa.struct([("price", kind)]), siblings=True) is schema
    assert value_type(schema).names == columns.names


@pytest.mark.parametrize("is_avro", [False, True])
async def test_times_beyond_a_day_are_text(tmp_path, is_avro):
    topic = UpsertTopic(tmp_path)
    schema = connect_struct("t.Value", worked={"type": "int64", "name": "io.debezium.time.MicroTime"})
    for minutes in (-60, 1815):
        value = {"worked": minutes * 60_000_000}
        topic.send(
            {"id": minutes}, topic.avro.encode(avro_schema(schema), value) if is_avro else envelope(schema, value)
        )
    assert await topic.latest("worked") == (["-01:00:00.000000", "30:15:00.000000"], False)


@pytest.mark.parametrize("new_records", [0, 1, 5])
@pytest.mark.parametrize("log_start", [0, 1])
async def test_latest_ignores_a_table_that_has_diverged_from_the_log(tmp_path, new_records, log_start):
    topic = UpsertTopic(tmp_path)
    for number in range(6):
        topic.send({"id": number % 3}, {"n": number})
    await topic.commit()
    topic.log.partitions[0].lose(3)
    topic.log.partitions[0].start = log_start
    for _ in range(new_records):
        topic.send({"id": 2}, None)
    assert await topic.latest() == ([0, 1, 2][log_start : 2 if new_records else 3], bool(log_start))


async def test_records_that_retention_removed_before_the_table_began_are_reported(tmp_path):
    topic = UpsertTopic(tmp_path)
    for number in range(3):
        topic.send({"id": number}, {"n": number})
    topic.log.partitions[0].start = 2
    for _ in ("before the first commit", "after it", "after another"):
        assert await topic.latest() == ([2], True)
        topic.send({"id": 2}, {"n": 2})
        await topic.commit()
    assert (await topic.version()).skipped_offsets == 2


async def test_latest_reads_a_table_whose_directory_has_moved(tmp_path):
    topic = UpsertTopic(tmp_path / "before")
    for number in range(11):
        topic.send({"id": number % 10}, {"n": number})
    await topic.commit()
    topic.log.partitions[0].start = 11
    topic.directory = shutil.move(topic.directory, tmp_path / "after")
    assert await topic.latest() == (list(range(1, 11)), False)


@pytest.mark.parametrize("path", ["value.after.email", "value.payload.after.email", "value.email"])
async def test_mask_applies_to_the_path_that_each_view_shows(tmp_path, path):
    topic = UpsertTopic(tmp_path)
    schema = connect_struct("t.Envelope", after=connect_struct("t.Value", email="string"), op="string")
    topic.send({"id": 1}, envelope(schema, {"after": {"email": "ada@example.org"}, "op": "c"}))
    topic.author = Author([f"orders:{path}"], sprawl_table_mode="upsert")
    assert await topic.latest("email") == (["•••"], False)


async def test_manifests_follow_the_specification(tmp_path):
    def read(url):
        with (tmp_path / url.partition(f"{tmp_path}/")[2]).open("rb") as file:
            return list(fastavro.reader(file))

    topic = UpsertTopic(tmp_path)
    for count in (20, 2, 12):
        for number in range(count):
            topic.send({"id": number}, {"n": number})
        await topic.commit()
    live, removed = set(), 0
    for snapshot in (await topic.version()).content["snapshots"]:
        entries = [entry for manifest in read(snapshot["manifest-list"]) for entry in read(manifest["manifest_path"])]
        added = [
            entry for entry in entries if (entry["status"], entry["snapshot_id"]) == (ADDED, snapshot["snapshot-id"])
        ]
        assert {entry["file_sequence_number"] for entry in added} == {snapshot["sequence-number"]}
        deletes = [entry for entry in entries if entry["data_file"]["content"] == POSITION_DELETES]
        assert all(entry["data_file"]["sort_order_id"] is None for entry in deletes)
        assert live <= {entry["data_file"]["file_path"] for entry in deletes}
        live = {entry["data_file"]["file_path"] for entry in deletes if entry["status"] != DELETED}
        removed += len(deletes) - len(live)
    assert removed


@pytest.mark.parametrize(("key_format", "doubtful"), [(KeyFormat.AUTO, 1), (KeyFormat.JSON, 0)])
async def test_writer_of_a_quiet_topic_reports_a_changed_key_by_the_current_format(tmp_path, key_format, doubtful):
    topic = UpsertTopic(tmp_path)
    topic.send({"order": 1}, {"n": 1})
    topic.send({"customer": 1}, {"n": 2})
    await topic.commit()
    writer = await write(topic.log, tmp_path, replace(UPSERT, keys=KeySettings(key_format)))
    assert writer.source_changes.doubtful_rows == doubtful


async def test_row_of_another_partition_with_the_time_of_a_truncate_event_is_doubtful(tmp_path):
    topic = UpsertTopic(tmp_path)
    event = {"before": None, "source": {"schema": "public", "table": "t"}}
    for number, time_ms in ((1, 4999), (2, 5000), (3, 5001)):
        topic.send({"id": number}, {**event, "op": "c", "after": {"n": number}, "ts_ms": time_ms}, partition=1)
    topic.send(None, {**event, "op": "t", "after": None, "ts_ms": 5000})
    await topic.assert_rows([2, 3], doubtful=1)


UNAVAILABLE = "__debezium_unavailable_value"


async def assert_bodies(topic, bodies):
    query = "SELECT body FROM latest(orders) ORDER BY n"
    assert (await answer(query, topic.log, topic.author, topic.directory))[0] == [[body] for body in bodies]
    await topic.commit()
    table = topic.directory / "topics/orders"
    for rows in (by_duckdb(table), by_pyiceberg(table)[0]):
        assert [row["body"] for row in sorted(rows, key=lambda row: row["n"])] == bodies


@pytest.mark.parametrize("commits_first", [False, True])
@pytest.mark.parametrize(
    ("value", "placeholder"),
    [
        ("long", UNAVAILABLE),
        ("bG9uZw==", "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="),
        (["a", "b"], [UNAVAILABLE]),
        ([1, 2], list(UNAVAILABLE.encode())),
    ],
    ids=["text", "bytea", "text array", "int array"],
)
async def test_row_keeps_a_value_that_an_update_omits(value, placeholder, commits_first, tmp_path):
    topic = UpsertTopic(tmp_path)
    topic.change({"id": 1}, "c", {"n": 1, "body": value})
    topic.change({"id": 2}, "c", {"n": 2, "body": value[:1]})
    if commits_first:
        await topic.commit()
    for number in (3, 4):
        topic.change({"id": 1}, "u", {"n": number, "body": placeholder})
    await assert_bodies(topic, [value[:1], value])
    topic.change({"id": 2}, "u", {"n": 5, "body": placeholder, "added": True})
    topic.change({"id": 1}, "u", {"n": 6, "body": value * 2})
    topic.change({"id": 1}, "u", {"n": 7, "body": placeholder})
    await assert_bodies(topic, [value[:1], value * 2])
    await topic.assert_rows([5, 7])


@pytest.mark.parametrize("before", ["nothing", "delete", "truncate", "other partition"])
async def test_omitted_value_without_a_previous_row_is_reported_until_it_is_replaced(before, tmp_path):
    topic = UpsertTopic(tmp_path)
    if before != "nothing":
        topic.change({"id": 1}, "c", {"n": 1, "body": "outdated"}, partition=int(before == "other partition"))
    if before in ("delete", "truncate"):
        topic.change({"id": 1} if before == "delete" else None, before[0])
    for number in (2, 3):
        topic.change({"id": 1}, "u", {"n": number, "body": UNAVAILABLE})
        await topic.assert_rows([number], doubtful=1)
    topic.change({"id": 1}, "u", {"n": 4, "body": "new"})
    await topic.assert_rows([4])


async def test_latest_without_an_upsert_table_fails_on_a_placeholder(tmp_path):
    topic = UpsertTopic(tmp_path)
    topic.author = Author(sprawl_table_mode="off")
    topic.change({"id": 1}, "u", {"n": 1, "body": UNAVAILABLE})
    assert await topic.latest("after.n") == ([1], True)


async def test_omitted_bytes_of_connects_types_are_kept(tmp_path):
    topic = UpsertTopic(tmp_path)
    schema = connect_struct("row", n="int32", body="bytes")
    for number, body in enumerate((b"long", UNAVAILABLE.encode())):
        topic.send({"id": 1}, envelope(schema, {"n": number, "body": body}))
        assert await topic.latest("decode(body)") == (["long"], False)
        await topic.assert_rows([number])
