"""Makes each change that docs/how-to/cdc.md lists to a PostgreSQL table, and checks the result that it promises."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

import duckdb
from confluent_kafka.cimpl import NewTopic

from tools.cdc.lake import LAKE_URL, LakeReaders
from tools.cdc.servers import DebeziumWorker, Postgres
from tools.harness.cluster import RealCluster
from tools.harness.server import call
from tools.harness.waiting import Deadline, until

_JSON_CONVERTER: Final = "org.apache.kafka.connect.json.JsonConverter"
_WITHOUT_SCHEMAS: Final = {
    "key.converter": _JSON_CONVERTER,
    "key.converter.schemas.enable": "false",
    "value.converter": _JSON_CONVERTER,
    "value.converter.schemas.enable": "false",
    "decimal.handling.mode": "double",
}
_FLATTENED: Final = {
    "transforms": "route,flatten",
    "transforms.flatten.type": "io.debezium.transforms.ExtractNewRecordState",
}
_FORMATS: Final = {
    "plain": {},
    "schemaless": _WITHOUT_SCHEMAS,
    "flattened": _FLATTENED,
    "flattened_schemaless": _FLATTENED | _WITHOUT_SCHEMAS,
}
"""The settings of each connector. Its name is also the prefix of its topics."""
_SCHEMALESS: Final = ("schemaless", "flattened_schemaless")
_KEY_WARNING: Final = "the key has changed"
_WAIT_SECONDS: Final = 300.0
_FURTHER_CHANGES: Final = "UPDATE $t SET name = name || '!' WHERE n % 3 = 0; DELETE FROM $t WHERE n % 7 = 0"


@dataclass(frozen=True)
class SourceChange:
    statements: str
    key: str = "int"
    key_value: str = "n"
    cells: str = "n, name"
    """An expression list that PostgreSQL and DuckDB both understand."""
    warnings: Mapping[str, str] = field(default_factory=dict)
    """The warning that `latest()` must give instead of equal rows, by format."""
    formats: tuple[str, ...] = tuple(_FORMATS)
    table: str = "CREATE TABLE $t (id $key PRIMARY KEY, n int, name text, price int)"


def _everywhere(warning: str) -> dict[str, str]:
    return dict.fromkeys(_FORMATS, warning)


_MOMENT: Final = "timestamp '2026-06-01 10:00:00.5' + n * interval '1 second'"
_ADD_ROW: Final = "INSERT INTO $t (id, n, name) VALUES (100, 100, 'new')"
_PARTITIONED: Final = """
    CREATE TABLE $t (id $key PRIMARY KEY, n int, name text, price int) PARTITION BY RANGE (id);
    CREATE TABLE $t_part1 PARTITION OF $t FOR VALUES FROM (0) TO (10);
    CREATE TABLE $t_part2 PARTITION OF $t FOR VALUES FROM (10) TO (1000)
