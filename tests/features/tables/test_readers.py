"""Tables as DuckDB and pyiceberg read them."""

from __future__ import annotations

import io
import json
import re
from pathlib import Path
from uuid import UUID

import fastavro
import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.features.tables.conversion import TableMode
from sprawl.features.tables.iceberg.table_metadata import Position
from sprawl.features.tables.writer.table_writer import WriterSettings
from sprawl.features.tables.writer.topic_reader import LostRecords, TopicReader
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code
from tests.features.sql.authoring import LATEST, Author, answer, send
from tests.features.sql.topics import TimedTopic
from tests.features.tables.readers import by_duckdb, by_pyiceberg, duck
from tests.features.tables.rows import write
from tests.features.tables.writing import written
from tools.cdc.model import connect_struct, envelope
from tools.simulate.tables import SimulatedTopic


async def test_readers_find_each_record_with_its_fields(tmp_path: Path) -> None:
    topic, _ = await written([b'{"id": 7, "amount": 12.5, "who": {"name": "Ada"}, "tags": ["a", "b"]}'], tmp_path)
    await written([b'{"id": 8, "new": true}', None], tmp_path, topic=topic)
    table = tmp_path / "topics" / "orders"
    found, files = by_pyiceberg(table)
    assert by_duckdb(table) == found
    assert files == 2
    assert [(row["kafka"]["offset"], row["id"], row["amount"], row["who"], row["new"]) for row in found] == [
        (0, 7, 12.5, {"name": "Ada"}, None),
        (1, 8, None, None, True),
        (2, None, None, None, None),
    ]
    assert [row["kafka"]["tombstone"] for row in found] == [False, False, True]
    assert found[0]["kafka"]["key"] == b"k"


async def test_the_writer_stores_files_that_the_converter_cannot_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def reject(path: str, data: bytes) -> None:
        refused.append(path)
        raise PermissionError(13, "Permission denied", path)

    refused: list[str] = []
    monkeypatch.setattr("sprawl.features.tables.converter.converter.write_atomic", reject)
    await written([b'{"id": 1}', b"no JSON"], tmp_path)
    assert len(refused) == 1
    assert [row["id"] for row in by_duckdb(tmp_path / "topics/orders")] == [1, None]


async def test_readers_skip_files_by_offset_and_time(tmp_path: Path) -> None:
    topic, _ = await written([b'{"id": 1}'], tmp_path)
    for number in range(2, 5):
        await written([b'{"id": %d}' % number], tmp_path, topic=topic)
    table = tmp_path / "topics" / "orders"
    rows, files = by_pyiceberg(table, "kafka.partition = 0 and kafka.offset < 1")
    assert ([row["id"] for row in rows], files) == ([1], 1)
    assert by_pyiceberg(table, "kafka.timestamp > '1990-01-01T00:00:00+00:00'") == ([], 0)


async def test_the_view_of_the_manual_has_the_newest_row_of_each_key(tmp_path: Path) -> None:
    topic, _ = await written([b'{"n": 1}', b'{"n": 2}'], tmp_path)
    for key, value in ((b"a", b'{"n": 3}'), (b"b", b'{"n": 4}'), (b"a", b'{"n": 5}'), (b"b", None)):
        topic.partitions[0].append([value], key=key)
    await written([b'{"n": 6}'], tmp_path, topic=topic)
    page = (Path(__file__).parents[3] / "docs/how-to/tables.md").read_text()
    (view,) = re.findall(r"CREATE VIEW customers AS\n(.*?);", page, re.DOTALL)
    query = view.replace("data/tables/topics/customers", str(tmp_path / "topics/orders"))
    assert sorted(row["n"] for row in duck().sql(query).to_arrow_table().to_pylist()) == [5, 6]


async def test_files_have_what_some_readers_need(tmp_path: Path) -> None:
    """Those in Rust need URLs, and Trino's tables of manifests and entries two fields that are optional."""
    await written([b'{"id": 1}'], tmp_path)
    found = sorted((tmp_path / "topics/orders/metadata").glob("*.avro"))
    (entry,), (manifest,) = (fastavro.reader(io.BytesIO(each.read_bytes())) for each in found)
    assert entry["data_file"]["file_path"].startswith(f"file://{tmp_path}/topics/orders/data/")
    assert (entry["data_file"]["sort_order_id"], manifest["partitions"]) == (0, [])


async def test_the_table_of_invalid_records_exists_without_any(tmp_path: Path) -> None:
    await written([b'{"id": 1}'], tmp_path)
    assert by_duckdb(tmp_path / "invalid" / "orders") == []


