"""ColumnFigures of JSON fields are those of the records, also if their types change between two commits."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from tests.features.tables.readers import duck
from tests.features.tables.writing import written
from tools.record_kinds.compare import by_duckdb, differences, figures
from tools.record_kinds.formats import Json
from tools.record_kinds.kinds import KINDS, KindOfRecord


@pytest.mark.long
@pytest.mark.parametrize("kind", [each for each in KINDS if type(each.format) is Json], ids=lambda kind: kind.name)
async def test_a_table_has_the_figures_of_its_records(kind: KindOfRecord, tmp_path: Path) -> None:
    data = [kind.format.encode(kind.make(at, Random(at))) for at in range(400, 1000)]
    topic, _ = await written(data[:100], tmp_path, columns=kind.types)
    await written(data[100:], tmp_path, topic=topic, columns=kind.types)
    records, connection = [kind.format.decode(each) for each in data], duck()
    for name, read in kind.columns.items():
        found = by_duckdb(connection, name, f"iceberg_scan('{tmp_path / 'topics/orders'}')")
        assert differences(name, figures(map(read, records)), found) == []
