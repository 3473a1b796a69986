"""A scripted fault excuses the loss of a deleted topic only if it has destroyed all complete replicas."""

from sprawl.cluster.metadata.deleted_topics import find_deleted
from sprawl_protocol.messages import DeleteTopicsRequest, DeleteTopicsResponse, DeleteTopicState
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import create
from tools.simulate.paces import ClientPace
from tools.simulate.workload import ClientStage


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
        assert not stage.may_have_lost((await create_and_delete("later", replicas=1)).id)

    run_cluster(scenario, 2, limit=120)
