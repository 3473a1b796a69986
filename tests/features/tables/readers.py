"""Reads tables with other people's programs, as users do."""

from __future__ import annotations

from importlib.util import find_spec
from pathlib import Path
from typing import Any

import duckdb
from pyiceberg.table import StaticTable


def duck() -> duckdb.DuckDBPyConnection:
    """Returns DuckDB with its Iceberg extension, which comes from wheels because tests reach no other server.

    The wheels match only the locked DuckDB, so tests that `make newest` runs must use `by_pyiceberg`.
    """
    connection = duckdb.connect(config={"allow_unsigned_extensions": True, "autoinstall_known_extensions": False})
    for name in ("avro", "httpfs", "iceberg"):
        spec = find_spec(f"duckdb_extension_{name}")
        assert spec is not None and spec.origin is not None, "the extra `dev` has it"
        (file,) = Path(spec.origin).parent.rglob("*.duckdb_extension")
        connection.load_extension(str(file))
    return connection


def by_duckdb(table: Path, query: str = "SELECT * FROM this ORDER BY kafka.partition, kafka.offset") -> list[Any]:
    """`this` is the table. Returns a dict for each row."""
    rows = duck().sql(query.replace("this", f"iceberg_scan('{table}')")).to_arrow_table()
    return rows.to_pylist()


def by_pyiceberg(table: Path, row_filter: str = "kafka.offset >= 0") -> tuple[list[Any], int]:
    """Returns the rows, and the number of files that had to be read."""
    version = (table / "metadata" / "version-hint.text").read_text()
    place = str(table / "metadata" / f"v{version}.metadata.json")
    scan = StaticTable.from_metadata(place, {"py-io-impl": "pyiceberg.io.pyarrow.PyArrowFileIO"}).scan(row_filter)
    rows = scan.to_arrow().to_pylist()
    return sorted(rows, key=lambda row: (row["kafka"]["partition"], row["kafka"]["offset"])), len(
        list(scan.plan_files())
    )