"""
_WITH_TRUNCATE_EVENTS: Final = ("plain", "schemaless")
"""Debezium's transformation drops truncate events, so the guide advises DELETE for the other formats."""
_CHANGES: Final = {
    "moved_row": SourceChange("UPDATE $t SET id = id + 100 WHERE n < 9", cells="id, name"),
    "bigint_key": SourceChange("ALTER TABLE $t ALTER id TYPE bigint"),
    "numeric_key": SourceChange(
        "ALTER TABLE $t ALTER id TYPE numeric(12,2)", warnings=dict.fromkeys(_SCHEMALESS, _KEY_WARNING)
    ),
    "timestamp_key": SourceChange(
        "ALTER TABLE $t ALTER id TYPE timestamp(6)",
        "timestamp(3)",
        _MOMENT,
        warnings=dict.fromkeys(_SCHEMALESS, _KEY_WARNING),
    ),
    "timestamptz_key": SourceChange(
        "ALTER TABLE $t ALTER id TYPE timestamptz(6)",
        "timestamptz(3)",
        _MOMENT,
        warnings=dict.fromkeys(_SCHEMALESS, _KEY_WARNING),
    ),
    "text_key": SourceChange("ALTER TABLE $t ALTER id TYPE text", warnings=_everywhere(_KEY_WARNING)),
    "renamed_key": SourceChange("ALTER TABLE $t RENAME id TO customer_id", warnings=_everywhere(_KEY_WARNING)),
    "extended_key": SourceChange(
        "ALTER TABLE $t DROP CONSTRAINT extended_key_pkey, ADD PRIMARY KEY (id, n)", warnings=_everywhere(_KEY_WARNING)
    ),
    "truncated": SourceChange(f"TRUNCATE $t; {_ADD_ROW}", formats=_WITH_TRUNCATE_EVENTS),
    "truncated_part": SourceChange("TRUNCATE $t_part1", formats=_WITH_TRUNCATE_EVENTS, table=_PARTITIONED),
    "emptied": SourceChange(f"DELETE FROM $t; {_ADD_ROW}"),
    "added_column": SourceChange(
        "ALTER TABLE $t ADD level int DEFAULT 7; UPDATE $t SET level = level", cells="n, name, level"
    ),
    "dropped_column": SourceChange("ALTER TABLE $t DROP price"),
    "renamed_column": SourceChange("ALTER TABLE $t RENAME price TO cost; UPDATE $t SET cost = cost", cells="n, cost"),
    "numeric_column": SourceChange(
        "ALTER TABLE $t ALTER price TYPE numeric(12,2); UPDATE $t SET price = price + 0.25 WHERE n < 9",
        cells="n, (price * 100)::int",
    ),
    "text_column": SourceChange(
        "ALTER TABLE $t ALTER price TYPE text; UPDATE $t SET price = 'free' WHERE n < 4",
        cells="n, price",
        warnings=_everywhere("split across two columns") | dict.fromkeys(_SCHEMALESS, "are in `rest`"),
    ),
    "snapshot": SourceChange(
        "INSERT INTO changes.signals VALUES ('again', 'execute-snapshot', "
        """'{"data-collections": ["changes.snapshot"], "type": "incremental"}')"""
    ),
    "keyless": SourceChange(
        "SELECT",
        warnings=_everywhere("skipped as unreadable"),
        table="CREATE TABLE $t (id $key, n int, name text, price int); ALTER TABLE $t REPLICA IDENTITY FULL",
    ),
}


