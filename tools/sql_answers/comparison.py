"""Compares what `sprawl-admin sql` answers with what Python computes from the records that a consumer gets.

`python -m tools.sql_answers` starts a node and writes 20 kinds of records in JSON, Avro, Protobuf and JSON Schema with
the serializers of Confluent's client. For each field it compares numbers, sums, smallest, largest and distinct values.
Then it registers generated versions of schemas, and compares each row with what the format's own library reads by the
newest version. With `--tables`, the topics are Iceberg tables, too.
"""

from __future__ import annotations

import argparse
import json
import random
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from functools import cache, partial
from itertools import product
from math import isclose
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final
from uuid import UUID

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

from sprawl.operations.errors import PARTIAL
from sprawl.records.schemas.exact_json import read_json
from tools.arguments import program_parser
from tools.harness.sprawl_server import SprawlServer
from tools.sql_answers.schema_evolution import FORMATS, EvolvingSchema, is_same

_ADMIN: Final = str(Path(sys.executable).with_name("sprawl-admin"))
_WORDS: Final = ("tea", "Zürich", "naïve", "東京", "", "a b", "O'Neil", "line\nbreak", 'say "hi"', "x" * 300)
_START: Final = datetime(2026, 1, 1, tzinfo=UTC)
_VERSIONS: Final = 6
_STEPS: Final = 3
_RECORDS_OF_A_VERSION: Final = 20
Make = Callable[[int, random.Random], Any]


@dataclass(frozen=True)
class ComparedField:
    sql: str
    of: Callable[[Any], Any]
    """Returns the value in a consumer's record; None for a missing one."""


@dataclass(frozen=True)
class ComparedKind:
    name: str
    make: Make
    fields: Sequence[ComparedField]
    avro: Any = None
    json_schema: Any = None
    protobuf: Any = None


def path(sql: str, *steps: str) -> ComparedField:
    """A field of nested objects."""

    def of(record: Any) -> Any:
        for step in steps or sql.split("."):
            record = record.get(step) if isinstance(record, dict) else None
        return record

    return ComparedField(sql, of)


def attribute(name: str) -> ComparedField:
    def of(record: Any) -> Any:
        for step in name.split("."):
            record = getattr(record, step)
        return record

    return ComparedField(name, of)


def avro(name: str, kinds: dict[str, Any], make: Make, *fields: ComparedField) -> ComparedKind:
    schema = {"type": "record", "name": "R", "fields": [{"name": each, "type": kind} for each, kind in kinds.items()]}
    return ComparedKind(f"avro-{name}", make, fields or [path(each) for each in kinds], avro=schema)


