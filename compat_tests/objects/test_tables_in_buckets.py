"""Tables in a bucket, read while the node adds to them."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from typing import Any
from urllib.request import Request, urlopen

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from pyiceberg.catalog import load_catalog

from compat_tests.brokers import Server
from compat_tests.conftest import create_topic
from tools.minio import make_bucket

pytestmark = pytest.mark.needs("minio")

_TABLE = {"sprawl.table.mode": "auto", "sprawl.table.target.lag.ms": "1000"}
_ROUNDS, _RECORDS = 3, 500


@pytest.mark.usefixtures("endpoint")
def test_queries_see_each_record_once_during_commits(
    bucket: str, start_broker: Callable[[dict[str, str]], Server]
) -> None:
    asyncio.run(make_bucket(bucket))
    broker: Any = start_broker({"sprawl.table.url": f"s3://{bucket}/lake"})
    http, topic = f"http://127.0.0.1:{broker.http_port}", "orders"
    create_topic(AdminClient({"bootstrap.servers": broker.bootstrap}), topic, 2, _TABLE)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 1})
    catalog = load_catalog("lake", type="rest", uri=f"{http}/iceberg")
    for sent in range(0, _ROUNDS * _RECORDS, _RECORDS):
        for number in range(sent, sent + _RECORDS):
            producer.produce(topic, json.dumps({"id": number, "price": number / 2 if number % 7 else number}))
        assert producer.flush(30) == 0
        ids = set(range(sent + _RECORDS))
        query = {"query": f"SELECT count(*), count(DISTINCT id), sum(id), sum(price) FROM {topic}"}
        asked = Request(f"{http}/v1/sql", json.dumps(query).encode(), {"Content-Type": "application/json"})
        with urlopen(asked) as answer:
            prices = sum(each / 2 if each % 7 else each for each in ids)
            assert json.load(answer)["rows"] == [[len(ids), len(ids), sum(ids), prices]]
        found = catalog.load_table(f"topics.{topic}").scan().to_arrow()
        assert sorted(found["id"].to_pylist()) == sorted(ids)
