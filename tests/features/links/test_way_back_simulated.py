"""After a promotion, consumers at the former source go on."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from itertools import pairwise
from typing import Any

import pytest

from sprawl.base.contract.link_calls import LeftBehind
from sprawl.base.wire.client import ClientError
from sprawl.features.links.feature import LinksFeature
from sprawl.features.links.homes.promoting_leader import HOLD_SECONDS
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, ClientLinks, ProducerHistory, SimulatedProducer, check, create, read_whole
from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulate.links import following_cluster, log_bounds, order, stored_batches, without_producer
from tools.simulated_runtime import SimulatedRuntime

LINK = "source"


class Moved:
    """A cluster whose topic was promoted, with its former source."""

    def __init__(self, source: SimulatedCluster) -> None:
        world = source.world
        nodes = len(source.members)
        self.runtime: SimulatedRuntime = world.driver.runtime
        self.source = source
        self.copy = following_cluster(world, self.source, nodes)
        self.at_source, self.at_copy = (
            ClientLinks(self.runtime, [member.name for member in each.members.values()])
            for each in (self.source, self.copy)
        )
        self._nodes = nodes

    async def move(self) -> None:
        self.source.start()
        await create(self.at_source, partitions=1, replicas=self._nodes, min_isr=min(self._nodes, 2))
        await self.produce(self.source, 20)
        self.copy.start()
        while True:
            with suppress(ApiError, ClientError):
                await order(self.copy, "alter", link_name=LINK, settings={"writes": "forward"})
                wanted = {"topics": [TOPIC], "quiet": 0, "plan": False}
                await order(self.copy, "promote", link_name=LINK, **wanted)
                await asyncio.sleep(0.1)  # the controller responds before the leader has applied the promotion
                return
            await asyncio.sleep(0.5)

    async def produce(self, cluster: SimulatedCluster, count: int) -> None:
        seen = ProducerHistory()
        names = [member.name for member in cluster.members.values()]
        producing = asyncio.create_task(SimulatedProducer(self.runtime, names, 0, seen).run())
        while len(seen.acknowledged) < count:
            await asyncio.sleep(0.01)
        producing.cancel()
        await asyncio.gather(producing, return_exceptions=True)

    async def send(self, links: ClientLinks, *values: bytes, error: ErrorCode = ErrorCode.NONE) -> int:
        """Sends one batch, and returns its offset."""
        batch = build_batch([Record(0, self.runtime.clock.wall_ms(), None, value) for value in values])
        topic = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=0, records=bytes(batch))])
        request = ProduceRequest(acks=-1, timeout_ms=5000, topic_data=[topic])
        answer = await (await links.to((await links.leaders(TOPIC))[0])).request(request, 12, expect=ProduceResponse)
        told = answer.responses[0].partition_responses[0]
        assert told.error_code == error
        return told.base_offset

    async def stall_source(self) -> SimulatedMember:
        """Pauses a follower, so that the source takes records and does not commit them."""
        leader = (await self.at_source.leaders(TOPIC))[0]
        follower = next(
            each
            for each in self.source.up
            if each.name != leader and not each.node.services.quorum.is_active_controller
        )
        follower.machine.pause()
        return follower

    async def until_equal(self) -> None:
        found, expected = [1], [2]
        while found != expected:
            await asyncio.sleep(0.2)
            with suppress(ClientError, KeyError, OSError):
                end = (await log_bounds(self.at_copy, TOPIC, 0))[1]
                if (await log_bounds(self.at_source, TOPIC, 0))[1] == end:
                    found = [without_producer(each) for each in await stored_batches(self.at_source, 0, end)]
                    expected = [without_producer(each) for each in await stored_batches(self.at_copy, 0, end)]


def run_story(story: Callable[[Moved], Coroutine[Any, Any, None]], nodes: int = 1, seed: int = 1) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        moved = Moved(cluster)
        await moved.move()
        await story(moved)

    run_cluster(scenario, nodes, {"default.replication.factor": str(nodes)}, seed=seed, limit=120, start=False)


@pytest.mark.long
def test_the_former_source_gets_each_record_at_its_offset_while_nodes_die() -> None:
    async def story(moved: Moved) -> None:
        for cluster in (moved.copy, moved.source, moved.copy):
            producing = asyncio.create_task(moved.produce(moved.copy, 300))
            await asyncio.sleep(1)
            member = cluster.up[0]
            member.kill()
            await producing
            member.restart()
        await moved.until_equal()

    run_story(story, nodes=3)


@pytest.mark.long
def test_a_batch_without_a_producer_id_goes_back_once_if_its_commit_is_late(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.features.links.writes.back_writer._ACK_MS", 100)

    async def story(moved: Moved) -> None:
        await moved.send(moved.at_copy, b"first")
        await moved.until_equal()
        follower = await moved.stall_source()
        await moved.send(moved.at_copy, b"late")
        await asyncio.sleep(1.5)
        follower.machine.resume()
        await moved.send(moved.at_copy, b"last")
        await moved.until_equal()

    run_story(story, nodes=3)


def test_a_promotion_leaves_no_uncommitted_record_at_the_source(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.features.links.writes.forwarder._ACK_MS", 100)

    async def story(moved: Moved) -> None:
        wanted = {"link_name": LINK, "topics": [TOPIC], "quiet": 0, "plan": False}
        await order(moved.copy, "return", **wanted)
        await moved.send(moved.at_copy, b"first")
        follower = await moved.stall_source()
        await moved.send(moved.at_copy, b"late", error=ErrorCode.REQUEST_TIMED_OUT)
        assert "not committed" in (await order(moved.copy, "promote", **wanted))[0]["problem"]
        follower.machine.resume()
        await asyncio.sleep(1)
        assert not (await order(moved.copy, "promote", **wanted))[0]["problem"]
        await moved.send(moved.at_copy, b"last")
        await moved.until_equal()

    run_story(story, nodes=3)


def test_a_slow_question_to_a_leader_holds_up_no_other_one() -> None:
    """The producers of other topics would wait for it."""

    async def story(moved: Moved) -> None:
        leader = (await moved.at_copy.leaders(TOPIC))[0]
        assert not any(each.node.services.quorum.is_active_controller for each in moved.copy.up if each.name == leader)
        for member in moved.source.up:
            member.machine.pause()
        await moved.send(moved.at_copy, b"late")
        began, wanted = moved.runtime.clock.monotonic(), {"link_name": LINK, "topics": [TOPIC], "plan": True}
        for (row,) in await asyncio.gather(*(order(moved.copy, "return", channel=each, **wanted) for each in "abc")):
            assert "still missing" in row["problem"]
        assert moved.runtime.clock.monotonic() - began < 2 * HOLD_SECONDS

    run_story(story, nodes=3)


def test_writing_back_ends_if_somebody_else_writes_there() -> None:
    async def story(moved: Moved) -> None:
        await moved.send(moved.at_copy, b"first")
        await moved.until_equal()
        first = await moved.send(moved.at_source, b"forgotten", b"too")
        await moved.send(moved.at_copy, b"later")
        written: list[dict[str, Any]] = []
        while not (written and written[0].stopped):
            await asyncio.sleep(0.2)
            services = moved.copy.up[0].node.services
            written = (await services.feature(LinksFeature).service.progress(LINK)).written_back
        assert written[0].left_behind == LeftBehind(first, 2)
        assert list(services.feature(LinksFeature).service.left_behind()) == [(TOPIC, 0)]

    run_story(story)


@pytest.mark.parametrize("repeated", [b"delayed", b"another"])
def test_writing_back_goes_on_if_a_batch_that_reached_only_the_former_source_is_repeated_here(repeated: bytes) -> None:
    async def story(moved: Moved) -> None:
        service = moved.copy.up[0].node.services.feature(LinksFeature).service
        await moved.send(moved.at_copy, b"first")
        await moved.until_equal()
        offset = await moved.send(moved.at_source, b"delayed")
        while not service.left_behind():
            await asyncio.sleep(0.2)
        assert await moved.send(moved.at_copy, repeated) == offset
        await moved.send(moved.at_copy, b"later")
        await asyncio.sleep(15)
        is_equal = repeated == b"delayed"
        assert bool(service.left_behind()) != is_equal
        assert (await log_bounds(moved.at_source, TOPIC, 0))[1] == offset + (2 if is_equal else 1)

    run_story(story)


@pytest.mark.long
def test_a_topic_returns_and_is_promoted_again_while_its_producer_goes_on() -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        moved, seen = Moved(cluster), ProducerHistory()
        await moved.move()
        names = [member.name for member in moved.copy.members.values()]
        producing = asyncio.create_task(SimulatedProducer(moved.runtime, names, 0, seen, pause=0.002).run())
        counts = []
        for name in ("return", "promote", "return"):
            await asyncio.sleep(3)
            counts.append(len(seen.acknowledged))
            wanted = {"topics": [TOPIC], "quiet": 0, "plan": False}
            assert await order(moved.copy, name, link_name=LINK, **wanted) == [
                {"topic": TOPIC, "problem": "", "note": ""}
            ]
        await moved.send(moved.at_source, b"-1")
        await asyncio.sleep(3)
        member = moved.copy.up[0]
        member.kill()
        await asyncio.sleep(12)
        member.restart()
        producing.cancel()
        await asyncio.gather(producing, return_exceptions=True)
        assert len(seen.acknowledged) > counts[-1] > counts[0] > 200
        await moved.until_equal()
        first, end = seen.acknowledged[0], max(seen.acknowledged.values()) + 1
        found = await read_whole(moved.at_source, 0, end)
        check(0, seen, [each for each in found if each[0] >= first and each[1] >= 0])
        times = [entry[1] for entry in seen.journal if entry[0] == "ack"][: counts[-1]]
        assert max(later - earlier for earlier, later in pairwise(times)) < 1

    run_cluster(scenario, 3, {"default.replication.factor": "3"}, seed=9, limit=600, start=False)
