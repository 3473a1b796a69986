"""Runs a test's scenario on a simulated cluster."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from tools.simulate.cluster import SimulatedCluster
from tools.simulated_runtime import Simulation


def run_cluster[T](
    scenario: Callable[[SimulatedCluster], Awaitable[T]],
    nodes: int = 3,
    settings: Mapping[str, str] | None = None,
    *,
    seed: int = 1,
    limit: float = 3600.0,
    start: bool = True,
    strict: bool = False,
    **options: Any,
) -> T:
    """Starts `nodes` brokers, awaits `scenario(cluster)` for up to `limit` virtual seconds, and returns its result.

    With `start=False`, the scenario starts the brokers, so that it can prepare them first. With `strict`, an exception
    that no task handled fails the test. `options` are passed to `SimulatedCluster`. A scenario that needs a second
    cluster creates it in `cluster.world`.
    """

    async def run() -> T:
        if start:
            cluster.start()
        result = await scenario(cluster)
        cluster.stop()
        return result

    with Simulation(seed, strict=strict) as world:
        cluster = SimulatedCluster(world, nodes, settings, **options)
        return world.run(run(), limit=limit)
