"""The same awkward records go through every way to read a topic. Each way shows a record, or says why not."""

from __future__ import annotations

import json

import pytest

from sprawl.features.tables.feature import TablesFeature
from sprawl_protocol.errors import ErrorCode
from tests.records.reading.producing import (
    QUEUES,
    avro_record,
    command,
    framed,
    posted,
    received,
    register,
    searched,
    send,
)
from tests.server.api.asked import RESTRICTED, asked

NUMBER = {"name": "n", "type": "int"}
SECRET = {"name": "secret", "type": "string"}
TOMBSTONE, UNKNOWN, HUGE, LAST = 5, 6, 7, 8
NUMBERED = [0, 1, 2, 3, 4, LAST]
"""Offsets of the records whose field `n` is their offset."""


def avro(number):
    return bytes([2 * number]) + b"\x08hush"


async def awkward_records(api):
    """Registers schemas under each strategy, and returns records that all have the key `k`."""
    by_topic, guid = await register(api, "t-value", avro_record("Own", NUMBER, SECRET))
    by_record, _ = await register(api, "shop.Other", avro_record("shop.Other", NUMBER, SECRET))
    protobuf = 'syntax = "proto3"; message Third { int32 n = 1; string secret = 2; }'
    by_both, _ = await register(api, "t-Third", protobuf, "PROTOBUF")
    values = [
        b'{"n": 0, "secret": "hush"}',
        framed(by_topic, avro(1)),
        avro(2),
        framed(by_record, avro(3)),
        framed(by_both, b"\0\x08\x04\x12\x04hush"),
        None,
        framed(999, b"hush"),
        b'{"secret": "hush", "text": "%s"}' % (b"a" * 17_000_000),
        b'{"n": 8, "secret": "hush", "text": "%s"}' % (b"a" * 1_500_000),
    ]
    headers = {2: [("__value_schema_id", b"\1" + guid)]}
    return [(b"k", value, headers.get(offset, [])) for offset, value in enumerate(values)]


def assert_complete(answers, *, is_masked=False):
    records = sorted((record for answer in answers for record in answer["records"]), key=lambda shown: shown["offset"])
    assert [record["offset"] for record in records] == [0, 1, 2, 3, 4, TOMBSTONE, UNKNOWN, LAST]
    assert [(gap["offset"], gap["cause"]) for answer in answers for gap in answer["left_out"]] == [(HUGE, "too_large")]
    unknown = records.pop(UNKNOWN)
    assert records.pop(TOMBSTONE)["value"] is None
    values = [
        json.loads(record.get("decoded", {}).get("value", {}).get("json") or record["value"]) for record in records
    ]
    assert [(value["n"], value["secret"]) for value in values] == [
        (n, "•••" if is_masked else "hush") for n in NUMBERED
    ]
    assert unknown["value"] == "•••" if is_masked else "schema 999" in unknown["decoded"]["value"]["problem"]


async def assert_read_over_http(api, order, *, is_masked):
    for direction in ("newest", "oldest"):
        assert_complete(await searched(api, "t", order=direction), is_masked=is_masked)
    assert_complete([await api.get("/v1/topics/t/keys/k?history=true")], is_masked=is_masked)
    assert_complete(await received(api, "t", 9, order), is_masked=is_masked)
    filtered = await searched(api, "t", filter="value.n >= 1", order="oldest")
    assert [record["offset"] for answer in filtered for record in answer["records"]] == NUMBERED[1:]

    page = await api.get("/v1/topics/t/partitions/0/records")
    assert (len(page["records"]), page["next_offset"], "hush" in str(page)) == (HUGE, HUGE, not is_masked)
    status, problem = await api.ask("GET", f"/v1/topics/t/partitions/0/records?offset={HUGE}")
    assert (status, "Later records begin at offset 8" in problem["detail"]) == (413, True)

    query = {"query": "SELECT n, secret FROM t WHERE n IS NOT NULL ORDER BY n"}
    assert (await api.ask("POST", "/v1/sql", query))[0] == 422
    answer = await posted(api, "/v1/sql", {**query, "partial": True})
    assert answer["rows"] == [[n, "•••" if is_masked else "hush"] for n in NUMBERED]
    assert (answer["topics"][0]["invalid"], answer["topics"][0]["without_fields"]) == (1, 1)
    newest = await posted(api, "/v1/sql", {"query": "SELECT n FROM latest(t)", "partial": True})
    assert (answer["topics"][0]["may_be_outdated"], newest["topics"][0]["may_be_outdated"]) == (False, True)


@pytest.mark.long
async def test_every_way_reads_the_same_records(tmp_path):
    tables = f"file://{tmp_path}/tables"
    settings = {"sprawl_masked_fields": "t:value.secret", "sprawl_table_url": tables}
    async with asked(tmp_path, **RESTRICTED, **QUEUES, **settings) as api:
        await api.world.create("t")
        records = await awkward_records(api)
        assert not (await send(api, "t", *records)).error_code
        await assert_read_over_http(api, "off", is_masked=False)

        lines = list(map(json.loads, (await command(api, "consume", "t", "--format", "json")).stdout.splitlines()))
        history = (await command(api, "get", "t", "k", "--history")).stdout.splitlines()
        assert list(map(json.loads, reversed(history))) == lines
        assert [line["value"] for line in lines[1:5]] == [{"n": n, "secret": "hush"} for n in (1, 2, 3, 4)]
        assert (len(lines[HUGE]["value"]), "schema 999" in lines[UNKNOWN]["value_problem"]) == (17_000_030, True)

        await api.ask("PATCH", "/v1/topics/t/configs", {"sprawl.table.mode": "auto"})
        writers = await api.world.built[0].feature(TablesFeature).begun()
        while not (await (await writers.table("t")).rows.newest()).rows:
            await writers.catch_up("t")
        answer = await posted(
            api, "/v1/sql", {"query": "SELECT n FROM t WHERE n IS NOT NULL ORDER BY n", "partial": True}
        )
        assert (answer["rows"], answer["topics"][0]["table_rows"]) == ([[n] for n in NUMBERED], 9)

        await api.allow("User:ANONYMOUS", "t", "read", "describe")
        await assert_read_over_http(api, "batch", is_masked=True)


async def test_validation_reads_the_same_records(tmp_path):
    async with asked(tmp_path) as api:
        records = await awkward_records(api)
        for strategy, right in (
            ("TopicNameStrategy", [1, 2, TOMBSTONE]),
            ("RecordNameStrategy", [3, TOMBSTONE]),
            ("TopicRecordNameStrategy", [4, TOMBSTONE]),
        ):
            configs = {"confluent.value.schema.validation": "true", "confluent.value.subject.name.strategy": strategy}
            if strategy == "TopicNameStrategy":
                await posted(api, "/v1/topics", {"name": "t", "configs": configs})
            assert (await api.ask("PATCH", "/v1/topics/t/configs", configs))[0] < 300
            answer = await send(api, "t", *records)
            assert answer.error_code == ErrorCode.INVALID_RECORD
            assert sorted(set(range(9)) - {error.batch_index for error in answer.record_errors}) == right
