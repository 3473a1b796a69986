"""Adds monitoring to the brokers of a simulated cluster."""

import pytest

from sprawl.node.alerts.catalog import NodeConditions
from sprawl.node.collectors.watch import Watch
from tools.simulate.cluster import OpenNode


def watch_brokers(monkeypatch: pytest.MonkeyPatch) -> dict[int, Watch]:
    """Returns a mapping by node ID, to which each broker adds its `Watch` when it starts."""
    watches: dict[int, Watch] = {}
    start = OpenNode.start

    async def start_watched(node: OpenNode) -> None:
        watch = Watch(node.metrics, node._runtime, NodeConditions())
        node.on_built(watch.installed)
        await start(node)
        watches[node.services.identity.node_id] = watch
        watch.start()

    monkeypatch.setattr(OpenNode, "start", start_watched)
    return watches
