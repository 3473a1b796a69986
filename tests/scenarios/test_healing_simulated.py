"""A simulated cluster that mends itself: nodes that stay away, are drained, or are new; each act leaves its reason."""

from __future__ import annotations

import pytest

from tests.scenarios.healing_events import events
from tests.scenarios.operating import Deed, Operator, under_load
from tests.simulated_cluster import run_cluster
from tools.simulate.cluster import SimulatedCluster

QUICK = {"sprawl.rebuild.grace.ms": "4000", "sprawl.weight.ramp.step.ms": "500"}


async def one_stays_away(operator: Operator, cluster: SimulatedCluster) -> None:
    cluster.members[2].kill()
    operator.names.remove("n2")
    await operator.until(lambda now: 2 not in now.replica_nodes and len(now.isr_nodes) == 3)
    (move,) = await events(operator, "move")
    assert (move["subject"], move["reason"], sorted(move["after"])) == ("orders-0", "node left", [1, 3, 4])
    cluster.members[2].start()  # what it kept of the partition is not needed any more


async def one_is_drained(operator: Operator, cluster: SimulatedCluster) -> None:
    await operator.set(4, "2", "sprawl.weight", "0")
    await operator.until(lambda now: 2 not in now.replica_nodes and len(now.isr_nodes) == 3)
    (move,) = await events(operator, "move")
    assert (move["subject"], move["reason"]) == ("orders-0", "node drained")
    assert not await operator.has_log("n2") or not await operator.moving()


@pytest.mark.long
@pytest.mark.parametrize("deed", [one_stays_away, one_is_drained], ids=lambda deed: getattr(deed, "__name__", ""))
def test_a_node_that_goes_is_replaced(deed: Deed) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        await under_load(cluster, [1, 2, 3], deed)
        assert not any(member.endings for member in cluster.members.values())

    run_cluster(scenario, 4, QUICK, seed=5, limit=200)
