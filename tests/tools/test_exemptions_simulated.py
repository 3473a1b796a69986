"""A fault excuses only the losses and duplicates that it can have caused."""

import asyncio
from contextlib import nullcontext, suppress

import pytest

from sprawl.cluster.metadata.deleted_topics import find_deleted
from sprawl_protocol.messages import DeleteTopicsRequest, DeleteTopicsResponse, DeleteTopicState
from sprawl_protocol.records import Record
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.history.ledger import HistoryError
from tools.simulate.clients import create
from tools.simulate.losses import NamedLosses, PlanPromise
from tools.simulate.paces import ClientPace
from tools.simulate.reading import read_numbers, write_one
from tools.simulate.workload import ClientStage
from tools.simulate.workloads import delays


def test_lost_disk_excuses_only_the_deleted_topics_that_had_no_other_replica():
    async def scenario(cluster):
        stage = ClientStage(cluster, ["n1", "n2"], ClientPace(0.1))
        links = stage.links()
        image = stage.invariants.newest_known_image

        async def create_and_delete(name, replicas):
            await create(links, partitions=1, replicas=replicas, min_isr=1, topic=name)
            await eventually(lambda: len(image().topics[name].partitions[0].isr) == replicas)
            topic_id = image().topics[name].id
            request = DeleteTopicsRequest(topics=[DeleteTopicState(name=None, topic_id=topic_id)], timeout_ms=2000)
            await (await links.any()).request(request, version=6, expect=DeleteTopicsResponse)
            return await eventually(lambda: find_deleted(image(), topic_id))

        single = await create_and_delete("single", replicas=1)
        replicated = await create_and_delete("replicated", replicas=2)
        (holder,) = next(single.partitions()).complete
        (other,) = cluster.members.keys() - {holder}
        assert not stage.may_have_lost(single.id)

        stage.record_lost_logs(holder)
        assert stage.may_have_lost(single.id)
        assert not stage.may_have_lost(replicated.id)

        stage.record_lost_logs(other)
        assert stage.may_have_lost(replicated.id)
        later = await create_and_delete("later", replicas=2)
        assert not stage.may_have_lost(later.id)

        with stage.losing_logs(holder):
            during = await create_and_delete("during", replicas=2)
        assert not stage.may_have_lost(during.id)
        stage.record_lost_logs(other, directory="during-0")
        assert stage.may_have_lost(during.id)
        assert not stage.may_have_lost(later.id)

    run_cluster(scenario, 2, limit=120)


@pytest.mark.parametrize("loses_commit", [False, True])
def test_repair_excuses_a_duplicate_delayed_record_only_if_its_commit_may_be_lost(loses_commit):
    async def scenario(cluster):
        stage = ClientStage(cluster, ["n1"], ClientPace(0.1), replicas=1, min_isr=1)
        workload = delays.SimulatedDelays(stage)
        await workload.begin()
        begun = cluster.world.now
        with suppress(TimeoutError):
            await asyncio.wait_for(workload.run(), 10)
        (_, value), *_ = await read_numbers(stage.links(), delays.TOPIC)
        await write_one(stage, delays.TOPIC, record=Record(0, stage.runtime.clock.wall_ms(), None, b"%d" % value))

        losses = NamedLosses(cluster.world)
        losses.add(PlanPromise(cluster.world.now, commits_until=begun if loses_commit else cluster.world.now))
        with (
            nullcontext() if loses_commit else pytest.raises(HistoryError, match=f"record {value} was delivered twice")
        ):
            await workload.check(losses)

    run_cluster(scenario, 1, limit=300)
