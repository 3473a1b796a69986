"""The decisions that operators make for a link, each with two simulated nodes."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from types import SimpleNamespace
from typing import Any

import pytest

from sprawl.base.contract.schemas import RestRequest
from sprawl.base.security.access import ANONYMOUS
from sprawl.features.links.producer_ids import RANGE
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AclCreation,
    CreateAclsRequest,
    DeleteAclsFilter,
    DeleteAclsRequest,
    InitProducerIdRequest,
)
from tests.api_errors import raises_code
from tests.features.links.pair import NOW, Pair, run_linked_pair
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.link_incidents import MovingGroup, eventually
from tools.simulate.links import log_bounds, order, order_until_done
from tools.simulate.transactions import TransactionWriter


def test_a_link_that_starts_late_leaves_out_old_records() -> None:
    async def story(pair: Pair) -> None:
        await pair.write(pair.at_source, 5)
        await asyncio.sleep(1)
        await pair.follow(start="latest")
        await pair.until((5, 5))
        await pair.until((5, await pair.write(pair.at_source)))

    run_linked_pair(story)


def test_topics_that_do_not_fit_are_not_copied() -> None:
    async def story(pair: Pair) -> None:
        await pair.write(pair.at_source)
        for _ in range(40):
            await pair.put(pair.at_source, bytes(1_000_000))
        disk = pair.copy.up[0].machine.disk
        disk.capacity = disk.used + 30_000_000
        await pair.follow()
        told = await eventually("a problem", lambda: pair.ask("describe"), lambda found: found["problem"])
        assert "the topics have 40 MB, but this cluster's disks have room for" in told["problem"]
        assert not told["topics"]
        await pair.ask("alter", settings={"start": "latest"})
        await pair.until((41, 41))

    run_linked_pair(story)


@pytest.mark.long
@pytest.mark.parametrize(("away", "ahead", "stale"), [(20, 0, False), (100, 0, True), (100, 90, True)])
def test_a_compacted_copy_is_stale_after_a_pause_that_outlasts_tombstones(away: int, ahead: int, stale: bool) -> None:
    async def story(pair: Pair) -> None:
        await eventually("a leader", lambda: log_bounds(pair.at_source, TOPIC, 0))
        await pair.put(pair.at_source, b"first", ahead_ms=ahead * 1000)
        await pair.follow()
        await pair.until((0, 1))
        await pair.ask("alter", settings={"paused": "true"})
        await pair.put(pair.at_source, None)
        for _ in range(away // 5):
            await asyncio.sleep(5)
            await pair.put(pair.at_source, b"newer")
        await pair.ask("alter", settings={"paused": None})
        await pair.until(end := (0, 2 + away // 5))
        assert bool((await pair.ask("describe"))["stale"]) is stale
        if stale:
            with raises_code(ErrorCode.POLICY_VIOLATION, "orders", "delete.retention.ms"):
                await pair.ask("promote", **NOW)
            await pair.ask("refresh", topics=[TOPIC])
            await asyncio.sleep(1)
            await pair.until(end)
            assert not (await pair.ask("describe"))["stale"]

    compacted = {"cleanup.policy": "compact", "delete.retention.ms": "40000", "max.compaction.lag.ms": "2000"}
    run_linked_pair(story, {"log.cleaner.backoff.ms": "1000"}, compacted)


def test_producer_continues_after_a_promotion_although_the_source_has_compacted_its_last_batch() -> None:
    async def story(pair: Pair) -> None:
        await eventually("a leader", lambda: log_bounds(pair.at_source, TOPIC, 0))
        producer = {"producer_id": 7, "producer_epoch": 0}
        await pair.put(pair.at_source, b"lasting", key=b"other", **producer, base_sequence=0)
        await pair.put(pair.at_source, b"replaced", **producer, base_sequence=1)
        await pair.put(pair.at_source, b"newer")
        await asyncio.sleep(10)
        await pair.follow()
        await pair.until((0, 3))
        await pair.ask("promote", **NOW)
        await asyncio.sleep(1)
        await pair.put(pair.at_copy, b"next", **producer, base_sequence=2)

    compacted = {"cleanup.policy": "compact", "max.compaction.lag.ms": "2000"}
    run_linked_pair(story, {"log.cleaner.backoff.ms": "1000"}, compacted)


def test_only_a_forced_promotion_aborts_an_open_transaction() -> None:
    async def story(pair: Pair) -> None:
        writer = TransactionWriter(pair.runtime, ["n1"], "cashier")
        await writer.start()
        await writer.write(0, b"open")
        await pair.follow()
        await pair.until((0, 1))
        with raises_code(ErrorCode.POLICY_VIOLATION, "orders", "offset 0", "cashier"):
            await pair.ask("promote", **NOW)
        await pair.ask("promote", **NOW, force=True)
        await pair.until((0, 2), committed=True)
        own = TransactionWriter(pair.runtime, ["m1"], "cashier")
        await own.start()
        await own.write(0, b"open here")
        assert await pair.ask("promote", **NOW, force=True) == []
        assert await log_bounds(pair.at_copy, TOPIC, 0) == (0, 3), "a repeated command aborts none of this cluster"

    run_linked_pair(story)


def test_after_a_failover_the_former_source_gives_up_its_records_and_follows() -> None:
    async def story(pair: Pair) -> None:
        await pair.follow()
        await pair.until((0, await pair.write(pair.at_source, 2)))
        await order_until_done(pair.source, "create", settings={"bootstrap.servers": "m1:9092"})
        refresh = {"link_name": "source", "topics": [TOPIC]}
        with raises_code(ErrorCode.POLICY_VIOLATION, "orders", "source mirrors"):
            await order(pair.source, "refresh", **refresh, force=True)
        await pair.ask("failover", **NOW)
        await pair.write(pair.at_source, 3)
        await pair.write(pair.at_copy)
        (plan,) = await order(pair.source, "refresh", **refresh, plan=True)
        assert plan["note"] == "records that the source may lack: 3 of partition 0 from offset 2 onward"
        assert "--force" in plan["problem"]
        await order(pair.source, "refresh", **refresh, force=True)
        await pair.until((0, 3), pair.at_source)

    run_linked_pair(story)


def test_copies_of_a_deleted_link_can_fail_over() -> None:
    async def story(pair: Pair) -> None:
        await pair.follow()
        await pair.until((0, await pair.write(pair.at_source)))
        await pair.ask("delete")
        assert await pair.ask("failover", topics=[], plan=False) == [{"topic": TOPIC, "problem": "", "note": ""}]
        assert await pair.write(pair.at_copy) == 2

    run_linked_pair(story)


@pytest.mark.long
def test_a_producer_from_before_the_first_link_holds_up_a_promotion_while_its_id_could_meet_another() -> None:
    async def new_id(links: ClientLinks) -> int:
        answer: Any = await (await links.any()).request(InitProducerIdRequest(transactional_id=None))
        return int(answer.producer_id)

    async def story(pair: Pair) -> None:
        await create(pair.at_copy, partitions=1, replicas=1, min_isr=1, topic="own")
        await pair.write(pair.at_source)
        for links, topic in ((pair.at_source, TOPIC), (pair.at_copy, "own")):
            await pair.put(links, b"", topic, producer_id=await new_id(links), producer_epoch=0, base_sequence=0)
        await pair.follow()
        await pair.until((0, 2))
        assert await new_id(pair.at_copy) > RANGE
        for name, given in (("promote", NOW), ("alter", {"settings": {"writes": "forward"}})):
            with raises_code(ErrorCode.POLICY_VIOLATION, "producer 0", "topic own", "restart"):
                await pair.ask(name, **given)
        await asyncio.sleep(601)
        await pair.ask("alter", settings={"writes": "forward"})
        assert await pair.ask("promote", **NOW) == [{"topic": TOPIC, "problem": "", "note": ""}]

    run_linked_pair(story)


def test_a_group_changes_sides_in_both_directions_after_a_promotion() -> None:
    async def story(pair: Pair) -> None:
        await pair.follow(writes="forward")
        await pair.until((0, await pair.write(pair.at_source)))
        await pair.ask("promote", **NOW)
        await pair.until((0, await pair.write(pair.at_copy, 9)), pair.at_source)
        there, here = MovingGroup(pair.at_source), MovingGroup(pair.at_copy)
        await there.beat(0)
        await there.commit(5)
        await here.beat(0)
        assert await here.offset() == 5, "it has read beyond the promotion there"
        await here.commit(8)
        await asyncio.sleep(16)
        assert await there.offset() == 5, "it has a member there"
        await there.beat(-1)
        await eventually("its offset at the source", there.offset, lambda found: found == 8)

    run_linked_pair(story)


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_new_group_waits_for_its_positions_until_the_link_fails_over(is_lost: bool) -> None:
    async def story(pair: Pair) -> None:
        await pair.write(pair.at_source, 10)
        await pair.follow()
        await pair.until((0, 10))
        world = pair.copy.world
        world.links.split(["n1"], ["m1"])
        await MovingGroup(pair.at_source).commit(4)

        group = MovingGroup(pair.at_copy)
        joining = asyncio.create_task(group.beat(0))
        await asyncio.sleep(200)
        assert not joining.done(), "the group has started without its offsets"
        if is_lost:
            await pair.ask("failover", topics=[TOPIC], plan=False)
        else:
            world.links.heal()
        await joining
        assert await group.offset() == (None if is_lost else 4)

    run_linked_pair(story)


def test_a_link_copies_the_acls_that_it_is_asked_for_and_removes_only_these() -> None:
    async def allow(links: ClientLinks, *names: str) -> None:
        entry = {"resource_type": 2, "resource_name": "x", "host": "*", "operation": 3, "permission_type": 3}
        await (await links.any()).request(
            CreateAclsRequest(creations=[AclCreation(principal=f"User:{each}", **entry) for each in names])
        )

    async def story(pair: Pair) -> None:
        async def principals() -> list[str]:
            image = pair.copy.up[0].node.services.image()
            return sorted(each.principal for each in image.security.acls.values())

        await pair.write(pair.at_source)
        await allow(pair.at_source, "app-1", "app-2", "admin")
        await allow(pair.at_copy, "app-2")
        await pair.follow(**{"acls.include": "User:app-.*"})
        await eventually("copied ACLs", principals, ["User:app-1", "User:app-2"].__eq__)
        assert (await pair.ask("describe"))["without_login"] == ["User:app-1", "User:app-2"]
        anything = dict.fromkeys(("resource_type_filter", "pattern_type_filter", "operation", "permission_type"), 1)
        anything |= dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))
        await (await pair.at_source.any()).request(DeleteAclsRequest(filters=[DeleteAclsFilter(**anything)]))
        await eventually("the own entry", principals, ["User:app-2"].__eq__)

    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    run_linked_pair(story, {"authorizer.class.name": authorizer, "super.users": "User:ANONYMOUS"})


def test_the_registry_has_the_schemas_of_the_source_and_takes_new_ones_after_their_promotion() -> None:
    async def register(cluster: SimulatedCluster, kind: str) -> dict[str, Any]:
        request = RestRequest("POST", f"/subjects/{kind}/versions", body=json.dumps({"schema": f'"{kind}"'}))
        anybody: Any = SimpleNamespace(principal=ANONYMOUS, client_host="")
        member = cluster.up[0]
        answer = await member.machine.run(member.node.services.registry.service.answer(anybody, request))
        return dict(json.loads(answer.body))

    async def story(pair: Pair) -> None:
        known = [await register(pair.source, kind) for kind in ("string", "long")]
        await pair.follow()
        await asyncio.sleep(3)
        assert (await register(pair.copy, "long"))["id"] == known[1]["id"]
        assert (await register(pair.copy, "int"))["error_code"] == 42205
        await pair.ask("promote", **{**NOW, "topics": ["_schemas"]})
        assert (await register(pair.copy, "int"))["id"] > known[1]["id"]

    run_linked_pair(story)


@pytest.mark.long
def test_a_node_without_links_does_not_import_their_service() -> None:
    program = """
import sys
from sprawl.server import http_operations
from tools.simulate.clients import ClientLinks, create
from tools.simulate.cluster import SimulatedCluster
from tools.simulated_runtime import Simulation
async def story():
    SimulatedCluster(world, 1).start()
    await create(ClientLinks(world.driver.runtime, ["n1"]), partitions=1, replicas=1, min_isr=1)
with Simulation(1, strict=False) as world:
    world.run(story())
print([each for each in sys.modules if each in ("sprawl.features.links.service", "sprawl.features.links.source")])
"""
    assert subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout == "[]\n"
