"""Changes PostgreSQL's rows and schemas at random while brokers and table workers are killed, and compares the results.

    python -m tools.cdc.trial --seed 1 --rounds 12

It first makes each change that docs/how-to/cdc.md lists, in each JSON format. `--rounds 0` ends there.
In the rounds, `whole` and `flattened` are upsert tables on MinIO, which `latest()`, DuckDB and PyIceberg read.
`history` keeps every event until erasure, and only `latest()` reads it. The exit code is 1 after a difference.
"""

from __future__ import annotations

import argparse
import json
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from random import Random
from typing import Any, Final

import duckdb
import psutil
from confluent_kafka.cimpl import NewPartitions, NewTopic

from tools.cdc.lake import LAKE_URL, LakeReaders, local_lake
from tools.cdc.servers import DebeziumWorker, Postgres
from tools.cdc.source_changes import SourceChangeTrial
from tools.harness.cluster import REPLICATED, RealCluster
from tools.harness.ports import leased_port
from tools.harness.server import call, family
from tools.harness.waiting import Deadline, until

_TABLES: Final = {
    "whole": {"sprawl.table.mode": "upsert", "cleanup.policy": "delete"},
    "flattened": {"sprawl.table.mode": "upsert", "sprawl.table.erase.lag.ms": "60000"},
    "history": {
        "sprawl.table.mode": "auto",
        "sprawl.table.connect.types": "true",
        "sprawl.table.erase.lag.ms": "60000",
    },
}
"""Topic settings. A compacted topic would reject truncate events, because they have no key."""
_COLUMNS: Final = {
    "name": ("text DEFAULT 'unknown'", "CASE WHEN random() < 0.8 THEN 'Zoë \"' || md5(random()::text) END"),
    "balance": ("numeric(10,2)", "random() * 2000 - 1000"),
    "ratio": ("numeric", "round(random()::numeric, (random() * 9)::int)"),
    "born": ("date", "date '1950-01-01' + (random() * 25000)::int"),
    "seen": ("timestamp", "timestamp '1960-01-01' + random() * interval '30000 days'"),
    "paid": ("timestamptz", "timestamptz '2020-01-01' + random() * interval '900 days'"),
    "token": ("uuid", "md5(random()::text)::uuid"),
    "active": ("boolean", "random() < 0.5"),
}
"""The type of each column, and an expression for a random value."""
_LARGE_TEXT: Final = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 300) n)"
"""PostgreSQL stores it outside the row, and omits it from updates without REPLICA IDENTITY FULL."""
_KEYS: Final = 1000
_CHANGES: Final = 100
_WAIT_SECONDS: Final = 300.0
_CONNECTOR: Final = "/connectors/shop"


