"""Topics reject records that violate their schema rules, on a node with its own registry."""

from __future__ import annotations

import asyncio
import json
import urllib.request
from pathlib import Path
from uuid import UUID

import pytest

from sprawl.features.validation.feature import ValidationFeature
from sprawl.registry.service import OwnRegistry
from sprawl.testing import Cluster
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code
from tests.cluster.controller.judged import judge
from tests.features.validation.shop import AVRO, CONTENT, IDS, JSON, Shop, framed, shop_with
from tests.records.schemas.loopback_registry import loopback_registry
from tests.server.api.asked import asked

PROTOBUF = 'syntax = "proto3"; package shop; message Order { int32 books = 1; } message Refund { string why = 1; }'


@pytest.mark.long
async def test_a_value_needs_an_id_of_the_topics_subject(tmp_path: Path) -> None:
    async with shop_with(tmp_path, IDS) as shop:
        assert "the registry has no schema 1" in await shop.refusal(framed(1))
        own, other = await shop.register("orders-value"), await shop.register("other-value", '"string"')
        assert not await shop.refusal(framed(own), None, key=b"any key"), "a new schema counts at once"
        for codec in Codec:
            assert not await shop.refusal(*[framed(own)] * 400, compression=codec)
            answer = await shop.send(*[framed(own)] * 400, framed(other), None, b"text", b"", compression=codec)
            assert [error.batch_index for error in answer.record_errors] == [400, 402, 403]
            assert "no schema ID" in answer.record_errors[1].batch_index_error_message
            assert answer.error_message == (
                f"record 400 of the batch violates the subject orders-value in its value: schema {other} belongs to "
                "another subject"
            )
        assert (await shop.send(framed(own))).base_offset == 2 + 400 * len(Codec), "no refused record was appended"
        assert not await shop.refusal(*[framed(own)] * 20_000, compression=Codec.GZIP)
        assert "record 20000" in await shop.refusal(*[framed(own)] * 20_000, b"{}", compression=Codec.GZIP)
        assert len((await shop.send(*map(framed, range(100, 400)))).record_errors) == 300

        state = await shop.api.get("/v1/topics/orders/refusals")
        [repeated] = [row for row in state["refusals"] if "another subject" in row["reason"]]
        assert (state["validates"], repeated["client_id"], repeated["records"]) == (True, "till", 3 * len(Codec))
        assert shop.api.world.built[0].feature(ValidationFeature).refusals.counts == {
            ("orders", "till"): 302 + 3 * len(Codec)
        }
        status, problem = await shop.api.ask("POST", "/v1/topics/orders/records", {"records": [{"value": "text"}]})
        assert 400 <= status < 500
        assert "no schema ID" in problem["detail"]


async def test_ids_may_be_in_headers_aliases_and_contexts(tmp_path: Path) -> None:
    async with shop_with(tmp_path, IDS) as shop:
        own, other = await shop.register("shared"), await shop.register("other-value", '"string"')
        await shop.registry("PUT", "/config/orders-value", {"alias": "shared"})
        guid = UUID((await shop.registry("GET", "/subjects/shared/versions/1"))["guid"])
        assert not await shop.refusal(framed(own))
        assert not await shop.refusal(b"\2", headers=[("__value_schema_id", b"\1" + guid.bytes)])
        assert await shop.refusal(b"\2", headers=[("__value_schema_id", b"\1" + bytes(16))])
        assert await shop.refusal(framed(own), headers=[("__value_schema_id", framed(other, b""))])
        await shop.registry("DELETE", "/config/orders-value")
        await shop.refresh()
        assert await shop.refusal(framed(own))
        assert not await shop.refusal(framed(await shop.register(":.staging:orders-value")))


async def test_keys_and_redpandas_names(tmp_path: Path) -> None:
    async with shop_with(tmp_path, {"redpanda.key.schema.id.validation": "true"}) as shop:
        own = await shop.register("orders-key")
        assert not await shop.refusal(b"any value", key=framed(own))
        assert not await shop.refusal(b"any value")
        assert "orders-key in its key" in await shop.refusal(None, key=b"text")


@pytest.mark.parametrize(
    ("setting", "strategy", "prefix"),
    [
        ("confluent.value.subject.name.strategy", "io.confluent.kafka.serializers.subject.RecordNameStrategy", ""),
        ("redpanda.value.subject.name.strategy", "TopicRecordNameStrategy", "orders-"),
    ],
)
async def test_subjects_may_have_the_names_of_records(tmp_path: Path, setting: str, strategy: str, prefix: str) -> None:
    async with shop_with(tmp_path, {**IDS, setting: strategy}) as shop:
        avro = await shop.register("orders-value")
        assert f"subject {prefix}shop.Order in" in await shop.refusal(framed(avro))
        await shop.register(f"{prefix}shop.Order")
        assert not await shop.refusal(framed(avro), framed(await shop.register(f"{prefix}Order", JSON, "JSON"), b"{}"))
        protobuf = await shop.register(f"{prefix}shop.Refund", PROTOBUF, "PROTOBUF")
        assert not await shop.refusal(framed(protobuf, b"\2\2"))
        assert "its message type is shop.Order" in await shop.refusal(framed(protobuf, b"\0"))


