"""Producers write to mirrors: the source has their records, and both logs stay equal while nodes of both sides die."""

from __future__ import annotations

import asyncio
from itertools import pairwise

from tests.test_cluster_simulated import until_whole
from tests.test_links_simulated import TwoClusters, leading
from tools.simulate.clients import TOPIC, Seen, SimulatedProducer, check, create, read_whole
from tools.simulate.links import forward_writes, order, stored_batches
from tools.simulated_runtime import Simulation


def test_records_written_to_a_mirror_are_at_the_source_once_and_in_order() -> None:
    with Simulation(7, strict=False) as world:
        both, passed_on = TwoClusters(world, 3), Seen()

        async def story() -> None:
            both.source.start()
            await create(both.at_source, partitions=1, replicas=3, min_isr=2)
            both.copy.start()
            await leading(both.copy, both.at_copy)
            await forward_writes(both.copy)
            names = [member.name for member in both.copy.members.values()]
            producing = asyncio.create_task(
                SimulatedProducer(world.driver.runtime, names, 0, passed_on, pause=0.02).run()
            )
            await asyncio.sleep(3)
            for cluster, links in ((both.copy, both.at_copy), (both.source, both.at_source)):
                member = await leading(cluster, links)
                member.kill()
                await asyncio.sleep(12)
                member.restart()
                await asyncio.sleep(3)
            await until_whole(world, both.source, [passed_on])
            producing.cancel()
            await asyncio.gather(producing, return_exceptions=True)
            end = max(passed_on.acknowledged.values()) + 1
            assert len(passed_on.acknowledged) > 200
            check(0, passed_on, await read_whole(both.at_source, 0, end))
            assert await stored_batches(both.at_copy, 0, end) == await stored_batches(both.at_source, 0, end)
            both.source.stop()
            both.copy.stop()

        world.run(story(), limit=600)


def test_a_promotion_under_load_loses_and_doubles_nothing() -> None:
    with Simulation(8, strict=False) as world:
        both, passed_on = TwoClusters(world, 3), Seen()

        async def story() -> None:
            both.source.start()
            await create(both.at_source, partitions=1, replicas=3, min_isr=2)
            both.copy.start()
            await leading(both.copy, both.at_copy)
            await forward_writes(both.copy)
            names = [member.name for member in both.copy.members.values()]
            producing = asyncio.create_task(
                SimulatedProducer(world.driver.runtime, names, 0, passed_on, pause=0.002).run()
            )
            await asyncio.sleep(3)
            wanted = {"topics": [TOPIC], "quiet": 0, "plan": False}
            assert await order(both.copy, "promote", link_name="source", **wanted) == [
                {"topic": TOPIC, "problem": "", "note": ""}
            ]
            promoted = len(passed_on.acknowledged)
            await asyncio.sleep(3)
            producing.cancel()
            await asyncio.gather(producing, return_exceptions=True)
            assert len(passed_on.acknowledged) > promoted > 200
            end = max(passed_on.acknowledged.values()) + 1
            found = await read_whole(both.at_copy, 0, end)
            check(0, passed_on, found)
            assert await read_whole(both.at_source, 0, end) == found, "records go back to the source"
            times = [entry[1] for entry in passed_on.journal if entry[0] == "ack"]
            assert max(later - earlier for earlier, later in pairwise(times)) < 1
            both.source.stop()
            both.copy.stop()

        world.run(story(), limit=600)