@cache
def _messages() -> Any:
    """Returns the class that `protoc` would write."""
    file = FileDescriptorProto(name="shop/order.proto", package="shop", syntax="proto3")
    state = file.enum_type.add(name="State")
    for number, word in enumerate(("NEW", "PAID", "SENT")):
        state.value.add(name=word, number=number)
    place = file.message_type.add(name="Place")
    place.field.add(name="city", number=1, type=FieldDescriptorProto.TYPE_STRING, label=1)
    place.field.add(name="zip", number=2, type=FieldDescriptorProto.TYPE_INT32, label=1)
    order = file.message_type.add(name="Order")
    kinds = {"id": "INT64", "price": "DOUBLE", "weight": "FLOAT", "who": "STRING", "gift": "BOOL", "stock": "UINT32"}
    for number, (name, kind) in enumerate(kinds.items(), 1):
        order.field.add(name=name, number=number, type=getattr(FieldDescriptorProto, f"TYPE_{kind}"), label=1)
    order.field.add(name="place", number=20, type=11, type_name=".shop.Place", label=1)
    order.field.add(name="state", number=21, type=14, type_name=".shop.State", label=1)
    order.field.add(name="parts", number=22, type=FieldDescriptorProto.TYPE_INT32, label=3)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def kinds() -> list[ComparedKind]:
    order = _messages()
    plain = {
        "type": "object",
        "properties": {"id": {"type": "integer"}, "price": {"type": "number"}, "who": {"type": "string"}},
    }
    place = {"type": "object", "properties": {"city": {"type": "string"}, "zip": {"type": ["integer", "null"]}}}
    nested = {"type": "object", "properties": {"id": {"type": "integer"}, "place": place}}
    nullable = ["null", "long"]
    return [
        ComparedKind(
            "json-whole-numbers", lambda at, r: {"id": at, "n": r.randrange(-(10**6), 10**6)}, [path("id"), path("n")]
        ),
        ComparedKind("json-mixed-numbers", lambda at, r: {"price": [12, 12.5, 0.99][at % 3]}, [path("price")]),
        ComparedKind(
            "json-long-numbers",
            lambda at, r: {"id": 2**60 + at, "price": r.random() * 10**9},
            [path("id"), path("price")],
        ),
        ComparedKind(
            "json-text",
            lambda at, r: {"word": r.choice(_WORDS), "name": f"n{r.randrange(5000)}"},
            [path("word"), path("name")],
        ),
        ComparedKind(
            "json-objects",
            lambda at, r: {"who": {"name": r.choice(_WORDS), "at": {"zip": r.randrange(9999)}}, "ok": at % 3 == 0},
            [path("who.name"), path("who.at.zip"), path("ok")],
        ),
        ComparedKind(
            "json-missing",
            lambda at, r: {
                **({"a": at} if at % 2 else {}),
                "b": None if at % 3 else 1.5,
                **({"late": at} if at > 700 else {}),
            },
            [path("a"), path("b"), path("late")],
        ),
        ComparedKind(
            "json-lists",
            lambda at, r: {"tags": ["a"] * (at % 4)},
            [ComparedField("len(tags)", lambda one: len(one["tags"]))],
        ),
        ComparedKind(
            "json-names",
            lambda at, r: {"a.b": at, "größe": at / 4, "select": "x"},
            [path('"a.b"', "a.b"), path("größe"), path('"select"', "select")],
        ),
        ComparedKind(
            "json-times", lambda at, r: {"at": (_START + timedelta(seconds=at)).isoformat()}, [path('"at"', "at")]
        ),
        avro(
            "numbers",
            {"i": "int", "l": "long", "f": "float", "d": "double"},
            lambda at, r: {"i": -at, "l": 2**55 + at, "f": at / 8, "d": r.random()},
        ),
        avro("text", {"word": "string", "ok": "boolean"}, lambda at, r: {"word": r.choice(_WORDS), "ok": at % 7 == 0}),
        avro(
            "nullable",
            {"n": nullable, "s": ["null", "string"]},
            lambda at, r: {"n": None if at % 5 else at, "s": "x" if at % 2 else None},
        ),
        avro(
            "logical",
            {
                "price": {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2},
                "day": {"type": "int", "logicalType": "date"},
                "made": {"type": "long", "logicalType": "timestamp-millis"},
                "key": {"type": "string", "logicalType": "uuid"},
            },
            lambda at, r: {
                "price": Decimal(at) / 100,
                "day": date(2026, 1, 1) + timedelta(days=at % 400),
                "made": _START + timedelta(milliseconds=at),
                "key": UUID(int=r.getrandbits(128)),
            },
        ),
        avro(
            "records",
            {
                "place": {"type": "record", "name": "P", "fields": [{"name": "zip", "type": "int"}]},
                "kind": {"type": "enum", "name": "K", "symbols": ["A", "B"]},
            },
            lambda at, r: {"place": {"zip": r.randrange(9999)}, "kind": "AB"[at % 2]},
            path("place.zip"),
            path("kind"),
        ),
        ComparedKind(
            "protobuf-scalars",
            lambda at, r: order(
                id=at, price=at / 3, weight=at / 8, who=r.choice(_WORDS), gift=at % 2 == 0, stock=at % 9
            ),
            [attribute(each) for each in ("id", "price", "weight", "who", "gift", "stock")],
            protobuf=order,
        ),
        ComparedKind(
            "protobuf-messages",
            lambda at, r: order(id=-at, place={"city": r.choice(_WORDS), "zip": at % 77}),
            [attribute("id"), attribute("place.city"), attribute("place.zip")],
            protobuf=order,
        ),
        ComparedKind(
            "protobuf-enums-and-lists",
            lambda at, r: order(id=at, state=at % 3, parts=[1] * (at % 5)),
            [
                ComparedField("state", lambda one: ("NEW", "PAID", "SENT")[one.state]),
                ComparedField("coalesce(len(parts), 0)", lambda one: len(one.parts)),
            ],
            protobuf=order,
        ),
        ComparedKind(
            "json-schema-plain",
            lambda at, r: {"id": at, "price": [1, 2.5][at % 2], "who": r.choice(_WORDS)},
            [path("id"), path("price"), path("who")],
            json_schema=plain,
        ),
        ComparedKind(
            "json-schema-objects",
            lambda at, r: {"id": at, "place": {"city": r.choice(_WORDS), "zip": at if at % 2 else None}},
            [path("id"), path("place.city"), path("place.zip")],
            json_schema=nested,
        ),
        ComparedKind(
            "json-schema-missing",
            lambda at, r: {"id": at} if at % 2 else {"price": at / 4},
            [path("id"), path("price")],
            json_schema=plain,
        ),
    ]


