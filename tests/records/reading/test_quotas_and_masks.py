"""Each way to read keeps the user's quota, and tells nothing that a mask hides."""

from __future__ import annotations

import json

import pytest

from sprawl.base.contract.topic_activity import NodeSchemaRefusal
from sprawl.features.validation.refusals import without_content
from sprawl.operations.http.decoded_records import DecodedTexts, settings_of
from sprawl.operations.records.record_schemas import RecordSchemas
from sprawl.records.reading.reader import RecordReader
from sprawl.records.reading.record_matching import RecordMatcher
from sprawl.records.reading.topic_mask import TopicMask
from sprawl.records.schemas.record_filter import RecordFilter
from sprawl_protocol.compression import Codec
from sprawl_protocol.records import Record
from tests.records.reading.producing import QUEUES, framed, posted, register, send
from tests.records.schemas.simulated_registry import ADDRESS, SimulatedRegistry, play
from tests.server.api.asked import RESTRICTED, asked

WAYS = [
    ("GET", "/v1/topics/t/partitions/0/records", None),
    ("GET", "/v1/topics/t/keys/k", None),
    ("POST", "/v1/topics/t/search", {}),
    ("POST", "/v1/sql", {"query": "FROM t"}),
]


@pytest.mark.long
async def test_each_way_charges_the_quota_by_its_answer_and_keeps_it(tmp_path):
    async with asked(tmp_path, **QUEUES, quota_window_size_seconds="100") as api:
        await api.world.create("t")
        await send(api, "t", (b"k", json.dumps({"text": "a" * 300_000}).encode()))  # 100 bytes when compressed
        for number, way in enumerate(WAYS, 1):  # each answer uses up the quota, which has room for the former ones
            limits = {"consumer_byte_rate": 300 * number - 200}
            await posted(api, "/v1/quotas", {"entity": {"client-id": "http"}, "limits": limits})
            status, answer = await api.ask(*way)
            assert (status, len(json.dumps(answer)) > 300_000) == (200, True), way
            for refused in (*WAYS, ("POST", "/v1/topics/t/redrive", {"letters": [{"partition": 0, "offset": 0}]})):
                status, problem = await api.ask(*refused)
                assert (status, problem.get("error")) == (429, "THROTTLING_QUOTA_EXCEEDED"), (way, refused)


async def test_refusals_name_keys_of_maps_only_to_readers_without_a_mask(tmp_path, caplog):
    async with asked(tmp_path, **RESTRICTED, sprawl_masked_fields="masked:value.cards") as api:
        configs = {"confluent.value.schema.validation": "true", "sprawl.schema.content.validation": "true"}
        schema = {"properties": {"cards": {"additionalProperties": {"type": "integer"}}}}
        for name, rights in (("masked", ("read", "describe")), ("unread", ("describe",))):
            await posted(api, "/v1/topics", {"name": name, "configs": configs})
            await register(api, f"{name}-value", schema, "JSON")
            assert "4111" in (await send(api, name, (None, b'{"cards": {"4111": "no"}}'))).error_message
            assert "cards.4111" in (await api.get(f"/v1/topics/{name}/refusals"))["refusals"][0]["reason"]
            await api.allow("User:ANONYMOUS", name, *rights)
            [refusal] = (await api.get(f"/v1/topics/{name}/refusals"))["refusals"]
            assert refusal["reason"] == "value: it does not match its schema"
    assert "rejected" in caplog.text
    assert "cards" not in caplog.text


def test_the_reason_of_an_older_node_is_withheld_from_readers_with_a_mask():
    refusal = NodeSchemaRefusal("till", "User:ann", "host", "t-value", "value: cards.4111 is no integer", 1, 0, node=1)
    assert "4111" not in repr(without_content(refusal))


def test_records_say_why_if_the_registry_is_slow_or_silent():
    registry = SimulatedRegistry({})
    registry.answering = False
    records = [Record(schema, 1, None, framed(schema, b"\2")) for schema in (1, 2)]

    async def story(runtime):
        schemas = RecordSchemas(settings_of(ADDRESS), runtime, 3.0).compiled
        silent, late = await DecodedTexts().of(
            RecordReader("t", schemas, mask=None, quota=None, schema_seconds=1), records
        )
        assert "does not respond in time" in silent.value.problem
        assert "not loaded yet" in late.value.problem

        reader = RecordReader("t", schemas, quota=None, mask=TopicMask("t", ["t:value.card"], lambda _: False))
        [hidden] = await DecodedTexts().of(reader, [await reader.run(lambda: reader.masked(records[0]))])
        assert hidden.value.problem.startswith("hidden entirely")
        matcher = RecordMatcher(reader.codecs, wanted=RecordFilter.parse("value.n == 1"))
        assert "was not searched" in (await reader.run(lambda: matcher.match(records[0]))).problem

    play(registry, story)


async def test_a_small_quota_is_enough_for_a_recent_key(tmp_path):
    async with asked(tmp_path) as api:
        await api.world.create("t")
        for number in range(30):
            await send(api, "t", (b"k", b"%5000d" % number), codec=Codec.NONE)
        await posted(api, "/v1/quotas", {"entity": {"client-id": "http"}, "limits": {"consumer_byte_rate": 100}})
        [record] = (await api.get("/v1/topics/t/keys/k"))["records"]
        assert record["offset"] == 29