class CdcTrial:
    def __init__(self, directory: Path, stack: ExitStack, seed: int) -> None:
        self._rng = Random(seed)
        self._columns = dict(_COLUMNS)
        self._database = stack.enter_context(Postgres().running())
        self._readers = LakeReaders(stack.enter_context(local_lake(directory / "minio")))
        port = leased_port()
        settings = {**REPLICATED, "sprawl.table.url": LAKE_URL, "sprawl.connect.url": f"http://127.0.0.1:{port}"}
        self._cluster = RealCluster(directory, settings, separate_hosts=True)
        stack.callback(self._cluster.kill)
        self._cluster.start()
        self._cluster.until_active()
        self._admin = self._cluster.admin_client()
        self._worker = DebeziumWorker(directory / "connect", port, self._cluster.bootstrap)
        stack.callback(self._worker.kill)
        self._worker.start()
        self.faults = Counter[str]()

    def try_source_changes(self) -> bool:
        connector = _common_settings(self._database.port)
        return SourceChangeTrial(self._database, self._cluster, self._worker, self._readers, connector).run()

    def start(self) -> None:
        columns = ", ".join(f"{name} {kind}" for name, (kind, _) in self._columns.items())
        self._for_all(f"CREATE TABLE $t (id int PRIMARY KEY, {columns}); ALTER TABLE $t REPLICA IDENTITY FULL")
        self._database.run("CREATE TABLE signals (id text PRIMARY KEY, type text, data text)")
        self._change_rows()
        common = {"cleanup.policy": "compact", "sprawl.table.target.lag.ms": "2000"}
        topics = [NewTopic(f"shop.public.{table}", 2, 3, config=common | own) for table, own in _TABLES.items()]
        for created in self._admin.create_topics(topics).values():
            created.result(_WAIT_SECONDS)
        call(self._worker.port, "PUT", f"{_CONNECTOR}/config", _connector_settings(self._database.port))
        self._await_connector()
        if not self._compare():
            raise SystemExit("the initial snapshot differs from PostgreSQL")

    def play(self, rounds: int) -> bool:
        """Returns False as soon as a round ends with differences."""
        steps: list[Callable[[], None]] = [
            lambda: self._for_all("ALTER TABLE $t ALTER id TYPE bigint"),
            lambda: self._for_all("ALTER TABLE $t ALTER balance TYPE numeric(14,3)"),
            self._add_column,
            self._drop_column,
            self._add_partitions,
            self._repeat_snapshot,
            self._truncate,
        ]
        self._rng.shuffle(steps)
        for number in range(rounds):
            self._change_rows()
            if steps:
                steps.pop()()
            self._change_rows()
            time.sleep(self._rng.random() * 4)
            (self._kill_broker if number % 2 else self._kill_table_workers)()
            self._await_connector()
            print(f"round {number + 1}: {dict(self.faults)}", flush=True)
            if not self._compare():
                return False
        return True

    def _compare(self) -> bool:
        """Waits until all readers equal the database, and prints their differences."""
        deadline = Deadline(_WAIT_SECONDS)
        while True:
            try:
                results = [result for table in _TABLES for result in self._differences(table)]
            except (duckdb.Error, OSError) as problem:  # a lagging table lacks columns, and erasure deletes files
                results = [("a reader failed", [(str(problem),)])]
            is_equal = not any(wrong for _, wrong in results)
            if is_equal or deadline.over:
                for label, wrong in results:
                    print(f"{label}, {len(wrong)} differences", *sorted(wrong, key=str)[:4], flush=True)
                return is_equal
            time.sleep(5)

    def _differences(self, table: str) -> Iterator[tuple[str, list[tuple[Any, ...]]]]:
        topic = f"shop.public.{table}"
        names = ["id", *self._columns]
        cells = ", ".join(f"{'ratio::numeric(38,18)' if name == 'ratio' else name}::text" for name in names)
        lines = self._database.run(f"SELECT json_build_array({cells}) FROM {table}").splitlines()
        expected = Counter(tuple(json.loads(line)) for line in lines)

        results: dict[str, Sequence[Any]] = {}
        source = f'latest("{topic}")'
        if table == "history":
            source = f"(SELECT after.* FROM {source} WHERE op <> 'd')"
        else:
            engine = self._readers.duckdb
            engine.register("scanned", self._readers.pyiceberg(topic).scan().to_arrow())
            for reader, rows in (("DuckDB", f"iceberg_scan('{LAKE_URL}/topics/{topic}')"), ("PyIceberg", "scanned")):
                results[reader] = engine.execute(f"SELECT {cells} FROM {rows}").fetchall()
        results["latest()"] = self._query(f"SELECT {cells} FROM {source}")
        for reader, result in results.items():
            actual = Counter(map(tuple, result))
            yield (
                f"{table} by {reader}: {len(result)} of {len(lines)} rows",
                [*(actual - expected), *(expected - actual)],
            )

    def _query(self, query: str) -> Sequence[Any]:
        """Returns the rows. A partial result gets its warning as a further row, so that it counts as a difference."""
        result = call(self._cluster.nodes[0].http_port, "POST", "/v1/sql", {"query": query, "partial": True})
        is_partial = any(topic.get("partial") for topic in result["topics"])
        return [*result["rows"], result["notes"]] if is_partial else list(result["rows"])

    def _for_all(self, statements: str) -> None:
        seed = f"SELECT setseed({self._rng.random()})"
        self._database.run(";".join([seed, *(statements.replace("$t", table) for table in _TABLES)]))

    def _insert(self, key: int) -> str:
        values = ", ".join(value for _, value in self._columns.values())
        return f"INSERT INTO $t (id, {', '.join(self._columns)}) VALUES ({key}, {values}) ON CONFLICT DO NOTHING"

    def _change_rows(self) -> None:
        statements = []
        for _ in range(_CHANGES):
            key, other = self._rng.sample(range(_KEYS), 2)
            name, (_, value) = self._rng.choice(list(self._columns.items()))
            choices = {
                self._insert(key): 10,
                f"UPDATE $t SET {name} = {value} WHERE id BETWEEN {key} AND {key + 3}": 4,
                f"UPDATE $t SET name = {_LARGE_TEXT} WHERE id = {key}": 1,
                f"UPDATE $t SET id = {other} WHERE id = {key} AND NOT EXISTS (SELECT FROM $t WHERE id = {other})": 3,
                f"DELETE FROM $t WHERE id = {key}": 4,
            }
            statements += self._rng.choices(list(choices), list(choices.values()))
        self._for_all(";".join(["BEGIN", *statements, "COMMIT"]))

    def _add_column(self) -> None:
        self._columns["level"] = ("int", "nullif((random() * 3)::int, 0)")
        self._for_all("ALTER TABLE $t ADD level int DEFAULT 7; UPDATE $t SET level = level")

    def _drop_column(self) -> None:
        del self._columns["active"]
        self._for_all("ALTER TABLE $t DROP active")

    def _truncate(self) -> None:
        """Inserts rows within the same millisecond, before and after."""
        before, after = (";".join(map(self._insert, range(start, start + 20))) for start in (0, 20))
        statements = f"SELECT setseed(0); BEGIN; {before}; TRUNCATE $t; {after}; COMMIT"
        self._database.run(statements.replace("$t", "whole"))

    def _add_partitions(self) -> None:
        requests = [NewPartitions(f"shop.public.{table}", 5) for table in _TABLES]
        for added in self._admin.create_partitions(requests).values():
            added.result(_WAIT_SECONDS)

    def _repeat_snapshot(self) -> None:
        request = json.dumps({"data-collections": [f"public.{table}" for table in _TABLES], "type": "incremental"})
        self._database.run(f"INSERT INTO signals VALUES ('again', 'execute-snapshot', '{request}')")

    def _kill_broker(self) -> None:
        broker = self._rng.choice(self._cluster.nodes)
        broker.kill()
        self.faults["killed brokers"] += 1
        self._change_rows()
        broker.start()

    def _kill_table_workers(self) -> None:
        for process in family(*(broker.pid for broker in self._cluster.nodes)):
            with suppress(psutil.NoSuchProcess):
                if any("converter:Converters" in word for word in process.cmdline()):
                    process.kill()
                    self.faults["killed table workers"] += 1

    def _await_connector(self) -> None:
        """Waits until a new row has reached the topic. A failed task is restarted, as an operator would."""
        key = self._rng.randrange(_KEYS, 1 << 30)
        self._for_all(self._insert(key))

        def has_arrived() -> bool:
            try:
                tasks = call(self._worker.port, "GET", f"{_CONNECTOR}/status")["tasks"]
                if any(task["state"] == "FAILED" for task in tasks):
                    print(tasks[0]["trace"][:1000], flush=True)
                    self.faults["restarted tasks"] += 1
                    call(self._worker.port, "POST", f"{_CONNECTOR}/restart?includeTasks=true")
                path = f"/v1/topics/shop.public.history/keys/%7B%22id%22:{key}%7D"
                return bool(self._cluster.nodes[0].get(path)["records"])
            except OSError as problem:
                print(f"waiting for the connector: {problem}", flush=True)
                return False

        until("the connector has caught up", has_arrived, _WAIT_SECONDS, pause=3)


