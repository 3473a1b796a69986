"""A node notes what it does to consumers, tells their fetch positions, and stores the histories of groups."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import patch

import pytest

from sprawl.base.contract.calls import NodeAnswers
from sprawl.base.contract.client_facts import CLIENT_FACTS, ClientFactKind, ClientFactsQuery
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.verdicts import VerdictKind
from sprawl.broker.groups.history import HistoryRecord
from sprawl.broker.groups.records import decode
from sprawl_protocol import messages as m
from tests.server.api.asked import RESTRICTED, Asked, asked
from tests.server.api.group_members import ConsumerMember, behind, deny


async def fetch(api: Asked, offset: int, session_id: int = 0, epoch: int = -1) -> int:
    place = m.FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1000)
    topics = [m.FetchTopic(topic="orders", partitions=[place])]
    request = m.FetchRequest(topics=topics, session_id=session_id, session_epoch=epoch)
    return (await api.world.client.request(request, expect=m.FetchResponse, version=11)).session_id


async def test_denials_and_refused_commits_are_noted(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await behind(api, 2)
        await ConsumerMember(api).join()
        with pytest.raises(AssertionError):
            await api.world.commit("billing", "orders", 3)
        await deny(api, "topic", "orders", "read")
        await fetch(api, 2)
        facts = [entry.fact for entry in api.world.built[0].metadata.client_counters.facts()]
        assert [(fact.kind, fact.group, fact.topic) for fact in facts] == [
            (ClientFactKind.COMMIT_REFUSED, "billing", ""),
            (ClientFactKind.DENIED, "", "orders"),
        ]


@pytest.mark.parametrize("has_session", [False, True])
async def test_a_consumer_that_keeps_going_back_stands_at_that_offset(tmp_path: Path, has_session: bool) -> None:
    async with asked(tmp_path) as api:
        await behind(api, 2)
        services = api.world.built[0]
        query = ClientFactsQuery(list(services.groups.service.coordinator.activity.take_committers()["billing"]))
        session_id, positions = 0, []
        for epoch, offset in enumerate([4, 10] * 4):
            session_id = await fetch(api, offset, session_id, epoch if has_session else -1)
            answer = await services.metadata.calls.ask_node(services.identity.node_id, CLIENT_FACTS, query)
            positions += [(position.offset, position.is_repeated) for position in answer.positions]
        assert positions == [(4, False), (10, False)] * 3 + [(4, True)] * 2


async def test_a_history_is_in_snapshots_and_goes_with_its_group(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await behind(api, 2)
        await api.world.watch.measure()
        await api.world.commit("billing", "orders", 3)  # is written behind the history
        shard = api.world.built[0].groups.service.coordinator.shard_of("billing")
        assert HistoryRecord in {type(decode(*record)) for chunk in shard.snapshot() for record in chunk}
        assert not await shard.delete_groups(["billing"])
        assert shard.history("billing") is None


async def test_a_share_group_that_gives_up_records_warns_unless_its_limit_is_off(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:

        async def configure(settings: dict[str, str]) -> None:
            assert (await api.ask("PATCH", "/v1/groups/mail/configs", settings))[0] == 204

        await api.world.create("orders")
        await api.world.produce("orders", 10)
        await configure({"share.auto.offset.reset": "earliest", "share.delivery.count.limit": "2"})
        released = 0
        while released < 20:
            _, answer = await api.ask("POST", "/v1/groups/mail/receive", {"topics": ["orders"], "wait_ms": 20_000})
            receipts = [record["receipt"] for record in answer["records"]]
            assert receipts
            await api.ask("POST", "/v1/groups/mail/acknowledge", {"release": receipts})
            released += len(receipts)
        for limit_ms, limit, level in (("60000", 60, Level.WARNING), ("-1", None, Level.ADVICE)):
            await configure({"sprawl.max.delay.ms": limit_ms})
            await api.world.watch.measure()
            (verdict,) = api.world.watch.health.verdicts
            assert (verdict.kind, verdict.limit_seconds, verdict.level) == (VerdictKind.RECORDS_DROPPED, limit, level)
        with patch.object(api.world.built[0].metadata.calls, "ask", return_value=NodeAnswers({}, [1])):
            await api.world.watch.measure()
        assert api.world.watch.health.verdicts[0].kind is VerdictKind.RECORDS_DROPPED, "one late answer changes nothing"


async def test_a_share_group_that_rejects_records_is_diagnosed_with_its_dead_letters(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        assert (await api.ask("POST", "/v1/queues", {"name": "mail"}))[0] == 200
        await api.world.produce("mail", 12)
        rejected = 0
        while rejected < 12:
            _, answer = await api.ask("POST", "/v1/groups/mail/receive", {"topics": ["mail"], "wait_ms": 20_000})
            receipts = [record["receipt"] for record in answer["records"]]
            assert receipts
            await api.ask("POST", "/v1/groups/mail/acknowledge", {"reject": receipts})
            rejected += len(receipts)
        await api.world.watch.measure()
        (verdict,) = (verdict for verdict in api.world.watch.health.verdicts if verdict.group == "mail")
        assert (verdict.kind, verdict.step) == (
            VerdictKind.RECORDS_DROPPED,
            "fix the consumers, and redrive the dead letters",
        )
        assert "has dropped 12 records of mail" in verdict.cause
