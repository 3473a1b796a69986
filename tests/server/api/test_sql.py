"""Any user asks the topics that he may read."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl.features.tables.feature import TablesFeature
from sprawl.records.schemas.compiled import CompiledSchemas
from sprawl.records.schemas.errors import UnknownSchema
from tests.server.api.asked import RESTRICTED, Asked, asked
from tests.server.api.keyed_records import keyed

pytestmark = pytest.mark.long


async def produced(api: Asked, topic: str, *values: str) -> None:
    await api.world.create(topic)
    records = [{"value": each} for each in values]
    assert (await api.ask("POST", f"/v1/topics/{topic}/records", {"records": records}))[0] == 200


async def test_topics_are_tables_of_a_query(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await produced(api, "orders-v1", '{"id": 1, "amount": 12}', '{"id": 2, "amount": 0.5}')
        status, found = await api.ask("POST", "/v1/sql", {"query": "SELECT sum(amount) AS total FROM orders-v1"})
        assert (status, found["columns"], found["rows"]) == (200, [{"name": "total", "type": "DOUBLE"}], [[12.5]])
        assert found["notes"] == ["orders-v1: all 2 records."]
        status, found = await api.ask("POST", "/v1/sql", {"query": "-- all of them\nshow tables;"})
        assert (status, found["rows"]) == (200, [["orders-v1"]])
        status, found = await api.ask("POST", "/v1/sql", {"query": 'FROM "orders-v1"', "rows": 1})
        assert (status, "more than 1 rows" in found["detail"]) == (422, True)
        status, found = await api.ask("POST", "/v1/sql", {"query": 'FROM "orders-v1"', "rows": 1, "partial": True})
        assert (len(found["rows"]), found["more_rows"]) == (1, True)
        status, found = await api.ask("POST", "/v1/sql", {"query": "SELECT 1\nFROM orders_v1"})
        assert status == 400
        assert 'does not exist!\nDid you mean the topic "orders-v1"?\n\nLINE 2' in found["detail"]


async def test_a_topic_that_the_caller_may_not_read_is_refused(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await produced(api, "salaries", '{"amount": 12}')
        await api.allow("User:ann", "salaries", "read")
        status, found = await api.ask("POST", "/v1/sql", {"query": "FROM salaries"})
        assert (status, "does not exist" in found["detail"]) == (400, True)


async def test_hidden_fields_are_hidden_before_the_query_begins(tmp_path: Path) -> None:
    async with asked(
        tmp_path, **RESTRICTED, sprawl_masked_fields="customers:value.card,customers:headers.token"
    ) as api:
        await produced(api, "customers", '{"name": "Ada", "card": 41}', '{"name": "Bob", "card": 42}', "41 as text")
        await api.allow("User:ann", "customers", "alter")
        await api.allow("User:*", "customers", "read")
        query = "SELECT name, card, decode(kafka.value) FROM customers WHERE card > '5' OR name IS NULL ORDER BY 1"
        status, found = await api.ask("POST", "/v1/sql", {"query": query})
        assert status == 200, found
        assert (status, found["rows"]) == (200, [["Ada", "•••", None], ["Bob", "•••", None], [None, None, "•••"]])
        assert found["notes"][0].endswith("; masked fields are hidden.")
        status, found = await api.ask("POST", "/v1/sql", {"query": "SELECT card::INT FROM customers"})
        assert (status, "41" in found["detail"]) == (400, False)


async def test_a_join_with_the_latest_records_counts_each_key_once(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.ask(
            "POST",
            "/v1/topics",
            {"name": "shop.customers-v1", "partitions": 2, "configs": {"cleanup.policy": "compact"}},
        )
        await api.world.create("orders")
        await keyed(api, "shop.customers-v1", ("moved", {"city": "Rome"}), partition=1, timestamp=1)
        await keyed(
            api, "shop.customers-v1", ("ö", {"city": "Ulm"}), ("gone", {"city": "Ulm"}), partition=0, timestamp=9
        )
        await keyed(
            api,
            "shop.customers-v1",
            ("ö", {"city": "Bonn"}),
            ("gone", None),
            ("moved", {"city": "Oslo"}),
            partition=0,
            timestamp=5,
        )
        await keyed(api, "orders", *((None, {"who": who}) for who in ("ö", "gone", "moved")))
        join = "SELECT who, city FROM orders JOIN {} c ON who = decode(c.kafka.key) ORDER BY 1"
        _, answer = await api.ask("POST", "/v1/sql", {"query": join.format("latest(shop.customers-v1)")})
        assert answer["rows"] == [["moved", "Oslo"], ["ö", "Bonn"]]
        assert [topic["warnings"] for topic in answer["topics"]] == [[], []]
        _, answer = await api.ask("POST", "/v1/sql", {"query": join.format("shop.customers-v1")})
        assert "the join includes old versions of each key" in answer["notes"][1]
        query = "SELECT city FROM latest('shop.customers-v1') WHERE kafka.key = 'ö'"
        assert (await api.ask("POST", "/v1/sql", {"query": query}))[1]["rows"] == [["Bonn"]]


async def test_a_key_is_found_beyond_the_limit_of_records(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("customers", partitions=3)
        await keyed(api, "customers", ("Björn", {"n": 1}), ("Björn2", {"n": 2}))
        await keyed(api, "customers", *((f"c{at}", {"n": 3}) for at in range(900)))
        query = "SELECT n FROM customers WHERE kafka.key = 'Björn'"
        _, answer = await api.ask("POST", "/v1/sql", {"query": query, "records": 200})
        assert (answer["rows"], answer["notes"]) == ([[1]], ["customers: all 1 record with the key."])


async def test_text_compared_with_encoded_keys_gets_a_warning(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def newest(_, subject, at_present=False):
        if subject != ("encoded", "key"):
            raise UnknownSchema(subject)
        return 1

    monkeypatch.setattr(CompiledSchemas, "newest", newest)
    async with asked(tmp_path) as api:
        for topic in ("plain", "encoded"):
            await api.world.create(topic)
            _, answer = await api.ask("POST", "/v1/sql", {"query": f"FROM {topic} WHERE kafka.key = 'c77'"})
            assert ("keys with a schema" in answer["notes"][0]) == (topic == "encoded")


async def test_dead_letters_in_a_table_hide_what_their_origin_hides(tmp_path: Path) -> None:
    async with asked(
        tmp_path, **RESTRICTED, sprawl_masked_fields="pay:value.card", sprawl_table_url=f"file://{tmp_path}/tables"
    ) as api:
        await api.ask("POST", "/v1/topics", {"name": "letters", "configs": {"sprawl.table.mode": "auto"}})
        await api.allow("User:ann", "pay", "alter")
        await keyed(api, "letters", (None, {"card": 41}), headers=[{"name": "__connect.errors.topic", "value": "pay"}])
        tables = await api.world.built[0].feature(TablesFeature).begun()
        while not (await (await tables.table("letters")).rows.newest()).rows:
            await tables.catch_up("letters")
        _, answer = await api.ask("POST", "/v1/sql", {"query": "SELECT card FROM letters"})
        assert (answer["rows"], answer["topics"][0]["table_rows"]) == ([["•••"]], None)


async def test_only_a_requested_sample_omits_records(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.features.sql.topic_reading._FIRST_RECORDS", 200)
    query = {"query": "SELECT sum(n) FROM payments"}
    async with asked(tmp_path) as api:
        await api.world.create("payments")
        await keyed(api, "payments", *[(None, {"n": 1})] * 900)
        _, answer = await api.ask("POST", "/v1/sql", query)
        assert (answer["rows"], answer["topics"][0]["sample"]) == ([[900]], False)
        _, answer = await api.ask("POST", "/v1/sql", {**query, "records": 200})
        assert (answer["topics"][0]["sample"], answer["topics"][0]["partial"]) == (True, False)
        assert "a sample of the newest" in answer["notes"][0]

        monkeypatch.setattr("sprawl.features.sql.topic_reading._READ_SECONDS", 0)
        status, problem = await api.ask("POST", "/v1/sql", query)
        assert (status, "reading takes longer" in problem["detail"]) == (422, True)
        _, answer = await api.ask("POST", "/v1/sql", {**query, "partial": True})
        assert (answer["topics"][0]["sample"], answer["topics"][0]["partial"]) == (False, True)


async def test_query_fails_if_it_ignores_values_that_fit_no_column(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await produced(api, "mixed", *['{"id": 1, "who": {"age": 1, "name": "a"}}'] * 3, '{"who": {"age": "old"}}')
        await produced(api, "broken", '{"n": 1}', '{"n": 9,}')
        for query, expected in {
            "SELECT sum(who.age) FROM mixed": 422,
            'SELECT sum(m."WHO".age) FROM (SELECT * FROM mixed) m': 422,
            "SELECT who FROM mixed": 422,
            "SELECT max(COLUMNS('w.*')) FROM mixed": 422,
            "SELECT sum(id), max(who.name) FROM mixed": 200,
            "SELECT sum(who.age) FROM mixed WHERE rest IS NULL": 200,
            "FROM mixed": 200,
            "SELECT sum(n) FROM broken": 422,
            "SELECT sum(n) FROM broken WHERE kafka.value IS NULL": 200,
            "SELECT count(*) FROM broken": 200,
        }.items():
            assert (await api.ask("POST", "/v1/sql", {"query": query, "records": 1000}))[0] == expected, query


async def test_a_node_with_old_rights_answers_no_query(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await produced(api, "salaries", '{"amount": 12}')
        api.world.watch.services.metadata.old_rights.begin([])
        status, found = await api.ask("POST", "/v1/sql", {"query": "FROM salaries"})
        assert (status, "its ACLs may be stale" in found["detail"]) == (503, True)
