"""A key is found from the end of its own partition, without reading the records of other keys."""

from __future__ import annotations

import json
from base64 import b64encode
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sprawl.base.contract.stored_keys import KeyInFiles, StoredKeyQuery
from sprawl.features.erasure.operations import _search_files
from sprawl.operations.records import key_search
from sprawl.server.api import record_search
from sprawl_protocol.keys import partition_of
from tests.server.api.asked import RESTRICTED, Asked, asked
from tests.server.api.keyed_records import keyed


async def values(api: Asked, path: str) -> list[Any]:
    return [record["value"] and json.loads(record["value"]) for record in (await api.get(path))["records"]]


async def test_the_newest_record_comes_from_the_partition_of_the_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(key_search, "_FIRST_OFFSETS", 2)
    async with asked(tmp_path) as api:
        await api.world.create("customers", partitions=8)
        for version in (1, 2, 3):
            await keyed(api, "customers", ("a/ö", version), ("a/öl", 9), *((f"c{at}", "a/ö") for at in range(100)))
        answer = await api.get("/v1/topics/customers/keys/a%2F%C3%B6")
        assert [(record["partition"], record["value"]) for record in answer["records"]] == [
            (partition_of("a/ö".encode(), 8), "3")
        ]
        assert answer["searched"] == list(range(8))
        assert await values(api, "/v1/topics/customers/keys/YS%2FDtg==?encoding=base64&history=true") == [3, 2, 1]
        assert (await api.get("/v1/topics/customers/keys/a%2F%C3%B6?history=true&limit=2"))["more"]
        answer = await api.get("/v1/topics/customers/keys/nobody")
        assert (answer["records"], answer["searched"]) == ([], list(range(8)))
        assert (await api.ask("GET", "/v1/topics/nothing/keys/a"))[0] == 404


async def test_a_key_in_another_partition_is_found(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("customers", partitions=8)
        other = min(set(range(8)) - set(key_search.usual_partitions(b"c77", 8)))
        await keyed(api, "customers", ("c77", 1), partition=other, timestamp=1000)
        assert await values(api, "/v1/topics/customers/keys/c77") == [1]
        await keyed(api, "customers", ("c77", None))
        assert await values(api, "/v1/topics/customers/keys/c77?history=true") == [None, 1]


async def test_hidden_keys_cannot_be_guessed_and_hidden_fields_stay_hidden(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED, sprawl_masked_fields="cards:key,customers:value.card") as api:
        for topic in ("cards", "customers"):
            await api.world.create(topic)
            await keyed(api, topic, ("c77", {"card": 41}))
            await api.allow("User:ann", topic, "alter")
            await api.allow("User:*", topic, "read")
        assert (await api.ask("GET", "/v1/topics/cards/keys/c77"))[0] == 403
        assert (await api.ask("GET", "/v1/topics/cards/stored-key?keys=Yzc3"))[0] == 403
        assert await values(api, "/v1/topics/customers/keys/c77") == [{"card": "•••"}]


@pytest.mark.parametrize("resource", ["set-aside-key?keys=aw==", "stored-key?keys=aw==&before=0:1", "keys/k"])
async def test_erasure_requires_write_and_for_a_topic_without_compaction_delete(tmp_path: Path, resource: str) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await api.world.create("plain")
        await keyed(api, "plain", ("k", 1))
        status, problem = await api.ask("DELETE", "/v1/topics/plain/set-aside-key")
        assert (status, "keys is missing" in problem["detail"]) == (400, True)
        await api.allow("User:*", "plain", "describe-configs")
        for operation in ("read", "write"):
            await api.allow("User:*", "plain", operation)
            assert (await api.ask("GET", "/v1/topics/plain/set-aside-key?keys=aw=="))[0] == 200
            assert (await api.ask("DELETE", f"/v1/topics/plain/{resource}"))[0] == 403
        assert await values(api, "/v1/topics/plain/keys/k") == [1]
        await api.allow("User:*", "plain", "delete")
        assert (await api.ask("DELETE", f"/v1/topics/plain/{resource}"))[0] == 200


async def test_a_search_by_key_reads_no_batches_without_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    read, partitions = record_search.RecordMatcher.match, set()
    monkeypatch.setattr(
        record_search.RecordMatcher, "match", lambda self, record, at: partitions.add(at) or read(self, record, at)
    )
    async with asked(tmp_path) as api:
        await api.world.create("customers", partitions=3)
        await keyed(api, "customers", ("c77", 1), partition=0)
        await keyed(api, "customers", ("c7", 2), ("c777", 3), partition=1)
        await keyed(api, "customers", ('"c77"', 4), partition=2)
        body: dict[str, Any] = {"filter": 'key == "c77" && offset >= 0'}
        found, answer = [], {"finished": False}
        while not answer["finished"]:
            _, answer = await api.ask("POST", "/v1/topics/customers/search", body)
            body["positions"] = answer["positions"]
            found += [record["value"] for record in answer["records"]]
        assert (sorted(found), partitions) == (["1", "4"], {0, 2})


async def test_erasure_search_does_not_confirm_the_masked_key_of_a_dead_letter(tmp_path):
    async with asked(tmp_path, **RESTRICTED, sprawl_masked_fields="patients:key") as api:
        await api.world.create("failed")
        await api.allow("User:ann", "patients", "alter")
        await keyed(api, "failed", ("ada", 1), headers=[{"name": "__dlq.errors.topic", "value": "patients"}])
        await keyed(api, "failed", ("bob", 2), headers=[{"name": "__dlq.errors.topic", "value": "orders"}])

        async def search(key):
            return await api.get(f"/v1/topics/failed/stored-key?keys={b64encode(key).decode()}")

        right_guess = await search(b"ada")
        assert right_guess == await search(b"eve")
        assert right_guess["values"] == []
        assert "masked keys were not searched" in right_guess["unsearched"][0]
        assert len((await search(b"bob"))["values"]) == 1
        await api.allow("User:ANONYMOUS", "patients", "alter")
        unmasked = await search(b"ada")
        assert (len(unmasked["values"]), unmasked["unsearched"]) == (1, [])


async def test_erasure_check_of_a_json_key_is_complete_on_a_current_broker(tmp_path):
    async with asked(tmp_path) as api:
        await api.world.create("t")

        async def search(query):
            response = await api.get(f"/v1/topics/t/stored-key?keys={b64encode(query.key).decode()}")
            return msgspec.convert(response, KeyInFiles)

        assert (await _search_files(search, StoredKeyQuery("t", b'{"id":31}', [], 1))).unsearched == []
