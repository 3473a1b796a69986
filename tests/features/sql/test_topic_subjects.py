"""Validation, SQL, tables, masks, HTTP and commands find the subject of a topic, however its schemas are named."""

import json
from uuid import UUID

import pytest

from sprawl.base.config.validation import SubjectStrategy
from sprawl.features.tables.feature import TablesFeature
from sprawl.features.tables.writer.known_schemas import SchemaVersions
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.record_schemas import RecordSchemas
from sprawl.records.schemas.framing import RecordPart, SchemaName
from sprawl.records.schemas.settings import registry_settings
from tests.features.validation.shop import CONTENT, JSON, framed, shop_with
from tests.records.schemas.simulated_registry import ADDRESS, SimulatedRegistry, play

OLD = json.dumps({"type": "record", "name": "shop.Order", "fields": [{"name": "amount", "type": "int"}]})
NEW = OLD.replace('"name": "amount"', '"name": "total", "aliases": ["amount"]')
OTHER = OLD.replace('"int"}', '"int"}, {"name": "note", "type": "string", "default": ""}')
STRATEGY = "confluent.value.subject.name.strategy"


async def associate(shop, subject, part="value"):
    """Writes the record that a link copies from Confluent's registry."""
    await shop.register("creates-the-topic", '"null"')
    place = {
        "resourceName": "orders",
        "resourceNamespace": "old-cluster",
        "resourceType": "topic",
        "associationType": part,
        "subject": subject,
    }
    key = json.dumps({"keytype": "ASSOC", "tenant": "default", **place, "magic": 0}).encode()
    assert not await shop.refusal(json.dumps(place).encode(), key=key, topic="_schemas")


async def send_by_guid(shop, subject, version, data):
    guid = UUID((await shop.registry("GET", f"/subjects/{subject}/versions/{version}"))["guid"])
    return await shop.refusal(data, headers=[("__value_schema_id", b"\1" + guid.bytes)])


async def total(shop):
    status, answer = await shop.api.ask("POST", "/v1/sql", {"query": "SELECT sum(total) FROM orders"})
    assert status == 200, answer
    return answer["rows"][0][0]


@pytest.mark.long
@pytest.mark.parametrize("by_guid", [False, True], ids=["id", "guid"])
@pytest.mark.parametrize("subject", ["orders-value", "shop.Order", "orders-shop.Order", "purchases", ":.eu:shop.Order"])
async def test_sql_sums_a_renamed_field_of_any_subject(tmp_path, subject, by_guid):
    """Other subjects have the first version, too, and go on in another way."""
    async with shop_with(tmp_path, {}) as shop:
        if subject.startswith(":") and not by_guid:
            await associate(shop, subject)  # an id alone does not tell its context
        for version, text in enumerate((OLD, NEW), 1):
            number = await shop.register(subject, text)
            assert not await (
                send_by_guid(shop, subject, version, b"\6") if by_guid else shop.refusal(framed(number, b"\6"))
            )
        for other in sorted({"archive-value", "orders-eu-value", "orders-key", "orders-value"} - {subject}):
            await shop.register(other, OLD)
            await shop.register(other, OTHER)
        assert await total(shop) == 6


@pytest.mark.long
@pytest.mark.parametrize("named_by", ["association", "strategy", "alias"])
async def test_old_records_follow_the_subject_that_the_topic_names(tmp_path, named_by):
    subject = "shop.Order" if named_by == "strategy" else "purchases"
    async with shop_with(tmp_path, {STRATEGY: "RecordNameStrategy"} if named_by == "strategy" else {}) as shop:
        await shop.send(framed(await shop.register("archive" if named_by == "alias" else "orders-value", OLD), b"\6"))
        await shop.register(subject, OLD)
        await shop.register(subject, NEW)
        if named_by == "association":
            await associate(shop, subject)
        elif named_by == "alias":
            await shop.registry("PUT", "/config/orders-value", {"alias": subject})
        assert await total(shop) == 3