class KindFormat:
    """The formats of one kind, as Confluent's client writes and reads them."""

    def __init__(self, kind: ComparedKind, registry: SchemaRegistryClient) -> None:
        self._context = SerializationContext(kind.name, MessageField.VALUE)
        if kind.avro is not None:
            self._write: Any = AvroSerializer(registry, json.dumps(kind.avro))
            self._read: Any = AvroDeserializer(registry)
        elif kind.protobuf is not None:
            settings = {"use.deprecated.format": False}
            self._write = ProtobufSerializer(kind.protobuf, registry, settings)
            self._read = ProtobufDeserializer(kind.protobuf, settings, registry)
        elif kind.json_schema is not None:
            text = json.dumps({"title": "R", **kind.json_schema})
            self._write = JSONSerializer(text, registry, conf={"validate": False})
            self._read = JSONDeserializer(text, conf={"validate": False})
        else:
            self._write = lambda value, _: json.dumps(value, ensure_ascii=False).encode()
            self._read = lambda value, _: json.loads(value)

    def write(self, value: Any) -> bytes:
        return bytes(self._write(value, self._context))

    def read(self, value: bytes) -> Any:
        return self._read(value, self._context)


def produce(kind: ComparedKind, format_: KindFormat, bootstrap: str, records: int) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 20})
    rng = random.Random(kind.name)
    for at in range(records):
        value = format_.write(kind.make(at, rng))
        while True:
            try:
                producer.produce(kind.name, value, key=str(at % 97))
                break
            except BufferError:
                producer.poll(0.1)
    producer.flush()


def consumed(kind: ComparedKind, format_: KindFormat, bootstrap: str, records: int) -> Iterator[Any]:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "none", "enable.auto.commit": False})
    partitions = consumer.list_topics(kind.name).topics[kind.name].partitions
    consumer.assign([TopicPartition(kind.name, each, 0) for each in partitions])
    read = 0
    while read < records:
        for message in consumer.consume(min(records - read, 10_000), 1.0):
            assert message.error() is None, message.error()
            read += 1
            yield format_.read(message.value())
    consumer.close()


def expected(kind: ComparedKind, records: list[Any]) -> list[Any]:
    found: list[Any] = [len(records)]
    for field in kind.fields:
        values = [value for each in records if (value := field.of(each)) is not None]
        is_number = isinstance(values[0], (int, float, Decimal)) and not isinstance(values[0], bool)
        found += [len(values), len(set(values)), min(values), max(values), sum(values) if is_number else None]
    return found


def answered(kind: ComparedKind, http: str, sums: Sequence[bool]) -> list[Any]:
    parts = ["count(*)"]
    for field, has_sum in zip(kind.fields, sums, strict=True):
        name = field.sql
        parts += [
            f"count({name})",
            f"count(DISTINCT {name})",
            f"min({name})",
            f"max({name})",
            f"sum({name})" if has_sum else "NULL",
        ]
    return rows_of(f'SELECT {", ".join(parts)} FROM "{kind.name}"', http)[0]


def rows_of(query: str, http: str, *options: str) -> list[list[Any]]:
    command = [_ADMIN, "sql", query, "--http", http, "--output", "json", "--timeout", "120", "--rows", "100000"]
    done = subprocess.run([*command, *options], capture_output=True, text=True)
    if done.returncode not in (0, PARTIAL):
        raise SystemExit(f"{done.stderr}\n{query}")
    return [list(row.values()) for row in read_json(done.stdout)]


