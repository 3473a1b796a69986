"""`topic get` and `latest()` agree on the newest record of a key, in any partition and any form."""

from __future__ import annotations

import asyncio
import json

import pytest
from confluent_kafka import Producer

from sprawl.operations.records import key_search
from sprawl.records.reading.key_identities import KeyIdentities
from sprawl.records.schemas.avro import AvroCodec
from sprawl.records.schemas.framing import Framed
from sprawl.records.schemas.json_schema import JsonSchemaCodec
from sprawl.records.schemas.protobuf import ProtobufCodec
from tests.records.reading.newest_keys import ID, REGION, values_of
from tests.records.reading.producing import QUEUES, avro_record, command, framed, posted, register, send
from tests.server.api.asked import RESTRICTED, asked


@pytest.mark.long
async def test_the_newest_record_may_be_in_any_partition(tmp_path, monkeypatch):
    monkeypatch.setattr(key_search, "_FIRST_OFFSETS", 2)
    async with asked(tmp_path) as api:
        await api.world.create("t", partitions=6)
        for partition in range(6):
            await send(api, "t", (b"k", b"%d" % partition), partition=partition, timestamp=1000 + partition)
            await send(api, "t", *[(b"other", b"")] * 9, partition=partition, timestamp=5)  # a wrong clock
            assert await values_of(api, "t", "k") == [str(partition)]


@pytest.mark.long
async def test_a_key_is_the_same_in_each_version_and_form_of_its_schema(tmp_path):
    async with asked(tmp_path, **RESTRICTED, sprawl_masked_fields="t:key") as api:
        await api.world.create("t", partitions=2)
        first, _ = await register(api, "shop.Key", avro_record("shop.Key", ID))
        second, guid = await register(api, "shop.Key", avro_record("shop.Key", ID, REGION))
        await send(api, "t", *((framed(first, bytes([2 * n])), b'{"n": %d}' % n) for n in (1, 2, 3, 4)), timestamp=1000)
        await send(
            api,
            "t",
            (b"plain", b'{"n": 5}'),
            (framed(second, b"\2\4eu"), b'{"n": 10}'),
            (framed(second, b"\4\4eu"), None),
            (b"\6\4eu", b'{"n": 30}', [("__key_schema_id", b"\1" + guid)]),
            (framed(second, b"\x08\4us"), b'{"n": 40}'),
            (None, b'{"n": 6}'),
            partition=1,
            timestamp=2000,
        )
        newest = [await values_of(api, "t", f'{{"id": {n}}}') for n in (1, 2, 3, 4)]
        assert newest == [['{"n": 10}'], [None], ['{"n": 30}'], ['{"n": 4}']]
        assert await values_of(api, "t", '{"id":1}', "?history=true") == ['{"n": 10}', '{"n": 1}']
        by_old_bytes = "SELECT n FROM latest(t) WHERE kafka.key = '\\x00\\x00\\x00\\x00\\x01\\x04'"
        assert (await posted(api, "/v1/sql", {"query": by_old_bytes}))["rows"] == []
        for is_masked in (False, True):
            if is_masked:
                await api.allow("User:ANONYMOUS", "t", "read", "describe")
            answer = await posted(
                api, "/v1/sql", {"query": "SELECT n, kafka.key = encode('•••') FROM latest(t) ORDER BY n"}
            )
            assert answer["rows"] == [[n, None if n == 6 else is_masked] for n in (4, 5, 6, 10, 30, 40)]
            assert "1 record without a key" in answer["notes"][0]


def test_keys_of_json_and_protobuf_have_one_identity_and_other_types_another():
    message = 'syntax = "proto3"; message Key {{ int32 {} = 1; }} message Other {{ int32 id = 1; }}'
    identities = KeyIdentities(
        {
            1: JsonSchemaCodec("{}", {}),
            2: ProtobufCodec(message.format("id"), {}),
            3: ProtobufCodec(message.format("renamed"), {}),
        }
    )
    assert identities.of(Framed(1, b'{"a": 1, "b": 2}')) == identities.of(Framed(1, b'{"b":2,"c":null,"a":1}'))
    assert identities.of(Framed(2, b"\0\x08\1")) == identities.of(Framed(3, b"\0\x08\1"))
    assert identities.of(Framed(2, b"\0\x08\1")) != identities.of(Framed(2, b"\2\2\x08\1"))
    versions = [avro_record("Key", ID), avro_record("Key", ID, {"name": "shop", "type": "int"})]
    codecs = {number: AvroCodec(json.dumps(schema), []) for number, schema in enumerate(versions)}
    identities = KeyIdentities(codecs)
    assert identities.rules.conflict(*identities.shapes)


@pytest.mark.long
async def test_each_way_names_records_behind_an_open_transaction(tmp_path):
    async with asked(tmp_path, **QUEUES) as api:
        await api.world.create("t")
        await send(api, "t", (b"k", b'{"n": 1}'))
        address = f"127.0.0.1:{api.world.node.addresses[0][2]}"
        producer = Producer({"bootstrap.servers": address, "transactional.id": "t", "transaction.timeout.ms": 600_000})
        await asyncio.to_thread(producer.init_transactions)
        producer.begin_transaction()
        producer.produce("t", b"{}")
        await asyncio.to_thread(producer.flush)
        await send(api, "t", *[(b"k", b'{"n": 2}')] * 10)

        answer = await posted(api, "/v1/sql", {"query": "SELECT count(*) FROM t"})
        assert answer["notes"] == [
            "t: only 1 record; up to 11 newer records after an open transaction cannot be read yet."
        ]
        assert (await api.get("/v1/topics/t/keys/k"))["held_back"] == [0]
        assert (await posted(api, "/v1/topics/t/search", {}))["held_back"] == [0]
        for words in (("consume", "t"), ("get", "t", "k")):
            assert "after an open transaction" in (await command(api, *words)).stderr
        await asyncio.to_thread(producer.abort_transaction)
