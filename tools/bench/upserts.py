"""Measures an upsert table on MinIO under random updates, with the broker and its table worker on one core.

    python -m tools.bench.upserts --rows 10000000 --rate 1000 --seconds 180

All keys and the changes have Connect's default JSON format. The initial values are plain JSON, which loads faster.
"""

from __future__ import annotations

import argparse
import os
import re
import tempfile
import time
from pathlib import Path
from random import Random
from typing import Final
from urllib.request import urlopen

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from pyiceberg.table import StaticTable

from sprawl.features.tables.table_columns import TIMESTAMP_ID
from tools.cdc.lake import LAKE_URL, LakeReaders, local_lake
from tools.cdc.model import connect_struct, envelope
from tools.harness.server import call, cpu_seconds, family, memory_bytes
from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until
from tools.minio import Minio

_TOPIC: Final = "customers"
_COLUMNS: Final = connect_struct("Value", id="int64", email="string", visits="int64")
_ROW: Final = b'{"id":%d,"email":"%016x@example.org","visits":%d}'
_KEY: Final = envelope(connect_struct("shop.public.customers.Key", id="int64"), {"id": "?"}).replace(b'"?"', b"%d")
_EVENT: Final = envelope(
    connect_struct("Envelope", before=_COLUMNS, after=_COLUMNS, op="string"), {"before": None, "after": "?", "op": "u"}
).replace(b'"?"', _ROW)
_LOAD_STEP: Final = 50_000
_MB: Final = 1e6


class UpsertBenchmark:
    def __init__(self, broker: SprawlServer, rows: int) -> None:
        self._broker = broker
        self._rows = rows
        self._rng = Random(1)
        self._producer = Producer({"bootstrap.servers": broker.bootstrap, "compression.type": "lz4", "linger.ms": 50})
        self.peak_bytes = 0
        self.updated: set[int] = set()

    def load(self) -> None:
        client = AdminClient({"bootstrap.servers": self._broker.bootstrap})
        client.create_topics([NewTopic(_TOPIC, 3, 1, config={"sprawl.table.mode": "upsert"})])[_TOPIC].result(60)
        for start in range(0, self._rows, _LOAD_STEP):
            for key in range(start, min(start + _LOAD_STEP, self._rows)):
                self._producer.produce(_TOPIC, _ROW % (key, self._rng.getrandbits(64), 0), _KEY % key)
            self._producer.flush()
            self._sample_memory()
        until("the table is loaded", lambda: self._table_rows() == self._rows, 3600, pause=0.5)

    def update(self, rate: int, seconds: float) -> None:
        began = time.monotonic()
        sent = 0
        while (elapsed := time.monotonic() - began) < seconds:
            while sent < elapsed * rate:
                key = self._rng.randrange(self._rows)
                self._producer.produce(_TOPIC, _EVENT % (key, self._rng.getrandbits(64), 1), _KEY % key)
                self.updated.add(key)
                sent += 1
            self._producer.poll(0)
            self._sample_memory()
            time.sleep(0.1)
        self._producer.flush()

    def request_commit(self) -> None:
        call(self._broker.http_port, "GET", f"/iceberg/v1/namespaces/topics/tables/{_TOPIC}")

    def _table_rows(self) -> int:
        self._sample_memory()
        return int(call(self._broker.http_port, "GET", f"/v1/topics/{_TOPIC}/table").get("rows") or 0)

    def _sample_memory(self) -> None:
        self.peak_bytes = max(self.peak_bytes, memory_bytes(family(self._broker.pid)))


def _traffic(store: Minio) -> list[float]:
    """Returns the bytes that clients have read and written."""
    with urlopen(f"{store.endpoint}/minio/v2/metrics/cluster") as response:
        counters = dict(re.findall(r"^minio_s3_traffic_(\w+)_bytes\S* (\S+)", response.read().decode(), re.MULTILINE))
    return [float(counters["sent"]), float(counters["received"])]


def _lags(table: StaticTable, since: float) -> list[float]:
    """Returns the age of the oldest new row at each commit, in seconds."""
    lags = []
    for snapshot in table.snapshots():
        if snapshot.timestamp_ms > since * 1000 and snapshot.summary and snapshot.summary.operation.value != "replace":
            entries = snapshot.manifests(table.io)[0].fetch_manifest_entry(table.io)
            added = [entry.data_file for entry in entries if entry.snapshot_id == snapshot.snapshot_id]
            oldest_us = min(int.from_bytes(file.lower_bounds[TIMESTAMP_ID], "little") for file in added)
            lags.append(snapshot.timestamp_ms / 1000 - oldest_us / 1e6)
    return lags


def _measure(broker: SprawlServer, store: Minio, rows: int, rate: int, seconds: float) -> None:
    benchmark = UpsertBenchmark(broker, rows)
    began = time.time()
    benchmark.load()
    cpu_before = cpu_seconds(family(broker.pid))
    print(f"loaded {rows:,} rows in {time.time() - began:.0f} s, with {cpu_before:.0f} CPU s", flush=True)

    began = time.time()
    traffic_before = _traffic(store)
    benchmark.update(rate, seconds)
    cpu_share = (cpu_seconds(family(broker.pid)) - cpu_before) / (time.time() - began)
    read, written = (now - before for now, before in zip(_traffic(store), traffic_before, strict=True))
    readers = LakeReaders(store)
    table = readers.pyiceberg(_TOPIC)
    lags = _lags(table, began)
    if not lags:
        raise SystemExit("the table had no commit: increase --seconds")
    size = sum(task.file.file_size_in_bytes for task in table.scan().plan_files())
    print(f"{len(lags)} commits, maximum lag {max(lags):.1f} s, {cpu_share:.0%} of a core")
    print(f"per commit: {read / len(lags) / _MB:.1f} MB read, {written / len(lags) / _MB:.2f} MB written")
    print(f"table {size / _MB:.0f} MB, peak memory {benchmark.peak_bytes / _MB:.0f} MB", flush=True)

    benchmark.request_commit()
    query = f"SELECT count(*), sum(visits) FROM iceberg_scan('{LAKE_URL}/topics/{_TOPIC}')"
    expected = (rows, len(benchmark.updated))
    until("the table has all updates", lambda: readers.duckdb.execute(query).fetchone() == expected, 180, pause=5)
    print("DuckDB reads every row once, with all updates")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=10_000_000)
    parser.add_argument("--rate", type=int, default=1000, help="changes/s")
    parser.add_argument("--seconds", type=float, default=180)
    arguments = parser.parse_args()
    cores = os.sched_getaffinity(0)
    with tempfile.TemporaryDirectory(prefix="upserts-") as directory, local_lake(Path(directory, "minio")) as store:
        os.sched_setaffinity(0, {max(cores)})  # the broker and its workers inherit it
        with SprawlServer(Path(directory), settings={"sprawl.table.url": LAKE_URL}) as broker:
            os.sched_setaffinity(0, {min(cores)})
            _measure(broker, store, arguments.rows, arguments.rate, arguments.seconds)


if __name__ == "__main__":
    main()
