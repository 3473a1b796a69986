"""The console gets a query for each table, which can be copied as it is."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from uuid import UUID

from msgspec import to_builtins

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.tables import SNAPSHOT_ADVICE
from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime.real import RealRuntime
from sprawl.features.tables.iceberg.table_store import TableDirectory
from sprawl.features.tables.iceberg.topic_table import TopicTable
from sprawl.features.tables.routes import TableRoutes
from sprawl.operations.http.declarations import ApiCall
from tests import unguarded
from tests.features.sql.topics import TimedTopic
from tests.features.tables.readers import duck
from tests.features.tables.rows import write
from tests.features.tables.writing import written


async def answer(lake: Path, mode: str, key_format: str = "auto") -> dict[str, Any]:
    runtime = RealRuntime()

    async def table(topic: str) -> TopicTable:
        return await unguarded.lake(TableDirectory(str(lake), runtime), str(lake), runtime).open(topic, UUID(int=7))

    services = SimpleNamespace(
        image=lambda: None,
        settings=SimpleNamespace(
            topic=lambda image, name: TopicConfig.of({"sprawl.table.mode": mode, "sprawl.key.format": key_format})
        ),
        present=lambda: BrokerConfig.of({}),
        feature=lambda _: SimpleNamespace(service=SimpleNamespace(table=table)),
    )
    cluster = SimpleNamespace(services=services, visible=SimpleNamespace(one=lambda caller, name: None))
    cluster.readers = SimpleNamespace(sees_all=lambda caller, name: False)
    routes = TableRoutes(cast(Any, cluster))
    return to_builtins(await routes.get_topic_table(ApiCall(cast(Any, None)), "orders"))


async def test_the_query_of_a_table_runs_in_duckdb(tmp_path: Path) -> None:
    lake = tmp_path / "it's a lake"
    await written([b'{"id": 7}', b'{"id": 8}'], lake)
    found = await answer(lake, "auto")
    assert (found["rows"], found["files"]) == (2, 1)
    assert sorted(duck().execute(found["query"]).fetchall()) == [(0, 7), (1, 8)]


async def test_status_reports_a_changed_key_with_its_remedy(tmp_path: Path) -> None:
    topic = TimedTopic([])
    for key in (b'{"id":1}', b'{"customer_id":1}'):
        topic.partitions[0].append([b'{"n": 1}'], key=key)
    await write(topic, tmp_path)
    [problem] = (await answer(tmp_path, "upsert"))["problems"]
    assert "from (id number) to (customer_id number)" in problem, "the offsets decide if the timestamps are equal"
    assert SNAPSHOT_ADVICE in problem
    assert (await answer(tmp_path, "upsert", key_format="json"))["problems"] == [], "also without a new commit"


async def test_a_topic_without_a_table_has_no_query(tmp_path: Path) -> None:
    assert await answer(tmp_path, "off") == {
        "mode": "off",
        "location": None,
        "rows": None,
        "files": None,
        "query": None,
        "rest": None,
    }


async def test_values_that_have_no_place_in_their_column_are_counted_by_field(tmp_path: Path) -> None:
    topic, _ = await written([b'{"price": 1, "who": {"age": 5}}'] * 3, tmp_path)
    await written([b'{"price": "n/a", "who": {"age": "?"}}', b'{"price": "none"}'], tmp_path, topic=topic)
    assert (await answer(tmp_path, "auto"))["rest"] == [
        {"field": "price", "values": 2},
        {"field": "who.age", "values": 1},
    ]
