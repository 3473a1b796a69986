"""Queries get a table's files and the records behind them, with the same columns."""

from __future__ import annotations

from pathlib import Path
from uuid import UUID

from sprawl.config.tables import column_types
from sprawl.runtime.real import RealRuntime
from sprawl.tables.conversion import TakeRecords
from sprawl.tables.query_source import RecordRows, table_content
from sprawl.tables.table_store import TableDirectory, location
from sprawl.tables.topic_table import Lake
from tests.tables.readers import duck
from tests.tables.writing import written


async def test_files_and_later_records_are_one_table(tmp_path: Path) -> None:
    topic, _ = await written([b'{"id": 1, "who": {"name": "Ada"}}', b'{"id": 2}'], tmp_path)
    runtime = RealRuntime()
    store = TableDirectory(str(tmp_path), runtime)
    found = await table_content(await Lake(store, location(store.url), runtime).open("orders", UUID(int=7)))
    runtime.close()
    assert found is not None
    topic.partitions[0].append([b'{"id": 3, "who": {"name": "Eve"}}', b'{"id": 4, "new": true}'])
    rows = RecordRows("auto", found.columns, found.last_id)
    rows.take(TakeRecords(0, found.positions[0], [], None, [], None, topic.partitions[0].read(found.positions[0], 9)))
    newest = rows.finish()  # a variable that DuckDB finds by its name
    paths = [each.path for each in found.files]
    query = "SELECT kafka.offset, id, who.name, new FROM (SELECT * FROM read_parquet($1) UNION ALL BY NAME FROM newest)"
    assert newest.num_rows == 2
    assert duck().execute(f"{query} ORDER BY 1", [paths]).fetchall() == [
        (0, 1, "Ada", None),
        (1, 2, None, None),
        (2, 3, "Eve", None),
        (3, 4, None, True),
    ]


def test_a_topic_without_a_table_has_the_columns_of_its_records() -> None:
    rows = RecordRows(types=column_types("amount double"))
    assert rows.finish().column_names == ["kafka", "amount"]