@pytest.mark.long
@pytest.mark.parametrize("subjects", [("orders-value", "shop.Order"), ("shop.Order", "orders-value")])
async def test_table_follows_a_type_that_moves_to_another_subject(tmp_path, subjects):
    async with shop_with(tmp_path, {"sprawl.table.mode": "auto", "sprawl.table.target.lag.ms": "1000"}) as shop:
        await shop.send(framed(await shop.register(subjects[0], OLD), b"\6"))
        await (await shop.api.world.built[0].feature(TablesFeature).begun()).catch_up_here("orders")
        await shop.send(framed(await shop.register(subjects[1], NEW), b"\6"))
        assert await total(shop) == 6


@pytest.mark.parametrize("strategy", list(SubjectStrategy))
async def test_validation_takes_the_associated_subjects_of_keys_and_values(tmp_path, strategy):
    async with shop_with(tmp_path, {**CONTENT, "confluent.key.schema.validation": "true", STRATEGY: strategy}) as shop:
        value, key = framed(await shop.register("purchases", OLD)), framed(await shop.register("numbers", '"int"'))
        assert await shop.refusal(value)
        await associate(shop, "purchases")
        assert not await shop.refusal(value)
        assert not await send_by_guid(shop, "purchases", 1, b"\2")
        assert "subject purchases" in await shop.refusal(value + b"more")
        assert await shop.refusal(value, key=key)
        await associate(shop, "numbers", "key")
        assert not await shop.refusal(value, key=key)
        assert await shop.refusal(key) and await shop.refusal(value, key=value)


async def test_plain_json_and_the_console_use_the_associated_subject(tmp_path):
    async with shop_with(tmp_path, CONTENT) as shop:
        await associate(shop, "purchases")
        usual = await shop.register("orders-value", OLD)
        await shop.register("purchases", JSON, "JSON")
        assert not await shop.refusal(b'{"price": 1}', framed(usual)), "older serializers know no associations"
        assert "subject purchases" in await shop.refusal(b"{}")
        [schema] = await shop.api.get("/v1/topics/orders/schemas")
        assert (schema["subject"], schema["format"]) == ("purchases", "JSON")


async def test_records_are_decoded_in_the_context_of_the_association(tmp_path):
    async with shop_with(tmp_path, {}) as shop:
        await associate(shop, ":.eu:purchases")
        number = await shop.register(":.eu:purchases", OLD)
        assert (await shop.registry("GET", f"/schemas/ids/{number}"))["schema"] == '"null"'
        record = {"value": {"schema": str(number), "text": '{"amount": 3}'}}
        assert (await shop.api.ask("POST", "/v1/topics/orders/records", {"records": [record]}))[0] == 200
        schemas = shop.api.world.built[0].registry.record_schemas()
        [known] = await SchemaVersions(schemas, "orders", SubjectStrategy.TOPIC).news([str(number)])
        assert "amount" in known.text


@pytest.mark.parametrize(
    ("associations", "number"),
    [
        ([{"subject": "purchases"}], 2),
        ([{"subject": "purchases"}, {"subject": "sales"}], 1),
        (403, 1),
        (404, 1),
        (501, 1),
    ],
)
def test_commands_encode_by_the_topics_subject_of_any_registry(associations, number):
    answers = {"/associations/resources/-/orders": associations}
    for known, subject in enumerate(("orders-value", "purchases"), 1):
        answers[f"/schemas/ids/{known}"] = answers[f"/subjects/{subject}/versions/latest"] = {
            "schema": OLD,
            "id": known,
        }

    async def story(runtime):
        schemas = RecordSchemas(registry_settings({"schema.registry.url": ADDRESS}), runtime, 5)
        line = await schemas.encode(
            "orders", RecordLine(None, b'{"amount": 1}'), {RecordPart.VALUE: SchemaName("topic")}
        )
        assert line.value == framed(number)

    play(SimulatedRegistry(answers), story)