class SourceChangeTrial:
    def __init__(
        self,
        database: Postgres,
        cluster: RealCluster,
        worker: DebeziumWorker,
        readers: LakeReaders,
        connector: Mapping[str, str],
    ) -> None:
        """`connector` has the settings that all connectors share."""
        self._database = database
        self._cluster = cluster
        self._admin = cluster.admin_client()
        self._worker = worker
        self._readers = readers
        self._connector = connector

    def run(self) -> bool:
        """Prints the result of each change in each format. Returns False if any differs from the guide."""
        self._start()
        self._await_connectors(1)
        for table, change in _CHANGES.items():
            self._run_on(table, f"{change.statements}; {_FURTHER_CHANGES}")
        self._await_connectors(2)
        until("the repeated snapshot has arrived", self._has_repeated_snapshot, _WAIT_SECONDS, pause=2)
        results = [self._check(table, change, name) for table, change in _CHANGES.items() for name in change.formats]
        for name in _FORMATS:
            call(self._worker.port, "PUT", f"/connectors/{name}/stop")
        for deleted in self._admin.delete_topics(list(self._topics())).values():
            deleted.result(_WAIT_SECONDS)
        return all(results)

    def _topics(self) -> Iterator[str]:
        return (f"{name}.changes.{table}" for table in _CHANGES for name in _FORMATS)

    def _run_on(self, table: str, statements: str) -> None:
        self._database.run(statements.replace("$t", f"changes.{table}"))

    def _start(self) -> None:
        self._database.run(
            "CREATE SCHEMA changes; CREATE TABLE changes.progress (step int PRIMARY KEY); "
            "CREATE TABLE changes.signals (id text PRIMARY KEY, type text, data text)"
        )
        for table, change in _CHANGES.items():
            rows = f"INSERT INTO $t SELECT {change.key_value}, n, 'row ' || n, 10 FROM generate_series(1, 20) n"
            self._run_on(table, f"{change.table.replace('$key', change.key)}; {rows}")
        settings = {"sprawl.table.mode": "upsert", "sprawl.table.target.lag.ms": "5000", "retention.ms": "-1"}
        topics = [NewTopic(topic, 2, 3, config=settings) for topic in self._topics()]
        topics += [NewTopic(f"{name}.changes.{table}", 1, 3) for name in _FORMATS for table in ("progress", "signals")]
        for created in self._admin.create_topics(topics).values():
            created.result(_WAIT_SECONDS)
        for name, own in _FORMATS.items():
            call(self._worker.port, "PUT", f"/connectors/{name}/config", {**self._connector, **_routed(name), **own})

    def _await_connectors(self, step: int) -> None:
        """Waits until all earlier changes have reached their topics."""
        self._database.run(f"INSERT INTO changes.progress VALUES ({step})")

        def has_arrived(name: str) -> bool:
            try:
                for task in call(self._worker.port, "GET", f"/connectors/{name}/status")["tasks"]:
                    if task["state"] == "FAILED":
                        raise SystemExit(task["trace"])
                path = f"/v1/topics/{name}.changes.progress/keys/%7B%22step%22:{step}%7D"
                return bool(self._cluster.nodes[0].get(path)["records"])
            except OSError:  # the connector does not exist yet
                return False

        until("the connectors have caught up", lambda: all(map(has_arrived, _FORMATS)), _WAIT_SECONDS, pause=3)

    def _has_repeated_snapshot(self) -> bool:
        """Each row has a record from either snapshot, and `_FURTHER_CHANGES` writes at most 10 more."""
        counts = (self._query(f'SELECT count(*) FROM "{name}.changes.snapshot"')["rows"][0][0] for name in _FORMATS)
        return all(count > 30 for count in counts)

    def _query(self, query: str) -> Any:
        return call(self._cluster.nodes[0].http_port, "POST", "/v1/sql", {"query": query, "partial": True})

    def _check(self, table: str, change: SourceChange, format_name: str) -> bool:
        topic = f"{format_name}.changes.{table}"
        warning = change.warnings.get(format_name)
        result = self._query(f'SELECT {"count(*)" if warning else change.cells} FROM latest("{topic}")')
        is_partial = any(queried.get("partial") for queried in result["topics"])
        notes = " ".join(result["notes"])
        if warning == _KEY_WARNING:
            is_right = is_partial and warning in notes and self._status_reports(topic, warning)
        elif warning:
            is_right = warning in notes
        else:
            lines = self._database.run(f"SELECT json_build_array({change.cells}) FROM changes.{table}").splitlines()
            expected = sorted(map(json.loads, lines))
            is_right = (
                not is_partial and sorted(result["rows"]) == expected and self._table_has(topic, change, expected)
            )
        promise = f"warns ({warning})" if warning else "equals PostgreSQL"
        print(f"{topic} {promise}: {'yes' if is_right else f'NO: {result}'}", flush=True)
        return is_right

    def _status_reports(self, topic: str, warning: str) -> bool:
        deadline = Deadline(60)
        while warning not in str(self._cluster.nodes[0].get(f"/v1/topics/{topic}/table").get("problems")):
            if deadline.over:
                return False
            time.sleep(1)
        return True

    def _table_has(self, topic: str, change: SourceChange, expected: list[Any]) -> bool:
        query = f"SELECT {change.cells} FROM iceberg_scan('{LAKE_URL}/topics/{topic}') ORDER BY ALL"
        deadline = Deadline(60)
        while not deadline.over:
            with suppress(duckdb.Error):  # a lagging table lacks columns
                if list(map(list, self._readers.duckdb.execute(query).fetchall())) == expected:
                    return True
            time.sleep(1)
        return False


def _routed(name: str) -> dict[str, str]:
    """Returns the settings of a connector that sends the partitions of a table to one topic, and skips their parent."""
    return {
        "topic.prefix": name,
        "slot.name": name,
        "publication.name": name,
        "schema.include.list": "changes",
        "table.exclude.list": "changes.truncated_part",
        "signal.data.collection": "changes.signals",
        "transforms": "route",
        "transforms.route.type": "org.apache.kafka.connect.transforms.RegexRouter",
        "transforms.route.regex": "(.*)_part[0-9]",
        "transforms.route.replacement": "$1",
    }
