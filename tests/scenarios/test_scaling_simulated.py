"""A simulated cluster that may call for nodes: once, and again while the command fails."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence

import pytest

from sprawl.intelligence.scaling import steps
from sprawl_protocol.messages import DescribeClusterRequest, DescribeClusterResponse
from tests.scenarios.healing_events import events
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.simulate.cluster import SimulatedCluster

SETTINGS = {
    "sprawl.autoscale.command": "grow --to={nodes} 'as said'",
    "sprawl.autoscale.nodes.min": "3",
    "sprawl.balancer.interval.ms": "500",
}


def test_the_command_is_called_until_the_node_is_there(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(steps, "RETRY_SECONDS", 3.0)
    calls: list[tuple[Sequence[str], object]] = []

    def command(arguments: Sequence[str], given: bytes) -> int:
        calls.append((arguments, json.loads(given)["nodes"]))
        return int(len(calls) == 1)

    async def story(cluster: SimulatedCluster) -> None:
        world = cluster.world
        for member in cluster.members.values():
            member.machine.commands = command
        cluster.start()
        while len(calls) < 2:
            await asyncio.sleep(0.1)
        cluster.join().start()
        operator = Operator(world, cluster)
        while len((await operator.ask(DescribeClusterRequest(), DescribeClusterResponse)).brokers) < 3:
            await asyncio.sleep(0.1)
        await asyncio.sleep(4)
        assert calls == [(["grow", "--to=3", "as said"], 3)] * 2
        told = await events(operator, "scale")
        assert [each["outcome"] for each in told] == ["failed with exit code 1", "done"]

    run_cluster(story, 2, SETTINGS, seed=9, limit=300, start=False)