@pytest.mark.parametrize(
    ("kind", "schema", "right", "wrong"),
    [
        ("AVRO", AVRO, b"\2", [b"", b"\2\2"]),
        ("PROTOBUF", PROTOBUF, b"\0\x08\2", [b"\0\x08", b"\0\x0a\4hush", b"\2\x08", b""]),
        (
            "JSON",
            JSON,
            b'{"price": 19.99}',
            [b'{"price": "hush"}', b"{}", b'{"price": NaN}', b'{"price": 1e999}', b"\xff"],
        ),
    ],
)
async def test_contents_must_fit(tmp_path: Path, kind: str, schema: str, right: bytes, wrong: list[bytes]) -> None:
    async with shop_with(tmp_path, CONTENT) as shop:
        own = await shop.register("orders-value", schema, kind)
        assert not await shop.refusal(framed(own, right), None)
        for data in wrong:
            reason = await shop.refusal(framed(own, right), framed(own, data))
            assert "record 1 of the batch" in reason, data
            assert "hush" not in reason, "the console shows reasons to users who may not read the topic"
        assert bool(await shop.refusal(b'{"price": 1}')) is (kind != "JSON")


async def test_plain_json_is_validated_against_the_latest_schema(tmp_path: Path) -> None:
    async with shop_with(tmp_path, {"sprawl.schema.content.validation": "true"}) as shop:
        assert "orders-value" in await shop.refusal(b"{}")
        await shop.register("orders-value", JSON, "JSON")
        assert "'price' is a required property" in await shop.refusal(b"{}")
        assert 'price: it violates {"type": "number"}' in await shop.refusal(b'{"price": "1"}')
        await shop.register("orders-value", '{"title": "Order"}', "JSON")
        assert not await shop.refusal(b"{}")


