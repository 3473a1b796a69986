"""Schema lookups on a broker with stale metadata, and registrations on a leader that is cut off."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress

import pytest

from sprawl.base.contract.schemas import RestRequest
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.client import ClientError
from sprawl.registry.state import highest_schema_id
from sprawl.registry.subject_access import RegistryCaller
from sprawl_protocol.errors import ApiError
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.planting import Mutant, planted


async def ask(broker, request):
    registry = broker.node.services.registry.service
    return await broker.machine.run(registry.answer(RegistryCaller(ANONYMOUS), request))


def look_up_on_stale_broker(settings):
    async def story(cluster):
        brokers = list(cluster.members.values())
        while not all(broker.ready and len(broker.node.services.quorum.voters) == 3 for broker in brokers):
            await asyncio.sleep(0.1)
        current, _, stale = brokers
        for broker in brokers:
            assert (await ask(broker, RestRequest("GET", "/schemas/ids/1"))).status == 404

        cluster.world.links.isolate(stale.name)
        quorum = current.node.services.quorum
        await current.machine.run(quorum.until(lambda image: image.brokers[stale.node_id].fenced))
        body = json.dumps({"schema": '"string"'})
        registered = await ask(current, RestRequest("POST", "/subjects/orders-value/versions", body=body))
        lookup = RestRequest("GET", f"/schemas/ids/{json.loads(registered.body)['id']}")
        with suppress(ApiError, ClientError):
            response = await ask(stale, lookup)
            raise AssertionError(f"the stale broker returned {response.status}")

        cluster.world.links.heal()
        assert (await ask(stale, lookup)).status == 200

    run_cluster(story, 3, {"broker.session.timeout.ms": "1000", **settings}, limit=120)


@pytest.mark.parametrize(
    "settings",
    [{}, {"sprawl.routing": "any", "authorizer.class.name": "StandardAuthorizer", "super.users": "User:ANONYMOUS"}],
)
def test_stale_broker_never_reports_a_registered_id_as_unknown(settings):
    look_up_on_stale_broker(settings)


def test_lookup_that_skips_the_controller_is_caught():
    where = "sprawl.registry.service:RegistryService.answer"
    bug = Mutant("trusts stale metadata", where, "await self._topic.confirm_absence()", "pass")
    with planted(bug), pytest.raises(AssertionError, match="stale broker returned 404"):
        look_up_on_stale_broker({})


def test_new_leader_skips_the_id_of_a_schema_that_its_predecessor_could_not_commit():
    """A quorum recovery on the predecessor's host keeps that schema, while clients still use the other one's ID."""

    async def register(broker, schema):
        request = RestRequest("POST", f"/subjects/{schema}/versions", body=json.dumps({"schema": f'"{schema}"'}))
        return json.loads((await ask(broker, request)).body)["id"]

    def partition_on(broker):
        return broker.node.services.records.partitions.find("_schemas", 0)

    async def story(cluster):
        brokers = list(cluster.members.values())
        await eventually(lambda: all(each.ready and len(each.node.services.quorum.voters) == 3 for each in brokers), 60)
        assert [await register(brokers[0], schema) for schema in ("string", "int")] == [1, 2]
        former = next(broker for broker in brokers if partition_on(broker).leading)
        log = partition_on(former).log

        cluster.world.links.isolate(former.name)
        with suppress(ApiError, ClientError, TimeoutError):
            await asyncio.wait_for(register(former, "long"), 1)
        read = await former.machine.run(log.reader.read(0, 1 << 20, log.log_end_offset))
        assert highest_schema_id(b"".join(read.buffers)) == 3

        others = [broker for broker in brokers if broker is not former]
        await eventually(lambda: any(partition_on(broker).leading for broker in others), 60)
        successor = next(broker for broker in others if partition_on(broker).leading)
        assert [await register(successor, schema) for schema in ("bytes", "float")] == [4, 5]

    run_cluster(story, 3, limit=120)
