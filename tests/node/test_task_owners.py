"""Each long-lived task of a node has an owner that restarts it or ends the node."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from tools.simulate.cluster import SimulatedMember
from tools.simulate.pairs.stage import PairedStage
from tools.simulated_runtime import Simulation


def tasks_of(member: SimulatedMember) -> dict[str, Any]:
    """Returns the named tasks."""
    tasks = sorted(asyncio.all_tasks(member.machine.loop), key=hash)
    return {task.get_name(): task for task in tasks if not task.get_name().startswith(member.name)}


async def break_each_task(stage: PairedStage) -> tuple[list[str], list[str]]:
    """Returns the names of the tasks that were broken, and of those that stayed down in a running node."""
    await stage.start()
    member = stage.entry
    partitions = await stage.topic([stage.far, member])

    async def use_relay() -> None:
        await (await stage.user()).write(partitions[0], 10)

    await use_relay()
    earlier = tasks_of(member)
    await asyncio.sleep(3)
    broken, down = [], []
    for name in [name for name, task in earlier.items() if not task.done()]:
        waiter = getattr(tasks_of(member).get(name), "_fut_waiter", None)
        if waiter is None or waiter.done() or isinstance(waiter, asyncio.Task):
            continue
        broken.append(name)
        waiter.set_exception(RuntimeError("a planted bug"))
        await asyncio.sleep(0.1)
        assert member.node is not None
        if member.node.failure:
            member.restart()
            while member.node is None or not member.node.ready:
                await asyncio.sleep(0.1)
        else:
            await asyncio.sleep(6)
            await use_relay()
            down += [name] * (name not in tasks_of(member))
    stage.cluster.stop()
    return broken, down


@pytest.mark.long
def test_no_task_stays_down_in_a_running_node() -> None:
    with Simulation(1, strict=False) as world:
        broken, down = world.run(break_each_task(PairedStage(world, "any")))
    assert {"gossip timers", "retention", "heartbeats", "sweep SASL_PLAINTEXT"} <= set(broken)
    assert any(name.startswith("follow broker") for name in broken)
    assert not down


@pytest.mark.long
def test_broker_fails_if_one_of_its_tasks_is_cancelled_by_accident() -> None:
    async def story(stage: PairedStage) -> str | None:
        await stage.start()
        tasks_of(stage.entry)["membership"].cancel()
        await asyncio.sleep(0.1)
        failure = stage.entry.node.failure
        stage.cluster.stop()
        return failure

    with Simulation(1, strict=False) as world:
        assert world.run(story(PairedStage(world, "any"))) == "membership was canceled unexpectedly"
