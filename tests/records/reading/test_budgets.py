"""Answers and memory follow the decompressed size of records."""

from __future__ import annotations

import json

import pytest

from sprawl.features.delays.batches import first_batches
from sprawl.operations.records import record_search
from sprawl.records.schemas.avro import AvroCodec
from sprawl.records.schemas.decoded_size import TooManyValues
from sprawl.records.schemas.framing import Framed
from sprawl.records.schemas.json_schema import JsonSchemaCodec
from sprawl.records.schemas.protobuf import ProtobufCodec
from sprawl.server.api import records
from sprawl.storage.log.reading import LogRead
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import Record, build_batch, varint
from tests.records.reading.producing import QUEUES, avro_record, framed, posted, received, register, searched, send
from tests.server.api.asked import asked

DOCUMENT = b"a" * 300_000


@pytest.mark.parametrize("order", ["off", "strict"])
async def test_workers_get_a_page_at_a_time_and_each_record_once(tmp_path, order):
    async with asked(tmp_path, **QUEUES) as api:
        await api.world.create("jobs", partitions=2)
        for partition, sizes in enumerate(([1, 1, 12], [10])):
            for size in sizes:
                await send(api, "jobs", *[(None, DOCUMENT)] * size, partition=partition)
        answers = await received(api, "jobs", 24, order)
        assert max(len(answer["records"]) for answer in answers) <= 4
        assert [record["delivery_count"] for answer in answers for record in answer["records"]] == [1] * 24


@pytest.mark.parametrize("order", ["newest", "oldest"])
async def test_a_search_keeps_few_matches_of_all_partitions_and_loses_none(tmp_path, monkeypatch, order):
    monkeypatch.setattr(record_search, "_SLICE_BYTES", 1_200_000)
    kept = []
    take = record_search.take

    def counting_take(partitions, *arguments):
        kept.append(sum(len(partition.matches) for partition in partitions))
        return take(partitions, *arguments)

    monkeypatch.setattr(record_search, "take", counting_take)
    async with asked(tmp_path) as api:
        await api.world.create("documents", partitions=8)
        for time in range(24):
            await send(api, "documents", (None, DOCUMENT), partition=time * 3 % 8, timestamp=1000 + time)
        times = [
            record["timestamp"]
            for answer in await searched(api, "documents", order=order)
            for record in answer["records"]
        ]
    assert times == sorted(range(1000, 1024), reverse=order == "newest")
    assert max(kept) <= 8


async def test_the_history_of_a_key_and_a_redrive_have_a_budget(tmp_path, monkeypatch):
    monkeypatch.setattr(records, "_REDRIVE_BYTES", 1_000_000)
    async with asked(tmp_path) as api:
        await api.world.create("documents", partitions=3)
        for time in range(18):
            await send(api, "documents", (b"k", DOCUMENT), partition=time % 3, timestamp=1000 + time)
        answer = await api.get("/v1/topics/documents/keys/k?history=true")
        assert ([record["timestamp"] for record in answer["records"]], answer["more"]) == (
            [*range(1017, 1004, -1)],
            True,
        )
        letters = [{"partition": 0, "offset": offset} for offset in range(4)]
        status, problem = await api.ask("POST", "/v1/topics/documents/redrive", {"letters": letters})
        assert (status, "redrive fewer at a time" in problem["detail"]) == (413, True)


async def test_a_topic_refuses_contents_that_it_cannot_check_and_takes_large_ones_by_their_id(tmp_path):
    async with asked(tmp_path) as api:
        by_id = {"confluent.value.schema.validation": "true"}
        for name, configs in (("ids", by_id), ("contents", {**by_id, "sprawl.schema.content.validation": "true"})):
            await posted(api, "/v1/topics", {"name": name, "configs": configs})
            schema, _ = await register(api, f"{name}-value", {"type": "array"}, "JSON")
        for count, reason in ((2_000_000, "too many values"), (6_000_000, "when decompressed")):
            record = None, framed(schema, b"[" + b"{}," * count + b"{}]")
            answer = await send(api, "contents", record)
            assert (answer.error_code, reason in answer.error_message) == (ErrorCode.INVALID_RECORD, True)
            assert not (await send(api, "ids", record)).error_code


def test_no_format_turns_few_bytes_into_much_memory():
    nulls = avro_record("Row", *({"name": f"{'f' * 1000}{at}", "type": "null"} for at in range(100)))
    fields = "".join(f"int32 f{at} = {at};" for at in range(1, 300))
    protobuf = ProtobufCodec(
        f'syntax = "proto3"; message Rows {{ repeated Row rows = 1; }} message Row {{ {fields} }}', {}
    )
    for codec, data in (
        (JsonSchemaCodec("{}", {}), b"[" + b"[]," * 2_000_000 + b"[]]"),
        (AvroCodec(json.dumps({"type": "array", "items": nulls}), []), varint(2000) + bytes(2000)),
        (protobuf, b"\0" + b"\x0a\0" * 10_000),
    ):
        for read in (codec.decode, codec.check):
            with pytest.raises(TooManyValues):
                read(Framed(1, data))
    text = ProtobufCodec('syntax = "proto3"; message Page { string text = 1; }', {})
    assert len(text.decode(Framed(1, b"\0\x0a\x80\x80\x80\x04" + b"a" * 2**23))[0]["text"]) == 2**23


def test_a_delay_topic_reads_few_batches_that_expand_much():
    batches = [
        build_batch([Record(0, 5, None, DOCUMENT)] * 5, base_offset=5 * at, compression=Codec.ZSTD) for at in range(9)
    ]
    read = first_batches(LogRead(batches, sum(map(len, batches)), 45), 2)
    assert (b"".join(read.buffers), read.next_offset) == (b"".join(batches[:3]), 15)


@pytest.mark.long
async def test_a_delay_topic_delivers_records_that_expand_much_and_refuses_larger_batches(tmp_path):
    async with asked(tmp_path, **QUEUES) as api:
        await api.world.create("jobs")
        configs = {"sprawl.deliver.to": "jobs", "sprawl.deliver.after.ms": "1"}
        await posted(api, "/v1/topics", {"name": "later", "configs": configs})
        assert (await send(api, "later", *[(None, DOCUMENT)] * 120)).error_code == ErrorCode.MESSAGE_TOO_LARGE
        for _ in range(5):
            assert not (await send(api, "later", *[(None, DOCUMENT)] * 5)).error_code
        offset = delivered = 0
        while delivered < 25:
            page = await api.get(f"/v1/topics/jobs/partitions/0/records?offset={offset}&wait_ms=30000")
            assert all(record["value"] == DOCUMENT.decode() for record in page["records"])
            offset, delivered = page["next_offset"], delivered + len(page["records"])
        assert delivered == 25