def _common_settings(database_port: int) -> dict[str, str]:
    return {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "database.hostname": "127.0.0.1",
        "database.port": str(database_port),
        "database.user": "postgres",
        "database.dbname": "postgres",
        "topic.creation.default.partitions": "-1",
        "topic.creation.default.replication.factor": "-1",
        "topic.creation.default.retention.ms": "-1",
        "skipped.operations": "none",
    }


def _connector_settings(database_port: int) -> dict[str, str]:
    return {
        **_common_settings(database_port),
        "topic.prefix": "shop",
        "schema.include.list": "public",
        "signal.data.collection": "public.signals",
        "producer.override.metadata.max.age.ms": "2000",
        "transforms": "flatten",
        "transforms.flatten.type": "io.debezium.transforms.ExtractNewRecordState",
        "transforms.flatten.delete.tombstone.handling.mode": "rewrite",
        "transforms.flatten.replace.null.with.default": "false",
        "transforms.flatten.predicate": "flattened",
        "predicates": "flattened",
        "predicates.flattened.type": "org.apache.kafka.connect.transforms.predicates.TopicNameMatches",
        "predicates.flattened.pattern": ".*flattened",
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=12)
    parser.add_argument("--directory", type=Path, help="keep the data and the logs in this new directory")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        directory = arguments.directory or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cdc-")))
        directory.mkdir(exist_ok=True)
        trial = CdcTrial(directory, stack, arguments.seed)
        if not trial.try_source_changes():
            raise SystemExit("A change of a source table had another result than the guide promises.")
        if not arguments.rounds:
            return
        trial.start()
        is_equal = trial.play(arguments.rounds)
    outcome = (
        f"latest(), DuckDB and PyIceberg equaled PostgreSQL row by row after each of {arguments.rounds} rounds"
        if is_equal
        else "A reader differed from PostgreSQL after a round"
    )
    brokers = trial.faults["killed brokers"]
    workers = trial.faults["killed table workers"]
    print(f"{outcome} of random changes, during which {brokers} brokers and {workers} table workers were killed.")
    raise SystemExit(0 if is_equal else 1)


if __name__ == "__main__":
    main()
