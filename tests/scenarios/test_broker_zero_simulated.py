"""Zero is a valid broker ID, although it is false in a condition and next to the -1 that means "no broker"."""

import pytest

from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import ListOffsetsRequest, OffsetForLeaderEpochRequest
from tests.broker.handlers.access_world import codes, filled
from tests.scenarios.cluster_state import commit, quorum_of
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import PORT
from tools.simulate.invariants import Invariants
from tools.simulate.transactions import TransactionWriter, read_committed

pytestmark = pytest.mark.long


def play(steps):

    async def scenario(cluster):
        for node in range(3):
            seeds = ",".join(f"n{other}:{PORT}" for other in range(3) if other != node)
            cluster.add(node, 0, {"sprawl.seeds": seeds, "leader.imbalance.check.interval.seconds": "1"})
        cluster.start()
        await eventually(lambda: not Invariants(cluster).unhealthy_reason())
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(0, 1, 2)
        await steps(operator, cluster)

    run_cluster(scenario, 0, limit=200, start=False)


@pytest.mark.parametrize("is_clean", [True, False], ids=["clean stop", "kill"])
def test_broker_zero_is_controller_leader_and_coordinator_and_leads_again_after_a_restart(is_clean):
    async def steps(operator, cluster):
        values = []

        async def use_all_coordinators():
            for name in "abc":  # one for each partition of the internal topics
                writer = TransactionWriter(cluster.world.driver.runtime, operator.names, name, topic=TOPIC)
                await writer.start()
                values.append(b"%d" % len(values))
                await writer.write(0, values[-1])
                await writer.end(commit=True)
                await commit(operator.links, name, len(values))

        zero = cluster.members[0]
        await use_all_coordinators()
        assert quorum_of(zero).is_active_controller
        for topic in (TOPIC, "__consumer_offsets", "__transaction_state"):
            assert 0 in {partition.leader for partition in quorum_of(zero).image.topics[topic].partitions}

        await eventually(lambda: len(quorum_of(zero).voters) == 3)
        await zero.stop() if is_clean else zero.kill()
        await use_all_coordinators()
        zero.start()
        await operator.until(lambda partition: partition.leader_id == 0)
        await use_all_coordinators()

        assert await read_committed(operator.links, 0, until=values[-1], topic=TOPIC) == values

    play(steps)


@pytest.mark.parametrize(
    ("kind", "topic_field"), [(OffsetForLeaderEpochRequest, "topic"), (ListOffsetsRequest, "name")]
)
def test_follower_checks_the_leader_epoch_before_it_rejects_a_request_for_the_leader(kind, topic_field):
    async def steps(operator, cluster):
        await eventually(lambda: cluster.members[1].node.services.records.partitions.find(TOPIC, 0))
        for epoch, error in [(0, ErrorCode.NOT_LEADER_OR_FOLLOWER), (1, ErrorCode.UNKNOWN_LEADER_EPOCH)]:
            topic = {topic_field: TOPIC, "partitions": [{"current_leader_epoch": epoch}]}
            request = filled(kind, {"topics": [topic]})
            assert codes(await operator.ask_of("n1", request, kind.RESPONSE)) == {error}

    play(steps)
