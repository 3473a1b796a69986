"""The API of one node asked for what another one leads, and the HTTP side as a process puts it together."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from sprawl import __version__
from sprawl.admin.session import Session, Target
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.reporting.http import HttpRequest
from sprawl.base.reporting.node_load import LoopUse
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.client import ClientError
from sprawl.node.node import BrokerNode
from sprawl.operations.groups.seeking import seek
from sprawl.operations.http import asking
from sprawl.server.api.front import HttpFront
from sprawl.server.api.service import ApiService
from sprawl.server.data_directory import prepare
from sprawl.server.features import INSTALLED_FEATURES
from sprawl.server.http_operations import operations_of
from sprawl.server.http_server import HttpServer
from tests.node.collectors.watched import watched
from tests.server.api.asked import Asked

SECRET = b"c2VjcmV0IG9mIGEgY2x1c3RlciBpbiBhIHRlc3Q=\n"
CLUSTER_ID = "4L6g3nShT-eMCtK--X86sw"


@asynccontextmanager
async def two(directory: Path, routing: str = "direct", *, asked: int = 1) -> AsyncIterator[Asked]:
    """Yields the API of one of two nodes."""
    for number in (1, 2):
        prepare(
            BrokerConfig.of({"log.dirs": str(directory / str(number) / "data"), "node.id": str(number)}),
            CLUSTER_ID,
            SECRET,
        )
    async with watched(directory / "1", node_id="1", sprawl_routing=routing) as first:
        seeds = f"127.0.0.1:{first.node.addresses[0][2]}"
        async with watched(directory / "2", node_id="2", sprawl_seeds=seeds, sprawl_routing=routing) as second:
            node = first if asked == 1 else second
            service = ApiService(__version__)
            operations = list(operations_of(*node.built, node.runtime))
            service.set_operations(operations)
            yield Asked(HttpFront(service, local=True), operations, node)


async def test_the_second_node_asks_the_true_leaders(tmp_path: Path, routing: str) -> None:
    """Behind one address, clients see node 1 as the leader of all partitions."""
    async with asyncio.timeout(60), two(tmp_path, routing, asked=2) as api:
        await api.world.create("orders", 8)
        assert {row["leader"] for row in await api.get("/v1/topics/orders/partitions")} == {1, 2}
        records = [{"value": "v", "partition": partition} for partition in range(8)]
        assert (await api.ask("POST", "/v1/topics/orders/records", {"records": records}))[0] == 200
        session = Session(api.world.client, Target((), 60.0), api.world.runtime)
        await session.with_retries(lambda: seek(session, "billing", {("orders", index): 0 for index in range(8)}))
        await session.close()
        assert [row["lag"] for row in await api.get("/v1/groups/billing/lag")] == [1] * 8
        status, plan = await api.ask("POST", "/v1/groups/billing/seek", {"to": "latest"})
        assert (status, [row["new_offset"] for row in plan]) == (200, [1] * 8)
        assert [group["id"] for group in await api.get("/v1/groups")] == ["billing"]


async def test_any_node_answers_for_the_others(tmp_path: Path, routing: str) -> None:
    async with two(tmp_path, routing) as api:
        async with asyncio.timeout(60):
            while sum(each["state"] != "fenced" for each in await api.get("/v1/brokers")) < 2:
                await asyncio.sleep(0.05)
            while [broker["version"] for broker in await api.get("/v1/brokers")] != [__version__] * 2:
                await asyncio.sleep(0.05)
            assert (await api.ask("POST", "/v1/topics", {"name": "orders", "partitions": 8}))[0] == 201
            leaders = {each["id"]: each["leader"] for each in await api.get("/v1/topics/orders/partitions")}
            assert set(leaders.values()) == {1, 2}, "or there is nothing to pass on"
            for partition in leaders:
                given = {"records": [{"value": str(partition), "partition": partition}]}
                status, placed = await api.ask("POST", "/v1/topics/orders/records", given)
                assert (status, placed) == (200, [{"partition": partition, "offset": 0}]), leaders
                read = await api.get(f"/v1/topics/orders/partitions/{partition}/records")
                assert [each["value"] for each in read["records"]] == [str(partition)]
                [segment] = await api.get(f"/v1/topics/orders/partitions/{partition}/segments")
                assert (segment["id"], segment["end_offset"], segment["tier"]) == (0, 1, "disk")
                assert segment["active"] and segment["bytes"] > 0
            assert {each.get("next_offset") for each in await api.get("/v1/topics/orders/partitions")} == {1}
            assert await api.get("/v1/groups") == []
            for wrong in ("orders/partitions/8", "nothing/partitions/0"):
                assert (await api.ask("GET", f"/v1/topics/{wrong}/segments"))[0] == 404


async def test_answers_name_the_broker_whose_part_they_lack(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with two(tmp_path) as api:
        async with asyncio.timeout(60):
            while [each["state"] for each in await api.get("/v1/brokers")] != ["active", "active"]:
                await asyncio.sleep(0.05)
        assert (await api.ask("POST", "/v1/topics", {"name": "orders", "partitions": 8}))[0] == 201

        async def hangs(node: int, *_: object, **__: object) -> None:
            raise ClientError(f"node {node}: no answer")

        monkeypatch.setattr(api.world.built[0].peers, "request", hangs)
        monkeypatch.setattr(asking, "_SILENCE_KEPT", 0.0)
        assert [each["state"] for each in await api.get("/v1/brokers")] == ["active", "silent"]
        for path in ("/v1/topic-activity", "/v1/groups", "/v1/lags", "/v1/alerts", "/v1/quotas/use"):
            query = "of=cluster" if path == "/v1/alerts" else ""
            request = HttpRequest("GET", path, query, {"host": "localhost:9644"}, b"", "127.0.0.1")
            page = await api.service.answer(request)
            assert ("Silent-Brokers", "2") in page.headers, path
        [orders] = await api.get("/v1/topic-activity?search=orders")
        assert (orders["records"], orders["bytes"], orders["bytes_in"]) == (None, None, None), "unknown is not 0"


async def test_the_http_side_answers_once_the_node_serves(tmp_path: Path) -> None:
    config = BrokerConfig.of(
        {
            "listeners": "PLAINTEXT://127.0.0.1:0",
            "log.dirs": str(tmp_path / "data"),
            "sprawl.http.listener": "127.0.0.1:9644",
        }
    )
    runtime = RealRuntime()
    node = BrokerNode(config, runtime, INSTALLED_FEATURES)
    side = HttpServer(node, config, runtime, LoopUse, {})
    server = StatusServer(runtime, {}, side.front)
    port = await server.start("127.0.0.1", 0)

    async def get(path: str) -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(f"GET {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n\r\n".encode())
        try:
            return await asyncio.wait_for(reader.read(), 60)
        finally:
            writer.close()

    try:
        assert (await get("/v1/cluster")).startswith(b"HTTP/1.1 503")
        await node.start()
        for path in ("/schemas/ids/1", "/v1/schema-registry/schemas/ids/1"):
            assert (await get(path)).startswith(b"HTTP/1.1 503"), "a starting node must not deny that a schema exists"
        await side.start()
        assert (await get("/schemas/ids/1")).startswith(b"HTTP/1.1 404")
        answer = await get("/v1/cluster")
        assert answer.startswith(b"HTTP/1.1 200")
        assert json.loads(answer.partition(b"\r\n\r\n")[2])["brokers"] == 1
    finally:
        await side.stop()
        await node.stop()
        await server.stop()


async def test_an_invalid_address_of_a_webhook_is_refused_at_the_start(tmp_path: Path) -> None:
    config = BrokerConfig.of({"log.dirs": str(tmp_path), "sprawl.alerts.webhook.url": "somewhere"})
    side = HttpServer(BrokerNode(config, RealRuntime(), INSTALLED_FEATURES), config, RealRuntime(), LoopUse, {})
    assert side.service is None, "no status page was asked for"
    with pytest.raises(ConfigError, match=r"sprawl\.alerts\.webhook\.url"):
        side.watch_start(lambda: "starting")


async def test_http_api_accepts_any_host_header_if_not_bound_to_loopback() -> None:
    service = HttpFront(ApiService(__version__), local=False)
    page = await service.answer(HttpRequest("GET", "/v1/topics", headers={"host": "broker.example:9644"}))
    assert page.status == 503, "it is starting; nothing is said of the name"
