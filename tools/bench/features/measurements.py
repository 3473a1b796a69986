"""Each measurement does one job with Sprawl and with a peer, and returns the CPU seconds of both."""

from __future__ import annotations

import csv
import io
import json
import sys
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from functools import partial
from importlib.resources import files
from pathlib import Path
from typing import Final, NamedTuple

import fastavro
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType

from tools.bench.features.inputs import SHAPES, avro_schema, rows
from tools.bench.features.workload import PARTITIONS, FeatureWorkload, cpu_of, new_name, produce_all
from tools.bench.kafka_dist import KafkaServer, obtain
from tools.harness.server import Server
from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until

Costs = tuple[float, float]
_QUERY: Final = "SELECT site, sum(try_cast(amount AS DOUBLE)), count(*) FROM {} GROUP BY 1"
_PAGE: Final = 500


def _duckdb(load: FeatureWorkload, form: str, query: str) -> float:
    """Runs DuckDB in a new process, on a file of the same records. For Protobuf, the file has JSON."""
    script = query.format(f"read_json('{load.lines(form)}', sample_size = {-1 if form == 'drifting' else 20480})")
    if form == "avro":
        path = load.directory / "records.avro"
        with path.open("wb") as file:
            fastavro.writer(file, avro_schema(load.shape), rows(load.shape, load.count))
        extension = next(Path(str(files("duckdb_extension_avro"))).rglob("*.duckdb_extension"))
        script = f"LOAD '{extension}'; " + query.format(f"read_avro('{path}')")
    return cpu_of(
        partial(load.run, sys.executable, "-c", f"import duckdb; duckdb.execute({script!r}).fetchall()"), None
    )


def sql(form: str, load: FeatureWorkload) -> Costs:
    topic = load.topic(form)

    def query() -> None:
        answer = load.http("POST", "/v1/sql", {"query": _QUERY.format(topic), "partial": form == "drifting"})
        assert sum(row[-1] for row in answer["rows"]) == load.count

    load.http("POST", "/v1/sql", {"query": f"SELECT count(*) FROM {load.empty_topic()}"})  # starts the query process
    return cpu_of(query, load.server), _duckdb(load, form, _QUERY)


def table(form: str, load: FeatureWorkload) -> Costs:
    run = partial(load.admin, "table", "run", load.topic(form), "--to", load.directory / new_name(), "--once")
    copy = f"COPY (FROM {{}}) TO '{load.directory}/table.parquet' (COMPRESSION zstd)"
    return cpu_of(run, load.server), _duckdb(load, form, copy)


def produce_lines(load: FeatureWorkload) -> Costs:
    own = partial(load.admin, "topic", "produce", load.empty_topic(), stdin=load.lines())
    kcat = partial(load.run, "kcat", "-P", "-b", load.server.bootstrap, "-t", load.empty_topic(), stdin=load.lines())
    return cpu_of(own, load.server), cpu_of(kcat, load.server)


def produce_csv(load: FeatureWorkload) -> Costs:
    path = load.directory / "records.csv"
    with path.open("w", encoding="utf-8", newline="") as file:
        columns = [name for name in SHAPES[load.shape] if name not in ("tags", "hops")]
        writer = csv.DictWriter(file, columns, extrasaction="ignore")
        writer.writeheader()
        writer.writerows(rows(load.shape, load.count))
    own = partial(load.admin, "topic", "produce", load.empty_topic(), "--format", "csv", stdin=path)
    with path.open(encoding="utf-8", newline="") as file:
        records = ((None, json.dumps(row).encode()) for row in csv.DictReader(file))
        loop = partial(produce_all, load.server, load.empty_topic(), records)
        return cpu_of(own, load.server), cpu_of(loop, load.server, with_self=True)


def produce_avro(load: FeatureWorkload) -> Costs:
    schema = fastavro.parse_schema(avro_schema(load.shape))
    times = [name for name, kind in SHAPES[load.shape].items() if kind.protobuf.endswith("Timestamp")]

    def encode(line: bytes) -> tuple[None, bytes]:
        row = json.loads(line)
        row |= {name: datetime.fromisoformat(row[name]) for name in times}
        fastavro.schemaless_writer(out := io.BytesIO(), schema, row)
        return None, b"\0\0\0\0\1" + out.getvalue()

    own = partial(
        load.admin, "topic", "produce", load.empty_topic("avro"), "--value-schema", "topic", stdin=load.lines()
    )
    loop = partial(produce_all, load.server, load.empty_topic(), map(encode, load.lines().read_bytes().splitlines()))
    return cpu_of(own, load.server), cpu_of(loop, load.server, with_self=True)


def _printing_all(load: FeatureWorkload, command: Callable[[], int]) -> float:
    def run() -> None:
        assert command() == load.count

    return cpu_of(run, load.server)


def _kcat(load: FeatureWorkload, *options: str) -> float:
    words = ("kcat", "-C", "-b", load.server.bootstrap, "-t", load.topic(), "-eq", *options)
    return _printing_all(load, partial(load.run, *words))


def consume(line_format: str, load: FeatureWorkload) -> Costs:
    own = _printing_all(load, partial(load.admin, "topic", "consume", load.topic(), "--format", line_format))
    return own, _kcat(load, "-J") if line_format == "json" else _kcat(load)


def consume_avro(load: FeatureWorkload) -> Costs:
    topic = load.topic("avro")
    schema = fastavro.parse_schema(avro_schema(load.shape))
    write = json.JSONEncoder(default=str).encode

    def loop() -> None:
        consumer = Consumer(
            {"bootstrap.servers": load.server.bootstrap, "group.id": "bench", "enable.auto.commit": False}
        )
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
        left = load.count
        with (load.directory / "output").open("w") as output:
            while left:
                for record in consumer.consume(min(left, 1000), 1.0):
                    data = io.BytesIO((record.value() or b"")[5:])
                    print(write(fastavro.schemaless_reader(data, schema, None)), file=output)
                    left -= 1
        consumer.close()

    own = _printing_all(load, partial(load.admin, "topic", "consume", topic))
    return own, cpu_of(loop, load.server, with_self=True)


