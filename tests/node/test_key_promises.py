"""Partitions are not added while keys would move away from records that they must cancel or wait for."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.base.wire.client import ClientError
from tests.features.delays.delay_topics import FAR, delaying, send, waiting
from tests.records.reading.producing import send as send_batch
from tests.server.api.asked import Asked, asked


async def refusal_of_growth(api: Asked, count: int = 3) -> str:
    status, answer = await api.ask("POST", "/v1/topics/orders/partitions", {"count": count})
    if status < 300:
        return ""
    assert answer["error"] == "POLICY_VIOLATION"
    return answer["detail"]


async def read_in_order(api: Asked, start_offset: int, state_epoch: int = 1) -> None:
    assert (await api.ask("PATCH", "/v1/groups/invoices/configs", {"share.key.order.mode": "strict"}))[0] < 300
    services = api.world.built[0]
    partition = (services.image().topics["orders"].id, 0)
    while (await services.shares.states.initialize("invoices", state_epoch, {partition: start_offset}))[partition]:
        await api.get("/v1/topics/orders")


async def order_without_a_topic(api: Asked) -> None:
    settings = {"share.key.order.mode": "strict", "share.auto.offset.reset": "earliest"}
    assert (await api.ask("PATCH", "/v1/groups/invoices/configs", settings))[0] < 300


async def test_records_that_could_not_be_cancelled_keep_the_partitions(tmp_path: Path) -> None:
    async with delaying(tmp_path, "compact") as api:
        await send(api, (b"a", b"reminder", FAR))
        await waiting(api, 1)
        assert "Pending records in later could not be replaced or canceled" in await refusal_of_growth(api)
        await send(api, (b"a", None, FAR))
        await waiting(api, 0)
        assert await refusal_of_growth(api) == ""
        assert (await api.get("/v1/topics/later"))["partitions"] == 3


async def test_waiting_records_without_a_promise_let_the_topic_grow(tmp_path: Path) -> None:
    async with delaying(tmp_path) as api:
        await send(api, (b"a", b"reminder", FAR))
        assert (await api.ask("PATCH", "/v1/groups/elsewhere/configs", {"share.key.order.mode": "strict"}))[0] < 300
        assert await refusal_of_growth(api) == ""


async def test_unfinished_and_delayed_records_of_a_group_with_an_order_keep_the_partitions(tmp_path: Path) -> None:
    async with delaying(tmp_path) as api:
        await api.world.produce("orders", 5)
        await read_in_order(api, 3)
        assert "group invoices uses key ordering, and has 2 " in await refusal_of_growth(api)
        await read_in_order(api, 5, state_epoch=2)
        await waiting(api, 0)
        assert await refusal_of_growth(api, 2) == ""
        await send(api, (b"a", b"reminder", FAR))
        await waiting(api, 1)
        assert "Pending records in later would lose their per-key ordering" in await refusal_of_growth(api)


async def test_a_silent_leader_is_not_taken_for_an_empty_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def silent(*_: object) -> None:
        raise ClientError("no answer")

    async with delaying(tmp_path, "compact") as api:
        monkeypatch.setattr(api.world.built[0].metadata.calls, "ask_node", silent)
        assert "Cannot determine" in await refusal_of_growth(api)


@pytest.mark.long
@pytest.mark.parametrize("has_joined", [False, True])
@pytest.mark.parametrize(
    ("reset", "lag"), [("earliest", 5), ("by_duration:P36500D", 5), ("by_duration:PT0S", 0), ("latest", 0)]
)
async def test_a_group_that_has_not_fetched_yet_keeps_the_partitions(
    tmp_path: Path, reset: str, lag: int, has_joined: bool
) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        records = [{"key": "ada", "value": "order", "timestamp": 1000}] * 5
        assert (await api.ask("POST", "/v1/topics/orders/records", {"records": records}))[0] == 200
        settings = {"share.key.order.mode": "strict", "share.auto.offset.reset": reset}
        assert (await api.ask("PATCH", "/v1/groups/invoices/configs", settings))[0] < 300
        if has_joined:
            await read_in_order(api, -1)
        refusal = await refusal_of_growth(api)
        assert f"has {lag} unfinished records" in refusal if lag else not refusal


async def test_a_group_that_reads_another_topic_lets_the_topic_grow(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        for name in ("orders", "jobs"):
            await api.world.create(name)
            await send_batch(api, name, (b"ada", b"order"))
        await order_without_a_topic(api)
        _, received = await api.ask("POST", "/v1/groups/invoices/receive", {"topics": ["jobs"], "wait_ms": 20_000})
        assert received["records"]
        assert await refusal_of_growth(api) == ""


async def test_a_group_without_a_topic_keeps_only_the_partitions_of_topics_with_keys(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        await send_batch(api, "orders", *[(None, b"order")] * 500)
        await order_without_a_topic(api)
        assert await refusal_of_growth(api, 2) == ""
        await send_batch(api, "orders", (b"ada", b"order"))
        assert "has not subscribed to a topic yet" in await refusal_of_growth(api)


async def test_the_command_in_the_refusal_gives_a_group_its_topic(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        for name in ("orders", "jobs"):
            await api.world.create(name)
        await send_batch(api, "orders", (b"ada", b"order"))
        await order_without_a_topic(api)
        _, *words = (await refusal_of_growth(api)).split("`")[1].replace("TOPIC", "jobs").split()
        where = ["-b", f"127.0.0.1:{api.world.node.addresses[0][2]}", "--timeout", "60"]
        result = await asyncio.to_thread(CliRunner().invoke, cli.app, [*words, *where])
        assert result.exit_code == 0, result.output
        assert await refusal_of_growth(api) == ""
