"""Members of a group go on at the next coordinator, with their offsets and generation, after the old one died,
paused or was cut off. The old one can commit nothing. Three simulated nodes."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.wire.client import ClientError
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    OffsetCommitResponse,
)
from tests.scenarios.group_scene import (
    Consumer,
    Scene,
    run_group_scene,
)
from tools.simulate.clients import ClientLinks
from tools.simulate.group_link import error_of


@pytest.mark.parametrize("routing", ["direct", "any"])
@pytest.mark.parametrize("power", [False, True], ids=["killed", "without power"])
def test_members_go_on_at_the_next_coordinator(power: bool, routing: str) -> None:
    async def story(scene: Scene) -> None:
        generation = await scene.stable()
        joins = [each.joins for each in scene.members]
        for number, each in enumerate(scene.members):
            assert await each.commit(10 + number) is ErrorCode.NONE
        dead = await scene.coordinator()
        (dead.crash if power else dead.kill)()
        await scene.another_coordinator(dead)
        for each in scene.members:
            assert await each.committed() == 13
            assert await each.beat() is ErrorCode.NONE
        assert await scene.stable() == generation
        assert [each.joins for each in scene.members] == joins, "nobody had to join again"
        first, static = scene.members[0], scene.members[2]
        assert await first.commit(20) is ErrorCode.NONE
        assert await first.commit(5, generation - 1) is ErrorCode.ILLEGAL_GENERATION
        assert await first.commit(5, generation + 1) is ErrorCode.ILLEGAL_GENERATION
        impostor = Consumer(scene.world, scene.cluster, "left")
        impostor.member_id, impostor.generation = first.member_id, generation
        assert await impostor.commit(5) is ErrorCode.FENCED_INSTANCE_ID
        assert await static.committed() == 20

    run_group_scene(story, routing=routing)


def test_any_node_tells_what_was_committed_and_none_says_that_it_is_not_the_one_to_ask() -> None:
    """librdkafka asks for committed offsets once more only after COORDINATOR_LOAD_IN_PROGRESS."""

    async def story(scene: Scene) -> None:
        assert await scene.members[0].commit(12) is ErrorCode.NONE
        true = await scene.coordinator()
        true.kill()
        other = Consumer(scene.world, scene.cluster)
        for name in (each.name for each in scene.cluster.members.values() if each is not true):
            while (told := await other.told_by(name)) is not ErrorCode.NONE:
                assert told is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
                await asyncio.sleep(0.1)
        assert await other.committed() == 12

    run_group_scene(story)


def test_pipelined_commits_do_not_wait_for_the_timeouts_of_follower_fetches() -> None:
    async def story(scene: Scene) -> None:
        member = scene.members[0]
        client = await member.links.to((await scene.coordinator()).name)
        async with asyncio.timeout(4):
            answers = await asyncio.gather(
                *(
                    client.request(member.commit_request(offset), version=8, expect=OffsetCommitResponse)
                    for offset in range(40)
                )
            )
        assert {error_of(each) for each in answers} == {ErrorCode.NONE}

    run_group_scene(story)


def test_new_coordinator_removes_member_that_died_with_previous_one() -> None:
    async def story(scene: Scene) -> None:
        generation = await scene.stable()
        dead = await scene.coordinator()
        dead.kill()
        gone = scene.members.pop(0)
        scene.lives.pop(0).cancel()
        later = await scene.stable(since=generation)
        assert later > generation
        assert await gone.commit(5) is ErrorCode.UNKNOWN_MEMBER_ID
        assert await gone.commit(5, later) is ErrorCode.UNKNOWN_MEMBER_ID
        assert await scene.members[0].commit(5, generation) is ErrorCode.ILLEGAL_GENERATION
        assert await scene.members[0].commit(7) is ErrorCode.NONE
        assert await scene.members[1].committed() == 7

    run_group_scene(story)


def test_a_static_member_that_starts_anew_at_the_next_coordinator_keeps_its_share() -> None:
    async def story(scene: Scene) -> None:
        generation = await scene.stable()
        old = scene.members[3]
        share = old.assignment
        scene.lives[3].cancel()
        dead = await scene.coordinator()
        dead.kill()
        again = scene.members[3] = Consumer(scene.world, scene.cluster, "right")
        scene.lives[3] = asyncio.create_task(again.live())
        assert await scene.stable() == generation, "no rebalance"
        assert again.assignment == share
        assert again.member_id != old.member_id
        assert await old.commit(5) is ErrorCode.FENCED_INSTANCE_ID
        assert await again.commit(6) is ErrorCode.NONE

    run_group_scene(story)


@pytest.mark.parametrize("seed", range(40, 43))
def test_a_coordinator_that_dies_in_a_rebalance_leaves_a_group_that_finds_together(seed: int) -> None:
    async def story(scene: Scene) -> None:
        generation = await scene.stable()
        assert await scene.members[1].commit(11) is ErrorCode.NONE
        late = Consumer(scene.world, scene.cluster)
        scene.members.append(late)
        scene.lives.append(asyncio.create_task(late.live()))
        await asyncio.sleep(scene.operator.rng.random() * 1.2)
        dead = await scene.coordinator()
        dead.kill()
        later = await scene.stable(since=generation)
        for each in scene.members:
            assert await each.committed() == 11
        assert await late.commit(12, later) is ErrorCode.NONE

    run_group_scene(story, seed)


@pytest.mark.parametrize("routing", ["direct", "any"])
def test_a_coordinator_that_slept_accepts_no_commit(routing: str) -> None:
    """A paused node finds requests in its sockets when it wakes up, before it learns of its successor."""

    async def story(scene: Scene) -> None:
        generation = await scene.stable()
        member = scene.members[0]
        assert await member.commit(10) is ErrorCode.NONE
        asleep = await scene.coordinator()
        direct = await ClientLinks(scene.world.driver.runtime, [asleep.name]).to(asleep.name)
        old = member.commit_request(5)
        asleep.machine.pause()
        sent = [
            asyncio.create_task(direct.request(old, version=8, expect=OffsetCommitResponse, timeout=60.0))
            for _ in range(3)
        ]
        await scene.another_coordinator(asleep)
        assert await member.commit(20) is ErrorCode.NONE
        scene.members.append(late := Consumer(scene.world, scene.cluster))
        scene.lives.append(asyncio.create_task(late.live()))
        assert await scene.stable(since=generation) > generation
        assert await member.commit(30) is ErrorCode.NONE
        asleep.machine.resume()
        for outcome in await asyncio.gather(*sent, return_exceptions=True):
            if isinstance(outcome, OffsetCommitResponse):
                assert error_of(outcome) is not ErrorCode.NONE
            else:
                assert isinstance(outcome, ClientError)
        await asyncio.sleep(5)
        for each in scene.members:
            assert await each.committed() == 30

    run_group_scene(story, routing=routing)


def test_a_coordinator_that_is_cut_off_accepts_no_commit() -> None:
    """Clients reach it, the other nodes do not: it believes itself to lead, and cannot have anything committed."""

    async def story(scene: Scene) -> None:
        member = scene.members[0]
        assert await member.commit(10) is ErrorCode.NONE
        alone = await scene.coordinator()
        direct = await ClientLinks(scene.world.driver.runtime, [alone.name]).to(alone.name)
        others = [each for each in scene.cluster.members.values() if each is not alone]
        for each in others:
            scene.world.links.block(alone.name, each.name)
        early = asyncio.create_task(
            direct.request(member.commit_request(5), version=8, expect=OffsetCommitResponse, timeout=60.0)
        )
        await scene.another_coordinator(alone)
        assert await member.commit(20) is ErrorCode.NONE
        scene.world.links.heal()
        outcome = (await asyncio.gather(early, return_exceptions=True))[0]
        refused = isinstance(outcome, ClientError) or error_of(outcome) is not ErrorCode.NONE
        assert refused, "it had no majority, nor an in-sync replica"
        await asyncio.sleep(5)
        assert await member.committed() == 20

    run_group_scene(story)
