"""The catalog shows each user the tables that he may read, with the records of the moment."""

from __future__ import annotations

from pathlib import Path
from uuid import UUID

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.features.tables.iceberg.table_store import TableDirectory, location, reader_settings
from sprawl.features.tables.iceberg.topic_table import TopicTable
from sprawl.features.tables.rest_catalog import CatalogError, RestCatalog
from sprawl.tiers.objects.store import ObjectStore
from sprawl_protocol.errors import ApiError, ErrorCode
from tests import unguarded
from tests.features.tables.writing import written
from tools.simulate.objects import Bucket, InMemory


async def test_table_that_is_behind_gets_a_retriable_error(tmp_path: Path) -> None:
    await written([b'{"id": 1}'], tmp_path)

    async def catch_up(name: str) -> None:
        raise ApiError(ErrorCode.REQUEST_TIMED_OUT)

    with pytest.raises(CatalogError) as raised:
        await catalog(tmp_path, ["orders"], catch_up).answer("GET", "namespaces/topics/tables/orders")
    assert raised.value.status == 503


async def test_a_table_has_the_records_of_the_moment_when_a_query_begins(tmp_path: Path) -> None:
    topic, _ = await written([b'{"id": 1}'], tmp_path)

    async def catch_up(name: str) -> None:
        assert name == "orders"
        await written([b'{"id": 2}'], tmp_path, topic=topic)

    found = await catalog(tmp_path, ["orders"], catch_up).answer("GET", "namespaces/topics/tables/orders")
    newest = found["metadata"]["snapshots"][-1]
    assert newest["summary"]["total-records"] == "2"
    assert newest["timestamp-ms"] < 5000, "DuckDB ignores snapshots that are later than its query"
    assert found["metadata-location"].endswith("/topics/orders/metadata/v3.metadata.json")


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("GET", "namespaces/topics/tables/secret", 404),
        ("GET", "namespaces/others/tables", 404),
        ("POST", "namespaces/topics/tables", 403),
        ("DELETE", "namespaces/topics/tables/orders", 403),
        ("GET", "transactions", 404),
    ],
)
async def test_writes_and_tables_of_others_are_refused(tmp_path: Path, method: str, path: str, status: int) -> None:
    with pytest.raises(CatalogError) as refusal:
        await catalog(tmp_path, ["orders"]).answer(method, path)
    assert refusal.value.status == status


async def test_spark_finds_parts_of_tables(tmp_path: Path) -> None:
    """It looks for a table in the namespace `topics.orders` first."""
    with pytest.raises(CatalogError) as missing:
        await catalog(tmp_path, ["snapshots"]).answer("GET", "namespaces/topics%1Forders/tables/snapshots")
    assert missing.value.kind == "NoSuchTableException"


async def test_the_dots_of_a_topic_may_come_as_levels_of_the_namespace(tmp_path: Path) -> None:
    """pyiceberg asks so for `topics.shop.public.users`."""
    dotted = catalog(tmp_path, ["shop.public.users"])
    table = await dotted.answer("GET", "namespaces/topics%1Fshop%1Fpublic/tables/users")
    assert table["metadata"]["location"].endswith("/topics/shop.public.users")


async def test_only_readable_tables_are_listed(tmp_path: Path) -> None:
    found = await catalog(tmp_path, ["orders"]).answer("GET", "namespaces/topics/tables")
    assert found == {"identifiers": [{"namespace": ["topics"], "name": "orders"}]}


async def test_namespaces_have_none_below_them(tmp_path: Path) -> None:
    found = catalog(tmp_path, [])
    assert await found.answer("GET", "namespaces") == {"namespaces": [["topics"], ["invalid"]]}
    assert await found.answer("GET", "namespaces", "parent=topics&pageToken=") == {"namespaces": []}
    with pytest.raises(CatalogError):
        await found.answer("GET", "namespaces", "parent=others")


async def _nothing(topic: str) -> None: ...


async def no_settings() -> dict[str, str]:
    return {}


def catalog(lake: Path, readable: list[str], catch_up=_nothing) -> RestCatalog:
    runtime = RealRuntime()

    async def table(topic: str) -> TopicTable:
        store = TableDirectory(str(lake), runtime)
        return await unguarded.lake(store, location(store.url), runtime).open(topic, UUID(int=7))

    return RestCatalog(table, readable, readable.__contains__, catch_up, lambda: 5000, no_settings)


@pytest.mark.parametrize(
    ("endpoint", "expected"),
    [
        ("http://127.0.0.1:9000", {"s3.endpoint": "http://127.0.0.1:9000", "s3.path-style-access": "true"}),
        ("https://s3.eu-central-1.amazonaws.com", {}),
    ],
)
async def test_readers_are_told_where_the_bucket_is(endpoint: str, expected: dict[str, str]) -> None:
    runtime = RealRuntime()
    backend = InMemory(Bucket(), runtime)

    async def place() -> tuple[str, str]:
        return endpoint, "eu-central-1"

    backend.place = place  # type: ignore[attr-defined]
    region = {"s3.region": "eu-central-1", "client.region": "eu-central-1"}
    assert await reader_settings(ObjectStore(backend, runtime)) == {**region, **expected}
    runtime.close()
