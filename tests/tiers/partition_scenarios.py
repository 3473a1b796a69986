"""Runs a scenario on one tiered partition, without a cluster."""

from __future__ import annotations

from collections.abc import Callable, Coroutine

from sprawl_protocol.records import Record, build_batch
from tests.tiers.tiered_partition import TieredPartition, tiered
from tools.simulate.objects import Bucket
from tools.simulated_runtime import Simulation

Story = Callable[[TieredPartition], Coroutine[None, None, None]]


def run_tiered_partition(story: Story, seed: int = 1, bucket: Bucket | None = None, **configs: str) -> None:
    with Simulation(seed) as world:
        node = world.node("broker")

        async def on_node() -> None:
            async with tiered(node.runtime, bucket or Bucket(), **configs) as tier:
                await story(tier)

        async def main() -> None:
            await node.run(on_node())

        world.run(main())


def put(tier: TieredPartition, key: bytes, value: bytes = b"value", **batch: int) -> int:
    return tier.append(build_batch([Record(0, 1_000, key, value)], **batch))  # type: ignore[arg-type]
