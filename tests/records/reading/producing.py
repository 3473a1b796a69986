"""Writes whole batches to a node, and asks it by `sprawl-admin`."""

from __future__ import annotations

import asyncio
import json
from unittest.mock import patch

import msgspec
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.session import Session
from sprawl.base.contract.schemas import RestRequest
from sprawl.base.security.access import Principal
from sprawl.operations.http.declarations import Caller
from sprawl_protocol.compression import Codec
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import Record, build_batch

QUEUES = {"share_coordinator_state_topic_num_partitions": "1", "transaction_state_log_num_partitions": "1"}


def framed(schema, data):
    return b"\0" + schema.to_bytes(4) + data


def avro_record(name, *fields):
    return {"type": "record", "name": name, "fields": list(fields)}


async def register(api, subject, schema, kind="AVRO"):
    """Returns the id and the GUID."""
    text = schema if isinstance(schema, str) else json.dumps(schema)
    admin = Caller(Principal("User", "admin"), "127.0.0.1")
    registry = api.world.built[0].registry.service
    body = json.dumps({"schema": text, "schemaType": kind})
    await registry.answer(admin, RestRequest("POST", f"/subjects/{subject}/versions", body=body))
    answer = await registry.answer(admin, RestRequest("GET", f"/subjects/{subject}/versions/latest"))
    newest = json.loads(answer.body)
    return newest["id"], bytes.fromhex(newest["guid"].replace("-", ""))


async def send(api, topic, *records, partition=0, timestamp=None, codec=Codec.ZSTD):
    """Sends one batch of records, each as key, value and perhaps headers. Returns the partition's answer."""
    timestamp = timestamp or api.world.runtime.clock.wall_ms()
    batch = build_batch([Record(0, timestamp, *record) for record in records], compression=codec)
    data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=partition, records=batch)])
    request = ProduceRequest(acks=-1, timeout_ms=60_000, topic_data=[data])
    answer = await api.world.client.request(request, expect=ProduceResponse, version=12, timeout=120)
    return answer.responses[0].partition_responses[0]


async def posted(api, path, body):
    status, answer = await api.ask("POST", path, body)
    assert status < 300, answer
    return answer


async def command(api, *words):
    where = ["-b", f"127.0.0.1:{api.world.node.addresses[0][2]}", "--timeout", "60"]
    return await asyncio.to_thread(CliRunner().invoke, cli.app, ["topic", *words, *where])


async def received(api, topic, count, order="off"):
    """Returns the answers of `receive` for so many records, which are accepted."""
    settings = {"share.auto.offset.reset": "earliest", "share.key.order.mode": order}
    assert (await api.ask("PATCH", f"/v1/groups/{order}/configs", settings))[0] < 300
    answers = []
    while count > 0:
        answer = await posted(api, f"/v1/groups/{order}/receive", {"topics": [topic], "max": 1000, "wait_ms": 30_000})
        receipts = [record["receipt"] for record in (*answer["records"], *answer["left_out"])]
        await posted(api, f"/v1/groups/{order}/acknowledge", {"accept": receipts})
        count -= len(receipts)
        answers.append(answer)
    return answers


async def searched(api, topic, **wanted):
    """Returns the answers of a search up to its end."""
    answers = []
    while not answers or not answers[-1]["finished"]:
        positions = {"positions": answers[-1]["positions"]} if answers else {}
        answers.append(await posted(api, f"/v1/topics/{topic}/search", {**wanted, **positions}))
    return answers


async def command_with_http(api, *words):
    """Passes the command's HTTP requests to the node, which has no port for them."""
    loop = asyncio.get_running_loop()

    async def http(session, method, path, *, answer, timeout=None):
        status, body = await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(api.ask(method, path), loop))
        assert status < 300, body
        return msgspec.convert(body, answer)

    async def get(session, path, answer, seconds=None):
        return await http(session, "GET", path, answer=answer)

    with patch.multiple(Session, http=http, get_if_served=get):
        return await command(api, *words)


async def erase(api, *words):
    return await command_with_http(api, "erase", "t", *words)
