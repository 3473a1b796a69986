"""Records that are deleted, and groups that are moved or deleted, are events, even on a single node without logins."""

from __future__ import annotations

import asyncio
from pathlib import Path

from sprawl.admin.session import Session, Target
from sprawl.broker.events.event_log import LOSSES
from sprawl.operations.groups.groups import delete_groups
from sprawl.operations.groups.seeking import forget_topics
from sprawl.operations.topics.topics import trim
from tests.server.api.asked import asked


async def test_what_clients_delete_or_move_is_an_event(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        await api.world.produce("orders", 7)
        await api.world.coordinated("billing")
        for offset in (3, 5):
            await api.world.commit("billing", "orders", offset)  # as a consumer that chooses its partitions
        session = Session(api.world.client, Target((), 60.0), api.world.runtime)
        assert (await api.ask("POST", "/v1/groups/billing/seek", {"to": "latest"}))[0] == 200
        await api.world.commit("billing", "orders", 2)
        await trim(session, "orders", None, None, execute=True)
        await forget_topics(session, ["billing"], ["orders"])
        await api.world.commit("billing", "orders", 2)
        await delete_groups(session, ["billing"])
        async with asyncio.timeout(30):
            while len(events := [each for each in await api.get("/v1/events") if each["kind"] in LOSSES]) < 5:
                await asyncio.sleep(0.05)
    assert [(each["kind"], each["names"]) for each in events] == [
        ("offsets-moved", ["billing: orders-0 from offset 5 to 7"]),
        ("offsets-moved", ["billing: orders-0 from offset 7 to 2"]),
        ("records-deleted", ["orders-0 before offset 7"]),
        ("offsets-deleted", ["billing: orders-0"]),
        ("groups-deleted", ["billing"]),
    ]
    assert events[0]["reason"] == "requested by User:ANONYMOUS"
