"""A table with numeric decimals survives a downgrade to 0.2.0, which writes them as text, and another upgrade."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tools.harness.earlier_version import earlier_version

pytestmark = pytest.mark.needs("history")

TOP = Path(__file__).resolve().parents[2]
WRITER = """
import asyncio, json, sys
from pathlib import Path
from sprawl.features.tables.conversion import KnownSchema
from tests.features.tables.readers import by_pyiceberg
from tests.features.tables.test_schema_values import framed
from tests.features.tables.writing import written

lake, schema, *prices = sys.argv[1:]
values = [framed("AVRO", schema, {"amount": price, "part": {"amount": price}, "all": [price]}) for price in prices]
asyncio.run(written(values, Path(lake), schemas={"1": KnownSchema("1", "AVRO", schema)}))
rows, _ = by_pyiceberg(Path(lake) / "topics" / "orders")
print(json.dumps([{name: row[name] for name in row.keys() - {"kafka", "rest"}} for row in rows], default=float))
"""
DECIMAL = {"type": "bytes", "logicalType": "decimal", "precision": 64, "scale": 2}
AMOUNT = {"name": "amount", "type": DECIMAL}
FIELDS = [
    AMOUNT,
    {"name": "part", "type": {"type": "record", "name": "Part", "fields": [AMOUNT]}},
    {"name": "all", "type": {"type": "array", "items": DECIMAL}},
]
SCHEMA = json.dumps({"type": "record", "name": "Order", "fields": FIELDS})


def rows_by(source: Path, lake: Path, *prices: str) -> list[dict[str, object]]:
    """Brings the table up to date with a topic of these prices, with the code in `source`."""
    paths = os.pathsep.join(map(str, (source, source / "protocol")))
    writer = WRITER if source == TOP else WRITER.replace(".features.tables.", ".tables.")  # the package in 0.2.0
    command = [sys.executable, "-P", "-c", writer, str(lake), SCHEMA, *prices]
    return json.loads(subprocess.check_output(command, env={**os.environ, "PYTHONPATH": paths}))


def test_upgrade_converts_text_decimals_of_release_0_2_0_to_numbers(tmp_path: Path) -> None:
    released = earlier_version("c6626e3", tmp_path / "released", "tests", "tools").parent
    lake = tmp_path / "lake"
    rows_by(TOP, lake, "9.50")
    rows = rows_by(released, lake, "9.50", "25")
    assert [(row["amount"], row["amount_string"]) for row in rows] == [(9.5, None), (None, "25.00")]
    rows_by(released, lake, "9.50", "25", "100")  # after a restart
    rows = rows_by(TOP, lake, "9.50", "25", "100", "7")
    assert rows == [{"amount": price, "part": {"amount": price}, "all": [price]} for price in (9.5, 25, 100, 7)]