def http_produce(load: FeatureWorkload) -> Costs:
    lines = load.lines().read_bytes().splitlines()
    path = f"/v1/topics/{load.empty_topic()}/records"

    def post() -> None:
        for start in range(0, len(lines), _PAGE):
            load.http(
                "POST",
                path,
                {"records": [{"value": {"json": json.loads(line)}} for line in lines[start : start + _PAGE]]},
            )

    records = ((None, json.dumps(json.loads(line)).encode()) for line in lines)
    loop = partial(produce_all, load.server, load.empty_topic(), records)
    return cpu_of(post, load.server), cpu_of(loop, load.server, with_self=True)


def http_consume(load: FeatureWorkload) -> Costs:
    topic = load.topic()

    def read() -> int:
        count = 0
        for partition in range(PARTITIONS):
            path = f"/v1/topics/{topic}/partitions/{partition}/records?limit={_PAGE}&offset="
            offset = 0
            while (page := load.http("GET", f"{path}{offset}"))["records"]:
                count += len(page["records"])
                offset = page["next_offset"]
        return count

    return _printing_all(load, read), _kcat(load, "-J")


def validate_json_schema(load: FeatureWorkload) -> Costs:
    settings = {"confluent.value.schema.validation": "true", "sprawl.schema.content.validation": "true"}
    topic = load.empty_topic("json-schema", settings)
    prefix = b"\0" + load.http("GET", f"/subjects/{topic}-value/versions/latest")["id"].to_bytes(4)
    lines = load.lines().read_bytes().splitlines()
    produce_all(load.server, topic, [(None, prefix + lines[0])])  # compiles the schema
    own = cpu_of(partial(produce_all, load.server, topic, ((None, prefix + line) for line in lines)), load.server)
    return own, cpu_of(lambda: sum(len(json.loads(line)) for line in lines), None, with_self=True)


def start(load: FeatureWorkload) -> Costs:
    own = cpu_of(partial(load.admin, "topic", "describe", load.empty_topic()), None)
    return own, cpu_of(partial(load.run, sys.executable, "-c", "import asyncio, click, msgspec"), None)


def compaction(load: FeatureWorkload) -> Costs:
    """Compacts two records for each of `count` keys with a hundredth of the default memory, as a model of a log with a
    hundred times as many keys. The first round warms the broker up."""
    settings = {"log.cleaner.dedupe.buffer.size": str(2**27 // 100), "log.cleaner.backoff.ms": "200"}

    def second_round(server: Server) -> float:
        with server:
            return [_compact(server, load.count) for _ in range(2)][-1]

    own = second_round(SprawlServer(load.directory / new_name(), settings=settings))
    return own, second_round(KafkaServer(obtain(), load.directory / new_name(), settings=settings))


def _compact(server: Server, keys: int) -> float:
    admin = AdminClient({"bootstrap.servers": server.bootstrap})
    topic = new_name()
    admin.create_topics([NewTopic(topic, 1, 1, config={"min.cleanable.dirty.ratio": "0.01"})])[topic].result()

    def alter(name: str, value: str) -> None:
        entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[entry])
        admin.incremental_alter_configs([resource])[resource].result()

    def segment_sizes() -> list[int]:
        while True:
            with suppress(FileNotFoundError):  # the cleaner has replaced a segment
                return [path.stat().st_size for path in server.data_directory.rglob(f"{topic}-0*/*.log")]

    def roll() -> bool:
        produce_all(server, topic, [(b"roll", b"")])
        return len(segment_sizes()) > 1

    def compact() -> None:
        alter("cleanup.policy", "compact")
        until("compaction", lambda: 0 < sum(segment_sizes()) < 0.55 * size, seconds=300, pause=0.1)

    produce_all(server, topic, ((b"key-%d" % (n * 7919 % keys), b"%020d" % n) for n in range(2 * keys)), "none")
    alter("segment.ms", "1")
    until("a new segment", roll)
    size = sum(segment_sizes())
    return cpu_of(compact, server)


class FeatureMeasurement(NamedTuple):
    peer: str
    run: Callable[[FeatureWorkload], Costs]
    has_shapes: bool = True


_FORMATS: Final = ("json", "drifting", "avro", "protobuf")
MEASUREMENTS: Final = {
    **{f"sql-{form}": FeatureMeasurement("DuckDB on a file", partial(sql, form)) for form in _FORMATS},
    **{f"table-{form}": FeatureMeasurement("DuckDB to Parquet", partial(table, form)) for form in _FORMATS},
    "produce-lines": FeatureMeasurement("kcat", produce_lines),
    "produce-csv": FeatureMeasurement("a loop with csv", produce_csv),
    "produce-avro": FeatureMeasurement("a loop with fastavro", produce_avro),
    "consume-values": FeatureMeasurement("kcat", partial(consume, "value")),
    "consume-json": FeatureMeasurement("kcat -J", partial(consume, "json")),
    "consume-avro": FeatureMeasurement("a loop with fastavro", consume_avro),
    "http-produce": FeatureMeasurement("a loop with json", http_produce),
    "http-consume": FeatureMeasurement("kcat -J", http_consume),
    "validate-json-schema": FeatureMeasurement("json.loads", validate_json_schema),
    "start": FeatureMeasurement("importing asyncio, Click and msgspec", start, has_shapes=False),
    "compaction": FeatureMeasurement("Kafka", compaction, has_shapes=False),
}