def same(ours: Any, theirs: Any) -> bool:
    """Times are text in answers."""
    match theirs:
        case bool() | None | str():
            return bool(ours == theirs)
        case int() | Decimal():
            return Decimal(str(ours)) == theirs
        case float():
            return isclose(float(ours), theirs, rel_tol=1e-9)
        case datetime():
            return datetime.fromisoformat(str(ours).replace("+00", "+00:00")) == theirs
    return str(ours) == str(theirs)


class ComparedNode:
    """Writes topics to a node, and returns the differences between its answers and the computed ones."""

    def __init__(self, bootstrap: str, http: str, *, tables: bool) -> None:
        self._bootstrap = bootstrap
        self._http = http
        self._registry = SchemaRegistryClient({"url": f"http://{http}"})
        self._admin = AdminClient({"bootstrap.servers": bootstrap})
        self._settings = {"sprawl.table.mode": "auto", "sprawl.table.target.lag.ms": "1000"} if tables else {}

    def differences(self, kind: ComparedKind, records: int) -> list[Any]:
        self._create(kind.name, partitions=3)
        format_ = KindFormat(kind, self._registry)
        produce(kind, format_, self._bootstrap, records)
        computed = expected(kind, list(consumed(kind, format_, self._bootstrap, records)))
        answer = answered(kind, self._http, [total is not None for total in computed[5::5]])
        pairs = enumerate(zip(answer, computed, strict=True))
        return [(at, ours, theirs) for at, (ours, theirs) in pairs if not same(ours, theirs)]

    def differences_of_versions(self, topic: str, schema: EvolvingSchema, versions: int) -> list[Any]:
        """The registry checks that each version is compatible."""
        self._create(topic, partitions=1)
        producer = Producer({"bootstrap.servers": self._bootstrap})
        records = []
        for _ in range(versions):
            for _ in range(_STEPS):
                schema.step()
            number = self._registry.register_schema(f"{topic}-value", Schema(schema.text(), schema.kind))
            for _ in range(_RECORDS_OF_A_VERSION):
                records.append((schema.record(), schema.text()))
                producer.produce(topic, b"\0" + number.to_bytes(4) + records[-1][0])
            producer.flush()
        names = schema.names()
        # A value that the newest version narrows is also in `rest`, which fails a query that is not partial.
        rows = rows_of(f'SELECT {", ".join(names)} FROM "{topic}" ORDER BY kafka.offset', self._http, "--partial")
        judged = [schema.judge(value, writer) for value, writer in records]
        return [
            (offset, name, cell, fields[name])
            for offset, (row, fields) in enumerate(zip(rows, judged, strict=True))
            for name, cell in zip(names, row[: len(names)], strict=True)  # without `_coverage`
            if not is_same(cell, fields[name])
        ]

    def close(self) -> None:
        self._registry.close()

    def _create(self, topic: str, partitions: int) -> None:
        self._admin.create_topics([NewTopic(topic, partitions, config=self._settings)])[topic].result()


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.sql_answers", __doc__)
    parser.add_argument("--records", type=int, default=100000, help="Records of each kind")
    parser.add_argument("--seeds", type=int, default=20, help="Generated histories of a schema in each format")
    parser.add_argument(
        "--tables", action=argparse.BooleanOptionalAction, default=False, help="The topics are tables, too"
    )
    parser.add_argument("--only", default="", help="Only kinds with this text in their name")
    return parser


def main(*, records: int, seeds: int, tables: bool, only: str) -> None:
    with TemporaryDirectory() as directory, SprawlServer(Path(directory)) as server:
        node = ComparedNode(server.bootstrap, f"127.0.0.1:{server.http_port}", tables=tables)
        checks = {kind.name: partial(node.differences, kind, records) for kind in kinds()}
        for (name, evolving), seed in product(FORMATS.items(), range(seeds)):
            topic = f"{name}-versions-{seed}"
            checks[topic] = partial(node.differences_of_versions, topic, evolving(random.Random(seed)), _VERSIONS)
        wrong = 0
        for name in filter(lambda name: only in name, checks):
            differences = checks[name]()
            wrong += bool(differences)
            print(f"{name:28} {differences or 'as computed'}", flush=True)
        node.close()
    raise SystemExit(min(wrong, 1))
