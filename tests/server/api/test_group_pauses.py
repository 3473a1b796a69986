"""Pauses over HTTP: rights, older nodes, a member that hangs, and workers over HTTP."""

from tests.server.api.asked import RESTRICTED, asked
from tests.server.api.group_members import ConsumerMember, StreamsMember, behind, deny
from tests.server.api.queues import LONG_MS, acknowledge, produce, queue, receive
from tools.harness.waiting import eventually

PAUSE = "/v1/groups/billing/pause"
QUICK_SHARES = {"group_share_heartbeat_interval_ms": "100", "group_share_min_heartbeat_interval_ms": "100"}


async def test_the_rights_of_a_consumer_are_not_enough(tmp_path):
    async with asked(tmp_path, **RESTRICTED) as api:
        await behind(api, 2)
        await ConsumerMember(api).join()
        await deny(api, "group", "billing", "alter-configs")
        assert (await api.get(PAUSE))["pause"] is None
        for order in (("POST", PAUSE, {}), ("DELETE", PAUSE), ("POST", f"{PAUSE}/offsets", {"offsets": []})):
            assert (await api.ask(*order))[0] == 403


async def test_streams_groups_are_refused_with_the_reason(tmp_path):
    async with asked(tmp_path) as api:
        await behind(api, 2)
        await StreamsMember(api).join()
        status, problem = await api.ask("POST", PAUSE, {})
        assert (status, "Kafka Streams" in problem["detail"]) == (400, True)


async def test_a_live_seek_names_the_member_that_hangs_and_leaves_no_pause(tmp_path, monkeypatch):
    monkeypatch.setattr("sprawl.operations.groups.pausing.RELEASE_SECONDS", 0)
    async with asked(tmp_path) as api:
        await behind(api, 2)
        await ConsumerMember(api).join()
        (holder,) = (await api.get(PAUSE))["holders"]
        status, problem = await api.ask("POST", "/v1/groups/billing/seek", {"to": "latest", "live": True})
        assert (status, f"--member {holder['id']}" in problem["detail"]) == (409, True)
        assert (await api.get(PAUSE))["pause"] is None
        assert await api.get("/v1/groups/billing/seek") == []


async def test_workers_over_http_get_no_records_in_a_pause_and_go_back(tmp_path):
    async def stands_still():
        return not (await api.get(path))["holders"]

    path = "/v1/groups/invoices/pause"
    async with queue(tmp_path, **QUICK_SHARES) as api:
        await produce(api, "a")
        await acknowledge(api, accept=list((await receive(api, wait_ms=LONG_MS)).values()))
        assert (await api.ask("POST", path, {}))[0] == 200
        await eventually(stands_still)
        await produce(api, "b")
        assert await receive(api) == {}
        assert (await api.ask("POST", "/v1/groups/invoices/seek", {"to": "earliest", "live": True}))[0] == 200
        assert (await api.ask("DELETE", path))[0] == 200
        assert list(await receive(api, wait_ms=LONG_MS)) == ["a0", "b0"]


async def test_the_verdict_follows_a_pause_and_a_resume_without_the_next_look(tmp_path, monkeypatch):
    async def kinds():
        return [verdict["kind"] for verdict in await api.get("/v1/verdicts")]

    async def is_paused():
        return await kinds() == ["paused-by-operator"]

    async def is_resumed():
        return not await is_paused()

    monkeypatch.setattr("sprawl.node.collectors.watch.POLL_SECONDS", 3600)
    async with asked(tmp_path) as api:
        await behind(api, 2)
        await ConsumerMember(api).join()
        api.world.watch.start()
        try:
            await eventually(kinds, 60)
            await api.ask("POST", PAUSE, {})
            await eventually(is_paused, 60)
            await api.ask("DELETE", PAUSE)
            await eventually(is_resumed, 60)
        finally:
            await api.world.watch.stop()


async def create_again(api):
    assert (await api.ask("DELETE", "/v1/topics/orders"))[0] < 300
    assert (await api.ask("POST", "/v1/topics", {"name": "orders", "partitions": 1}))[0] == 201
    await produce(api, "b")


async def test_a_share_group_gets_the_records_of_a_topic_that_was_created_in_the_pause(tmp_path):
    async def has_a_state():
        assert await receive(api) == {}
        services = api.world.built[0]
        states = services.groups.service.coordinator.share_group("invoices").state.states
        return (services.image().topics["orders"].id, 0) in states.initialized

    path = "/v1/groups/invoices/pause"
    async with queue(tmp_path, {"share.auto.offset.reset": "latest"}, **QUICK_SHARES) as api:
        assert await receive(api) == {}
        assert (await api.ask("POST", path, {}))[0] == 200
        await create_again(api)
        await eventually(has_a_state, 60)
        assert (await api.ask("DELETE", path))[0] == 200
        assert list(await receive(api, wait_ms=LONG_MS)) == ["b0"]