async def test_invalid_records_are_in_a_table_with_reasons(tmp_path: Path) -> None:
    _, progress = await written([b'{"id": 1}', b"{broken", b'{"id": 2}'], tmp_path, TableMode.JSON)
    assert (progress.rows, progress.invalid) == (2, 1)
    assert [row["id"] for row in by_duckdb(tmp_path / "topics" / "orders")] == [1, 2]
    (row,) = by_duckdb(tmp_path / "invalid" / "orders")
    assert (row["kafka"]["offset"], row["kafka"]["value"]) == (1, b"{broken")
    assert row["reason"].startswith("no JSON: Expecting property name")


async def test_a_batch_that_cannot_be_read_is_one_invalid_record(tmp_path: Path) -> None:
    topic, _ = await written([b'{"id": 1}'], tmp_path)
    partition = topic.partitions[0]
    partition.append([b'{"id": 2}', b'{"id": 3}'])
    first, batch = partition.batches[-1]
    damaged = batch[:22] + b"\x01" + batch[23:]  # it says that it has gzip
    partition.batches[-1] = first, damaged
    await written([b'{"id": 4}'], tmp_path, topic=topic)
    assert [row["id"] for row in by_duckdb(tmp_path / "topics" / "orders")] == [1, 4]
    (row,) = by_duckdb(tmp_path / "invalid" / "orders")
    assert (row["kafka"]["offset"], row["kafka"]["value"]) == (1, damaged)
    assert row["reason"].startswith("its batch, up to offset 2, cannot be read: ")


async def test_named_types_count_more_than_the_first_value(tmp_path: Path) -> None:
    columns = "amount double, day date, made timestamptz, price decimal(9,2)"
    first = b'{"amount": 12, "day": "2026-01-31", "made": 1769860800000, "price": 1.5}'
    then = b'{"amount": 12.5, "day": "soon", "made": "2026-01-31T13:00:00+01:00", "price": "2.25"}'
    await written([first, then], tmp_path, columns=columns)
    query = "SELECT amount, day::text, epoch_ms(made), price::text, rest FROM this ORDER BY amount"
    assert [tuple(row.values()) for row in by_duckdb(tmp_path / "topics" / "orders", query)] == [
        (12.0, "2026-01-31", 1769860800000, "1.50", None),
        (12.5, None, 1769860800000, "2.25", '{"day":"soon"}'),
    ]


async def test_rows_of_lost_records_stay_unless_unclean_elections_are_allowed(tmp_path: Path) -> None:
    topic, _ = await written([b'{"id": 0}'], tmp_path)
    await written([b'{"id": 1}'], tmp_path, topic=topic)
    topic.partitions[0].lose(1)
    with pytest.raises(LostRecords, match="lost its records from offset 1 onward in an unclean election"):
        await written([b'{"id": 2}'], tmp_path, topic=topic)
    table = tmp_path / "topics" / "orders"
    assert [row["id"] for row in by_duckdb(table)] == [0, 1]
    await written([b'{"id": 3}'], tmp_path, topic=topic, deletes_lost=True)
    assert [row["id"] for row in by_duckdb(table)] == [0, 2, 3]


@pytest.mark.parametrize(
    ("start", "end", "deletes_lost"), [(1, 2, True), (4, 4, False)], ids=["some are lost", "all are deleted"]
)
async def test_a_table_continues_at_the_log_start_if_its_leader_knows_no_epochs(
    tmp_path: Path, start: int, end: int, deletes_lost: bool
) -> None:
    runtime = RealRuntime()
    topic = SimulatedTopic(1, runtime)
    partition = topic.partitions[0]
    partition.epoch = 5
    await written([b'{"id": 0}', b'{"id": 1}', b'{"id": 2}'], tmp_path, topic=topic)
    await written([b'{"id": 3}'], tmp_path, topic=topic)
    partition.lose(0)
    partition.start = partition.end = start
    partition.epoch = 3
    if end > start:
        partition.append([b'{"id": 8}'])
    await written([b'{"id": 9}'], tmp_path, topic=topic, deletes_lost=deletes_lost)
    rows = [(row["kafka"]["offset"], row["id"]) for row in by_duckdb(tmp_path / "topics" / "orders")]
    assert rows == [*((at, at) for at in range(start)), *((at, 8) for at in range(start, end)), (end, 9)]
    runtime.close()


async def test_a_leader_that_knows_no_record_of_an_epoch_has_lost_all() -> None:
    runtime = RealRuntime()
    topic = SimulatedTopic(1, runtime)
    topic.healthy = True
    topic.partitions[0].append([b"1", b"2", b"3"])
    topic.partitions[0].lose(0)
    reader = TopicReader(topic, "orders")
    await reader.open()
    with pytest.raises(LostRecords) as lost:
        await reader.check({0: Position(3, 0)})
    assert lost.value.split == (0, -1, 0)
    runtime.close()