async def test_known_ids_pass_while_the_registry_is_down(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def no_answer(*_: object) -> None:
        raise OSError("no leader")

    async with shop_with(tmp_path, IDS) as shop:
        own = await shop.register("orders-value")
        assert not await shop.refusal(framed(own))
        with monkeypatch.context() as patch:
            patch.setattr(OwnRegistry, "get", no_answer)
            await shop.refresh()
            assert not await shop.refusal(framed(own))
            assert ErrorCode((await shop.send(framed(own + 1))).error_code).retriable
        await shop.registry("DELETE", "/subjects/orders-value")
        await shop.refresh()
        assert "deleted" in await shop.refusal(framed(own))


async def test_another_registry_can_have_the_subjects(tmp_path: Path, sprawl_cluster: Cluster) -> None:
    url = sprawl_cluster.schema_registry_url
    request = urllib.request.Request(
        f"{url}/subjects/orders-value/versions",
        json.dumps({"schema": AVRO}).encode(),
        {"Content-Type": "application/json"},
    )
    own = json.loads(await asyncio.to_thread(lambda: urllib.request.urlopen(request).read()))["id"]
    async with asked(tmp_path, sprawl_schema_registry_url=url) as api:
        assert (await api.ask("POST", "/v1/topics", {"name": "orders", "configs": CONTENT}))[0] == 201
        assert not await Shop(api).refusal(framed(own))
        assert "has no schema" in await Shop(api).refusal(framed(own + 1))


async def test_karapace_can_have_the_subjects(tmp_path: Path) -> None:
    """It has no paths for GUIDs, and none for the subjects of an id."""
    answers = {
        "/schemas/types": ["AVRO"],
        "/schemas/ids/1": {"schema": AVRO},
        "/schemas/ids/1/versions": [{"subject": "orders-value", "version": 1}],
        "/schemas/ids/2/versions": [],
    }
    with loopback_registry(answers, not_found={"detail": "Not Found"}) as url:
        async with asked(tmp_path, confluent_schema_registry_url=url) as api:
            assert (await api.ask("POST", "/v1/topics", {"name": "orders", "configs": CONTENT}))[0] == 201
            assert not await Shop(api).refusal(framed(1))
            assert "has no schema 2" in await Shop(api).refusal(framed(2))
            assert "has no schema" in await Shop(api).refusal(b"\1" * 20)


async def test_a_proxys_404_says_nothing_about_a_schema(tmp_path: Path) -> None:
    answers = {f"/schemas/ids/{number}/versions": [{"subject": "orders-value", "version": 1}] for number in (1, 2)}
    with loopback_registry(answers, not_found={"message": "no route matched"}) as url:
        async with asked(tmp_path, sprawl_schema_registry_url=url) as api:
            assert (await api.ask("POST", "/v1/topics", {"name": "orders", "configs": IDS}))[0] == 201
            shop = Shop(api)
            assert not await shop.refusal(framed(1))
            answers.clear()
            await shop.refresh()
            assert not await shop.refusal(framed(1))
            for value in framed(2), b"\1" * 20:
                answer = await shop.send(value)
                assert ErrorCode(answer.error_code).retriable
                assert "proxy" in answer.error_message


async def test_validating_keys_leaves_values_validated(tmp_path: Path) -> None:
    configs = {"sprawl.schema.content.validation": "true", "confluent.key.schema.validation": "true"}
    async with shop_with(tmp_path, configs) as shop:
        await shop.register("orders-value", JSON, "JSON")
        await shop.register("orders-key", '{"type": "string"}', "JSON")
        assert not await shop.refusal(b'{"price": 1}', key=b'"a"')
        assert "in its value" in await shop.refusal(b"junk", key=b'"a"')
        assert "in its key" in await shop.refusal(b'{"price": 1}', key=b"1")


@pytest.mark.long
async def test_a_slow_pattern_ends_the_check_of_its_batch(tmp_path: Path) -> None:
    async with shop_with(tmp_path, CONTENT) as shop:
        own = await shop.register("orders-value", '{"pattern": "^(?=a)(a|aa)+$"}', "JSON")
        answer = await shop.send(*[framed(own, b'"' + b"a" * 90 + b'b"')] * 500)
        assert (answer.error_code, len(answer.record_errors)) == (ErrorCode.INVALID_RECORD, 1)
        assert "simplify the pattern" in answer.error_message


@pytest.mark.parametrize("guard", [CONTENT, {"sprawl.deliver.to": "orders"}], ids=["validation", "delay topic"])
async def test_a_guarded_queue_takes_dead_letters_but_no_wrong_records_of_clients(
    tmp_path: Path, guard: dict[str, str]
) -> None:
    async with shop_with(tmp_path, {}) as shop:
        queue = {"name": "dlq.orders", "configs": {**guard, "errors.deadletterqueue.group.enable": "true"}}
        assert (await shop.api.ask("POST", "/v1/topics", queue))[0] == 201
        settings = {
            "share.auto.offset.reset": "earliest",
            "errors.deadletterqueue.topic.name": "dlq.orders",
            "errors.deadletterqueue.copy.record.enable": "true",
        }
        assert (await shop.api.ask("PATCH", "/v1/groups/packers/configs", settings))[0] < 300
        await shop.send(b"poison")
        _, received = await shop.api.ask(
            "POST", "/v1/groups/packers/receive", {"topics": ["orders"], "wait_ms": 20_000}
        )
        await shop.api.ask("POST", "/v1/groups/packers/acknowledge", {"reject": [received["records"][0]["receipt"]]})
        letters = await shop.api.get("/v1/topics/dlq.orders/partitions/0/records?offset=0&wait_ms=10000")
        assert [letter["value"] for letter in letters["records"]] == ["poison"]
        assert await shop.refusal(b"poison", topic="dlq.orders")


async def test_a_delay_topic_refuses_what_its_target_would(tmp_path: Path) -> None:
    async with shop_with(tmp_path, IDS) as shop:
        later = {"name": "later", "configs": {"sprawl.deliver.to": "orders", "sprawl.deliver.after.ms": "1"}}
        assert (await shop.api.ask("POST", "/v1/topics", later))[0] == 201
        assert not await shop.refusal(framed(await shop.register("orders-value")), topic="later")
        assert "orders-value" in await shop.refusal(b"text", topic="later")


def test_validation_is_refused_where_it_would_not_hold() -> None:
    with raises_code(ErrorCode.INVALID_CONFIG, "confluent.value.schema.validation", "__consumer_offsets"):
        judge(IDS, name="__consumer_offsets")


async def test_new_topics_keep_to_the_limits(tmp_path: Path) -> None:
    async with asked(tmp_path, sprawl_topic_partitions_max="3") as api:
        assert (
            "partitions.max is 3" in (await api.ask("POST", "/v1/topics", {"name": "a", "partitions": 4}))[1]["detail"]
        )
        assert (await api.ask("POST", "/v1/topics", {"name": "a", "partitions": 2}))[0] == 201
        assert "partitions.max is 3" in (await api.ask("POST", "/v1/topics/a/partitions", {"count": 4}))[1]["detail"]
    async with asked(tmp_path / "second", sprawl_topic_replicas_min="2") as api:
        assert "replicas.min is 2" in (await api.ask("POST", "/v1/topics", {"name": "a"}))[1]["detail"]
        assert await Shop(api).register("orders-value"), "the cluster's own topics are exempt"
