"""Compares the tables of twenty topics with figures that are computed from a consumer's records.

    python -m tools.record_kinds.compare [--records 100000] [--kind prices] [--kind ids]

Starts a node, writes the records of each kind, and reads them again with a consumer. Counts, sums, least, largest and
distinct values of each column must be the same in the table, as DuckDB reads it.
"""

from __future__ import annotations

import argparse
import math
import sys
import tempfile
import time
from collections.abc import Iterable
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from uuid import UUID

import duckdb
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from tools.harness.ports import leased_port
from tools.harness.sprawl_server import SprawlServer
from tools.record_kinds.kinds import KINDS, KindOfRecord


class ColumnFigures(NamedTuple):
    count: int
    distinct: int
    minimum: Any
    largest: Any
    sum: Any
    """None for all but numbers."""


def figures(values: Iterable[Any]) -> ColumnFigures:
    found = [each for each in values if each is not None]
    if not found:
        return ColumnFigures(0, 0, None, None, None)
    is_number = all(isinstance(each, (int, float, Decimal)) for each in found)
    return ColumnFigures(len(found), len(set(found)), min(found), max(found), sum(found) if is_number else None)


def differences(name: str, expected: ColumnFigures, found: ColumnFigures) -> list[str]:
    return [
        f"{name}: {part} is {got!r} instead of {wanted!r}"
        for part, wanted, got in zip(ColumnFigures._fields, expected, found, strict=True)
        if not is_same(wanted, got)
    ]


def is_same(wanted: Any, found: Any) -> bool:
    if isinstance(wanted, (int, float, Decimal)) and isinstance(found, (int, float, Decimal)):
        return wanted == found or math.isclose(wanted, found, rel_tol=1e-12)
    return bool(wanted == found) or (isinstance(wanted, UUID) and str(wanted) == found)


def produce(kind: KindOfRecord, bootstrap: str, count: int) -> None:
    """Writes a few records first, so that the table has a version without the values that come later."""
    producer, rng = Producer({"bootstrap.servers": bootstrap, "linger.ms": 20}), Random(5)
    for at in range(count):
        producer.produce(kind.name, kind.format.encode(kind.make(at, rng)))
        if at % 1000 == 499:
            producer.flush()
        if at == 499:
            time.sleep(3)
    producer.flush()


def consume(kind: KindOfRecord, bootstrap: str, count: int) -> list[Any]:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": kind.name, "auto.offset.reset": "earliest"})
    consumer.subscribe([kind.name])
    found: list[Any] = []
    while len(found) < count:
        records = consumer.consume(min(5000, count - len(found)), 30.0)
        assert records, f"{kind.name}: no more records than {len(found)}"
        found += [kind.format.decode(each.value()) for each in records]
    consumer.close()
    return found


def by_duckdb(connection: duckdb.DuckDBPyConnection, column: str, table: str) -> ColumnFigures:
    """Raises `duckdb.Error`."""
    facts = f"SELECT count({column}), count(DISTINCT {column}), min({column}), max({column}) FROM {table}"
    row = list(connection.sql(facts).to_arrow_table().to_pylist()[0].values())  # needs no pytz, as rows do
    try:
        [(total,)] = connection.sql(f"SELECT sum({column}) FROM {table}").fetchall()
    except duckdb.BinderException:  # texts have no sum
        total = None
    return ColumnFigures(*row, total)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--records", type=int, default=100_000, help="of each kind")
    parser.add_argument("--kind", action="append", choices=[each.name for each in KINDS], help="default: all")
    wanted = parser.parse_args()
    registry, failed = f"127.0.0.1:{leased_port()}", 0
    with (
        tempfile.TemporaryDirectory() as directory,
        SprawlServer(Path(directory) / "node", settings={"sprawl.schema.registry.listener": registry}) as node,
    ):
        admin = AdminClient({"bootstrap.servers": node.bootstrap})
        for kind in [each for each in KINDS if not wanted.kind or each.name in wanted.kind]:
            settings = {"sprawl.table.mode": "auto", "sprawl.table.target.lag.ms": "1000"}
            if kind.types:
                settings["sprawl.table.columns"] = kind.types
            admin.create_topics([NewTopic(kind.name, 2, 1, config=settings)])[kind.name].result(30)
            kind.format.register(f"http://{registry}", f"{kind.name}-value")
            produce(kind, node.bootstrap, wanted.records)
            began = time.monotonic()
            records = consume(kind, node.bootstrap, wanted.records)
            connection = _lake(f"http://127.0.0.1:{node.http_port}/iceberg")
            table = f"lake.topics.{kind.name}"
            while connection.sql(f"SELECT count(*) FROM {table}").fetchall() != [(wanted.records,)]:
                time.sleep(1)
            late, problems = time.monotonic() - began, []
            for name, read in kind.columns.items():
                try:
                    found = by_duckdb(connection, name, table)
                except duckdb.Error as problem:
                    problems.append(f"{name}: {problem}")
                else:
                    problems += differences(name, figures(map(read, records)), found)
            failed += bool(problems)
            print(f"{kind.name}: {'; '.join(problems) or 'the same'} (complete after {late:.1f} s)", flush=True)
    sys.exit(1 if failed else 0)


def _lake(url: str) -> duckdb.DuckDBPyConnection:
    """Returns DuckDB with the node's catalog. Its extensions come from wheels."""
    connection = duckdb.connect(config={"allow_unsigned_extensions": True, "autoinstall_known_extensions": False})
    for name in ("avro", "httpfs", "iceberg"):
        (file,) = (Path(duckdb.__file__).parents[1] / f"duckdb_extension_{name}").rglob("*.duckdb_extension")
        connection.load_extension(str(file))
    connection.execute("SET TimeZone = 'UTC'")
    connection.execute(f"ATTACH 'lake' (TYPE iceberg, ENDPOINT '{url}', AUTHORIZATION_TYPE 'none')")
    return connection


if __name__ == "__main__":
    main()
