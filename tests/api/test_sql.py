"""Any user asks the topics that he may read."""

from __future__ import annotations

from pathlib import Path

from tests.api.asked import RESTRICTED, Asked, asked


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
        status, found = await api.ask("POST", "/v1/sql", {"query": "show tables;"})
        assert (status, found["rows"]) == (200, [["orders-v1"]])
        status, found = await api.ask("POST", "/v1/sql", {"query": 'FROM "orders-v1"', "rows": 1})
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
        assert found["notes"][0].endswith("; fields that you may not see are hidden.")
        status, found = await api.ask("POST", "/v1/sql", {"query": "SELECT card::INT FROM customers"})
        assert (status, "41" in found["detail"]) == (400, False)
