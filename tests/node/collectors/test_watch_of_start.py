"""A node that does not finish its start says so, and what it waits for."""

from __future__ import annotations

import asyncio

from sprawl.base.reporting.alerts import AlertState
from sprawl.base.reporting.metrics import Registry
from sprawl.base.reporting.webhook import Webhook
from sprawl.node.alerts.catalog import NodeConditions
from sprawl.node.collectors.watch import Watch
from tools.simulated_runtime import Simulation


class Receiver(Webhook):
    """Keeps the changes instead of sending them."""

    changes: list[AlertState]

    def notify(self, changes: object, now: float, now_ms: int) -> None:
        self.changes += changes  # type: ignore[operator]


def test_a_start_without_end_is_an_alert_until_clients_are_served() -> None:
    async def story() -> None:
        registry = Registry()
        receiver = Receiver("http://localhost", "1", node.runtime)
        receiver.changes = []
        watch = Watch(registry, node.runtime, NodeConditions())
        watch.watch_start(lambda: "waiting for the controller: start voters", receiver)
        await asyncio.sleep(299)
        assert not receiver.changes, "a recovery may take minutes"
        assert "sprawl_starting 1" in registry.render()
        await asyncio.sleep(20)
        [firing] = receiver.changes
        assert (firing.firing, firing.alert.kind) == (True, "SprawlNotStarted")
        assert firing.alert.text.endswith("waiting for the controller: start voters")
        watch.start()
        assert [each.firing for each in receiver.changes] == [True, False]
        assert "sprawl_starting 0" in registry.render()
        await watch.stop()

    with Simulation(1) as world:
        node = world.node("localhost")
        world.run(story(), on=node)
