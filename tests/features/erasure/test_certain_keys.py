"""An erasure deletes only the keys that are certainly equal, and its check fails while one that might be remains."""

import json
import re
from base64 import b64decode, b64encode

import pytest

from sprawl.operations.errors import CONFLICT, PARTIAL, UNHEALTHY
from tests.records.reading.producing import avro_record, command, erase, framed, register, send
from tests.server.api.asked import asked

pytestmark = pytest.mark.long
ID = {"name": "id", "type": "int"}
CREATE = ("create", "t", "--set", "cleanup.policy=compact")


def erased_keys(result):
    keys = [copy["key"] for copy in json.loads(result.stdout) if copy["place"] == "partition"]
    return [b64decode(key["base64"]) if isinstance(key, dict) else key.encode() for key in keys]


async def test_number_that_begins_like_a_foreign_schema_erases_no_other_number(tmp_path):
    async with asked(tmp_path) as api:
        await command(api, *CREATE)
        ids = [(await register(api, f"{name}-key", avro_record(f"{name}.Key", ID)))[0] for name in ("a", "b")]
        keys = [framed(schema, b"\x82\x83\x01") for schema in ids]
        await send(api, "t", *((key, b"{}") for key in keys))

        result = await erase(api, "--base64", "--key", b64encode(keys[0]).decode(), "--yes")
        assert (result.exit_code, erased_keys(result)) == (0, keys[:1])
        assert "Key format: bytes" in result.stderr
        assert json.loads((await command(api, "describe", "t")).stdout)["formats"]["key"]["format"] == "bytes"

        by_fields = ("--key", '{"id":8385}')
        result = await erase(api, *by_fields, "--yes")
        assert (result.exit_code, erased_keys(result)) == (PARTIAL, [])
        assert (await erase(api, *by_fields, "--check")).exit_code == PARTIAL
        await api.ask("PATCH", "/v1/topics/t/configs", {"sprawl.key.format": "schema"})
        assert erased_keys(await erase(api, *by_fields)) == keys


async def test_renamed_fields_are_erased_in_all_versions(tmp_path):
    async with asked(tmp_path) as api:
        await command(api, *CREATE)
        keys = []
        for field in ("id", "customer_id"):
            source = f'syntax = "proto3"; message Key {{ int32 {field} = 1; }}'
            keys.append(framed((await register(api, "t-key", source, "PROTOBUF"))[0], b"\0\x08\x1c"))
        await send(api, "t", *((key, b"{}") for key in keys))
        assert erased_keys(await erase(api, "--key", '{"customer_id":28}', "--yes")) == keys


async def test_fields_of_several_record_types_are_rejected_until_one_is_chosen(tmp_path):
    async with asked(tmp_path) as api:
        await command(api, *CREATE)
        schema, _ = await register(api, "t-shop.Order", avro_record("shop.Order", ID))
        keys = [framed(schema, b"\x0e"), b'{"id":7}']
        await send(api, "t", *((key, b"{}") for key in keys))

        result = await erase(api, "--key", '{"id":7}', "--yes")
        assert result.exit_code == CONFLICT
        choices = re.search(r"the key (\S+) or (\S+)\.", " ".join(result.stderr.split())).groups()
        assert [erased_keys(await erase(api, "--base64", "--key", choice)) for choice in choices] == [
            keys[:1],
            keys[1:],
        ]


async def test_check_fails_while_a_key_with_other_field_names_has_a_value(tmp_path):
    async with asked(tmp_path) as api:
        await command(api, *CREATE)
        await send(api, "t", (b'{"id":28}', b"{}"))
        check = ("--key", '{"customer_id":28}', "--check")
        result = await erase(api, *check)
        assert result.exit_code == PARTIAL
        advised = re.search(r"--key ([^ ,]+)", result.stderr)[1]
        assert (await erase(api, "--base64", "--key", advised, "--check")).exit_code == UNHEALTHY
        await api.ask("PATCH", "/v1/topics/t/configs", {"sprawl.key.format": "json"})
        assert (await erase(api, *check)).exit_code == 0


async def test_possibly_equal_key_is_reported_once_and_readably(tmp_path):
    schema = {"type": "struct", "name": "t.Key", "fields": [{"field": "id", "type": "int32"}]}
    renamed = {**schema, "fields": [{"field": "cid", "type": "int32"}]}
    keys = [{"schema": schema, "payload": {"id": 1}}, {"schema": renamed, "payload": {"cid": 1}}]
    async with asked(tmp_path) as api:
        await command(api, *CREATE, "--set", "sprawl.table.mode=upsert")
        await send(api, "t", *((json.dumps(key).encode(), b'{"n": 1}') for key in keys))
        result = await erase(api, "--key", '{"cid":1}', "--yes")
        assert result.exit_code == PARTIAL
        assert result.stderr.count("may be this key") == 1
        assert 'the key {"id":1} ' in result.stderr
        assert "wrote 1 tombstone" in result.stderr
        assert "later" not in result.stderr


async def test_number_in_text_gets_the_encodings_of_binary_keys(tmp_path):
    async with asked(tmp_path) as api:
        await command(api, *CREATE, "--set", "sprawl.table.mode=auto")
        await send(api, "t", ((16908289).to_bytes(8), b'{"n": 1}'))
        for step in ("--yes", "--check"):
            result = await erase(api, "--key", "16908289", step)
            assert result.exit_code == PARTIAL
            assert "AAAAAAECAAE= (long)" in result.stderr
            assert not re.search("registry|later", result.stderr)


async def test_deleted_topic_of_the_same_name_is_reported_until_it_is_purged(tmp_path):
    async with asked(tmp_path) as api:
        await command(api, *CREATE)
        await send(api, "t", (b"k", b"{}"))
        await api.ask("DELETE", "/v1/topics/t")
        await command(api, *CREATE)
        [deleted] = await api.get("/v1/deleted-topics")
        purge = f"sprawl-admin topic delete {deleted['id']} --purge"
        for step in ((), ("--check",)):
            result = await erase(api, "--key", "k", *step)
            assert (result.exit_code, result.stderr.count(purge)) == (PARTIAL, 1)
        assert (await api.get("/v1/topics/t/keys/k/copies"))["readable"] is None

        schema, _ = await register(api, "t-key", avro_record("Key", ID))
        await send(api, "t", (framed(schema, b"\x0e"), b"{}"))
        for words, code in ((['{"id":7}'], 0), (["k", "--check"], PARTIAL)):
            result = await erase(api, "--key", *words)
            assert (result.exit_code, result.stderr.count(purge)) == (code, 1)

        await api.ask("DELETE", f"/v1/deleted-topics/{deleted['id']}")
        assert (await erase(api, "--key", '{"id":8}', "--check")).exit_code == 0