async def test_positions_of_another_writer_are_checked_for_the_same_leader_again() -> None:
    """That writer may have read records that an unclean election has removed since."""
    runtime = RealRuntime()
    topic = SimulatedTopic(1, runtime)
    topic.healthy = True
    topic.partitions[0].append([b"1", b"2"])
    topic.partitions[0].append([b"3", b"4"])
    topic.partitions[0].lose(2)
    topic.partitions[0].append([b"5"])
    reader = TopicReader(topic, "orders")
    await reader.open()
    await reader.check({0: Position(2, 0)})
    await reader.open()
    with pytest.raises(LostRecords):
        await reader.check({0: Position(4, 0)})
    runtime.close()


async def test_no_records_come_from_a_later_topic_of_the_same_name() -> None:
    runtime = RealRuntime()
    topic, position = SimulatedTopic(1, runtime), {0: Position(0, -1)}
    topic.healthy = True
    topic.partitions[0].append([b"1"])
    reader = TopicReader(topic, "orders")
    await reader.open()
    topic.id = UUID(int=8)
    with raises_code(ErrorCode.UNKNOWN_TOPIC_ID):
        await reader.fetch(position, 0)
    with raises_code(ErrorCode.UNKNOWN_TOPIC_ID, "orders"):
        await reader.refresh()
    await reader.open()
    assert len(await reader.fetch(position, 0)) == 1
    runtime.close()


async def test_partitions_without_a_leader_do_not_hold_up_the_others() -> None:
    runtime = RealRuntime()
    topic, positions = SimulatedTopic(2, runtime), {0: Position(0, -1), 1: Position(0, -1)}
    topic.healthy = True
    for partition in topic.partitions:
        partition.append([b"1"])
    topic.partitions[0].leader = -1
    reader = TopicReader(topic, "orders")
    await reader.open()
    assert [each.partition for each in await reader.fetch(positions, 0)] == [1]
    topic.partitions[0].leader = 1
    await reader.fetch(positions, 0)
    assert [each.partition for each in await reader.fetch(positions, 0)] == [0, 1]
    runtime.close()


async def test_records_deleted_before_they_were_written_are_a_gap(tmp_path: Path) -> None:
    topic, _ = await written([b'{"id": 0}', b'{"id": 1}'], tmp_path)
    topic.partitions[0].append([b'{"id": 2}', b'{"id": 3}'])
    topic.partitions[0].start = 4
    await written([b'{"id": 4}'], tmp_path, topic=topic)
    table = tmp_path / "topics" / "orders"
    assert [row["id"] for row in by_duckdb(table)] == [0, 1, 4]
    newest = json.loads((table / "metadata" / "v3.metadata.json").read_text())["snapshots"][-1]
    assert newest["summary"]["sprawl.gaps"] == "[[0, 2, 3]]"


async def test_a_gap_is_recorded_without_later_records(tmp_path: Path) -> None:
    topic, _ = await written([b'{"id": 0}'], tmp_path)
    topic.partitions[0].append([b'{"id": 1}'])
    topic.partitions[0].start = 3
    await written([b'{"id": 2}'], tmp_path, topic=topic)
    table = tmp_path / "topics" / "orders"
    assert [row["id"] for row in by_duckdb(table)] == [0]
    newest = json.loads((table / "metadata" / "v3.metadata.json").read_text())["snapshots"][-1]
    assert newest["summary"]["sprawl.gaps"] == "[[0, 1, 2]]"


@pytest.mark.long
async def test_view_of_the_manual_compares_keys_like_latest(tmp_path):
    topic = TimedTopic([])
    wrapped = [envelope(schema, {"id": 1}) for schema in (None, connect_struct("t.Key", id="int64"))]
    keys = [*wrapped, b'{"x": null, "id": 1}', b'{"id":"1"}', b'{"a":1,"b":2}', b'{"b":2,"a":1}', b"1", b"2", b"\xff"]
    for number, key in enumerate(keys):
        send(topic, key, number)
    await write(topic, tmp_path, WriterSettings())
    page = (Path(__file__).parents[3] / "docs/how-to/tables.md").read_text()
    view = re.search("CREATE VIEW[^;]*;", page)[0].replace("data/tables/topics/customers", f"{tmp_path}/topics/orders")
    rows = duck().execute(f"{view} SELECT n FROM customers ORDER BY n").fetchall()
    assert (
        list(map(list, rows)) == (await answer(LATEST, topic, Author(), tmp_path))[0] == [[2], [3], [5], [6], [7], [8]]
    )
