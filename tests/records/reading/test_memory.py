"""No route takes much of a node's memory for records that expand more than a thousandfold."""

from __future__ import annotations

import http.client
import json
from pathlib import Path

import pytest
from confluent_kafka import Producer

pytestmark = [pytest.mark.skipif(not Path("/proc/self").exists(), reason="needs /proc")]

MOST_MEGABYTES = 256
SETTINGS = ("share.coordinator.state.topic.num.partitions=1", "offsets.topic.num.partitions=1")


def ask(node, method, path, body=None):
    connection = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=300)
    connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
    answer = connection.getresponse()
    content = answer.read()
    connection.close()
    status = Path(f"/proc/{node.pid}/status").read_text()
    assert int(status.partition("VmHWM:")[2].split()[0]) // 1024 < MOST_MEGABYTES, path
    return answer.status, json.loads(content or "null")


@pytest.mark.long
def test_no_route_holds_the_decompressed_records_of_a_topic(start_sprawl):
    node = start_sprawl(*(word for setting in SETTINGS for word in ("--set", setting)))
    node.wait_ready()
    assert ask(node, "POST", "/v1/topics", {"name": "t", "partitions": 3})[0] < 300
    settings = {"compression.type": "zstd", "message.max.bytes": 200_000_000, "batch.size": 50_000_000}
    producer = Producer({"bootstrap.servers": node.bootstrap, **settings})
    document = b"a" * 500_000
    for number in range(600):
        producer.produce("t", document, b"k", number % 2)
    producer.produce("t", document * 200, b"huge", 2)
    assert producer.flush(300) == 0
    producer.close()

    for partition, status in enumerate((200, 200, 413)):
        assert ask(node, "GET", f"/v1/topics/t/partitions/{partition}/records?limit=1000")[0] == status
    assert ask(node, "GET", "/v1/topics/t/keys/k?history=true&limit=500")[1]["more"]
    assert ask(node, "GET", "/v1/topics/t/keys/huge")[0] == 413
    assert ask(node, "POST", "/v1/topics/t/search", {"limit": 500})[0] == 200
    letters = [{"partition": 0, "offset": offset} for offset in range(3)] + [{"partition": 2, "offset": 0}]
    assert ask(node, "POST", "/v1/topics/t/redrive", {"letters": letters})[0] == 413
    for order in ("off", "batch"):
        configs = {"share.auto.offset.reset": "earliest", "share.key.order.mode": order}
        assert ask(node, "PATCH", f"/v1/groups/{order}/configs", configs)[0] < 300
        _, answer = ask(node, "POST", f"/v1/groups/{order}/receive", {"topics": ["t"], "max": 1000, "wait_ms": 30_000})
        assert 0 < len(answer["records"]) + len(answer["left_out"]) <= 4
    assert ask(node, "GET", "/v1/groups/batch/waiting")[0] == 200
